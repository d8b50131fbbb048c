//! The server's side of a login, for every mechanism.
//!
//! ```text
//!  PLAIN, OAUTHBEARER   first message ------------------------------> authenticated
//!  SCRAM                first message --> challenge --> proof -------> authenticated
//! ```
//! Each step consumes the [`Login`], so a message cannot be repeated within an exchange.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_metadata::USER_NAME_BYTES_MAX;
use highwater_metadata::acl::Identity;
use highwater_metadata::settings::{Interface, Protocol};
use highwater_runtime::Pool;
use highwater_runtime::task::LocalBoxFuture;
use highwater_sasl::{
    ClientFirst, Credential, CredentialId, Mechanism, SaslError, ScramHash, ScramServer,
    TokenError, TokenKey, bearer_token, plain_login,
};
use highwater_types::{Principal, plant};

use super::Security;

/// A login in progress.
#[derive(Debug)]
pub struct Login {
    pub(super) interface: Interface,
    pub(super) mechanism: Mechanism,
    pub(super) peer: SocketAddr,
    pub(super) client_id: String,
    /// The name that the client claims; empty until it has sent one.
    user: String,
    scram: Option<Box<ScramServer>>,
    /// The credential against which the password or the proof is checked.
    credential: Option<CredentialId>,
    /// The key with which the token was verified.
    token_key: Option<TokenKey>,
}

impl Login {
    /// Starts a login of the client at `peer`. Its listener must have `mechanism` enabled.
    #[must_use]
    pub fn new(interface: Interface, mechanism: Mechanism, peer: SocketAddr) -> Self {
        Self {
            interface,
            mechanism,
            peer,
            client_id: String::new(),
            user: String::new(),
            scram: None,
            credential: None,
            token_key: None,
        }
    }

    /// Sets the client id that the login hook gets.
    #[must_use]
    pub fn with_client_id(mut self, client_id: &str) -> Self {
        client_id.clone_into(&mut self.client_id);
        self
    }
}

/// The outcome of one message from the client.
#[derive(Debug)]
pub enum Step {
    /// Send these bytes, and pass the client's next message to [`Security::step`].
    Challenge(Login, Vec<u8>),
    /// The client has logged in. Send these bytes, which may be empty.
    Done(Authenticated, Vec<u8>),
}

/// A client that has logged in.
#[derive(Clone, Debug)]
pub struct Authenticated {
    /// Who it is.
    pub identity: Identity,
    /// After how long it must log in again; `None` for never.
    pub lifetime: Option<Duration>,
}

/// The login failed; that is logged, and the delay has passed. Send the text to the client, if the
/// protocol can and the failure is not [retriable](Self::is_retriable), and close the connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Authentication with {mechanism} failed: {why}")]
pub struct LoginFailed {
    mechanism: Mechanism,
    why: String,
    is_retriable: bool,
}

impl LoginFailed {
    /// Whether the credentials were not judged, because the login hook gave no decision. The client
    /// must then not be told that they are wrong: many never try again.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        self.is_retriable
    }

    fn new(mechanism: Mechanism, why: String) -> Self {
        Self {
            mechanism,
            why,
            is_retriable: false,
        }
    }

    pub(super) fn wrong_password(mechanism: Mechanism) -> Self {
        Self::new(mechanism, "invalid user name or password".to_owned())
    }

    pub(super) fn unavailable(mechanism: Mechanism) -> Self {
        Self {
            is_retriable: true,
            ..Self::new(mechanism, "the login hook is unavailable".to_owned())
        }
    }
}

/// The user, the lifetime of its credential, and the server's last message.
type Proven = (String, Option<u64>, Vec<u8>);

