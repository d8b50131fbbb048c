//! Scripts for the assignments of a shared subscription.

mod by_name;
mod failover;

use highwater_types::TopicId;

use super::*;
use crate::shared_subscription::backlog::MatchedRecords;

const PARTITION: TopicIdPartition = TopicIdPartition::new(TopicId([1; 16]), 0);
const START: Duration = Duration::ZERO;

fn report(member: u64, epoch: u32, sent_below: u64, unacknowledged: &[u64]) -> MemberReport {
    MemberReport {
        member,
        epoch,
        received_below: sent_below,
        sent_below,
        unacknowledged: unacknowledged.to_vec(),
        denied: Vec::new(),
    }
}

fn join(
    group: &mut SharedSubscription,
    report: &MemberReport,
    expiry_s: Option<u32>,
) -> Result<(), SharedSubscriptionResponse> {
    let properties = SharedSubscriptionMember {
        client_id: format!("c{}", report.member),
        user: "u".into(),
        host: [10, 0, 0, 7].into(),
        qos: 2,
        window: 4,
        expiry_s,
    };
    group.join(START, report, &properties, &StartOffsets::default())
}

/// Only the member with that id may read a topic name that is a number.
fn assign(group: &mut SharedSubscription) {
    group.assign(|(id, _), (name, _)| name.parse().unwrap_or(id) == id);
}

/// Adds a record to the backlog. Returns whether the group has taken it from there.
fn offer(group: &mut SharedSubscription, offset: u64, qos: u8, name: &str) -> bool {
    let mut read = MatchedRecords::default();
    read.push(Offset(offset), qos, name, true);
    group.backlog.push(PARTITION, read, Offset(offset + 1));
    assign(group);
    group.backlog.front().is_none()
}

fn waiting(group: &SharedSubscription) -> Vec<u64> {
    group.waiting.values().map(|it| it.record.1.0).collect()
}

/// What the next dispatcher loads if `group` is saved now.
fn reloaded(group: &SharedSubscription) -> SharedSubscription {
    let bytes = group.encode(&group.backlog.first_unassigned(&StartOffsets::default()));
    SharedSubscription::decode(&bytes, group.config, START).expect("it was encoded")
}

fn group_of(members: &[u64], config: GroupConfig) -> SharedSubscription {
    let mut group = SharedSubscription::new(config);
    for member in members {
        join(&mut group, &report(*member, 1, 0, &[]), Some(9)).expect("it is new");
    }
    group
}

/// Reports that `member` has completed its assignments below `serial`.
fn complete(group: &mut SharedSubscription, member: u64, serial: u64) {
    group
        .report(START, &report(member, 1, serial, &[]))
        .expect("it is a member");
}

/// The offsets that `member` is handed after the returned records are assigned.
fn handed(group: &mut SharedSubscription, member: u64) -> Vec<u64> {
    assign(group);
    let assignments = group.hand_out(&report(member, 1, 0, &[]), 0, u64::MAX);
    assignments.iter().map(|it| it.offset.0).collect()
}

/// A group in which member 1 was handed the offsets 0 to 3, with QoS 1, 2, 1, 2, and member 2 none.
fn loaded_group(expiry_s: Option<u32>) -> SharedSubscription {
    let mut group = SharedSubscription::default();
    join(&mut group, &report(1, 1, 0, &[]), expiry_s).expect("it is new");
    (0..4).for_each(|at| assert!(offer(&mut group, at, 1 + at as u8 % 2, "a")));
    assert!(!offer(&mut group, 4, 1, "a"));
    assert_eq!(group.hand_out(&report(1, 1, 0, &[]), 0, 0), []);
    let mut group = reloaded(&group);
    join(&mut group, &report(2, 1, 0, &[]), Some(9)).expect("it is new");
    group
}

#[test]
fn members_get_records_in_turn() {
    let mut group = SharedSubscription::default();
    for member in [1, 2] {
        join(&mut group, &report(member, 1, 0, &[]), None).expect("it is new");
    }
    (0..5).for_each(|at| assert!(offer(&mut group, at, 1, "a")));
    assert_eq!(
        [1, 2].map(|member| handed(&mut group, member)),
        [vec![0, 2, 4], vec![1, 3]]
    );
}

#[test]
fn a_disconnect_returns_the_unsent_records_and_the_end_of_the_session_those_of_qos_1() {
    let mut group = loaded_group(Some(9));
    group.disconnect(START, &report(1, 1, 2, &[0, 1]), 500);
    assert_eq!(group.expiry_s(), 500 + EXPIRY_MARGIN_S);
    assert_eq!(handed(&mut group, 2), [2, 3]);
    assert_eq!(
        group.report(START, &report(1, 1, 4, &[])),
        Err(SharedSubscriptionResponse::Fenced)
    );
    group.checked(1, None);
    assert_eq!(handed(&mut group, 2), [2, 3, 0]);
}

#[test]
fn a_member_that_vanishes_keeps_every_qos_2_record_that_it_may_have_sent() {
    let mut group = loaded_group(None);
    group
        .report(MEMBER_TIMEOUT, &report(2, 1, 0, &[]))
        .expect("it is a member");
    group.tick(MEMBER_TIMEOUT);
    assert_eq!(handed(&mut group, 2), [0, 2]);
}

