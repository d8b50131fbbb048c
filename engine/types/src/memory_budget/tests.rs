//! Tests of the decisions about memory.

use super::*;

const LIMIT: usize = 128_000;
const BUDGET: MemoryBudget = MemoryBudget::new(LIMIT);
const HALF: StateLimits = StateLimits {
    limit: LIMIT / 2,
    loaded: 0,
    failover: LIMIT / 4 * 3,
};

fn empty() -> FairUsage {
    FairUsage::new(MemoryKind::Connections.resource())
}

/// Adds entries of one kind until one is rejected, and returns their bytes.
fn fill(usage: &mut FairUsage, limits: StateLimits, user: &str, growth: Growth) -> usize {
    let (user, mut held) = (Principal::user(user), 0);
    while limits.admit(usage, (&user, held), 100, growth).is_ok() {
        usage.add(&user, 100);
        held += 100;
    }
    held
}

#[test]
fn one_user_gets_half_of_the_limit_and_leaves_room_for_its_clients_and_for_others() {
    let usage = &mut empty();
    assert_eq!(fill(usage, HALF, "eve", Growth::New), LIMIT / 2);
    assert_eq!(fill(usage, HALF, "eve", Growth::Existing), 4_000);
    assert_eq!(fill(usage, HALF, "ann", Growth::New), 4_000);
    assert_eq!(fill(usage, HALF, "eve", Growth::New), 0);
}

#[test]
fn a_smaller_attacker_does_not_disconnect_the_largest_holder() {
    let usage = &mut empty();
    usage.add(&Principal::user("fleet"), 50_000);
    fill(usage, HALF, "eve", Growth::New);
    fill(usage, HALF, "eve", Growth::Existing);
    assert_eq!(fill(usage, HALF, "fleet", Growth::Existing), 500);
}

#[test]
fn any_number_of_users_stay_within_five_eighths() {
    let usage = &mut empty();
    for growth in [Growth::New, Growth::Existing] {
        for user in 0..300 {
            fill(usage, HALF, &user.to_string(), growth);
        }
    }
    assert_eq!(usage.used(), LIMIT / 8 * 5);
}

#[test]
fn state_that_was_loaded_above_the_limit_can_still_be_used() {
    let (usage, loaded) = (&mut empty(), LIMIT);
    usage.add(&Principal::user("ann"), loaded);
    let limits = StateLimits { loaded, ..HALF };
    assert_eq!(fill(usage, limits, "ann", Growth::New), 0);
    assert_eq!(fill(usage, limits, "ann", Growth::Existing), 4_000);
}

#[test]
fn others_have_room_beside_the_state_of_a_failover_after_the_broker_has_returned() {
    for loaded in [BUDGET.state_limit(2, true), BUDGET.failover_state()] {
        let usage = &mut empty();
        usage.add(&Principal::user("eve"), loaded - 9_000);
        usage.add(&Principal::user("ann"), 9_000);
        let limits = StateLimits {
            limit: BUDGET.state_limit(2, false),
            loaded,
            ..HALF
        };
        fill(usage, limits, "eve", Growth::Existing);
        assert_eq!(fill(usage, limits, "ann", Growth::New), 3_000);
    }
}

#[test]
fn all_state_of_a_failed_broker_fits_into_one_other() {
    assert_eq!(2 * BUDGET.state_limit(3, false), LIMIT / 4 * 3);
    assert!(BUDGET.state_limit(3, true) > LIMIT / 2);
}

#[test]
fn nothing_is_rejected_below_half_and_each_class_has_a_floor() {
    for held in (0..=LIMIT / 2).step_by(1_000) {
        assert!((LIMIT / 2..=LIMIT / 8 * 5).contains(&(held + BUDGET.buffers_max(held))));
        let state = BUDGET.state_limit_beside(LIMIT / 2, held);
        assert!(held + state >= LIMIT / 2);
        assert!(held + state <= LIMIT / 8 * 5 || state == LIMIT / 4);
    }
    assert_eq!(BUDGET.state_limit_beside(LIMIT / 2, LIMIT), LIMIT / 4);
}

#[test]
fn a_kind_of_buffer_gets_what_is_free_or_else_an_equal_share() {
    let share = |mut others: [usize; 3]| MemoryBudget::buffer_share(900, &mut others);
    let shares = [[0, 0, 0], [100, 0, 50], [900, 0, 0], [900, 60, 900]].map(share);
    assert_eq!(shares, [900, 750, 450, 280]);
}

#[test]
fn caches_shrink_before_half_of_the_limit_is_in_use() {
    let size = |state| BUDGET.cache_size(400, MemoryUse { state, buffers: 0 });
    assert_eq!(
        [48_000, 56_000, 64_000, LIMIT].map(size),
        [400, 200, 100, 100]
    );
}
