//! Tests partitions on simulated disks, standing in for the metadata and the other replicas.

mod compaction;
mod disks;
mod durability;
mod fetches;
mod flush;
mod journal;
mod losses;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use highwater_log::{Log, LogCheckpoint, LogConfig, OpenOptions, RecoveryReport};
use highwater_metadata::PartitionState;
use highwater_record::{BatchBuilder, Flags, NewRecord, Producer, StagedBatch};
use highwater_sim_runtime::{Tear, TestRuntime};
use highwater_types::{
    BrokerId, FetchResult, LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicId, TopicPartition,
};

use crate::{
    Ack, AckError, Acks, Isolation, OffsetError, Partition, PartitionConfig, ProduceError,
    ReadBudget, ReadySet, Status, TailMemory,
};

type TestPartition = Arc<Partition>;
/// Brokers with their incarnations.
type InSync = Vec<(BrokerId, u64)>;

const TOPIC: TopicId = TopicId([7; 16]);
const NOW_MS: i64 = 1_000_000;
const ONE: BrokerId = BrokerId(1);
const TWO: BrokerId = BrokerId(2);
const SYNC: Duration = Duration::from_millis(10);

fn name() -> TopicPartition {
    TopicPartition {
        topic: "orders".into(),
        partition: 0,
    }
}

fn config() -> PartitionConfig {
    PartitionConfig {
        log: LogConfig::default(),
        fsync: true,
        min_in_sync: 1,
        lag_max: Duration::from_secs(10),
        tails: TailMemory::default(),
        corruption: ReadySet::new(),
        packer: Arc::default(),
        disk_full: Arc::new(AtomicBool::new(false)),
        page_cache: Arc::default(),
        group_commit: None,
        counters: Arc::default(),
    }
}

fn create(rt: &TestRuntime, me: BrokerId) -> TestPartition {
    let log = Log::create(rt, None, &name(), TOPIC, LogConfig::default(), NOW_MS);
    Partition::new(me, rt, None, log.expect("a new directory"), config())
}

/// The partition's state with this `leader` and these `replicas`, all of them in sync.
fn led_by(leader: BrokerId, epoch: u32, replicas: &[BrokerId]) -> PartitionState {
    PartitionState {
        leader: Some(leader),
        leader_epoch: LeaderEpoch(epoch),
        partition_epoch: epoch,
        replicas: replicas.to_vec(),
        in_sync: replicas.to_vec(),
        ..<_>::default()
    }
}

/// A batch of an idempotent producer.
fn batch(sequence: i32, value: &str) -> StagedBatch {
    batch_by(ProducerId(5), sequence, value)
}

fn batch_by(id: ProducerId, sequence: i32, value: &str) -> StagedBatch {
    let producer = Producer {
        id,
        epoch: ProducerEpoch(0),
        base_sequence: sequence,
    };
    let mut builder = BatchBuilder::new(Flags::default(), 0, Some(producer), 256);
    builder.push(&NewRecord {
        timestamp: 10,
        key: None,
        value: Some(value.as_bytes()),
        headers: &[],
    });
    builder.finish()
}

fn append(partition: &TestPartition, sequence: i32, value: &str) -> Result<Ack, ProduceError> {
    let appended = partition.append(&mut batch(sequence, value), None, Acks::All, NOW_MS);
    appended.map(|appended| appended.ack)
}

/// Runs one follower fetch. Returns whether the leader had a response.
fn exchange(leader: &TestPartition, follower: &TestPartition) -> bool {
    let position = follower.position().expect("it follows");
    leader.update_follower(TWO, 1, &position);
    let Some(update) = leader.read_for_follower(TWO, &position, 1 << 20) else {
        return false;
    };
    follower.apply_fetch_result(position.leader_epoch, update);
    true
}

