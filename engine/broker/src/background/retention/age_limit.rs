//! Decides which segments and chunks exceed `retention.ms` (ADR 52).

use std::sync::Arc;

use highwater_log::SegmentInfo;
use highwater_types::{ClockHistory, Offset, Uptime, UptimePeriod, plant};

/// Who makes the timestamps of a topic's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimestampSource {
    /// They are compared with the clock, as in Kafka. Only transaction markers come from a broker.
    Producers,
    /// They age by the time that passes, whatever the clocks show.
    Brokers,
}

/// `retention.ms` of one log, at one time.
#[derive(Clone, Debug)]
pub(crate) struct AgeLimit {
    pub(crate) retention_ms: u64,
    /// `segment.ms`, which bounds the time between the records of a chunk.
    pub(crate) segment_ms: u64,
    /// The time that a majority of the brokers' clocks has reached.
    pub(crate) now_ms: i64,
    /// This broker's clock, whose steps are in `clocks`.
    pub(crate) own_ms: i64,
    pub(crate) source: TimestampSource,
    pub(crate) clocks: Arc<ClockHistory>,
    /// When the cluster has run, and since when this broker has.
    pub(crate) uptime: Arc<Uptime>,
    pub(crate) current: UptimePeriod,
}

impl AgeLimit {
    /// Returns whether the records below an offset of `segments` are expired, given their largest
    /// timestamp.
    pub(crate) fn for_segments(
        &self,
        segments: &[SegmentInfo],
    ) -> impl Fn(Offset, i64) -> bool + use<> {
        let (limit, is_old) = (self.clone(), self.by_clock(segments));
        move |end, max_timestamp| {
            is_old(end, max_timestamp) && limit.remaining_ms(max_timestamp).is_none()
        }
    }

    /// For how many ms more the cluster must run until a record with `timestamp` may be deleted.
    pub(crate) fn remaining_ms(&self, timestamp: i64) -> Option<u64> {
        plant!("retention-counts-downtime" => return None);
        plant!("retention-trusts-own-clock" => return None);
        // A timestamp in the future is from a clock that was ahead.
        let age_ms = self.clocks.age_ms(timestamp, self.own_ms);
        let made_ms = if timestamp > self.own_ms {
            self.own_ms.saturating_sub(age_ms)
        } else {
            timestamp
        };
        let uptime_ms = self.uptime.since_ms(self.current, made_ms);
        self.retention_ms.checked_sub(uptime_ms)
    }

    /// Like [`AgeLimit::for_segments`], but downtime counts.
    pub(crate) fn by_clock(
        &self,
        segments: &[SegmentInfo],
    ) -> impl Fn(Offset, i64) -> bool + use<> {
        // After a step, the largest timestamp need not be that of the newest record. But every record
        // is older than the segments that follow it.
        let old = segments
            .iter()
            .rfind(|segment| self.exceeds(segment.created_ms, self.retention_ms));
        let old_end = old.map_or(Offset::ZERO, |segment| segment.start);
        let (limit, lowest) = (self.clone(), self.lowest_kept_timestamp());
        move |end, max_timestamp| {
            let is_old = || {
                max_timestamp < limit.now_ms.saturating_sub_unsigned(limit.retention_ms)
                    || max_timestamp > limit.now_ms
                        && limit.exceeds(max_timestamp, limit.retention_ms)
            };
            max_timestamp < lowest || end <= old_end && is_old()
        }
    }

    /// Whether a chunk with this largest timestamp is expired. A tier does not store when its segments
    /// were created.
    pub(crate) fn is_chunk_expired(&self, max_timestamp: i64) -> bool {
        self.is_chunk_old(max_timestamp) && self.remaining_ms(max_timestamp).is_none()
    }

    /// Like [`AgeLimit::is_chunk_expired`], but downtime counts.
    pub(crate) fn is_chunk_old(&self, max_timestamp: i64) -> bool {
        max_timestamp < self.lowest_kept_timestamp()
            || self.exceeds(
                max_timestamp,
                self.retention_ms.saturating_add(self.segment_ms),
            )
    }

    /// No record that must be kept has a lower timestamp.
    fn lowest_kept_timestamp(&self) -> i64 {
        match self.source {
            TimestampSource::Producers => self.now_ms.saturating_sub_unsigned(self.retention_ms),
            TimestampSource::Brokers => {
                self.clocks.lowest_timestamp(self.retention_ms, self.now_ms)
            }
        }
    }

