//! Authentication and authorization for all front ends. The design is in ADR 25.
//!
//! A front end carries the messages of a login to [`Security::step`], keeps the resulting
//! [`Identity`] with the connection, and asks an [`Authorizer`] before each operation.

mod counters;
mod hook;
mod hook_login;
mod hook_recheck;
mod login;
mod password_cache;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use highwater_metadata::acl::{Authorizer, Decision, Identity, Operation, ResourceType};
use highwater_metadata::settings::{AUTHORIZER_SETTING, SecuritySettings};
use highwater_metadata::{CredentialStatus, Metadata, Users};
use highwater_runtime::Runtime;
use highwater_runtime::task::Semaphore;
use highwater_sasl::{Jwks, JwksError};
use highwater_types::plant;

use self::hook::LoginHook;
use self::password_cache::PasswordCache;
use crate::Broker;
use crate::clients::connections::{Connections, Revocations};
use crate::service::audit::AuditLog;
pub use counters::SecurityCounters;
pub use hook::{HookCounters, HookResponse, LoginService};
pub use login::{Authenticated, Login, LoginFailed, Step};

/// How many checks may be queued on [`highwater_runtime::Pool::Login`]. They keep the pool busy
/// while the serving cores are. Further logins wait where a timeout can still cancel them.
const CHECKS_MAX: usize = 256;

/// Checks logins and ACLs. Shared by all front ends and cores.
pub struct Security {
    runtime: Runtime,
    metadata: Metadata,
    settings: SecuritySettings,
    connections: Arc<Connections>,
    has_unknown_key: AtomicBool,
    /// See [`Security::follow_authorizer_of_cluster`].
    follows_authorizer: AtomicBool,
    checks: Semaphore,
    passwords: Arc<PasswordCache>,
    hook: Option<LoginHook>,
    audit: Arc<AuditLog>,
    counters: SecurityCounters,
}

impl Security {
    /// Uses the settings, users and ACLs of `broker`.
    pub fn new(broker: &Broker) -> Arc<Self> {
        let key = [(); 4].map(|()| broker.runtime().draw("password-cache").to_le_bytes());
        let counters = SecurityCounters::default();
        Arc::new(Self {
            runtime: broker.runtime().clone(),
            metadata: broker.metadata().clone(),
            settings: broker.settings().security.clone(),
            connections: Arc::clone(broker.connections()),
            has_unknown_key: AtomicBool::new(false),
            follows_authorizer: AtomicBool::new(false),
            checks: Semaphore::new(CHECKS_MAX),
            passwords: Arc::new(PasswordCache::new(key.concat())),
            hook: LoginHook::new(broker, &counters.hook),
            audit: AuditLog::new(broker),
            counters,
        })
    }

    /// The audit log.
    pub fn audit(&self) -> &Arc<AuditLog> {
        &self.audit
    }

    /// The counters for metrics.
    pub fn counters(&self) -> &SecurityCounters {
        &self.counters
    }

    /// The settings, which are static.
    pub fn settings(&self) -> &SecuritySettings {
        &self.settings
    }

    /// A snapshot of the users who can log in with a password.
    pub fn users(&self) -> Arc<Users> {
        let state = self.metadata.state();
        let stored = state.users();
        plant!("initial-users-kept" => let stored = None);
        Arc::clone(stored.unwrap_or(&self.settings.initial_users))
    }

    /// Enforces the ACLs from now on if another broker does, and the settings of this one do not mention
    /// them. Call it once the metadata has caught up, before clients are served.
    pub fn follow_authorizer_of_cluster(&self) {
        let (state, me) = (self.metadata.state(), self.metadata.broker());
        let enforces = |id| {
            let reported = state.deletion_inputs(id).map(|inputs| &inputs.settings);
            reported.is_some_and(|all| {
                all.get(AUTHORIZER_SETTING)
                    .is_some_and(|is_on| is_on == "true")
            })
        };
        if self.metadata.statics().value(AUTHORIZER_SETTING).is_none()
            && state
                .brokers()
                .any(|other| other.id != me && enforces(other.id))
        {
            self.follows_authorizer.store(true, Ordering::Relaxed);
        }
    }

    /// The identity of `user`, who has authenticated, or of [`Identity::ANONYMOUS`].
    pub fn identity(&self, user: &str, host: IpAddr) -> Identity {
        let mut identity = Identity::new(user, host);
        let mut super_users = self.settings.super_users.iter();
        identity.is_exempt = !(self.settings.has_authorizer
            || self.follows_authorizer.load(Ordering::Relaxed))
            || super_users.any(|super_user| super_user == identity.principal());
        identity
    }

    /// Whether the password or the token with which `who` logged in is revoked.
    pub fn is_revoked(&self, who: &Identity) -> bool {
        let status = self
            .revocations()
            .status(who.user(), who.credential, who.token_key);
        status == CredentialStatus::Revoked
    }

    /// Decides whether a credential is revoked.
    pub fn revocations(&self) -> &Revocations {
        self.connections.revocations()
    }

    /// Decides by the current ACLs. Takes a lock: not needed if [`Identity::is_exempt`].
    pub fn authorizer(&self) -> Authorizer {
        Authorizer::new(
            self.metadata.state(),
            self.settings.allows_unprotected,
            self.settings.mqtt_acl_mode,
        )
    }

    /// Changes whenever a decision may: see [`Metadata::version`]. Takes no lock.
    pub fn version(&self) -> u64 {
        self.metadata.version()
    }

    /// The cause of `decision`, as a clause for an operator.
    pub fn explain(&self, decision: Decision<'_>) -> String {
        match decision {
            Decision::Exempt if self.settings.has_authorizer => "the user is in super.users".into(),
            Decision::Exempt => "authorization is off (authorizer.enable=false)".into(),
            Decision::By(acl) => format!("the ACL `{acl}` applies"),
            Decision::Partly(acl) => {
                format!("the ACL `{acl}` covers only a part of the filter")
            }
            Decision::Unprotected => {
                "no ACL names the resource, and allow.everyone.if.no.acl.found is true".into()
            }
            Decision::AnyClientId => "the cluster has no allow rule for client ids".into(),
            Decision::NotAllowed => "no ACL allows it".into(),
        }
    }

    /// Returns whether `decision` allows `operation` on a resource, and logs a denial.
    pub fn enforce(
        &self,
        who: &Identity,
        operation: Operation,
        (kind, name): (ResourceType, &str),
        decision: Decision<'_>,
    ) -> bool {
        if decision.is_allowed() {
            return true;
        }
        self.counters.denials.add(1);
        self.audit
            .denial(who, operation.name(), (kind.name(), name), || {
                self.explain(decision)
            });
        false
    }

    /// Replaces the keys with which tokens are verified, and returns their number. The tokens of a
    /// removed key are revoked.
    ///
    /// # Errors
    /// [`JwksError`]; the previous keys stay in use.
    pub async fn set_jwks(&self, json: &[u8]) -> Result<usize, JwksError> {
        let jwks = Jwks::parse(json)?;
        let count = jwks.key_count();
        self.connections.set_jwks(jwks).await;
        Ok(count)
    }

    /// Whether a token has named an unknown key since the last call. The issuer may have rotated
    /// its keys, but any client can cause this: limit the rate of refreshes.
    pub fn take_unknown_key(&self) -> bool {
        self.has_unknown_key.swap(false, Ordering::Relaxed)
    }
}
