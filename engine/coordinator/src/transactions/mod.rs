//! The transaction coordinator: transactional ids, their producers and their transactions.
//!
//! A [`TransactionCoordinator`] is a pure state machine for one partition of `__transaction_state`.
//! It serves both versions of the protocol: in TV1 the client adds partitions itself, and in TV2
//! partition leaders add them and every transaction gets a new epoch.
//!
//! Source: KIP-98, KIP-360, KIP-890.

mod coordinator;
mod decision;
mod hold;
mod metadata;
mod request;
#[cfg(test)]
mod tests;
mod usage;

pub use coordinator::{
    Config, Effect, Event, Outcomes, Replay, TransactionCoordinator, WriteMarker,
};
pub use metadata::{TransactionMetadata, TransactionState, decode as decode_record};
pub use request::{Granted, Request, TransactionError};
pub use usage::{Tables, id_bytes};
