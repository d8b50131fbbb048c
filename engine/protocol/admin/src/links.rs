//! The requests of `highwater link`, and the status of a link.

use highwater_protocol_peer::{encoded, message};
use highwater_types::{BrokerId, CopyMethod, LinkDefinition, Offset, Omission};

/// The [`BrokerLinkStatus::failure`] of a link that sends no requests.
pub const PAUSED: &str = "the link is paused, because it was restored from a backup. Once the original \
    cluster no longer runs it, use `highwater link resume`";

/// Stands for the commands of a link in [`BrokerLinkStatus::topic_problems`]. No topic can have this name.
pub const DOWN: &str = "(--down)";

/// Starts the entry for [`DOWN`] that is no problem. The filters follow.
pub(crate) const SUBSCRIBED: &str = "subscribed to ";

/// The state of the commands of a link on one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandsState {
    /// Another broker takes them, or none.
    Stopped,
    /// The other cluster has confirmed these filters on the present connection.
    Subscribed(Vec<String>),
    /// They do not arrive.
    Failed(LinkProblem),
}

message! {
    /// Tries the connection to the other cluster, and adds the link.
    key 460, version 1: AddLink {
        /// The link.
        pub definition: LinkDefinition,
        /// Whether to change a link of that name instead of failing.
        pub replaces: bool,
    } -> LinkAdded;

    /// Removes a link. Its mirrored topics become writable as they are, and a backlog is never sent.
    key 461, version 1: RemoveLink {
        /// The name of the link.
        pub name: String,
    } -> ();

    /// Requests the status of links from all brokers.
    key 462, version 1: DescribeLinks {
        /// The name of one link; `None` for all.
        pub name: Option<String>,
    } -> Vec<LinkStatus>;

    /// Makes the mirrored topics of a pull link writable once they are complete, and removes the link.
    /// It takes some seconds. After [`Promotion::CatchingUp`], send it again.
    key 463, version 1: PromoteLink {
        /// The name of the link.
        pub name: String,
    } -> Promotion;

    /// Makes a push link skip the rejected record at which a partition has stopped. Fails if the
    /// partition has not stopped at this offset.
    key 464, version 1: SkipLinkRecord {
        /// The name of the link.
        pub name: String,
        /// The local topic.
        pub topic: String,
        /// The local partition.
        pub partition: u32,
        /// The record's offset, from [`LinkProblem::rejected_offset`].
        pub offset: Offset,
    } -> ();

    /// Compares this cluster with the source of a pull link, for all but the progress of the copy.
    key 465, version 1: CompareLink {
        /// The name of the link.
        pub name: String,
    } -> Comparison;

    /// Like [`SkipLinkRecord`], and also for the later records that the partition has now and that are
    /// rejected with the same error. A new leader forgets that. From level 3 on.
    key 466, version 1: SkipLinkRecords(pub SkipLinkRecord) -> ();
}

encoded! {
    /// The response to [`CompareLink`].
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct Comparison {
        /// Whether the source is known to be a Highwater.
        pub is_standby: bool,
        /// What the source has, this cluster lacks, and the link will not copy.
        pub missing: Vec<Omission>,
        /// What could not be compared, and why.
        pub unknown: Vec<Omission>,
        /// The records that the source has deleted, and that wait for `link.deletion.delay.ms` here.
        pub deletions: Vec<PendingDeletion>,
    }
}

encoded! {
    /// The first offsets of a mirrored partition, which its source no longer has.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct PendingDeletion {
        /// The name of the topic.
        pub topic: String,
        /// The index of the partition.
        pub partition: u32,
        /// The log start offset here.
        pub start: Offset,
        /// The log start offset after the deletion.
        pub end: Offset,
    }
}

impl Comparison {
    /// The column of the inventory that applies.
    #[must_use]
    pub fn method(&self) -> CopyMethod {
        if self.is_standby {
            CopyMethod::Standby
        } else {
            CopyMethod::Mirror
        }
    }
}

encoded! {
    /// The response to [`AddLink`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct LinkAdded {
        /// Why the other cluster could not be reached. The link keeps trying.
        pub failure: Option<String>,
    }
}

/// The response to [`PromoteLink`]. All texts are sentences for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Promotion {
    /// The topics are writable, and the link is removed.
    Done {
        /// The number of topics.
        topic_count: u32,
        /// The number of groups whose final offsets were copied.
        group_count: u32,
        /// What the operator should know, such as a group that was left as it is.
        notes: Vec<String>,
    },
    /// The source is idle, but not everything is copied yet. Nothing has changed.
    CatchingUp {
        /// The offsets that remain.
        lag_records: u64,
    },
    /// Nothing has changed.
    Rejected {
        /// Each obstacle with its remedy.
        reasons: Vec<String>,
    },
}

highwater_protocol_peer::tagged!(Promotion {
    1 Done { topic_count, group_count, notes },
    2 CatchingUp { lag_records },
    3 Rejected { reasons },
});

