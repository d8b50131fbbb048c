//! Tests of the ages that follow from a clock history.

use super::*;

const HOUR: i64 = 3_600_000;

/// One broker's steps, in hours.
fn history(steps: &[(i64, i64)]) -> ClockHistory {
    let mut history = ClockHistory::default();
    for (from, to) in steps {
        history.add(
            BrokerId(1),
            ClockStep {
                from_ms: from * HOUR,
                to_ms: to * HOUR,
            },
        );
    }
    history
}

fn age(steps: &[(i64, i64)], timestamp: i64, now: i64) -> i64 {
    history(steps).age_ms(timestamp * HOUR, now * HOUR) / HOUR
}

#[test]
fn a_step_adds_nothing_to_an_age_and_takes_nothing_from_it() {
    assert_eq!(age(&[], 90, 100), 10);
    assert_eq!(
        age(&[(100, 340)], 98, 345),
        7,
        "made before NTP set the clock"
    );
    assert_eq!(age(&[(100, 340)], 342, 345), 3);
    let glitch = [(100, 9_000), (9_001, 101)];
    assert_eq!(
        age(&glitch, 9_000, 105),
        5,
        "made while the clock was ahead"
    );
    assert_eq!(age(&glitch, 90, 105), 15);
}

#[test]
fn a_future_timestamp_that_no_clock_has_shown_is_not_old() {
    assert_eq!(age(&[(100, 9_000), (9_001, 101)], 5_000, 105), -4_895);
}

#[test]
fn a_restart_with_a_clock_that_is_ahead_does_not_age_an_earlier_step() {
    assert_eq!(age(&[(100, 340), (9_000, 345)], 100, 346), 6);
}

#[test]
fn a_step_lowers_the_lowest_timestamp_only_within_the_window() {
    let lowest = |now| history(&[(100, 340)]).lowest_timestamp(24 * HOUR as u64, now * HOUR) / HOUR;
    assert_eq!([340, 360, 365].map(lowest), [76, 96, 341]);
}

fn period_count(history: &ClockHistory) -> usize {
    history.clocks().map(|(_, clock)| clock.periods.len()).sum()
}

#[test]
fn a_repeated_step_counts_once_and_similar_periods_are_merged() {
    assert_eq!(period_count(&history(&[(9, 1), (9, 1)])), 1);
    let flapping = (0..100).flat_map(|_| [(340, 341), (341, 340)]);
    let steps = Vec::from_iter([(100, 340)].into_iter().chain(flapping));
    assert_eq!(period_count(&history(&steps)), PERIODS_MAX);
    assert_eq!(age(&steps, 100, 342), 2);
}

#[test]
fn a_full_history_overestimates_no_age() {
    let restarts = (1..=200).flat_map(|hour| [(900 + hour, 420 + hour), (420 + hour, 900 + hour)]);
    let steps = Vec::from_iter([(660, 900)].into_iter().chain(restarts));
    assert!((1..=200).contains(&age(&steps, 660, 1_100)));
}

/// Runs a clock for 300 days. At the start of each, `wrong` gives its reading for an hour.
/// Returns the timestamps that it has made with their true and computed ages, in hours.
fn ages_after_daily_errors(mut wrong: impl FnMut(i64) -> i64) -> Vec<(i64, i64)> {
    let (mut now, mut steps, mut stamps) = (500_000, Vec::new(), Vec::new());
    for _ in 0..300 {
        let reading = wrong(now);
        steps.extend([(now, reading), (reading + 1, now + 1)]);
        stamps.extend([(reading, now), (now + 12, now + 12)]);
        now += 24;
    }
    let history = history(&steps);
    let computed = |stamp| history.age_ms(stamp * HOUR, now * HOUR) / HOUR;
    let ages = stamps
        .iter()
        .map(|(stamp, at)| (now - at, computed(*stamp)));
    ages.collect()
}

#[test]
fn no_age_is_overestimated_after_any_number_of_random_steps() {
    for seed in 1..3_u64 {
        let mut state = seed;
        let ages = ages_after_daily_errors(|now| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            let size = 1 << ((state >> 60) + 3);
            now + (state >> 20).cast_signed() % size - size / 2
        });
        for (age, computed) in ages {
            assert!(computed <= age, "seed {seed}: {computed} h for {age} h");
        }
    }
}

#[test]
fn records_keep_ageing_on_a_gateway_that_starts_in_1970_every_day() {
    let ages = ages_after_daily_errors(|_| 0);
    for (age, computed) in ages.into_iter().skip(1).step_by(2) {
        assert!(
            (age * 3 / 4..=age).contains(&computed),
            "{computed} h for {age} h"
        );
    }
}
