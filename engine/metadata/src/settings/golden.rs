//! The settings that can be stored at each released level. The accepted values are found by trying
//! them, so a new key, value or bound passes only if it is gated, and a tighter one never does.

use highwater_types::ClusterLevel;

use super::registry::{broker_key, broker_keys, group_key, topic_key};
use super::{Key, Kind, SettingValue, SettingsLimits, Support, Update, group_keys, topic_keys};
use crate::state::{ConfigChange, MetadataRecord, MetadataState};

#[test]
fn a_level_keeps_its_stored_keys_and_their_values() {
    highwater_golden::check("settings", |level| {
        let dynamic = broker_keys().filter(|key| key.update == Update::Dynamic);
        let keys = (topic_keys().map(|key| ("topic", key)))
            .chain(group_keys().map(|key| ("group", key)))
            .chain(dynamic.map(|key| ("broker", key)));
        let lines = keys.filter_map(|(scope, key)| {
            let values = accepted(key, SettingsLimits::default().at_level(level));
            let is_gated = (key.level_of)("") > level;
            assert!(
                is_gated || !values.is_empty(),
                "add valid examples for {}",
                key.name
            );
            (!values.is_empty()).then(|| format!("{scope} {} {values:?}", key.name))
        });
        lines.collect()
    });
}

#[test]
fn the_settings_of_c61bfffa_are_accepted_or_ignored() {
    let limits = SettingsLimits::default().at_level(ClusterLevel::FIRST);
    let mut ignored = Vec::new();
    for line in include_str!("../../../../tests/golden/c61bfffa/settings.txt").lines() {
        let (scope, rest) = line.split_once(' ').expect(line);
        let (name, values) = rest.split_once(' ').expect(line);
        // Every quoted value, and both ends of a range.
        let values = values.split('"').skip(1).step_by(2);
        let mut values = values.flat_map(|value| value.split("..="));
        let key = match scope {
            "topic" => topic_key(name),
            "group" => group_key(name),
            _ => broker_key(name),
        };
        if let Ok(key) = key {
            assert_eq!(key.name, name);
            values.for_each(|value| drop(key.check(value, limits).expect(line)));
        } else {
            assert!(values.all(|value| is_ignored(name, value)), "{line}");
            ignored.push(name);
        }
    }
    // `memory.limit` has replaced these.
    assert_eq!(
        ignored,
        [
            "group.coordinator.max.bytes",
            "group.coordinator.offsets.max.bytes",
            "producer.state.max.entries",
            "transaction.coordinator.max.bytes",
        ]
    );
}

/// Whether a stored value of the broker key `name` is applied without an effect.
fn is_ignored(name: &str, value: &str) -> bool {
    let changes = vec![ConfigChange {
        key: name.to_owned(),
        value: Some(SettingValue::of(name, value.to_owned())),
    }];
    let (mut state, broker) = (MetadataState::default(), None);
    let applied = state.apply(&MetadataRecord::BrokerConfigured { broker, changes });
    applied.is_ok() && state == MetadataState::default()
}

fn accepted(key: &Key, limits: SettingsLimits) -> Vec<String> {
    let examples = match (key.support, key.kind) {
        (Support::Only(only), _) => &[only],
        (_, Kind::Int { min, max } | Kind::Long { min, max }) => {
            let accepts = |value: i128| key.check(&value.to_string(), limits).is_ok();
            let default = key.default.and_then(|default| default.parse().ok());
            let inside = [min, max]
                .into_iter()
                .chain(default)
                .map(i128::from)
                .find(|value| accepts(*value));
            let range = |value| {
                format!(
                    "{}..={}",
                    bound(value, -1 << 64, accepts),
                    bound(value, 1 << 64, accepts)
                )
            };
            return Vec::from_iter(inside.map(range));
        }
        (_, kind) => examples(kind),
    };
    examples
        .iter()
        .filter_map(|value| key.check(value, limits).ok())
        .collect()
}

/// The last accepted number on the way from `inside` to `outside`.
fn bound(mut inside: i128, mut outside: i128, accepts: impl Fn(i128) -> bool) -> i128 {
    while inside.abs_diff(outside) > 1 {
        match inside.midpoint(outside) {
            middle if accepts(middle) => inside = middle,
            middle => outside = middle,
        }
    }
    inside
}

/// Values with all the syntax of `kind`, and some just outside its bounds.
fn examples(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Choice { supported } | Kind::Choices { supported } => supported,
        Kind::OffsetReset => &[
            "earliest",
            "latest",
            "none",
            "by_duration:P1DT2H3M4.5S",
            "by_duration:pt0,5s",
            "by_duration:P1W",
        ],
        Kind::TopicName => &["", "dlq.a-b_C1", "__a", "a b"],
        Kind::Bool => &["true", "false"],
        Kind::GzipLevel => &["-2", "-1", "0", "1", "9", "10"],
        Kind::Double { .. } => &["-0.1", "0", "0.5", "1", "1.1", "1e9"],
        Kind::CleanupPolicy => &["", "delete", "compact", "compact,delete"],
        Kind::ThrottledReplicas => &["", "*", "0:1,2:0"],
        Kind::ConnectionCounts => &["", "10.0.0.1:0,[::1]:5"],
        Kind::Networks => &["", "10.0.0.1,10.1.0.0/16,fd00::/8"],
        Kind::Text | Kind::List | Kind::Password => &["", "a", "a b,c*"],
        Kind::Principals => &["", "User:ann;User:bob"],
        Kind::StoreUrl => &["s3://bucket", "s3://bucket/a/b", "file:///a/b"],
        Kind::HttpUrl => &["http://host:9000", "https://host/path"],
        Kind::MappingRules => &["", "a/+/b/# -> t hash 2 4, c -> u, kafka <- v"],
        Kind::Bridges => &[
            "",
            "a mqtt://h:1 in=# qos=0 version=3.1.1, b mqtt://h both=x%20y qos=1 version=5",
            "a mqtts://[::1] out=t/# local.prefix=l/ remote.prefix=r/ client.id=c user=u \
             password.file=p ca.file=a cert.file=c key.file=k local.user=v keep.alive.seconds=1 \
             max.inflight.messages=65535",
        ],
        _ => &[],
    }
}
