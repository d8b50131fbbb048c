//! The client connections of all front ends: their limits, their list, and closing them.

mod accept;
mod client;
mod registry;
mod revocations;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use highwater_metadata::CredentialStatus;
use highwater_metadata::acl::Identity;
use highwater_metadata::settings::{Listener, Protocol};
use highwater_runtime::task::Notify;
use highwater_runtime::{Lock, LogLimiter, info};
use highwater_sasl::Jwks;
use highwater_types::{LimitExceeded, MemoryKind, Principal, plant};

use self::registry::Registry;
use crate::base::context::BrokerContext;
use crate::clients::quotas::AddressLimits;

pub use client::{ClientConnection, ClientInfo, CloseReason};
pub use registry::Cursor;
pub use revocations::{CertificateCheck, Revocations, StoredLogin};

/// How many connections are visited without yielding to other tasks.
const PAGE_COUNT: usize = 1_000;
/// While the limit is reached, this many more connections may be logging in, or a sixteenth of the
/// descriptors for connections if that is less.
const LOGIN_RESERVE_MAX: usize = 1_024;

/// The client connections of one broker, over all listeners and cores.
pub struct Connections {
    ctx: Arc<BrokerContext>,
    registry: Lock<Registry>,
    /// Notified when a connection has left the registry.
    closed: Notify,
    revocations: Arc<Revocations>,
    /// When the grace periods of open connections end, in milliseconds since the Unix epoch.
    grace_ends: Lock<BTreeSet<(i64, Principal)>>,
    /// The connections' share of the file descriptors.
    descriptors: usize,
    /// The part of that share that the login hook has taken.
    hook_calls_max: usize,
    /// Whether a listener has SASL or client certificates.
    has_logins: AtomicBool,
    address_limits: Arc<AddressLimits>,
    /// Rate limit for the log line about connections rejected at `max.connections`.
    rejection_log: LogLimiter,
}

