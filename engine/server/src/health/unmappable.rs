//! Reports the records that Kafka clients have recently produced, and that no MQTT subscriber can get.

use std::collections::{BTreeMap, BTreeSet};

use super::facts::{Affected, Brokers};
use super::{Report, Status};

const CODE: &str = "mqtt_unmappable_records";

/// An entry for `BrokerHealth::security_digests`, as in [`super::tls`]. The count is a part of the
/// name, because brokers report different values under one name as different settings.
pub(super) fn entry((topic, count): (String, u64)) -> (String, u64) {
    (format!("{CODE} {topic} {count}"), 1)
}

fn parse(name: &str) -> Option<(&str, u64)> {
    let (topic, count) = name.strip_prefix(CODE)?.trim_start().split_once(' ')?;
    Some((topic, count.parse().ok()?))
}

pub(super) fn assess(brokers: &Brokers, report: &mut Report) {
    let mut by_topic: BTreeMap<&str, u128> = BTreeMap::new();
    let mut leaders = BTreeSet::new();
    for (id, health) in brokers {
        for (topic, count) in health.security_digests.iter().filter_map(|it| parse(&it.0)) {
            *by_topic.entry(topic).or_default() += u128::from(count);
            leaders.insert(*id);
        }
    }
    let records = match by_topic.values().sum::<u128>() {
        0 => return,
        1 => "1 record".to_owned(),
        total => format!("{total} records"),
    };
    let mut topics = Affected::default();
    for (topic, count) in by_topic {
        topics.add(Some(topic), || format!("{topic} ({count})"));
    }
    let message = format!(
        "Kafka clients have recently produced {records} that no MQTT subscriber can get. A record \
         needs a value, and a key that maps to its topic (`highwater map test KEY`). The log has an \
         offset and the cause."
    );
    let reason = report.add(Status::Warning, CODE, message);
    reason.set_brokers(&Vec::from_iter(leaders));
    reason.count = Some(topics.count);
    reason.details = topics.first;
}
