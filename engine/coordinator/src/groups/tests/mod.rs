//! Tests that drive a coordinator against an in-memory log.

mod joins;
mod limits;
mod persistence;
mod random;
mod transactions;
mod world;