impl Connections {
    pub(crate) fn new(ctx: &Arc<BrokerContext>) -> Arc<Self> {
        let descriptors = ctx
            .runtime
            .limits()
            .map_or(u64::MAX, |limits| limits.connections_max);
        let descriptors = usize::try_from(descriptors).unwrap_or(usize::MAX);
        let hook_calls_max = (ctx.settings().security.login_hook.as_ref())
            .map_or(0, |hook| hook.calls_max.min(descriptors.div_ceil(8)));
        let registry = Registry::new(ctx.limit_monitor.memory());
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            registry: Lock::new(registry),
            revocations: Revocations::new(ctx),
            grace_ends: Lock::default(),
            descriptors: descriptors - hook_calls_max,
            hook_calls_max,
            closed: Notify::default(),
            has_logins: AtomicBool::new(false),
            address_limits: Arc::default(),
            rejection_log: LogLimiter::default(),
        })
    }

    /// Decides whether a credential is revoked.
    pub fn revocations(&self) -> &Arc<Revocations> {
        &self.revocations
    }

    /// How many calls of the login hook may be in flight. Each has a socket.
    pub(crate) fn hook_calls_max(&self) -> usize {
        self.hook_calls_max
    }

    /// Replaces the keys of tokens, and closes the connections whose key is not among them.
    pub(crate) async fn set_jwks(&self, jwks: Jwks) {
        if self.revocations.set_jwks(jwks) {
            self.close_revoked(None).await;
        }
    }

    /// Records a successful login on a SASL listener. Returns false if the user has its share of
    /// the connections; close the connection then. Call it in the task of the connection.
    #[must_use]
    pub fn log_in(
        &self,
        connection: &Arc<ClientConnection>,
        listener: &Arc<Listener>,
        who: &Identity,
    ) -> bool {
        self.ctx.runtime.set_task_owner(who.owner());
        let (max, _) = self.logged_in_max();
        let admitted = self.registry.lock().log_in(connection, who.owner(), max);
        if let Ok(Some(exceeded)) | Err(exceeded) = &admitted {
            self.report(exceeded.clone());
        }
        match admitted {
            Ok(_) => self.reauthenticate(connection, who),
            Err(_) => self.ctx.counters.of_listener(listener).rejected.add(1),
        }
        admitted.is_ok()
    }

    /// Binds `connection`, which has logged in as the same user, to the credential of `who`.
    pub fn reauthenticate(&self, connection: &ClientConnection, who: &Identity) {
        connection.update(|info| {
            (info.credential, info.token_key) = (who.credential, who.token_key.map(Arc::new));
            info.hook_login.clone_from(&who.hook_login);
        });
        // A change since the password check did not find this connection.
        if self.is_revoked(&connection.info()) {
            self.revoke(connection);
        }
    }

    /// The next logged-in connections of `user` or of all users, and the cursor of the following
    /// page, if there may be one.
    pub fn page(
        &self,
        cursor: Option<Cursor>,
        user: Option<&Principal>,
    ) -> (Vec<Arc<ClientConnection>>, Option<Cursor>) {
        let page: Vec<_> = self
            .registry
            .lock()
            .after(cursor, user)
            .take(PAGE_COUNT)
            .cloned()
            .collect();
        let next = page.get(PAGE_COUNT - 1).map(|last| last.key());
        (page, next)
    }

    /// Closes the logged-in connections of `user`, or of all users, for which `matches` holds, and
    /// returns their number. None of them starts another request.
    pub async fn close_matching(
        &self,
        user: Option<&Principal>,
        reason: CloseReason,
        matches: &dyn Fn(&ClientInfo) -> bool,
    ) -> u64 {
        let (mut cursor, mut count) = (None, 0);
        loop {
            let (page, next) = self.page(cursor, user);
            for connection in page.iter().filter(|connection| matches(&connection.info())) {
                count += u64::from(self.registry.lock().close(connection, reason));
            }
            if next.is_none() {
                return count;
            }
            cursor = next;
            self.ctx.runtime.yield_to_io().await;
        }
    }

    /// Closes `connection`, whose credential is revoked.
    pub(crate) fn revoke(&self, connection: &ClientConnection) {
        (self.registry.lock()).close(connection, CloseReason::CredentialRevoked);
    }

    /// Closes the connections of `user`, or of all users, whose credential is revoked.
    pub(crate) async fn close_revoked(&self, user: Option<&Principal>) {
        plant!("revoked-login-kept" => if user.is_some() { return });
        let is_revoked = |client: &ClientInfo| self.is_revoked(client);
        let count = self
            .close_matching(user, CloseReason::CredentialRevoked, &is_revoked)
            .await;
        if count > 0 {
            let owner = user.map(|user| format!(" of {user}")).unwrap_or_default();
            info!(
                self.ctx.runtime,
                "closed {count} connections{owner}: their password was changed or deleted, or the \
                 key of their token has left the JWKS"
            );
        }
    }

    /// Closes the connections whose grace period has passed.
    pub(crate) async fn end_grace_periods(&self) {
        let now_ms = self.ctx.runtime.wall_ms();
        let due: Vec<_> = self
            .grace_ends
            .lock()
            .iter()
            .take_while(|(end_ms, _)| *end_ms <= now_ms)
            .cloned()
            .collect();
        for entry in due {
            self.grace_ends.lock().remove(&entry);
            self.close_revoked(Some(&entry.1)).await;
        }
    }

    /// Closes connections with input that the memory no longer has room for.
    pub(crate) fn shrink_input(&self) {
        let reclaimed = self.registry.lock().shrink_input();
        if let Some(exceeded) = reclaimed {
            self.report(exceeded);
        }
    }

    /// Whether an MQTT client is connected. One whose CONNECT was rejected has no client id.
    pub(crate) fn has_mqtt_clients(&self) -> bool {
        let registry = self.registry.lock();
        let mut clients = registry
            .after(None, None)
            .map(|connection| connection.info());
        clients.any(|client| client.protocol == Protocol::Mqtt && client.client_id.is_some())
    }

    /// The number of open client connections.
    pub(crate) fn count(&self) -> usize {
        self.registry.lock().open_count()
    }

    /// Whether the limit would be reached if every client opened a second connection.
    pub fn is_half_full(&self) -> bool {
        let memory = self.ctx.limit_monitor.memory();
        self.count() > self.logged_in_max().0 / 2
            || memory.used(MemoryKind::Connections) > memory.state_room()
    }

    /// Whether the credential of `client` is revoked. Schedules the end of its grace period.
    fn is_revoked(&self, client: &ClientInfo) -> bool {
        let Some(user) = client.principal.user_name() else {
            return false;
        };
        let status = self.revocations.status(
            user,
            client.credential,
            client.token_key.as_deref().copied(),
        );
        if let CredentialStatus::Replaced(end_ms) = status {
            self.grace_ends
                .lock()
                .insert((end_ms, client.principal.clone()));
        }
        status == CredentialStatus::Revoked
    }

    /// The number of clients that may be logged in, and the limit that it follows from.
    fn logged_in_max(&self) -> (usize, &'static str) {
        let own = (
            self.ctx.settings().connections_max as usize,
            "max.connections",
        );
        let descriptors = self.descriptors - self.login_reserve();
        own.min((
            descriptors,
            "the file descriptor limit: `ulimit -n`, LimitNOFILE",
        ))
    }

    /// Reports a lack of connections under the limit that causes it.
    fn report(&self, mut exceeded: LimitExceeded) {
        if exceeded.resource.limit == registry::LOGGED_IN.limit {
            (_, exceeded.resource.limit) = self.logged_in_max();
        }
        self.ctx.limit_monitor.report(&exceeded);
    }

    fn login_reserve(&self) -> usize {
        if self.has_logins.load(Ordering::Relaxed) {
            self.descriptors.div_ceil(16).min(LOGIN_RESERVE_MAX)
        } else {
            0
        }
    }
}
