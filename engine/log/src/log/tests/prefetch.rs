//! Prefetches of plain segments: the read that follows does not need the index store.

use highwater_runtime::Kv;

use super::corruption::with_kv;
use super::*;
use crate::segment::FIRST_BATCH_AT;

/// A reopened log in which each record's timestamp is its offset, and its index store.
fn reopened(rt: &TestRuntime) -> (TestLog, Kv) {
    let mut store = None;
    let (log, _) = with_kv(rt, |kv| store = Some(kv.clone()));
    (log, store.expect("it was set"))
}

fn clear(kv: &Kv) {
    crate::delete_partition_indexes(kv, [(TOPIC, 0)]).expect("the store is good");
}

#[test]
fn a_read_uses_the_index_entries_that_its_prefetch_loaded() {
    for prefetches in [true, false] {
        let rt = TestRuntime::new(1);
        let (log, kv) = reopened(&rt);
        // A scan from the start of the segment now ends at the second batch.
        let first = &log.local.segments[0];
        let second = FIRST_BATCH_AT + (first.len - FIRST_BATCH_AT) / first.end.0;
        for at in second..second + 24 {
            assert!(rt.sim_disk().corrupt(&first.path(), at, 0));
        }
        if prefetches {
            let load = log.local().prefetch(&rt, Offset(300), 1);
            rt.block_on(load.expect("the index is not in memory"))
                .expect("it reads");
        }
        clear(&kv);
        let found = log.read(Offset(300), log.end(), 1, true).ok();
        assert_eq!(
            found.map(|slice| slice.base),
            prefetches.then_some(Offset(300))
        );
    }
}

#[test]
fn a_truncation_during_a_prefetch_does_not_change_results() {
    let rt = TestRuntime::new(1);
    let (mut log, _) = reopened(&rt);
    let load = log.local().prefetch(&rt, Offset(300), 1 << 20);
    log.truncate_to(Offset(200), NOW_MS).expect("it truncates");
    sync(&rt, &mut log);
    rt.block_on(load.expect("the index is not in memory"))
        .expect("a missing range is no error");
    append(&mut log, &["new"]);
    let found = values(&log);
    assert_eq!((found.len(), &*found[200]), (201, "new"));
    assert_no_violations(&rt);
}

#[test]
fn loaded_timestamps_let_a_lookup_skip_segments_without_reading() {
    let rt = TestRuntime::new(1);
    let (log, kv) = reopened(&rt);
    let load = log.local().load_max_timestamps(&rt);
    log.local()
        .set_max_timestamps(rt.block_on(load.expect("they are not in memory")));
    assert!(log.local().load_max_timestamps(&rt).is_none());
    clear(&kv);
    rt.sim_disk().fail_reads(100);
    assert_eq!(log.offset_for_time(900, log.end()), Ok(None));
}
