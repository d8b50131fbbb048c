//! What becomes of a batch whose first attempt has had no response.

use highwater_protocol_admin::links::LinkProblem;
use highwater_record::NewRecord;
use highwater_types::{Offset, ProducerEpoch, ProducerId};

use super::*;
use crate::push::chunk::ChunkBuilder;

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
    let record = NewRecord {
        timestamp: 0,
        key: None,
        value: None,
        headers: &[],
    };
    let mut builder = ChunkBuilder::default();
    builder.push(Offset(0), &record);
    destination.push(builder.finish(SOURCE), &mut Vec::new());
    for (second, outcome) in [(0, Outcome::Unknown(failure()))].iter().chain(outcomes) {
        let now = Duration::from_secs(*second);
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
    let errors = [100, 114, 115].map(|second| (second, Outcome::OutOfSequence(failure())));
    assert_eq!(kept(&after(&errors[..2])), (true, true));
    assert_eq!(kept(&after(&errors)), (false, false));
}

#[test]
fn it_is_given_up_if_its_headers_are_rejected() {
    let destination = after(&[(1, Outcome::NeedsOtherHeaders(failure()))]);
    assert_eq!(kept(&destination), (false, false));
}

#[test]
fn it_is_not_resent_after_its_partition_has_moved_to_another_broker() {
    let mut destination = after(&[]);
    destination.remove_source(SOURCE, Duration::ZERO, &mut Vec::new());
    assert_eq!(kept(&destination), (false, false));
}
