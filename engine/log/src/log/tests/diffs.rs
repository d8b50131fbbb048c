//! Comparing the files of two replicas.

use super::*;
use crate::{Comparison, Difference, DifferenceKind, Side, diff};

fn compared(left: &TestRuntime, right: &TestRuntime) -> Comparison {
    diff(left.disk(), right.disk(), "orders-0").expect("no I/O error")
}

/// A log of batches `(epoch, values)`, one segment each.
fn log_of(seed: u64, batches: &[(u32, &[&str])]) -> TestRuntime {
    let rt = TestRuntime::new(seed);
    let mut log = create(&rt);
    for (epoch, values) in batches {
        log.append(&mut batch(values), LeaderEpoch(*epoch), NOW_MS)
            .expect("space");
        log.roll(NOW_MS).expect("space");
    }
    sync(&rt, &mut log);
    rt
}

fn difference(offset: u64, what: DifferenceKind) -> Option<Difference> {
    let offset = Offset(offset);
    Some(Difference { offset, kind: what })
}

#[test]
fn equal_logs_are_equal_up_to_the_shorter_ones_end() {
    let left = log_of(1, &[(0, &["a", "b"]), (1, &["c"])]);
    let right = log_of(2, &[(0, &["a", "b"]), (1, &["c"]), (1, &["d"])]);
    let found = compared(&left, &right);
    assert_eq!((found.start, found.end), (Offset(0), Offset(3)));
    assert_eq!((found.difference, found.boundaries), (None, vec![]));
}

#[test]
fn the_first_differing_record_is_reported_with_the_kind_of_difference() {
    let left = log_of(1, &[(0, &["a", "b"]), (1, &["c"])]);
    let other = log_of(2, &[(0, &["a", "x"]), (1, &["c"])]);
    assert_eq!(
        compared(&left, &other).difference,
        difference(1, DifferenceKind::Bytes)
    );
    let later = log_of(3, &[(0, &["a", "b"]), (2, &["c"])]);
    let (one, two) = (LeaderEpoch(1), LeaderEpoch(2));
    let epoch = DifferenceKind::Epoch {
        left: one,
        right: two,
    };
    assert_eq!(compared(&left, &later).difference, difference(2, epoch));
}

#[test]
fn a_record_that_one_log_cannot_read_is_missing_there() {
    let left = log_of(1, &[(0, &["a"]), (0, &["b"]), (0, &["c"])]);
    let right = log_of(2, &[(0, &["a"]), (0, &["b"]), (0, &["c"])]);
    assert!(right.sim_disk().corrupt("orders-0/1.msg", 160, 3));
    let missing = DifferenceKind::Missing(Side::Right);
    assert_eq!(compared(&left, &right).difference, difference(1, missing));
}

#[test]
fn segment_boundaries_in_only_one_log_are_reported() {
    let left = log_of(1, &[(0, &["a"]), (0, &["b"]), (0, &["c"])]);
    let right = TestRuntime::new(2);
    let mut log = create(&right);
    append(&mut log, &["a"]);
    append(&mut log, &["b"]);
    log.roll(NOW_MS).expect("space");
    append(&mut log, &["c"]);
    let found = compared(&left, &right);
    let borders = vec![(Offset(1), Side::Left), (Offset(3), Side::Left)];
    assert_eq!((found.difference, found.boundaries), (None, borders));
}

#[test]
fn deleted_and_truncated_records_are_not_compared() {
    let left = log_of(1, &[(0, &["a", "b"]), (0, &["c"])]);
    let right = TestRuntime::new(2);
    let mut log = create(&right);
    append(&mut log, &["x", "b"]);
    append(&mut log, &["y"]);
    log.truncate_keeping_files(Offset(2), NOW_MS)
        .expect("space");
    append(&mut log, &["c"]);
    log.delete_before(Offset(1)).expect("below the end");
    sync(&right, &mut log);
    let found = compared(&left, &right);
    assert_eq!((found.start, found.end), (Offset(1), Offset(3)));
    assert_eq!(found.difference, None);
}
