//! What must always hold, and what a search must reach at least once.

use std::collections::BTreeSet;

use highwater_metadata::PartitionState;
use highwater_metadata::state::ElectionConfig;
use highwater_types::Offset;

use crate::replica::{Record, Replica};

/// The "sometimes" properties, which show that the bounds of a search are wide enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Case {
    /// The leader and a follower each have records of an epoch that the other lacks (KIP-279).
    EachLacksAnEpoch,
    /// One truncation does not reach the common prefix (KIP-279).
    SecondTruncation,
    /// A follower truncates below its high watermark, after an unclean election.
    TruncationBelowHighWatermark,
    /// A clean election follows a commit.
    CleanElection,
    /// An ELR member is elected after a commit (KIP-966).
    ElrElection,
    /// A member is elected after a commit and a comparison of log end offsets (ADR 17).
    ElectionAfterLogComparison,
    /// An unclean election follows a commit.
    UncleanElection,
    /// A replica joins the ISR after a commit.
    IsrExpansion,
    /// The controller rejects a proposed member that is fenced or has restarted (KIP-903).
    IneligibleReplica,
    /// The controller rejects an AlterIsr request with an old leader epoch or partition epoch.
    StaleAlterIsr,
    /// A leader commits a record although the controller has ended its epoch.
    CommitByDeposedLeader,
    /// A replica loses its copy of a committed record in a crash.
    CommittedRecordLostInCrash,
}

/// Log matching: the log of a follower that need not truncate is a prefix of the leader's.
pub fn check_log_matching(leader: &Replica, follower: &Replica) {
    assert!(
        leader.records.starts_with(&follower.records),
        "the leader has {:?}, but accepts a follower with {:?}",
        leader.records,
        follower.records
    );
}

/// Each truncation makes progress, and removes no record that the leader has too.
pub fn check_truncation(
    leader: &Replica,
    before: &Replica,
    after: &Replica,
    reached: &mut BTreeSet<Case>,
) {
    assert!(
        after.end() < before.end() || after.epochs != before.epochs,
        "a follower with {:?} diverges from {:?} forever",
        before.epochs,
        leader.epochs
    );
    let pairs = leader.records.iter().zip(&before.records);
    let common_count = pairs.take_while(|(ours, theirs)| ours == theirs).count();
    assert!(
        after.records.len() >= common_count,
        "truncated to {}, although the logs agree up to {common_count}",
        after.end()
    );
    if lacks_epoch_of(leader, before) && lacks_epoch_of(before, leader) {
        reached.insert(Case::EachLacksAnEpoch);
    }
    if leader.detect_divergence(after).is_some() {
        reached.insert(Case::SecondTruncation);
    }
    if after.end() < before.high_watermark {
        reached.insert(Case::TruncationBelowHighWatermark);
    }
}

/// An unclean election happens only if the topic allows it, or if the only ISR or ELR member may
/// have lost records that were committed without an fsync.
pub fn check_election(before: &PartitionState, after: &PartitionState, config: ElectionConfig) {
    let may_lose_last_copy = config.acks_before_fsync && before.isr_and_elr().count() == 1;
    if !config.allows_unclean_election && !may_lose_last_copy {
        assert_eq!(
            before.unclean_epoch, after.unclean_epoch,
            "an unclean election from {before:?} to {after:?}"
        );
    }
}

fn lacks_epoch_of(replica: &Replica, other: &Replica) -> bool {
    let is_lacking = |record: &Record| replica.records.iter().all(|own| own.epoch != record.epoch);
    other.records.iter().any(is_lacking)
}

/// The records that a leader has committed since the last unclean election.
#[derive(Clone, Default, Hash)]
pub struct Committed(Vec<Record>);

impl Committed {
    /// Adds the records below the high watermark that `leader` has just advanced. No leader commits
    /// another record at an offset that is committed already.
    pub fn on_commit(
        &mut self,
        leader: &Replica,
        partition: &PartitionState,
        reached: &mut BTreeSet<Case>,
    ) {
        let records = leader.records_below(leader.high_watermark);
        if leader.epoch < partition.unclean_epoch || self.0.starts_with(records) {
            return;
        }
        assert!(
            records.starts_with(&self.0),
            "broker {} commits {records:?} in place of {:?}",
            leader.id,
            self.0
        );
        self.0 = records.to_vec();
        if leader.epoch < partition.leader_epoch {
            reached.insert(Case::CommitByDeposedLeader);
        }
    }

    /// Every ISR and ELR member has all committed records, fsynced if the topic requires that. So no
    /// high watermark exceeds what they hold, and a clean election loses nothing. A member with a bad
    /// disk is exempt while it is unverified, and so cannot lead.
    pub fn check_held_by(
        &self,
        replica: &Replica,
        partition: &PartitionState,
        config: ElectionConfig,
    ) {
        let is_exempt = replica.has_bad_disk && !partition.is_verified(replica.id);
        if self.0.is_empty() || !partition.is_in_isr_or_elr(replica.id) || is_exempt {
            return;
        }
        // A log is verified by its end offset, which includes records that were fetched again after
        // a disk lost them, and are not fsynced yet. The other members have those on disk.
        let held = if config.acks_before_fsync || replica.has_bad_disk {
            &replica.records
        } else {
            replica.records_below(replica.synced)
        };
        assert!(
            held.starts_with(&self.0),
            "broker {} has {held:?} of the committed records {:?} in {partition:?}",
            replica.id,
            self.0
        );
    }

    /// Whether `replica` loses a committed record if its log is cut at `end`.
    pub fn is_lost_by(&self, replica: &Replica, end: Offset) -> bool {
        replica.records.starts_with(&self.0) && (end.0 as usize) < self.0.len()
    }

    /// Gives up the records if the change from `before` to `after` is an unclean election.
    pub fn on_partition_change(
        &mut self,
        before: &PartitionState,
        after: &PartitionState,
        reached: &mut BTreeSet<Case>,
    ) {
        if self.0.is_empty() {
            return;
        }
        if after.unclean_epoch > before.unclean_epoch {
            reached.insert(Case::UncleanElection);
            self.0.clear();
        } else if let Some(elected) = after.leader.filter(|_| after.leader != before.leader) {
            reached.insert(if before.unverified.contains_key(&elected) {
                Case::ElectionAfterLogComparison
            } else if before.eligible.contains(&elected) {
                Case::ElrElection
            } else {
                Case::CleanElection
            });
        } else if after.in_sync.len() > before.in_sync.len() {
            reached.insert(Case::IsrExpansion);
        }
    }
}
