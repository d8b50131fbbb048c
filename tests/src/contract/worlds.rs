//! Test environments for the real runtime and the simulated runtime.

use std::future::Future;

use highwater_real_runtime::{RealDisk, RealRuntime, runtime};
use highwater_sim_disk::TestRuntime;
use tempfile::TempDir;

use super::World;

/// A real process in a temporary directory. A crash drops everything without an fsync, so the page
/// cache survives, as after SIGKILL.
pub struct Real {
    dir: TempDir,
    runtime: RealRuntime,
}

impl Real {
    /// Returns the path of the data directory.
    #[must_use]
    pub fn dir(&self) -> &std::path::Path {
        self.dir.path()
    }

    fn on(dir: TempDir) -> Self {
        let disk = RealDisk::open(dir.path()).expect("the directory is not in use");
        Self {
            dir,
            runtime: RealRuntime::new(disk).expect("the system gives random bytes"),
        }
    }
}

impl World for Real {
    type Runtime = RealRuntime;

    fn start(_seed: u64) -> Self {
        Self::on(tempfile::tempdir().expect("a temporary directory"))
    }

    fn runtime(&self) -> &RealRuntime {
        &self.runtime
    }

    fn run<T>(&self, main: impl Future<Output = T>) -> T {
        runtime::on_core(main).expect("the system gives an event loop")
    }

    fn crash(self) -> Self {
        let Self { dir, runtime } = self;
        drop(runtime);
        Self::on(dir)
    }
}

/// A process on simulated devices, with virtual time.
pub struct Sim(pub TestRuntime);

impl World for Sim {
    type Runtime = TestRuntime;

    fn start(seed: u64) -> Self {
        Self(TestRuntime::new(seed))
    }

    fn runtime(&self) -> &TestRuntime {
        &self.0
    }

    fn run<T>(&self, main: impl Future<Output = T>) -> T {
        self.0.block_on(main)
    }

    fn crash(self) -> Self {
        Self(self.0.kill())
    }
}
