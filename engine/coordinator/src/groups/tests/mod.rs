//! Tests that drive a coordinator against an in-memory log.

pub(super) mod cluster;
mod consumers;
mod conversion;
mod copied_offsets;
mod durability;
mod fair_usage;
mod joins;
mod limits;
mod mixed;
mod model;
mod persistence;
mod random;
mod share_members;
mod share_random;
pub(super) mod share_states;
mod transactions;
mod world;
