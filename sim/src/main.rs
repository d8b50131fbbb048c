//! The `highwater-sim` binary: runs brokers in deterministic simulation, one run per seed.

use std::process::ExitCode;

fn main() -> ExitCode {
    highwater_sim::cli::main()
}
