//! Handles a node that must abstain from voting, or stop participating in the quorum.

use highwater_runtime::{DiskError, DiskErrorKind, error};
use highwater_types::BrokerId;

use super::Task;
use crate::consensus::{Consensus, RaftStatus};
use crate::machine::Machine;
use crate::message::{Content, Message};
use crate::raft_log::DIR_NAME;

/// The advice logged when the state machine cannot decode a snapshot or entry of a newer version.
pub(super) const OTHER_VERSION: &str = "run the same version as the other nodes";

impl<M: Machine, C: Consensus + 'static> Task<M, C> {
    /// Whether `message` shows that this node's log is a stale copy: the log lists this node as the
    /// only voter, but another leader refers to entries that it does not contain.
    ///
    /// Such a node would repeatedly elect itself and so depose that leader.
    pub(super) fn is_stale_sole_voter(&self, message: &Message) -> bool {
        let index = match &message.content {
            Content::Append { after, .. } => after.index,
            Content::Heartbeat { commit, .. } => *commit,
            Content::Snapshot(base) => base.log_id.index,
            _ => return false,
        };
        let status = self.consensus.raft_status();
        // This node was the leader when it shrank the quorum to itself, so messages from older
        // terms are merely delayed.
        let is_newer = message.term >= status.term && index > status.last;
        is_newer && self.consensus.members().is_sole_voter(self.me)
    }

    /// Whether `message` is a vote request showing that this node's data directory is a stale copy:
    /// the candidate knows of a later incarnation of this node.
    ///
    /// That incarnation may have been part of a majority for entries that the candidate lacks.
    /// Granting the vote would let the candidate overwrite them.
    pub(super) fn abstains(&self, message: &Message) -> bool {
        let Content::Vote {
            commit,
            incarnation,
            ..
        } = message.content
        else {
            return false;
        };
        // A lagging candidate may know an incarnation that is older than any recorded on disk.
        commit.index > self.consensus.raft_status().last
            && self.applier.machine().predates_incarnation(incarnation)
    }

    /// Logs, at most once a minute, why this node does not vote for `candidate`.
    pub(super) fn log_abstention(&mut self, candidate: BrokerId) {
        self.runtime.mark("quorum.abstained");
        if self.abstention_log.allows(self.runtime.mono()) {
            error!(
                self.runtime,
                "this node does not vote: its data directory is an old copy (node {candidate} \
                 knows of a later incarnation). Start the other nodes. If they are permanently \
                 lost, or are old copies too, see \"Old copies\" in docs/operators/operations.md"
            );
        }
    }

    /// Stops this node's participation in the quorum, and logs `why` and the operator's `remedy`.
    /// Nothing more is written, so entries that this version cannot decode are preserved for a
    /// newer one.
    pub(super) fn halt(&mut self, why: String, remedy: &str) {
        error!(
            self.runtime,
            "this node cannot use its metadata and stops serving the quorum: {why}; {remedy}"
        );
        self.is_halted = true;
        self.is_stopping = true;
        self.applier.machine().disk(Some(DiskError {
            op: "restore",
            path: DIR_NAME.to_owned(),
            kind: DiskErrorKind::Failed(why),
        }));
    }

    /// Returns this node's role. A halted node is never the leader, regardless of its Raft state.
    pub(super) fn raft_status(&self) -> RaftStatus {
        let status = self.consensus.raft_status();
        if self.is_halted {
            RaftStatus {
                is_leader: false,
                accepts_proposals: false,
                leader: None,
                ..status
            }
        } else {
            status
        }
    }
}
