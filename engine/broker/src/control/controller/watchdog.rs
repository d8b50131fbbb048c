//! Detects that the cluster has no working controller: there is none, or this node leads the
//! quorum and cannot commit metadata.

use std::time::Duration;

use highwater_quorum::Status;

/// How long the cluster may be without a controller before a warning is logged.
const NO_CONTROLLER_LOG_DELAY: Duration = Duration::from_secs(5);

/// Backoff between leadership transfer attempts by a controller that cannot write to its disk.
const TRANSFER_BACKOFF: Duration = Duration::from_secs(5);

/// Tracks for how long this node has known of no controller.
///
/// Invariant: only a current absence is marked as reported.
#[derive(Debug, Default)]
pub(super) struct ControllerPresence {
    absent_since: Option<Duration>,
    /// The absence has been reported.
    is_reported: bool,
}

/// A change that is logged for the operator.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PresenceChange {
    Lost,
    Restored,
}

impl ControllerPresence {
    /// Records whether a controller is known at `now`. A short absence is not reported.
    pub(super) fn observe(&mut self, is_present: bool, now: Duration) -> Option<PresenceChange> {
        let change = if is_present {
            self.absent_since = None;
            std::mem::take(&mut self.is_reported).then_some(PresenceChange::Restored)
        } else {
            let is_long = now >= *self.absent_since.get_or_insert(now) + NO_CONTROLLER_LOG_DELAY;
            let is_new = is_long && !self.is_reported;
            self.is_reported |= is_long;
            is_new.then_some(PresenceChange::Lost)
        };
        self.check();
        change
    }

    fn check(&self) {
        assert!(
            !self.is_reported || self.absent_since.is_some(),
            "a present controller is reported as absent"
        );
    }
}

/// Decides when a quorum leader that cannot write to its disk transfers its leadership.
#[derive(Debug, Default)]
pub(super) struct ApplyProgress {
    /// The last applied index.
    applied: u64,
    /// Since when this leader has applied none of the committed entries.
    stalled_since: Duration,
    next_transfer_at: Duration,
}

impl ApplyProgress {
    /// Records the state of the quorum. Returns whether this node leads it and has applied none of
    /// its commits for `limit`: the disk writes neither complete nor fail.
    pub(super) fn observe(
        &mut self,
        is_leader: bool,
        status: &Status,
        limit: Duration,
        now: Duration,
    ) -> bool {
        if !is_leader || status.applied != self.applied || status.applied == status.commit {
            self.applied = status.applied;
            self.stalled_since = now;
        }
        now >= self.stalled_since + limit
    }

    /// Whether a transfer may be attempted at `now`; if so, the backoff begins.
    pub(super) fn try_transfer(&mut self, now: Duration) -> bool {
        let is_due = now >= self.next_transfer_at;
        if is_due {
            self.next_transfer_at = now + TRANSFER_BACKOFF;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_absence_and_its_end_are_reported_and_only_once() {
        let mut presence = ControllerPresence::default();
        let mut observe =
            |is_present, secs| presence.observe(is_present, Duration::from_secs(secs));
        for (is_present, s) in [(false, 1), (false, 5), (true, 6), (false, 7), (false, 11)] {
            assert_eq!(observe(is_present, s), None, "at {s} s");
        }
        assert_eq!(observe(false, 12), Some(PresenceChange::Lost));
        assert_eq!(observe(false, 20), None);
        assert_eq!(observe(true, 21), Some(PresenceChange::Restored));
        assert_eq!(observe(true, 22), None);
    }

    #[test]
    fn a_leader_is_stalled_only_while_it_applies_none_of_its_commits() {
        let (mut progress, s) = (ApplyProgress::default(), Duration::from_secs);
        let mut observe = |is_leader, (applied, commit), at| {
            let status = Status {
                applied,
                commit,
                ..Status::default()
            };
            progress.observe(is_leader, &status, s(4), s(at))
        };
        assert!(!observe(true, (5, 5), 10));
        assert!(!observe(true, (5, 5), 20), "idle");
        assert!(!observe(true, (5, 7), 23));
        assert!(observe(true, (5, 7), 24));
        assert!(!observe(true, (6, 7), 25));
        assert!(!observe(false, (6, 7), 40), "a follower");
    }

    #[test]
    fn transfers_back_off() {
        let mut progress = ApplyProgress::default();
        let attempts = [1, 5, 6].map(|secs| progress.try_transfer(Duration::from_secs(secs)));
        assert_eq!(attempts, [true, false, true]);
    }
}
