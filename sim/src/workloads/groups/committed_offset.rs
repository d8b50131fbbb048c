//! The model of one group's committed offset for one partition: a linearizable register.
//!
//! Each commit has an id, which is sent as its metadata. An acknowledgement and an OffsetFetch
//! response both show that one commit was the latest at some moment during the request. A commit is
//! superseded once another one is observed by a request that began after it had taken effect.

#[cfg(test)]
mod tests;

use std::ops::Range;
use std::time::Duration;

const DURABLE: &str = "offset commit durability: an acknowledged commit is never lost";
const LINEARIZABLE: &str =
    "offset linearizability: OffsetFetch returns the latest or a concurrent commit";

/// The property that a response violates, and the details.
pub type Violation = (&'static str, String);

/// The number of a commit among those of its group and partition. The default means no commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CommitId(pub usize);

impl CommitId {
    /// Parses the metadata of a committed offset. Invalid text results in an id that no commit has.
    pub fn from_metadata(metadata: &str) -> Self {
        match metadata {
            "" => Self::default(),
            text => Self(text.parse().unwrap_or(usize::MAX)),
        }
    }
}

/// What is known about the sender of an OffsetCommit, TxnOffsetCommit or OffsetFetch request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// The request names no member, and needs none.
    Standalone,
    /// A member that owns the partition at least until this time.
    OwnerUntil(Duration),
    /// A member with an epoch in which it owned the partition, which it has lost since.
    FormerOwner,
    /// A member of an earlier generation, or a static member that has been replaced.
    Fenced,
    /// A member that the coordinator may accept or reject.
    Unknown,
}

impl Sender {
    /// The property that the coordinator violates by accepting the request, if any.
    pub fn violated_by_success(self) -> Option<&'static str> {
        match self {
            Self::FormerOwner => {
                Some("commit fencing: a former owner cannot commit or fetch a partition's offset")
            }
            Self::Fenced => Some(
                "generation fencing: a commit from a stale generation or incarnation is rejected",
            ),
            Self::Standalone | Self::OwnerUntil(_) | Self::Unknown => None,
        }
    }

    /// The property that a rejection violates if it arrives at `now`, if any.
    pub fn violated_by_rejection(self, now: Duration) -> Option<&'static str> {
        let is_owner =
            self == Self::Standalone || matches!(self, Self::OwnerUntil(end) if now < end);
        is_owner.then_some("offset access: a partition's owner can commit and fetch its offset")
    }
}

/// How a commit is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitKind {
    Direct,
    Transactional,
}

/// What the client knows about a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitOutcome {
    Acknowledged,
    /// The commit was rejected, or its transaction was not committed.
    Rejected,
    /// A retriable error: the commit may take effect, but not after a later one.
    Failed,
    /// The request may still arrive, even after a later one.
    Unanswered,
}

/// Why a commit may be the latest one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Allowed {
    InOrder,
    /// The commit got no response, and took effect after a later one.
    Late,
}

#[derive(Debug)]
struct Commit {
    offset: i64,
    kind: CommitKind,
    sent: Duration,
    /// `None` while the client waits for the response.
    ended: Option<(Duration, CommitOutcome)>,
    /// The commit cannot take effect after this time; `Duration::MAX` if none is known.
    applied_by: Duration,
}

/// The commits of one group for one partition, and the responses about them.
#[derive(Debug)]
pub struct CommittedOffset {
    /// By id.
    commits: Vec<Commit>,
    /// Each of these commits was the latest at some moment of the interval.
    observed: Vec<(CommitId, Range<Duration>)>,
    recovered_at: Duration,
}

impl Default for CommittedOffset {
    fn default() -> Self {
        let none = Commit {
            offset: -1,
            kind: CommitKind::Direct,
            sent: Duration::ZERO,
            ended: None,
            applied_by: Duration::ZERO,
        };
        Self {
            commits: vec![none],
            observed: Vec::new(),
            recovered_at: Duration::ZERO,
        }
    }
}

impl CommittedOffset {
    /// Adds a commit that is about to be sent.
    pub fn begin_commit(&mut self, offset: i64, kind: CommitKind, now: Duration) -> CommitId {
        self.commits.push(Commit {
            offset,
            kind,
            sent: now,
            ended: None,
            applied_by: Duration::MAX,
        });
        CommitId(self.commits.len() - 1)
    }