#[test]
fn a_batch_synced_while_offline_is_committed_after_recovery() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let partition = create(&rt, ONE);
    partition.apply_partition_state(&led_by(ONE, 1, &[ONE]), None);
    rt.advance(SYNC * 9);
    let ack = append(&partition, 0, "a").expect("space");
    rt.advance(SYNC / 2);
    rt.sim_disk().set_faults(|faults| faults.read_only = true);
    append(&partition, 1, "b").expect_err("the disk is read-only");
    rt.sim_disk().set_faults(|faults| faults.read_only = false);
    assert!(matches!(partition.status(), Status::Offline(_)));
    drop(ack);
    rt.advance(Duration::from_secs(2));
    assert_eq!(partition.status(), Status::Online);
    assert_eq!(partition.offsets().high_watermark, Offset(1));
    let again = append(&partition, 0, "a").expect("a duplicate");
    assert!(matches!(again, Ack::Done), "{again:?}");
}

#[test]
fn batches_in_flight_after_a_rejected_batch_are_rejected_too() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let partition = create(&rt, TWO);
    // A log that starts at offset 100 does not know what producers wrote below it.
    partition.apply_partition_state(&led_by(ONE, 1, &[ONE, TWO]), None);
    let update = FetchResult::OutOfRange {
        start: Offset(100),
        end: Offset(100),
    };
    partition.apply_fetch_result(LeaderEpoch(1), update);
    assert_eq!(partition.offsets().start, Offset(100));
    rt.advance(SYNC * 9);
    append(&partition, 40, "a").expect_err("it does not lead");
    let producer = batch(40, "a").facts().producer;
    partition.record_rejection(&producer.expect("it has one"));
    partition.apply_partition_state(&led_by(TWO, 2, &[TWO]), None);
    append(&partition, 41, "b").expect_err("the batch before it was rejected");
    append(&partition, 40, "a").expect("it leads");
    append(&partition, 41, "b").expect("it is next");
}

#[test]
fn delayed_produces_complete_when_the_awaited_replica_is_removed() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let leader = create(&rt, ONE);
    leader.apply_partition_state(&led_by(ONE, 1, &[ONE, TWO]), None);
    let Ok(Ack::Wait(mut ack)) = append(&leader, 0, "a") else {
        panic!("the follower does not have it");
    };
    rt.advance(SYNC * 9);
    assert_eq!(ack.try_recv(), Ok(None));
    leader.apply_partition_state(&led_by(ONE, 2, &[ONE]), None);
    assert_eq!(ack.try_recv(), Ok(Some(Ok(()))));
}

#[test]
fn a_replica_that_lost_records_does_not_lead_while_an_elr_member_has_them() {
    let (_, other, _, follower) = replicated();
    let follower = corrupted(&other, follower, |file| {
        other.disk().remove(file).expect("it is there");
    });
    follower.apply_partition_state(
        &PartitionState {
            in_sync: vec![TWO],
            eligible: vec![ONE],
            ..led_by(TWO, 2, &[ONE, TWO])
        },
        None,
    );
    assert!(!follower.is_leader());
}

/// A client's connection.
fn address(port: u16) -> SocketAddr {
    ([10, 0, 0, 9], port).into()
}

#[test]
fn a_consumer_that_returns_from_its_read_replica_is_served_by_the_leader() {
    let (rt, _, leader, follower) = replicated();
    let position = follower.position().expect("it follows");
    leader.update_follower(TWO, 1, &position);
    let (reader, other) = (address(1), address(2));
    let near = || leader.preferred_read_replica(reader, Offset(0), &[TWO], None);
    let fenced = leader.preferred_read_replica(reader, Offset(0), &[TWO], Some(LeaderEpoch(0)));
    assert_eq!(fenced, None, "the consumer has a stale leader epoch");
    assert_eq!(near(), Some(TWO));
    assert_eq!(near(), None, "the consumer made no progress");
    assert_eq!(
        leader.preferred_read_replica(reader, Offset(1), &[TWO], None),
        None
    );
    for from in [0, 1] {
        let another = leader.preferred_read_replica(other, Offset(from), &[TWO], None);
        assert_eq!(another, Some(TWO), "another consumer is still redirected");
    }
    rt.advance(Duration::from_secs(60));
    assert_eq!(near(), Some(TWO));
    leader.apply_partition_state(
        &PartitionState {
            in_sync: vec![ONE],
            partition_epoch: 2,
            ..led_by(ONE, 1, &[ONE, TWO])
        },
        None,
    );
    assert_eq!(
        leader.preferred_read_replica(reader, Offset(1), &[TWO], None),
        None,
        "it lags"
    );
}

