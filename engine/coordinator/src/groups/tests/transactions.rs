//! Offsets in transactions. The harness compares the state with a replay after every event.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::world::*;
use crate::groups::*;

fn is_unstable(world: &Harness) -> bool {
    world.coordinator.is_unstable("g", &text("t"), 0)
}

#[test]
fn an_offset_takes_effect_only_when_its_transaction_commits() {
    for (commit, expected) in [(true, Some(5)), (false, None)] {
        let mut world = Harness::new();
        world.commit_in(7, 5);
        world.restart();
        assert_eq!((world.offset("t"), is_unstable(&world)), (None, true));
        world.end_transaction(7, commit);
        assert_eq!((world.offset("t"), is_unstable(&world)), (expected, false));
    }
}

#[test]
fn the_later_record_wins_whatever_the_order_of_the_markers() {
    let mut world = Harness::new();
    world.commit_in(7, 5);
    world.commit_in(8, 6);
    world.end_transaction(8, true);
    world.end_transaction(7, true);
    assert_eq!(world.offset("t"), Some(6));

    world.commit_in(7, 10);
    world.commit(commit("", -1, "t", 9)).unwrap();
    world.end_transaction(7, true);
    assert_eq!(world.offset("t"), Some(9));
}

#[test]
fn a_transactional_commit_of_an_old_generation_is_rejected() {
    let mut world = Harness::new();
    let (id, generation) = world.stable();
    world.commit_in(7, 5);
    let Some((_, Append::Transactional(producer, _))) = world.log.last() else {
        panic!("a commit without a member is accepted");
    };
    let old = Commit {
        transaction: Some(*producer),
        ..commit(&id, generation - 1, "t", 6)
    };
    assert_eq!(world.commit(old), Err(GroupError::IllegalGeneration));
}

#[test]
fn offsets_do_not_expire_while_a_transaction_is_open() {
    let mut world = Harness::new();
    world.commit(commit("", -1, "t", 1)).unwrap();
    world.commit_in(7, 5);
    world.pass(2 * Config::default().offsets_retention_ms);
    world.end_transaction(7, false);
    assert_eq!(world.offset("t"), Some(1));
}

#[test]
fn random_commits_markers_and_deletions_equal_their_replay() {
    for seed in 0..40 {
        let (mut world, mut random) = (Harness::new(), ChaCha8Rng::seed_from_u64(seed));
        for offset in 0..100 {
            world.syncs_at_once = random.next_u32() % 2 == 0;
            let (producer, token) = (i64::from(random.next_u32() % 3), world.token());
            match random.next_u32() % 12 {
                0 => world.handle(Event::DeleteGroup(token, text("g"))),
                1 => world.handle(Event::TopicsDeleted(vec![topic_id("t")])),
                2 => world.handle(Event::Commit(token, commit("", -1, "t", offset))),
                3 => world.restart(),
                4..8 => world.end_transaction(producer, random.next_u32() % 2 == 0),
                _ => world.commit_in(producer, offset),
            }
        }
    }
}
