//! Writes a new data directory without running a broker, for an import (ADR 28) or a restore.
//!
//! Batches take the path of a follower's appends, which verifies them and derives indexes, leader
//! epochs and producer state. The result is a directory after a clean shutdown.

use std::ops::Range;

use highwater_broker::KV_DIR;
use highwater_log::{
    AppendError, CleanError, DataDir, DataDirError, DataDirOptions, EncodedBatch, Log,
    LogCheckpoint, LogConfig, LogError, PackStep, PackingConfig, ReplicaError, SegmentPacker,
    delete_partition_indexes,
};
use highwater_metadata::{MetadataRecord, MetadataState, TopicSettings, bootstrap_raft_log};
use highwater_partition::{batch_codec, segment_compression};
use highwater_record::StagedBatch;
use highwater_runtime::{DiskError, FileBackend, Kv, KvError, Runtime};
use highwater_types::{
    BrokerId, CompactionState, EpochEnd, Knob, LeaderEpoch, LevelRange, Offset, ProducerId,
    SegmentNo, TopicId, TopicPartition,
};

use crate::logs::disk_full;

/// A log is fsynced after this many bytes or rolls, which bounds its unwritten index entries and
/// open files.
const UNSYNCED_BYTES_MAX: Knob<u64> = Knob::new("restore.unsynced.bytes", 256 << 20);
const UNSYNCED_ROLLS_MAX: u32 = 32;

/// A last segment of this size is sealed if it will be packed.
pub(crate) const PLAIN_TAIL_BYTES_MAX: u64 = 256 << 10;

/// The packer runs before the segment is sealed once it has this many bytes of compressed batches.
const ORIGINALS_BYTES_MAX: Knob<usize> = Knob::new("restore.originals.bytes", 2 << 20);

/// Above this many producers in one partition, those of the older half of the log are forgotten.
const PRODUCERS_MAX: usize = 100_000;

