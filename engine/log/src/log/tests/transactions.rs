//! Transaction state: it equals a model after rolls, restarts, truncations and lost snapshots.

use std::collections::BTreeMap;

use highwater_record::{BatchFacts, TransactionMarker, TransactionOutcome};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::*;
use crate::{AppendError, ProducerRejection, ReadError};

/// What one offset holds: a record of a producer, or its marker (true for a commit).
type Entry = (i64, Option<bool>);

fn batch_for((id, commit): Entry) -> StagedBatch {
    let (id, epoch) = (ProducerId(id), ProducerEpoch(0));
    if let Some(commit) = commit {
        return marker(id, commit, 0);
    }
    let producer = Producer {
        id,
        epoch,
        base_sequence: -1,
    };
    let flags = Flags(Flags::TRANSACTIONAL);
    let mut builder = BatchBuilder::new(flags, BatchFacts::TRANSACTIONAL, Some(producer), 0);
    builder.push(&NewRecord {
        timestamp: 10,
        key: None,
        value: Some(b"value"),
        headers: &[],
    });
    builder.finish()
}

fn marker(id: ProducerId, commit: bool, coordinator_epoch: i32) -> StagedBatch {
    let marker = TransactionMarker {
        outcome: [TransactionOutcome::Abort, TransactionOutcome::Commit][usize::from(commit)],
        coordinator_epoch,
    };
    StagedBatch::transaction_marker(id, ProducerEpoch(0), marker, 10)
}

fn write(log: &mut TestLog, entry: Entry) {
    let appended = log.append(&mut batch_for(entry), LeaderEpoch(0), NOW_MS);
    appended.expect("the append succeeds");
}

fn aborted(log: &TestLog, from: u64, end: u64) -> Result<Vec<(i64, u64, u64)>, ReadError> {
    let found = log
        .aborted_transactions(Offset(from), Offset(end))?
        .into_iter();
    Ok(found
        .map(|aborted| {
            (
                aborted.producer.0,
                aborted.first_offset.0,
                aborted.marker_offset.0,
            )
        })
        .collect())
}

/// The aborted transactions of `entries`, and the first offset of the oldest open one.
fn model(entries: &[Entry]) -> (Vec<(i64, u64, u64)>, Option<u64>) {
    let (mut open, mut aborted) = (BTreeMap::new(), Vec::new());
    for (&(id, commit), offset) in entries.iter().zip(0..) {
        match commit {
            None => drop(open.entry(id).or_insert(offset)),
            Some(commit) => {
                let first = open.remove(&id).filter(|_| !commit);
                aborted.extend(first.map(|first| (id, first, offset)));
            }
        }
    }
    (aborted, open.into_values().min())
}

fn remove_snapshots(rt: &TestRuntime, mut is_lost: impl FnMut() -> bool) {
    for entry in rt.disk().list("orders-0").expect("it exists") {
        if entry.name.ends_with(".producers") && is_lost() {
            rt.disk()
                .remove(&format!("orders-0/{}", entry.name))
                .expect("it exists");
        }
    }
}

#[test]
fn aborted_and_open_transactions_equal_the_model_after_random_operations() {
    for seed in 0..40 {
        let (rt, mut random) = (TestRuntime::new(seed), ChaCha8Rng::seed_from_u64(seed));
        let mut below = |end: u64| random.next_u64() % end;
        let (mut log, mut entries) = (create_synced(&rt), Vec::new());
        for step in 0..200 {
            match below(40) {
                0 => {
                    entries.truncate(entries.len().saturating_sub(below(20) as usize));
                    let end = Offset(entries.len() as u64);
                    assert_eq!(log.truncate_to(end, NOW_MS), Ok(end));
                    sync(&rt, &mut log);
                }
                1 | 2 => {
                    sync(&rt, &mut log);
                    let checkpoint = log.checkpoint();
                    drop(log);
                    remove_snapshots(&rt, || below(3) == 0);
                    log = open(&rt, Some(checkpoint), false).0;
                    sync(&rt, &mut log);
                }
                kind => {
                    entries.push((below(4) as i64, (kind < 14).then(|| below(2) == 0)));
                    write(&mut log, entries[entries.len() - 1]);
                }
            }
            let (all, open) = model(&entries);
            let end = log.end();
            let unstable = log
                .producers_mut()
                .first_unstable(end)
                .map(|offset| offset.0);
            assert_eq!(unstable, open, "seed {seed}, step {step}");
            let end = below(open.unwrap_or(log.end().0) + 1);
            let from = below(end + 1);
            let overlaps = |transaction: &(i64, u64, u64)| {
                from < end && transaction.1 < end && from <= transaction.2
            };
            let expected: Vec<_> = all.into_iter().filter(overlaps).collect();
            assert_eq!(
                aborted(&log, from, end),
                Ok(expected),
                "seed {seed}, step {step}"
            );
        }
    }
}

