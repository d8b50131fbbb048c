//! A node that cannot go on, or must not vote: the others do without it.

use highwater_runtime::{DiskError, DiskErrorKind, Runtime};
use highwater_types::BrokerId;

use super::Task;
use crate::consensus::{Consensus, Standing};
use crate::journal::FOLDER;
use crate::machine::Machine;
use crate::message::{Content, Message};

/// What to do when the machine cannot read a state or a change: a newer version wrote it.
pub(super) const OTHER_VERSION: &str = "start the version of the others";

impl<R: Runtime, M: Machine, C: Consensus + 'static> Task<R, M, C> {
    /// Whether `message` shows that this node's log is an old copy: in it this node is the only
    /// voter, but a leader of another quorum counts on entries that it does not have.
    ///
    /// Such a node elects itself again and again, and thereby deposes that leader.
    pub(super) fn is_outgrown(&self, message: &Message) -> bool {
        let index = match &message.content {
            Content::Append { after, .. } => after.index,
            Content::Heartbeat { commit, .. } => *commit,
            Content::Snapshot(base) => base.place.index,
            _ => return false,
        };
        let standing = self.consensus.standing();
        // While this node shrank the quorum to itself, it led: older terms have late messages only.
        let is_news = message.term >= standing.term && index > standing.last;
        is_news && self.consensus.members().is_sole_voter(self.me)
    }

    /// Whether `message` asks for a vote, and shows that this node's disk is an old copy: the
    /// candidate knows of a later start of this node.
    ///
    /// In that start this node may have made a majority for entries that the candidate lacks. Its
    /// vote would let the candidate commit others in their place.
    pub(super) fn abstains(&self, message: &Message) -> bool {
        let Content::Vote {
            commit,
            incarnation,
            ..
        } = message.content
        else {
            return false;
        };
        // A candidate that is behind may know an earlier start than any that the disk names.
        commit.index > self.consensus.standing().last
            && self.follow.machine().has_forgotten(incarnation)
    }

    /// Tells the operator, once, why `candidate` gets no vote.
    pub(super) fn say_abstained(&mut self, candidate: BrokerId) {
        self.runtime.mark("quorum.abstained");
        if !std::mem::replace(&mut self.said_abstained, true) {
            self.runtime.log(format_args!(
                "this node does not vote: its data folder is an old copy, node {candidate} knows of a later start. \
                 Start the other nodes. If they are gone for good, or are old copies too, see \"Old copies\" in \
                 docs/service.md"
            ));
        }
    }

    /// Ends this node's part in the quorum: `why`, and what the operator must do. Nothing more is
    /// written, so the log keeps for a newer version what this one cannot read.
    pub(super) fn give_up(&mut self, why: String, remedy: &str) {
        let log = format_args!(
            "the quorum goes on without this node, which does not know its state: {why}; {remedy}"
        );
        self.runtime.log(log);
        (self.gave_up, self.is_ending) = (true, true);
        self.follow.machine().disk(Some(DiskError {
            op: "restore",
            path: FOLDER.to_owned(),
            kind: DiskErrorKind::Failed(why),
        }));
    }

    /// This node's role. One that gave up leads nothing, whatever the algorithm says.
    pub(super) fn standing(&self) -> Standing {
        let standing = self.consensus.standing();
        match self.gave_up {
            true => Standing {
                leads: false,
                accepts: false,
                leader: None,
                ..standing
            },
            false => standing,
        }
    }
}
