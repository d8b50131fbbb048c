//! The wall clocks of the other brokers, so that one wrong clock deletes nothing (ADR 52).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use highwater_metadata::Metadata;
use highwater_runtime::task::Notify;
use highwater_runtime::{Lock, Runtime};
use highwater_types::{BrokerId, CLOCK_TOLERANCE_MS, UptimePeriod, majority_limit, plant};

/// A broker whose clock was read within this time takes part in the choice of a clock without a majority.
const RECENT: Duration = Duration::from_secs(10);

/// The last reading of each other broker's wall clock, advanced by this broker's monotonic clock.
/// Such an estimate is never ahead of the clock that was read, unless that has stepped back since.
pub struct PeerClocks {
    runtime: Runtime,
    metadata: Metadata,
    started_at: Duration,
    /// The number of nodes in `cluster.nodes`.
    initial_node_count: usize,
    readings: Lock<BTreeMap<BrokerId, Reading>>,
    /// The last time of a majority that this broker has found, or that another has reported.
    last_majority: Lock<Option<Reading>>,
    /// The time since which this process has run without a step of its clock.
    running_since_ms: AtomicI64,
    /// Notified after a reading, and after this broker's clock was set to the agreed time.
    pub changed: Notify,
}

#[derive(Clone, Copy)]
struct Reading {
    wall_ms: i64,
    received_at: Duration,
}

impl Reading {
    fn at(self, now: Duration) -> i64 {
        let elapsed = now.saturating_sub(self.received_at);
        self.wall_ms
            .saturating_add_unsigned(elapsed.as_millis() as u64)
    }
}

impl PeerClocks {
    pub(crate) fn new(runtime: &Runtime, metadata: &Metadata, initial_node_count: usize) -> Self {
        Self {
            runtime: runtime.clone(),
            metadata: metadata.clone(),
            started_at: runtime.mono(),
            initial_node_count,
            readings: Lock::default(),
            last_majority: Lock::default(),
            running_since_ms: runtime.wall_ms().into(),
            changed: Notify::default(),
        }
    }

    /// The time that this process has run since its start or the last step of its clock.
    pub(crate) fn current_uptime(&self) -> UptimePeriod {
        // In this order: after a step forward, the clock is set last.
        let to_ms = self.runtime.wall_ms();
        let from_ms = self.running_since_ms.load(Ordering::SeqCst).min(to_ms);
        UptimePeriod { from_ms, to_ms }
    }

    /// Begins a new period of uptime. Called before the clock is set to `wall_ms`.
    pub(crate) fn restart_uptime(&self, wall_ms: i64) {
        self.running_since_ms.store(wall_ms, Ordering::SeqCst);
    }

    /// The cluster's downtime in ms within the last `uptime_ms` of its uptime.
    pub(crate) fn downtime_ms(&self, uptime_ms: u64) -> u64 {
        let state = self.metadata.state();
        state.uptime().downtime_ms(self.current_uptime(), uptime_ms)
    }

    /// Records that a response of `broker` has just arrived, with its system's clock `wall_ms` and its
    /// [`PeerClocks::last_majority_time_ms`].
    pub fn observe(&self, broker: BrokerId, wall_ms: i64, majority_ms: Option<i64>) {
        let received_at = self.runtime.mono();
        let reading = |wall_ms| Reading {
            wall_ms,
            received_at,
        };
        self.readings.lock().insert(broker, reading(wall_ms));
        if let Some(majority_ms) = majority_ms {
            *self.last_majority.lock() = Some(reading(majority_ms));
        }
        self.changed.notify_all();
    }

    /// The time on which the clocks of a majority of the brokers agree, if this broker has read such
    /// clocks. It is that of its own system if that is among them.
    pub fn majority_time_ms(&self) -> Option<i64> {
        let count = self.clock_count();
        let own = [self.runtime.system_wall_ms()];
        let clocks = Vec::from_iter(own.into_iter().chain(self.estimates().into_values()));
        let has_majority = |wall_ms: &i64| count_near(clocks.iter(), *wall_ms) > count / 2;
        clocks.iter().copied().find(has_majority)
    }

    /// The number of brokers. While the cluster is new and has no topic, that includes the nodes that have
    /// yet to register: the first one is no majority by itself.
    pub fn clock_count(&self) -> usize {
        let state = self.metadata.state();
        match state.topics().next() {
            None => state.brokers().count().max(self.initial_node_count),
            Some(_) => state.brokers().count(),
        }
    }

    /// Like [`PeerClocks::majority_time_ms`], or else the last such time, advanced until now.
    pub fn last_majority_time_ms(&self) -> Option<i64> {
        let (current, received_at) = (self.majority_time_ms(), self.runtime.mono());
        let mut last = self.last_majority.lock();
        *last = current
            .map(|wall_ms| Reading {
                wall_ms,
                received_at,
            })
            .or(*last);
        last.map(|reading| reading.at(received_at))
    }

