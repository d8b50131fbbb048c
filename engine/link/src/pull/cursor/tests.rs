//! Scripts of source responses, with the requests and the progress that they must lead to.

use super::*;
use crate::pull::last_record::Digest;

const NOW: Duration = Duration::ZERO;

fn epoch_end(epoch: u32, end: u64) -> EpochEnd {
    EpochEnd {
        epoch: LeaderEpoch(epoch),
        end_offset: Offset(end),
    }
}

fn lead(cursor: &mut Cursor, epoch: Option<u32>) {
    let epoch = epoch.map(LeaderEpoch);
    cursor.set_leader(Some(SourceLeader {
        broker: 1,
        epoch,
        topic_id: Uuid::nil(),
    }));
    cursor.on_last_record(cursor.end(), None);
}

fn empty(leader_epoch: Option<u32>) -> Cursor {
    let mut cursor = Cursor::new(LeaderEpoch(0), epoch_end(0, 0), None);
    lead(&mut cursor, leader_epoch);
    cursor
}

/// Responds to a fetch from a log with the offsets `log`. Each batch is an epoch with its offsets.
fn fetch(cursor: &mut Cursor, log: Range<u64>, batches: &[(u32, Range<u64>)]) -> Accepted {
    assert!(
        matches!(cursor.next_query(), Some(Query::Fetch(_))),
        "{cursor:?}"
    );
    let spans = batches.iter().map(|(epoch, offsets)| {
        let offsets = Offset(offsets.start)..Offset(offsets.end);
        Ok(Span {
            has_gaps: false,
            offsets,
            leader_epoch: Some(LeaderEpoch(*epoch)),
            wire_len: 0,
        })
    });
    let (start, end) = (Some(Offset(log.start)), Offset(log.end));
    let source = SourceOffsets {
        start,
        last_stable: end,
        high_watermark: end,
    };
    cursor
        .on_fetched(source, spans, Tracking::default())
        .expect("the batches are valid")
}

/// Like [`fetch`], and then stores the progress and appends.
fn copy(cursor: &mut Cursor, log: Range<u64>, batches: &[(u32, Range<u64>)]) {
    let accepted = fetch(cursor, log, batches);
    if let Some(progress) = cursor.unstored().cloned() {
        cursor.on_stored(&progress);
    }
    cursor.on_appended(accepted.fetched.end);
    cursor.on_last_record(cursor.end(), None);
}

fn find_start(cursor: &mut Cursor, start: u64, now: Duration) {
    assert!(
        matches!(cursor.next_query(), Some(Query::Fetch(_))),
        "{cursor:?}"
    );
    cursor.on_out_of_range();
    assert_eq!(cursor.next_query(), Some(Query::LogStart));
    cursor.on_log_start(Offset(start), now);
}

/// Has copied the offsets 0 to 10 from epoch 1 and, after a gap, those up to 20 from epoch 3.
fn copied() -> Cursor {
    let mut cursor = empty(Some(4));
    copy(&mut cursor, 0..20, &[(1, 0..10), (3, 15..20)]);
    cursor
}

/// The cursor of the local leader of `local_epoch`, with the progress of `old` and the log end `end`.
fn failed_over(old: &Cursor, local_epoch: u32, end: EpochEnd) -> Cursor {
    let mut cursor = Cursor::new(LeaderEpoch(local_epoch), end, old.progress.clone());
    lead(&mut cursor, Some(9));
    cursor
}

fn validate(cursor: &mut Cursor, asked: u32, found: EpochEnd) {
    assert_eq!(
        cursor.next_query(),
        Some(Query::EpochEnd(LeaderEpoch(asked)))
    );
    cursor.on_epoch_end(Some(found));
}

fn truncated(offset: u64) -> Option<PullStop> {
    Some(PullStop::Truncated {
        offset: Offset(offset),
    })
}

#[test]
fn a_log_with_records_but_without_progress_is_stopped() {
    let cursor = Cursor::new(LeaderEpoch(0), epoch_end(0, 1), None);
    assert_eq!(cursor.stopped(), Some(PullStop::HasOwnRecords));
}

#[test]
fn only_a_new_epoch_must_be_stored_before_its_records_are_appended() {
    for (epoch, may_append) in [(3, true), (4, false)] {
        let mut cursor = copied();
        fetch(&mut cursor, 0..25, &[(epoch, 20..25)]);
        assert_eq!(cursor.may_append(Offset(25)), may_append);
    }
}

#[test]
fn no_batch_beyond_the_last_stable_offset_is_accepted() {
    let accepted = fetch(&mut copied(), 0..27, &[(3, 18..25), (3, 25..30)]);
    assert_eq!(accepted.fetched, Offset(20)..Offset(25));
}

#[test]
fn a_new_leader_stops_the_partition_only_if_it_lacks_copied_offsets() {
    for (found, stop) in [
        (epoch_end(3, 20), None),
        (epoch_end(3, 19), truncated(19)),
        (epoch_end(1, 12), truncated(10)),
    ] {
        let mut cursor = copied();
        lead(&mut cursor, Some(5));
        validate(&mut cursor, 3, found);
        assert_eq!(cursor.stopped(), stop);
    }
}

#[test]
fn a_leader_without_the_copied_epoch_has_diverged_only_if_it_has_an_older_batch_there() {
    for (batch, stop) in [((2, 18..30), truncated(10)), ((5, 30..31), None)] {
        let mut cursor = copied();
        lead(&mut cursor, Some(5));
        validate(&mut cursor, 3, epoch_end(2, 30));
        assert_eq!(fetch(&mut cursor, 0..31, &[batch]), Accepted::default());
        assert_eq!(cursor.stopped(), stop);
    }
}

