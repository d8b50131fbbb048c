//! Tests of sequence and epoch validation (KIP-98, KAFKA-15591, KIP-854), expiry and the snapshot
//! format.

use highwater_record::{BatchFacts, BatchHead, BatchKind, Producer};
use highwater_types::LeaderEpoch;

use super::*;

const DAY_MS: u64 = 86_400_000;

fn head(id: i64, epoch: i16, sequence: i32, base: u64, count: u32) -> BatchHead {
    let facts = BatchFacts {
        kind: BatchKind::Records,
        base_delta: 0,
        last_delta: count - 1,
        record_count: count,
        frames_len: 100,
        wire_len: 80,
        leader_epoch: LeaderEpoch(0),
        attributes: 0,
        max_timestamp: base as i64,
        producer: Some(Producer {
            id: ProducerId(id),
            epoch: ProducerEpoch(epoch),
            base_sequence: sequence,
        }),
        delete_horizon: None,
        marker: None,
        compressed_len: None,
        records_crc: None,
    };
    BatchHead {
        first_offset: Offset(base),
        facts,
    }
}

/// Checks a batch against `table`; `Ok(Some(base))` is a duplicate.
fn check(table: &ProducerState, head: &BatchHead) -> Result<Option<u64>, ProducerRejection> {
    let batch = incoming(&head.facts).expect("the test batch has a producer");
    match table.validate_sequence(&batch)? {
        Verdict::New => Ok(None),
        Verdict::Duplicate(old) => Ok(Some(old.base_offset.0)),
    }
}

fn table_of(batches: &[(i16, i32, u64, u32)]) -> ProducerState {
    let mut table = ProducerState::default();
    for (epoch, sequence, base, count) in batches {
        table.appended(&head(7, *epoch, *sequence, *base, *count));
    }
    table
}

#[test]
fn a_never_written_partition_takes_only_sequence_0() {
    let table = ProducerState::default();
    assert_eq!(check(&table, &head(7, 0, 0, 0, 1)), Ok(None));
    let rejection = check(&table, &head(7, 0, 3, 0, 1)).unwrap_err();
    assert!(matches!(
        rejection,
        ProducerRejection::OutOfOrder {
            expected: 0,
            got: 3,
            ..
        }
    ));
}

#[test]
fn a_producer_that_never_wrote_starts_at_0_unless_it_may_be_forgotten() {
    let mut table = table_of(&[(0, 0, 0, 2)]);
    let (first, second) = (head(8, 0, 0, 2, 1), head(8, 0, 1, 2, 1));
    assert_eq!(check(&table, &first), Ok(None));
    let passes = "the first batch was rejected, and the second one was in flight";
    assert!(check(&table, &second).is_err(), "{passes}");
    table.expire(0, DAY_MS);
    assert_eq!(table.expire(DAY_MS + 1, DAY_MS), 1);
    assert!(
        check(&table, &second).is_err(),
        "its id is above all expired ids"
    );
    assert_eq!(
        check(&table, &head(6, 0, 1, 2, 1)),
        Ok(None),
        "it may have expired"
    );
    let snapshot = decode(&encode(&table, Offset(2), 1)).expect("it is intact");
    assert_eq!(
        snapshot.producers.forgotten,
        ProducerId(7),
        "a restart keeps it"
    );
}

#[test]
fn exactly_the_last_five_batches_are_duplicates() {
    let batches: Vec<_> = (0..7)
        .map(|index| (0, index * 2, index as u64 * 2, 2))
        .collect();
    let table = table_of(&batches);
    for i in 2..7 {
        let again = head(7, 0, i * 2, 99, 2);
        assert_eq!(check(&table, &again), Ok(Some(i as u64 * 2)));
    }
    assert!(
        check(&table, &head(7, 0, 2, 99, 2)).is_err(),
        "older than the window"
    );
    assert!(
        check(&table, &head(7, 0, 12, 99, 1)).is_err(),
        "half of a remembered batch"
    );
    assert!(check(&table, &head(7, 0, 15, 99, 1)).is_err(), "a gap");
    assert_eq!(check(&table, &head(7, 0, 14, 99, 1)), Ok(None));
}

#[test]
fn sequences_wrap_to_0() {
    let table = table_of(&[(0, i32::MAX - 1, 0, 2)]);
    assert_eq!(check(&table, &head(7, 0, 0, 2, 1)), Ok(None));
    let table = table_of(&[(0, i32::MAX, 0, 3)]);
    assert_eq!(
        check(&table, &head(7, 0, 2, 2, 1)),
        Ok(None),
        "a batch across the wrap"
    );
}

#[test]
fn a_newer_epoch_starts_at_0_and_an_older_one_is_rejected() {
    let table = table_of(&[(3, 0, 0, 2)]);
    assert_eq!(check(&table, &head(7, 4, 0, 2, 1)), Ok(None));
    assert!(check(&table, &head(7, 4, 2, 2, 1)).is_err());
    let rejection = check(&table, &head(7, 2, 2, 2, 1)).unwrap_err();
    assert!(matches!(
        rejection,
        ProducerRejection::OldEpoch {
            current: ProducerEpoch(3),
            ..
        }
    ));
}

#[test]
fn epoch_minus_1_is_not_checked_for_order() {
    let table = table_of(&[(-1, 5, 0, 1)]);
    assert_eq!(check(&table, &head(7, -1, 50, 1, 1)), Ok(None));
    assert_eq!(check(&table, &head(7, 2, 9, 1, 1)), Ok(None));
}

