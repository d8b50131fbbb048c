//! Measures the latency of an fsync, with the same small write on every broker.

use std::sync::Arc;
use std::time::Duration;

use highwater_runtime::{DiskError, Lock, Runtime};

/// The file in the data directory that is written. It is never read.
const FILE: &str = "disk-probe";

/// Runs at most one fsync at a time, however often it is sampled.
#[derive(Default)]
pub(super) struct Probe(Arc<Lock<State>>);

#[derive(Default)]
struct State {
    running_since: Option<Duration>,
    /// The duration of the last fsync; `None` if it failed.
    last: Option<Duration>,
}

impl Probe {
    /// The duration of the last fsync or of the one in progress, whichever is longer. Starts the
    /// next one if none is in progress.
    pub(super) fn sample(&self, runtime: &Runtime) -> Option<Duration> {
        let now = runtime.mono();
        let mut state = self.0.lock();
        if let Some(since) = state.running_since {
            return state.last.max(Some(now.saturating_sub(since)));
        }
        state.running_since = Some(now);
        let shared = Arc::clone(&self.0);
        let task_runtime = runtime.clone();
        runtime.spawn("disk-probe", async move {
            let result = write_and_sync(&task_runtime).await;
            *shared.lock() = State {
                running_since: None,
                last: result
                    .ok()
                    .map(|()| task_runtime.mono().saturating_sub(now)),
            };
        });
        state.last
    }
}

async fn write_and_sync(runtime: &Runtime) -> Result<(), DiskError> {
    let disk = runtime.disk();
    let file = disk.open(FILE).or_else(|_| disk.create(FILE))?;
    file.write_at(0, &runtime.wall_ms().to_be_bytes())?;
    file.sync().await
}