    /// Whether more than `age_ms` has passed since a broker made `timestamp`.
    ///
    /// Both times must agree on that. If one broker has set its clock back by three hours, and `now_ms`
    /// comes from a clock that is one hour behind, two hours would otherwise seem to have passed.
    fn exceeds(&self, timestamp: i64, age_ms: u64) -> bool {
        [self.now_ms, self.own_ms].into_iter().all(|now_ms| {
            u64::try_from(self.clocks.age_ms(timestamp, now_ms))
                .is_ok_and(|actual_ms| actual_ms > age_ms)
        })
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::{BrokerId, ClockStep};

    use super::TimestampSource::{Brokers, Producers};
    use super::*;

    const DAY: i64 = 86_400_000;

    /// A limit of a week. All times are in days.
    fn limit(source: TimestampSource, steps: &[(i64, i64)], now: i64) -> AgeLimit {
        let mut clocks = ClockHistory::default();
        for (from, to) in steps {
            clocks.add(
                BrokerId(1),
                ClockStep {
                    from_ms: from * DAY,
                    to_ms: to * DAY,
                },
            );
        }
        AgeLimit {
            retention_ms: 7 * DAY as u64,
            segment_ms: 7 * DAY as u64,
            now_ms: now * DAY,
            own_ms: now * DAY,
            source,
            clocks: Arc::new(clocks),
            uptime: Arc::default(),
            current: UptimePeriod::at(now * DAY),
        }
    }

    /// Whether a segment with the largest timestamp `newest` has expired, if it was sealed at `sealed`.
    fn is_expired(limit: &AgeLimit, newest: i64, sealed: i64) -> bool {
        let next = SegmentInfo {
            start: Offset(1),
            created_ms: sealed * DAY,
            ..SegmentInfo::default()
        };
        limit.for_segments(&[next])(Offset(1), newest * DAY)
    }

    #[test]
    fn a_step_forward_expires_only_the_timestamps_of_producers() {
        let expired = |source, now| is_expired(&limit(source, &[(100, 110)], now), 100, 100);
        assert!(expired(Producers, 110));
        assert_eq!(
            [110, 117, 118].map(|now| expired(Brokers, now)),
            [false, false, true]
        );
    }

    #[test]
    fn downtime_expires_no_segment_and_no_chunk() {
        for source in [Producers, Brokers] {
            let expired = |now| {
                let mut limit = limit(source, &[], now);
                // Stopped from day 102 to day 500.
                Arc::make_mut(&mut limit.uptime).add(UptimePeriod::at(102 * DAY));
                limit.current.from_ms = 500 * DAY;
                [
                    is_expired(&limit, 100, 100),
                    limit.is_chunk_expired(100 * DAY),
                ]
            };
            assert_eq!([500, 505].map(expired), [[false; 2]; 2]);
            assert_eq!(expired(506), [true; 2]);
        }
    }

    #[test]
    fn a_timestamp_from_a_clock_that_was_ahead_expires_but_that_of_a_producer_does_not() {
        let glitch = [(100, 1_200), (1_200, 100)];
        for source in [Producers, Brokers] {
            let expired = |newest, now| is_expired(&limit(source, &glitch, now), newest, 103);
            assert_eq!([expired(1_200, 110), expired(1_200, 111)], [false, true]);
            assert!(!expired(500, 300));
        }
        let chunk = |now| limit(Brokers, &glitch, now).is_chunk_expired(1_200 * DAY);
        assert_eq!([114, 115].map(chunk), [false, true]);
    }

    #[test]
    fn clocks_that_are_behind_by_different_amounts_expire_nothing() {
        for source in [Producers, Brokers] {
            // Another broker has followed its clock back to day 50, and a third clock shows day 80.
            let limit = AgeLimit {
                own_ms: 101 * DAY,
                current: UptimePeriod::at(101 * DAY),
                ..limit(source, &[(100, 50)], 80)
            };
            assert!(!is_expired(&limit, 99, 99));
            assert!(!limit.is_chunk_expired(99 * DAY));
        }
    }

    #[test]
    fn a_gateway_that_starts_daily_in_1970_keeps_a_week_after_each_roll() {
        let days = (20_000..20_020).flat_map(|day| [(day, 0), (0, day)]);
        let limit = limit(Brokers, &Vec::from_iter(days), 20_019);
        assert!(
            !is_expired(&limit, 20_005, 20_013),
            "later records may have lower timestamps"
        );
        assert!(is_expired(&limit, 20_005, 20_011));
        assert!(is_expired(&limit, 0, 20_011));
    }
}
