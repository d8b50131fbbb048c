//! What becomes of a batch whose first attempt has had no response.

use highwater_protocol_admin::links::LinkProblem;
use highwater_record::NewRecord;
use highwater_types::{Offset, ProducerEpoch, ProducerId};

use super::*;
use crate::push::chunk::{ChunkBuilder, SourceId};

const SOURCE: SourceId = SourceId {
    partition: 0,
    serial: 0,
};

fn failure() -> Failure {
    Failure {
        problem: LinkProblem::passing("a fault"),
        is_unreachable: false,
    }
}

fn chunk(offset: u64, value: &[u8]) -> Chunk {
    let record = NewRecord {
        timestamp: 0,
        key: None,
        value: Some(value),
        headers: &[],
    };
    let mut builder = ChunkBuilder::default();
    builder.push(Offset(offset), &record);
    builder.finish(SOURCE)
}

/// A partition with one record, whose attempts end with an unknown outcome and then with `outcomes`,
/// each at the given second.
fn after(outcomes: &[(u64, Outcome)]) -> Destination {
    let mut destination = Destination {
        producer: Some(ProducerIdAndEpoch {
            id: ProducerId(1),
            epoch: ProducerEpoch(0),
        }),
        ..Destination::default()
    };
    destination.push(chunk(0, b"a"), &mut Vec::new());
    for (second, outcome) in [(0, Outcome::Unknown(failure()))].iter().chain(outcomes) {
        let now = Duration::from_secs(*second);
        if destination.begin_lookup(0, 0).is_some() {
            destination.complete_lookup(0, &Arrival::Known(0), now, &mut Vec::new());
        }
        let attempt = destination.next_attempt(*second, usize::MAX, now);
        assert_eq!(attempt.map(|attempt| attempt.sequence), Some(0));
        destination.complete(*second, outcome.clone(), now, &mut Vec::new());
    }
    destination
}

/// Whether the batch is kept, and whether the producer is.
fn kept(destination: &Destination) -> (bool, bool) {
    (destination.has_records(), destination.producer.is_some())
}

#[test]
fn it_is_kept_although_a_later_attempt_is_certainly_not_appended() {
    let destination = after(&[(1_000_000, Outcome::NotAppended(failure()))]);
    assert_eq!(kept(&destination), (true, true));
}

#[test]
fn it_is_given_up_only_after_sequence_errors_that_outlast_a_failover() {
    let errors = [99, 100, 114, 115].map(|second| (second, Outcome::OutOfSequence(failure())));
    assert_eq!(kept(&after(&errors[..3])), (true, true));
    assert_eq!(kept(&after(&errors)), (false, false));
}

#[test]
fn it_is_too_large_only_if_no_codec_makes_it_fit() {
    let too_large = Outcome::Rejected {
        reason: String::new(),
        cause: Cause::Size,
    };
    let errors = [1, 2, 3].map(|second| (second, too_large.clone()));
    let mut destination = after(&errors[..2]);
    let attempt = destination.next_attempt(9, usize::MAX, Duration::ZERO);
    assert!(attempt.is_some_and(|attempt| attempt.is_minimized));
    assert_eq!(kept(&after(&errors)), (false, false));
}

#[test]
fn once_it_is_stored_its_producer_sends_no_other_batch() {
    let mut destination = after(&[]);
    destination.store("other").expect("it has a batch");
    destination.next_attempt(1, usize::MAX, Duration::ZERO);
    destination.complete(1, Outcome::Acknowledged, Duration::ZERO, &mut Vec::new());
    assert_eq!(kept(&destination), (false, false));
}

#[test]
fn the_next_leader_resends_it_only_with_the_same_records() {
    let stored = after(&[]).store("other").expect("it has a batch");
    let logs = [
        vec![chunk(0, b"a"), chunk(1, b"a")],
        vec![chunk(0, b"b")],
        vec![chunk(1, b"a")],
        Vec::new(),
    ];
    let resent = logs.map(|log| Batch::inherited(&stored.batches[0], &mut log.into()).is_some());
    assert_eq!(resent, [true, false, false, false]);
}

#[test]
fn it_is_looked_up_if_it_is_old_or_its_retry_is_refused_and_not_resent_if_it_has_arrived() {
    let rejected = Outcome::Rejected {
        reason: String::new(),
        cause: Cause::Record(None),
    };
    assert_eq!(after(&[]).begin_lookup(9, 1_000), None);
    for (mut destination, wall_ms) in [(after(&[]), 3_600_000), (after(&[(1, rejected)]), 0)] {
        assert!(destination.begin_lookup(9, wall_ms).is_some());
        assert!(!destination.has_work(Duration::MAX));
        destination.complete_lookup(9, &Arrival::Known(1), Duration::ZERO, &mut Vec::new());
        assert_eq!(
            (kept(&destination), destination.sequence),
            ((false, true), 1)
        );
    }
}

#[test]
fn it_counts_as_a_possible_repeat_once_its_lookups_are_given_up() {
    let mut destination = after(&[]);
    let counts = [1, 2, 3].map(|id| {
        assert!(destination.begin_lookup(id, i64::MAX).is_some());
        destination.complete_lookup(
            id,
            &Arrival::Lost(failure()),
            Duration::ZERO,
            &mut Vec::new(),
        )
    });
    assert_eq!(
        (counts, destination.begin_lookup(4, i64::MAX)),
        ([0, 0, 1], None)
    );
}
