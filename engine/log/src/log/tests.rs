//! Tests of the log on a simulated disk, and the functions that they share.

mod basics;
mod compaction;
mod corrupt_truncation;
mod corruption;
mod crash;
mod diffs;
mod dumps;
mod encoded;
mod faults;
mod lookups;
mod misdirected;
mod model;
mod packed;
mod prefetch;
mod producer_transfer;
mod random_ops;
mod random_truncation;
mod recovery;
mod repair;
mod replica;
mod retention;
mod rolling;
mod sole_leader;
mod transactions;
mod truncation;
mod unknown_format;
mod unsynced_acks;

use highwater_record::{
    BatchBuilder, CrcSeed, Flags, NewRecord, Producer, StagedBatch, StoredBatch,
};
use highwater_sim_runtime::TestRuntime;
use highwater_types::{
    LeaderEpoch, Offset, Position, ProducerEpoch, ProducerId, SegmentNo, TopicId, TopicPartition,
};

use crate::{
    Appended, Log, LogCheckpoint, LogConfig, OpenOptions, RecoveryReport, SegmentDigest,
    TimestampAndOffset,
};

pub(super) type TestLog = Log;

pub(super) const TOPIC: TopicId = TopicId([7; 16]);
pub(super) const NOW_MS: i64 = 1_000_000;

pub(super) fn crc_seed() -> CrcSeed {
    CrcSeed::new(TOPIC, name().partition)
}

pub(super) fn found_at(offset: Offset, timestamp: i64, epoch: LeaderEpoch) -> TimestampAndOffset {
    TimestampAndOffset {
        offset,
        timestamp,
        epoch,
    }
}

pub(super) fn name() -> TopicPartition {
    TopicPartition {
        topic: "orders".into(),
        partition: 0,
    }
}

/// Uses small segments, so that tests cross segment boundaries.
pub(super) fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 1500,
        index_bytes: 200,
        file_delete_delay_ms: 0,
        ..<_>::default()
    }
}

pub(super) fn create(rt: &TestRuntime) -> TestLog {
    Log::create(rt, None, &name(), TOPIC, config(), NOW_MS).expect("a new directory")
}

/// Creates a log whose directory is durable.
pub(super) fn create_synced(rt: &TestRuntime) -> TestLog {
    let mut log = create(rt);
    sync(rt, &mut log);
    log
}

pub(super) fn open(
    rt: &TestRuntime,
    checkpoint: Option<LogCheckpoint>,
    clean: bool,
) -> (TestLog, RecoveryReport) {
    try_open(rt, checkpoint, clean).expect("the log opens")
}

pub(super) fn try_open(
    rt: &TestRuntime,
    checkpoint: Option<LogCheckpoint>,
    clean: bool,
) -> Result<(TestLog, RecoveryReport), crate::LogError> {
    let options = OpenOptions {
        topic_id: TOPIC,
        config: config(),
        clean,
        checkpoint,
        page_cache_trusted: false,
    };
    Log::open(rt, None, &name(), options, NOW_MS)
}

/// A batch of records with these values, all with `timestamp`.
pub(super) fn batch_at(values: &[&str], timestamp: i64) -> StagedBatch {
    build(values, timestamp, None)
}

pub(super) fn batch(values: &[&str]) -> StagedBatch {
    batch_at(values, 10)
}

/// A batch of an idempotent producer.
pub(super) fn batch_of(id: i64, epoch: i16, sequence: i32, values: &[&str]) -> StagedBatch {
    let producer = Producer {
        id: ProducerId(id),
        epoch: ProducerEpoch(epoch),
        base_sequence: sequence,
    };
    build(values, 10, Some(producer))
}

pub(super) fn build(values: &[&str], timestamp: i64, producer: Option<Producer>) -> StagedBatch {
    let mut builder = BatchBuilder::new(Flags::default(), 0, producer, 256);
    for value in values {
        let value = Some(value.as_bytes());
        builder.push(&NewRecord {
            timestamp,
            key: None,
            value,
            headers: &[],
        });
    }
    builder.finish()
}

pub(super) fn append(log: &mut TestLog, values: &[&str]) -> Appended {
    let epoch = log.epochs().newest().unwrap_or_default();
    log.append(&mut batch(values), epoch, NOW_MS)
        .expect("the append succeeds")
}

/// Appends until the log has rolled `count` more times.
pub(super) fn append_until_rolled(log: &mut TestLog, count: usize) {
    let wanted = log.segments().count() + count;
    for _ in 0..1000 {
        if log.segments().count() >= wanted {
            return;
        }
        append(log, &["some value of a usual length"]);
    }
    panic!(
        "1,000 batches did not roll a segment of {} bytes",
        config().segment_bytes
    );
}

/// Scrubs segment `no`. Returns `None` if it is not sealed.
pub(super) fn content_of(rt: &TestRuntime, log: &TestLog, no: SegmentNo) -> Option<SegmentDigest> {
    let mut reading = log.local().begin_scrub(rt, no).expect("it opens")?;
    rt.block_on(async {
        loop {
            if let Some(content) = reading.step().await.expect("it is good") {
                return Some(content);
            }
        }
    })
}

/// Runs sync jobs until nothing is left to do.
pub(super) fn sync(rt: &TestRuntime, log: &mut TestLog) {
    while let Some(job) = log.begin_sync() {
        let done = rt.block_on(job.run()).expect("the disk syncs");
        log.finish_sync(done);
    }
}

/// Every record from the log start to `limit`: offset and value.
pub(super) fn records_below(log: &TestLog, limit: Offset) -> Vec<(u64, String)> {
    let (mut at, mut out) = (log.start(), Vec::new());
    while at < limit {
        let slice = log.read(at, limit, 300, true).expect("the log is intact");
        assert!(
            slice.end > at,
            "a read at {at} below {limit} returns nothing"
        );
        out.extend(records_of(&slice.bytes, at));
        at = slice.end;
    }
    out
}

pub(super) fn records(log: &TestLog) -> Vec<(u64, String)> {
    records_below(log, log.end())
}

/// The records of whole batches from offset `from` on.
pub(super) fn records_of(mut bytes: &[u8], from: Offset) -> Vec<(u64, String)> {
    let mut out = Vec::new();
    while !bytes.is_empty() {
        let batch = StoredBatch::parse(bytes, Position(0), crc_seed())
            .expect("good")
            .expect("whole");
        for frame in batch.frames() {
            let frame = frame.expect("good");
            if frame.offset >= from {
                let value = frame.value.expect("the tests write no null");
                out.push((
                    frame.offset.0,
                    String::from_utf8(value.to_vec()).expect("text"),
                ));
            }
        }
        bytes = &bytes[batch.head.len()..];
    }
    out
}

/// Values of all records.
pub(super) fn values(log: &TestLog) -> Vec<String> {
    records(log).into_iter().map(|(_, value)| value).collect()
}

/// Asserts that the simulated disk detected no contract violation.
pub(super) fn assert_no_violations(rt: &TestRuntime) {
    let violations = rt.sim_disk().take_violations();
    assert!(violations.is_empty(), "{violations:#?}");
}

impl Log {
    /// Deletes what is older than `retention.ms` or below the log start offset.
    fn expire(&mut self, limit: Offset, now_ms: i64) -> crate::RetentionOutcome {
        let expired = self.config().retention_ms.map(|ms| {
            self.local
                .end_of_expired_segments(|_, newest| newest < now_ms - ms as i64)
        });
        self.apply_retention(expired.unwrap_or_default(), limit, now_ms)
    }
}
