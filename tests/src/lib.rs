//! Black-box tests: the contract of the engine's traits, run on both runtimes.

pub mod contract;
