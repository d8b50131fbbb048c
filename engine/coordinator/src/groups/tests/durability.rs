//! Consumer groups: what is written, when responses are sent, and what a failed append leaves.

use super::cluster::*;
use super::world::*;
use crate::groups::*;
use highwater_types::Principal;

impl Harness {
    /// Whether compaction would leave no record.
    pub(super) fn is_log_empty(&mut self) -> bool {
        self.compact(&mut || true);
        self.log.iter().all(|(_, append)| match append {
            Append::Records(records) | Append::Atomic(records) => records.is_empty(),
            _ => false,
        })
    }
}

#[test]
fn a_response_waits_for_the_members_own_record_and_a_description_for_all() {
    let mut world = Harness::with_topic(2);
    world.assigned(first("a"));
    world.syncs_at_once = false;
    let idle = || ConsumerHeartbeat {
        topics: Some(vec![]),
        ..first("b")
    };
    // The second request changes nothing, but would reveal what the first has changed.
    let tokens = [world.send(idle()), world.send(idle())];
    let describe = world.token();
    world.handle(Event::ConsumerDescribe(describe, text("g")));
    assert!(world.responses.is_empty());
    world.sync_all();
    for token in tokens {
        assert_eq!(world.received(token).unwrap().member_epoch, 3);
    }
    assert!(world.responses.remove(&describe).is_some());

    let token = world.send(beat("a", 2));
    assert_eq!(world.beat(beat("b", 3)), Ok((3, None)));
    world.handle(Signal::Unload);
    assert_eq!(world.received(token), Err(GroupError::NotCoordinator));
}

#[test]
fn the_records_of_a_failed_append_are_part_of_the_next_one() {
    let mut world = Harness::with_topic(2);
    let kept = world.start_revocation();
    world.fails_appends = true;
    for _ in 0..2 {
        assert_eq!(world.beat(ack("a", 2, &kept)), Err(GroupError::NotWritten));
    }
    assert_eq!(world.beat(beat("b", 3)), Err(GroupError::NotWritten));
    world.fails_appends = false;
    assert_eq!(world.assigned(ack("a", 2, &kept)), (3, kept));
    world.restart();
    assert_eq!(world.state(), GroupState::Stable);
}

#[test]
fn the_expiry_check_retries_a_failed_append() {
    let mut world = Harness::with_topic(1);
    world.assigned(first("a"));
    world.commit(commit("a", 2, "t", 5)).unwrap();
    world.fails_appends = true;
    world.pass(45_000);
    world.fails_appends = false;
    world.pass(600_000);
    world.restart();
    assert_eq!(world.state(), GroupState::Empty);
}

#[test]
fn memory_is_bounded_while_nothing_can_be_written() {
    let mut world = Harness::with_topic(1);
    world.limit_memory(13_000);
    world.fails_appends = true;
    for number in 0..200 {
        let id = format!("m{number}");
        assert!(world.beat(first(&id)).is_err());
        assert!(world.beat(beat(&id, -1)).is_err());
    }
    let tombstones = world.coordinator.groups["g"].member_tombstones();
    assert_eq!(tombstones.len(), 2 * 64);
    // Each JoinGroup would convert the empty group, and so set its tombstones aside.
    let token = world.join(join(""));
    assert_eq!(world.joined(token).error, Some(GroupError::NotWritten));
    for number in 0..200 {
        let group = text(&format!("g{number}"));
        assert!(
            world
                .beat(ConsumerHeartbeat {
                    group,
                    ..first("a")
                })
                .is_err()
        );
    }
    assert_eq!(world.coordinator.groups.len(), 3);
}

#[test]
fn a_member_that_joins_while_its_group_is_being_deleted_stays() {
    let mut world = Harness::with_topic(1);
    world.assigned(first("a"));
    world.commit(commit("a", 2, "t", 5)).unwrap();
    world.beat(beat("a", -1)).unwrap();
    world.syncs_at_once = false;
    world.request(|token| Event::DeleteGroup(token, text("g")));
    world.send(first("b"));
    world.sync_all();
    assert_eq!(
        (world.member_ids(), world.offset("t")),
        (vec!["b".into()], None)
    );
    world.restart();
    assert_eq!(world.state(), GroupState::Stable);
}

#[test]
fn deleting_a_group_deletes_members_whose_removal_was_not_written() {
    let mut world = Harness::with_topic(1);
    world.assigned(first("a"));
    world.fails_appends = true;
    assert_eq!(world.beat(beat("a", -1)), Err(GroupError::NotWritten));
    world.fails_appends = false;
    let deleted = world.request(|token| Event::DeleteGroup(token, text("g")));
    assert_eq!(deleted, Some(Response::DeleteGroup(Ok(()))));
    assert_eq!(world.state(), GroupState::Dead);
    assert!(world.is_log_empty());
}

#[test]
fn a_heartbeat_in_a_large_group_writes_only_what_it_changes() {
    let mut world = Harness::with_topic(2_000);
    world.checks_replay = false;
    // A classic group is the quickest way to get the members: the assignor then runs only once.
    let member = |number| {
        let id = text(&format!("m{number}"));
        member::Member::joining(id, &classic("", &["t"], &Named::new())).value(Default::default())
    };
    let value = GroupValue {
        creator: Principal::anonymous(),
        since_ms: 0,
        generation: 1,
        protocol_type: Some(text("consumer")),
        protocol_name: Some(text("range")),
        leader: Some(text("m1")),
        members: (1..1_000).map(member).collect(),
    };
    let records = Append::Records(vec![value.record(&text("g"))]);
    world.log.push((AppendId(0), records));
    (world.last, world.durable) = (Some(AppendId(0)), Some(AppendId(0)));
    world.restart();
    let (epoch, assignment) = world.assigned(first("m0"));
    assert_eq!(named(&assignment).len(), 2);

    let mut written = |request| {
        let before = world.log.len();
        world.beat(request).unwrap();
        match &world.log[before..] {
            [] => 0,
            [(_, Append::Atomic(records))] => records.len(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(written(beat("m0", epoch)), 0);
    assert_eq!(written(first("m1")), 1);
    // The group, the member, and the targets of the member and of its partition's last owner.
    assert_eq!(written(first("new")), 4);
    assert_eq!(written(beat("m0", -1)), 3);
    world.check_replay();
}
