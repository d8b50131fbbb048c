//! The settings of quotas, connection limits and replication throttles, and their typed views.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use highwater_types::BrokerId;

use super::error::{BadValue, SettingError};
use super::key::{Key, int, key, long};
use super::kind::{Kind, items};
use super::layers::Layers;
use super::statics::Configs;

const PER_IP: &str = "max.connections.per.ip";
const PER_IP_OVERRIDES: &str = "max.connections.per.ip.overrides";

/// The topic keys, sorted by name.
pub(super) static TOPIC: &[Key] = &[
    key(
        "follower.replication.throttled.replicas",
        Kind::ThrottledReplicas,
        Some(""),
        "The replicas that `follower.replication.throttled.rate` applies to while they are outside the ISR.",
    ),
    key(
        "leader.replication.throttled.replicas",
        Kind::ThrottledReplicas,
        Some(""),
        "The replicas that `leader.replication.throttled.rate` applies to while they are the leader.",
    ),
];

/// The broker keys, sorted by name.
pub(super) static BROKER: &[Key] = &[
    key(
        "follower.replication.throttled.rate",
        long(0),
        None,
        "The bytes per second that this broker fetches for its replicas that are outside the ISR and listed in `follower.replication.throttled.replicas`. Unlimited if unset.",
    ),
    key(
        "leader.replication.throttled.rate",
        long(0),
        None,
        "The bytes per second that this broker sends to followers outside the ISR, from its replicas that are listed in `leader.replication.throttled.replicas`. Unlimited if unset.",
    ),
    key(
        PER_IP,
        int(0),
        Some("2147483647"),
        "The maximum number of client connections from one IP address, over all listeners. Further connections are closed immediately. With 0, only the addresses in `max.connections.per.ip.overrides` can connect.",
    ),
    key(
        PER_IP_OVERRIDES,
        Kind::ConnectionCounts,
        Some(""),
        "Replaces `max.connections.per.ip` for these addresses. Host names are not accepted.",
    ),
    key(
        "quota.state.min.bytes.per.second",
        long(0),
        Some("65536"),
        "A client's `producer_byte_rate` quota also limits how fast it may write state: sessions, groups, offsets and transactions. This is the lowest rate for state, however small the quota is. Specific to Highwater.",
    )
    .at_start(),
    key(
        "quota.window.num",
        int(1),
        Some("11"),
        "Sets the burst that a quota allows. A client that was idle may use the quota of this many windows, minus one, at once. With the defaults, that is the quota of 10 seconds. The burst is at least one window.",
    )
    .at_start(),
    key(
        "quota.window.size.seconds",
        int(1),
        Some("1"),
        "The length of the windows that `quota.window.num` counts.",
    )
    .at_start(),
];

/// A broker's settings for quotas, connection limits and replication throttles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaSettings {
    /// For how long unused quota accumulates: `quota.window.num` less one, times
    /// `quota.window.size.seconds`. At least one second.
    pub burst: Duration,
    /// `quota.state.min.bytes.per.second`.
    pub state_rate_min: u64,
    /// `leader.replication.throttled.rate`, in bytes per second.
    pub leader_rate: Option<u64>,
    /// `follower.replication.throttled.rate`, in bytes per second.
    pub follower_rate: Option<u64>,
    connections_per_ip_max: u32,
    connections_per_ip_overrides: BTreeMap<IpAddr, u32>,
    /// The overrides that the broker was started with, even if a dynamic value replaces them.
    static_overrides: BTreeMap<IpAddr, u32>,
}

impl QuotaSettings {
    /// How many connections `ip` may have open. Dynamic values cannot lower a static override to
    /// 0, so an operator who is locked out can get back in with a restart.
    #[must_use]
    pub fn connections_max(&self, ip: IpAddr) -> u32 {
        let ip = ip.to_canonical();
        let own = self.connections_per_ip_overrides.get(&ip);
        match own.copied().unwrap_or(self.connections_per_ip_max) {
            0 => self.static_overrides.get(&ip).copied().unwrap_or(0),
            max => max,
        }
    }
}

/// The value of `leader.replication.throttled.replicas` or its follower counterpart. Source:
/// KIP-73.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ThrottledReplicas {
    /// `*`.
    All,
    /// Pairs of a partition and a broker; may be empty.
    Listed(Arc<BTreeSet<(u32, BrokerId)>>),
}

impl ThrottledReplicas {
    /// Whether the replica of `partition` on `broker` is throttled.
    #[must_use]
    pub fn contains(&self, partition: u32, broker: BrokerId) -> bool {
        match self {
            Self::All => true,
            Self::Listed(replicas) => replicas.contains(&(partition, broker)),
        }
    }

