//! Logins for a protocol without connection state: each HTTP request carries a password or a token.

mod sessions;

use std::sync::Arc;
use std::time::Duration;

pub use highwater_broker::{Accepted, LoginFailed};
use highwater_broker::{Login, Security, Step};
use highwater_metadata::acl::{CLUSTER_NAME, Identity, Operation, ResourceType};
use highwater_runtime::{LimitMonitor, Lock, Runtime};
use highwater_sasl::{Mechanism, bearer_message};

use crate::Server;
pub use sessions::SessionEnded;
use sessions::Sessions;

/// How long a session lasts, unless `connections.max.reauth.ms` is shorter.
const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3_600);

/// A session that [`Logins::log_in`] has created.
pub struct NewSession {
    /// 256 random bits in hexadecimal. Only this broker accepts it, and only until it restarts.
    pub token: String,
    /// When the session expires, in milliseconds since the Unix epoch.
    pub expires_ms: i64,
}

impl Server {
    /// Creates the logins of the HTTP listeners, without any session.
    pub fn logins(&self) -> Arc<Logins> {
        Arc::new(Logins {
            runtime: self.broker().runtime().clone(),
            security: Arc::clone(self.security()),
            sessions: Lock::default(),
            limit_monitor: self.broker().limit_monitor().clone(),
        })
    }
}

/// Establishes who sent a request. A login fails only after the failure was logged and its delay has
/// passed.
pub struct Logins {
    runtime: Runtime,
    security: Arc<Security>,
    sessions: Lock<Sessions>,
    limit_monitor: LimitMonitor,
}

impl Logins {
    /// The identity of a user who has authenticated by certificate, or of
    /// [`Identity::ANONYMOUS`].
    pub fn identity(&self, user: &str, from: &Accepted) -> Identity {
        self.security
            .log_in_without_sasl(from.interface(), from.peer, user)
    }

    /// Checks a password.
    pub async fn check_password(
        &self,
        from: &Accepted,
        user: &str,
        password: &[u8],
    ) -> Result<Identity, LoginFailed> {
        let client = self
            .security
            .check_password(password_login(from), user, password)
            .await?;
        Ok(client.identity)
    }

    /// Checks a JWT as OAUTHBEARER does.
    pub async fn check_jwt(&self, from: &Accepted, jwt: &str) -> Result<Identity, LoginFailed> {
        let login = Login::new(from.interface(), Mechanism::OAuthBearer, from.peer);
        match self.security.step(login, &bearer_message(jwt)).await? {
            Step::Done(client, _) => Ok(client.identity),
            Step::Challenge(..) => unreachable!("OAUTHBEARER has one step"),
        }
    }

    /// Checks a password and creates a session, which may displace another.
    pub async fn log_in(
        &self,
        from: &Accepted,
        user: &str,
        password: &[u8],
    ) -> Result<NewSession, LoginFailed> {
        // Read before the check, so that a change during the check also ends the session.
        let users = self.security.users();
        let client = self
            .security
            .check_password(password_login(from), user, password)
            .await?;
        let lifetime = client.lifetime.unwrap_or(Duration::MAX);
        let lifetime = lifetime.min(SESSION_LIFETIME);
        let words = [(); 4].map(|()| format!("{:016x}", self.runtime.draw("session-token")));
        let now = self.runtime.mono();
        let (token, expires) = (words.concat(), now + lifetime);
        let exceeded = self
            .sessions
            .lock()
            .insert(&token, user, &users, now..expires);
        if let Some(exceeded) = exceeded {
            self.limit_monitor.report(&exceeded);
        }
        let expires_ms = self.runtime.wall_ms() + lifetime.as_millis() as i64;
        Ok(NewSession { token, expires_ms })
    }

    /// The user of a session.
    ///
    /// # Errors
    /// [`SessionEnded`], which is logged.
    pub fn check_session(&self, from: &Accepted, token: &str) -> Result<Identity, SessionEnded> {
        let (users, now) = (self.security.users(), self.runtime.mono());
        let user = self.sessions.lock().user_of(token, &users, now);
        if user.is_err() {
            let why = format_args!("the session token is unknown or no longer valid");
            self.security.log_failure(from.interface(), from.peer, why);
        }
        let (user, credential) = user?;
        let mut identity = self.security.identity(&user, from.peer.ip());
        identity.credential = Some(credential);
        Ok(identity.via(from.interface()))
    }

    /// Whether the password or the token of `who` was revoked after it was checked.
    pub fn is_revoked(&self, who: &Identity) -> bool {
        self.security.is_revoked(who)
    }

    /// Ends the session of `token`, if there is one.
    pub fn log_out(&self, token: &str) {
        self.sessions.lock().remove(token);
    }

    /// Whether `who` has DESCRIBE on the cluster. Logs a denial.
    pub fn may_describe_cluster(&self, who: &Identity) -> bool {
        let (operation, kind) = (Operation::Describe, ResourceType::Cluster);
        let authorizer = self.security.authorizer();
        let decision = authorizer.authorize(who, operation, kind, CLUSTER_NAME);
        let cluster = (kind, CLUSTER_NAME);
        self.security.enforce(who, operation, cluster, decision)
    }
}

fn password_login(from: &Accepted) -> Login {
    Login::new(from.interface(), Mechanism::Plain, from.peer)
}
