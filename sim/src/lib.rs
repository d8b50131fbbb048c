//! The deterministic simulator, `highwater-sim`. It runs brokers in virtual time, injects faults
//! generated from a seed, records the client history and checks it against the final state.
//!
//! A module uses only those of lower layers; `ci/arrows` checks this table.
//!
//! | layer | module | purpose |
//! |---|---|---|
//! | 0 | `exec` | The executor: virtual time, tasks and machines |
//! | 0 | `exemption` | The cases that checkers excuse |
//! | 0 | `keys` | The tables of a scenario file |
//! | 0 | `output` | Text, JSON and progress |
//! | 0 | `panic` | Captures a run's panic |
//! | 1 | `history` | What the clients sent and saw |
//! | 1 | `latency` | The latency of a disk |
//! | 1 | `mutant` | Planted bugs |
//! | 2 | `trace` | The events of a run |
//! | 2 | `plan` | Brokers, topics and faults, drawn from a seed |
//! | 3 | `cluster` | The machines, and a global view of them |
//! | 4 | `run` | What clients and checkers share; the `Workload` trait |
//! | 5 | `client` | The Kafka and MQTT clients |
//! | 5 | `watch` | Invariants of the brokers' state |
//! | 6 | `nemesis` | Injects the faults |
//! | 7 | `workloads` | Clients and their checkers, one module each |
//! | 8 | `scenario` | Scenario files |
//! | 8 | `simulation` | The phases of one run |
//! | 9 | `doctor` | Checks determinism |
//! | 9 | `story` | Scripted runs for snapshot tests |
//! | 9 | `timeline` | Records a run for drawing |
//! | 10 | `report` | Reports and totals |
//! | 11 | `replay` | Repeats one run |
//! | 11 | `swarm` | Runs batches |
//! | 12 | `shrink` | Reduces a failure |
//! | 13 | `explain` | Finds when a failure became certain |
//! | 14 | `hunt` | Looks for the planted bugs |
//! | 15 | `cli` | The command line |

#![forbid(unsafe_code)]

#[cfg(not(madsim))]
compile_error!(
    "highwater-sim needs `--cfg madsim`, which .cargo/config.toml sets for plain cargo commands. \
     A RUSTFLAGS variable replaces that setting: unset RUSTFLAGS, or add `--cfg madsim` to it."
);

pub mod cli;
mod client;
mod cluster;
pub mod doctor;
mod exec;
pub mod exemption;
mod explain;
pub mod history;
pub mod hunt;
mod keys;
mod latency;
pub mod mutant;
mod nemesis;
pub mod output;
mod panic;
pub mod plan;
mod replay;
pub mod report;
mod run;
pub mod scenario;
mod shrink;
pub mod simulation;
pub mod story;
pub mod swarm;
pub mod timeline;
pub mod trace;
mod watch;
mod workloads;
