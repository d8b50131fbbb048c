//! The login hook: an HTTP service of the operator decides the password logins of users that the
//! broker does not know. The design is in ADR 25.
//!
//! ```text
//!  login --> cached decision? --> identical call in flight? --> its address's turn --> POST
//!                 '-- use it              '-- share its result
//! ```

mod cache;
mod calls;
mod message;
mod window;

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use highwater_metadata::acl::HookLogin;
use highwater_runtime::metrics::{Counter, Histogram};
use highwater_runtime::task::{LocalBoxFuture, Permit, Semaphore, timeout};
use highwater_runtime::{Lock, LogLimiter, Runtime, warn};
use highwater_types::{Principal, Secret, plant};

use self::cache::DecisionCache;
use self::calls::{Calls, Role};
use self::message::parse_response;
use self::window::Window;
use crate::Broker;
pub use message::HookResponse;
pub(super) use message::{Decision, HookRequest, Rejection, check_principal, is_user_name};

/// For how long health reports a failed call that no other call has followed.
const FAILURE_REPORTED_FOR: Duration = Duration::from_secs(60);

/// Sends the requests of the login hook. The engine has neither an HTTP client nor TLS, so the
/// program supplies it.
pub trait LoginService: Send + Sync + 'static {
    /// Posts the JSON document `body` to `login.hook.url`. Any core may call this. The caller limits
    /// the number of calls and their duration, and drops the future at the timeout.
    ///
    /// # Errors
    /// Why there is no complete response of at most [`HookResponse::BODY_BYTES_MAX`]. The text is
    /// logged, so it must quote neither the request nor the response.
    fn post(&self, body: Secret<Vec<u8>>) -> LocalBoxFuture<'_, Result<HookResponse, String>>;
}

/// The counters of the login hook, since the broker started.
#[derive(Debug, Default)]
pub struct HookCounters {
    /// Logins that succeeded, also with a cached decision.
    pub allowed: Counter,
    /// Logins that the service denied, or whose principal is not permitted.
    pub denied: Counter,
    /// Logins that got no decision.
    pub unavailable: Counter,
    /// Calls that failed or timed out.
    pub failed_calls: Counter,
    /// The duration of all calls, without their wait for a turn.
    pub call_durations: Histogram,
}

/// The login hook of one broker. Shared by all cores.
pub(super) struct LoginHook {
    runtime: Runtime,
    allows_super_users: bool,
    service: OnceLock<Arc<dyn LoginService>>,
    cache: DecisionCache,
    calls: Calls,
    permits: Semaphore,
    window: Lock<Window>,
    /// How long a login waits for its decision. The rest of its timeout is left for the exchange
    /// with the client, so that the login does not end as a failed one.
    wait_max: Duration,
    /// `login.hook.timeout.ms`, but at most half of `wait_max`.
    call_timeout: Duration,
    /// When and why the last call failed; `None` if it succeeded.
    failure: Lock<Option<(Duration, String)>>,
    failure_log: LogLimiter,
    overload_log: LogLimiter,
    rejection_log: LogLimiter,
    counters: Arc<HookCounters>,
}

impl LoginHook {
    /// The hook of `broker`; `None` without `login.hook.url`.
    pub(super) fn new(broker: &Broker, counters: &Arc<HookCounters>) -> Option<Self> {
        let (runtime, all) = (broker.runtime(), broker.settings());
        let settings = all.security.login_hook.as_ref()?;
        let secret = [(); 4].map(|()| runtime.draw("login-hook-cache").to_le_bytes());
        let wait_max = Duration::from_millis(all.authentication_timeout_ms) * 5 / 6;
        let call_timeout = Duration::from_millis(settings.timeout_ms).min(wait_max / 2);
        let calls_max = broker.connections().hook_calls_max();
        Some(Self {
            runtime: runtime.clone(),
            service: OnceLock::new(),
            cache: DecisionCache::new(secret.concat(), settings, broker.limit_monitor().memory()),
            calls: Calls::default(),
            permits: Semaphore::new(calls_max),
            window: Lock::new(Window::new(calls_max, call_timeout)),
            wait_max,
            call_timeout,
            failure: Lock::default(),
            failure_log: LogLimiter::default(),
            overload_log: LogLimiter::default(),
            rejection_log: LogLimiter::default(),
            counters: Arc::clone(counters),
            allows_super_users: settings.allows_super_users,
        })
    }

    pub(super) fn set_service(&self, service: Arc<dyn LoginService>) {
        self.service.get_or_init(|| service);
    }

    pub(super) fn allows_super_users(&self) -> bool {
        self.allows_super_users
    }

    /// Why the last call failed, if that was recently.
    pub(super) fn recent_failure(&self) -> Option<String> {
        let (failed_at, why) = self.failure.lock().clone()?;
        (self.runtime.mono() < failed_at + FAILURE_REPORTED_FOR).then_some(why)
    }

