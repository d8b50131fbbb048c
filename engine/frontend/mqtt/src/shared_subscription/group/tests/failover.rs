//! Assignments that are not durable, and notifications that are lost.

use super::*;
use crate::peer::MemberHeartbeat;

#[test]
fn only_assignments_that_the_next_dispatcher_must_know_wait_for_a_snapshot() {
    for (by_name_groups, is_single_node, expected) in [
        ("", true, [false, false, true]),
        ("w,x*", false, [true, false, true]),
        ("x,w*", true, [true; 3]),
    ] {
        let waits = [0, 1, 2].map(|qos| {
            let mut group = group_of(
                &[1],
                GroupConfig::new("workers", by_name_groups, is_single_node),
            );
            assert_eq!(reloaded(&group).has_unsaved_qos0, !expected[0]);
            let saved_version = group.version;
            offer(&mut group, 0, qos, "a");
            group
                .hand_out(&report(1, 1, 0, &[]), 0, saved_version)
                .is_empty()
        });
        assert_eq!(waits, expected, "{by_name_groups:?}");
    }
}

#[test]
fn the_next_dispatcher_reuses_no_serial_that_a_member_may_have() {
    let mut group = group_of(&[1], GroupConfig::default());
    let (saved_version, mut next) = (group.version, reloaded(&group));
    let handed_out = (0..2 * assign::RESERVED_SERIALS.get()).take_while(|at| {
        complete(&mut group, 1, *at);
        offer(&mut group, *at, 1, "a");
        !group
            .hand_out(&report(1, 1, *at, &[]), 0, saved_version)
            .is_empty()
    });
    let sent_below = handed_out.count() as u64;
    complete(&mut next, 1, sent_below);
    offer(&mut next, 0, 1, "a");
    complete(&mut next, 1, sent_below);
    assert_eq!(
        next.hand_out(&report(1, 1, 0, &[]), 0, 0),
        [],
        "it has reserved no serials yet"
    );
    assert_eq!(handed(&mut next, 1), [0]);
}

#[test]
fn a_qos_1_assignment_waits_until_the_return_of_lower_serials_is_durable() {
    let mut group = group_of(&[1], GroupConfig::default());
    offer(&mut group, 0, 1, "a");
    let saved_version = group.version;
    group.tick(SILENT);
    complete(&mut group, 1, 0);
    assert_eq!(handed(&mut group, 1), [0]);
    assert_eq!(group.hand_out(&report(1, 1, 0, &[]), 0, saved_version), []);
}

#[test]
fn a_denied_serial_of_the_previous_dispatcher_returns_the_later_assignments() {
    let mut group = reloaded(&group_of(&[1], GroupConfig::default()));
    complete(&mut group, 1, 0);
    offer(&mut group, 7, 1, "a");
    let denied = MemberReport {
        denied: vec![0],
        received_below: assign::RESERVED_SERIALS.get() + 1,
        ..report(1, 1, 0, &[])
    };
    group.report(START, &denied).expect("it is a member");
    assert_eq!(waiting(&group), [7]);
}

#[test]
fn heartbeats_ask_for_a_poll_until_the_member_has_its_assignments() {
    let mut group = group_of(&[1], GroupConfig::default());
    let is_idle = |group: &mut SharedSubscription, received_below| {
        group.heartbeat(
            START,
            &MemberHeartbeat {
                dispatcher: 0,
                member: 1,
                epoch: 1,
                received_below,
            },
            u64::MAX,
        )
    };
    assert!(handed(&mut group, 1).is_empty() && is_idle(&mut group, 0));
    offer(&mut group, 0, 1, "a");
    assert_eq!(
        [(); 2].map(|()| group.take_notifications(u64::MAX).count()),
        [1, 0]
    );
    assert!(!is_idle(&mut group, 0), "the notification was lost");
    assert_eq!(handed(&mut group, 1), [0]);
    assert!(!is_idle(&mut group, 0), "the response was lost");
    assert!(is_idle(&mut group, 1));
}