#[test]
fn a_new_leader_whose_high_watermark_is_behind_is_waited_for() {
    let mut cursor = copied();
    lead(&mut cursor, Some(5));
    validate(&mut cursor, 3, epoch_end(3, 20));
    fetch(&mut cursor, 0..12, &[]);
    assert_eq!(cursor.next_query(), Some(Query::Fetch(Offset(20))));
}

#[test]
fn a_deposed_leader_is_not_believed_after_a_local_failover() {
    let cursor = Cursor::new(LeaderEpoch(1), epoch_end(0, 20), copied().progress);
    assert_eq!(
        [3, 4].map(|epoch| cursor.is_stale(Some(LeaderEpoch(epoch)))),
        [true, false]
    );
}

#[test]
fn after_a_local_failover_the_epoch_of_the_remaining_log_is_validated() {
    for (end, epoch) in [(10, 1), (15, 3), (20, 3)] {
        let mut cursor = failed_over(&copied(), 1, epoch_end(0, end));
        assert_eq!(
            cursor.next_query(),
            Some(Query::EpochEnd(LeaderEpoch(epoch)))
        );
    }
}

#[test]
fn a_replica_that_returns_with_records_that_the_source_has_replaced_is_stopped() {
    let mut second = failed_over(&copied(), 1, epoch_end(0, 10));
    validate(&mut second, 1, epoch_end(1, 10));
    copy(&mut second, 0..30, &[(9, 10..30)]);
    let mut third = failed_over(&second, 2, epoch_end(0, 20));
    validate(&mut third, 3, epoch_end(1, 10));
    assert_eq!(third.stopped(), truncated(10));
}

#[test]
fn deleted_offsets_are_counted_once_and_not_at_the_first_contact() {
    let mut cursor = empty(Some(4));
    find_start(&mut cursor, 100, NOW);
    copy(&mut cursor, 100..110, &[(1, 95..110)]);
    assert_eq!(
        (cursor.missed_count(), cursor.wanted_start(false)),
        (0, Offset(100))
    );
    find_start(&mut cursor, 150, NOW);
    copy(&mut cursor, 150..150, &[]);
    let mut cursor = failed_over(&cursor, 1, epoch_end(0, 110));
    validate(&mut cursor, 4, epoch_end(4, 150));
    find_start(&mut cursor, 160, NOW);
    copy(&mut cursor, 160..160, &[]);
    assert_eq!(cursor.missed_count(), 50);
    let starts = [false, true].map(|follows| cursor.wanted_start(follows));
    assert_eq!(starts, [Offset::ZERO, Offset(160)]);
}

#[test]
fn a_log_start_that_the_fetch_does_not_confirm_creates_no_gap() {
    let mut cursor = copied();
    find_start(&mut cursor, 100, NOW);
    assert_eq!(
        fetch(&mut cursor, 0..200, &[(3, 100..200)]),
        Accepted::default()
    );
}

#[test]
fn a_source_without_epochs_is_truncated_once_the_position_has_stayed_above_its_end() {
    let mut cursor = empty(None);
    copy(&mut cursor, 0..20, &[(0, 0..20)]);
    find_start(&mut cursor, 5, NOW);
    assert_eq!(cursor.stopped(), None);
    find_start(&mut cursor, 5, NOW + OUT_OF_RANGE_TIMEOUT);
    assert_eq!(cursor.stopped(), truncated(5));
}

#[test]
fn a_new_leader_is_confirmed_if_the_log_ends_with_deleted_offsets() {
    let mut cursor = copied();
    find_start(&mut cursor, 30, NOW);
    copy(&mut cursor, 30..30, &[]);
    lead(&mut cursor, Some(5));
    validate(&mut cursor, 4, epoch_end(3, 30));
    let confirmed = cursor.unstored().and_then(|new| new.source_leader_epoch);
    assert_eq!(confirmed, Some(LeaderEpoch(5)));
}

/// Has copied up to offset 25, has reconnected, and has requested its last record.
fn comparing() -> Cursor {
    let mut cursor = copied();
    fetch(&mut cursor, 0..25, &[(3, 20..25)]);
    cursor.on_appended(Offset(25));
    cursor.revalidate();
    validate(&mut cursor, 3, epoch_end(3, 30));
    assert_eq!(cursor.next_query(), Some(Query::LastRecord));
    let last = LastRecord {
        offset: Offset(23),
        batch_len: 0,
        digest: Digest::default(),
    };
    cursor.on_last_record(Offset(25), Some(last));
    assert_eq!(cursor.next_query(), Some(Query::Record(last)));
    assert_eq!(cursor.source(), None);
    cursor
}

#[test]
fn a_leader_in_the_same_epoch_stops_the_partition_only_if_the_last_record_differs() {
    for (comparison, stop) in [
        (Comparison::Equal, None),
        (Comparison::Absent, None),
        (Comparison::Different, truncated(0)),
    ] {
        let mut cursor = comparing();
        cursor.on_compared(comparison);
        assert_eq!(cursor.stopped(), stop);
        let next = stop.is_none().then_some(Query::Fetch(Offset(25)));
        assert_eq!(cursor.next_query(), next);
    }
}

#[test]
fn empty_responses_delay_the_comparison_for_a_limited_time() {
    let mut cursor = comparing();
    cursor.on_record_omitted(NOW);
    assert!(matches!(cursor.next_query(), Some(Query::Record(_))));
    cursor.on_record_omitted(NOW + OMISSION_TIMEOUT);
    assert_eq!(cursor.next_query(), Some(Query::Fetch(Offset(25))));
}
