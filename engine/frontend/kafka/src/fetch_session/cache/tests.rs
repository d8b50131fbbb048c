//! Tests of the fetch session cache.

use highwater_types::TopicId;

use super::*;

fn key(partition: i32) -> Key {
    Key {
        id: TopicId::NONE,
        name: Some("t".into()),
        partition,
    }
}

fn requested(partitions: std::ops::Range<i32>) -> Vec<(Key, FetchParams)> {
    let asked = FetchParams {
        fetch_offset: 0,
        max_bytes: 1,
        current_epoch: -1,
        last_fetched_epoch: -1,
    };
    partitions
        .map(|partition| (key(partition), asked))
        .collect()
}

fn begin(
    cache: &mut SessionCache,
    at: (i32, i32),
    asked: &[(Key, FetchParams)],
    now: u64,
) -> Result<FetchContext, SessionError> {
    cache.begin(
        &Principal::user("ann"),
        at,
        asked,
        &[],
        Duration::from_secs(now),
        now,
    )
}

const STALE_AFTER: Duration = Duration::from_secs(120);

#[test]
fn a_wrong_epoch_leaves_the_session_usable_at_the_expected_one() {
    let mut cache = SessionCache::new(2, STALE_AFTER);
    let created = begin(&mut cache, (0, 0), &requested(0..2), 0).unwrap();
    let id = created.id();
    assert_eq!(
        begin(&mut cache, (id, 5), &[], 1),
        Err(SessionError::WrongEpoch)
    );
    assert_eq!(
        begin(&mut cache, (id, 1), &[], 1),
        Ok(FetchContext::Incremental { id, epoch: 1 })
    );
    assert_eq!(
        begin(&mut cache, (id, 1), &[], 1),
        Err(SessionError::WrongEpoch)
    );
}

#[test]
fn a_full_cache_creates_no_session_until_one_is_stale() {
    let mut cache = SessionCache::new(1, STALE_AFTER);
    let first = begin(&mut cache, (0, 0), &requested(0..1), 0).unwrap();
    assert_eq!(
        begin(&mut cache, (0, 0), &requested(0..1), 60),
        Ok(FetchContext::Sessionless)
    );
    let second = begin(&mut cache, (0, 0), &requested(0..1), 121).unwrap();
    assert_ne!(second, FetchContext::Sessionless);
    assert_eq!(
        begin(&mut cache, (first.id(), 1), &[], 122),
        Err(SessionError::NotFound)
    );
}

#[test]
fn forgetting_the_last_partition_closes_the_session() {
    let mut cache = SessionCache::new(1, STALE_AFTER);
    let id = begin(&mut cache, (0, 0), &requested(0..1), 0).unwrap().id();
    let gone = cache.begin(
        &Principal::user("ann"),
        (id, 1),
        &[],
        &[key(0)],
        Duration::ZERO,
        0,
    );
    assert_eq!(gone, Ok(FetchContext::Sessionless));
    assert_eq!(
        begin(&mut cache, (id, 2), &[], 0),
        Err(SessionError::NotFound)
    );
}

#[test]
fn sessions_share_a_bound_on_their_partitions() {
    let mut cache = SessionCache::new(10, STALE_AFTER);
    cache.partitions_max = 1000;
    let half = 500;
    let one = begin(&mut cache, (0, 0), &requested(0..half), 0)
        .unwrap()
        .id();
    let two = begin(&mut cache, (0, 0), &requested(0..half), 0)
        .unwrap()
        .id();
    let more = begin(&mut cache, (0, 0), &requested(0..1), 0);
    assert_eq!(more, Ok(FetchContext::Sessionless));
    assert!(begin(&mut cache, (one, 1), &[], 100).is_ok());
    // A session that grows over the bound is closed.
    let grown = begin(&mut cache, (one, 2), &requested(half..half + 1), 110);
    assert_eq!(grown, Err(SessionError::NotFound));
    let one = begin(&mut cache, (0, 0), &requested(0..half), 110)
        .unwrap()
        .id();
    assert!(one > 0);
    // Evicting a dead client's session makes room.
    let grown = begin(&mut cache, (one, 1), &requested(half..half + 1), 130);
    assert!(grown.is_ok());
    assert_eq!(
        begin(&mut cache, (two, 1), &[], 130),
        Err(SessionError::NotFound)
    );
}

#[test]
fn partitions_that_returned_data_move_to_the_end() {
    let mut cache = SessionCache::new(1, STALE_AFTER);
    let created = begin(&mut cache, (0, 0), &requested(0..3), 0).unwrap();
    let session = cache.session(created).unwrap().expect("session created");
    session.record_sent(&key(0), None, true);
    let order: Vec<i32> = session.partitions().map(|(key, _)| key.partition).collect();
    assert_eq!(order, [1, 2, 0]);
}

#[test]
fn epochs_wrap_to_one() {
    assert_eq!(next_epoch(i32::MAX), 1);
    assert_eq!(next_epoch(1), 2);
}

#[test]
fn another_user_can_neither_use_nor_close_a_session() {
    let mut cache = SessionCache::new(10, STALE_AFTER);
    let id = begin(&mut cache, (0, 0), &requested(0..1), 0).unwrap().id();
    let mut as_bob = |epoch| {
        cache.begin(
            &Principal::user("bob"),
            (id, epoch),
            &[],
            &[],
            Duration::ZERO,
            0,
        )
    };
    assert_eq!(as_bob(1), Err(SessionError::NotFound));
    assert_eq!(as_bob(-1), Ok(FetchContext::Sessionless));
    assert!(begin(&mut cache, (id, 1), &[], 0).is_ok());
}

#[test]
fn no_session_keeps_a_name_that_is_too_long_for_a_topic() {
    let (mut cache, mut long) = (SessionCache::new(10, STALE_AFTER), requested(1..2));
    long[0].0.name = Some("x".repeat(TOPIC_NAME_BYTES_MAX + 1).into());
    assert_eq!(
        begin(&mut cache, (0, 0), &long, 0),
        Ok(FetchContext::Sessionless)
    );
    let id = begin(&mut cache, (0, 0), &requested(0..1), 0).unwrap().id();
    assert_eq!(
        begin(&mut cache, (id, 1), &long, 0),
        Err(SessionError::NotFound)
    );
    assert_eq!(cache.partitions.used(), 0);
}

#[test]
fn a_full_cache_evicts_from_the_largest_holder_until_the_shares_are_even() {
    let mut cache = SessionCache::new(5, STALE_AFTER);
    let mut create = |user| {
        let user = Principal::user(user);
        let created = (0..10)
            .map(|draw| cache.begin(&user, (0, 0), &requested(0..1), &[], Duration::ZERO, draw));
        created
            .filter(|it| *it != Ok(FetchContext::Sessionless))
            .count()
    };
    assert_eq!([create("ann"), create("bob"), create("ann")], [5, 2, 0]);
    assert_eq!(cache.sessions.len(), 5);
}
