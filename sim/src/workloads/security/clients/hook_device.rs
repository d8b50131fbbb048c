//! A device that logs in through the login hook, and compares each outcome with the decisions that
//! its broker has got from the service.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_protocol_mqtt::{Packet, ReasonCode, Version};
use highwater_sasl::plain_message;
use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};

use super::any_broker;
use super::login_service::{
    Credentials, DEVICE, DEVICES, PASSWORD, ROOT, SimLoginService, TIMEOUT, Verdict,
};
use super::users::User;
use crate::client::mqtt::{ConnectRequest, MqttSocket};
use crate::client::route::connect;
use crate::client::wire::text;
use crate::cluster::process::{MQTT_SASL_PORT, SASL_PORT};
use crate::exec;
use crate::plan::{one_of, pick_ms};
use crate::run::{Phase, Run};
use crate::workloads::security::SecurePlan;
use crate::workloads::security::check::Checker;

/// `login.hook.allow.cache.ms`.
const ALLOW_CACHE: Duration = Duration::from_millis(1_200);
/// `login.hook.deny.cache.ms`.
const DENY_CACHE: Duration = Duration::from_millis(300);

/// `login.hook.outage.cache.ms`. Half of the plans have none, so that the other times are checked exactly.
fn outage_cache(plan: SecurePlan) -> Duration {
    Duration::from_secs(3) * u32::from(!plan.hook_super_users)
}

/// The service of each broker, in the order of their numbers.
type Services = RefCell<Vec<Arc<SimLoginService>>>;

