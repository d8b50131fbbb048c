//! Consumer groups: reconciliation, fencing, static members, subscriptions, timeouts and offsets.

use highwater_types::{ProducerEpoch, ProducerId, ProducerIdAndEpoch};

use super::cluster::*;
use super::world::*;
use crate::groups::*;

fn with(mut request: ConsumerHeartbeat, edit: fn(&mut ConsumerHeartbeat)) -> ConsumerHeartbeat {
    edit(&mut request);
    request
}

fn instance(request: ConsumerHeartbeat) -> ConsumerHeartbeat {
    with(request, |it| it.instance_id = Some(text("i")))
}

fn by_regex(member: &str, pattern: &str) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        topics: None,
        regex: Some(text(pattern)),
        ..first(member)
    }
}

/// Returns the partition of `t` that `half`, one of two partitions, does not have.
fn other(half: &Assignment) -> u32 {
    u32::from(*half == of_t(&[0]))
}

#[test]
fn a_partition_moves_only_after_its_owner_has_revoked_it() {
    let mut world = Harness::with_topic(2);
    let kept = world.start_revocation();
    assert_eq!(world.beat(beat("b", 3)), Ok((3, None)));
    assert_eq!(world.beat(ack("a", 2, &of_t(&[0, 1]))), Ok((2, None)));
    assert_eq!(world.beat(beat("b", 3)), Ok((3, None)));
    assert_eq!(world.beat(ack("a", 2, &kept)), Ok((3, None)));
    assert_eq!(world.state(), GroupState::Reconciling);
    assert_eq!(world.assigned(beat("b", 3)), (3, of_t(&[other(&kept)])));
    assert_eq!(world.state(), GroupState::Stable);

    assert_eq!(world.beat(beat("b", -1)), Ok((-1, None)));
    assert_eq!(world.state(), GroupState::Assigning);
    assert_eq!(world.assigned(beat("a", 3)), (4, of_t(&[0, 1])));
    let sample = world.coordinator.samples().next().unwrap();
    assert_eq!(
        (sample.member_count, sample.rebalances),
        (1, [2, 0, 1, 0, 0])
    );
}

#[test]
fn malformed_heartbeats_are_rejected_and_create_no_group() {
    let mut world = Harness::with_topic(1);
    let invalid: [fn(&mut ConsumerHeartbeat); 10] = [
        |it| it.group = text(""),
        |it| it.member_id = text(""),
        |it| it.member_id = text(&"x".repeat(70_000)),
        |it| it.instance_id = Some(text("")),
        |it| it.rebalance_timeout_ms = -1,
        |it| it.topics = None,
        |it| it.owned = None,
        |it| it.owned = Some(of_t(&[0])),
        |it| it.member_epoch = -2,
        |it| it.member_epoch = -5,
    ];
    for (case, edit) in invalid.into_iter().enumerate() {
        let got = world.beat(with(first("a"), edit));
        assert!(matches!(got, Err(GroupError::InvalidRequest(_))), "{case}");
    }
    let unknown = with(first("a"), |it| it.assignor = Some(text("nope")));
    assert_eq!(world.beat(unknown), Err(GroupError::UnsupportedAssignor));
    for pattern in ["(((", "a)|(b", "(a{100}){1000}", &"a".repeat(40_000)] {
        let got = world.beat(by_regex("a", pattern));
        assert_eq!(got, Err(GroupError::InvalidRegex));
    }
    for epoch in [5, -1] {
        assert_eq!(world.beat(beat("a", epoch)), Err(GroupError::GroupNotFound));
    }
    assert_eq!(world.state(), GroupState::Dead);

    let token = world.send(with(first(""), |it| it.draw = Some(7)));
    assert_eq!(world.received(token).unwrap().member_id.len(), 32);
    assert_eq!(world.beat(beat("a", 5)), Err(GroupError::UnknownMember));
}

