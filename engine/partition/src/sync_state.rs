//! The state of a partition's syncs, and the detection of a hung disk.

use std::time::Duration;

use highwater_runtime::task::oneshot;
use highwater_types::Offset;

/// The minimum time between first seeing a slow disk operation and declaring the disk hung.
const HANG_PAUSE: Duration = Duration::from_millis(200);

/// A partition runs one sync job or journal commit at a time, until none is due; `begin_job` and
/// `end_job` cover both. A background fsync may run beside a journal commit, but not beside a sync
/// job: if two fsyncs of one file run concurrently, only one of them reports a write error.
///
/// ```text
///           request            begin_job
///  stopped ---------> running -----------> running a job
///     ^                |   ^                   |
///     '----- stop -----'   '----- end_job -----'
/// ```
/// Invariant: a job is in progress or deferred only while running.
#[derive(Debug, Default)]
pub(crate) struct SyncState {
    is_running: bool,
    /// Whether a sync was requested after the one in progress began.
    is_requested: bool,
    /// When the job in progress began.
    job_began: Option<Duration>,
    /// How long the last job took, until [`SyncState::take_latency`].
    last_job: Duration,
    /// When the background fsync in progress began.
    background_fsync_began: Option<Duration>,
    /// Whether a sync job waits for that background fsync.
    is_deferred: bool,
    /// When [`SyncState::disk_health`] first found the disk slow.
    slow_since: Option<Duration>,
    /// Callers waiting until nothing runs.
    waiters: Vec<oneshot::Sender<()>>,
    /// Recovered records must be synced up to this offset before any read is served. A previous
    /// incarnation may have served them, and clients must never see the high watermark move back.
    recovery_end: Option<Offset>,
    /// Whether [`crate::write_buffers::WriteBuffers`] lists the partition.
    pub(crate) is_buffer_watched: bool,
}

/// How long the oldest disk operation in progress has taken, relative to a time limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskHealth {
    Responsive,
    /// Half of the limit or more.
    Slow,
    /// The whole limit or more.
    Hung,
}

impl SyncState {
    pub(crate) fn is_running(&self) -> bool {
        self.is_running || self.has_background_fsync()
    }

    pub(crate) fn has_background_fsync(&self) -> bool {
        self.background_fsync_began.is_some()
    }

    pub(crate) fn begin_background_fsync(&mut self, now: Duration) {
        assert_eq!(
            self.background_fsync_began, None,
            "a background fsync is in progress"
        );
        self.background_fsync_began = Some(now);
    }

    /// Returns whether the next sync job must wait for [`SyncState::end_background_fsync`].
    pub(crate) fn defer_during_background_fsync(&mut self) -> bool {
        self.is_deferred = self.has_background_fsync();
        self.check();
        self.is_deferred
    }

    /// Returns whether the caller must begin a deferred sync.
    pub(crate) fn end_background_fsync(&mut self) -> bool {
        self.background_fsync_began = None;
        self.wake_waiters();
        std::mem::take(&mut self.is_deferred)
    }

    /// Requests a sync. Returns whether the caller must begin it.
    pub(crate) fn request(&mut self) -> bool {
        self.is_requested = true;
        !std::mem::replace(&mut self.is_running, true)
    }

    /// Returns whether a sync was requested since the last call.
    pub(crate) fn take_request(&mut self) -> bool {
        std::mem::take(&mut self.is_requested)
    }

    pub(crate) fn begin_job(&mut self, now: Duration) {
        self.job_began = Some(now);
        self.check();
    }

    /// Returns the duration of the job.
    pub(crate) fn end_job(&mut self, now: Duration) -> Duration {
        let began = self.job_began.take();
        self.last_job = now.saturating_sub(began.expect("a job has begun"));
        self.last_job
    }

    /// The duration of the job in progress or of the last one since the previous call, whichever
    /// is longer.
    pub(crate) fn take_latency(&mut self, now: Duration) -> Duration {
        let running = now.saturating_sub(self.job_began.unwrap_or(now));
        running.max(std::mem::take(&mut self.last_job))
    }

    /// Records that no further sync is due.
    pub(crate) fn stop(&mut self) {
        self.is_running = false;
        self.wake_waiters();
        self.check();
    }

