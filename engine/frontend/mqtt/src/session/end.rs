//! Why a connection ends.

use highwater_protocol_mqtt::ReasonCode;

/// Why a connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The client sent DISCONNECT and wants no will.
    Disconnected,
    /// The socket was closed, or the client sent DISCONNECT and wants its will.
    Lost,
    /// The broker closes the connection, and tells an MQTT 5 client why.
    Closed(ReasonCode),
}

impl std::fmt::Display for End {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Disconnected => write!(f, "disconnected"),
            Self::Lost => write!(f, "closed its connection without a normal DISCONNECT"),
            Self::Closed(reason) => write!(f, "was disconnected: {reason}"),
        }
    }
}

/// The broker closes a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rejection {
    pub(crate) reason: ReasonCode,
    /// The explanation for the log; `None` if the cause is ordinary, or is logged elsewhere.
    pub(crate) why: Option<Box<str>>,
}

impl Rejection {
    #[cold]
    pub(crate) fn new(reason: ReasonCode, why: impl std::fmt::Display) -> Self {
        Self {
            reason,
            why: Some(why.to_string().into()),
        }
    }
}

impl From<ReasonCode> for Rejection {
    fn from(reason: ReasonCode) -> Self {
        Self { reason, why: None }
    }
}

impl std::fmt::Display for Rejection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.why {
            Some(why) => f.write_str(why),
            None => write!(f, "{}", self.reason),
        }
    }
}

impl std::error::Error for Rejection {}
