//! Decides which request gets which fault, from a seed and from what the clients use.
//!
//! Requests trigger the faults, so a program is hit however fast or slow it is, and the node that
//! receives a request is the leader or the coordinator that matters. Times are the clients'.

use std::collections::BTreeSet;
use std::time::Duration;

use highwater_sim_runtime::{SimRng, between, stream};

use super::abandoned::AbandonedWrites;
use crate::traffic::Risk;

/// A fault that was injected `n` times waits until the clients have worked for `n` times this long,
/// or `n` times as long as the last fault has stalled them.
const REPEAT_DELAY: Duration = Duration::from_secs(3);

/// The most successful requests between the first faults.
const PROGRESS_MAX: u64 = 4;

/// How often a kill is repeated if the risky moment is known only roughly.
const KILLS_MAX: u32 = 3;

/// Longer than the clients' default `auto.commit.interval.ms`.
pub(super) const COMMIT_WAIT: Duration = Duration::from_secs(6);

/// A request that faults can aim at.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Trigger {
    Produce,
    Publish,
    Fetch,
    /// Commits new offsets outside a transaction, or acknowledges a delivery.
    Commit,
    /// Adds offsets to a transaction.
    SendOffsets,
    CommitTransaction,
    /// MQTT's CONNECT.
    Connect,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
pub(crate) enum FaultKind {
    /// Apply a request, and close the connection in place of the response
    DropResponse,
    /// Reject a Produce request and apply those behind it, or the offsets of a transaction
    Reject,
    /// Reject all writes for the time of --write-outage
    Unavailable,
    /// Apply all writes, and hold their responses for the time of --write-outage
    Stall,
    /// Cut a leader off from the other brokers until it is replaced
    Isolate,
    /// Kill, stop, pause or power off a leader or coordinator until it is replaced
    Failover,
    /// Slow down or fail the disk or the client connections of a broker
    Degrade,
    /// Hold all requests until the sessions of the group members have expired
    Evict,
    /// Close the connections of the MQTT subscribers
    Disconnect,
    /// Kills the command, and discards the request.
    #[value(skip)]
    KillCommand,
    /// Kills the command, and applies its commit.
    #[value(skip)]
    KillAfterCommit,
}

impl FaultKind {
    pub fn is_kill(self) -> bool {
        matches!(self, Self::KillCommand | Self::KillAfterCommit)
    }
}

const FAULTS: [(FaultKind, &[Trigger]); 11] = {
    use Trigger::{Commit, CommitTransaction, Fetch, Produce, Publish, SendOffsets};
    [
        (
            FaultKind::DropResponse,
            &[Produce, Publish, Fetch, Commit, CommitTransaction],
        ),
        (FaultKind::Reject, &[Produce, SendOffsets]),
        (FaultKind::Unavailable, &[Produce, Publish]),
        (FaultKind::Stall, &[Produce, Publish]),
        (FaultKind::Isolate, &[Produce, Publish]),
        (
            FaultKind::Failover,
            &[Produce, Publish, Fetch, Commit, CommitTransaction],
        ),
        (FaultKind::Degrade, &[Produce, Publish, Fetch]),
        (
            FaultKind::Evict,
            &[Produce, Publish, Fetch, Commit, SendOffsets],
        ),
        (FaultKind::Disconnect, &[Produce, Publish, Commit]),
        (
            FaultKind::KillCommand,
            &[Produce, Publish, Fetch, Commit, CommitTransaction],
        ),
        (FaultKind::KillAfterCommit, &[Commit, CommitTransaction]),
    ]
};

/// How soon a fault is injected for the first time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    /// A setting that the requests show loses or repeats records with this fault.
    Setting,
    /// The client library passes the error to the application, which must handle it.
    ErrorHandling,
    /// A commit and the work that it stands for are not atomic. After an eviction, a kill would lose
    /// only records that were already processed.
    Kill,
    Eviction,
    Other,
}

/// What the gateways have seen of the clients.
#[derive(Default)]
pub(crate) struct Usage {
    pub risks: BTreeSet<Risk>,
    /// The longest of any group member.
    pub session_timeout: Option<Duration>,
    /// The longest of any producer.
    pub transaction_timeout: Option<Duration>,
    /// Whether no commit has succeeded since the last eviction. A second eviction could then
    /// fall into the same transaction, and make it time out.
    pub is_evicted: bool,
    pub abandoned: AbandonedWrites,
    /// The open MQTT connections that have subscriptions.
    pub subscribers: BTreeSet<u64>,
    /// The time of the last progress, or else of the first [`Trigger`] after the last fault.
    pub last_active: Option<Duration>,
    /// The time of the first progress after the last fault, and the count since.
    pub progress: Option<(Duration, u64)>,
}