    /// Returns a channel that completes when nothing runs any more; `None` if nothing does.
    pub(crate) fn wait(&mut self) -> Option<oneshot::Receiver<()>> {
        self.is_running().then(|| {
            let (sender, ended) = oneshot::channel();
            self.waiters.push(sender);
            ended
        })
    }

    fn wake_waiters(&mut self) {
        if !self.is_running() {
            for waiter in self.waiters.drain(..) {
                // The waiter may have given up.
                let _ = waiter.send(());
            }
        }
    }

    /// Rates the older of the job in progress and the read that began at `read_began` against
    /// `limit`. Without a limit the disk counts as responsive.
    ///
    /// After this process was paused, operations look slow but complete a moment later. So the disk
    /// is declared hung only if a second call, at least [`HANG_PAUSE`] after the first, agrees.
    pub(crate) fn disk_health(
        &mut self,
        read_began: Option<Duration>,
        limit: Option<Duration>,
        now: Duration,
    ) -> DiskHealth {
        let began = [self.job_began, self.background_fsync_began, read_began]
            .into_iter()
            .flatten()
            .min();
        let is_slow = |(began, limit): &(Duration, Duration)| now >= *began + *limit / 2;
        let Some((began, limit)) = began.zip(limit).filter(is_slow) else {
            self.slow_since = None;
            return DiskHealth::Responsive;
        };
        let seen = *self.slow_since.get_or_insert(now);
        if now >= (began + limit).max(seen + HANG_PAUSE) {
            DiskHealth::Hung
        } else {
            DiskHealth::Slow
        }
    }

    /// Whether reads wait for recovered records to be synced.
    pub(crate) fn blocks_reads(&self) -> bool {
        self.recovery_end.is_some()
    }

    /// Blocks reads until the high watermark reaches `end`; `None` unblocks them.
    pub(crate) fn block_reads_until(&mut self, end: Option<Offset>) {
        self.recovery_end = end;
    }

    /// Records a new high watermark. Returns whether that has unblocked reads.
    pub(crate) fn on_high_watermark(&mut self, high_watermark: Offset) -> bool {
        let reached = self.recovery_end.take_if(|end| high_watermark >= *end);
        reached.is_some()
    }

    #[track_caller]
    fn check(&self) {
        assert!(
            self.is_running || self.job_began.is_none(),
            "a sync job runs without a request"
        );
        assert!(
            self.is_running || !self.is_deferred,
            "a sync job is deferred without a request"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_share_the_running_task() {
        let mut sync = SyncState::default();
        assert!(sync.request());
        assert!(!sync.request());
        assert!(sync.take_request());
        assert!(!sync.take_request());
        sync.stop();
        assert!(sync.request());
    }

    #[test]
    fn a_sync_job_waits_for_a_background_fsync_and_waiters_for_both() {
        let mut sync = SyncState::default();
        assert!(sync.wait().is_none());
        sync.begin_background_fsync(Duration::ZERO);
        let mut ended = sync.wait().expect("a background fsync is running");
        assert!(sync.request() && sync.defer_during_background_fsync());
        assert!(sync.end_background_fsync());
        assert_eq!(ended.try_recv(), Ok(None));
        sync.stop();
        assert_eq!(ended.try_recv(), Ok(Some(())));
    }

    #[test]
    fn a_disk_is_hung_only_if_a_second_check_agrees() {
        let (mut sync, ms) = (SyncState::default(), Duration::from_millis);
        sync.request();
        sync.begin_job(ms(0));
        let mut health = |now| sync.disk_health(None, Some(ms(1_000)), ms(now));
        assert_eq!(health(499), DiskHealth::Responsive);
        assert_eq!(health(5_000), DiskHealth::Slow);
        assert_eq!(health(5_199), DiskHealth::Slow);
        assert_eq!(health(5_200), DiskHealth::Hung);
    }

    #[test]
    fn reads_are_unblocked_once_when_the_recovered_records_are_committed() {
        let mut sync = SyncState::default();
        sync.block_reads_until(Some(Offset(5)));
        assert!(!sync.on_high_watermark(Offset(4)) && sync.blocks_reads());
        assert!(sync.on_high_watermark(Offset(5)) && !sync.blocks_reads());
        assert!(!sync.on_high_watermark(Offset(6)));
    }
}