    /// Applies the outcome of the commit `id`.
    ///
    /// # Errors
    /// The commit is rejected, but OffsetFetch has returned it.
    pub fn end_commit(
        &mut self,
        id: CommitId,
        outcome: CommitOutcome,
        now: Duration,
    ) -> Result<(), Violation> {
        self.commits[id.0].ended = Some((now, outcome));
        if outcome == CommitOutcome::Acknowledged {
            self.observe(id, self.commits[id.0].sent..now);
        }
        if outcome == CommitOutcome::Rejected && self.observed.iter().any(|it| it.0 == id) {
            let what = format!(
                "{} was fetched, and then rejected or aborted",
                self.label(id)
            );
            return Err((LINEARIZABLE, what));
        }
        Ok(())
    }

    /// Applies the response of the current coordinator to an OffsetFetch request that took `time`.
    ///
    /// # Errors
    /// The commit `id` cannot have been the latest one, or has another offset.
    pub fn fetch(
        &mut self,
        id: CommitId,
        offset: i64,
        time: Range<Duration>,
    ) -> Result<Allowed, Violation> {
        let allowed = self.check_latest(id, time.start, |_| true)?;
        if offset != self.commits[id.0].offset {
            let what = format!("found offset {offset} for {}", self.label(id));
            return Err((LINEARIZABLE, what));
        }
        self.observe(id, time);
        Ok(allowed)
    }

    /// Judges the commit `id` in a backup that began at `began`. A transaction is acknowledged before
    /// its markers are written, so the backup need not have its commit.
    ///
    /// # Errors
    /// The commit was rejected, or superseded before the backup.
    pub fn check_backup(&self, id: CommitId, began: Duration) -> Result<Allowed, Violation> {
        self.check_latest(id, began, |later| later.kind == CommitKind::Direct)
    }

    /// Whether OffsetFetch may return UNSTABLE_OFFSET_COMMIT.
    pub fn may_be_unstable(&self) -> bool {
        self.commits
            .iter()
            .any(|it| it.kind == CommitKind::Transactional)
    }

    /// Applies a restore or a cluster recovery. Commits that were not observed by `complete_until`
    /// may be lost, and all offsets are clamped to `log_end`.
    pub fn recover(&mut self, complete_until: Duration, log_end: i64, now: Duration) {
        self.observed.retain(|(_, time)| time.end <= complete_until);
        for commit in &mut self.commits {
            commit.offset = commit.offset.min(log_end);
            commit.applied_by = commit.applied_by.min(now);
        }
        self.recovered_at = now;
    }

    /// Whether there was a recovery after `time`, which invalidates the responses and positions from then.
    pub fn has_recovered_since(&self, time: Duration) -> bool {
        time < self.recovered_at
    }

    fn observe(&mut self, id: CommitId, time: Range<Duration>) {
        if !self.has_recovered_since(time.start) {
            let commit = &mut self.commits[id.0];
            commit.applied_by = commit.applied_by.min(time.end);
            self.observed.push((id, time));
        }
    }

    /// Checks that none of the commits for which `counts` holds had superseded `id` at the time `at`.
    fn check_latest(
        &self,
        id: CommitId,
        at: Duration,
        counts: fn(&Commit) -> bool,
    ) -> Result<Allowed, Violation> {
        let Some(commit) = self.commits.get(id.0) else {
            return Err((
                LINEARIZABLE,
                "found a commit that no client sent".to_owned(),
            ));
        };
        if let Some((_, CommitOutcome::Rejected)) = commit.ended {
            let what = format!("found {}, which was rejected or aborted", self.label(id));
            return Err((LINEARIZABLE, what));
        }
        let mut allowed = Allowed::InOrder;
        for (other_id, time) in self.observed.iter().rev() {
            let other = &self.commits[other_id.0];
            if *other_id == id || time.end >= at || !counts(other) {
                continue;
            }
            let earlier_outcome = commit.ended.filter(|it| it.0 < other.sent).map(|it| it.1);
            if commit.applied_by < time.start || earlier_outcome == Some(CommitOutcome::Failed) {
                let [found, later] = [id, *other_id].map(|it| self.label(it));
                let what = format!(
                    "found {found}, but {later} had superseded it at {:.3?}",
                    time.end
                );
                return Err((DURABLE, what));
            }
            if earlier_outcome == Some(CommitOutcome::Unanswered) && at < commit.applied_by {
                allowed = Allowed::Late;
            }
        }
        Ok(allowed)
    }

    fn label(&self, id: CommitId) -> String {
        match id.0 {
            0 => "no commit".to_owned(),
            id => format!("commit {id} of offset {}", self.commits[id].offset),
        }
    }
}
