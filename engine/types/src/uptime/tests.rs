//! All times are in hours.

use super::*;

const HOUR: i64 = 3_600_000;

fn period((from, to): (i64, i64)) -> UptimePeriod {
    UptimePeriod {
        from_ms: from * HOUR,
        to_ms: to * HOUR,
    }
}

fn uptime(periods: impl IntoIterator<Item = (i64, i64)>) -> Uptime {
    let mut uptime = Uptime::default();
    for bounds in periods {
        uptime.add(period(bounds));
    }
    uptime
}

fn age(uptime: &Uptime, current: (i64, i64), made: i64) -> i64 {
    uptime.since_ms(period(current), made * HOUR) as i64 / HOUR
}

#[test]
fn overlapping_periods_are_joined_in_any_order() {
    let joined = uptime([(20, 30), (0, 5), (40, 41), (3, 10), (10, 12), (25, 26)]);
    assert_eq!(joined.periods(), [(0, 12), (20, 30), (40, 41)].map(period));
    assert_eq!(uptime([(1, 2), (4, 5), (0, 9)]), uptime([(0, 9)]));
}

#[test]
fn only_uptime_and_the_time_before_the_first_period_count() {
    let uptime = uptime([(10, 20), (100, 105)]);
    let ages = [0, 15, 50, 102, 150, 201, 300].map(|made| age(&uptime, (200, 203), made));
    assert_eq!(ages, [28, 13, 8, 6, 3, 2, 0]);
}

#[test]
fn without_periods_all_time_counts() {
    assert_eq!(age(&Uptime::default(), (200, 203), 0), 203);
    assert_eq!(Uptime::default().downtime_ms(period((0, 3)), u64::MAX), 0);
}

#[test]
fn downtime_ends_its_effect_after_that_much_uptime() {
    let uptime = uptime([(10, 20), (100, 105)]);
    let downtime = |hours: i64| uptime.downtime_ms(period((200, 203)), (hours * HOUR) as u64);
    let downtimes = [2, 3, 7, 8, 1_000].map(|hours| downtime(hours) as i64 / HOUR);
    assert_eq!(downtimes, [0, 95, 95, 175, 175]);
}

#[test]
fn a_period_of_a_clock_that_was_ahead_neither_hides_nor_adds_downtime() {
    let uptime = uptime([(0, 10), (9_000, 9_001)]);
    assert_eq!(age(&uptime, (10, 30), 5), 25);
    assert_eq!(age(&uptime, (500, 502), 5), 7);
}

#[test]
fn a_stop_of_less_than_a_minute_is_no_downtime() {
    let current = UptimePeriod::at(HOUR + 60_000);
    assert_eq!(uptime([(0, 1)]).downtime_ms(current, u64::MAX), 0);
}

#[test]
fn the_recorded_part_begins_with_the_current_period() {
    let uptime = uptime([(0, 10), (20, 30)]);
    let parts = [(5, 15), (5, 8), (12, 25), (40, 50)].map(|it| uptime.recorded_part(period(it)));
    assert_eq!(parts, [(5, 10), (5, 8), (12, 12), (40, 40)].map(period));
}

#[test]
fn a_full_history_never_overestimates_an_age_and_loses_little() {
    let uptime = uptime((0..3_000).map(|day| (day * 24, day * 24 + 1)));
    assert_eq!(uptime.periods().len(), PERIODS_MAX);
    for days in 1..=3_000 {
        let counted = age(&uptime, (3_000 * 24, 3_000 * 24), (3_000 - days) * 24);
        assert!(
            (days * 8 / 10..=days).contains(&counted),
            "{counted} h in {days} days"
        );
    }
}

#[test]
fn extreme_times_overflow_nothing() {
    let mut uptime = Uptime::default();
    uptime.add(UptimePeriod::at(i64::MIN));
    uptime.add(UptimePeriod::at(i64::MAX));
    let now = UptimePeriod::at(i64::MAX);
    assert_eq!(uptime.since_ms(now, i64::MIN), 0);
    assert_eq!(uptime.downtime_ms(now, 1), u64::MAX);
}
