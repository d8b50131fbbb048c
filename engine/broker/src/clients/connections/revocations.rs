//! Decides whether the credential of a past login is revoked. Expiry is not a revocation.
//!
//! | credential | is revoked when |
//! |---|---|
//! | password | it is changed and any grace period has ended, or its user is deleted |
//! | token | the JWKS no longer has the key that signed it |
//! | certificate | a revocation list names its chain, or the truststore no longer has its entry |

use std::sync::{Arc, OnceLock};

use highwater_metadata::CredentialStatus;
use highwater_metadata::acl::Identity;
use highwater_runtime::{ChainIds, Lock, OnceSignal};
use highwater_sasl::{CredentialId, CredentialTag, Jwks, TokenKey};

use crate::base::context::BrokerContext;

/// Whether this broker's files revoke a chain that was verified on the listener with this name.
pub type CertificateCheck = Box<dyn Fn(&str, &ChainIds) -> bool + Send + Sync>;

/// The sources of revocations on one broker.
pub struct Revocations {
    ctx: Arc<BrokerContext>,
    /// The keys that sign tokens, and when they were loaded, in ms since the Unix epoch.
    jwks: Lock<Option<(Arc<Jwks>, i64)>>,
    certificate_check: OnceLock<CertificateCheck>,
    /// Set by [`Self::finish_loading`].
    loaded: OnceSignal<()>,
}

/// The credentials of a login, in a form that may be stored and checked on any broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredLogin {
    /// [`Identity::deletion_count`], if the client logged in with a password.
    pub deletion_count: Option<u32>,
    /// Identifies that password.
    pub password: Option<CredentialTag>,
    /// As in [`Identity`].
    pub token_key: Option<TokenKey>,
    /// The name of the listener, and the chain that it has verified.
    pub certificate: Option<(Arc<str>, Arc<ChainIds>)>,
}

impl Revocations {
    pub(super) fn new(ctx: &Arc<BrokerContext>) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            jwks: Lock::default(),
            certificate_check: OnceLock::new(),
            loaded: OnceSignal::default(),
        })
    }

    /// Call this once at startup, after the first attempt to load the JWKS. Until then,
    /// [`Self::is_stored_login_revoked`] waits for logins with a token.
    pub fn finish_loading(&self, certificate_check: CertificateCheck) {
        self.certificate_check.get_or_init(|| certificate_check);
        self.loaded.set(());
    }

    /// The credentials of `who`, for something that outlives its connection.
    #[must_use]
    pub fn store(&self, who: &Identity) -> StoredLogin {
        let listener = who
            .interface
            .as_ref()
            .map(|interface| Arc::clone(&interface.listener));
        StoredLogin {
            deletion_count: who.credential.map(|_| who.deletion_count),
            password: who
                .credential
                .map(|id| self.ctx.metadata.state().mock_key().tag(id)),
            token_key: who.token_key,
            certificate: listener.zip(who.certificate.clone()),
        }
    }

    /// Whether the password or the token of the `login` of `user` is revoked. For its certificate, see
    /// [`Self::is_stored_chain_revoked`].
    pub async fn is_stored_login_revoked(&self, user: &str, login: &StoredLogin) -> bool {
        if login.token_key.is_some() {
            self.loaded.wait().await;
        }
        let metadata = &self.ctx.metadata;
        let is_deleted = |count| {
            let state = metadata.state();
            state
                .users()
                .is_some_and(|users| users.is_deleted_since(user, count))
        };
        let is_changed = |tag| metadata.tagged_status(user, tag) == CredentialStatus::Revoked;
        login.deletion_count.is_some_and(is_deleted)
            || login.password.is_some_and(is_changed)
            || login.token_key.is_some_and(|key| self.is_key_revoked(key))
    }

    /// Whether this broker's files revoke `chain`, which any broker's `listener` has verified. Waits for
    /// [`Self::finish_loading`].
    pub async fn is_stored_chain_revoked(&self, listener: &str, chain: &ChainIds) -> bool {
        self.loaded.wait().await;
        self.is_chain_revoked(listener, chain)
    }

    /// Whether `who` has presented a certificate that is revoked. The TLS layer closes its connection.
    #[must_use]
    pub fn is_certificate_revoked(&self, who: &Identity) -> bool {
        let presented = who.interface.as_ref().zip(who.certificate.as_ref());
        presented
            .is_some_and(|(interface, chain)| self.is_chain_revoked(&interface.listener, chain))
    }

    /// The status of the password or the token with which `user` has logged in on this broker.
    pub(crate) fn status(
        &self,
        user: &str,
        password: Option<CredentialId>,
        token_key: Option<TokenKey>,
    ) -> CredentialStatus {
        match (password, token_key) {
            (_, Some(key)) if self.is_key_revoked(key) => CredentialStatus::Revoked,
            (None, _) => CredentialStatus::Current,
            (password, _) => self.ctx.metadata.credential_status(user, password),
        }
    }

    /// The current keys; none before the first [`Self::set_jwks`].
    pub(crate) fn jwks(&self) -> Arc<Jwks> {
        let current = self.jwks.lock().clone();
        current.map(|(jwks, _)| jwks).unwrap_or_default()
    }

    /// Returns whether a key was removed.
    pub(super) fn set_jwks(&self, jwks: Jwks) -> bool {
        let jwks = Arc::new(jwks);
        let loaded = (Arc::clone(&jwks), self.ctx.runtime.wall_ms());
        let previous = self.jwks.lock().replace(loaded);
        previous.is_some_and(|(previous, _)| previous.key_ids().any(|id| !jwks.has_key(id)))
    }

    /// A JWKS from before the login proves nothing: the key may be newer, and known to the broker
    /// of the login only.
    fn is_key_revoked(&self, key: TokenKey) -> bool {
        let current = self.jwks.lock();
        (current.as_ref())
            .is_some_and(|(jwks, loaded_ms)| *loaded_ms >= key.used_ms && !jwks.has_key(key.id))
    }

    fn is_chain_revoked(&self, listener: &str, chain: &ChainIds) -> bool {
        let check = self.certificate_check.get();
        check.is_some_and(|check| check(listener, chain))
    }
}