#[test]
fn a_marker_raises_the_epoch_and_leaves_no_batch() {
    let mut table = table_of(&[(0, 0, 0, 2)]);
    table.appended(&head(7, 1, -1, 2, 1));
    let (_, entry) = table.iter().next().expect("the producer is known");
    assert_eq!((entry.epoch, entry.batches().len()), (ProducerEpoch(1), 0));
    assert_eq!(check(&table, &head(7, 1, 0, 3, 1)), Ok(None));
    assert!(check(&table, &head(7, 1, 2, 3, 1)).is_err());
}

#[test]
fn a_forgotten_producer_resumes_at_its_rejected_batch() {
    let refuse = |table: &mut ProducerState, head: &BatchHead| {
        table.record_rejection(&head.facts.producer.expect("it has one"));
    };
    let mut table = ProducerState::unknown();
    let batches = [40, 41, 42].map(|sequence| head(7, 0, sequence, 0, 1));
    refuse(&mut table, &batches[1]);
    assert_eq!(check(&table, &batches[0]), Ok(None), "the one before it");
    refuse(&mut table, &batches[0]);
    refuse(&mut table, &batches[2]);
    let rejection = check(&table, &batches[1]).expect_err("it was in flight after the first one");
    assert!(matches!(
        rejection,
        ProducerRejection::OutOfOrder { expected: 40, .. }
    ));
    assert_eq!(
        check(&table, &head(8, 0, 41, 0, 1)),
        Ok(None),
        "another producer"
    );
    assert_eq!(
        check(&table, &head(7, 1, 0, 0, 1)),
        Ok(None),
        "the producer gave up and started again"
    );
    table.appended(&batches[0]);
    assert_eq!(check(&table, &batches[1]), Ok(None));
    for id in 0..2 * REJECTED_MAX as i64 {
        refuse(&mut table, &head(id, 0, 5, 0, 1));
    }
    assert_eq!(table.rejected.len(), REJECTED_MAX);
}

#[test]
fn a_rejected_batch_stays_first_across_a_sequence_wrap() {
    let mut table = ProducerState::unknown();
    let (last, first) = (head(7, 0, i32::MAX, 0, 1), head(7, 0, 0, 0, 1));
    for head in [&first, &last] {
        table.record_rejection(&head.facts.producer.expect("it has one"));
    }
    check(&table, &first).expect_err("it was in flight after the other one");
    assert_eq!(check(&table, &last), Ok(None));
}

#[test]
fn a_new_producers_rejected_batch_is_not_overtaken_when_others_are_forgotten() {
    let mut table = ProducerState::default();
    let batches = [0, 1].map(|sequence| head(7, 0, sequence, 0, 1));
    table.record_rejection(&batches[0].facts.producer.expect("it has one"));
    table.allow_unknown_up_to(ProducerId(9));
    let mut next = ProducerState::unknown();
    next.inherit_from(&table);
    for table in [table, next] {
        check(&table, &batches[1]).expect_err("it was in flight after the first one");
        assert_eq!(check(&table, &batches[0]), Ok(None));
    }
}

#[test]
fn an_idle_producer_is_forgotten_by_the_brokers_clock() {
    let mut table = table_of(&[(0, 0, 0, 2)]);
    let late = DAY_MS + 1;
    let gap = head(7, 0, 9, 2, 1);
    table.expire(0, DAY_MS);
    assert_eq!(table.expire(late - 1, DAY_MS), 0);
    assert!(
        check(&table, &gap).is_err(),
        "it is known as long as the file exists"
    );
    assert_eq!(table.expire(late, DAY_MS), 1);
    assert_eq!(check(&table, &gap), Ok(None));
    assert!(table.is_empty());
}

#[test]
fn idle_time_continues_after_a_restart() {
    let mut table = table_of(&[(0, 0, 0, 2)]);
    table.expire(500, DAY_MS);
    table.expire(500 + DAY_MS, DAY_MS);
    let snapshot = decode(&encode(&table, Offset(2), 0)).expect("it is intact");
    let mut table = snapshot.producers;
    assert_eq!([7, 8].map(|ms| table.expire(ms, DAY_MS)), [0, 1]);
}

#[test]
fn a_snapshot_round_trips_and_detects_all_corruption() {
    let batches: Vec<_> = (0..6).map(|index| (4, index, index as u64, 1)).collect();
    let mut table = table_of(&batches);
    table.appended(&head(9, -1, -1, 6, 1));
    let bytes = encode(&table, Offset(7), 0xfeed);
    let snapshot = Snapshot {
        offset: Offset(7),
        fingerprint: 0xfeed,
        producers: table,
    };
    assert_eq!(decode(&bytes), Some(snapshot));
    for cut in 0..bytes.len() {
        assert_eq!(decode(&bytes[..cut]), None, "truncated at {cut}");
    }
    for bit in 0..bytes.len() * 8 {
        let mut flipped = bytes.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(decode(&flipped), None, "bit {bit}");
    }
}

#[test]
fn a_transaction_that_is_open_in_both_merged_states_keeps_its_earlier_start() {
    for (own, other) in [(3, 8), (8, 3)] {
        let [mut merged, theirs] = [own, other].map(|first| {
            let mut transactions = Transactions::default();
            transactions.begin(ProducerId(1), Offset(first));
            transactions
        });
        merged.merge_open(&theirs);
        assert_eq!(Vec::from_iter(merged.open()), [(ProducerId(1), Offset(3))]);
        assert_eq!(merged.first_open(), Some(Offset(3)));
    }
}
