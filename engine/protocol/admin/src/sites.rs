//! The requests between a site and the Highwater to which it pushes, and those with which an operator
//! sees the sites. All are from cluster level 3 on.

use highwater_protocol_peer::{encoded, message};
use highwater_types::{LinkId, RoutingEpoch, Site, SiteKey, SiteReport, TopicId};

/// A tagged field of a partition in Produce: the [`RoutingEpoch`] by which a link has placed the batch,
/// as a `u32`. In any other epoch, a new batch gets [`MISPLACED`].
pub const ROUTING_EPOCH_TAG: i32 = 0x485a;

/// The message of FENCED_LEADER_EPOCH for a batch with an old [`ROUTING_EPOCH_TAG`].
pub const MISPLACED: &str = "the mapping rules or their partitions are changing, or have changed";

message! {
    /// Asks where MQTT messages are stored, and creates the missing topics of the rules as a publish does.
    key 480, version 1: DescribeRouting {
        /// Further topics, each of which the response has if it stores MQTT messages or is missing.
        pub topics: Vec<String>,
    } -> Routing;

    /// Tells the cluster the state of a link to it.
    key 481, version 1: ReportSite {
        /// The link.
        pub link: LinkId,
        /// `None` if the link was removed.
        pub report: Option<SiteReport>,
    } -> ();

    /// Makes this connection an MQTT connection with the same login, from the end of the response on.
    key 482, version 1: SwitchToMqtt {} -> ();

    /// Requests the sites, sorted by user.
    key 483, version 1: DescribeSites {} -> Vec<SiteStatus>;

    /// Forgets a site, and drops the commands that wait for it. It returns with its next report.
    key 484, version 1: ForgetSite(pub SiteKey) -> ();

    /// A [`ReportSite`] with what its connection tells. A broker sends it only to itself.
    key 485, version 1: RecordSite {
        /// The sender's user and link.
        pub key: SiteKey,
        /// The sender's IP address.
        pub address: String,
        /// As in [`ReportSite`].
        pub report: Option<SiteReport>,
    } -> ();

    /// Counts the commands for these sites. The response omits those that have no session. A broker sends
    /// it only to itself.
    key 486, version 1: CountCommands(pub Vec<SiteKey>) -> Vec<(SiteKey, CommandBacklog)>;
}

encoded! {
    /// The response to [`DescribeRouting`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Routing {
        /// The epoch of `rules` and `targets`.
        pub epoch: RoutingEpoch,
        /// In the syntax of `mqtt.mapping.rules`.
        pub rules: String,
        /// The topics in which the rules store messages, each with the number of partitions over which
        /// names are hashed. That is 0 if the topic could not be created.
        pub targets: Vec<(String, u32)>,
        /// Those that exist, and the requested topics that have ever stored MQTT messages.
        pub topics: Vec<RoutedTopic>,
        /// Those of them and of the requested topics that do not exist.
        pub missing: Vec<String>,
    }
}

encoded! {
    /// What Metadata says about a topic, for a user who may only have rights on MQTT topics.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct RoutedTopic {
        /// The name.
        pub name: String,
        /// The id.
        pub id: TopicId,
        /// By partition.
        pub leaders: Vec<Option<highwater_types::BrokerId>>,
    }
}

encoded! {
    /// One site in the response to [`DescribeSites`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SiteStatus {
        /// Its user and link.
        pub key: SiteKey,
        /// Its last report.
        pub site: Site,
        /// The time of the responding broker, in ms since the Unix epoch.
        pub now_ms: i64,
        /// `None` if it takes no commands, or if they could not be counted.
        pub commands: Option<CommandBacklog>,
    }
}

encoded! {
    /// The commands that a site has not stored yet.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct CommandBacklog {
        /// Their number.
        pub count: u64,
        /// If false, `count` is a lower bound.
        pub is_exact: bool,
    }
}

impl SiteStatus {
    /// `silent`, `blocked` or `running`.
    #[must_use]
    pub fn state(&self) -> &'static str {
        match (
            self.site.is_silent(self.now_ms),
            self.site.report.is_blocked,
        ) {
            (true, _) => "silent",
            (false, true) => "blocked",
            (false, false) => "running",
        }
    }
}
