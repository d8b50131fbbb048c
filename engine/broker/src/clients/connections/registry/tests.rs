//! Which connection is closed at a limit, and the order of pages.

use super::*;

fn open(registry: &mut Registry, host: u8) -> Arc<ClientConnection> {
    registry.open(([10, 0, 0, host], 1).into(), (Protocol::Kafka, 1_000), 0)
}

/// Tries ten logins under a limit of six, and returns the admitted connections.
fn fill(registry: &mut Registry, user: &str) -> Vec<Arc<ClientConnection>> {
    let mut all: Vec<_> = (0..10).map(|_| open(registry, 1)).collect();
    all.retain(|connection| {
        registry
            .log_in(connection, &Principal::user(user), 6)
            .is_ok()
    });
    all
}

fn closed(all: &[Arc<ClientConnection>]) -> Vec<usize> {
    (0..all.len())
        .filter(|at| all[*at].close_reason().is_some())
        .collect()
}

#[test]
fn one_user_gets_all_connections_and_loses_its_newest_down_to_an_equal_share() {
    let registry = &mut Registry::new(&MemoryAccount::default());
    let (first, second) = (fill(registry, "a"), fill(registry, "b"));
    assert_eq!(
        (first.len(), second.len(), fill(registry, "a").len()),
        (6, 3, 0)
    );
    assert_eq!((closed(&first), closed(&second)), (vec![3, 4, 5], vec![]));
}

#[test]
fn a_user_who_has_filled_the_memory_with_other_state_takes_no_connections() {
    let account = MemoryAccount::new(highwater_types::MemoryBudget::new(64_000));
    let registry = &mut Registry::new(&account);
    let fleet = fill(registry, "fleet");
    let sessions = Table::unmonitored(MemoryKind::MqttSessions, &account);
    sessions.add(&Principal::user("eve"), 28_000);
    let eve = open(registry, 2);
    assert!(registry.log_in(&eve, &Principal::user("eve"), 99).is_err());
    assert_eq!(closed(&fleet), [0; 0]);
}

#[test]
fn a_reauthentication_at_the_limit_needs_no_room() {
    let registry = &mut Registry::new(&MemoryAccount::default());
    let all = fill(registry, "a");
    assert_eq!(registry.log_in(&all[0], &Principal::user("a"), 6), Ok(None));
}

#[test]
fn the_oldest_pending_connection_of_the_largest_address_is_reclaimed_also_behind_a_proxy() {
    let registry = &mut Registry::new(&MemoryAccount::default());
    let all = [1, 2, 2, 2].map(|host| open(registry, host));
    registry.set_address(&all[1], ([10, 0, 0, 3], 1).into());
    registry.reclaim_pending();
    assert_eq!(closed(&all), [2]);
}

#[test]
fn a_page_has_only_logged_in_connections_after_the_cursor() {
    let registry = &mut Registry::new(&MemoryAccount::default());
    let (first, _) = (fill(registry, "a"), fill(registry, "b"));
    let count = |cursor, user: Option<&str>| {
        registry
            .after(cursor, user.map(Principal::user).as_ref())
            .count()
    };
    let cursor = || Some(first[0].key());
    assert_eq!(
        [
            count(None, None),
            count(cursor(), None),
            count(cursor(), Some("a")),
            count(cursor(), Some("b"))
        ],
        [6, 5, 2, 3]
    );
}

#[test]
fn an_entry_is_small() {
    assert!(size_of::<ClientConnection>() <= 136);
}