#[test]
fn the_previous_epoch_gets_the_lost_response_again_and_other_epochs_are_fenced() {
    let mut world = Harness::with_topic(2);
    let kept = world.start_revocation();
    world.beat(ack("a", 2, &kept)).unwrap();
    // The group moves on, but a member that is behind does not.
    world.beat(beat("b", -1)).unwrap();
    for _ in 0..2 {
        assert_eq!(world.assigned(ack("a", 2, &kept)), (3, kept.clone()));
    }
    let fenced = [
        beat("a", 2),
        ack("a", 2, &of_t(&[0, 1])),
        ack("a", 1, &kept),
        beat("a", 4),
    ];
    for request in fenced {
        assert_eq!(world.beat(request), Err(GroupError::FencedMemberEpoch));
    }
    assert_eq!(world.assigned(first("a")), (4, of_t(&[0, 1])));
}

#[test]
fn a_static_member_returns_to_its_partitions_without_a_rebalance() {
    let mut world = Harness::with_topic(2);
    world.assigned(instance(first("a")));
    let early = world.beat(instance(first("b")));
    assert_eq!(early, Err(GroupError::UnreleasedInstance));
    assert_eq!(world.beat(instance(beat("a", -2))), Ok((-2, None)));
    assert_eq!(world.beat(beat("a", 2)), Err(GroupError::FencedMemberEpoch));
    world.restart();
    assert_eq!(world.assigned(instance(first("b"))), (2, of_t(&[0, 1])));
    let zombie = world.beat(instance(beat("a", 2)));
    assert_eq!(zombie, Err(GroupError::FencedInstance));

    world.beat(instance(beat("b", -2))).unwrap();
    world.pass(45_000);
    assert_eq!(world.state(), GroupState::Empty);
}

#[test]
fn a_member_that_does_not_revoke_in_time_is_removed() {
    let mut world = Harness::with_topic(2);
    world.start_revocation();
    world.pass(19_999);
    world.beat(beat("a", 2)).unwrap();
    world.pass(1);
    assert_eq!(world.member_ids(), ["b"]);
    assert_eq!(world.assigned(beat("b", 3)), (4, of_t(&[0, 1])));
}

#[test]
fn the_settings_of_a_group_apply_at_the_next_heartbeat_and_survive_a_failover() {
    let mut world = Harness::with_topic(1);
    world.assigned(first("a"));
    world.cluster.settings = GroupSettings {
        session_timeout_ms: Some(7_000),
        heartbeat_interval_ms: Some(500),
    };
    let token = world.send(beat("a", 2));
    assert_eq!(world.received(token).unwrap().heartbeat_interval_ms, 500);
    world.restart();
    world.pass_without_timers(60_000);
    world.handle(Signal::Reachable);
    world.pass(6_999);
    assert_eq!(world.state(), GroupState::Stable);
    world.pass(1);
    assert_eq!(world.state(), GroupState::Empty);
}

#[test]
fn the_partition_of_a_recreated_topic_waits_for_the_revocation_of_the_deleted_one() {
    let mut world = Harness::with_topic(2);
    world.assigned(first("a"));
    world.cluster.recreate("t");
    assert_eq!(world.assigned(first("b")), (3, of_t(&[])));
    assert_eq!(world.assigned(beat("a", 2)), (2, of_t(&[])));
    world.restart();
    assert_eq!(world.beat(beat("b", 3)), Ok((3, None)));
    world.assigned(ack("a", 2, &of_t(&[])));
    let (_, assignment) = world.assigned(beat("b", 3));
    assert!(assignment.keys().eq([&world.cluster.topics["t"].0]));
}

#[test]
fn only_changes_of_subscribed_topics_start_a_rebalance() {
    let mut world = Harness::with_topic(1);
    world.assigned(first("a"));
    world.cluster.set("u", 1);
    world.restart();
    let appends = world.log.len();
    assert_eq!(world.beat(beat("a", 2)), Ok((2, None)));
    assert_eq!(world.log.len(), appends);
    world.cluster.set("t", 2);
    assert_eq!(world.assigned(beat("a", 2)), (3, of_t(&[0, 1])));
}

