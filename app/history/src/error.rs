//! Why a history is not complete.

use std::io;

use highwater_client::kafka::ClientError;
use highwater_protocol_admin::history::Refusal;

/// The result is incomplete, and must not be used.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The query fails, also if it is repeated.
    #[error("{}", match .0 { Refusal::Invalid(why) | Refusal::Denied(why) | Refusal::NotFound(why) => why })]
    Refused(Refusal),
    /// A broker or a partition stayed unavailable.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A schema or a birth message stayed unavailable.
    #[error("cannot decode the messages: {0}")]
    Lookup(String),
    /// The output failed, or its reader has left.
    #[error(transparent)]
    Output(#[from] io::Error),
}

impl From<Refusal> for HistoryError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}
