//! The membership and the assignments of share groups.

use std::collections::BTreeMap;

use super::cluster::*;
use super::random::Draw;
use super::world::*;
use crate::groups::*;

/// A ShareGroupHeartbeat, which subscribes to the topic `t` if it joins.
pub(super) fn share(member: &str, epoch: i32) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        group_type: GroupType::Share,
        topics: (epoch == 0).then(|| vec![text("t")]),
        ..beat(member, epoch)
    }
}

fn assignments(world: &Harness) -> BTreeMap<String, Named> {
    let members = world
        .coordinator
        .describe_share("g")
        .into_iter()
        .flat_map(|it| it.members);
    members
        .map(|it| (it.id.to_string(), named(&it.assignment)))
        .collect()
}

#[test]
fn members_share_a_partition_and_keep_their_epochs_after_a_failover() {
    let mut world = Harness::with_topic(1);
    assert_eq!(world.assigned(share("a", 0)), (2, of_t(&[0])));
    assert_eq!(world.assigned(share("b", 0)), (3, of_t(&[0])));
    world.restart();
    assert_eq!(
        (world.group_type(), world.state()),
        (Some(GroupType::Share), GroupState::Stable)
    );
    assert_eq!(world.beat(share("b", 3)), Ok((3, None)));
    for _lost_response in 0..2 {
        assert_eq!(world.assigned(share("a", 2)), (3, of_t(&[0])));
    }
    for epoch in [1, 4] {
        assert_eq!(
            world.beat(share("a", epoch)),
            Err(GroupError::FencedMemberEpoch)
        );
    }
}

#[test]
fn the_partitions_of_a_member_move_when_its_session_expires() {
    let mut world = Harness::with_topic(2);
    world.assigned(share("a", 0));
    world.pass(29_000);
    assert_eq!(world.assigned(share("b", 0)), (3, of_t(&[1])));
    world.pass(1_000);
    assert_eq!(world.assigned(share("b", 3)), (4, of_t(&[0, 1])));
    assert_eq!(world.beat(share("a", 2)), Err(GroupError::UnknownMember));
}

#[test]
fn the_assignment_interval_delays_new_partitions_but_not_an_unsubscription() {
    let mut world = Harness::with_topic(1);
    world.cluster.assignment_interval_ms = 1_000;
    world.assigned(share("a", 0));
    world.pass(300);
    let token = world.send(share("b", 0));
    let response = world.received(token).unwrap();
    assert_eq!(
        (response.assignment, response.heartbeat_interval_ms),
        (Some(of_t(&[])), 700)
    );
    world.pass(700);
    assert_eq!(world.assigned(share("b", 2)), (3, of_t(&[0])));
    let unsubscribe = ConsumerHeartbeat {
        topics: Some(Vec::new()),
        ..share("b", 3)
    };
    assert_eq!(world.assigned(unsubscribe), (4, of_t(&[])));
}

#[test]
fn malformed_heartbeats_and_members_beyond_the_limit_are_rejected() {
    let mut world = Harness::with_topic(1);
    world.coordinator.config.share_group_size_max = 1;
    let with = |topics| ConsumerHeartbeat {
        topics,
        ..share("a", 0)
    };
    for request in [
        with(None),
        with(Some(Vec::new())),
        share("", 0),
        share("a", -2),
    ] {
        assert!(matches!(
            world.beat(request),
            Err(GroupError::InvalidRequest(_))
        ));
    }
    assert_eq!(world.beat(share("a", 1)), Err(GroupError::GroupNotFound));
    world.assigned(share("a", 0));
    assert_eq!(world.beat(share("b", 0)), Err(GroupError::GroupFull));
}

#[test]
fn the_requests_of_other_group_types_do_not_change_a_share_group() {
    let mut world = Harness::with_topic(1);
    for epoch in [0, -1] {
        world.beat(share("a", epoch)).unwrap();
        let (log_len, wrong_type) = (world.log.len(), GroupError::NotConsumerGroup);
        assert_eq!(world.beat(first("b")), Err(wrong_type));
        assert_eq!(world.beat(beat("a", -1)), Err(wrong_type));
        assert_eq!(world.commit(commit("", -1, "t", 5)), Err(wrong_type));
        assert_eq!(world.coordinator.describe_consumer("g"), Err(wrong_type));
        assert_eq!(world.leave(identity("a")), Err(GroupError::UnknownMember));
        assert_eq!(world.heartbeat("a", 2), Err(GroupError::UnknownMember));
        let token = world.join(join(""));
        assert_eq!(
            world.joined(token).error,
            Some(GroupError::InconsistentProtocol)
        );
        assert_eq!(world.log.len(), log_len);
    }
}

#[test]
fn the_id_of_another_group_is_available_only_after_its_deletion() {
    let mut world = Harness::with_topic(1);
    world.commit(commit("", -1, "t", 5)).unwrap();
    assert_eq!(world.beat(share("a", 0)), Err(GroupError::NotShareGroup));
    assert_eq!(
        world.alter(0, 1),
        Some(Response::AlterShareOffsets(Err(GroupError::NotShareGroup)))
    );
    world.delete_group();
    assert_eq!(world.assigned(share("a", 0)), (2, of_t(&[0])));
}

#[test]
fn assignments_are_complete_balanced_and_sticky() {
    for seed in 0..24 {
        let (mut draw, count) = (Draw(seed), 1 + seed as u32 % 8);
        let mut world = Harness::with_topic(count);
        world.checks_replay = false;
        for _ in 0..80 {
            let (before, id) = (assignments(&world), draw.below(16).to_string());
            let leaves = before.contains_key(&id);
            world.beat(share(&id, -i32::from(leaves))).unwrap();
            world.assigned(share("permanent", 0));
            let after = assignments(&world);
            let members_of = |index| {
                after
                    .values()
                    .filter(|it| it.contains(&(text("t"), index)))
                    .count()
            };
            for sizes in [
                Vec::from_iter((0..count).map(members_of)),
                after.values().map(Named::len).collect(),
            ] {
                let (min, max) = (*sizes.iter().min().unwrap(), *sizes.iter().max().unwrap());
                assert!(min > 0 && max <= min + 1, "seed {seed}: {after:?}");
            }
            if before.len().min(after.len()) >= count as usize {
                let moved = before
                    .iter()
                    .filter(|(id, old)| after.get(*id).is_some_and(|new| new != *old));
                assert!(
                    moved.count() <= usize::from(leaves),
                    "seed {seed}: {before:?} {after:?}"
                );
            }
        }
    }
}
