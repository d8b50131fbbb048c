//! Tests of the cache of reads from leaders.

use highwater_types::TopicId;

use super::*;

const BYTES_MAX: usize = 1 << 20;

const SOURCE: Source = (TopicIdPartition::new(TopicId([1; 16]), 0), LeaderEpoch(1));

fn miss(cache: &ReadCache, from: u64) -> PendingRead<'_> {
    match cache.look_up(SOURCE, Offset(from), 1, Some(Offset(from))) {
        Lookup::Miss(pending) => pending,
        _ => panic!("offset {from} is cached or requested"),
    }
}

fn cached(cache: &ReadCache, source: Source) -> Vec<u64> {
    let is_hit = |at: &u64| matches!(cache.look_up(source, Offset(*at), 1, None), Lookup::Hit(_));
    (0..10).filter(is_hit).collect()
}

#[test]
fn a_response_serves_only_its_offsets_in_its_leader_epoch() {
    let cache = ReadCache::new(BYTES_MAX, Gauge::default());
    miss(&cache, 3).complete(Offset(2)..Offset(5), b"x");
    assert_eq!(cached(&cache, SOURCE), [2, 3, 4]);
    assert!(cached(&cache, (SOURCE.0, LeaderEpoch(2))).is_empty());
}

#[test]
fn a_cancelled_request_passes_to_a_reader_that_waits() {
    let cache = ReadCache::new(BYTES_MAX, Gauge::default());
    let first = miss(&cache, 3);
    let Lookup::Wait(mut ended) = cache.look_up(SOURCE, Offset(3), 1, Some(Offset(3))) else {
        panic!("the request is in flight")
    };
    assert_eq!(ended.try_recv(), Ok(None));
    drop(first);
    assert!(ended.try_recv().is_err());
    miss(&cache, 3);
}

#[test]
fn clear_discards_the_response_to_an_earlier_request() {
    let cache = ReadCache::new(BYTES_MAX, Gauge::default());
    let earlier = miss(&cache, 0);
    cache.clear();
    let _later = miss(&cache, 0);
    earlier.complete(Offset(0)..Offset(1), b"x");
    assert!(cached(&cache, SOURCE).is_empty());
}

#[test]
fn the_oldest_responses_are_dropped_by_size_and_then_by_age() {
    let cache = ReadCache::new(BYTES_MAX, Gauge::default());
    for at in 0..3 {
        miss(&cache, at).complete(Offset(at)..Offset(at + 1), &vec![0; BYTES_MAX / 3]);
    }
    cache.release_idle();
    assert_eq!(cached(&cache, SOURCE), [1, 2]);
    cache.release_idle();
    assert!(cache.responses.is_empty());
}

#[test]
fn a_hit_continues_up_to_its_size_or_a_gap() {
    let cache = ReadCache::new(BYTES_MAX, Gauge::default());
    for at in [0, 1, 2, 4] {
        miss(&cache, at).complete(Offset(at)..Offset(at + 1), b"x");
    }
    for (bytes_max, count) in [(2, 2), (9, 3)] {
        assert!(
            matches!(cache.look_up(SOURCE, Offset(0), bytes_max, None), Lookup::Hit(hit) if hit.len() == count)
        );
    }
}
