//! One user fills the coordinator's memory, and another is still served, also after a reload.

use bytes::Bytes;
use highwater_types::Principal;

use super::cluster::*;
use super::world::*;
use crate::groups::*;

/// Makes a request as a user for a new group, and returns whether it was accepted.
type Attempt = fn(&mut Harness, Principal, &str) -> bool;

fn small() -> Harness {
    let world = Harness::with_topic(2);
    world.limit_memory(100_000);
    world
}

fn classic_member(world: &mut Harness, owner: Principal, group: &str) -> bool {
    let token = world.join(Join {
        owner,
        group: text(group),
        ..join("")
    });
    let joined = world.joined(token);
    let sync = Sync {
        sender: highwater_types::Principal::anonymous(),
        group: text(group),
        member: identity(&joined.member_id),
        generation: joined.generation,
        protocol_type: None,
        protocol_name: None,
        assignments: Vec::new(),
    };
    matches!(
        world.request(|token| Event::Sync(token, sync)),
        Some(Response::Sync(Ok(_)))
    )
}

fn consumer(world: &mut Harness, owner: Principal, group: &str) -> bool {
    world
        .beat(ConsumerHeartbeat {
            owner,
            group: text(group),
            regex: Some(text("t.*")),
            ..first("a")
        })
        .is_ok()
}

fn empty_group(world: &mut Harness, owner: Principal, group: &str) -> bool {
    consumer(world, owner, group)
        && world
            .beat(ConsumerHeartbeat {
                group: text(group),
                ..beat("a", -1)
            })
            .is_ok()
}

fn offset(world: &mut Harness, owner: Principal, group: &str) -> bool {
    world
        .commit(Commit {
            owner,
            group: text(group),
            ..commit("", -1, "t", 5)
        })
        .is_ok()
}

fn fill(world: &mut Harness, attempt: Attempt) {
    let rejected = (0..200).find(|it| !attempt(world, Principal::user("greedy"), &it.to_string()));
    assert!(rejected > Some(10), "{rejected:?}");
}

#[test]
fn only_the_largest_holder_is_rejected_after_a_reload() {
    let cases: [Attempt; 4] = [classic_member, consumer, empty_group, offset];
    for (at, attempt) in cases.into_iter().enumerate() {
        let mut world = small();
        fill(&mut world, attempt);
        world.restart();
        assert!(
            !attempt(&mut world, Principal::user("greedy"), "more"),
            "case {at}"
        );
        assert!(
            attempt(&mut world, Principal::user("other"), "more"),
            "case {at}"
        );
    }
}

#[test]
fn pending_members_do_not_keep_another_user_out_of_their_group() {
    let pending: Attempt = |world, owner, _| {
        let token = world.join(Join {
            owner,
            requires_member_id: true,
            ..join("")
        });
        world.joined(token).error == Some(GroupError::MemberIdRequired)
    };
    let mut world = small();
    fill(&mut world, pending);
    assert!(pending(&mut world, Principal::user("other"), "g"));
}

#[test]
fn an_existing_member_cannot_grow_beyond_the_limit() {
    let (mut world, large) = (small(), "x".repeat(110_000));
    let (id, generation) = world.stable();
    let mut request = join(&id);
    request.protocols[0].metadata = Bytes::from(large.clone());
    let token = world.join(request);
    assert_eq!(world.joined(token).error, Some(GroupError::GroupFull));

    world.limit_memory(0);
    world.join(join(&id));
    let token = world.sync(&id, generation + 1, &[(&id, &large)]);
    assert_eq!(world.synced(token), Err(GroupError::GroupFull));
    let token = world.sync(&id, generation + 1, &[(&id, "a little more")]);
    assert!(world.synced(token).is_ok());
}

#[test]
fn partitions_that_are_created_after_the_subscription_are_admitted_first() {
    let mut world = small();
    let (epoch, _) = world.assigned(first("a"));
    let token = world.join(classic("", &["t"], &Named::new()));
    let joined = world.joined(token);
    world.cluster.set("t", 1_000);
    assert!(
        world
            .heartbeat(&joined.member_id, joined.generation)
            .is_err()
    );
    assert_eq!(world.beat(beat("a", epoch)), Err(GroupError::GroupFull));
}

#[test]
fn existing_offsets_are_updated_while_new_ones_are_rejected() {
    let mut world = small();
    world.commit(commit("", -1, "t", 5)).unwrap();
    world.limit_memory(0);
    let mut both = commit("", -1, "u", 6);
    both.offsets.extend(commit("", -1, "t", 6).offsets);
    let expected = Response::Commit(vec![Err(GroupError::OffsetsFull), Ok(())]);
    assert_eq!(
        world.request(|token| Event::Commit(token, both)),
        Some(expected)
    );

    // The second transaction would need another copy of the offset.
    for (syncs_at_once, offset) in [(true, 10), (false, 20)] {
        world.syncs_at_once = syncs_at_once;
        world.commit_in(1, offset);
        world.commit_in(2, offset + 1);
        world.end_transaction(1, true);
        world.end_transaction(2, true);
        world.sync_all();
        assert_eq!(world.offset("t"), Some(offset));
    }
}

#[test]
fn offsets_count_before_they_are_durable() {
    let mut world = small();
    world.syncs_at_once = false;
    for partition in 0..1_000 {
        let mut request = commit("", -1, "t", 5);
        request.offsets[0].partition = partition;
        world.request(|token| Event::Commit(token, request));
    }
    assert!((10..400).contains(&world.log.len()), "{}", world.log.len());
}

#[test]
fn update_usage_releases_the_expired_members_of_a_full_table() {
    let mut world = small();
    fill(&mut world, classic_member);
    world.pass(20_000);
    world.coordinator.update_usage(world.now);
    let account = world.coordinator.usage.account();
    assert_eq!(account.used(highwater_types::MemoryKind::GroupMembers), 0);
}
