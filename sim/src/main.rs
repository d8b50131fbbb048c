//! The `highwater-sim` binary: runs brokers in deterministic simulation, one run per seed.

use std::process::ExitCode;

/// With glibc's allocator, small allocations take an eighth of a run's CPU time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    highwater_sim::cli::main()
}
