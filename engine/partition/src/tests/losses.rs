//! Leaders whose logs lack records, or have ones that they must not serve.

use highwater_record::{BatchFacts, SegmentHeader};
use highwater_types::{RemoteLog, Tier};

use super::*;

#[test]
fn the_only_replica_reports_acknowledged_records_that_a_failed_fsync_lost() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let leader = create(&rt, ONE);
    leader.reconfigure(PartitionConfig {
        fsync: false,
        ..config()
    });
    leader.apply_partition_state(&led_by(ONE, 1, &[ONE]), None);
    rt.advance(SYNC * 9);
    append(&leader, 0, "a").expect("space");
    assert_eq!(leader.offsets().high_watermark, Offset(1));
    let disk = rt.sim_disk();
    disk.set_faults(|faults| (faults.write_back_permille, faults.cache_reverts) = (0, true));
    disk.fail_syncs(1);
    leader.flush();
    rt.advance(Duration::from_secs(2));
    let log = rt.take_log().join("\n");
    assert!(log.contains("lost records from offset 0 on"), "{log}");
    assert_eq!(leader.offsets().high_watermark, Offset(0));
    append(&leader, 1, "b").expect("its producer continues");
}

#[test]
fn a_new_leader_drops_what_diverges_from_the_tier_but_keeps_later_records() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let leader = create(&rt, ONE);
    for (sequence, epoch) in [(0, 1), (1, 4)] {
        leader.apply_partition_state(&led_by(ONE, epoch, &[ONE]), None);
        append(&leader, sequence, "a").expect("space");
        rt.advance(SYNC * 9);
    }
    let tier = Tier {
        sequence: 1,
        extended_in: LeaderEpoch(2),
        log: RemoteLog {
            end: Offset(1),
            epochs: vec![(LeaderEpoch(2), Offset(0))],
            ..RemoteLog::default()
        },
    };
    let unclean = PartitionState {
        unclean_epoch: LeaderEpoch(3),
        ..led_by(ONE, 5, &[ONE])
    };
    leader.apply_partition_state(&unclean, Some(&Arc::new(tier)));
    assert!(leader.is_leader());
    let offsets = leader.offsets();
    assert_eq!((offsets.start, offsets.end), (Offset(1), Offset(2)));
}

#[test]
fn a_corrupt_marker_withholds_only_transactional_records_from_read_committed() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let log = Log::create(&rt, None, &name(), TOPIC, LogConfig::default(), NOW_MS);
    let mut log = log.expect("a new directory");
    let segments = [
        vec![transactional_batch(), batch(0, "plain")],
        vec![batch(1, "hidden, as a marker could be")],
        vec![batch(2, "last")],
    ];
    for batches in segments {
        for mut batch in batches {
            log.append(&mut batch, LeaderEpoch(1), NOW_MS)
                .expect("space");
        }
        log.roll(NOW_MS).expect("space");
        while let Some(job) = log.begin_sync() {
            log.finish_sync(rt.block_on(job.run()).expect("the disk syncs"));
        }
    }
    let checkpoint = log.checkpoint();
    drop(log);
    for entry in rt.disk().list("orders-0").expect("it exists") {
        if entry.name.ends_with(".producers") {
            rt.disk()
                .remove(&format!("orders-0/{}", entry.name))
                .expect("it exists");
        }
    }
    assert!(
        rt.sim_disk()
            .corrupt("orders-0/1.msg", SegmentHeader::LEN as u64 + 20, 1)
    );
    let (leader, _) = reopened(&rt, ONE, checkpoint);
    leader.apply_partition_state(&led_by(ONE, 2, &[ONE]), None);
    rt.advance(SYNC * 9);
    let read = |from| {
        let budget = ReadBudget {
            max_bytes: 1,
            at_least_one: true,
            encoded: None,
            may_block: true,
        };
        leader
            .leader_reader(None)
            .read(Offset(from), budget, Isolation::ReadCommitted)
            .map(drop)
    };
    read(0).expect_err("the transaction may have been aborted");
    read(1).expect("the batch belongs to no transaction");
}

fn transactional_batch() -> StagedBatch {
    let producer = Producer {
        id: ProducerId(7),
        epoch: ProducerEpoch(0),
        base_sequence: 0,
    };
    let flags = Flags(Flags::TRANSACTIONAL);
    let mut builder = BatchBuilder::new(flags, BatchFacts::TRANSACTIONAL, Some(producer), 0);
    builder.push(&NewRecord {
        timestamp: 10,
        key: None,
        value: Some(b"value"),
        headers: &[],
    });
    builder.finish()
}
