//! Tests of the numbers of QoS 2 publishes.

use highwater_protocol_mqtt::{Properties, QoS};
use highwater_types::TopicId;

use super::*;

const PARTITION: TopicIdPartition = TopicIdPartition::new(TopicId([1; 16]), 0);
const ROUTE: (TopicIdPartition, RoutingEpoch) = (PARTITION, RoutingEpoch(2));

/// The ledger that another broker loads after the packet ids 1 to 3 were numbered, and 4 was
/// only accepted.
fn resumed() -> Ledger {
    let mut ledger = Ledger::default();
    ledger.add_producer(PARTITION, ProducerId(9));
    (1..=4).for_each(|id| ledger.accept(id, 7));
    ledger.number(ROUTE, &[1, 2, 3]);
    reloaded(&ledger)
}

fn encoded(ledger: &Ledger) -> bytes::Bytes {
    let mut out = Output::new();
    ledger.snapshot().encode(&mut out);
    out.into_bytes()
}

fn reloaded(ledger: &Ledger) -> Ledger {
    Ledger::decode(&mut Input::new(encoded(ledger))).expect("it was encoded")
}

fn publish(packet_id: u16) -> Publish<'static> {
    Publish {
        dup: false,
        qos: QoS::ExactlyOnce,
        retain: false,
        topic: "a",
        packet_id,
        properties: Properties::EMPTY,
        payload: b"",
    }
}

fn repeat(packet_id: u16) -> Publish<'static> {
    Publish {
        dup: true,
        ..publish(packet_id)
    }
}

/// The packet id 1 is stored and released, and the number 1 is reserved for the packet id 2.
fn reserving() -> Ledger {
    let mut ledger = Ledger::default();
    ledger.add_producer(PARTITION, ProducerId(9));
    ledger.accept(1, 7);
    ledger.number(ROUTE, &[1]);
    ledger.set_stored_below(PARTITION, 1);
    ledger.expect_another(PARTITION, "a");
    ledger.release(1);
    ledger.reserve_after(1);
    ledger
}

fn place(producer: Option<Producer>) -> Option<(i16, i32)> {
    producer.map(|it| (it.epoch.0, it.base_sequence))
}

#[test]
fn repeated_publishes_keep_their_numbers_and_stored_ones_are_not_appended_again() {
    let mut ledger = resumed();
    assert_eq!(
        (ledger.find(&publish(4), 7), ledger.find(&publish(3), 8)),
        (None, None)
    );
    assert!(ledger.set_stored_below(PARTITION, 1));
    assert!(ledger.is_stored(1) && !ledger.is_stored(2));
    assert_eq!(place(ledger.number(ROUTE, &[2])), Some((0, 1)));
    ledger.accept(4, 7);
    assert_eq!(place(ledger.number(ROUTE, &[2, 3, 4])), Some((0, 1)));
    assert_eq!(
        ledger.find(&publish(4), 7),
        Some(State::Numbered(PARTITION, 3))
    );
}

#[test]
fn a_publish_never_takes_or_passes_a_number_that_is_unconfirmed() {
    for packet_ids in [&[4][..], &[2], &[1, 4], &[1, 3, 2]] {
        let mut ledger = resumed();
        ledger.accept(4, 7);
        assert_eq!(ledger.number(ROUTE, packet_ids), None, "{packet_ids:?}");
        ledger.restart(PARTITION);
        assert_eq!(place(ledger.number(ROUTE, packet_ids)), Some((1, 0)));
    }
}

#[test]
fn a_leader_that_is_ahead_of_the_session_confirms_nothing() {
    let mut ledger = resumed();
    assert!(!ledger.set_stored_below(PARTITION, 4));
    assert!(!ledger.is_stored(1));
}

#[test]
fn a_rejected_publish_has_its_golden_bytes() {
    let (mut ledger, mut out) = (Ledger::default(), Output::new());
    ledger.rejected.push(Rejected {
        packet_id: 1,
        checksum: 7,
        reason: ReasonCode::QUOTA_EXCEEDED,
        followed_by: Some(2),
    });
    ledger.encode(&mut out);
    let bytes = out.into_bytes();
    highwater_golden::check("mqtt-rejected-publish", |_| {
        vec![highwater_golden::line("ledger", &bytes)]
    });
    let decode = |len| Ledger::decode(&mut Input::new(bytes.slice(..len)));
    assert_eq!(decode(bytes.len()), Ok(ledger));
    assert!((0..bytes.len()).all(|len| decode(len).is_err()));
}

#[test]
fn a_reservation_is_only_for_the_next_packet_id_with_the_same_name_and_route() {
    let mut ledger = reserving();
    assert!(ledger.is_reserved(ROUTE, 2, "a"));
    assert!(!ledger.is_reserved(ROUTE, 3, "a"));
    assert!(!ledger.is_reserved(ROUTE, 2, "b"));
    assert!(!ledger.is_reserved((PARTITION, RoutingEpoch(3)), 2, "a"));
    ledger.accept(5, 7);
    assert_eq!(place(ledger.number(ROUTE, &[5])), Some((0, 1)));
    ledger.set_stored_below(PARTITION, 2);
    assert!(!ledger.is_reserved(ROUTE, 2, "a"));
}

#[test]
fn a_snapshot_keeps_the_reservation_until_its_publish_is_numbered() {
    let mut ledger = reserving();
    ledger.accept(2, 8);
    assert_eq!(encoded(&ledger), encoded(&reserving()));
    assert_eq!(reloaded(&ledger).received_count(), 0);
}

#[test]
fn after_a_crash_the_reserved_publish_keeps_its_number_with_or_without_the_dup_flag() {
    for publish in [publish(2), repeat(2)] {
        let mut ledger = reloaded(&reserving());
        assert_eq!(
            ledger.find(&publish, 8),
            Some(State::Numbered(PARTITION, 1))
        );
        ledger.accept_again(2, 8);
        assert_eq!(ledger.route(2), Some(ROUTE));
        assert_eq!(place(ledger.number(ROUTE, &[2])), Some((0, 1)));
    }
}

#[test]
fn a_client_that_has_started_again_does_not_repeat_the_reserved_publish() {
    let mut ledger = reloaded(&reserving());
    let other_name = Publish {
        topic: "b",
        ..repeat(2)
    };
    assert_eq!(ledger.find(&other_name, 8), None);
    ledger.accept(1, 7);
    ledger.set_stored_below(PARTITION, 2);
    assert_eq!(ledger.find(&publish(2), 8), None);
    assert_eq!(reloaded(&ledger).find(&repeat(2), 8), Some(State::Stored));
}

#[test]
fn a_reserved_publish_does_not_overtake_a_new_one() {
    let mut ledger = reloaded(&reserving());
    ledger.accept(1, 7);
    ledger.accept_again(2, 8);
    assert_eq!((ledger.route(2), reloaded(&ledger).route(2)), (None, None));
    assert_eq!(ledger.number(ROUTE, &[1, 2]), None);
    ledger.restart(PARTITION);
    assert_eq!(place(ledger.number(ROUTE, &[1, 2])), Some((1, 0)));
    assert_eq!(ledger.route(2), Some(ROUTE));
}

#[test]
fn a_connection_that_ends_reserves_nothing() {
    let mut ledger = reserving();
    assert_eq!(ledger.take_idle_producers().len(), 1);
    assert_eq!(reloaded(&ledger), Ledger::default());
}
