//! When faults affected each broker and session, as `watch/faults.rs` records it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::Connection;
use crate::history::RECOVERY_TIME;

static NONE: Disturbances = Disturbances(Vec::new());

/// How long after a fault a session coordinator may still be unavailable.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The faults of a run, by what they affect.
#[derive(Debug, Default)]
pub struct Faults {
    /// By broker.
    pub brokers: BTreeMap<u8, Disturbances>,
    /// By client id, and by the broker of its connection.
    pub sessions: BTreeMap<String, BTreeMap<u8, Disturbances>>,
    /// Of the brokers that commit MQTT messages.
    pub message_replicas: Disturbances,
    /// For a CONNECT, which waits for its takeover on every broker.
    pub any_broker: Disturbances,
}

impl Faults {
    /// The faults of the broker `node`.
    pub fn of_broker(&self, node: u8) -> &Disturbances {
        self.brokers.get(&node).unwrap_or(&NONE)
    }

    /// The faults of the brokers that `connection` depends on.
    pub fn of(&self, connection: &Connection) -> &Disturbances {
        match connection
            .accepted
            .and(self.sessions.get(&connection.client_id))
        {
            Some(by_broker) => by_broker.get(&connection.node).unwrap_or(&NONE),
            None => &self.any_broker,
        }
    }

    /// Whether a fault in `time` may have delayed a takeover between two connections.
    pub fn may_separate(
        &self,
        one: &Connection,
        other: &Connection,
        time: Range<Duration>,
    ) -> bool {
        self.of(one).may_affect(time.clone()) || self.of(other).may_affect(time)
    }
}

/// Disjoint intervals in ascending order.
#[derive(Debug, Default)]
pub struct Disturbances(Vec<Range<Duration>>);

impl Disturbances {
    /// Records that faults were active during `time`. No interval may start before an earlier one.
    pub fn record(&mut self, time: Range<Duration>) {
        match self.0.last_mut() {
            Some(last) if time.start <= last.end => last.end = last.end.max(time.end),
            _ => self.0.push(time),
        }
    }

    /// Whether no fault was active during `time` or shortly before it.
    pub fn is_undisturbed(&self, time: Range<Duration>) -> bool {
        self.is_free(time.start.saturating_sub(SETTLE_TIME)..time.end)
    }

    /// Whether a fault was active during `time` or within [`RECOVERY_TIME`] before it.
    pub fn may_affect(&self, time: Range<Duration>) -> bool {
        !self.is_free(time.start.saturating_sub(RECOVERY_TIME)..time.end)
    }

    /// Whether at some moment of `time` no fault had been active for `length`.
    pub fn has_pause(&self, time: Range<Duration>, length: Duration) -> bool {
        let after =
            |one: &Range<Duration>| one.end.saturating_add(length + Duration::from_nanos(1));
        let moments = self.0.iter().map(after).chain([time.start]);
        let mut moments = moments.filter(|moment| time.contains(moment));
        moments.any(|moment| self.is_free(moment.saturating_sub(length)..moment))
    }

    /// The earliest time by which `length` has passed after `from` without a disturbance here or in
    /// `other`. The cluster may take `recovery` after each disturbance.
    pub fn undisturbed_for(
        &self,
        other: &Self,
        from: Duration,
        length: Duration,
        recovery: Duration,
    ) -> Duration {
        let mut all: Vec<_> = self.0.iter().chain(&other.0).collect();
        all.sort_by_key(|one| one.start);
        let start = all.iter().fold(from, |start, one| {
            if one.start <= start.saturating_add(length)
                && from <= one.end.saturating_add(SETTLE_TIME)
            {
                start.max(one.end.saturating_add(recovery))
            } else {
                start
            }
        });
        start.saturating_add(length)
    }

    fn is_free(&self, time: Range<Duration>) -> bool {
        let mut all = self.0.iter();
        all.all(|one| one.end < time.start || time.end < one.start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_counts_only_once_it_has_lasted_long_enough() {
        let (mut disturbances, at) = (Disturbances::default(), Duration::from_secs);
        for time in [at(1)..at(2), at(2)..at(3), at(6)..at(7)] {
            disturbances.record(time);
        }
        assert!(disturbances.has_pause(at(2)..at(8), at(2)));
        assert!(!disturbances.has_pause(at(2)..at(10), at(4)));
        assert!(disturbances.has_pause(at(2)..at(12), at(4)));
    }
}