impl Security {
    /// Handles the client's next message. The caller bounds its size, and the time of the login.
    ///
    /// # Errors
    /// [`LoginFailed`].
    pub fn step<'a>(
        &'a self,
        mut login: Login,
        message: &'a [u8],
    ) -> LocalBoxFuture<'a, Result<Step, LoginFailed>> {
        Box::pin(async move {
            let proven = match (login.mechanism, login.scram.take()) {
                (Mechanism::Plain, _) => match plain_login(message) {
                    Ok((user, password)) => {
                        let client = self.check_password(login, user, password).await?;
                        return Ok(Step::Done(client, Vec::new()));
                    }
                    Err(error) => Err(error),
                },
                (Mechanism::Scram(hash), None) => match ClientFirst::parse(message) {
                    Ok(first) => return Ok(self.challenge(login, hash, &first)),
                    Err(error) => Err(error),
                },
                (Mechanism::Scram(_), Some(server)) => self.verify_proof(&login, *server, message),
                (Mechanism::OAuthBearer, _) => self.verify_token(&mut login, message).await,
            };
            let (client, response) = self.conclude(&login, proven).await?;
            Ok(Step::Done(client, response))
        })
    }

    /// Logs in with a user name and a password that need not come in a SASL message. `login` has
    /// the mechanism PLAIN.
    ///
    /// # Errors
    /// [`LoginFailed`].
    pub fn check_password<'a>(
        &'a self,
        mut login: Login,
        user: &'a str,
        password: &'a [u8],
    ) -> LocalBoxFuture<'a, Result<Authenticated, LoginFailed>> {
        Box::pin(async move {
            if let Some(hook) = self.hook_for(login.interface.protocol, user) {
                return self.log_in_by_hook(hook, &login, (user, password)).await;
            }
            let proven = self.verify_password(&mut login, user, password).await;
            Ok(self.conclude(&login, proven).await?.0)
        })
    }

    /// The identity of a client of a listener without SASL: the `user` of its verified certificate,
    /// or [`Identity::ANONYMOUS`].
    pub fn log_in_without_sasl(
        &self,
        interface: Interface,
        peer: SocketAddr,
        user: &str,
    ) -> Identity {
        let identity = self.identity(user, peer.ip()).via(interface);
        if user != Identity::ANONYMOUS {
            self.audit.successful_login(&identity, "certificate");
        }
        identity
    }

    /// The identity of a client that only claims to be `user` (`mqtt.trust.username`). `None` if the
    /// name is too long, is that of a super user, or has a password. With a login hook, any name may
    /// have one.
    pub fn log_in_unverified(
        &self,
        interface: Interface,
        peer: SocketAddr,
        user: &str,
    ) -> Option<Identity> {
        let identity = self.identity(user, peer.ip()).via(interface);
        let mut super_users = self.settings.super_users.iter();
        if user.len() > USER_NAME_BYTES_MAX
            || self.hook.is_some()
            || super_users.any(|super_user| super_user == identity.principal())
            || self.users().credentials(user).next().is_some()
        {
            return None;
        }
        self.audit.successful_login(&identity, "unverified");
        Some(identity)
    }

    /// Logs and counts that the login of `peer` failed for a reason that only the front end sees.
    pub fn log_failure(
        &self,
        interface: Interface,
        peer: SocketAddr,
        why: std::fmt::Arguments<'_>,
    ) {
        self.counters.count_failure(interface.protocol, None);
        self.audit.failed_login((peer.ip(), &interface), None, why);
    }

    /// Waits for `connection.failed.authentication.delay.ms`.
    pub async fn delay_failure(&self) {
        let delay = Duration::from_millis(self.settings.failure_delay_ms);
        self.runtime.sleep(delay).await;
    }

    async fn conclude(
        &self,
        login: &Login,
        proven: Result<Proven, SaslError>,
    ) -> Result<(Authenticated, Vec<u8>), LoginFailed> {
        let mechanism = login.mechanism;
        let error = match proven {
            Ok((user, lifetime_ms, response)) => {
                let mut identity = self
                    .identity(&user, login.peer.ip())
                    .via(login.interface.clone());
                identity.credential = login.credential;
                identity.token_key = login.token_key;
                identity.deletion_count = self.users().deletion_count(&user);
                self.audit.successful_login(&identity, mechanism.name());
                let client = Authenticated {
                    identity,
                    lifetime: self.limit_lifetime(login, lifetime_ms.map(Duration::from_millis)),
                };
                return Ok((client, response));
            }
            Err(error) => error,
        };
        self.reject(login, &error).await;
        Err(match error {
            SaslError::UnknownUser | SaslError::WrongPassword => {
                LoginFailed::wrong_password(mechanism)
            }
            error => LoginFailed::new(mechanism, error.to_string()),
        })
    }

    /// The `lifetime` of a credential, or `connections.max.reauth.ms` if that is shorter.
    pub(super) fn limit_lifetime(
        &self,
        login: &Login,
        lifetime: Option<Duration>,
    ) -> Option<Duration> {
        // MQTT has no way to ask a client to log in again.
        let periodic_ms = (self.settings.reauthentication_ms)
            .filter(|_| login.interface.protocol != Protocol::Mqtt);
        let periodic = periodic_ms.map(Duration::from_millis);
        lifetime.into_iter().chain(periodic).min()
    }

    /// Counts, records and delays a failed login.
    pub(super) async fn reject(&self, login: &Login, error: &dyn std::fmt::Display) {
        let mechanism = login.mechanism;
        let user =
            Some(&*login.user).filter(|user| self.users().credentials(user).next().is_some());
        self.counters
            .count_failure(login.interface.protocol, Some(mechanism));
        let client = (login.peer.ip(), &login.interface);
        self.audit
            .failed_login(client, user, format_args!("{mechanism}: {error}"));
        self.delay_failure().await;
    }

    async fn verify_password(
        &self,
        login: &mut Login,
        user: &str,
        password: &[u8],
    ) -> Result<Proven, SaslError> {
        login.user = user.to_owned();
        let credential = self.credential_for(user, None);
        let (checked, password) = (credential.clone(), password.to_vec());
        let (cache, users, name) = (Arc::clone(&self.passwords), self.users(), user.to_owned());
        // The cache is read on the pool. A login then profits from those queued before it, and a
        // client cannot test guesses against the cache faster than the pool derives keys.
        let verify = move || {
            cache.verify(&users, (&name, &checked), &password, || {
                checked.matches(&password)
            })
        };
        let matches = self.compute(login.peer, verify).await;
        login.credential = Some(CredentialId::of(&credential));
        self.check_current(user, &credential)?;
        if matches {
            Ok((user.to_owned(), None, Vec::new()))
        } else {
            Err(SaslError::WrongPassword)
        }
    }

    fn challenge(&self, mut login: Login, hash: ScramHash, first: &ClientFirst<'_>) -> Step {
        let credential = self.credential_for(&first.user, Some(hash));
        let words = [(); 3].map(|()| self.runtime.draw("scram-nonce").to_le_bytes());
        let random = words
            .as_flattened()
            .try_into()
            .expect("3 words have 24 bytes");
        plant!("scram-nonce-repeats" => let random = [0; 24]);
        let (server, challenge) = first.challenge(credential, random);
        login.user.clone_from(&first.user);
        login.credential = Some(CredentialId::of(server.credential()));
        login.scram = Some(Box::new(server));
        Step::Challenge(login, challenge)
    }

    fn verify_proof(
        &self,
        login: &Login,
        server: ScramServer,
        message: &[u8],
    ) -> Result<Proven, SaslError> {
        let current = self.check_current(&login.user, server.credential());
        // Checked for an unknown user too, so that the error does not tell the two apart.
        let response = match (server.finish(message), current) {
            (Ok(_) | Err(SaslError::WrongPassword), Err(error)) => return Err(error),
            (response, _) => response?,
        };
        Ok((login.user.clone(), None, response))
    }

    async fn verify_token(&self, login: &mut Login, message: &[u8]) -> Result<Proven, SaslError> {
        let (acts_as, token) = bearer_token(message)?;
        let (token, rules) = (token.to_owned(), self.settings.token_rules.clone());
        // In this order, a JWKS that replaces this one was not loaded before `now_ms`.
        let now_ms = self.runtime.wall_ms();
        let jwks = self.revocations().jwks();
        let verified = self
            .compute(login.peer, move || jwks.verify(&token, &rules, now_ms))
            .await;
        if verified == Err(TokenError::UnknownKey) {
            self.has_unknown_key.store(true, Ordering::Relaxed);
        }
        let token = verified?;
        if acts_as.is_some_and(|requested| requested != token.user) {
            return Err(SaslError::AuthorizationId);
        }
        login.token_key = Some(token.key);
        Ok((token.user, Some(token.lifetime_ms), Vec::new()))
    }

    /// Checks that `credential` is still that of `user`, who may have been changed during a login.
    fn check_current(&self, user: &str, credential: &Credential) -> Result<(), SaslError> {
        let users = self.users();
        let current = users.credential(user, credential.hash());
        match current.filter(|stored| stored.is_imported() == credential.is_imported()) {
            None => Err(SaslError::UnknownUser),
            Some(current) if current != credential => Err(SaslError::WrongPassword),
            Some(_) => Ok(()),
        }
    }

    fn credential_for(&self, user: &str, scram: Option<ScramHash>) -> Credential {
        let key = self.metadata.state().mock_key();
        self.users().for_login(&key, user, scram)
    }

    /// Runs `job` off the serving cores. The addresses of waiting clients take turns.
    async fn compute<T: Send + 'static>(
        &self,
        peer: SocketAddr,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let permit = self
            .checks
            .acquire_for(&Principal::address(peer.ip()))
            .await;
        let job = move || {
            let _permit = permit;
            job()
        };
        self.runtime.compute_on(Pool::Login, job).await
    }
}
