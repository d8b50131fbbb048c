//! The view of the cluster's metadata that a request carries to its group.

use std::fmt;
use std::sync::Arc;

use highwater_types::TopicId;

/// An immutable snapshot of the cluster's metadata, for one request. The coordinator does not keep
/// it. A heartbeat that changes nothing reads only the version and the settings.
pub trait Metadata: Send + Sync {
    /// Returns a number that increases whenever a topic, a partition count or an ACL changes. It
    /// may also increase for other reasons.
    fn version(&self) -> u64;

    /// Returns the id and the partition count of the topic `name`.
    fn topic(&self, name: &str) -> Option<(TopicId, u32)>;

    /// Calls `visit` with the name of every topic, in a deterministic order.
    fn for_each_topic(&self, visit: &mut dyn FnMut(&str));

    /// Whether the sender of the request may DESCRIBE the topic `name`.
    fn may_describe(&self, name: &str) -> bool;

    /// Returns the settings of `group`.
    fn group_settings(&self, group: &str) -> GroupSettings;

    /// Returns the settings of `group` as a share group.
    fn share_settings(&self, group: &str) -> ShareSettings;
}

/// A shared [`Metadata`] snapshot.
pub type MetadataHandle = Arc<dyn Metadata>;

impl fmt::Debug for dyn Metadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Metadata({})", self.version())
    }
}

/// The settings of one group. `None` selects the default in [`crate::groups::ConsumerConfig`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupSettings {
    /// `consumer.session.timeout.ms`.
    pub session_timeout_ms: Option<u32>,
    /// `consumer.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: Option<u32>,
}

/// The settings of one share group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareSettings {
    /// `share.session.timeout.ms`.
    pub session_timeout_ms: u32,
    /// `share.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: u32,
    /// The minimum time between two target assignments (`share.assignment.interval.ms`).
    pub assignment_interval_ms: u32,
}