encoded! {
    /// One link in the whole cluster.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct LinkStatus {
        /// The definition, without the password and the private key.
        pub definition: LinkDefinition,
        /// The id of the other cluster, once it was reached.
        pub remote_cluster_id: Option<String>,
        /// The number of local partitions of the link. Those that no broker reports have no leader, or
        /// one that has not responded.
        pub partition_count: u32,
        /// Whether topics or groups are omitted, because the user may not describe them.
        pub is_restricted: bool,
        /// The reports of the brokers that have responded.
        pub brokers: Vec<BrokerLinkStatus>,
    }
}

encoded! {
    /// One link on one broker. The counters begin when the link starts there.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct BrokerLinkStatus {
        /// The name of the link.
        pub name: String,
        /// The broker.
        pub broker: BrokerId,
        /// Why its requests to the other cluster currently fail, if they do.
        pub failure: Option<String>,
        /// The records that were acknowledged by the other cluster, or appended here.
        pub record_count: u64,
        /// The bytes of their batches on the wire.
        pub wire_bytes: u64,
        /// The records that were not pushed, because they had already been in the other cluster.
        pub looped_count: u64,
        /// The partitions that this broker leads.
        pub partitions: Vec<PartitionLinkStatus>,
        /// Selected topics that are not copied, or not completely.
        pub topic_problems: Vec<(String, LinkProblem)>,
        /// From the controller: the selected groups with offsets in mirrored topics.
        pub groups: Vec<GroupLinkStatus>,
    }
}

encoded! {
    /// One partition of a link.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct PartitionLinkStatus {
        /// The local topic.
        pub topic: String,
        /// The local partition.
        pub partition: u32,
        /// The first offset that is not copied.
        pub position: Offset,
        /// The offsets from there to the last known high watermark of the source; `None` before that
        /// is known.
        pub lag_records: Option<u64>,
        /// For how many milliseconds the oldest record that is not copied may have waited. For a pull
        /// link it also grows while the source is unreachable.
        pub lag_ms: u64,
        /// The offsets that were deleted before they were copied.
        pub missed_count: u64,
        /// The rejected records that the operator has skipped.
        pub skipped_count: u64,
        /// Why the partition does not advance.
        pub problem: Option<LinkProblem>,
    }
}

encoded! {
    /// Why a link does not copy a topic or a partition.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct LinkProblem {
        /// Whether an operator must act. Otherwise it is expected to pass, or needs no action.
        pub needs_operator: bool,
        /// The record that the other cluster rejects, for [`SkipLinkRecord`].
        pub rejected_offset: Option<Offset>,
        /// What happened, and what to do.
        pub message: String,
    }
}

encoded! {
    /// One consumer group of a pull link.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct GroupLinkStatus {
        /// The group id.
        pub group: String,
        /// How many milliseconds ago its offsets were last copied; `None` if this controller never has.
        pub age_ms: Option<u64>,
        /// Why they were not copied at the last attempt.
        pub problem: Option<LinkProblem>,
    }
}

impl LinkProblem {
    /// The entry for [`CommandsState::Subscribed`].
    #[must_use]
    pub fn subscribed(filters: &[String]) -> Self {
        Self::passing(format!("{SUBSCRIBED}{}", filters.join(",")))
    }

    /// A problem that lasts until an operator acts.
    pub fn lasting(message: impl Into<String>) -> Self {
        Self {
            needs_operator: true,
            ..Self::passing(message)
        }
    }

    /// A problem that is expected to pass, or that needs no action.
    pub fn passing(message: impl Into<String>) -> Self {
        Self {
            needs_operator: false,
            rejected_offset: None,
            message: message.into(),
        }
    }
}

/// The end of the failure of a push link whose address leads to another cluster than before.
pub const OTHER_DESTINATION: &str =
    "To accept that, run `highwater apply`, or repeat `highwater link add` with --replace";

impl LinkStatus {
    /// Whether a push link has stopped because its address leads to another cluster, as after a restore there.
    #[must_use]
    pub fn has_other_destination(&self) -> bool {
        let mut failures = self
            .brokers
            .iter()
            .filter_map(|broker| broker.failure.as_ref());
        failures.any(|failure| failure.contains(OTHER_DESTINATION))
    }

    /// Whether the commands of `--down` arrive, so that the other cluster keeps all later ones for the link.
    #[must_use]
    pub fn is_subscribed(&self) -> bool {
        let entry = (
            DOWN.to_owned(),
            LinkProblem::subscribed(self.definition.down()),
        );
        self.brokers
            .iter()
            .any(|it| it.topic_problems.contains(&entry))
    }

    /// The reported partitions. During a leader change, two brokers may report the same one.
    pub fn partitions(&self) -> impl Iterator<Item = &PartitionLinkStatus> {
        self.brokers.iter().flat_map(|broker| &broker.partitions)
    }
}