#[test]
fn acks_all_is_rejected_after_an_isolated_leader_failed_its_delayed_produces() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let (leader, follower) = (create(&rt, ONE), create(&rt.isolated_machine(2, SYNC), TWO));
    let state = led_by(ONE, 1, &[ONE, TWO]);
    leader.apply_partition_state(&state, None);
    follower.apply_partition_state(&state, None);
    let Ok(Ack::Wait(ack)) = append(&leader, 0, "a") else {
        panic!("the follower does not have it");
    };
    leader.fail_delayed_produces();
    leader.fail_delayed_produces();
    assert_eq!(rt.block_on(ack), Ok(Err(AckError::Isolated)));
    let rejected = append(&leader, 1, "b").expect_err("the leader is isolated");
    assert!(matches!(rejected, ProduceError::NotLeader), "{rejected}");
    assert!(exchange(&leader, &follower));
    rt.advance(SYNC * 9);
    exchange(&leader, &follower);
    assert_eq!(leader.offsets().high_watermark, Offset(1));
    append(&leader, 1, "b").expect("replicas follow again");
}

#[test]
fn producers_continue_after_an_unclean_election_lost_their_records() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let partition = create(&rt, TWO);
    partition.apply_partition_state(&led_by(TWO, 1, &[TWO]), None);
    append(&partition, 3, "a").expect_err("a new producer begins at 0");
    partition.apply_partition_state(&led_by(ONE, 2, &[ONE, TWO]), None);
    partition.apply_partition_state(
        &PartitionState {
            unclean_epoch: LeaderEpoch(3),
            ..led_by(TWO, 3, &[TWO])
        },
        None,
    );
    append(&partition, 3, "a").expect("the ones before it are lost");
}

#[test]
fn an_unclean_election_logs_the_loss_from_the_high_watermark() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let partition = create(&rt, TWO);
    partition.apply_partition_state(&led_by(TWO, 1, &[ONE, TWO]), None);
    // The next leader commits another record at offset 0.
    append(&partition, 0, "a").expect("space");
    partition.apply_partition_state(&led_by(ONE, 2, &[ONE, TWO]), None);
    let unclean = PartitionState {
        unclean_epoch: LeaderEpoch(3),
        ..led_by(TWO, 3, &[TWO])
    };
    partition.apply_partition_state(&unclean, None);
    let log = rt.take_log().join("\n");
    assert!(log.contains("from offset 0 on may be lost"), "{log}");
}

#[test]
fn a_new_leader_reports_no_offsets_until_its_high_watermark_has_caught_up() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let (old, new) = (create(&rt, ONE), create(&rt.isolated_machine(2, SYNC), TWO));
    let state = led_by(ONE, 1, &[ONE, TWO]);
    old.apply_partition_state(&state, None);
    new.apply_partition_state(&state, None);
    append(&old, 0, "a").expect("space");
    assert!(exchange(&old, &new));
    rt.advance(SYNC * 10);
    // The new leader has the record, but its high watermark is still below it.
    new.apply_partition_state(&led_by(TWO, 2, &[ONE, TWO]), None);
    let unknown = new
        .leader_reader(None)
        .watermarks()
        .expect_err("the record may be committed");
    assert!(
        matches!(unknown, OffsetError::HighWatermarkUnknown(_)),
        "{unknown}"
    );
}

#[test]
fn nothing_is_appended_after_close() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let (leader, follower) = (create(&rt, ONE), create(&rt.isolated_machine(2, SYNC), TWO));
    let state = led_by(ONE, 1, &[ONE, TWO]);
    leader.apply_partition_state(&state, None);
    follower.apply_partition_state(&state, None);
    append(&leader, 0, "a").expect("space");
    assert!(exchange(&leader, &follower));
    rt.block_on(follower.close());
    append(&leader, 1, "b").expect("space");
    assert!(exchange(&leader, &follower), "the leader responds");
    assert_eq!(follower.with_log(|log| log.end()), Offset(1));
    rt.block_on(leader.close());
    append(&leader, 2, "c").expect_err("the broker stops");
    for partition in [leader, follower] {
        assert!(partition.with_log(Log::checkpoint).clean);
    }
}

