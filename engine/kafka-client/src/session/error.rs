//! Why a session cannot continue.

use highwater_protocol_kafka::message::Malformed;

/// The most characters of a broker's text that an error keeps.
const TEXT_CHARS_MAX: usize = 300;

/// A failure of the protocol. Each client adds the address and its own advice.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// The peer responded to plaintext with a TLS alert.
    #[error("the listener uses TLS")]
    Tls,
    /// The response, which the string describes, is invalid.
    #[error("it sent {0}")]
    Malformed(String),
    /// The request has a field that its version lacks.
    #[error("cannot encode the request: {0}")]
    Unencodable(String),
    /// The broker and the client have no version of an API in common.
    #[error("no common version of {api}")]
    Unsupported {
        /// The API's name.
        api: String,
    },
    /// The listener does not use SASL.
    #[error("the listener does not use SASL")]
    NoSasl,
    /// The listener does not offer the mechanism.
    #[error("the enabled SASL mechanisms are {enabled}")]
    Mechanism {
        /// The enabled mechanisms, separated by commas.
        enabled: String,
    },
    /// The broker rejected the credentials.
    #[error("the login was rejected: {why}")]
    Rejected {
        /// The broker's reason.
        why: String,
    },
    /// The peer's SCRAM messages are invalid, or do not prove that it holds the user's credential.
    #[error("cannot authenticate the broker: {0}")]
    Unverified(String),
    /// Any other error code.
    #[error("cannot {what}: error code {code}")]
    Code {
        /// The operation, such as `log in`.
        what: &'static str,
        /// Kafka's error code.
        code: i16,
        /// The broker's reason.
        message: Option<String>,
    },
}

impl SessionError {
    pub(super) fn check(what: &'static str, code: i16, message: Option<&str>) -> Result<(), Self> {
        let message = message.map(printable);
        match code {
            0 => Ok(()),
            _ => Err(Self::Code {
                what,
                code,
                message,
            }),
        }
    }

    pub(super) fn rejected(why: Option<&str>) -> Self {
        let why = why.filter(|why| !why.is_empty());
        let why = printable(why.unwrap_or("invalid credentials").trim_end_matches('.'));
        Self::Rejected { why }
    }
}

impl From<Malformed> for SessionError {
    fn from(Malformed { at, reason }: Malformed) -> Self {
        Self::Malformed(format!("a response that is invalid at byte {at}: {reason}"))
    }
}

/// The start of a broker's `text`, fit for a log line.
pub(super) fn printable(text: &str) -> String {
    let letters = text.chars().take(TEXT_CHARS_MAX);
    letters
        .map(|letter| if letter.is_control() { ' ' } else { letter })
        .collect()
}
