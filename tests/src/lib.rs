//! Black-box tests: the contract of the engine's traits, run on both runtimes.

#![forbid(unsafe_code)]

pub mod contract;