/// Completing a reassignment starts a new epoch with the same leader.
#[test]
fn a_leader_that_lost_unsynced_records_resigns_in_the_next_epoch_too() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let (leader, follower) = (create(&rt, ONE), create(&rt.isolated_machine(2, SYNC), TWO));
    let acks_before_fsync = PartitionConfig {
        fsync: false,
        ..config()
    };
    leader.reconfigure(acks_before_fsync.clone());
    follower.reconfigure(acks_before_fsync);
    let state = led_by(ONE, 1, &[ONE, TWO]);
    leader.apply_partition_state(&state, None);
    follower.apply_partition_state(&state, None);
    append(&leader, 0, "a").expect("space");
    assert!(exchange(&leader, &follower));
    let disk = rt.sim_disk();
    disk.set_faults(|faults| (faults.write_back_permille, faults.cache_reverts) = (0, true));
    disk.fail_syncs(1);
    leader.flush();
    rt.advance(Duration::from_secs(2));
    assert_eq!(leader.with_log(|log| log.end()), Offset(0), "it is lost");
    leader.apply_partition_state(&led_by(ONE, 2, &[ONE, TWO]), None);
    assert!(!leader.is_leader(), "the follower would truncate its log");
    leader.apply_partition_state(&led_by(ONE, 3, &[ONE]), None);
    assert!(leader.is_leader(), "it is the only replica");
}

#[test]
fn a_clean_shutdown_does_not_hide_records_lost_by_a_failed_sync() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let other = rt.isolated_machine(2, SYNC);
    let (leader, follower) = (create(&rt, ONE), create(&other, TWO));
    let state = led_by(ONE, 1, &[ONE, TWO]);
    leader.apply_partition_state(&state, None);
    follower.apply_partition_state(&state, None);
    let revert = |reverts| {
        let disk = other.sim_disk();
        disk.set_faults(|faults| (faults.write_back_permille, faults.cache_reverts) = (0, reverts));
    };
    revert(true);
    append(&leader, 0, "a").expect("space");
    other.sim_disk().fail_syncs(1);
    assert!(exchange(&leader, &follower));
    rt.advance(Duration::from_secs(2));
    assert_eq!(follower.status(), Status::Online, "it has recovered");
    assert_eq!(follower.with_log(|log| log.end()), Offset(0));
    assert!(!rt.block_on(follower.close()).clean);

    let back = create(&rt.isolated_machine(3, SYNC), TWO);
    back.apply_partition_state(&state, None);
    assert!(exchange(&leader, &back));
    assert!(rt.block_on(back.close()).clean, "it lacks nothing");
}

#[test]
fn delete_records_completes_once_it_is_durable_on_the_follower() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let slow = rt.isolated_machine(2, SYNC * 100);
    let (leader, follower) = (create(&rt, ONE), create(&slow, TWO));
    let state = led_by(ONE, 1, &[ONE, TWO]);
    leader.apply_partition_state(&state, None);
    follower.apply_partition_state(&state, None);
    append(&leader, 0, "a").expect("space");
    while exchange(&leader, &follower) {
        rt.advance(SYNC * 1000);
    }
    assert_eq!(leader.offsets().high_watermark, Offset(1));

    let read = || {
        let budget = ReadBudget {
            max_bytes: 100,
            at_least_one: true,
            encoded: None,
            may_block: true,
        };
        leader
            .leader_reader(None)
            .read(Offset(0), budget, Isolation::ReadUncommitted)
    };
    let trimmed = rt.block_on(leader.delete_records(Some(Offset(1)), Duration::ZERO));
    trimmed.expect_err("the follower has not fetched the new log start");
    assert!(
        matches!(read(), Err(OffsetError::DeletedOnLeaderOnly(_))),
        "it may lead next"
    );
    assert!(exchange(&leader, &follower));
    assert_eq!(follower.offsets().start, Offset(1));
    rt.advance(SYNC);
    assert!(exchange(&leader, &follower), "it is not durable there");
    let trimmed = rt.block_on(leader.delete_records(Some(Offset(1)), Duration::ZERO));
    trimmed.expect_err("a power loss would undo it");
    rt.advance(SYNC * 1000);
    assert!(!exchange(&leader, &follower), "it has followed");
    let trimmed = rt.block_on(leader.delete_records(Some(Offset(1)), Duration::ZERO));
    assert_eq!(trimmed.ok(), Some(Offset(1)));
    assert!(matches!(read(), Err(OffsetError::OutOfRange { .. })));

    let checkpoint = follower.with_log(Log::checkpoint);
    drop(follower);
    let (follower, _) = reopened(&slow.power_loss(Tear::default()), TWO, checkpoint);
    assert_eq!(follower.offsets().start, Offset(1));
}