    /// The decision on `login` from `address`. While the service fails, a recent allow counts.
    pub(super) async fn decide(&self, login: &HookLogin, address: IpAddr) -> Option<Decision> {
        let during_outage = || {
            self.recent_failure()?;
            (self.cache).last_allow(self.cache.key_of(login), self.runtime.mono())
        };
        // A failing service gets few calls, so a login that needs none does not wait long for its turn.
        let wait_max = match during_outage() {
            Some(_) => 2 * self.call_timeout,
            None => self.wait_max,
        };
        let decision = self.ask_within(login, address, wait_max).await.or_else(|| {
            during_outage().inspect(|_| self.runtime.mark("login-hook.allowed-during-outage"))
        });
        plant!("login-hook-allows-on-failure" => let decision = decision.or(Some(Decision::Allow {
            principal: None,
            expires_at: None,
        })));
        decision
    }

    /// The service's present decision. `None` if there is none in time.
    pub(super) async fn ask(&self, login: &HookLogin, address: IpAddr) -> Option<Decision> {
        self.ask_within(login, address, self.wait_max).await
    }

    /// Logs that a login which the service allowed is rejected: the operator must act.
    pub(super) fn log_rejection(&self, why: Rejection) {
        if self.rejection_log.allows(self.runtime.mono()) {
            warn!(self.runtime, "rejected a login: {why}");
        }
    }

    async fn ask_within(
        &self,
        login: &HookLogin,
        address: IpAddr,
        wait_max: Duration,
    ) -> Option<Decision> {
        // A call starts only if it has its whole timeout left. Under overload, all calls would
        // otherwise start just before their logins give up, and none would finish.
        let start_by = self.runtime.mono() + wait_max - self.call_timeout;
        let obtained = self.obtain(login, address, start_by);
        timeout(&self.runtime, wait_max, obtained).await.flatten()
    }

    async fn obtain(
        &self,
        login: &HookLogin,
        address: IpAddr,
        start_by: Duration,
    ) -> Option<Decision> {
        let key = self.cache.key_of(login);
        loop {
            // Before the wait for a turn, so that a slow service does not delay these logins.
            if let Some(decision) = self.cache.get(key, self.runtime.mono()) {
                return Some(decision);
            }
            match self.calls.join(key) {
                Role::Caller(call) => {
                    let permit = self.await_turn(address, start_by).await?;
                    // Boxed, so that it adds nothing to the logins that wait.
                    let decision = Box::pin(self.call(login, permit)).await;
                    if let Some(decision) = &decision {
                        self.cache.insert(key, decision, self.runtime.mono());
                    }
                    call.finish(decision.clone());
                    return decision;
                }
                Role::Waiter(call) => {
                    if let Some(decision) = call.result().await {
                        return decision;
                    }
                }
            }
        }
    }

    /// Waits until `deadline` for a permit. The addresses of the waiting clients take turns.
    async fn await_turn(&self, address: IpAddr, deadline: Duration) -> Option<Permit> {
        let owner = Principal::address(address);
        let limit = deadline.saturating_sub(self.runtime.mono());
        let permit = timeout(&self.runtime, limit, self.permits.acquire_for(&owner)).await;
        if permit.is_none() && self.overload_log.allows(self.runtime.mono()) {
            warn!(
                self.runtime,
                "a login from {address} has waited too long for the login hook; the client can retry. Make \
                 the service faster, or raise login.hook.max.calls"
            );
        }
        permit
    }

    async fn call(&self, login: &HookLogin, permit: Permit) -> Option<Decision> {
        let (started_at, limit_ms) = (self.runtime.mono(), self.call_timeout.as_millis());
        let turn = Turn {
            hook: self,
            permit: Some(permit),
            started_at,
        };
        let response = match self.service.get() {
            Some(service) => {
                let posted = async {
                    let response = service.post(login.body.clone()).await;
                    turn.end(response.is_ok());
                    response
                };
                let response = timeout(&self.runtime, self.call_timeout, posted).await;
                response.unwrap_or_else(|| {
                    Err(format!(
                        "no response within {limit_ms} ms (login.hook.timeout.ms)"
                    ))
                })
            }
            None => Err("this program cannot call a login hook".to_owned()),
        };
        let now = self.runtime.mono();
        let duration = now.saturating_sub(started_at);
        self.counters.call_durations.observe(duration);
        let decision = response
            .and_then(|response| parse_response(&response, now).map_err(|why| why.to_string()));
        *self.failure.lock() = decision.as_ref().err().map(|why| (now, why.clone()));
        decision.inspect_err(|why| self.log_failure(why, now)).ok()
    }

    fn log_failure(&self, why: &str, now: Duration) {
        self.counters.failed_calls.add(1);
        let pause = LogLimiter::CONNECTION_INTERVAL;
        if let Some(suppressed) = self.failure_log.try_log(now, pause) {
            warn!(
                self.runtime,
                suppressed = suppressed,
                "the login hook failed: {why}; the client can retry. Check the service at \
                 login.hook.url"
            );
        }
    }
}

/// The permit of one call. If this is dropped, the call was abandoned.
struct Turn<'a> {
    hook: &'a LoginHook,
    permit: Option<Permit>,
    started_at: Duration,
}

impl Turn<'_> {
    fn end(mut self, has_response: bool) {
        if has_response {
            self.permit = None;
            self.hook.window.lock().on_response(self.duration());
        }
    }

    fn duration(&self) -> Duration {
        self.hook.runtime.mono().saturating_sub(self.started_at)
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if let Some(permit) = self.permit.take() {
            self.hook
                .window
                .lock()
                .on_abandoned(permit, self.duration());
        }
    }
}
