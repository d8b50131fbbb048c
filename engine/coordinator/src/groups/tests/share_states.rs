//! The stored state of share partitions: fencing, durability, deletion and memory.

use std::sync::Arc;

use highwater_types::ShareStateResponse::{Current, Fenced, Limited, Loaded, Unknown};
use highwater_types::{
    DeliveryState, LeaderEpoch, Offset, Principal, ShareLoadId, ShareRange, ShareState,
    ShareStateRequest, ShareStateResponse, TopicIdPartition,
};

use super::share_members::share;
use super::world::*;
use crate::groups::*;

pub(crate) fn partition(index: u32) -> TopicIdPartition {
    TopicIdPartition::new(topic_id("t"), index)
}

/// A state with ranges of two records each, which are alternately available and complete.
pub(crate) fn state(start: u64, range_count: usize) -> ShareState {
    let states = [
        DeliveryState::Available { delivery_count: 1 },
        DeliveryState::Complete,
    ];
    let ranges = (start..)
        .step_by(2)
        .zip(states.into_iter().cycle())
        .take(range_count);
    let range = |(at, state)| ShareRange {
        start: Offset(at),
        end: Offset(at + 2),
        state,
    };
    ShareState {
        start: Offset(start),
        leader_epoch: LeaderEpoch(1),
        ranges: ranges.map(range).collect(),
    }
}

pub(super) fn load(epoch: u32) -> ShareStateRequest {
    ShareStateRequest::Load {
        leader_epoch: LeaderEpoch(epoch),
    }
}

pub(super) fn write(load: ShareLoadId, sequence: u64, state: ShareState) -> ShareStateRequest {
    ShareStateRequest::Write {
        load,
        sequence,
        state,
    }
}

pub(super) fn verify(load: ShareLoadId) -> ShareStateRequest {
    ShareStateRequest::Verify { load }
}

impl Harness {
    /// Sends `request` for a partition of `t`. The id of a load is its token.
    pub(super) fn send_access(&mut self, index: u32, request: ShareStateRequest) -> Token {
        let token = self.token();
        let access = ShareAccess {
            group: text("g"),
            partition: partition(index),
            topic: text("t"),
            partition_count: 8,
            request,
            new_load: ShareLoadId(token.0),
            writer: None,
        };
        self.handle(Event::ShareState(token, access));
        token
    }

    fn access(&mut self, request: ShareStateRequest) -> Result<ShareStateResponse, GroupError> {
        let token = self.send_access(0, request);
        match self.responses.remove(&token) {
            Some(Response::ShareState(result)) => result,
            other => panic!("{other:?}"),
        }
    }