impl Usage {
    /// Counts an acknowledged write, a delivery of records, or a commit of new offsets.
    pub fn add_progress(&mut self, now: Duration) {
        self.last_active = Some(now);
        self.progress.get_or_insert((now, 0)).1 += 1;
    }

    fn priority(&self, kind: FaultKind, trigger: Trigger) -> Priority {
        let has = |risk| self.risks.contains(&risk);
        let is_consumer = self.session_timeout.is_some() || !self.subscribers.is_empty();
        match (kind, trigger) {
            (FaultKind::Isolate, _) if has(Risk::AcksZero) || has(Risk::AcksOne) => {
                Priority::Setting
            }
            (FaultKind::DropResponse | FaultKind::Reject, Trigger::Produce)
                if has(Risk::NoIdempotence) =>
            {
                Priority::Setting
            }
            (FaultKind::Disconnect, _) if has(Risk::CleanSession) => Priority::Setting,
            (FaultKind::Unavailable, _) | (FaultKind::Reject, Trigger::SendOffsets) => {
                Priority::ErrorHandling
            }
            // If the library retries for longer than the outage, the application sees neither.
            (FaultKind::Stall, _) if !is_consumer => Priority::ErrorHandling,
            (_, Trigger::Commit) if kind.is_kill() => Priority::Kill,
            (FaultKind::KillCommand, Trigger::Produce | Trigger::Publish) => Priority::Kill,
            (FaultKind::Evict, _) => Priority::Eviction,
            _ => Priority::Other,
        }
    }
}

pub(super) struct Planner {
    /// In the order of the seed.
    candidates: Vec<Candidate>,
    /// The progress that the next fault waits for.
    progress_min: u64,
    /// How long the clients work before a kill that no request gives a reason for.
    kill_delay: Duration,
    has_committed: bool,
    last_fault: Option<Duration>,
    pub rng: SimRng,
}

struct Candidate {
    kind: FaultKind,
    trigger: Trigger,
    /// How often it was injected.
    count: u32,
}

impl Planner {
    pub fn new(seed: u64, excluded: &[FaultKind]) -> Self {
        let mut rng = stream(seed, "chaos");
        let mut candidates = Vec::new();
        for (kind, triggers) in FAULTS.into_iter().filter(|it| !excluded.contains(&it.0)) {
            for &trigger in triggers {
                let index = between(&mut rng, 0, candidates.len() as u64) as usize;
                candidates.insert(
                    index,
                    Candidate {
                        kind,
                        trigger,
                        count: 0,
                    },
                );
            }
        }
        Self {
            candidates,
            progress_min: 0,
            kill_delay: kill_delay(&mut rng),
            has_committed: false,
            last_fault: None,
            rng,
        }
    }

    /// Chooses the fault for a request, if one is due. No other fault may be active.
    pub fn choose(
        &mut self,
        now: Duration,
        trigger: Trigger,
        usage: &Usage,
        is_possible: impl Fn(FaultKind) -> bool,
    ) -> Option<FaultKind> {
        self.has_committed |= matches!(trigger, Trigger::Commit | Trigger::SendOffsets);
        let (since, progress) = usage.progress.unwrap_or((now, 0));
        let undisturbed = now - since;
        let delay = REPEAT_DELAY.max(since.saturating_sub(self.last_fault.unwrap_or(since)));
        let awaits_commit = !self.has_committed && is_possible(FaultKind::KillAfterCommit);
        let is_losing = usage.session_timeout.is_some()
            && usage.abandoned.exist(now)
            && undisturbed < COMMIT_WAIT;
        let priority = |candidate: &Candidate| match candidate.count {
            0 => usage.priority(candidate.kind, trigger),
            _ => Priority::Other,
        };
        let is_due = |candidate: &Candidate| {
            // A program may send few requests of the kind that a fault aims at.
            let progress_min = match priority(candidate) {
                Priority::Eviction | Priority::Other => self.progress_min,
                _ => self.progress_min.min(1),
            };
            (progress >= progress_min || undisturbed >= REPEAT_DELAY)
                && self
                    .wait_of(candidate, delay, awaits_commit)
                    .is_some_and(|wait| wait <= undisturbed)
        };
        let (index, _) = (self.candidates.iter().enumerate())
            .filter(|(_, candidate)| candidate.trigger == trigger && is_due(candidate))
            .filter(|(_, candidate)| !(candidate.kind == FaultKind::Evict && usage.is_evicted))
            .filter(|(_, candidate)| !is_losing || candidate.kind == FaultKind::KillAfterCommit)
            .filter(|(_, candidate)| is_possible(candidate.kind))
            .min_by_key(|(_, candidate)| (candidate.count, priority(candidate)))?;
        self.candidates[index].count += 1;
        self.progress_min = between(&mut self.rng, 1, PROGRESS_MAX);
        self.kill_delay = kill_delay(&mut self.rng);
        self.last_fault = Some(now);
        Some(self.candidates[index].kind)
    }

