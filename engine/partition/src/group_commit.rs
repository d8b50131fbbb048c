//! Group commit across partitions: one journal write makes the appends of many partitions durable.
//!
//! "Commit" here means that journal write, not an advance of the high watermark.
//!
//! One task commits all queued partitions, without a linger timer: those that are appended to during
//! a commit share the next one. A few other tasks fsync the partitions with the oldest entries, so
//! that journal files can be reused. No acknowledgement waits for those fsyncs.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use highwater_journal::{Commit, Journal};
use highwater_log::JournalCommit;
use highwater_runtime::task::yield_now;
use highwater_runtime::{Lock, Runtime};
use highwater_types::Knob;

use crate::Partition;
use crate::write_buffers::WriteBuffers;

/// The write buffers are flushed when no commit has run for this long.
const PAUSE: Knob<Duration> = Knob::new("journal.pause.ms", Duration::from_millis(2));

/// The number of concurrent fsyncs that reclaim journal space. They share the device with commits.
const RECLAIM_TASKS_MAX: Knob<usize> = Knob::new("journal.reclaim.tasks", 4);

/// The only writer of a broker's journal.
pub struct GroupCommit {
    runtime: Runtime,
    journal: Journal,
    state: Lock<State>,
    write_buffers: WriteBuffers,
}

/// Invariant: while a partition is queued, the commit task runs.
#[derive(Default)]
struct State {
    /// The partitions of the next commit.
    queue: Vec<Weak<Partition>>,
    is_committing: bool,
    /// Counts the starts of the commit task.
    starts: u64,
    /// Whether a task waits for a pause in the commits.
    awaits_pause: bool,
    reclaim_tasks: usize,
    /// All partitions, by directory.
    partitions: BTreeMap<String, Weak<Partition>>,
}

impl State {
    fn check(&self) {
        let queued = self.queue.len();
        assert!(
            self.is_committing || queued == 0,
            "{queued} partitions are queued without a commit task"
        );
    }
}

impl GroupCommit {
    /// Creates the writer of `journal`. It has no task while it is idle.
    #[must_use]
    pub fn new(runtime: &Runtime, journal: &Journal) -> Arc<Self> {
        Arc::new(Self {
            runtime: runtime.clone(),
            journal: journal.clone(),
            state: Lock::default(),
            write_buffers: WriteBuffers::default(),
        })
    }

    /// Starts the flush of the write buffers, and the fsyncs that the journal asks for. Call it
    /// periodically, for idle partitions.
    pub fn maintain(self: &Arc<Self>) {
        if !self.write_buffers.is_empty() {
            let this = Arc::clone(self);
            let flush = async move { this.write_buffers.flush().await };
            self.runtime.spawn("journal-flush", flush);
        }
        self.reclaim();
    }

    fn reclaim(self: &Arc<Self>) {
        if self.journal.is_reclaim_due() {
            let running = std::mem::replace(
                &mut self.state.lock().reclaim_tasks,
                RECLAIM_TASKS_MAX.get(),
            );
            for _ in running..RECLAIM_TASKS_MAX.get() {
                self.runtime
                    .spawn("journal-reclaim", Arc::clone(self).run_reclaims());
            }
        }
    }

    pub(crate) fn journal(&self) -> &Journal {
        &self.journal
    }

    pub(crate) fn register(&self, partition: &Arc<Partition>) {
        let dir = partition.name().to_string();
        self.state
            .lock()
            .partitions
            .insert(dir, Arc::downgrade(partition));
    }

    pub(crate) fn unregister(&self, partition: &Partition) {
        self.state
            .lock()
            .partitions
            .remove(&partition.name().to_string());
    }

    /// Adds `partition` to the next commit, which includes what is appended until it begins.
    pub(crate) fn enqueue(self: &Arc<Self>, partition: &Weak<Partition>) {
        let mut state = self.state.lock();
        state.queue.push(Weak::clone(partition));
        if !std::mem::replace(&mut state.is_committing, true) {
            state.starts += 1;
            self.runtime
                .spawn("journal-commit", Arc::clone(self).run_commits());
        }
        state.check();
    }

