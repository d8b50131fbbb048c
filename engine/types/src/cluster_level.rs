//! The cluster level: one number that selects all stored and peer formats (ADR 45). Compare Kafka's
//! `metadata.version`, KIP-584 and KIP-778.

use std::fmt;

/// A set of formats and features. A node reads all levels that it supports, and writes only what the
/// level of its cluster allows. The level of a cluster never falls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterLevel(pub u8);

/// The levels in ascending order, each with its first release and what it adds. The table
/// in the upgrade guide is generated from this one.
pub const LEVELS: &[(ClusterLevel, &str, &str)] = &[
    (ClusterLevel::FIRST, "0.2.0", "The first stable formats."),
    (
        ClusterLevel::UPTIME,
        "0.3.0",
        "Time in which the cluster did not run does not count for retention. Default limits keep what MQTT sessions and bridges wait for. Health reports backlogs on every broker, and losses until they are acknowledged. A backup has no partial transactions. A backup has the links. A pull link copies share groups, removes the group offsets that its source has deleted, notices lost tombstones, and delivers no old records as live MQTT messages. A push link copies raised limits. A broker that was fenced stores no publishes of MQTT connections that were replaced meanwhile. A device that begins to log in keeps its session, and a new user replays nothing of a deleted one with that name. The journal takes compressed batches. A link can log in with OAuth. S3 has settings for virtual hosts and SSE-KMS. A push link can bring commands down, and places MQTT messages by mapping rules. A cluster knows its sites. A share group has settings for its backoff. The schema registry accepts changes, and ACLs can name its subjects.",
    ),
];

impl ClusterLevel {
    /// The level of the first release.
    pub const FIRST: Self = Self(2);
    /// The level at which the metadata has the cluster's [`crate::Uptime`].
    pub const UPTIME: Self = Self(3);
    /// The level with the stored state and the requests for known readers (ADR 48).
    pub const KNOWN_READERS: Self = Self(3);
    /// The level with the requests by which a backup ends all partitions between the same commits.
    pub const COMMON_CUT: Self = Self(3);
    /// The level from which the token in the object store is renewed by replacing its object.
    pub const REPLACED_TOKENS: Self = Self(3);
    /// The level with the setting and the requests by which a pull link follows deletions.
    pub const MIRRORED_DELETIONS: Self = Self(3);
    /// The level at which links copy share groups, mark their backlog, notice lost tombstones and changed
    /// limits, and are part of backups.
    pub const WHOLE_COPIES: Self = Self(3);
    /// The level with [`crate::FenceEpoch`]s, and the requests that keep a replaced MQTT connection from
    /// having an effect.
    pub const FENCED_CONNECTIONS: Self = Self(3);
    /// The level at which a client that logs in can continue its anonymous session, and the metadata has
    /// the time at which a deleted user name was used again.
    pub const CHANGED_USERS: Self = Self(3);
    /// The level at which the journal holds a large compressed batch as its producer sent it.
    pub const COMPRESSED_JOURNAL: Self = Self(3);
    /// An MQTT session may store the sequence number of a QoS 2 publish before that arrives.
    pub const RESERVED_PACKET_IDS: Self = Self(3);
    /// The level with links that log in with OAuth or require TLS 1.3, further settings for S3, and
    /// connections without an idle limit.
    pub const OTHER_SYSTEMS: Self = Self(3);
    /// The level at which a push link brings commands down and places MQTT messages by rules, a cluster
    /// knows its sites, and a share group has settings for its backoff.
    pub const SITES: Self = Self(3);
    /// The level at which the schema registry writes, and ACLs can be about its subjects.
    pub const SCHEMAS: Self = Self(3);
    /// The highest level of this release.
    pub const LATEST: Self = LEVELS[LEVELS.len() - 1].0;
    /// The next level, as the tests of rolling upgrades imagine it: it adds one group setting and
    /// one metadata record. A node supports it only with `testing.cluster.level.max`.
    pub const TESTING: Self = Self(Self::LATEST.0 + 1);
}

impl Default for ClusterLevel {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for ClusterLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The levels at which a node can run. Both bounds are inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LevelRange {
    /// The lowest level.
    pub min: ClusterLevel,
    /// The highest level.
    pub max: ClusterLevel,
}

impl LevelRange {
    /// The levels that this release supports.
    pub const RELEASED: Self = Self::up_to(ClusterLevel::LATEST);

    /// The levels from the lowest that this release supports to `max`.
    #[must_use]
    pub const fn up_to(max: ClusterLevel) -> Self {
        Self {
            min: ClusterLevel::FIRST,
            max,
        }
    }

    /// Whether `level` is in the range.
    #[must_use]
    pub fn contains(self, level: ClusterLevel) -> bool {
        (self.min..=self.max).contains(&level)
    }

    /// Checks that `level` is in the range.
    ///
    /// # Errors
    /// [`UnsupportedLevel`]: change nothing. The operator must install another release.
    pub fn check(self, level: ClusterLevel) -> Result<(), UnsupportedLevel> {
        self.contains(level).then_some(()).ok_or(UnsupportedLevel {
            level,
            supported: self,
        })
    }
}

impl fmt::Display for LevelRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.min == self.max {
            return self.min.fmt(f);
        }
        write!(f, "{} to {}", self.min, self.max)
    }
}

/// A cluster or its data has a level that this node does not support.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnsupportedLevel {
    /// The level of the cluster or the data.
    pub level: ClusterLevel,
    /// The levels of this node.
    pub supported: LevelRange,
}

impl fmt::Display for UnsupportedLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { level, supported } = self;
        write!(
            f,
            "the cluster level is {level}, but this release supports only {supported}: "
        )?;
        if *level > supported.max {
            return f.write_str("run a newer release; a finalized upgrade cannot be rolled back");
        }
        f.write_str("no release has written that level")
    }
}

impl std::error::Error for UnsupportedLevel {}

/// The binary that a node runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    /// The version, such as `0.2.0`.
    pub version: String,
    /// The levels at which the node can run.
    pub levels: LevelRange,
}

impl Release {
    /// This release, with support for `levels`.
    #[must_use]
    pub fn current(levels: LevelRange) -> Self {
        let is_testing = levels.max > ClusterLevel::LATEST;
        let suffix = if is_testing { "+testing" } else { "" };
        Self {
            version: format!("{}{suffix}", env!("CARGO_PKG_VERSION")),
            levels,
        }
    }
}
