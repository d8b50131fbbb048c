//! Credentials, and the errors of a login with them.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use highwater_kafka_client::session::{self, Credentials, SessionError};
use highwater_sasl::Mechanism;
use highwater_types::{Secret, shown_secret_path};

use super::{LoginError, random_bytes, reason};

/// The longest password or token. MQTT cannot carry a longer field.
pub const SECRET_BYTES_MAX: usize = u16::MAX as usize;

/// The credentials of a login.
#[derive(Clone)]
pub enum Sasl {
    /// PLAIN or SCRAM.
    Password {
        /// Never OAUTHBEARER.
        mechanism: Mechanism,
        /// The user name.
        user: String,
        /// At most [`SECRET_BYTES_MAX`] bytes.
        password: Secret,
    },
    /// OAUTHBEARER.
    Token {
        /// Read for every login, so that another process can replace the token before it expires.
        file: PathBuf,
    },
}

impl Sasl {
    /// The mechanism.
    #[must_use]
    pub fn mechanism(&self) -> Mechanism {
        match self {
            Self::Password { mechanism, .. } => *mechanism,
            Self::Token { .. } => Mechanism::OAuthBearer,
        }
    }

    /// The error for a broker that rejects these credentials, with its reason.
    #[must_use]
    pub fn rejected(&self, addr: &str, why: Option<&str>) -> LoginError {
        let (identity, advice) = match self {
            Self::Password {
                mechanism, user, ..
            } => (
                format!("as {user:?} with {mechanism}"),
                "Check the user name and the password. An administrator can see the user's \
                 mechanisms with `highwater user list`, and set a password with `highwater user \
                 set`.",
            ),
            Self::Token { file } => (
                format!("with the token in {}", file.display()),
                "Check the token's expiry, issuer and audience against the broker's \
                 sasl.oauthbearer settings.",
            ),
        };
        let why = why
            .filter(|it| !it.is_empty())
            .unwrap_or("invalid credentials");
        LoginError::Rejected {
            addr: addr.to_owned(),
            identity,
            why: why.trim_end_matches('.').to_owned(),
            advice,
        }
    }

    /// Adds the address and the command line's advice to a failure of a login.
    pub(crate) fn failed(&self, addr: &str, error: SessionError) -> LoginError {
        let addr = addr.to_owned();
        match error {
            SessionError::Rejected { why } => self.rejected(&addr, Some(&why)),
            SessionError::NoSasl => LoginError::NoSasl { addr },
            SessionError::Mechanism { enabled } => LoginError::Mechanism {
                addr,
                mechanism: self.mechanism().name(),
                enabled,
            },
            SessionError::Unverified(why) => LoginError::Unverified { addr, why },
            other => LoginError::Unverified {
                addr,
                why: other.to_string(),
            },
        }
    }

    /// Calls `start` with the password, or with the token that the file has now.
    pub(crate) fn with_credentials<T>(
        &self,
        start: impl FnOnce(Credentials<'_>) -> T,
    ) -> Result<T, LoginError> {
        let (user, secret) = match self {
            Self::Password { user, password, .. } => (user.as_str(), password),
            Self::Token { file } => ("", &read_secret(file, "the token file")?),
        };
        Ok(start(Credentials {
            mechanism: self.mechanism(),
            user,
            secret,
            extensions: &[],
        }))
    }
}

/// One authentication exchange with the MQTT listener at one address.
pub struct Exchange<'a> {
    sasl: &'a Sasl,
    addr: String,
    exchange: session::Exchange,
}

impl<'a> Exchange<'a> {
    /// Starts an exchange and returns the first message to send.
    ///
    /// # Errors
    /// [`LoginError::File`] if the token cannot be read.
    pub fn start(sasl: &'a Sasl, addr: &str) -> Result<(Self, Vec<u8>), LoginError> {
        let (exchange, message) = sasl.with_credentials(|credentials| {
            session::Exchange::start(credentials, random_bytes())
        })?;
        let addr = addr.to_owned();
        Ok((
            Self {
                sasl,
                addr,
                exchange,
            },
            message,
        ))
    }

    /// Returns the response to the broker's `message`, or `None` if the exchange is complete.
    ///
    /// # Errors
    /// [`LoginError::Rejected`] or [`LoginError::Unverified`]: close the connection.
    pub fn respond(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, LoginError> {
        let response = self.exchange.respond(message);
        response.map_err(|error| self.sasl.failed(&self.addr, error))
    }
}

/// Reads a password or token: one line of text, which line breaks may follow.
///
/// # Errors
/// [`LoginError::File`], with `role` as the file's description.
pub fn read_secret(path: &Path, role: &'static str) -> Result<Secret, LoginError> {
    let mut bytes = Vec::new();
    // Leaves room for UTF-16 with a mark and a line break, and shows a file that is too long.
    let limit = 2 * (SECRET_BYTES_MAX as u64 + 4);
    let read = File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes));
    let read = read.and_then(|_| Ok(highwater_text::decode(&bytes, &[])?));
    let text = read.as_deref().unwrap_or_default();
    let lines = Vec::from_iter(text.trim_end_matches(['\r', '\n']).lines());
    let why = match (&read, &lines[..]) {
        (Err(error), _) => reason(error),
        (_, []) => "it is empty".to_owned(),
        (_, [line]) if line.len() <= SECRET_BYTES_MAX => {
            return Ok(Secret::from(*line));
        }
        _ => format!("expected one line of text, of at most {SECRET_BYTES_MAX} bytes"),
    };
    let path = if path.exists() {
        path
    } else {
        shown_secret_path(path).as_ref()
    };
    let path = path.to_owned();
    Err(LoginError::File { path, role, why })
}

#[cfg(test)]
mod tests {
    use highwater_sasl::ScramHash;

    use super::*;

    #[test]
    fn a_server_that_does_not_know_the_credential_is_detected() {
        let sasl = Sasl::Password {
            mechanism: Mechanism::Scram(ScramHash::Sha256),
            user: "alice".to_owned(),
            password: "secret".into(),
        };
        for server_final in ["", "v=AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="] {
            let (mut exchange, first) = Exchange::start(&sasl, "h:1").expect("it reads no file");
            let first = String::from_utf8(first).expect("it is text");
            let (_, nonce) = first.split_once(",r=").expect("it has a nonce");
            let proof = exchange.respond(format!("r={nonce}x,s=c2FsdA==,i=4096").as_bytes());
            assert!(matches!(proof, Ok(Some(_))));
            let end = exchange.respond(server_final.as_bytes());
            assert!(matches!(end, Err(LoginError::Unverified { .. })));
        }
    }

    #[test]
    fn a_secret_is_one_line_and_keeps_its_spaces() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let read = |content: &str| {
            let path = dir.path().join("secret");
            std::fs::write(&path, content).expect("it is writable");
            read_secret(&path, "a secret").ok()
        };
        for content in [" a b ", " a b \n", " a b \r\n", "\u{feff} a b "] {
            assert_eq!(read(content), Some(" a b ".into()));
        }
        for content in ["", "\n", "a\nb", "a\0b", &"a".repeat(SECRET_BYTES_MAX + 1)] {
            assert_eq!(read(content), None);
        }
    }
}
