//! Tests of the coordinator's resource limits.

use super::world::*;
use crate::groups::*;

#[test]
fn the_id_of_a_member_with_the_longest_name_fits_into_a_string() {
    let mut world = Harness::new();
    let name = text(&"\u{fffd}".repeat(i16::MAX as usize / 3));
    let token = world.join(Join {
        client_id: name.clone(),
        instance_id: Some(name),
        ..join("")
    });
    let response = world.joined(token);
    assert_eq!(response.error, None);
    assert!(
        response.member_id.len() < 2_000,
        "{}",
        response.member_id.len()
    );
}

#[test]
fn a_member_with_too_many_protocols_is_rejected() {
    let mut world = Harness::new();
    let names = |count: usize| Join {
        protocols: (0..count)
            .map(|number| Protocol {
                name: text(&number.to_string()),
                metadata: subscription(&["t"]),
            })
            .collect(),
        ..join("")
    };
    let token = world.join(names(101));
    let rejected = Some(GroupError::InconsistentProtocol);
    assert_eq!(world.joined(token).error, rejected);
    let token = world.join(names(100));
    assert_eq!(world.joined(token).error, None);
}

#[test]
fn groups_without_a_record_are_limited() {
    let mut world = Harness::with(Config::default());
    world.limit_memory(9_000);
    let named = |name: &str| Join {
        group: text(name),
        requires_member_id: true,
        ..join("")
    };
    let begin = |world: &mut Harness, name| {
        let token = world.join(named(name));
        world.joined(token).error
    };
    let (begun, full) = (GroupError::MemberIdRequired, GroupError::GroupFull);
    assert_eq!(begin(&mut world, "a"), Some(begun));
    assert_eq!(begin(&mut world, "b"), Some(begun));
    assert_eq!(begin(&mut world, "c"), Some(full));
    assert_eq!(begin(&mut world, "a"), Some(begun), "already exists");
    // Group `a` gets a record. The other is dropped when their pending members expire.
    let commit = Commit {
        group: text("a"),
        ..commit("", -1, "t", 5)
    };
    world.commit(commit).unwrap();
    assert_eq!(begin(&mut world, "d"), Some(full));
    world.pass(10_000);
    assert_eq!(begin(&mut world, "d"), Some(begun));
}

#[test]
fn members_of_all_groups_share_a_metadata_size_limit() {
    let mut world = Harness::with(Config::default());
    world.limit_memory(7_500);
    let named = |name: &str| Join {
        group: text(name),
        ..join("")
    };
    world.join(named("a"));
    world.join(named("a"));
    let rejected = world.join(named("b"));
    assert_eq!(world.joined(rejected).error, Some(GroupError::GroupFull));
    // Their sessions expire, and their metadata no longer counts.
    world.pass(400_000);
    let token = world.join(named("b"));
    world.pass(3_000);
    assert_eq!(world.joined(token).error, None);
}

#[test]
fn a_fully_rejected_commit_creates_no_group() {
    let mut world = Harness::new();
    let mut rejected = commit("", -1, "t", 5);
    rejected.offsets[0].metadata = text(&"m".repeat(5_000));
    let results = world.commit(rejected);
    assert_eq!(results, Err(GroupError::MetadataTooLarge));
    assert_eq!(world.coordinator.list().count(), 0);
}
