//! Tests of the whole crate, on simulated disks.

mod bytes;
mod cluster;
mod consensus;
mod crash;
mod ledger;
mod members;
mod single_node;
mod world;
