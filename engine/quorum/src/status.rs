//! A node's view of the quorum, for callers outside this crate.

use std::time::Duration;

use highwater_types::{BrokerId, strict_checks};

/// The quorum's status as seen by one node. Kafka: DescribeQuorum.
///
/// Invariant: `applied <= commit <= last`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The latest term that the node has seen.
    pub term: u64,
    /// The leader of that term, if known; may be this node.
    pub leader: Option<BrokerId>,
    /// The candidate that this node voted for in that term.
    pub vote: Option<BrokerId>,
    /// The commit index.
    pub commit: u64,
    /// The last index applied to the state machine.
    pub applied: u64,
    /// The last index of the node's log.
    pub last: u64,
    /// Whether this node has lost entries that it once acknowledged, because its data directory is
    /// a stale copy. The node neither votes nor leads until it is removed from the quorum and added
    /// again.
    pub lost_entries: bool,
    /// The members, sorted by id.
    pub members: Vec<Member>,
}

/// One member of the quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    /// The node's id.
    pub id: BrokerId,
    /// Whether the node is a voter; otherwise it is a learner.
    pub is_voter: bool,
    /// The last index known to be durable on the node. Only set on the leader.
    pub matched: Option<u64>,
    /// The last contact with the node, as a [`highwater_runtime::Runtime::mono`] time: the arrival
    /// of its last message or, on a leader, the send time of the last heartbeat that it
    /// acknowledged. `None` for the local node, and if there has been no contact since process
    /// start.
    pub last_contact: Option<Duration>,
}

impl Status {
    /// Returns the latest time at which a majority of voters was known to follow `me`, which counts
    /// as in contact at `now`. No other leader can be elected until an election timeout after that
    /// time. Returns `None` if too few voters have been in contact, or if `me` is not the leader,
    /// because messages from its successor would then count as contact too.
    #[must_use]
    pub fn majority_contact(&self, me: BrokerId, now: Duration) -> Option<Duration> {
        if self.leader != Some(me) {
            return None;
        }
        let voters = self.members.iter().filter(|member| member.is_voter);
        let contact = |member: &Member| {
            if member.id == me {
                Some(now)
            } else {
                member.last_contact
            }
        };
        let mut contacts: Vec<Option<Duration>> = voters.map(contact).collect();
        contacts.sort_unstable();
        // This voter and those with a later contact form a majority.
        let last = contacts.len().checked_sub(1)?;
        contacts[last / 2]
    }

    #[track_caller]
    pub(crate) fn check(&self) {
        if !strict_checks::are_enabled() {
            return;
        }
        let Self {
            applied,
            commit,
            last,
            ..
        } = *self;
        assert!(
            applied <= commit,
            "applied {applied} is past commit {commit}"
        );
        assert!(commit <= last, "commit {commit} is past last {last}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn majority_contact_is_the_oldest_contact_within_the_latest_majority() {
        let majority_contact = |me: u32, contacts: &[Option<u64>]| {
            let member = |(id, contact): (u32, &Option<u64>)| Member {
                id: BrokerId(id),
                is_voter: true,
                matched: None,
                last_contact: contact.map(Duration::from_secs),
            };
            let mut status = Status {
                leader: Some(BrokerId(9)),
                members: (1..).zip(contacts).map(member).collect(),
                ..Status::default()
            };
            let now = Duration::from_secs(9);
            assert_eq!(status.majority_contact(BrokerId(me), now), None, "deposed");
            status.leader = Some(BrokerId(me));
            let at = status.majority_contact(BrokerId(me), now);
            at.map(|at| at.as_secs())
        };
        assert_eq!(majority_contact(1, &[None]), Some(9), "a sole voter");
        assert_eq!(majority_contact(1, &[None, Some(3)]), Some(3));
        assert_eq!(majority_contact(1, &[None, None, None]), None);
        assert_eq!(majority_contact(2, &[Some(3), None, Some(5)]), Some(5));
        assert_eq!(
            majority_contact(1, &[None, Some(8), None, Some(5)]),
            Some(5)
        );
        assert_eq!(
            majority_contact(1, &[None, Some(8), Some(7), None, Some(5)]),
            Some(7)
        );
        assert_eq!(majority_contact(1, &[]), None, "no voter is known");
    }
}
