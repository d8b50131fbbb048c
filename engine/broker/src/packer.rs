//! The packer's tasks: replace sealed segments with packed files when they are due (ADR 29).

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use highwater_log::CleanError;
use highwater_partition::{Partition, PartitionKey};
use highwater_runtime::{Lock, LogLimiter, debug, warn};

use crate::context::BrokerContext;

/// How often the partitions are checked for segments that are due.
const INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of partitions that are packed at the same time.
const TASKS_MAX: usize = 4;

/// How long a partition is skipped after a failure.
const RETRY_BACKOFF: Duration = Duration::from_secs(10);

/// The packer of one broker.
pub(crate) struct Packer {
    ctx: Arc<BrokerContext>,
    state: Lock<State>,
    failure_log: LogLimiter,
}

#[derive(Default)]
struct State {
    /// The partitions with a segment that is due.
    due: BTreeMap<PartitionKey, Turn>,
    /// The partition that was taken last. Partitions take turns, one segment each.
    last: Option<PartitionKey>,
    task_count: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Turn {
    Waiting,
    Running,
    Failed { retry_at: Duration },
}

impl Packer {
    /// Packs the logs until the broker stops.
    pub(crate) async fn run(ctx: Arc<BrokerContext>) {
        let runtime = ctx.runtime.clone();
        let packer = Arc::new(Self {
            ctx,
            state: Lock::default(),
            failure_log: LogLimiter::default(),
        });
        while !packer.ctx.is_stopping() {
            runtime.sleep(INTERVAL).await;
            let (catalog, now, mut state) = (packer.ctx.catalog(), runtime.mono(), packer.lock());
            let is_over = |turn| matches!(turn, Turn::Failed { retry_at } if retry_at <= now);
            state.due.retain(|_, turn| !is_over(*turn));
            for partition in catalog.partitions().filter(|it| it.has_segment_to_pack()) {
                state.due.entry(partition.key()).or_insert(Turn::Waiting);
            }
            let waiting = state.due.values().filter(|it| **it == Turn::Waiting);
            for _ in 0..waiting.count().min(TASKS_MAX - state.task_count) {
                state.task_count += 1;
                runtime.spawn("pack", Arc::clone(&packer).pack_due());
            }
        }
    }

    async fn pack_due(self: Arc<Self>) {
        while let Some(key) = self.take_next() {
            let partition = self.ctx.catalog().with_key(key).cloned();
            let next = match partition {
                Some(partition) if !self.ctx.is_stopping() => self.pack(&partition).await,
                _ => None,
            };
            match next {
                Some(turn) => self.lock().due.insert(key, turn),
                None => self.lock().due.remove(&key),
            };
        }
        self.lock().task_count -= 1;
    }

    fn take_next(&self) -> Option<PartitionKey> {
        let state = &mut *self.lock();
        let waiting = state.due.iter_mut().filter(|(_, it)| **it == Turn::Waiting);
        let (key, turn) = waiting.min_by_key(|(key, _)| Some(**key) <= state.last)?;
        (*turn, state.last) = (Turn::Running, Some(*key));
        state.last
    }

    /// Packs one segment. Returns the partition's next turn, if it needs one.
    async fn pack(&self, partition: &Arc<Partition>) -> Option<Turn> {
        let (runtime, name) = (&self.ctx.runtime, partition.name());
        let counters = &self.ctx.counters.packer;
        match partition.pack_segment().await {
            Ok(None) => {}
            Ok(Some((plain, packed))) => {
                counters.read_bytes.add(plain);
                counters.written_bytes.add(packed);
                debug!(
                    runtime,
                    "packed a segment of {name}: {plain} to {packed} bytes"
                );
            }
            Err(CleanError::Changed) => return None,
            Err(error) => {
                runtime.mark("packed.failed");
                counters.failures.add(1);
                if self.failure_log.allows(runtime.mono()) {
                    warn!(
                        runtime,
                        topic = %name.topic,
                        partition = name.partition,
                        "cannot pack a segment of {name}, which stays uncompressed: {error}"
                    );
                }
                let retry_at = runtime.mono() + RETRY_BACKOFF;
                return Some(Turn::Failed { retry_at });
            }
        }
        partition.has_segment_to_pack().then_some(Turn::Waiting)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}
