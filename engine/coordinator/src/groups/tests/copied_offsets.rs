//! Offsets that a link copies. The harness compares the state with a replay after every event.

use highwater_types::Principal;

use super::world::*;
use crate::groups::*;

/// Copies `offset`, and returns whether that has written a record.
fn copy(world: &mut Harness, offset: i64) -> Result<bool, GroupError> {
    let token = world.token();
    let copy = CopyOffsets {
        group: text("g"),
        owner: Principal::anonymous(),
        offsets: commit("", -1, "t", offset).offsets,
    };
    world.handle(Event::CopyOffsets(token, copy));
    let Some(Response::Commit(results)) = world.responses.remove(&token) else {
        panic!("the copy has no response");
    };
    results.first().copied().transpose().map(|ok| ok.is_some())
}

fn release(world: &mut Harness) {
    world.handle(Event::ReleaseOffsets(world.coordinator.copied_offsets()));
}

#[test]
fn a_copied_offset_follows_in_both_directions_and_is_written_only_if_it_changes() {
    let mut world = Harness::new();
    assert_eq!(copy(&mut world, 9), Ok(true));
    world.restart();
    assert_eq!(copy(&mut world, 9), Ok(false));
    assert_eq!(copy(&mut world, 3), Ok(true));
    assert_eq!((world.offset("t"), world.log.len()), (Some(3), 2));
}

#[test]
fn a_clients_offset_is_only_moved_forward() {
    let mut world = Harness::new();
    copy(&mut world, 2).unwrap();
    world.commit(commit("", -1, "t", 5)).unwrap();
    assert_eq!(copy(&mut world, 4), Ok(false));
    assert_eq!(copy(&mut world, 6), Ok(true));
}

#[test]
fn nothing_is_copied_into_a_group_with_members() {
    let mut world = Harness::new();
    world.stable();
    assert_eq!(copy(&mut world, 4), Err(GroupError::GroupNotEmpty));
}

#[test]
fn a_copy_supersedes_no_pending_commit() {
    let mut world = Harness::new();
    world.commit_in(7, 5);
    assert_eq!(copy(&mut world, 4), Err(GroupError::NotWritten));
    world.end_transaction(7, false);
    world.syncs_at_once = false;
    let token = world.token();
    world.handle(Event::Commit(token, commit("", -1, "t", 5)));
    assert_eq!(copy(&mut world, 4), Err(GroupError::NotWritten));
}

#[test]
fn the_retention_period_of_a_copied_offset_begins_with_its_release() {
    let (mut world, retention_ms) = (Harness::new(), Config::default().offsets_retention_ms);
    copy(&mut world, 4).unwrap();
    world.pass(2 * retention_ms);
    release(&mut world);
    world.pass(retention_ms / 2);
    assert_eq!(world.offset("t"), Some(4));
    world.pass(retention_ms);
    assert_eq!(world.offset("t"), None);
}

#[test]
fn a_release_supersedes_no_pending_commit() {
    let mut world = Harness::new();
    copy(&mut world, 4).unwrap();
    world.commit_in(7, 5);
    release(&mut world);
    world.end_transaction(7, true);
    assert_eq!(world.offset("t"), Some(5));
}
