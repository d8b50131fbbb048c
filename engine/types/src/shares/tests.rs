//! Tests of the rule by which principals share a resource.

use super::*;

const LIMIT: usize = 1_200;

fn empty() -> Shares {
    Shares::new(Resource {
        name: "entries",
        limit: "fixed",
    })
}

/// Adds entries for `user` until one is rejected; returns their number.
fn fill(shares: &mut Shares, user: &str) -> usize {
    let (principal, before) = (Principal::user(user), shares.used());
    while shares.admit(&principal, 1, LIMIT).is_ok() {
        shares.add(&principal, 1);
    }
    shares.used() - before
}

#[test]
fn the_first_principal_gets_the_whole_limit_and_each_later_one_gets_some() {
    let mut shares = empty();
    let counts = ["a", "b", "c", "d", "a"].map(|user| fill(&mut shares, user));
    assert_eq!(counts, [LIMIT, 150, 50, 25, 0]);
}

#[test]
fn a_principal_that_holds_more_than_the_headroom_can_still_grow() {
    let mut shares = empty();
    shares.add(&Principal::user("fleet"), 400);
    fill(&mut shares, "greedy");
    assert_eq!(fill(&mut shares, "fleet"), 150);
}

#[test]
fn a_greedy_principal_that_is_not_the_largest_leaves_room() {
    let mut shares = empty();
    for user in ["a", "b", "c"] {
        shares.add(&Principal::user(user), 390);
    }
    fill(&mut shares, "greedy");
    assert_eq!(fill(&mut shares, "new"), 15);
}

#[test]
fn one_large_request_cannot_take_the_headroom() {
    let mut shares = empty();
    shares.add(&Principal::user("small"), 10);
    assert!(
        shares
            .admit(&Principal::user("greedy"), LIMIT, LIMIT)
            .is_err()
    );
}

#[test]
fn many_principals_stay_within_the_headroom() {
    let mut shares = empty();
    for user in 0..1_000 {
        fill(&mut shares, &user.to_string());
    }
    assert!(shares.used() <= LIMIT + Shares::headroom(LIMIT));
}

#[test]
fn only_an_excess_is_reclaimed_and_from_the_largest_holder() {
    let mut shares = empty();
    fill(&mut shares, "greedy");
    assert_eq!(shares.reclaim_from(LIMIT), None);
    shares.add(&Principal::user("other"), 1);
    assert_eq!(
        shares.reclaim_from(LIMIT).unwrap().principal,
        Principal::user("greedy")
    );
}

#[test]
fn a_principal_that_holds_nothing_takes_no_memory() {
    let (mut shares, user) = (empty(), Principal::user("a"));
    shares.add(&user, 5);
    shares.replace(&user, 2, 4);
    shares.sub(&user, 7);
    assert_eq!(shares, empty());
}

#[test]
fn an_overshoot_of_the_largest_holder_leaves_room_for_others() {
    let (mut shares, [greedy, other]) = (empty(), ["greedy", "other"].map(Principal::user));
    shares.add(&greedy, 5 * LIMIT);
    let admitted = [(&greedy, 1), (&other, 150), (&other, 151)]
        .map(|(who, amount)| shares.admit(who, amount, LIMIT).is_ok());
    assert_eq!(admitted, [false, true, false]);
}
