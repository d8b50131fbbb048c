//! The wall clocks of the other brokers, so that one wrong clock deletes nothing (ADR 48).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use highwater_metadata::Metadata;
use highwater_runtime::{Lock, Runtime};
use highwater_types::{BrokerId, majority_limit};

/// A clock that differs from the majority's by more is reported. It is far above the error of NTP
/// and the delay of a response.
const DIFFERENCE_MS_MAX: u64 = 60_000;

/// The last reading of each other broker's wall clock, advanced by this broker's monotonic clock.
/// Such an estimate is never ahead of the clock that was read, unless that has stepped back since.
pub struct PeerClocks {
    runtime: Runtime,
    metadata: Metadata,
    started_at: Duration,
    readings: Lock<BTreeMap<BrokerId, Reading>>,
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
    pub(crate) fn new(runtime: &Runtime, metadata: &Metadata) -> Self {
        Self {
            runtime: runtime.clone(),
            metadata: metadata.clone(),
            started_at: runtime.mono(),
            readings: Lock::default(),
        }
    }

    /// Records that a response of `broker` with its clock `wall_ms` has just arrived.
    pub fn observe(&self, broker: BrokerId, wall_ms: i64) {
        let received_at = self.runtime.mono();
        self.readings.lock().insert(
            broker,
            Reading {
                wall_ms,
                received_at,
            },
        );
    }

    /// The time by which data expires for all replicas, in ms since the Unix epoch: this broker's
    /// wall clock, but no later than a majority of the brokers' clocks. A broker that is down counts
    /// with its last reading.
    pub fn deletion_time_ms(&self) -> i64 {
        let (own, others) = (self.runtime.wall_ms(), self.estimates());
        if others.is_empty() {
            return self
                .registered_time_ms()
                .map_or(own, |other| own.min(other));
        }
        own.min(reached_by_majority(others.into_values().chain([own])))
    }

    /// The unfenced brokers, including this one, whose clock differs from the majority's. Of two
    /// brokers that differ, it is both.
    pub fn outliers(&self) -> Vec<BrokerId> {
        let (state, mut clocks) = (self.metadata.state(), self.estimates());
        clocks.retain(|id, _| state.is_unfenced(*id));
        clocks.insert(self.metadata.broker(), self.runtime.wall_ms());
        let lacks_majority = |wall_ms: i64| {
            let near = clocks
                .values()
                .filter(|other| other.abs_diff(wall_ms) <= DIFFERENCE_MS_MAX);
            near.count() <= clocks.len() / 2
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

/// The latest time that a majority of `clocks` has reached.
fn reached_by_majority(clocks: impl Iterator<Item = i64>) -> i64 {
    let Reverse(wall_ms) = majority_limit(clocks.map(Reverse)).expect("there is a clock");
    wall_ms
}
