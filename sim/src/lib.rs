//! The deterministic simulator, `highwater-sim`. It runs brokers in virtual time, injects faults
//! generated from a seed, records the client history and checks it against the final state.

#![forbid(unsafe_code)]

#[cfg(not(madsim))]
compile_error!(
    "highwater-sim needs `--cfg madsim`, which .cargo/config.toml sets for plain cargo commands. \
     A RUSTFLAGS variable replaces that setting: unset RUSTFLAGS, or add `--cfg madsim` to it."
);

mod check;
pub mod cli;
mod converge;
mod corruption;
pub mod doctor;
mod exec;
pub mod exemption;
mod explain;
pub mod groups;
pub mod history;
pub mod hunt;
pub mod keyed;
mod latency;
pub mod log;
pub mod message_fault;
pub mod mqtt;
pub mod mutant;
mod nemesis;
mod node;
pub mod output;
mod panic;
pub mod plan;
mod process;
mod quorum;
mod remote;
mod replay;
pub mod report;
pub mod reseed;
pub mod run;
pub mod runtime;
pub mod scenario;
mod security;
mod share;
mod shrink;
pub mod story;
pub mod swarm;
pub mod timeline;
pub mod trace;
mod upgrade;
mod watch;
pub mod workload;
pub mod world;
