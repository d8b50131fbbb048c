//! The tests that run whole simulations. Many plant a bug, which needs debug assertions.

#![cfg(debug_assertions)]

mod mutants;
mod replicas;
mod seeds;
mod timeline;
