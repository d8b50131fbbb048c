//! The settings that can be stored at each released level. The accepted values are found by trying
//! them, so a new key, value or bound passes only if it is gated, and a tighter one never does.

use super::registry::broker_keys;
use super::{Key, Kind, SettingsLimits, Support, Update, group_keys, topic_keys};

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