/// Why the directory could not be written. It is incomplete: remove it, fix the cause, and retry.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "each variant wraps the error of its name")]
pub enum BulkLoadError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Kv(#[from] KvError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    #[error(transparent)]
    Pack(#[from] CleanError),
}

/// A data directory that is being written. It is not usable before [`BulkLoader::finish`].
pub struct BulkLoader {
    runtime: Runtime,
    cluster_id: String,
    data_dir: DataDir,
    kv: Kv,
    checkpoints: Vec<(TopicId, u32, LogCheckpoint)>,
}

/// A log that is being written. End it with [`BulkLoader::close_log`] or
/// [`BulkLoader::discard_log`].
pub struct BulkLog {
    pub(crate) log: Log,
    name: TopicPartition,
    topic_id: TopicId,
    has_batches: bool,
    active_len: u64,
    unsynced_len: u64,
    unsynced_roll_count: u32,
    /// The producers that last appended before this offset were forgotten.
    producers_from: Offset,
    originals: Originals,
}

/// The compressed batches of the source that the packer has not used yet, in the order of their offsets.
#[derive(Default)]
struct Originals {
    batches: Vec<EncodedBatch>,
    /// Their size in bytes.
    len: usize,
}

impl Originals {
    fn drop_before(&mut self, end: Offset) {
        self.batches.retain(|batch| batch.end_offset > end);
        self.len = self.batches.iter().map(|batch| batch.wire.len()).sum();
    }
}

impl BulkLog {
    /// Offers the batch from which the next frames are made, so that it is not compressed again. See
    /// [`SegmentPacker::set_sources`] for what it must be.
    pub fn add_original(&mut self, batch: EncodedBatch) {
        let end = self.originals.batches.last().map(|last| last.end_offset);
        assert!(
            end <= Some(batch.base_offset),
            "{end:?} is past {}",
            batch.base_offset
        );
        self.originals.len += batch.wire.len();
        self.originals.batches.push(batch);
    }
}

impl BulkLoader {
    /// Initializes the empty directory of `runtime` for the node `node_id` of a new cluster.
    ///
    /// # Errors
    /// [`BulkLoadError`].
    pub async fn create(runtime: Runtime, node_id: BrokerId) -> Result<Self, BulkLoadError> {
        let options = DataDirOptions {
            node_id,
            supported: LevelRange::RELEASED,
            ignored: Vec::new(),
        };
        let data_dir = DataDir::open(&runtime, options).await?;
        Ok(Self {
            cluster_id: random_id(&runtime).kafka_text(),
            kv: runtime.open_kv(KV_DIR)?,
            runtime,
            data_dir,
            checkpoints: Vec::new(),
        })
    }

    /// The id of the new cluster.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// A new topic id.
    #[must_use]
    pub fn new_topic_id(&self) -> TopicId {
        random_id(&self.runtime)
    }

    /// The wall-clock time in ms since the Unix epoch.
    #[must_use]
    pub fn now_ms(&self) -> i64 {
        self.runtime.wall_ms()
    }

    /// Creates the log of a partition, whose segments roll and are packed as `settings` require.
    ///
    /// # Errors
    /// [`BulkLoadError`].
    pub fn create_log(
        &self,
        name: &TopicPartition,
        topic_id: TopicId,
        settings: &TopicSettings,
    ) -> Result<BulkLog, BulkLoadError> {
        let config = LogConfig {
            // Only sequential reads of 1 MiB need the index in memory.
            index_bytes: 1 << 20,
            segment_bytes: settings.segment_bytes,
            packing: PackingConfig {
                compression: segment_compression(settings),
                batch_codec: batch_codec(settings),
                ..PackingConfig::default()
            },
            ..LogConfig::default()
        };
        let (kv, now_ms) = (Some(&self.kv), self.now_ms());
        Ok(BulkLog {
            log: Log::create(&self.runtime, kv, name, topic_id, config, now_ms)?,
            name: name.clone(),
            topic_id,
            has_batches: false,
            active_len: 0,
            unsynced_len: 0,
            unsynced_roll_count: 0,
            producers_from: Offset::ZERO,
            originals: Originals::default(),
        })
    }

    /// Appends the stored `batches`, the first of which has the base offset `base`: the log end
    /// offset, unless the log is empty. With `rolls` they begin a new segment.
    ///
    /// # Errors
    /// [`BulkLoadError`].
    pub async fn append(
        &self,
        bulk: &mut BulkLog,
        base: Offset,
        batches: &[u8],
        rolls: bool,
    ) -> Result<(), BulkLoadError> {
        let (len, now_ms) = (batches.len() as u64, self.now_ms());
        if !bulk.has_batches && base > Offset::ZERO {
            bulk.log.reset_to(base, now_ms)?;
            bulk.log.accept_producer_loss();
            self.sync(bulk).await?;
        }
        bulk.has_batches = true;
        let packed_roll_bytes = bulk.log.local().packing().roll_bytes();
        let len_max = bulk
            .log
            .config()
            .segment_bytes
            .min(packed_roll_bytes.unwrap_or(u64::MAX));
        if (rolls || bulk.active_len + len > len_max) && bulk.log.roll(now_ms)? {
            bulk.active_len = 0;
            bulk.unsynced_roll_count += 1;
            if packed_roll_bytes.is_some() {
                self.pack(bulk).await?;
            }
        }
        let log = &mut bulk.log;
        if packed_roll_bytes.is_some() {
            log.skip_writeback();
        }
        let appended = log.append_replicated(
            batches,
            log.local().active_segment(),
            LeaderEpoch::MAX,
            now_ms,
        )?;
        bulk.unsynced_roll_count += u32::from(appended.rolled);
        // Forgets the ended transactions: all markers are committed.
        log.producers_mut().first_unstable(appended.end);
        if log.producers().iter().size_hint().0 > PRODUCERS_MAX {
            let from = bulk.producers_from.max(log.start());
            bulk.producers_from = Offset(from.0.midpoint(appended.end.0));
            log.producers_mut().expire_before(bulk.producers_from);
        }
        bulk.active_len += len;
        bulk.unsynced_len += len;
        if bulk.originals.len >= ORIGINALS_BYTES_MAX.get() {
            if let Some(packer) = bulk.log.begin_extending(appended.end)? {
                self.run_packer(bulk, packer).await?;
            }
            bulk.originals.drop_before(appended.end);
        }
        if bulk.unsynced_len > UNSYNCED_BYTES_MAX.get()
            || bulk.unsynced_roll_count > UNSYNCED_ROLLS_MAX
        {
            self.sync(bulk).await?;
        }
        Ok(())
    }

    /// Appends new `batches` in `epoch`, to a log that has batches.
    pub(crate) async fn append_new(
        &self,
        bulk: &mut BulkLog,
        epoch: LeaderEpoch,
        batches: Vec<StagedBatch>,
    ) -> Result<(), BulkLoadError> {
        for mut batch in batches {
            let base = bulk.log.end();
            batch.assign(bulk.log.crc_seed(), base, epoch);
            self.append(bulk, base, batch.bytes(), false).await?;
        }
        Ok(())
    }

    /// Declares that the batches so far are compacted as in `state`, which is valid.
    pub(crate) async fn adopt_compaction(
        &self,
        bulk: &mut BulkLog,
        state: CompactionState,
    ) -> Result<(), BulkLoadError> {
        if state.basis.is_none() || !bulk.has_batches {
            return Ok(());
        }
        // The cleaner changes only sealed segments.
        self.append(bulk, bulk.log.end(), &[], true).await?;
        bulk.log.adopt_compaction(state);
        bulk.log
            .producers_mut()
            .allow_unknown_up_to(ProducerId(i64::MAX));
        self.sync(bulk).await
    }

    /// Makes the log durable with the log start offset `start`, and returns its size in bytes. No
    /// batch at or above `gaps_end` lacks records; 0 if none does. A log without records from
    /// `start` on keeps `epoch` as its leader epoch.
    ///
    /// # Errors
    /// [`BulkLoadError`].
    pub async fn close_log(
        &mut self,
        mut bulk: BulkLog,
        start: Offset,
        gaps_end: Offset,
        epoch: Option<LeaderEpoch>,
    ) -> Result<u64, BulkLoadError> {
        if bulk.active_len >= PLAIN_TAIL_BYTES_MAX
            && bulk.log.local().packing().roll_bytes().is_some()
        {
            bulk.log.roll(self.now_ms())?;
            self.pack(&mut bulk).await?;
        }
        let log = &mut bulk.log;
        if gaps_end > Offset::ZERO {
            // Reads and followers expect placeholders only below `basis`. `clean` stays 0, because
            // records are still flagged as transactional (ADR 23).
            let basis = EpochEnd {
                epoch: log
                    .epochs()
                    .epoch_at(Offset(gaps_end.0 - 1))
                    .unwrap_or_default(),
                end_offset: gaps_end,
            };
            log.adopt_compaction(CompactionState {
                basis: Some(basis),
                ..CompactionState::default()
            });
            log.producers_mut()
                .allow_unknown_up_to(ProducerId(i64::MAX));
        }
        log.follow_start(start)?;
        log.accept_producer_loss();
        if let Some(epoch) =
            epoch.filter(|it| start == log.end() && Some(*it) > log.epochs().newest())
        {
            log.become_leader(epoch)?;
        }
        log.close();
        self.sync(&mut bulk).await?;
        let checkpoint = bulk.log.checkpoint();
        self.checkpoints
            .push((bulk.topic_id, bulk.name.partition, checkpoint));
        Ok(bulk.log.size())
    }

    /// Removes the log, so that it can be created again.
    ///
    /// # Errors
    /// [`BulkLoadError`].
    pub fn discard_log(&self, bulk: BulkLog) -> Result<(), BulkLoadError> {
        drop(bulk.log);
        delete_partition_indexes(&self.kv, [(bulk.topic_id, bulk.name.partition)])?;
        Ok(self.runtime.disk().remove_dir(&bulk.name.to_string())?)
    }

    /// Records that a partition without a log had the records at `offsets`. The broker then reports
    /// them as lost at its first startup, and does not assign their offsets again.
    pub fn record_loss(&mut self, topic_id: TopicId, partition: u32, offsets: Range<Offset>) {
        let checkpoint = LogCheckpoint {
            clean: true,
            segment: SegmentNo(0),
            // With position 0, recovery assumes that nothing was ever durable.
            position: 1,
            synced: offsets.end,
            log_start: offsets.start,
            next_segment: SegmentNo(1),
            max_timestamp: -1,
            first_timestamp: -1,
            producers_empty: false,
            epoch_newest: None,
        };
        self.checkpoints.push((topic_id, partition, checkpoint));
    }

    /// Writes the metadata `state`, which has no cluster id yet, and the checkpoint. All files are
    /// durable and closed when this returns.
    ///
    /// # Errors
    /// [`BulkLoadError`].
    pub async fn finish(self, mut state: MetadataState) -> Result<(), BulkLoadError> {
        let id = self.cluster_id().into();
        let applied = state.apply(&MetadataRecord::Cluster { id });
        applied.expect("the state has no cluster id");
        self.data_dir.raise_level(state.level()).await?;
        let (path, raft_log) = bootstrap_raft_log(&self.runtime, self.data_dir.node_id(), &state);
        let disk = self.runtime.disk();
        disk.create_dir(path.split_once('/').expect("it is in a directory").0)?;
        self.kv.sync().await?;
        disk.publish(&path, raft_log).await?;
        Ok(self.data_dir.close(self.checkpoints).await?)
    }

    /// Packs the sealed segments after a roll, so that the directory never holds more than one of them
    /// plain. Their plain files are fsynced only if one stays.
    async fn pack(&self, bulk: &mut BulkLog) -> Result<(), BulkLoadError> {
        let mut unsynced = Vec::new();
        if let Some(mut job) = bulk.log.begin_sync() {
            unsynced = job.take_sealed_files();
            bulk.log.finish_sync(job.run().await?);
        }
        self.sync(bulk).await?;
        while let Some(packer) = bulk.log.begin_packing(bulk.log.end(), i64::MAX)? {
            self.run_packer(bulk, packer).await?;
        }
        bulk.originals.drop_before(bulk.log.end());
        let older_count = bulk
            .log
            .segments()
            .count()
            .saturating_sub(unsynced.len() + 1);
        let stays_plain = (bulk.log.segments().skip(older_count))
            .any(|segment| segment.sealed && segment.packed_bytes.is_none());
        if stays_plain {
            for file in unsynced {
                file.sync().await?;
            }
        }
        Ok(())
    }

    async fn run_packer(
        &self,
        bulk: &mut BulkLog,
        mut packer: SegmentPacker,
    ) -> Result<(), CleanError> {
        let log = &mut bulk.log;
        packer.set_sources(bulk.originals.batches.clone());
        loop {
            let step = packer.step().map_err(CleanError::Read)?;
            if step == PackStep::Declined {
                log.keep_plain(&packer);
                return Ok(());
            }
            log.create_packed_file(&mut packer)?;
            packer.write(&self.runtime).await?;
            match step {
                PackStep::Done => return log.swap_packed(packer.finish().await?),
                PackStep::CaughtUp => {
                    log.pause_packing(packer);
                    return Ok(());
                }
                PackStep::Continue | PackStep::Declined => {}
            }
        }
    }

    async fn sync(&self, bulk: &mut BulkLog) -> Result<(), BulkLoadError> {
        while let Some(job) = bulk.log.begin_sync() {
            bulk.log.finish_sync(job.run().await?);
        }
        (bulk.unsynced_len, bulk.unsynced_roll_count) = (0, 0);
        // A job succeeds even if there is no space for `partition.meta`, and none starts after a
        // file could not be opened.
        if bulk.log.needs_sync() || bulk.log.checkpoint().epoch_newest > Some(LeaderEpoch::MAX) {
            let failure = bulk.log.failure().cloned();
            return Err(failure.unwrap_or_else(|| disk_full(&bulk.name)).into());
        }
        Ok(())
    }
}

/// 128 random bits. Their text does not start with a dash, which Kafka's tools take for an option.
fn random_id(runtime: &Runtime) -> TopicId {
    let (high, low) = (
        runtime.draw("id"),
        runtime.draw("id") ^ runtime.incarnation(),
    );
    TopicId((u128::from(high >> 1 | 1) << 64 | u128::from(low)).to_be_bytes())
}