    fn loaded(&mut self, epoch: u32) -> (ShareLoadId, Option<ShareState>) {
        match self.access(load(epoch)) {
            Ok(Loaded { load, state }) => (load, state),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn alter(&mut self, index: u32, start: u64) -> Option<Response> {
        let start = ShareStart {
            partition_count: 8,
            offset: Some(Offset(start)),
            leader_epoch: LeaderEpoch(1),
        };
        let alter = AlterShareOffsets {
            owner: Principal::anonymous(),
            group: text("g"),
            starts: [(partition(index), start)].into(),
        };
        self.request(|token| Event::AlterShareOffsets(token, alter))
    }

    pub(super) fn delete_states(&mut self) -> Option<Response> {
        self.request(|token| Event::DeleteShareOffsets(token, text("g"), [topic_id("t")].into()))
    }

    pub(super) fn delete_group(&mut self) -> Option<Response> {
        self.request(|token| Event::DeleteGroup(token, text("g")))
    }

    fn starts(&self) -> Vec<u64> {
        self.coordinator
            .share_states("g")
            .map(|it| it.1.start.0)
            .collect()
    }
}

/// An empty group whose load has written the start offset 5.
fn consumed() -> (Harness, ShareLoadId) {
    let mut world = Harness::with_topic(1);
    world.assigned(share("a", 0));
    let (id, stored) = world.loaded(1);
    assert_eq!(
        (stored, world.access(write(id, 1, state(5, 2)))),
        (None, Ok(Current))
    );
    world.beat(share("a", -1)).unwrap();
    (world, id)
}

#[test]
fn a_load_needs_a_subscription_or_state() {
    let mut world = Harness::with_topic(1);
    assert_eq!(world.access(load(1)), Ok(Unknown));
    world.assigned(ConsumerHeartbeat {
        topics: Some(vec![text("u")]),
        ..share("a", 0)
    });
    assert_eq!(world.access(load(1)), Ok(Unknown));
}

#[test]
fn a_load_fences_earlier_loads_and_leaders_also_after_a_failover() {
    let (mut world, old) = consumed();
    let (new, stored) = world.loaded(2);
    assert_eq!(stored, Some(state(5, 2)));
    world.restart();
    for request in [load(1), verify(old), write(old, 2, state(9, 0))] {
        assert_eq!(world.access(request), Ok(Fenced));
    }
    assert_eq!(
        (world.access(verify(new)), world.starts()),
        (Ok(Current), vec![5])
    );
}

#[test]
fn retries_and_verifications_wait_for_the_write_and_append_nothing() {
    let (mut world, id) = consumed();
    world.syncs_at_once = false;
    let (log_len, next) = (world.log.len(), write(id, 2, state(9, 0)));
    let tokens = [next.clone(), next, write(id, 1, state(5, 2)), verify(id)]
        .map(|it| world.send_access(0, it));
    assert_eq!((world.responses.len(), world.starts()), (0, vec![5]));
    world.sync_all();
    assert!(
        tokens
            .iter()
            .all(|it| world.responses[it] == Response::ShareState(Ok(Current)))
    );
    assert_eq!((world.log.len(), world.starts()), (log_len + 1, vec![9]));
}

#[test]
fn invalid_states_are_not_written() {
    let (mut world, id) = consumed();
    let below_start = ShareState {
        start: Offset(6),
        ..state(5, 1)
    };
    for state in [
        below_start,
        state(5, SHARE_RANGES_MAX + 1),
        state(1 << 63, 0),
    ] {
        assert!(matches!(
            world.access(write(id, 2, state)),
            Err(GroupError::InvalidRequest(_))
        ));
    }
}

#[test]
fn a_reset_or_a_deletion_fences_the_leader() {
    let cases: [(fn(&mut Harness) -> Option<Response>, _); 3] = [
        (|it| it.alter(0, 2), Some(state(2, 0))),
        (Harness::delete_states, None),
        (Harness::delete_group, None),
    ];
    for (change, expected) in cases {
        let (mut world, id) = consumed();
        change(&mut world);
        world.assigned(share("a", 0));
        assert_eq!(world.access(write(id, 2, state(9, 0))), Ok(Fenced));
        assert_eq!(world.loaded(1).1, expected);
    }
}

#[test]
fn a_group_expires_only_after_its_last_topic_was_deleted() {
    let (mut world, _) = consumed();
    world.coordinator.config.offsets_retention_ms = 1_000;
    world.pass(6_000_000);
    assert_eq!(
        (world.starts(), world.coordinator.topics()),
        (vec![5], vec![topic_id("t")])
    );
    world.fails_appends = true;
    world.handle(Event::TopicsDeleted(vec![topic_id("t")]));
    world.fails_appends = false;
    world.pass(1_200_000);
    world.compact(&mut || true);
    assert!(
        world.log.iter().all(
            |it| matches!(&it.1, Append::Records(all) | Append::Atomic(all) if all.is_empty())
        )
    );
}

#[test]
fn an_admitted_member_makes_progress_when_the_memory_is_exhausted() {
    let mut world = Harness::with_topic(1);
    world.assigned(share("a", 0));
    world.limit_memory(0);
    world.restart();
    assert_eq!(world.beat(share("a", 2)), Ok((2, None)));
    let (id, _) = world.loaded(1);
    assert_eq!(
        world.access(write(id, 1, state(5, SHARE_RANGES_RESERVED + 1))),
        Ok(Limited)
    );
    assert_eq!(
        world.access(write(id, 1, state(5, SHARE_RANGES_RESERVED))),
        Ok(Current)
    );
}

#[test]
fn the_reservations_of_one_user_do_not_keep_another_out() {
    let mut world = Harness::with_topic(50);
    world.limit_memory(1_150_000);
    let mut joins = |user: &str, group: u32| {
        world.restart();
        world
            .beat(ConsumerHeartbeat {
                owner: Principal::user(user),
                group: text(&group.to_string()),
                ..share("a", 0)
            })
            .is_ok()
    };
    assert_eq!((0..20).find(|it| !joins("greedy", *it)), Some(10));
    assert!(joins("other", 20));
}

#[test]
fn truncation_removes_offsets_and_epochs_that_the_partition_has_lost() {
    let value = |epoch, state| SharePartitionValue {
        initial_partitions: 1,
        leader_epoch_min: LeaderEpoch(epoch),
        load: None,
        sequence: 0,
        state: Some(Arc::new(state)),
    };
    let (stored, mut shorter) = (value(7, state(4, 3)), state(4, 2));
    shorter.ranges[1].end = Offset(7);
    assert_eq!(stored.truncated(Offset(10), LeaderEpoch(8)), stored);
    assert_eq!(
        stored.truncated(Offset(7), LeaderEpoch(8)),
        value(7, shorter)
    );
    assert_eq!(
        stored.truncated(Offset(3), LeaderEpoch(1)),
        value(1, state(3, 0))
    );
}