#[test]
fn a_regular_expression_matches_whole_names_that_the_member_may_describe() {
    let mut world = Harness::with_topic(1);
    for name in ["at", "u", "vu"] {
        world.cluster.set(name, 1);
    }
    world.cluster.denied = vec!["u"];
    let (epoch, assignment) = world.assigned(by_regex("a", "t|u|v"));
    assert_eq!(assignment, of_t(&[0]));

    // Another member's heartbeat runs the assignor before the rights of `a` are known again.
    world.restart();
    let idle = with(first("b"), |it| it.topics = Some(vec![]));
    world.assigned(idle);
    let (epoch, assignment) = world.beat(beat("a", epoch)).unwrap();
    assert_eq!(assignment, None);

    world.cluster.denied.clear();
    world.cluster.version += 1;
    let (_, assignment) = world.assigned(beat("a", epoch));
    assert!(assignment.keys().eq(&[topic_id("t"), topic_id("u")]));
}

#[test]
fn the_assignor_that_most_members_prefer_is_used() {
    let mut world = Harness::with_topic(1);
    let assignor = |world: &Harness| world.coordinator.describe_consumer("g").unwrap().assignor;
    world.assigned(first("a"));
    assert_eq!(assignor(&world), Assignor::Uniform);
    let range = with(beat("a", 2), |it| it.assignor = Some(text("range")));
    assert_eq!(world.beat(range), Ok((3, None)));
    assert_eq!(assignor(&world), Assignor::Range);
    world.assigned(with(first("b"), |it| it.assignor = Some(text("uniform"))));
    assert_eq!(assignor(&world), Assignor::Uniform);
}

#[test]
fn the_limits_reject_new_members_but_not_existing_ones() {
    let limits: [fn(&mut Harness); 3] = [
        |it| it.coordinator.config.consumer.group_size_max = 2,
        |it| it.limit_memory(5_200),
        |it| it.coordinator.config.group_bytes_max = 900,
    ];
    for limit in limits {
        let mut world = Harness::with_topic(1);
        limit(&mut world);
        world.assigned(first("a"));
        world.assigned(first("b"));
        world.restart();
        assert_eq!(world.beat(first("c")), Err(GroupError::GroupFull));
        world.assigned(first("b"));
        world.beat(beat("a", -1)).unwrap();
        world.assigned(first("c"));
    }
    let mut world = Harness::with_topic(1);
    world.coordinator.config.member_bytes_max = 1_000;
    assert_eq!(world.beat(first("a")), Err(GroupError::MemberTooLarge));
}

#[test]
fn subscribed_partitions_count_towards_the_memory_limit() {
    let in_group = |group: &str, topic: &str| ConsumerHeartbeat {
        group: text(group),
        topics: Some(vec![text(topic)]),
        ..first("a")
    };
    for large in [first("a"), by_regex("a", "t")] {
        let mut world = Harness::with_topic(1_000);
        world.cluster.set("u", 1);
        world.limit_memory(200_000);
        world.assigned(in_group("small", "u"));
        let (epoch, _) = world.assigned(large);
        assert_eq!(world.beat(in_group("h", "t")), Err(GroupError::GroupFull));
        let resubscribes = in_group("small", "t");
        assert_eq!(world.beat(resubscribes), Err(GroupError::GroupFull));
        world.assigned(in_group("small", "u"));
        world.beat(beat("a", epoch)).unwrap();
        world.beat(beat("a", -1)).unwrap();
        world.assigned(in_group("h", "t"));
    }
}

