//! Reports the limits that have recently rejected or delayed clients, and state above its limit.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_broker::Broker;
use highwater_types::{Knob, MemoryClass};

use super::facts::{Brokers, id_list};
use super::{Report, Status};
use crate::peer::BrokerHealth;

/// For how long health shows a limit after it last applied.
const SHOWN_FOR: Knob<Duration> = Knob::new("health.limit.shown.ms", Duration::from_secs(60));

type LimitsOf = fn(&BrokerHealth) -> &[String];

/// Each reason code with its limits, description and remedy.
const REASONS: [(&str, LimitsOf, &str, &str); 2] = [
    (
        "limit_reached",
        |health| &health.reached_limits,
        "Clients were rejected or delayed in the last minute",
        "The log names the user. If that load is expected, raise the limit.",
    ),
    (
        "state_above_limit",
        |health| &health.exceeded_limits,
        "Stored state exceeds its limit",
        "All of it is loaded, but new entries may be rejected. Raise memory.limit, or delete unused state.",
    ),
];

/// [`BrokerHealth::reached_limits`]. They name no user, because anyone may read health.
pub(super) fn reached(broker: &Broker) -> Vec<String> {
    let recent = broker.limit_monitor().recent(SHOWN_FOR.get());
    let reached = recent.into_iter().map(|it| it.resource);
    // A consumer without a session is served all the same.
    let reached = reached.filter(|it| !it.name.starts_with("fetch_session"));
    reached
        .map(|it| format!("{}, limited by {}", it.name, it.limit))
        .collect()
}

/// [`BrokerHealth::exceeded_limits`].
pub(super) fn exceeded(broker: &Broker) -> Vec<String> {
    let memory = broker.limit_monitor().memory();
    let (used, limit) = (memory.class_used(MemoryClass::State), memory.state_limit());
    let largest = memory.largest_state().description();
    let text = || {
        format!(
            "{} MiB where memory.limit allows {} MiB, mostly \"{largest}\"",
            used >> 20,
            limit >> 20
        )
    };
    Vec::from_iter((used > limit).then(text))
}

pub(super) fn assess(brokers: &Brokers, report: &mut Report) {
    for (code, limits_of, what, remedy) in REASONS {
        let mut by_limit: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (id, health) in brokers {
            for limit in limits_of(health) {
                by_limit.entry(limit).or_default().push(*id);
            }
        }
        if by_limit.is_empty() {
            continue;
        }
        let limits = by_limit
            .iter()
            .map(|(limit, ids)| format!(" {limit} (brokers {})", id_list(ids)));
        let message = format!("{what}:{}. {remedy}", Vec::from_iter(limits).join(";"));
        let affected = brokers
            .keys()
            .filter(|id| by_limit.values().any(|it| it.contains(id)));
        report
            .add(Status::Warning, code, message)
            .set_brokers(&Vec::from_iter(affected.copied()));
    }
}
