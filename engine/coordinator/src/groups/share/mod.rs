//! The stored state of the partitions of share groups (KIP-932). Decisions: ADR 46.
//!
//! ```text
//!  no record --Load--> loaded --Write--> loaded, with a start offset --Load--> new load id
//!      any state --AlterShareGroupOffsets--> a start offset, no load id
//!      any state --deletion of the offsets, the topic or the group--> no record
//! ```
//! The members of a share group are those of a consumer group without revocation: see
//! `consumer/share.rs`.

mod access;
mod copied;
mod offsets;
mod record;
mod states;

pub use access::ShareAccess;
pub use copied::imported_share_group;
pub use offsets::{AlterShareOffsets, ShareStart};
pub use record::{SHARE_RANGES_MAX, SharePartitionValue};
pub use states::SHARE_RANGES_RESERVED;
pub(crate) use states::{ShareStates, StateChange, state_bytes};
