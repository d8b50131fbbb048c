//! How the Kafka client and the MQTT client secure a connection and authenticate on it.

mod client_config;
mod error;
mod jaas;
mod pem;
mod sasl;
mod stream;
mod tls;

pub use client_config::ClientConfig;
pub use error::LoginError;
pub use highwater_kafka_client::session::is_tls_alert;
pub use pem::Pem;
pub use sasl::{Exchange, SECRET_BYTES_MAX, Sasl, read_secret};
pub use stream::{DialError, Stream, connect_socket, is_closed, is_timeout, reason};
pub use tls::{Tls, host, provider};

/// The security settings of a command. The default is plaintext without authentication.
#[derive(Clone, Default)]
pub struct Login {
    /// TLS, if the listener uses it.
    pub tls: Option<Tls>,
    /// The credentials, if the listener uses SASL.
    pub sasl: Option<Sasl>,
}

impl Login {
    /// The `highwater acl allow` command that grants this client `operation` on `resource`. It has
    /// the placeholder USER if the broker derives the name from a token or a certificate.
    #[must_use]
    pub fn grant_command(&self, operation: &str, resource: &str) -> String {
        let user = match &self.sasl {
            Some(Sasl::Password { user, .. }) => user,
            None if !self.tls.as_ref().is_some_and(Tls::has_certificate) => "ANONYMOUS",
            _ => "USER",
        };
        grant_command(user, operation, resource)
    }

    /// What to add after [`Login::grant_command`] to explain its placeholder; may be empty.
    #[must_use]
    pub fn grant_note(&self) -> &'static str {
        match &self.sasl {
            Some(Sasl::Token { .. }) => " (USER is the token's subject)",
            None if self.tls.as_ref().is_some_and(Tls::has_certificate) => {
                " (USER comes from the certificate's subject. If the listener does not ask for \
                 certificates, the client is ANONYMOUS: check its ssl.client.auth)"
            }
            _ => "",
        }
    }

    /// What to check about TLS if a listener closes new connections without giving a reason.
    #[must_use]
    pub fn tls_hint(&self) -> &'static str {
        match self.tls {
            Some(_) => "If the listener does not use TLS, omit --tls, --ca and --cert.",
            None => "If the listener uses TLS, add --tls or --ca FILE.",
        }
    }
}

/// The `highwater acl allow` command that grants `user` an operation on a resource.
pub(crate) fn grant_command(user: &str, operation: &str, resource: &str) -> String {
    let (user, resource) = (shell_word(user), shell_word(resource));
    format!("highwater acl allow {user} {operation} {resource}")
}

/// Bytes from the operating system's random number generator, for nonces, salts and secrets.
#[must_use]
pub fn random_bytes<const LEN: usize>() -> [u8; LEN] {
    let mut bytes = [0; LEN];
    let source = provider().secure_random;
    source
        .fill(&mut bytes)
        .expect("getrandom blocks rather than fails");
    bytes
}

/// Quotes `text` for a POSIX shell, if it needs quotes.
#[must_use]
pub fn shell_word(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.,:/=@+%".contains(letter);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suggested_command_is_safe_to_paste_into_a_shell() {
        assert_eq!(
            Login::default().grant_command("read", "group:it's $(x)"),
            r"highwater acl allow ANONYMOUS read 'group:it'\''s $(x)'"
        );
    }
}
