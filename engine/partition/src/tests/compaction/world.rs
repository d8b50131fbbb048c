//! Three replicas of a compacted partition, and a model of what was written to it.

use std::collections::BTreeMap;

use highwater_log::CompactionConfig;
use highwater_record::{BatchFacts, BatchKind, StoredBatch, TransactionMarker, TransactionOutcome};
use highwater_types::{Position, SegmentNo};

use super::super::*;
use crate::PassReport;

pub(super) const DELETE_RETENTION: Duration = Duration::from_secs(5);

/// The newest value of each key that has one.
pub(super) type Table = BTreeMap<String, String>;

/// An offset, a key, and a value or a tombstone.
pub(super) type Record = (u64, String, Option<String>);

pub(super) struct Replica {
    pub(super) rt: TestRuntime,
    pub(super) partition: TestPartition,
    /// The entry of the checkpoint file, which may be stale.
    pub(super) checkpoint: Option<LogCheckpoint>,
}

pub(super) struct World {
    pub(super) replicas: Vec<Replica>,
    pub(super) leader: usize,
    pub(super) map_bytes: u64,
    config: LogConfig,
    epoch: u32,
    unclean: u32,
    sequences: BTreeMap<i64, i32>,
    /// The records that are not transactional, or whose transaction has committed.
    pub(super) committed: Vec<Record>,
    /// The records of each producer's open transaction.
    open: BTreeMap<i64, Vec<Record>>,
}

fn broker(at: usize) -> BrokerId {
    BrokerId(at as u32 + 1)
}

impl World {
    /// Replica 0 leads. Only the leader is in the ISR, so followers fetch when a test says so.
    pub(super) fn new(seed: u64, replica_count: usize, segment_bytes: u64) -> Self {
        let first = TestRuntime::with_sync_time(seed, Duration::from_millis(2));
        let mut world = Self {
            replicas: Vec::new(),
            leader: 0,
            map_bytes: 1 << 16,
            config: LogConfig {
                segment_bytes,
                retention_ms: None,
                compaction: Some(CompactionConfig {
                    delete_retention_ms: DELETE_RETENTION.as_millis() as u64,
                    lag_ms_min: 0,
                    lag_ms_max: None,
                    dirty_ppm_min: 0,
                }),
                ..LogConfig::default()
            },
            epoch: 0,
            unclean: 0,
            sequences: BTreeMap::new(),
            committed: Vec::new(),
            open: BTreeMap::new(),
        };
        for at in 0..replica_count {
            let rt = first.isolated_machine(seed << 8 | at as u64, Duration::from_millis(2));
            let replica = world.start(at, rt, None);
            world.replicas.push(replica);
        }
        world.elect(0, false);
        world
    }

    fn partition_config(&self) -> PartitionConfig {
        PartitionConfig {
            log: self.config.clone(),
            ..config()
        }
    }

    pub(super) fn configure(&mut self, change: impl FnOnce(&mut CompactionConfig)) {
        change(self.config.compaction.as_mut().expect("it is compacted"));
        for replica in &self.replicas {
            replica.partition.reconfigure(self.partition_config());
        }
    }

    fn start(&self, at: usize, rt: TestRuntime, checkpoint: Option<LogCheckpoint>) -> Replica {
        rt.sim_disk().set_faults(|faults| faults.cold_permille = 0);
        let (config, now_ms) = (self.config.clone(), rt.wall_ms());
        let log = if Log::exists(&rt, &name()).expect("no I/O error") {
            let options = OpenOptions {
                topic_id: TOPIC,
                config,
                clean: false,
                checkpoint,
                page_cache_trusted: true,
            };
            let (log, report) = Log::open(&rt, None, &name(), options, now_ms).expect("it opens");
            assert_eq!(report.missing, None, "{report}");
            log
        } else {
            Log::create(&rt, None, &name(), TOPIC, config, now_ms).expect("a new directory")
        };
        let partition = Partition::new(broker(at), &rt, None, log, self.partition_config());
        Replica {
            rt,
            partition,
            checkpoint,
        }
    }

    /// Starts replica `at` again on the runtime that `crash` returns.
    pub(super) fn restart(&mut self, at: usize, crash: impl FnOnce(&TestRuntime) -> TestRuntime) {
        let old = &self.replicas[at];
        self.replicas[at] = self.start(at, crash(&old.rt), old.checkpoint);
        self.elect(self.leader, false);
    }

    pub(super) fn write_checkpoint(&mut self, at: usize) {
        let replica = &mut self.replicas[at];
        replica.checkpoint = Some(replica.partition.with_log(Log::checkpoint));
    }

    pub(super) fn elect(&mut self, leader: usize, is_unclean: bool) {
        (self.leader, self.epoch) = (leader, self.epoch + 1);
        if is_unclean {
            self.unclean = self.epoch;
        }
        let all: Vec<_> = (0..self.replicas.len()).map(broker).collect();
        let state = PartitionState {
            in_sync: vec![broker(leader)],
            unclean_epoch: LeaderEpoch(self.unclean),
            ..led_by(broker(leader), self.epoch, &all)
        };
        for replica in &self.replicas {
            replica.partition.apply_partition_state(&state, None);
        }
        self.settle();
    }