#[test]
fn a_leader_keeps_its_epoch_after_rolling_back_its_first_records() {
    let rt = TestRuntime::new(1);
    let partition = create(&rt, ONE);
    partition.apply_partition_state(&led_by(ONE, 1, &[ONE]), None);
    append(&partition, 0, "a").expect("space");
    rt.advance(SYNC);
    partition.apply_partition_state(&led_by(ONE, 2, &[ONE]), None);
    rt.sim_disk().set_free(500);
    let long = "b".repeat(400);
    let mut batches = [batch(1, "b"), batch(2, &long)];
    let rejected = partition.append_all(&mut batches, NOW_MS);
    rejected.expect_err("the second one does not fit");
    assert_eq!(rt.marked("partition.append-rolled-back"), 1);
    let newest = partition.with_log(|log| log.epochs().newest());
    assert_eq!(newest, Some(LeaderEpoch(2)));
}

#[test]
fn a_leader_that_lost_synced_records_resigns() {
    let rt = TestRuntime::new(1);
    let partition = create(&rt, ONE);
    partition.record_loss(&RecoveryReport {
        missing: Some((Offset(0), Offset(1))),
        ..RecoveryReport::default()
    });
    partition.apply_partition_state(&led_by(ONE, 1, &[ONE, TWO]), None);
    assert!(!partition.is_leader());
    assert_eq!(
        partition
            .next_isr_change(&[], |_| true)
            .map(|change| change.in_sync),
        Some(Vec::new())
    );
    partition.apply_partition_state(&led_by(ONE, 2, &[ONE, TWO]), None);
    assert!(partition.is_leader(), "no other replica is available");
}

/// Fetches until the follower has caught up.
fn replicate(rt: &TestRuntime, leader: &TestPartition, follower: &TestPartition) {
    while exchange(leader, follower) {
        rt.advance(SYNC * 10);
    }
}

/// Two machines with a leader and its follower, and one record on both.
fn replicated() -> (TestRuntime, TestRuntime, TestPartition, TestPartition) {
    let rt = TestRuntime::new(1);
    let other = rt.isolated_machine(2, SYNC);
    let (leader, follower) = (create(&rt, ONE), create(&other, TWO));
    leader.apply_partition_state(&led_by(ONE, 1, &[ONE, TWO]), None);
    follower.apply_partition_state(&led_by(ONE, 1, &[ONE, TWO]), None);
    append(&leader, 0, "a").expect("space");
    replicate(&rt, &leader, &follower);
    (rt, other, leader, follower)
}

/// The replica of broker `me` after a restart, and what the recovery of its log found.
fn reopened(
    rt: &TestRuntime,
    me: BrokerId,
    checkpoint: LogCheckpoint,
) -> (TestPartition, RecoveryReport) {
    let options = OpenOptions {
        topic_id: TOPIC,
        config: LogConfig::default(),
        clean: false,
        checkpoint: Some(checkpoint),
        page_cache_trusted: false,
    };
    let (log, report) = Log::open(rt, None, &name(), options, NOW_MS).expect("it opens");
    (Partition::new(me, rt, None, log, config()), report)
}