    async fn run_commits(self: Arc<Self>) {
        let (mut queue, mut added) = (Vec::new(), Vec::new());
        loop {
            let mut commit = self.journal.begin_commit().await;
            std::mem::swap(&mut queue, &mut self.state.lock().queue);
            for partition in queue.drain(..).filter_map(|queued| queued.upgrade()) {
                added.extend(add_to_commit(&partition, &mut commit).map(|done| (partition, done)));
            }
            let is_durable = commit.write().await.is_ok();
            for (partition, done) in added.drain(..) {
                finish_journal_commit(&partition, done, is_durable, &self.write_buffers);
            }
            self.reclaim();
            // A commit that wrote nothing has not let any other task run.
            yield_now().await;
            let mut state = self.state.lock();
            if state.queue.is_empty() {
                state.is_committing = false;
                state.check();
                if !self.write_buffers.is_empty()
                    && !std::mem::replace(&mut state.awaits_pause, true)
                {
                    let flush = Arc::clone(&self).flush_in_pause();
                    self.runtime.spawn("journal-flush", flush);
                }
                return;
            }
        }
    }

    /// Flushes the write buffers after a [`PAUSE`]. If commits are running by then, their task starts
    /// this one again when it ends.
    async fn flush_in_pause(self: Arc<Self>) {
        loop {
            let starts = self.state.lock().starts;
            self.runtime.sleep(PAUSE.get()).await;
            let mut state = self.state.lock();
            if state.is_committing {
                state.awaits_pause = false;
                return;
            }
            if state.starts == starts {
                state.awaits_pause = false;
                break;
            }
        }
        self.write_buffers.flush().await;
    }

    async fn run_reclaims(self: Arc<Self>) {
        while let Some(dir) = self.journal.next_to_reclaim() {
            let partition = self
                .state
                .lock()
                .partitions
                .get(&dir)
                .and_then(Weak::upgrade);
            if let Some(partition) = partition {
                fsync_journaled(&partition).await;
            }
        }
        self.state.lock().reclaim_tasks -= 1;
    }
}

impl fmt::Debug for GroupCommit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupCommit").finish_non_exhaustive()
    }
}

/// Adds the unsynced records of `partition` to `commit`, or else starts a sync job for them.
fn add_to_commit(partition: &Arc<Partition>, commit: &mut Commit) -> Option<JournalCommit> {
    let state = &mut *partition.lock();
    let is_online = state.lifecycle.is_online();
    let done = is_online
        .then(|| state.log.begin_journal_commit(commit))
        .flatten();
    if done.is_none() {
        state.sync.end_job(partition.runtime.mono());
        state.begin_next_sync();
    }
    done
}

/// Advances the high watermark of `partition` after a commit, and begins its next sync.
fn finish_journal_commit(
    partition: &Arc<Partition>,
    done: JournalCommit,
    is_durable: bool,
    buffers: &WriteBuffers,
) {
    let state = &mut *partition.lock();
    let duration = state.sync.end_job(partition.runtime.mono());
    state.config.counters.fsyncs.observe(duration);
    state.log.finish_journal_commit(done, is_durable);
    buffers.watch(state);
    state.on_synced();
    state.begin_next_sync();
}

/// The background fsync: makes the journaled records of `partition` durable in their segment, while
/// its journal commits continue if possible.
async fn fsync_journaled(partition: &Arc<Partition>) {
    let job = {
        let state = &mut *partition.lock();
        if !state.lifecycle.is_online() {
            // Recovery or deletion releases its journal entries.
            return;
        }
        let Some(job) = state
            .log
            .begin_background_fsync(state.sync.has_background_fsync())
        else {
            return state.start_sync();
        };
        state.sync.begin_background_fsync(partition.runtime.mono());
        job
    };
    partition.runtime.mark("journal.reclaiming");
    let result = partition.run_job(job).await;
    // The simulator may kill the broker at a mark. If it does so before a failed fsync is recorded, only
    // another replica can repair the records, so that case is outside the fault model without one.
    if result.is_ok() || partition.lock().role.has_other_replicas() {
        partition.runtime.mark("journal.reclaimed");
    }
    let state = &mut *partition.lock();
    match result {
        _ if state.lifecycle.is_deleted() => {}
        Ok(done) => state.log.finish_background_fsync(done),
        Err(failure) => state.on_sync_failure(failure),
    }
    if state.sync.end_background_fsync() {
        state.begin_next_sync();
    }
}