    pub(super) fn parse(list: &str) -> Result<Self, BadValue> {
        if items(list).eq(["*"]) {
            return Ok(Self::All);
        }
        let replicas = items(list).map(|item| {
            let (partition, broker) = item.split_once(':')?;
            Some((partition.parse().ok()?, BrokerId(broker.parse().ok()?)))
        });
        let replicas = replicas.collect::<Option<_>>();
        let expected = "`*` or a list of PARTITION:BROKER, such as 0:1,0:2";
        let replicas = replicas.ok_or(BadValue::Syntax { expected })?;
        Ok(Self::Listed(Arc::new(replicas)))
    }
}

/// Parses `max.connections.per.ip.overrides`. An IPv6 address may be in brackets.
pub(super) fn parse_connection_counts(list: &str) -> Result<BTreeMap<IpAddr, u32>, BadValue> {
    let counts = items(list).map(|item| {
        let (ip, count) = item.rsplit_once(':')?;
        let ip: IpAddr = ip.trim().trim_matches(['[', ']']).parse().ok()?;
        Some((ip.to_canonical(), count.trim().parse().ok()?))
    });
    let expected = "a list of IP:COUNT, such as 10.0.0.7:200,[::1]:50";
    let counts = counts.collect::<Option<_>>();
    counts.ok_or(BadValue::Syntax { expected })
}

impl Layers<'_> {
    pub(super) fn quota_settings(&self) -> QuotaSettings {
        let count = |name| self.number(name).unsigned_abs();
        let optional = |name| self.broker_value(name).map(|_| count(name));
        let windows = (count("quota.window.num") - 1).max(1);
        let overrides = self.broker_value(PER_IP_OVERRIDES);
        let counts = |list: &str| {
            parse_connection_counts(list).expect("values are checked when they are set")
        };
        QuotaSettings {
            burst: Duration::from_secs(windows * count("quota.window.size.seconds")),
            state_rate_min: count("quota.state.min.bytes.per.second"),
            leader_rate: optional("leader.replication.throttled.rate"),
            follower_rate: optional("follower.replication.throttled.rate"),
            connections_per_ip_max: count(PER_IP) as u32,
            connections_per_ip_overrides: counts(&overrides.expect("it has a default").value),
            static_overrides: counts(self.statics.value(PER_IP_OVERRIDES).unwrap_or_default()),
        }
    }

    pub(super) fn throttled_replicas(
        &self,
        name: &'static str,
        overrides: &Configs,
    ) -> ThrottledReplicas {
        ThrottledReplicas::parse(&self.topic_value(name, overrides).value)
            .expect("values are checked when they are set")
    }

    /// Rejects connection limits that admit no client, not even one to undo them.
    pub(super) fn find_lockout(&self) -> Option<SettingError> {
        let settings = self.quota_settings();
        let mut overrides = settings.connections_per_ip_overrides.values();
        let is_locked = settings.connections_per_ip_max == 0 && overrides.all(|max| *max == 0);
        let why = "no client could connect; list some in max.connections.per.ip.overrides";
        is_locked.then(|| SettingError::BadValue {
            key: PER_IP,
            value: "0".to_owned(),
            why: BadValue::Unsupported { why },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::{SettingsLimits, StaticSettings};
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> Option<QuotaSettings> {
        let statics = StaticSettings::parse(pairs.iter().copied(), SettingsLimits::default());
        Some(Layers::of_statics(&statics.ok()?).quota_settings())
    }

    #[test]
    fn an_override_replaces_the_limit_of_its_address() {
        let overrides = "10.0.0.1:5, [::1]:6,fe80::2:0";
        let settings = settings(&[(PER_IP, "2"), (PER_IP_OVERRIDES, overrides)]).unwrap();
        let limits = ["::ffff:10.0.0.1", "::1", "fe80::2", "10.0.0.2"]
            .map(|ip| settings.connections_max(ip.parse().unwrap()));
        assert_eq!(limits, [5, 6, 0, 2]);
    }

    #[test]
    fn a_limit_of_zero_needs_an_override() {
        let with = |overrides| settings(&[(PER_IP, "0"), (PER_IP_OVERRIDES, overrides)]);
        assert!(with("10.0.0.1:1").is_some());
        assert_eq!([with(""), with("10.0.0.1:0")], [None, None]);
    }

    #[test]
    fn malformed_lists_are_rejected() {
        for list in ["localhost:5", "10.0.0.1", "10.0.0.1:-1"] {
            assert!(parse_connection_counts(list).is_err(), "{list}");
        }
        for list in ["0", "0:x", "*,0:1", "-1:1", "0:1:2"] {
            assert!(ThrottledReplicas::parse(list).is_err(), "{list}");
        }
    }

    #[test]
    fn throttled_replicas_are_pairs_of_partition_and_broker() {
        let contains = |list| {
            ThrottledReplicas::parse(list)
                .unwrap()
                .contains(0, BrokerId(2))
        };
        let lists = ["*", "1:1, 0:2", "2:0", ""];
        assert_eq!(lists.map(contains), [true, true, false, false]);
    }
}