/// Applies `corruption` to the only segment of broker 2's replica and reopens the replica.
fn corrupted(
    rt: &TestRuntime,
    replica: TestPartition,
    corruption: impl FnOnce(&str),
) -> TestPartition {
    let checkpoint = replica.with_log(Log::checkpoint);
    drop(replica);
    corruption("orders-0/0.msg");
    let (replica, report) = reopened(rt, TWO, checkpoint);
    assert!(report.missing.is_some(), "synced records are gone");
    replica.record_loss(&report);
    replica
}

#[test]
fn a_log_newer_than_the_metadata_resigns_until_the_leader_epoch_catches_up() {
    let rt = TestRuntime::new(1);
    let partition = create(&rt, ONE);
    partition.apply_partition_state(&led_by(ONE, 5, &[ONE]), None);
    append(&partition, 0, "a").expect("space");
    rt.advance(SYNC);
    let checkpoint = partition.with_log(Log::checkpoint);
    drop(partition);
    let (partition, _) = reopened(&rt, ONE, checkpoint);
    let mut epoch = 2;
    partition.apply_partition_state(&led_by(ONE, epoch, &[ONE]), None);
    while partition.next_isr_change(&[], |_| true).is_some() {
        epoch += 1;
        partition.apply_partition_state(&led_by(ONE, epoch, &[ONE]), None);
    }
    assert!(partition.is_leader());
    assert_eq!(epoch, 5);
}

#[test]
fn the_last_isr_member_with_a_failed_disk_does_not_keep_bumping_the_epoch() {
    let rt = TestRuntime::new(1);
    let partition = create(&rt, ONE);
    let mut state = led_by(ONE, 1, &[ONE, TWO]);
    state.in_sync = vec![ONE];
    partition.apply_partition_state(&state, None);
    rt.sim_disk().set_faults(|faults| faults.read_only = true);
    append(&partition, 0, "a").expect_err("the disk is read-only");
    let mut pass = |seconds: u64| {
        for _ in 0..4 * seconds {
            rt.advance(Duration::from_millis(250));
            if partition.next_isr_change(&[], |_| true).is_some() {
                // The controller finds no other replica that can lead.
                state.leader_epoch.0 += 1;
                state.partition_epoch += 1;
                partition.apply_partition_state(&state, None);
            }
        }
        state.leader_epoch
    };
    assert_eq!(pass(9), LeaderEpoch(2));
    rt.sim_disk().set_faults(|faults| faults.read_only = false);
    assert_eq!(pass(9), LeaderEpoch(3));
    assert!(partition.is_leader());
    append(&partition, 0, "a").expect("the disk is back");
}

#[test]
fn a_follower_with_a_full_disk_appends_nothing_and_refetches() {
    let rt = TestRuntime::new(1);
    let (leader, follower) = (create(&rt, ONE), create(&rt.machine(2), TWO));
    let state = led_by(ONE, 1, &[ONE, TWO]);
    leader.apply_partition_state(&state, None);
    follower.apply_partition_state(&state, None);
    let full = config();
    full.disk_full.store(true, Ordering::Relaxed);
    follower.reconfigure(full);
    append(&leader, 0, "a").expect("space");
    let ready_set = ReadySet::new();
    follower.subscribe(&ready_set);
    assert!(exchange(&leader, &follower));
    assert_eq!(follower.offsets().end, Offset(0));
    rt.advance(Duration::from_secs(1));
    assert!(
        ready_set.take().is_empty(),
        "the leader sends everything again"
    );
    rt.advance(Duration::from_secs(2));
    assert!(!ready_set.take().is_empty());
    follower.reconfigure(config());
    assert!(exchange(&leader, &follower));
    assert_eq!(follower.offsets().end, Offset(1));
}

