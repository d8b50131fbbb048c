//! Groups that assign by topic name.

use super::*;

fn by_name(members: &[u64]) -> SharedSubscription {
    group_of(members, GroupConfig::new("g", "g", false))
}

fn owner(members: &[u64], name: &str) -> u64 {
    let mut group = by_name(members);
    offer(&mut group, 0, 1, name);
    *members
        .iter()
        .find(|it| handed(&mut group, **it) == [0])
        .expect("one has it")
}

/// A name that `member` owns in a group of the members 1 and 2.
fn name_of(member: u64) -> String {
    let mut names = (0..64).map(|it| format!("n{it}"));
    names
        .find(|it| owner(&[1, 2], it) == member)
        .expect("each member has names")
}

#[test]
fn a_new_member_takes_its_share_of_the_names_and_no_other_name_moves() {
    let names = (0..600).map(|it| format!("n{it}"));
    let owners = names.map(|it| (owner(&[1, 2], &it), owner(&[1, 2, 3], &it)));
    let moved: Vec<_> = owners.filter(|(old, new)| old != new).collect();
    assert!(moved.iter().all(|(_, new)| *new == 3));
    assert!((160..240).contains(&moved.len()), "{}", moved.len());
}

#[test]
fn a_name_waits_for_its_full_member_while_other_names_continue() {
    let mut group = by_name(&[1, 2]);
    (0..7).for_each(|at| assert!(offer(&mut group, at, 1, &name_of(1 + at / 6))));
    assert_eq!(handed(&mut group, 2), [6]);
    complete(&mut group, 1, 3);
    assert_eq!(handed(&mut group, 1), [3, 4, 5]);
}

#[test]
fn a_name_moves_once_its_old_member_has_acknowledged_it_even_after_a_failover() {
    let mut group = by_name(&[1]);
    offer(&mut group, 0, 1, &name_of(2));
    join(&mut group, &report(2, 1, 0, &[]), None).expect("it is new");
    offer(&mut group, 1, 1, &name_of(2));
    let mut group = reloaded(&group);
    complete(&mut group, 2, 0);
    offer(&mut group, 2, 1, &name_of(2));
    assert_eq!(waiting(&group), [1, 2]);
    complete(&mut group, 1, 1);
    assert_eq!(handed(&mut group, 2), [1, 2]);
}

#[test]
fn a_name_waits_for_an_offline_session_and_then_continues_in_the_order_of_reading() {
    let mut group = by_name(&[1, 2]);
    // The offsets start again when the name moves to another partition.
    for at in [8, 9, 0, 1, 2] {
        offer(&mut group, at, 1, &name_of(1));
    }
    group.disconnect(START, &report(1, 1, 2, &[1]), 9);
    assert!(handed(&mut group, 2).is_empty());
    group.checked(1, None);
    assert_eq!(handed(&mut group, 2), [9, 0, 1, 2]);
}