    /// The time that this broker's timestamps should have.
    ///
    /// Brokers that run together must use the same, or they misjudge the age of each other's records.
    /// If no majority was ever known they take the latest, because a wrong clock is usually behind.
    pub fn agreed_time_ms(&self) -> i64 {
        plant!("own-clock-wins" => return self.runtime.system_wall_ms());
        let (own, now) = (self.runtime.system_wall_ms(), self.runtime.mono());
        let latest_other = {
            let readings = self.readings.lock();
            let recent = readings
                .values()
                .filter(|reading| now < reading.received_at + RECENT);
            recent.map(|reading| reading.at(now)).max()
        };
        match latest_other {
            Some(other) => self.last_majority_time_ms().unwrap_or(own.max(other)),
            None => self.majority_time_ms().unwrap_or(own),
        }
    }

    /// What the clock that made a record's `timestamp` would show now, for its deadline.
    pub fn time_for(&self, timestamp: i64) -> i64 {
        self.metadata
            .state()
            .clock_history()
            .time_for(timestamp, self.runtime.wall_ms())
    }

    /// The time by which data expires for all replicas, in ms since the Unix epoch: this broker's
    /// wall clock, but no later than a majority of the brokers' clocks. A broker that is down counts
    /// with its last reading.
    pub fn deletion_time_ms(&self) -> i64 {
        plant!("retention-trusts-own-clock" => return self.runtime.system_wall_ms());
        let (own, others) = (self.runtime.wall_ms(), self.estimates());
        if others.is_empty() {
            return self
                .registered_time_ms()
                .map_or(own, |other| own.min(other));
        }
        own.min(reached_by_majority(
            others.into_values().chain([self.runtime.system_wall_ms()]),
        ))
    }

    /// The unfenced brokers, including this one, whose clock differs from the majority's. Of two
    /// brokers that differ and know no third clock, it is both.
    pub fn outliers(&self) -> Vec<BrokerId> {
        let (state, mut clocks) = (self.metadata.state(), self.estimates());
        clocks.retain(|id, _| state.is_unfenced(*id));
        clocks.insert(self.metadata.broker(), self.runtime.system_wall_ms());
        let majority_ms = self.majority_time_ms();
        let lacks_majority = |wall_ms: i64| match majority_ms {
            Some(majority_ms) => majority_ms.abs_diff(wall_ms) > CLOCK_TOLERANCE_MS,
            None => count_near(clocks.values(), wall_ms) <= clocks.len() / 2,
        };
        let outliers = clocks
            .iter()
            .filter(|(_, wall_ms)| lacks_majority(**wall_ms));
        outliers.map(|(id, _)| *id).collect()
    }

    /// The clocks of the registered brokers that this process has read.
    fn estimates(&self) -> BTreeMap<BrokerId, i64> {
        let (state, now) = (self.metadata.state(), self.runtime.mono());
        let mut readings = self.readings.lock();
        readings.retain(|id, _| state.broker(*id).is_some());
        readings
            .iter()
            .map(|(id, reading)| (*id, reading.at(now)))
            .collect()
    }

    /// The latest time that the registration of another broker proves; `None` without one. It may
    /// lag by that broker's uptime, which only delays deletions until it responds.
    fn registered_time_ms(&self) -> Option<i64> {
        let (state, me) = (self.metadata.state(), self.metadata.broker());
        let others = state.brokers().filter(|broker| broker.id != me);
        let (id, wall_ms) = others
            .filter_map(|broker| Some((broker.id, state.deletion_inputs(broker.id)?.wall_ms)))
            .max_by_key(|(_, wall_ms)| *wall_ms)?;
        // An unfenced broker may have registered after this process started.
        let received_at = if state.is_unfenced(id) {
            self.runtime.mono()
        } else {
            self.started_at
        };
        Some(
            Reading {
                wall_ms,
                received_at,
            }
            .at(self.runtime.mono()),
        )
    }
}

/// The number of `clocks` that show about `wall_ms`.
fn count_near<'a>(clocks: impl Iterator<Item = &'a i64>, wall_ms: i64) -> usize {
    clocks
        .filter(|other| other.abs_diff(wall_ms) <= CLOCK_TOLERANCE_MS)
        .count()
}

/// The latest time that a majority of `clocks` has reached.
fn reached_by_majority(clocks: impl Iterator<Item = i64>) -> i64 {
    let Reverse(wall_ms) = majority_limit(clocks.map(Reverse)).expect("there is a clock");
    wall_ms
}