#[test]
fn a_leader_deletes_the_records_that_all_other_isr_members_have_deleted() {
    let rt = TestRuntime::new(1);
    let mut small = config();
    small.log.segment_bytes = 300;
    let (leader, follower) = (create(&rt, ONE), create(&rt.isolated_machine(2, SYNC), TWO));
    leader.reconfigure(small);
    let state = led_by(ONE, 1, &[ONE, TWO]);
    leader.apply_partition_state(&state, None);
    follower.apply_partition_state(&state, None);
    for sequence in 0..6 {
        append(&leader, sequence, "a").expect("space");
        rt.advance(SYNC * 9);
    }
    let highwater_log::SegmentRange { start, end, .. } = leader
        .with_log(|log| log.local().sealed_segments().next())
        .expect("it has rolled");
    while exchange(&leader, &follower) {
        rt.advance(SYNC * 9);
    }
    let mut position = follower.position().expect("it follows");
    assert_eq!(leader.offsets().start, start, "the follower has them");
    position.log_start = end;
    leader.update_follower(TWO, 1, &position);
    assert_eq!(leader.offsets().start, end);
    rt.advance(SYNC * 9);
    assert_eq!(leader.with_log(|log| log.durable_start()), end);
}

#[test]
fn a_leader_does_not_serve_an_unknown_replica() {
    let rt = TestRuntime::new(1);
    let (leader, newcomer) = (create(&rt, ONE), create(&rt.isolated_machine(2, SYNC), TWO));
    leader.apply_partition_state(&led_by(ONE, 1, &[ONE]), None);
    let mut grown = led_by(ONE, 1, &[ONE, TWO]);
    (grown.in_sync, grown.partition_epoch) = (vec![ONE], 2);
    newcomer.apply_partition_state(&grown, None);
    rt.advance(SYNC);
    append(&leader, 0, "a").expect("space");
    assert!(!exchange(&leader, &newcomer), "it may lose this and go on");
    leader.apply_partition_state(&grown, None);
    assert!(exchange(&leader, &newcomer));
    assert_eq!(newcomer.offsets().end, Offset(1));
}

#[test]
fn a_follower_refetches_if_the_leader_does_not_know_its_epoch() {
    let rt = TestRuntime::new(1);
    let partition = create(&rt, TWO);
    partition.apply_partition_state(&led_by(ONE, 1, &[ONE, TWO]), None);
    rt.advance(Duration::from_secs(1));
    let ready_set = ReadySet::new();
    partition.subscribe(&ready_set);
    let (start, end) = (Offset(0), Offset(4));
    partition.apply_fetch_result(LeaderEpoch(1), FetchResult::OutOfRange { start, end });
    rt.advance(Duration::from_secs(1));
    assert!(!ready_set.take().is_empty());
}

#[test]
fn a_joining_follower_that_stops_fetching_holds_back_commits_only_briefly() {
    let rt = TestRuntime::new(1);
    let (leader, follower) = (create(&rt, ONE), create(&rt.isolated_machine(2, SYNC), TWO));
    let mut state = led_by(ONE, 1, &[ONE, TWO]);
    state.in_sync = vec![ONE];
    leader.apply_partition_state(&state, None);
    follower.apply_partition_state(&state, None);
    rt.advance(SYNC);
    let position = follower.position().expect("it follows");
    leader.update_follower(TWO, 22, &position);
    append(&leader, 0, "a").expect("space");
    rt.advance(SYNC);
    assert_eq!(leader.offsets().high_watermark, Offset(0), "it keeps up");
    rt.advance(Duration::from_secs(1));
    assert_eq!(leader.next_isr_change(&[], |_| false), None);
    assert_eq!(leader.offsets().high_watermark, Offset(1));
}

#[test]
fn delete_records_succeeds_on_retry_after_a_failed_sync() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let partition = create(&rt, ONE);
    partition.apply_partition_state(&led_by(ONE, 1, &[ONE]), None);
    append(&partition, 0, "a").expect("space");
    append(&partition, 1, "b").expect("space");
    rt.advance(SYNC * 9);
    rt.sim_disk().fail_syncs(1);
    let trimmed = rt.block_on(partition.delete_records(Some(Offset(1)), Duration::ZERO));
    trimmed.expect_err("it is not durable");
    rt.advance(Duration::from_secs(2));
    assert_eq!(partition.status(), Status::Online);
    assert_eq!(partition.offsets().start, Offset(1));
    let trimmed = rt.block_on(partition.delete_records(Some(Offset(1)), Duration::ZERO));
    assert_eq!(trimmed.ok(), Some(Offset(1)));
}

