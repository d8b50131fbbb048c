//! The requests with which a pull link stores the offsets of another cluster's consumer groups (ADR 57).

use highwater_codec::{encoded, tagged};
use highwater_types::{LeaderEpoch, LinkId, Offset, TopicIdPartition};

use crate::message;

message! {
    /// Creates `__consumer_offsets` if it is missing.
    key 50, version 1: CreateOffsetsTopic {} -> ();

    /// Asks a group coordinator to store the offsets that a link has read at its source. The response has
    /// the outcome for each group, in order, once that is durable.
    key 51, version 1: CopyGroupOffsets {
        /// The link. Offsets of topics that it does not mirror are not stored.
        pub link: LinkId,
        /// The receiver rejects the request if it has seen a later round of this link.
        pub round: CopyRound,
        /// The groups' partition of `__consumer_offsets`.
        pub partition: u32,
        /// The receiver must lead it in this epoch, because rounds are remembered only in memory.
        pub leader_epoch: LeaderEpoch,
        /// The groups.
        pub groups: Vec<GroupOffsets>,
        /// Whether these are all selected groups of the partition. The retention period of the copied
        /// offsets of other groups then begins.
        pub is_complete: bool,
    } -> Vec<CopyOutcome>;

    /// Asks a group coordinator for the offsets that a link has written. From level 3 on.
    key 52, version 1: ListCopiedOffsets {
        /// The link.
        pub link: LinkId,
        /// A partition of `__consumer_offsets`.
        pub partition: u32,
    } -> Vec<GroupPartitions>;

    /// Asks a group coordinator to delete offsets that the source of a link has lost, unless a client has
    /// committed them here. It responds once that is durable. From level 3 on.
    key 53, version 1: RemoveCopiedOffsets {
        /// The link.
        pub link: LinkId,
        /// As in [`CopyGroupOffsets`].
        pub round: CopyRound,
        /// The groups' partition of `__consumer_offsets`.
        pub partition: u32,
        /// The receiver must lead it in this epoch.
        pub leader_epoch: LeaderEpoch,
        /// The offsets.
        pub groups: Vec<GroupPartitions>,
    } -> ();

    /// Like [`CopyGroupOffsets`], for the start offsets of share groups. They have no metadata strings, and
    /// do not expire. From level 3 on.
    key 54, version 1: CopyShareOffsets(pub CopyGroupOffsets) -> Vec<CopyOutcome>;
}

encoded! {
    /// The mirrored partitions in which a group has offsets.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct GroupPartitions {
        /// The group id.
        pub group: String,
        /// The local partitions.
        pub partitions: Vec<TopicIdPartition>,
    }
}

encoded! {
    /// Orders the reads of a link's group offsets, across controllers.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub struct CopyRound {
        /// The controller's Raft term.
        pub term: u64,
        /// Increases with each round of that controller.
        pub sequence: u64,
    }
}

encoded! {
    /// One group of [`CopyGroupOffsets`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct GroupOffsets {
        /// The group id.
        pub group: String,
        /// Each local partition with its offset and the metadata string of the commit.
        pub offsets: Vec<(TopicIdPartition, (Offset, String))>,
    }
}

/// What the coordinator has done with the offsets of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyOutcome {
    /// The offsets are durable, except where a client of this cluster has committed a higher one.
    Stored,
    /// The group has members in this cluster. Nothing has changed.
    HasMembers,
    /// Some offsets may not be stored, for this reason. Try again.
    Unavailable(String),
    /// Some offsets are not stored until an operator removes this cause.
    Rejected(String),
}

tagged!(CopyOutcome {
    1 Stored,
    2 HasMembers,
    3 Unavailable(why),
    4 Rejected(why),
});