    /// How long the clients must have worked undisturbed before the fault; `None` for never again.
    fn wait_of(
        &self,
        candidate: &Candidate,
        delay: Duration,
        awaits_commit: bool,
    ) -> Option<Duration> {
        let Candidate {
            kind,
            trigger,
            count,
        } = *candidate;
        match (kind, trigger) {
            (FaultKind::KillAfterCommit, Trigger::Commit) => (count < KILLS_MAX).then_some(Duration::ZERO),
            // If the offsets are in a database, no request shows the risky moment.
            (FaultKind::KillCommand, Trigger::Fetch) => {
                let count_max = if self.has_committed { 1 } else { KILLS_MAX };
                (count < count_max).then_some(self.kill_delay)
            }
            // A program that starts from the beginning each time must be able to finish.
            (FaultKind::KillCommand | FaultKind::KillAfterCommit, _)
            // These take long, and a second one tests nothing new.
            | (FaultKind::Unavailable | FaultKind::Stall, _) => (count == 0).then_some(Duration::ZERO),
            (FaultKind::DropResponse, _) => Some(delay * count),
            // The first auto-commit must not fall into a fault, because a kill aims at it.
            (_, Trigger::Fetch) if awaits_commit => Some(COMMIT_WAIT + delay * count),
            // Consumers fetch all the time, and would leave no turn to writes and commits.
            (_, Trigger::Fetch) => Some(delay * (count + 1)),
            _ => Some(delay * count),
        }
    }
}

fn kill_delay(rng: &mut SimRng) -> Duration {
    Duration::from_millis(between(rng, 500, REPEAT_DELAY.as_millis() as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The faults of 100 Produce requests within one second.
    fn faults(seed: u64, mut usage: Usage, succeeds: bool) -> Vec<FaultKind> {
        let mut planner = Planner::new(seed, &[FaultKind::Degrade]);
        let request = |index: u64| {
            let now = Duration::from_millis(10 * index);
            let fault = planner.choose(now, Trigger::Produce, &usage, |it| it != FaultKind::Evict);
            if fault.is_some() {
                usage.progress = None;
            } else if succeeds {
                usage.add_progress(now);
            }
            fault
        };
        (0..100).filter_map(request).collect()
    }

    #[test]
    fn a_short_program_gets_each_possible_fault_once_in_the_order_of_the_seed() {
        let of = |seed| faults(seed, Usage::default(), true);
        assert_eq!(of(1).len(), FAULTS.len() - 3);
        assert_eq!(of(1), of(1));
        assert_ne!(of(1), of(2));
    }

    #[test]
    fn a_slow_recovery_postpones_the_next_eviction() {
        let mut planner = Planner::new(0, &[]);
        let mut usage = Usage::default();
        let mut is_due = |second, usage: &Usage| {
            let now = Duration::from_secs(second);
            planner
                .choose(now, Trigger::Commit, usage, |it| it == FaultKind::Evict)
                .is_some()
        };
        assert!(is_due(0, &usage));
        usage.add_progress(Duration::from_secs(20));
        assert_eq!([39, 40].map(|it| is_due(it, &usage)), [false, true]);
        usage.is_evicted = true;
        assert!(!is_due(1000, &usage));
    }

    #[test]
    fn the_first_two_commits_get_a_kill_on_either_side() {
        for seed in 0..10 {
            let mut planner = Planner::new(seed, &[]);
            let mut usage = Usage::default();
            usage.add_progress(Duration::ZERO);
            let faults =
                [(); 2].map(|()| planner.choose(Duration::ZERO, Trigger::Commit, &usage, |_| true));
            assert!(
                faults.contains(&Some(FaultKind::KillCommand)),
                "seed {seed}"
            );
            assert!(
                faults.contains(&Some(FaultKind::KillAfterCommit)),
                "seed {seed}"
            );
        }
    }

    #[test]
    fn the_first_fault_aims_at_a_risky_setting_and_the_next_waits_for_progress() {
        for seed in 0..10 {
            let usage = Usage {
                risks: [Risk::AcksOne].into(),
                ..Usage::default()
            };
            assert_eq!(
                faults(seed, usage, false),
                [FaultKind::Isolate],
                "seed {seed}"
            );
        }
    }
}