#[test]
fn a_pause_of_the_dispatcher_removes_no_member() {
    let mut group = loaded_group(None);
    group.tick(START);
    group.tick(2 * MEMBER_TIMEOUT);
    assert!(group.has_member(1));
}

#[test]
fn only_the_end_of_its_connection_takes_records_from_a_stored_member() {
    let stored = |epoch, is_connected| {
        Some(StoredMember {
            epoch,
            is_connected,
            sent_below: 3,
        })
    };
    for (stored, expected) in [
        (stored(1, true), &[][..]),
        (stored(0, false), &[]),
        (stored(1, false), &[3]),
        (stored(2, true), &[3]),
    ] {
        let mut group = loaded_group(Some(9));
        group.checked(1, stored);
        assert_eq!(handed(&mut group, 2), expected, "{stored:?}");
    }
}

#[test]
fn a_resumed_session_fences_the_reports_of_its_earlier_connection() {
    let mut group = loaded_group(Some(9));
    join(&mut group, &report(1, 2, 3, &[0, 1, 2]), Some(9)).expect("it is later");
    group.leave(START, &report(1, 1, 0, &[]));
    assert_eq!(waiting(&group), [3]);
    assert_eq!(
        join(&mut group, &report(1, 1, 0, &[]), Some(9)),
        Err(SharedSubscriptionResponse::Fenced)
    );
}

#[test]
fn a_member_that_resumes_after_a_crash_returns_no_qos_0_record_that_it_was_handed() {
    let mut group = SharedSubscription::default();
    join(&mut group, &report(1, 1, 0, &[]), Some(9)).expect("it is new");
    (0..2).for_each(|at| assert!(offer(&mut group, at, at as u8, "a")));
    assert_eq!(handed(&mut group, 1), [0, 1]);
    assert!(offer(&mut group, 2, 0, "a"));
    join(&mut group, &report(1, 2, 0, &[]), Some(9)).expect("its epoch is newer");
    assert_eq!(waiting(&group), [1, 2]);
}

#[test]
fn a_record_waits_for_a_member_that_may_read_it_while_the_others_continue() {
    let mut group = loaded_group(Some(9));
    let mut offer = |at, reader| offer(&mut group, at, 1, &format!("{reader}"));
    assert!(offer(4, 1) && offer(5, 2) && offer(6, 0));
    let waiting = (7..5_000).take_while(|at| offer(*at, 1)).count();
    assert_eq!(waiting, assign::WAITING_MAX.get() - 1);
    assert_eq!(handed(&mut group, 2), [5]);
    group
        .report(START, &report(1, 1, 2, &[]))
        .expect("it is a member");
    assert_eq!(handed(&mut group, 1), [2, 3, 4, 7]);
}

#[test]
fn a_denied_record_goes_to_another_member_and_is_dropped_once_all_have_returned_it() {
    let mut group = loaded_group(Some(9));
    let denied = |member, sent_below| MemberReport {
        denied: vec![sent_below],
        received_below: 4,
        ..report(member, 1, sent_below, &[])
    };
    group.report(START, &denied(1, 2)).expect("it is a member");
    let assigned = [1, 2].map(|member| handed(&mut group, member)).concat();
    assert_eq!(assigned, [3, 2]);
    group.report(START, &denied(1, 2)).expect("it is a member");
    assert!(group.waiting.is_empty(), "a repeated report has no effect");
    group.report(START, &denied(2, 0)).expect("it is a member");
    assert_eq!([1, 2].map(|it| handed(&mut group, it)).concat(), [3]);
    assert!(group.waiting.is_empty());
}

#[test]
fn a_stored_group_has_its_golden_bytes() {
    let mut group = group_of(&[1], GroupConfig::default());
    group.skip_qos0_below(&[(PARTITION, Offset(2))].into_iter().collect());
    assert!(offer(&mut group, 5, 1, "a") && offer(&mut group, 6, 2, "b"));
    let (_, returned) = group
        .members
        .get_mut(&1)
        .unwrap()
        .assigned
        .pop_first()
        .unwrap();
    group
        .waiting
        .insert(returned.offer.sequence, returned.offer);
    let bytes = group.encode(&group.backlog.first_unassigned(&StartOffsets::default()));
    highwater_golden::check("mqtt-shared-subscription", |_| {
        vec![highwater_golden::line("group", &bytes)]
    });
    let loaded = reloaded(&group);
    assert_eq!(
        (waiting(&loaded), loaded.members[&1].assigned.len()),
        (vec![5], 1)
    );
}

#[test]
fn members_with_lowered_windows_fill_theirs_in_turn() {
    let mut group = group_of(&[1, 2], GroupConfig::default());
    (0..3).for_each(|offset| assert!(offer(&mut group, offset, 1, "a")));
    group.limit_other_windows(1);
    (3..12).for_each(|offset| _ = offer(&mut group, offset, 1, "a"));
    assert_eq!([1, 2].map(|id| handed(&mut group, id).len()), [4, 1]);
    complete(&mut group, 1, 4);
    group.limit_other_windows(1);
    assert_eq!([1, 2].map(|id| handed(&mut group, id).len()), [1, 4]);
}
