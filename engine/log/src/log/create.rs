//! Creation of a new partition's directory, and of segments.

use highwater_record::{CrcSeed, SegmentHeader};
use highwater_runtime::{DiskError, DiskErrorKind, Kv, Runtime};
use highwater_types::{Offset, SegmentNo, TopicId, TopicPartition, plant};

use super::{
    Active, Compaction, DirtyFiles, IndexStore, Journaled, Log, MetaFile, PendingRemovals,
    Snapshots, SyncPoint, SyncProgress, dir_of,
};
use crate::config::LogConfig;
use crate::epochs::LeaderEpochCache;
use crate::error::LogError;
use crate::index::{KvIndex, PositionIndex};
use crate::packed::SegmentFile;
use crate::producer_state::ProducerState;
use crate::segment::{FIRST_BATCH_AT, Segment, path};
use crate::verified::VerifiedRanges;

impl Log {
    /// Creates the directory and first segment of a new partition. Durable after the first sync
    /// job. The topic id is stored in the segment header, before any data.
    ///
    /// # Errors
    /// `Exists` if the directory already has files: open the log instead. After `Full`, `ReadOnly`
    /// and other errors nothing usable was created: retry later.
    pub fn create(
        rt: &Runtime,
        kv: Option<&Kv>,
        name: &TopicPartition,
        topic_id: TopicId,
        config: LogConfig,
        now_ms: i64,
    ) -> Result<Self, LogError> {
        let disk = rt.disk();
        let dir = dir_of(name);
        disk.create_dir(&dir)?;
        if !disk.list(&dir)?.is_empty() {
            let kind = DiskErrorKind::Exists;
            return Err(DiskError {
                op: "create",
                path: dir,
                kind,
            }
            .into());
        }
        let mut log = Self::without_segments(rt, kv, name, topic_id, config);
        log.add_segment(SegmentNo(0), Offset::ZERO, now_ms)?;
        log.sync.start_at(log.start_of_segment(0));
        log.dirty.mark_new_dir();
        log.check();
        Ok(log)
    }

    /// Whether the partition has a non-empty directory.
    ///
    /// # Errors
    /// An I/O error.
    pub fn exists(rt: &Runtime, name: &TopicPartition) -> Result<bool, LogError> {
        match rt.disk().list(&dir_of(name)) {
            Ok(entries) => Ok(!entries.is_empty()),
            Err(error) if error.kind == DiskErrorKind::NotFound => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns a log without segments. The caller must add one before using it.
    pub(super) fn without_segments(
        rt: &Runtime,
        kv: Option<&Kv>,
        name: &TopicPartition,
        topic_id: TopicId,
        config: LogConfig,
    ) -> Self {
        let partition = name.partition;
        let keys = KvIndex {
            topic_id,
            partition,
        };
        plant!("crc-ignores-partition" => let partition = 0);
        Self {
            crc_seed: CrcSeed::new(topic_id, partition),
            disk: rt.disk().clone(),
            name: name.clone(),
            dir: dir_of(name),
            topic_id,
            config,
            segments: Vec::with_capacity(1),
            active: Active::empty(Offset::ZERO),
            next_segment: SegmentNo(0),
            start: Offset::ZERO,
            epochs: LeaderEpochCache::default(),
            producers: ProducerState::default(),
            snapshots: Snapshots::default(),
            compaction: Compaction::default(),
            sync: SyncProgress::default(),
            journaled: Journaled::default(),
            meta: MetaFile::default(),
            dirty: DirtyFiles::default(),
            removals: PendingRemovals::default(),
            index_store: IndexStore::new(kv, keys),
            failed: None,
        }
    }

    /// Creates the empty active segment `no` with start offset `start` and creation time `now_ms`.
    ///
    /// # Errors
    /// An I/O error. The log is unchanged, but the segment number may be consumed.
    pub(super) fn add_segment(
        &mut self,
        no: SegmentNo,
        start: Offset,
        now_ms: i64,
    ) -> Result<(), DiskError> {
        let file = self.create_segment_file(no, start, now_ms)?;
        let mut segment = Segment::new(no, start, now_ms, FIRST_BATCH_AT, file);
        let cache = segment.cache_mut();
        cache.index = Some(PositionIndex::default());
        // This process writes every byte of the segment, so none needs verification.
        cache.verified = VerifiedRanges::from(0);
        self.segments.push(segment);
        self.active = Active {
            last_fingerprint: self.active.last_fingerprint,
            ..Active::empty(start)
        };
        self.dirty.mark_dir();
        Ok(())
    }

    /// Creates a segment file that contains only its header.
    pub(super) fn create_segment_file(
        &mut self,
        no: SegmentNo,
        start: Offset,
        now_ms: i64,
    ) -> Result<SegmentFile, DiskError> {
        let path = path(&self.dir, no);
        let file = self.disk.create(&path)?;
        // The file now exists, so its number is never reused, even if the next step fails.
        self.next_segment = self.next_segment.max(SegmentNo(no.0 + 1));
        let header = self.header(no, start, now_ms);
        if let Err(error) = file.append(&[&header.encode()]) {
            // If the removal also fails, recovery removes the file because it has no header.
            let _ = self.disk.remove(&path);
            return Err(error);
        }
        Ok(SegmentFile::plain(file))
    }

    /// Builds the header for a segment of this log.
    pub(super) fn header(
        &self,
        segment_no: SegmentNo,
        start_offset: Offset,
        created_ms: i64,
    ) -> SegmentHeader {
        SegmentHeader {
            topic_id: self.topic_id,
            partition: self.name.partition,
            segment_no,
            start_offset,
            created_ms,
            generation: 0,
            last_no: segment_no,
        }
    }

    /// The sync point at the start of segment `at`, when nothing of the segment is durable.
    pub(super) fn start_of_segment(&self, at: usize) -> SyncPoint {
        let segment = &self.segments[at];
        SyncPoint {
            segment: segment.no,
            position: 0,
            offset: segment.start,
            max_timestamp: -1,
            first_timestamp: -1,
            producers_empty: false,
            epoch_newest: None,
        }
    }
}
