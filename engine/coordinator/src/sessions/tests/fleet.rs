//! Presence events, and many sessions that end at once.

use std::collections::BTreeMap;

use super::*;

fn with_blocked_presence() -> Harness {
    Harness {
        has_presence: true,
        is_partition_down: true,
        ..Harness::default()
    }
}

#[test]
fn presence_events_keep_their_order_across_restarts() {
    let mut harness = with_blocked_presence();
    harness.connect(1, true, 0, None);
    harness.save(1, 1, 0, Some(ConnectionEnd::WithoutWill));
    harness.connect(2, true, 0, None);
    harness.is_partition_down = false;
    harness.restart();
    harness.handle(Event::BrokerLost(BrokerId(1), 7, Default::default()));
    harness.restart();
    assert_eq!(
        harness.published,
        [
            "[None]",
            "[None]",
            "[Some(Disconnect), None]",
            "[Some(BrokerLost)]"
        ]
    );
}

#[test]
fn a_full_queue_skips_whole_connections_of_the_user_who_filled_it() {
    const QUEUED_MAX: usize = 100;
    let bytes_max = QUEUED_MAX * 161;
    let mut harness = with_blocked_presence();
    harness.account =
        highwater_runtime::MemoryAccount::new(highwater_types::MemoryBudget::new(4 * bytes_max));
    harness.restart();
    for number in 0..QUEUED_MAX as u64 / 2 + 10 {
        assert_eq!(harness.connect(number, true, 0, None), Some(false));
    }
    // The first connect is in a round.
    assert_eq!(harness.machine.queued_presence_count(), QUEUED_MAX + 1);
    assert_eq!(harness.machine.take_skipped_presence_count(), 9);
    harness.restart();
    for (key, skipped) in [("c", 1), ("c\0ann", 0)] {
        harness.key = key;
        harness.connect(0, true, 0, None);
        assert_eq!(harness.machine.take_skipped_presence_count(), skipped);
    }
}

#[test]
fn a_request_that_arrives_after_the_end_of_its_connection_creates_no_session() {
    let mut harness = with_blocked_presence();
    harness.save(1, 1, 0, Some(ConnectionEnd::Rejected));
    assert_eq!(harness.connect(1, true, 0, None), None);
    assert_eq!(harness.log, []);
}

#[test]
fn a_fleet_ends_with_linear_work_and_leaves_only_tombstones() {
    const WILLS: usize = 19_000;
    let mut harness = Harness {
        is_partition_down: true,
        ..Harness::default()
    };
    for number in 0..WILLS as u64 {
        harness.key = format!("device{number}").leak();
        harness.connect(number, false, 60, Some(0));
        harness.save(number, 1, 60, None);
    }
    harness.restart();
    while harness.machine.owners().next().is_some() {
        harness.handle(Event::BrokerLost(BrokerId(1), 7, Default::default()));
    }
    assert_eq!(harness.machine.due_will_count(0), WILLS);
    while harness.machine.due_will_count(0) > 0 {
        harness.handle(Event::WillsPublished(FIRST));
    }
    let prepared = harness.prepared_count;
    assert!(prepared <= 2 * WILLS, "{prepared} wills were prepared");

    harness.pass(60_000);
    assert_eq!(harness.machine.stored_count(), 0);
    let compacted: BTreeMap<_, _> = harness.log.iter().map(|it| (&it.key, &it.value)).collect();
    let clock = record::Key::Clock.encode();
    assert!(
        compacted
            .iter()
            .all(|(key, value)| value.is_none() || **key == clock)
    );
}

#[test]
fn presence_starts_once_and_only_for_the_open_connection_of_the_owner() {
    let start = |number| SessionRequest::StartPresence {
        connection: connection(number),
        address: "10.0.0.1:7".into(),
    };
    let mut harness = Harness::default();
    harness.connect(1, true, 60, None);
    assert_eq!(harness.request(start(2)), Some(SessionResponse::Fenced));
    for _ in 0..2 {
        assert_eq!(harness.request(start(1)), Some(SessionResponse::Saved));
        harness.restart();
    }
    harness.save(1, 1, 60, Some(ConnectionEnd::WithoutWill));
    assert_eq!(harness.request(start(1)), Some(SessionResponse::Fenced));
    assert_eq!(harness.published, ["[None]", "[Some(Disconnect)]"]);
}

fn list_online() -> SessionRequest {
    SessionRequest::ListOnline {
        partition: 0,
        prefix: String::new(),
    }
}

#[test]
fn a_fleet_is_listed_once_in_pages() {
    let mut harness = with_blocked_presence();
    let ids = Vec::from_iter((0..100_000).map(|it| &*format!("device{it:06}").leak()));
    for (id, number) in ids.iter().zip(0..) {
        harness.key = id;
        harness.connect(number, true, 0, None);
    }
    let mut listed = Vec::new();
    harness.key = "";
    while let Some(SessionResponse::Online { clients, next }) = harness.request(list_online()) {
        assert!(clients.len() < 1_000);
        listed.extend(clients.iter().map(|it| it.key.as_str().to_owned()));
        let Some(next) = next else { break };
        harness.key = next.as_str().to_owned().leak();
    }
    assert_eq!(listed, ids);
}

#[test]
fn a_coordinator_that_cannot_commit_lists_nobody() {
    let mut harness = with_blocked_presence();
    harness.connect(1, true, 0, None);
    harness.fails_appends = true;
    assert_eq!(
        harness.request(list_online()),
        Some(SessionResponse::Unavailable)
    );
}
