//! Conversion between classic and consumer groups, and classic members of a consumer group.

use super::cluster::*;
use super::world::*;
use crate::groups::*;

fn t(partitions: &[u32]) -> Named {
    named(&of_t(partitions))
}

impl Harness {
    /// Joins with the classic protocol; the response must come at once.
    fn rejoin(&mut self, id: &str, owned: &Named) -> JoinResponse {
        let token = self.join(classic(id, &["t"], owned));
        self.joined(token)
    }

    /// Joins and syncs; as the leader, the member assigns itself `share`. Returns the member id,
    /// the generation and the assignment.
    fn rebalance(&mut self, id: &str, owned: &Named, share: &Named) -> (String, i32, Named) {
        let joined = self.rejoin(id, owned);
        assert_eq!(joined.error, None);
        let (id, generation) = (joined.member_id, joined.generation);
        let token = self.send_sync(identity(&id), generation, vec![(id.clone(), encode(share))]);
        (
            id.to_string(),
            generation,
            decode(&self.synced(token).unwrap()),
        )
    }

    /// Creates a consumer group with the member `a` and a classic member, which owns the only
    /// partition. Returns the id of the latter, whose generation is 2.
    fn mixed() -> (Self, String) {
        let mut world = Self::with_topic(1);
        let (id, ..) = world.rebalance("", &t(&[]), &t(&[0]));
        assert_eq!(world.assigned(first("a")), (2, of_t(&[])));
        assert_eq!(
            world.rebalance(&id, &t(&[]), &t(&[])),
            (id.clone(), 2, t(&[0]))
        );
        (world, id)
    }
}

#[test]
fn a_classic_member_keeps_its_partitions_through_an_upgrade_until_it_revokes_them() {
    let mut world = Harness::with_topic(2);
    let (id, generation, all) = world.rebalance("", &t(&[]), &t(&[0, 1]));
    assert_eq!(world.assigned(first("a")), (2, of_t(&[])));
    assert_eq!(world.group_type(), Some(GroupType::Consumer));
    assert_eq!(world.coordinator.describe("g"), None);
    world.restart();

    let rejoin = Err(GroupError::RebalanceInProgress);
    assert_eq!(world.heartbeat(&id, generation), rejoin);
    assert_eq!(world.commit(commit(&id, generation, "t", 5)), Ok(()));
    let (_, generation, kept) = world.rebalance(&id, &all, &t(&[]));
    assert_eq!((generation, kept.len()), (1, 1));
    assert_eq!(world.beat(beat("a", 2)), Ok((2, None)));
    assert_eq!(world.heartbeat(&id, 1), rejoin);
    assert_eq!(world.rebalance(&id, &kept, &t(&[])).1, 2);
    assert_eq!(world.heartbeat(&id, 2), Ok(()));
    assert_eq!(world.heartbeat(&id, 1), Err(GroupError::IllegalGeneration));
    assert_eq!(named(&world.assigned(beat("a", 2)).1), &all - &kept);
    assert_eq!(world.state(), GroupState::Stable);

    assert_eq!(world.heartbeat("a", 2), Err(GroupError::UnknownMember));
    assert_eq!(world.beat(beat(&id, 2)), Err(GroupError::UnknownMember));
}

#[test]
fn an_upgrade_respects_a_cooperative_revocation_in_progress() {
    let mut world = Harness::with_topic(2);
    let (id, _, all) = world.rebalance("", &t(&[]), &t(&[0, 1]));
    world.rebalance(&id, &all, &t(&[0]));
    assert_eq!(world.assigned(first("a")), (3, of_t(&[])));
    world.rebalance(&id, &t(&[0]), &t(&[]));
    assert_eq!(world.assigned(beat("a", 3)), (3, of_t(&[1])));
}

#[test]
fn an_upgrade_makes_waiting_members_rejoin() {
    let mut world = Harness::with_topic(2);
    world.rebalance("", &t(&[]), &t(&[0, 1]));
    let waiting = world.join(classic("", &["t"], &t(&[])));
    world.assigned(first("a"));
    let rejected = world.joined(waiting);
    assert_eq!(rejected.error, Some(GroupError::RebalanceInProgress));
    assert_eq!(world.rejoin(&rejected.member_id, &t(&[])).error, None);
    assert_eq!(world.member_ids().len(), 3);
}

#[test]
fn a_group_that_cannot_be_upgraded_is_left_unchanged() {
    let is_rejected = |world: &mut Harness| {
        let got = world.beat(first("a"));
        assert_eq!(world.beat(beat("a", 1)), Err(GroupError::NotConsumerGroup));
        assert_eq!(world.state(), GroupState::Stable);
        matches!(got, Err(GroupError::NotUpgradable(_)))
    };
    let mut world = Harness::with_topic(1);
    world.stable();
    assert!(is_rejected(&mut world));

    let mut world = Harness::with_topic(1);
    let joined = world.rejoin("", &t(&[]));
    let with_user_data = b"\x00\x01\x00\x00\x00\x00\x00\x00\x00\x01x".to_vec();
    let shares = vec![(joined.member_id.clone(), with_user_data.into())];
    world.send_sync(identity(&joined.member_id), 1, shares);
    assert!(is_rejected(&mut world));

    for policy in [MigrationPolicy::Downgrade, MigrationPolicy::Disabled] {
        let mut world = Harness::with_topic(1);
        world.coordinator.config.consumer.migration_policy = policy;
        world.rebalance("", &t(&[]), &t(&[0]));
        assert!(is_rejected(&mut world));
    }
}

