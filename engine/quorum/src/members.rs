//! Quorum membership and membership changes.

use highwater_types::{BrokerId, strict_checks};

/// A membership change. Each is one log entry, and only one is in progress at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a non-voting node that replicates the log. An existing voter remains a voter.
    AddLearner(BrokerId),
    /// Promotes a learner to voter. It must be nearly caught up, because commits then depend on it.
    AddVoter(BrokerId),
    /// Removes a node.
    Remove(BrokerId),
}

/// The membership as of some log entry. Both lists are sorted, and they are disjoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Members {
    pub voters: Vec<BrokerId>,
    pub learners: Vec<BrokerId>,
}

impl Members {
    /// Returns the membership of a single-node quorum.
    pub fn alone(me: BrokerId) -> Self {
        Self {
            voters: vec![me],
            learners: Vec::new(),
        }
    }

    /// Whether `me` is the only voter.
    pub fn is_sole_voter(&self, me: BrokerId) -> bool {
        self.voters == [me]
    }

    /// Whether `me` is the only member.
    pub fn is_alone(&self, me: BrokerId) -> bool {
        self.is_sole_voter(me) && self.learners.is_empty()
    }

    /// Whether the membership already reflects `change`.
    pub fn reflects(&self, change: Change) -> bool {
        match change {
            Change::AddLearner(id) => self.voters.contains(&id) || self.learners.contains(&id),
            Change::AddVoter(id) => self.voters.contains(&id),
            Change::Remove(id) => !self.voters.contains(&id) && !self.learners.contains(&id),
        }
    }

    /// Applies a committed change and returns whether it had any effect. Never removes the last
    /// voter.
    pub fn apply(&mut self, change: Change) -> bool {
        if self.reflects(change) || matches!(change, Change::Remove(id) if self.is_sole_voter(id)) {
            return false;
        }
        match change {
            Change::AddLearner(id) => insert(&mut self.learners, id),
            Change::AddVoter(id) => {
                self.learners.retain(|learner| *learner != id);
                insert(&mut self.voters, id);
            }
            Change::Remove(id) => {
                self.learners.retain(|learner| *learner != id);
                self.voters.retain(|voter| *voter != id);
            }
        }
        self.check();
        true
    }

    /// Whether the membership is valid: there is a voter, and no node is listed twice.
    pub fn is_valid(&self) -> bool {
        let is_learner = |voter: &BrokerId| self.learners.contains(voter);
        !self.voters.is_empty()
            && is_ascending(&self.voters)
            && is_ascending(&self.learners)
            && !self.voters.iter().any(is_learner)
    }

    /// Strict, because a committed change is applied again at every startup.
    #[track_caller]
    fn check(&self) {
        if !strict_checks::are_enabled() {
            return;
        }
        assert!(is_ascending(&self.voters), "unsorted voters: {self:?}");
        assert!(is_ascending(&self.learners), "unsorted learners: {self:?}");
        for voter in &self.voters {
            assert!(
                !self.learners.contains(voter),
                "voter {voter} is a learner: {self:?}"
            );
        }
    }
}

fn is_ascending(ids: &[BrokerId]) -> bool {
    ids.is_sorted_by(|id, next| id < next)
}

fn insert(ids: &mut Vec<BrokerId>, id: BrokerId) {
    if let Err(at) = ids.binary_search(&id) {
        ids.insert(at, id);
    }
}
