//! Which limits of the brokers were reached, and when. Any other rejection is a violation.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_types::MemoryClass;

use super::Run;
use crate::cluster::{Scope, SimBroker};
use crate::exec;

/// The name under which an item needs memory. Its amount does not count.
pub(crate) const MEMORY: &str = "memory.limit";

/// The name under which a broker may evict idle entries. It starts to before memory is full.
pub(crate) const EVICTION: Demand = ("eviction", 1);

/// How long a broker may still apply a setting after it was last observed.
const SETTING_DELAY: Duration = Duration::from_millis(50);

/// More than a request needs, and than state grows between two observations.
const MEMORY_MARGIN: usize = 64 << 10;

/// How long a broker acts on the free memory that another has reported.
const MEMORY_REPORT_AGE: Duration = Duration::from_secs(5);

/// A setting, and the value that it must have to admit an item. A switch that is off counts as 0.
pub(crate) type Demand = (&'static str, u64);

/// The limits of one run.
#[derive(Default)]
pub(crate) struct Limits {
    /// When each value of a setting was last in force on any broker.
    in_force: RefCell<BTreeMap<(&'static str, u64), Duration>>,
    /// The dynamic values that each broker may apply. It keeps the old ones until it has published a change.
    applied: RefCell<BTreeMap<u8, BTreeSet<(&'static str, String)>>>,
    memory_reached_at: Cell<Option<Duration>>,
    /// For each setting, the first rejection that no operator has handled, and the largest demand.
    pub rejections: RefCell<BTreeMap<&'static str, (Duration, u64)>>,
    /// How many requests to join each group were sent. No group has more members.
    pub join_counts: RefCell<BTreeMap<String, u64>>,
    /// Whether the brokers have been restarted without [`Setup::startup_limits`](crate::plan::Setup).
    pub are_lifted: Cell<bool>,
}

impl Run {
    /// Records the limits that are in force now.
    pub(crate) fn observe_limits(&self) {
        let (limits, setup, now) = (&self.limits, &self.setup, exec::now());
        let mut in_force = limits.in_force.borrow_mut();
        let mut record = |key, value: &str| in_force.insert((key, value.parse().unwrap_or(0)), now);
        if !limits.are_lifted.get() {
            for (key, value) in &setup.startup_limits {
                record(*key, value);
                // Some of them only close connections.
                self.faults.note(Scope::Cluster);
            }
        }
        for (node, broker) in self.cluster.brokers() {
            let (state, mut applied) = (broker.metadata().state(), limits.applied.borrow_mut());
            let applied = applied.entry(node.number()).or_default();
            if broker.metadata().published().is_some() {
                applied.clear();
            }
            for key in &setup.dynamic_limits {
                let of_topics = state.topics().filter_map(|it| it.configs.get(*key));
                let default = state.cluster_configs().get(*key).map(|it| it.shown());
                let values = of_topics.map(String::as_str).chain(default);
                applied.extend(values.map(|it| (*key, it.to_owned())));
            }
            for (key, value) in &*applied {
                record(key, value);
            }
            if !setup.fills_memory {
                continue;
            }
            let account = broker.limit_monitor().memory();
            let used =
                account.class_used(MemoryClass::State) + account.class_used(MemoryClass::Buffers);
            let limit = state_bytes_min(&broker, self.plan.brokers);
            if used + MEMORY_MARGIN + limit / 32 >= limit {
                record(EVICTION.0, "0");
            }
            if used + MEMORY_MARGIN >= limit {
                limits.memory_reached_at.set(Some(now));
                self.faults.note(Scope::Cluster);
            }
        }
    }

    /// Whether a limit may have rejected an item with these `demands` at some time from `since` on.
    pub(crate) fn is_limited(&self, since: Duration, demands: &[Demand]) -> bool {
        self.reached_limit(since, demands).is_some()
    }

    /// Like [`Run::is_limited`], for an item that was rejected. The operator learns of it, and timing
    /// checks treat it as a fault.
    pub(crate) fn accept_rejection(&self, since: Duration, demands: &[Demand]) -> bool {
        let Some((key, demand)) = self.reached_limit(since, demands) else {
            return false;
        };
        let mut rejections = self.limits.rejections.borrow_mut();
        let (_, largest) = rejections.entry(key).or_insert((exec::now(), demand));
        *largest = demand.max(*largest);
        self.faults.note(Scope::Cluster);
        self.marks.add(match key {
            MEMORY => "workload.rejected-for-memory",
            _ => "workload.rejected-at-limit",
        });
        true
    }

    fn reached_limit(&self, since: Duration, demands: &[Demand]) -> Option<Demand> {
        self.observe_limits();
        let in_force = self.limits.in_force.borrow();
        demands.iter().copied().find(|(key, demand)| {
            if *key == MEMORY {
                let reached_at = self.limits.memory_reached_at.get();
                return reached_at.is_some_and(|at| since <= at + MEMORY_REPORT_AGE);
            }
            let is_minimum = key.contains(".min.");
            let mut values = in_force.range((*key, 0)..=(*key, u64::MAX));
            values.any(|((_, value), at)| {
                *at + SETTING_DELAY >= since
                    && if is_minimum {
                        demand < value
                    } else {
                        demand > value
                    }
            })
        })
    }
}

/// What state and buffers take before `broker` rejects anything: half of `memory.limit`, or three eighths
/// in a cluster (`docs/operators/limits.md`).
pub(crate) fn state_bytes_min(broker: &SimBroker, broker_count: u8) -> usize {
    let eighths = if broker_count > 1 { 3 } else { 4 };
    broker.limit_monitor().memory().budget().limit / 8 * eighths
}
