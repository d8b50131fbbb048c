//! Whether a partition is online, offline, deleted or closed.

use std::time::Duration;

use highwater_runtime::LogLimiter;

/// Whether a partition is online, offline or deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Status {
    /// Serves reads and appends.
    #[default]
    Online,
    /// A write or sync failed, or a file has an unknown format. Appends are rejected until the
    /// partition has recovered from disk.
    Offline(String),
    /// The topic was deleted. No more requests are served.
    Deleted,
}

/// A partition's [`Status`]. A shutdown closes the partition in any status.
///
/// ```text
///          set_offline
///  Online ------------> Offline        any status -- delete --> Deleted
///         <------------
///           set_online
/// ```
#[derive(Debug, Default)]
pub(crate) struct Lifecycle {
    status: Status,
    is_closed: bool,
    failure_log: LogLimiter,
    is_failure_suppressed: bool,
}

impl Lifecycle {
    pub(crate) fn status(&self) -> &Status {
        &self.status
    }

    pub(crate) fn is_online(&self) -> bool {
        matches!(self.status, Status::Online)
    }

    pub(crate) fn is_offline(&self) -> bool {
        matches!(self.status, Status::Offline(_))
    }

    pub(crate) fn is_deleted(&self) -> bool {
        matches!(self.status, Status::Deleted)
    }

    /// Whether the log may change: the partition is online and not closed.
    pub(crate) fn is_writable(&self) -> bool {
        self.is_online() && !self.is_closed
    }

    /// The partition must not be deleted, because recovery would open its log again.
    pub(crate) fn set_offline(&mut self, why: String) {
        assert!(
            !self.is_deleted(),
            "a deleted partition went offline: {why}"
        );
        self.status = Status::Offline(why);
    }

    /// Records that the partition has recovered from disk.
    pub(crate) fn set_online(&mut self) {
        assert!(self.is_offline(), "recovered from {:?}", self.status);
        self.status = Status::Online;
    }

    pub(crate) fn delete(&mut self) {
        self.status = Status::Deleted;
    }

    /// Stops appends and replication for good, at shutdown.
    pub(crate) fn close(&mut self) {
        self.is_closed = true;
    }

    /// Returns whether to log a disk failure. A retrying producer may trigger the same failure
    /// after each recovery, so only the first one per [`LogLimiter::INTERVAL`] is logged.
    pub(crate) fn try_log_failure(&mut self, now: Duration) -> bool {
        self.is_failure_suppressed = self
            .failure_log
            .try_log(now, LogLimiter::INTERVAL)
            .is_none();
        !self.is_failure_suppressed
    }

    /// Whether to log a recovery: not if its failure was not logged.
    pub(crate) fn logs_recovery(&self) -> bool {
        !self.is_failure_suppressed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_partition_does_not_become_writable_by_recovering() {
        let mut lifecycle = Lifecycle::default();
        lifecycle.set_offline("EIO".to_owned());
        lifecycle.close();
        lifecycle.set_online();
        assert!(lifecycle.is_online() && !lifecycle.is_writable());
    }

    #[test]
    fn a_recovery_is_logged_only_if_its_failure_was() {
        let mut lifecycle = Lifecycle::default();
        for (second, is_logged) in [(1, true), (2, false), (62, true)] {
            let now = Duration::from_secs(second);
            assert_eq!(lifecycle.try_log_failure(now), is_logged, "{second}");
            assert_eq!(lifecycle.logs_recovery(), is_logged, "{second}");
        }
    }
}