/// The settings that the brokers need for the hook.
pub fn broker_settings(plan: SecurePlan) -> [(&'static str, String); 8] {
    let ms = |duration: Duration| duration.as_millis().to_string();
    [
        ("login.hook.url", "http://localhost/login".to_owned()),
        ("login.hook.timeout.ms", ms(TIMEOUT)),
        ("login.hook.max.calls", "2".to_owned()),
        ("login.hook.allow.cache.ms", ms(ALLOW_CACHE)),
        ("login.hook.deny.cache.ms", ms(DENY_CACHE)),
        ("login.hook.outage.cache.ms", ms(outage_cache(plan))),
        ("login.hook.recheck.ms", "700".to_owned()),
        (
            "login.hook.allow.super.users",
            plan.hook_super_users.to_string(),
        ),
    ]
}

/// Gives each broker its service.
pub fn install_services(run: &Run) {
    for node in run.cluster.nodes() {
        let service = SimLoginService::new(run.plan.seed, node.number());
        node.set_login_service(Arc::clone(&service) as _);
        run.state::<Services>().borrow_mut().push(service);
    }
}

/// One client.
pub struct HookDevice {
    checker: Rc<Checker>,
    plan: SecurePlan,
    name: String,
    rng: SimRng,
}

/// One login.
struct Attempt {
    node: u8,
    credentials: Credentials,
    sent_at: Duration,
}

impl HookDevice {
    pub fn new(checker: &Rc<Checker>, plan: SecurePlan, name: &str) -> Self {
        Self {
            checker: Rc::clone(checker),
            plan,
            name: name.to_owned(),
            rng: stream(checker.run.plan.seed, name),
        }
    }

    /// Logs in again and again until the faults end.
    pub async fn run(mut self) {
        let run = Rc::clone(&self.checker.run);
        while run.phase.get() == Phase::Faults {
            let rng = &mut self.rng;
            let node = any_broker(&run, rng);
            let user = if chance(rng, 400) {
                DEVICE
            } else {
                one_of(rng, &DEVICES).0
            };
            let password = if chance(rng, 850) { PASSWORD } else { "wrong" };
            let (is_mqtt, pause) = (self.plan.mqtt && chance(rng, 500), pick_ms(rng, 1, 150));
            if let Err(error) = self.log_in(node, (user, password), is_mqtt).await {
                run.log_error(&self.name, &error);
            }
            exec::sleep(pause).await;
        }
    }

    /// Ends the faults of the service. Returns whether the device can log in on the broker `node`.
    pub async fn probe(&mut self, node: u8) -> Result<bool, ClientError> {
        self.service(node).end_faults();
        Ok(self.log_in(node, (DEVICE, PASSWORD), false).await?
            && (!self.plan.mqtt || self.log_in(node, (DEVICE, PASSWORD), true).await?))
    }

    async fn log_in(
        &mut self,
        node: u8,
        (user, password): (&str, &str),
        is_mqtt: bool,
    ) -> Result<bool, ClientError> {
        let credentials = Credentials {
            user: user.to_owned(),
            password: password.to_owned(),
            // The same for all devices, so that they share calls and cached decisions.
            client_id: if is_mqtt { "" } else { DEVICE }.to_owned(),
            protocol: if is_mqtt { "mqtt" } else { "kafka" }.to_owned(),
        };
        let attempt = Attempt {
            node,
            credentials,
            sent_at: exec::now(),
        };
        if is_mqtt {
            self.log_in_to_mqtt(&attempt).await
        } else {
            self.log_in_to_kafka(&attempt).await
        }
    }

    async fn log_in_to_kafka(&self, attempt: &Attempt) -> Result<bool, ClientError> {
        let (run, sent) = (&self.checker.run, &attempt.credentials);
        let limit = run.timeouts().1;
        let mut client = connect(run, attempt.node, SASL_PORT, &sent.client_id).await?;
        let handshake = SaslHandshakeRequest::default().with_mechanism(text("PLAIN"));
        client.call(1, &handshake, limit).await?;
        let message = plain_message(&sent.user, sent.password.as_bytes());
        let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        let response = client.call(2, &request, limit).await?;
        if response.error_code != 0 {
            self.check_rejected(attempt);
            return Ok(false);
        }
        let granted = Duration::from_millis(response.session_lifetime_ms.unsigned_abs());
        if let Some(lifetime) = self.check_accepted(attempt)
            && (granted.is_zero() || granted > lifetime)
        {
            self.fail_expiry(attempt, format!("has a session lifetime of {granted:?}"));
        }
        Ok(true)
    }

    async fn log_in_to_mqtt(&mut self, attempt: &Attempt) -> Result<bool, ClientError> {
        let (run, sent) = (Rc::clone(&self.checker.run), &attempt.credentials);
        let mut socket = MqttSocket::open(&run, attempt.node, MQTT_SASL_PORT, Version::V5).await?;
        socket.connect(ConnectRequest {
            username: Some(&sent.user),
            password: Some(sent.password.as_bytes()),
            ..ConnectRequest::default()
        });
        let frame = socket.receive().await?;
        let Packet::ConnAck(connack) = frame.decode()? else {
            return Err(ClientError::Malformed("no CONNACK".to_owned()));
        };
        if connack.reason != ReasonCode::SUCCESS {
            match connack.reason {
                ReasonCode::BAD_USER_NAME_OR_PASSWORD => self.check_rejected(attempt),
                reason => run.log(&self.name, format!("{} gets {reason}", sent.user)),
            }
            return Ok(false);
        }
        let (lifetime, accepted_at) = (self.check_accepted(attempt), exec::now());
        let Some(lifetime) = lifetime.filter(|_| chance(&mut self.rng, 400)) else {
            return Ok(true);
        };
        exec::sleep(with_drift(lifetime)).await;
        if self.awake_since(attempt.node, accepted_at, exec::now()) >= with_drift(lifetime) {
            // A broker that was paused may read the first before its timer fires.
            for _ in 0..2 {
                socket.send(Packet::PingReq);
                if !matches!(socket.receive().await?.decode()?, Packet::PingResp) {
                    run.marks.add("workload.hook-login-expired");
                    return Ok(true);
                }
            }
            self.fail_expiry(attempt, format!("is still served after {lifetime:?}"));
        }
        Ok(true)
    }

    /// Checks that the broker may have accepted `attempt`. Returns the longest lifetime that the login
    /// may have, if it must have one.
    fn check_accepted(&self, attempt: &Attempt) -> Option<Duration> {
        let run = &self.checker.run;
        run.marks.add("workload.hook-login-allowed");
        run.log(&self.name, format!("{attempt} accepted"));
        let allowed = self.usable_verdicts(attempt, true);
        if allowed.is_empty() || !self.is_permitted(&attempt.credentials.user) {
            let property = "login hook: a login succeeds only if the service has allowed it, for a \
                            permitted principal";
            let detail = format!("{attempt} was accepted; usable allows: {allowed:?}");
            self.checker.fail(property, detail, attempt.sent_at);
        }
        let lifetimes: Option<Vec<_>> = allowed.iter().map(|verdict| verdict.lifetime).collect();
        lifetimes?.into_iter().max()
    }

    /// Checks that the broker may have told the client that its credentials are wrong.
    fn check_rejected(&self, attempt: &Attempt) {
        let (run, user) = (&self.checker.run, &attempt.credentials.user);
        run.marks.add("workload.hook-login-denied");
        run.log(&self.name, format!("{attempt} rejected"));
        let is_decided = |allows| !self.usable_verdicts(attempt, allows).is_empty();
        let is_right = user == User::Meter.name()
            || is_decided(false)
            || is_decided(true) && !self.is_permitted(user);
        if !is_right {
            let property =
                "login hook: a failure of the service is not reported as a wrong password";
            let detail = format!("{attempt} was rejected without a denial");
            self.checker.fail(property, detail, attempt.sent_at);
        }
    }

    fn fail_expiry(&self, attempt: &Attempt, what: String) {
        let property = "login hook: a login ends at the expiry that the service has given";
        (self.checker).fail(property, format!("{attempt} {what}"), attempt.sent_at);
    }

    /// The allows or the denials that were made during `attempt`, or may have been cached at its start.
    fn usable_verdicts(&self, attempt: &Attempt, allows: bool) -> Vec<Verdict> {
        let mut verdicts = self.service(attempt.node).verdicts(&attempt.credentials);
        let mut earlier = verdicts.iter().filter(|it| it.at < attempt.sent_at);
        let last_at = earlier.next_back().map(|verdict| verdict.at);
        verdicts.retain(|verdict| {
            let cached = match verdict.lifetime {
                _ if !allows => DENY_CACHE,
                _ if Some(verdict.at) == last_at => outage_cache(self.plan).max(ALLOW_CACHE),
                lifetime => lifetime.map_or(ALLOW_CACHE, |lifetime| ALLOW_CACHE.min(lifetime)),
            };
            let age = self.awake_since(attempt.node, verdict.at, attempt.sent_at);
            verdict.allows == allows && age <= with_drift(cached)
        });
        verdicts
    }

    /// Whether the principal that the service names for `user` may log in through the hook.
    fn is_permitted(&self, user: &str) -> bool {
        match user {
            DEVICE | "alias" => true,
            ROOT | "as-root" => self.plan.hook_super_users,
            _ => false,
        }
    }

    /// How far the monotonic clock of `node` has advanced, without its drift.
    fn awake_since(&self, node: u8, start: Duration, end: Duration) -> Duration {
        let machine = self.checker.run.cluster.node(node).machine_state();
        machine.awake_during(start..end.max(start))
    }

    fn service(&self, node: u8) -> Arc<SimLoginService> {
        let services = self.checker.run.state::<Services>().borrow();
        Arc::clone(&services[usize::from(node) - 1])
    }
}

impl std::fmt::Display for Attempt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Credentials {
            user,
            password,
            protocol,
            ..
        } = &self.credentials;
        write!(
            f,
            "{protocol} login of {user} with {password} on broker {}",
            self.node
        )
    }
}

/// The longest virtual time in which a broker's clock measures `duration`.
fn with_drift(duration: Duration) -> Duration {
    duration + duration / 10
}