    pub(super) fn settle(&self) {
        self.advance(Duration::from_millis(100));
    }

    pub(super) fn advance(&self, duration: Duration) {
        self.replicas[0].rt.advance(duration);
    }

    pub(super) fn at(&self, at: usize) -> &TestPartition {
        &self.replicas[at].partition
    }

    fn append(&self, batch: &mut StagedBatch) -> u64 {
        let Replica { rt, partition, .. } = &self.replicas[self.leader];
        let appended = partition.lock().append_to_log(batch, None, rt.wall_ms());
        partition.flush();
        self.settle();
        appended.expect("the append succeeds").base.0
    }

    /// Writes one batch of `key=value` records and `key` tombstones. Producers from 100 on are
    /// transactional.
    pub(super) fn write(&mut self, producer: Option<i64>, records: &str) {
        let is_transactional = producer >= Some(100);
        let parse = |record: &str| match record.split_once('=') {
            Some((key, value)) => (key.to_owned(), Some(value.to_owned())),
            None => (record.to_owned(), None),
        };
        let records: Vec<_> = records.split(' ').map(parse).collect();
        let place = producer.map(|id| {
            let next = self.sequences.entry(id).or_default();
            *next += records.len() as i32;
            Producer {
                id: ProducerId(id),
                epoch: ProducerEpoch(0),
                base_sequence: *next - records.len() as i32,
            }
        });
        let (flags, attributes) = if is_transactional {
            (Flags::TRANSACTIONAL, BatchFacts::TRANSACTIONAL)
        } else {
            (0, 0)
        };
        let mut builder = BatchBuilder::new(Flags(flags), attributes, place, 0);
        for (key, value) in &records {
            builder.push(&NewRecord {
                timestamp: self.replicas[0].rt.wall_ms(),
                key: Some(key.as_bytes()),
                value: value.as_deref().map(str::as_bytes),
                headers: &[],
            });
        }
        let offsets = self.append(&mut builder.finish())..;
        let written = offsets
            .zip(records)
            .map(|(at, (key, value))| (at, key, value));
        match producer.filter(|_| is_transactional) {
            Some(id) => self.open.entry(id).or_default().extend(written),
            None => self.committed.extend(written),
        }
    }

    pub(super) fn end_transaction(&mut self, id: i64, commit: bool) {
        let marker = TransactionMarker {
            outcome: [TransactionOutcome::Abort, TransactionOutcome::Commit][usize::from(commit)],
            coordinator_epoch: 0,
        };
        let (producer, epoch) = (ProducerId(id), ProducerEpoch(0));
        self.append(&mut StagedBatch::transaction_marker(
            producer, epoch, marker, 10,
        ));
        let records = self.open.remove(&id).filter(|_| commit);
        self.committed.extend(records.unwrap_or_default());
        self.committed.sort();
    }

    pub(super) fn roll(&self) {
        let Replica { rt, partition, .. } = &self.replicas[self.leader];
        partition.lock().log.roll(rt.wall_ms()).expect("space");
        partition.flush();
        self.settle();
    }

    pub(super) fn clean(&self, at: usize) -> Option<PassReport> {
        let pass = self.at(at).clean(crate::CleaningHold::NONE, self.map_bytes);
        let report = self.replicas[at]
            .rt
            .block_on(pass)
            .expect("the pass succeeds");
        self.settle();
        report
    }

    /// Runs one fetch of follower `at`. Returns whether the leader had a response.
    pub(super) fn fetch(&self, at: usize, bytes_max: usize) -> bool {
        let Some(position) = self.at(at).position() else {
            return false;
        };
        let leader = self.at(self.leader);
        leader.update_follower(broker(at), 1, &position);
        let read = || leader.read_for_follower(broker(at), &position, bytes_max);
        // The first read of a segment waits until its index is loaded.
        let response = read().or_else(|| {
            self.settle();
            read()
        });
        // A follower that has caught up would hold back the high watermark.
        leader.remove_follower(broker(at));
        let has_response = response.is_some();
        if let Some(response) = response {
            self.at(at)
                .apply_fetch_result(position.leader_epoch, response);
        }
        self.settle();
        has_response
    }

    pub(super) fn catch_up(&self, at: usize) {
        let is_done = (0..1_000).any(|_| !self.fetch(at, 1 << 20));
        assert!(is_done, "replica {at} fetches without end");
        assert_eq!(self.at(at).offsets(), self.at(self.leader).offsets());
    }