#[test]
fn a_leader_seals_a_segment_with_a_sector_that_cannot_be_read() {
    let (rt, _, leader, _) = replicated();
    assert!(rt.sim_disk().make_unreadable("orders-0/0.msg", 0, 512));
    let found = leader
        .leader_reader(None)
        .find_time(0, Isolation::ReadUncommitted);
    found.expect_err("it cannot be read");
    leader.roll_by_time(NOW_MS, true);
    assert_eq!(leader.take_suspects().len(), 1, "it is queued for repair");
}

/// What brokers ONE and TWO have in their active segments.
fn active(rt: &TestRuntime, replica: &TestPartition) -> Vec<u8> {
    let path = replica.with_log(|log| format!("orders-0/{}.msg", log.local().active_segment().no));
    rt.disk().read(&path).expect("it is there").to_vec()
}

#[test]
fn segment_files_match_again_after_a_truncation_once_the_leader_rolls() {
    let (rt, other, one, two) = replicated();
    let both = [ONE, TWO];
    append(&one, 1, "of the old leader alone").expect("space");
    two.apply_partition_state(&led_by(TWO, 2, &both), None);
    one.apply_partition_state(&led_by(TWO, 2, &both), None);
    append(&two, 1, "b").expect("space");
    replicate(&rt, &two, &one);
    assert_eq!(one.offsets().end, two.offsets().end);
    let no = |replica: &TestPartition| replica.with_log(|log| log.local().active_segment().no);
    assert_ne!(no(&one), no(&two), "truncation used a segment number");
    // Corruption makes the leader roll the segment.
    assert!(other.sim_disk().make_unreadable("orders-0/0.msg", 0, 512));
    let found = two
        .leader_reader(None)
        .find_time(0, Isolation::ReadUncommitted);
    found.expect_err("it cannot be read");
    two.roll_by_time(NOW_MS, true);
    append(&two, 2, "c").expect("space");
    replicate(&rt, &two, &one);
    assert_eq!(active(&rt, &one), active(&other, &two));
}

#[test]
fn idle_producers_expire_even_with_unlimited_retention() {
    for leader in [ONE, TWO] {
        let rt = TestRuntime::with_sync_time(1, SYNC);
        let partition = create(&rt, ONE);
        partition.apply_partition_state(&led_by(ONE, 1, &[ONE, TWO]), None);
        let mut forever = config();
        forever.log.retention_ms = None;
        forever.log.producer_expiry_ms = 1;
        partition.reconfigure(forever);
        append(&partition, 0, "a").expect("space");
        append(&partition, 9, "b").expect_err("a gap");
        partition.apply_partition_state(&led_by(leader, 2, &[ONE, TWO]), None);
        partition.clean_up(NOW_MS);
        rt.block_on(rt.sleep(Duration::from_millis(2)));
        partition.clean_up(NOW_MS);
        partition.apply_partition_state(&led_by(ONE, 3, &[ONE, TWO]), None);
        append(&partition, 9, "b").expect("the producer has expired");
    }
}

#[test]
fn a_follower_that_diverged_below_the_leaders_log_start_truncates_fully() {
    let (rt, _, one, two) = replicated();
    let both = [ONE, TWO];
    let mut lost = batch_by(ProducerId(6), 0, "of the old leader alone");
    let appended = one.append(&mut lost, None, Acks::Leader, NOW_MS);
    appended.expect("space");
    let alone = PartitionState {
        in_sync: vec![TWO],
        ..led_by(TWO, 2, &both)
    };
    two.apply_partition_state(&alone, None);
    one.apply_partition_state(&alone, None);
    append(&two, 1, "b").expect("space");
    rt.advance(SYNC * 10);
    let trimmed = rt.block_on(two.delete_records(Some(Offset(2)), Duration::ZERO));
    trimmed.expect("it is committed");
    replicate(&rt, &two, &one);
    assert_eq!(one.offsets().start, Offset(2));
    one.apply_partition_state(&led_by(ONE, 3, &both), None);
    append(&one, 2, "c").expect("what came before it was acknowledged");
}
