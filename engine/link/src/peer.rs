//! The requests between the brokers of this cluster for their links.

use highwater_protocol_admin::links::{
    AddLink, BrokerLinkStatus, PromoteLink, Promotion, SkipLinkRecord,
};
use highwater_protocol_peer::{encoded, message};
use highwater_types::{Link, LinkId, Offset, Site, SiteKey, StoredProgress, TopicIdPartition};

message! {
    /// Asks the controller to store a link.
    key 500, version 1: PutLink {
        /// The operator's request.
        pub request: AddLink,
        /// The id of the cluster at its address, if that was reachable.
        pub remote_cluster_id: Option<String>,
    } -> ();

    /// Asks the controller to remove a link.
    key 501, version 1: DeleteLink(pub LinkId) -> ();

    /// Tells the controller which cluster a link has reached first. The response is a metadata index at
    /// which the outcome is visible.
    key 502, version 1: IdentifyLink {
        /// The link as the sender knows it.
        pub link: Link,
        /// The id that the other cluster reports.
        pub remote_cluster_id: String,
    } -> u64;

    /// Asks the controller to store the progress of partitions that the sender leads. The response is a
    /// metadata index at which the outcome is visible.
    key 503, version 1: StoreLinkProgress {
        /// The link.
        pub link: LinkId,
        /// The partitions.
        pub partitions: Vec<(TopicIdPartition, StoredProgress)>,
    } -> u64;

    /// Requests the status of the links on the receiver.
    key 504, version 1: DescribeLocalLinks {} -> Vec<BrokerLinkStatus>;

    /// [`PromoteLink`], for the controller.
    key 505, version 1: PromoteAtController(pub PromoteLink) -> Promotion;

    /// [`SkipLinkRecord`], for the leader of the partition.
    key 506, version 1: SkipAtLeader(pub SkipLinkRecord) -> ();

    /// [`highwater_protocol_admin::links::SkipLinkRecords`], for the leader of the partition. From level 3 on.
    key 507, version 1: SkipAllAtLeader(pub SkipLinkRecord) -> ();

    /// Asks the controller to store the reports of sites. The response is a metadata index at which the
    /// outcome is visible. From level 3 on.
    key 508, version 1: ChangeSites {
        /// Each site with its report, or with `None` to forget it.
        pub reports: Vec<(SiteKey, Option<Site>)>,
        /// Whether an unknown site is left out.
        pub only_known: bool,
    } -> u64;
}

message! {
    /// Requests the offsets of partitions that a pull link mirrors or would adopt. The response has `None`
    /// where the receiver is not the leader, or does not know the high watermark yet.
    key 510, version 1: DescribeLinkedEnds {
        /// The link.
        pub link: LinkId,
        /// The partitions.
        pub partitions: Vec<TopicIdPartition>,
    } -> Vec<Option<LinkedEnd>>;
}

encoded! {
    /// One partition in the response to [`DescribeLinkedEnds`].
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct LinkedEnd {
        /// The log start offset.
        pub start: Offset,
        /// The high watermark.
        pub committed_end: Offset,
        /// The log end offset.
        pub end: Offset,
        /// Whether the leader has compared its log with the source's, on a connection that still works.
        pub knows_source: bool,
        /// Why it copies nothing until an operator acts.
        pub problem: Option<String>,
    }
}