#[test]
fn empty_groups_convert_under_any_policy_and_keep_their_offsets() {
    let mut world = Harness::with_topic(1);
    world.coordinator.config.consumer.migration_policy = MigrationPolicy::Disabled;
    world.commit(commit("", -1, "t", 5)).unwrap();
    world.assigned(first("a"));
    world.beat(beat("a", -1)).unwrap();
    let (id, generation) = world.stable();
    assert_eq!(
        (world.group_type(), generation),
        (Some(GroupType::Classic), 3)
    );
    world.leave(identity(&id)).unwrap();
    assert_eq!(world.assigned(first("a")), (5, of_t(&[0])));
    world.restart();
    assert_eq!(world.offset("t"), Some(5));
}

#[test]
fn the_group_is_downgraded_when_the_last_new_member_goes_and_rebalances_even_after_a_failover() {
    let (mut world, id) = Harness::mixed();
    world.beat(beat("a", -1)).unwrap();
    for _ in 0..2 {
        assert_eq!(world.group_type(), Some(GroupType::Classic));
        assert_eq!(
            world.heartbeat(&id, 2),
            Err(GroupError::RebalanceInProgress)
        );
        assert_eq!(world.commit(commit(&id, 2, "t", 5)), Ok(()));
        world.restart();
    }
    assert_eq!(*world.rejoin(&id, &t(&[0])).leader, id);

    let (mut world, id) = Harness::mixed();
    for _ in 0..9 {
        assert_eq!(world.heartbeat(&id, 2), Ok(()));
        world.pass(5_000);
    }
    assert_eq!(world.state(), GroupState::PreparingRebalance);
}

#[test]
fn without_a_downgrade_classic_members_still_learn_of_new_partitions() {
    let (mut world, id) = Harness::mixed();
    world.coordinator.config.consumer.migration_policy = MigrationPolicy::Upgrade;
    world.leave(identity("a")).unwrap();
    world.rebalance(&id, &t(&[]), &t(&[]));
    assert_eq!(world.group_type(), Some(GroupType::Consumer));
    world.cluster.set("t", 2);
    assert_eq!(
        world.heartbeat(&id, 3),
        Err(GroupError::RebalanceInProgress)
    );
    assert_eq!(world.rebalance(&id, &t(&[]), &t(&[])).2, t(&[0, 1]));
}

#[test]
fn member_records_that_a_failed_downgrade_left_never_come_back() {
    let (mut world, id) = Harness::mixed();
    world.fails_appends = true;
    assert_eq!(world.beat(beat("a", -1)), Err(GroupError::NotWritten));
    world.fails_appends = false;
    world.rebalance(&id, &t(&[]), &t(&[0]));
    world.restart();
    assert_eq!(world.group_type(), Some(GroupType::Classic));
    world.assigned(first("b"));
    world.restart();
    assert_eq!(world.member_ids(), ["b", &id]);
}

#[test]
fn a_static_member_changes_its_protocol_and_keeps_its_partitions() {
    let mut world = Harness::with_topic(1);
    let instance_id = Some(text("i"));
    let restart_as_classic = |world: &mut Harness| {
        let token = world.join(Join {
            instance_id: Some(text("i")),
            ..classic("", &["t"], &t(&[]))
        });
        world.joined(token).member_id
    };
    let id = restart_as_classic(&mut world);
    world.send_sync(identity(&id), 1, vec![(id.clone(), encode(&t(&[0])))]);
    let request = ConsumerHeartbeat {
        instance_id,
        ..first("a")
    };
    assert_eq!(world.assigned(request).1, of_t(&[0]));
    assert_eq!(world.member_ids(), ["a"]);

    restart_as_classic(&mut world);
    let members = world.coordinator.describe("g").unwrap().members;
    assert_eq!(decode(&members[0].assignment), t(&[0]));
}

#[test]
fn a_classic_member_of_a_consumer_group_is_validated_and_must_rejoin_in_time() {
    let (mut world, id) = Harness::mixed();
    let mut other_protocol = classic("", &["t"], &t(&[]));
    other_protocol.protocols[0].name = text("sticky");
    for request in [join(""), other_protocol] {
        let token = world.join(request);
        let error = world.joined(token).error;
        assert_eq!(error, Some(GroupError::InconsistentProtocol));
    }
    world.cluster.set("t", 2);
    let mut epoch = 2;
    for _ in 0..12 {
        assert_eq!(
            world.heartbeat(&id, 2),
            Err(GroupError::RebalanceInProgress)
        );
        epoch = world.beat(beat("a", epoch)).unwrap().0;
        world.pass(5_000);
    }
    assert_eq!(world.member_ids(), ["a"]);
}