#[test]
fn an_ended_transaction_is_unstable_until_its_marker_is_committed() {
    let mut log = create(&TestRuntime::new(0));
    append(&mut log, &["plain"]);
    write(&mut log, (7, None));
    write(&mut log, (7, Some(true)));
    assert_eq!(
        log.producers_mut().first_unstable(Offset(2)),
        Some(Offset(1))
    );
    assert_eq!(log.producers_mut().first_unstable(Offset(3)), None);
}

#[test]
fn a_producer_with_an_open_transaction_does_not_expire() {
    let mut log = create(&TestRuntime::new(0));
    [(7, None), (8, None), (8, Some(false))]
        .into_iter()
        .for_each(|entry| write(&mut log, entry));
    log.expire_producers(0);
    assert_eq!(log.expire_producers(u64::MAX), 1);
    assert!(log.producers().get(ProducerId(7)).is_some());
}

#[test]
fn a_marker_of_an_older_coordinator_is_rejected() {
    let mut log = create(&TestRuntime::new(0));
    let mut append = |epoch| log.append(&mut marker(ProducerId(7), true, epoch), LeaderEpoch(0), 0);
    append(5).expect("the first marker");
    let rejection = ProducerRejection::OldCoordinator { current: 5, got: 4 };
    assert_eq!(append(4), Err(AppendError::Producer(rejection)));
}

#[test]
fn transactions_that_corruption_hides_are_unknown_until_the_segment_is_repaired() {
    let rt = TestRuntime::new(0);
    let mut log = create_synced(&rt);
    write(&mut log, (7, None));
    log.roll(NOW_MS).expect("it rolls");
    write(&mut log, (7, Some(false)));
    log.roll(NOW_MS).expect("it rolls");
    [(7, None), (7, Some(true))]
        .into_iter()
        .for_each(|entry| write(&mut log, entry));
    sync(&rt, &mut log);
    let checkpoint = log.checkpoint();
    drop(log);
    remove_snapshots(&rt, || true);
    let flip = || {
        assert!(
            rt.sim_disk()
                .corrupt("orders-0/1.msg", crate::segment::FIRST_BATCH_AT + 20, 1)
        )
    };
    flip();

    let mut log = open(&rt, Some(checkpoint), false).0;
    let unknown = aborted(&log, 0, 1);
    assert!(
        matches!(unknown, Err(ReadError::TransactionsUnknown { .. })),
        "{unknown:?}"
    );
    assert_eq!(aborted(&log, 2, 4), Ok(Vec::new()));

    flip();
    log.local_mut().invalidate_segment_cache(SegmentNo(1));
    log.segment_verified(SegmentNo(1));
    assert_eq!(aborted(&log, 0, 4), Ok(vec![(7, 0, 1)]));
}

#[test]
fn open_transactions_young_producers_and_those_of_the_broker_are_not_evicted() {
    let mut log = create(&TestRuntime::new(0));
    let ids = [7, 8, ProducerId(9).reserved().0, 10];
    for id in ids {
        write(&mut log, (id, (id != 7).then_some(true)));
    }
    log.producers_mut().age(0);
    log.producers_mut().age(100);
    write(&mut log, (8, Some(true)));
    assert_eq!(
        ids.map(|id| log.producers_mut().evict(ProducerId(id), 100)),
        [false, false, false, true]
    );
}