    /// Lets the replicas `up` fetch and clean until the tombstones that may go are gone.
    pub(super) fn clean_fully(&self, up: &[usize]) {
        for _ in 0..3 {
            for _ in 0..2 {
                for at in up {
                    self.catch_up(*at);
                    assert!(
                        (0..500).any(|_| self.clean(*at).is_none()),
                        "endless passes"
                    );
                }
            }
            self.advance(DELETE_RETENTION);
        }
    }

    /// Replaces segment `no` of replica `at` with the batches of replica `source`, if possible.
    pub(super) fn repair(&self, at: usize, no: SegmentNo, source: usize) -> bool {
        let partition = self.at(at);
        let end = partition
            .segment(no)
            .sealed_range()
            .expect("it is sealed")
            .end;
        let resolve_below = partition.with_log(|log| log.pending_compaction().end());
        let mut writer = partition
            .segment(no)
            .begin_compacted_repair()
            .expect("it is sealed");
        let mut sources = Vec::new();
        while writer.next() < end {
            let read = self
                .at(source)
                .read_for_compacted_repair(writer.next(), resolve_below, 300);
            let (bytes, state) = read.expect("the source is intact");
            if bytes.is_empty() {
                return false;
            }
            writer.add_copied(&bytes, Offset::ZERO).expect("they fit");
            sources.push(state);
        }
        let is_repaired = self.replicas[at].rt.block_on(async {
            let new = writer.finish().await.expect("space");
            partition
                .segment(no)
                .finish_compacted_repair(new, &sources)
                .await
        });
        self.settle();
        is_repaired.expect("no I/O error")
    }

    /// The records that a `read_committed` consumer gets from replica `at`. Like a Kafka client, it
    /// skips a listed producer's transactional batches until it sees an abort marker.
    pub(super) fn consume(&self, at: usize) -> Vec<Record> {
        let (limit, mut records) = (self.at(at).offsets().last_stable, Vec::new());
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        self.at(at).with_log(|log| {
            let mut from = log.start();
            while from < limit {
                let next = log.skip_removed(from, limit);
                let slice = log.read(next, limit, 700, true).expect("the log is intact");
                let mut aborted = log.aborted_transactions(from, slice.end).expect("known");
                let mut rest = &slice.bytes[..];
                while let Ok(Some(batch)) = StoredBatch::parse(rest, Position(0), log.crc_seed()) {
                    rest = &rest[batch.bytes.len()..];
                    let (facts, base) = (&batch.head.facts, batch.head.base_offset());
                    let id = facts.producer.map(|producer| producer.id);
                    let has_begun = |transaction: &highwater_log::AbortedTransaction| {
                        Some(transaction.producer) == id && transaction.first_offset <= base
                    };
                    if facts
                        .marker
                        .is_some_and(|marker| marker.outcome == TransactionOutcome::Abort)
                    {
                        aborted.retain(|transaction| !has_begun(transaction));
                    }
                    let is_transactional = facts.transactional_producer().is_some();
                    if facts.kind != BatchKind::Records
                        || (is_transactional && aborted.iter().any(has_begun))
                    {
                        continue;
                    }
                    for frame in batch.frames().flatten() {
                        let key = text(frame.key.expect("a key"));
                        records.push((frame.offset.0, key, frame.value.map(text)));
                    }
                }
                from = slice.end;
            }
        });
        records
    }

    /// [`World::consume`] in the notation of [`World::write`], with offsets.
    pub(super) fn text(&self, at: usize) -> String {
        let record = |(offset, key, value): Record| match value {
            Some(value) => format!("{offset}:{key}={value}"),
            None => format!("{offset}:{key}"),
        };
        let records: Vec<_> = self.consume(at).into_iter().map(record).collect();
        records.join(" ")
    }

    /// Checks that replica `at` serves only committed records, and the newest value of each key.
    #[track_caller]
    pub(super) fn check(&self, at: usize, context: &str) {
        let (found, limit) = (self.consume(at), self.at(at).offsets().last_stable);
        for record in &found {
            assert!(
                self.committed.contains(record),
                "{context}: replica {at} has {record:?}"
            );
        }
        assert!(found.is_sorted(), "{context}: {found:?}");
        let expected = self.committed.iter().filter(|record| record.0 < limit.0);
        assert_eq!(
            table(found.iter()),
            table(expected),
            "{context}: replica {at}"
        );
        assert_eq!(
            self.replicas[at].rt.sim_disk().take_violations(),
            [""; 0],
            "{context}"
        );
    }

    pub(super) fn files(&self, at: usize) -> Vec<String> {
        let entries = self.replicas[at]
            .rt
            .disk()
            .list("orders-0")
            .expect("it exists");
        let names = entries.into_iter().map(|entry| entry.name);
        names
            .filter(|name| name.ends_with(".msg") || name.ends_with(".cleaned"))
            .collect()
    }
}

fn table<'a>(records: impl Iterator<Item = &'a Record>) -> Table {
    let mut table = Table::new();
    for (_, key, value) in records {
        match value {
            Some(value) => table.insert(key.clone(), value.clone()),
            None => table.remove(key),
        };
    }
    table
}