#[test]
fn an_older_epoch_commits_only_partitions_that_the_member_has_owned_since() {
    let mut world = Harness::with_topic(2);
    let kept = world.start_revocation();
    let moved = other(&kept);
    let at = |member: &str, epoch, partition| {
        let mut commit = commit(member, epoch, "t", 5);
        commit.offsets[0].partition = partition;
        commit
    };
    assert_eq!(world.commit(at("a", 2, moved)), Ok(()));
    world.beat(ack("a", 2, &kept)).unwrap();
    world.assigned(beat("b", 3));
    world.restart();
    assert_eq!(world.commit(at("a", 2, 1 - moved)), Ok(()));
    for (member, epoch) in [("a", 2), ("a", 4), ("b", 2), ("b", 0), ("b", -1)] {
        let got = world.commit(at(member, epoch, moved));
        assert_eq!(got, Err(GroupError::StaleMemberEpoch), "{member} {epoch}");
    }
    for (member, epoch) in [("unknown", 3), ("", -1)] {
        let got = world.commit(at(member, epoch, 0));
        assert_eq!(got, Err(GroupError::UnknownMember));
    }
    let old_version = Commit {
        supports_member_epoch: false,
        ..at("a", 3, 0)
    };
    assert_eq!(
        world.commit(old_version),
        Err(GroupError::UnsupportedVersion)
    );

    let (id, epoch) = (ProducerId(1), ProducerEpoch(0));
    let transactional = |commit| Commit {
        transaction: Some(ProducerIdAndEpoch { id, epoch }),
        ..commit
    };
    let zombie = world.commit(transactional(at("a", 2, moved)));
    assert_eq!(zombie, Err(GroupError::StaleMemberEpoch));
    assert_eq!(world.commit(transactional(at("b", 3, moved))), Ok(()));
    assert_eq!(world.commit(transactional(at("", -1, moved))), Ok(()));

    let fetch = |member, epoch| world.coordinator.validate_fetch("g", member, epoch);
    assert_eq!((fetch(Some("a"), 3), fetch(None, -1)), (Ok(()), Ok(())));
    assert_eq!(fetch(Some("a"), 2), Err(GroupError::StaleMemberEpoch));
    assert_eq!(fetch(Some("unknown"), 3), Err(GroupError::UnknownMember));
}

#[test]
fn offsets_of_subscribed_topics_are_kept_until_the_group_has_been_empty_for_the_retention() {
    let mut world = Harness::with_topic(1);
    world.coordinator.config.offsets_retention_ms = 1_000_000;
    world.cluster.settings.session_timeout_ms = Some(10_000_000);
    world.assigned(with(first("a"), |it| it.regex = Some(text("u.*"))));
    for topic in ["t", "u1", "v"] {
        world.commit(commit("a", 2, topic, 5)).unwrap();
    }
    world.restart();
    let delete = DeleteOffsets {
        group: text("g"),
        partitions: vec![(text("t"), 0), (text("u1"), 0), (text("w"), 0)],
    };
    let subscribed = Err(GroupError::SubscribedToTopic);
    assert_eq!(
        world.request(|token| Event::DeleteOffsets(token, delete)),
        Some(Response::DeleteOffsets(Ok(vec![
            subscribed,
            subscribed,
            Ok(())
        ])))
    );
    assert_eq!(
        world.request(|token| Event::DeleteGroup(token, text("g"))),
        Some(Response::DeleteGroup(Err(GroupError::GroupNotEmpty)))
    );
    world.pass(1_200_000);
    let offsets = |world: &Harness| ["t", "u1", "v"].map(|topic| world.offset(topic));
    assert_eq!(offsets(&world), [Some(5), Some(5), None]);

    world.beat(beat("a", -1)).unwrap();
    world.restart();
    world.pass(600_000);
    assert_eq!(offsets(&world), [Some(5), Some(5), None]);
    world.pass(600_000);
    assert_eq!(world.state(), GroupState::Dead);
    assert!(world.is_log_empty());
}

#[test]
fn a_group_can_be_larger_than_one_batch_but_its_unwritten_members_cannot() {
    let mut world = Harness::with_topic(1);
    world.coordinator.config.group_bytes_max = 30_000;
    let large = |id: usize| ConsumerHeartbeat {
        rack_id: Some(text(&"r".repeat(5_000))),
        ..first(&id.to_string())
    };
    for id in 0..12 {
        world.assigned(large(id));
    }
    world.fails_appends = true;
    for id in 12..24 {
        assert_eq!(world.beat(large(id)), Err(GroupError::NotWritten));
    }
    assert_eq!(world.coordinator.groups["g"].member_count(), 14);
    world.fails_appends = false;
    assert!((0..2).any(|_| world.beat(large(24)).is_ok()));
}
