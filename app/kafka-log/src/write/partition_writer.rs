//! Writes the directory of one partition from a stream of v2 batches.

use std::path::{Path, PathBuf};
use std::{fs, mem};

use bytes::Bytes;
use highwater_protocol_kafka::batch::{self, BatchHeader, Codec, WireBatch, WireRecord};
use highwater_record::{BatchFacts, TransactionMarker, TransactionOutcome};
use highwater_types::{Offset, ProducerId, TopicId};

use super::producers::Producers;
use super::segment_writer::SegmentWriter;
use super::{WriteError, at, checkpoint_text, sync_dir, write_file};
use crate::Batch;

/// The properties of the log to write.
#[derive(Clone, Copy, Debug)]
pub struct PartitionOptions {
    /// The id for `partition.metadata`.
    pub topic_id: TopicId,
    /// The log start offset. The first batch may contain it.
    pub log_start: Offset,
    /// Whether batches keep their leader epochs. Otherwise all get epoch 0, which is never ahead of
    /// the epoch of the cluster that loads them.
    pub keeps_epochs: bool,
    /// The wall-clock time in ms: the timestamp of added markers, and the time of producer expiry.
    pub now_ms: i64,
}

/// The summary of a written log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WrittenLog {
    /// The log start offset.
    pub start: Offset,
    /// The log end offset.
    pub end: Offset,
    /// The number of records in data batches, including aborted ones.
    pub record_count: u64,
    /// The size of the `.log` files.
    pub log_len: u64,
    /// The number of open transactions that got a commit marker.
    pub committed_count: u64,
    /// The number of open transactions that got an abort marker.
    pub aborted_count: u64,
}

/// A partition directory that is being written. Memory use is bounded by the indexes of one segment
/// and the producers of the last day.
pub struct PartitionWriter {
    dir: PathBuf,
    options: PartitionOptions,
    /// `None` before the first batch, which decides the first segment's name.
    segment: Option<SegmentWriter>,
    is_roll_due: bool,
    producers: Producers,
    /// The leader epochs, each with its start offset.
    epochs: Vec<(i32, i64)>,
    /// The offset after the last batch; 0 before the first.
    end: i64,
    /// The last batch, if it has neither records nor a producer. It is written only if it ends the
    /// log, where consumers need it to reach the log end offset.
    trailing_empty: Option<(BatchHeader, Vec<u8>)>,
    written: WrittenLog,
}

impl PartitionWriter {
    /// Creates the partition directory `dir`.
    ///
    /// # Errors
    /// [`WriteError::Io`], also if the directory exists.
    pub fn create(dir: &Path, options: PartitionOptions) -> Result<Self, WriteError> {
        fs::create_dir(dir).map_err(at(dir))?;
        Ok(Self {
            dir: dir.to_owned(),
            options,
            segment: None,
            is_roll_due: false,
            producers: Producers::default(),
            epochs: Vec::new(),
            end: 0,
            trailing_empty: None,
            written: WrittenLog::default(),
        })
    }

    /// Appends the v2 `batches`, whose offsets must ascend and may have gaps. Their CRCs are not
    /// verified. Batches below the log start offset are dropped, and so are batches with neither
    /// records nor a producer: some clients do not advance past a response without records.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub fn append(&mut self, batches: &[u8]) -> Result<(), WriteError> {
        let mut rest = batches;
        while !rest.is_empty() {
            let header = BatchHeader::parse(rest)?;
            let (batch, after) = rest.split_at(header.wire_len());
            self.append_batch(header, batch)?;
            rest = after;
        }
        Ok(())
    }

    /// Makes the next batch start a new segment. Segments also roll at 1 GiB and at 2^31 offsets.
    ///
    /// Has no effect while no record of the segment has a timestamp. Kafka dates such a segment by
    /// its modification time, and ends every search for an earlier time in it without a result.
    pub fn roll(&mut self) {
        self.is_roll_due = true;
    }

    /// Ends the open transactions, writes the remaining files and fsyncs the directory.
    ///
    /// No coordinator of the cluster that loads the log knows these transactions, so they would
    /// block `read_committed` consumers forever. Each gets a commit marker if its producer is in
    /// `committing`, and an abort marker otherwise.
    ///
    /// The log ends with an empty segment whose snapshot has no producers, because none continues there.
    ///
    /// # Errors
    /// [`WriteError::Io`].
    pub fn finish(mut self, committing: &[ProducerId]) -> Result<WrittenLog, WriteError> {
        while let Some(open) = self.producers.first_open() {
            self.end_transaction(open, committing.contains(&ProducerId(open.0)))?;
        }
        if let Some((header, batch)) = self.trailing_empty.take() {
            self.write(&header, &batch)?;
        }
        let start = self.options.log_start;
        let end = self.end.max(start.wire());
        self.producers = Producers::default();
        self.start_segment(end)?;
        self.segment.take().map_or(Ok(()), SegmentWriter::finish)?;

        let mut lines = Vec::new();
        for (epoch, start) in &self.epochs {
            lines.push(format!("{epoch} {start}"));
        }
        let path = self.dir.join("leader-epoch-checkpoint");
        write_file(&path, checkpoint_text(&lines).as_bytes())?;
        let id = self.options.topic_id.kafka_text();
        let path = self.dir.join("partition.metadata");
        write_file(&path, format!("version: 0\ntopic_id: {id}").as_bytes())?;
        sync_dir(&self.dir)?;
        Ok(WrittenLog {
            start,
            end: Offset(end.cast_unsigned()),
            ..self.written
        })
    }

    fn append_batch(&mut self, mut header: BatchHeader, batch: &[u8]) -> Result<(), WriteError> {
        let (base_offset, log_start) = (header.base_offset, self.options.log_start.wire());
        let end = base_offset.checked_add(i64::from(header.last_offset_delta) + 1);
        let Some(end) = end.filter(|end| self.end <= base_offset && base_offset < *end) else {
            let end = self.end;
            return Err(WriteError::Order { base_offset, end });
        };
        self.end = end;
        if end <= log_start {
            return Ok(());
        }
        if !self.options.keeps_epochs {
            header.leader_epoch = 0;
        }
        if header.leader_epoch > self.last_epoch() {
            let start = base_offset.max(log_start);
            self.epochs.push((header.leader_epoch, start));
        }
        self.trailing_empty = None;
        if header.record_count == 0 && header.producer_id < 0 {
            self.trailing_empty = Some((header, batch.to_vec()));
            return Ok(());
        }
        self.write(&header, batch)
    }

    fn write(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), WriteError> {
        if self.segment.is_none() {
            // Kafka raises the log start offset to the first segment's base offset.
            self.start_segment(header.base_offset.min(self.options.log_start.wire()))?;
        }
        let last_offset = header.base_offset + i64::from(header.last_offset_delta);
        let is_roll_due = mem::take(&mut self.is_roll_due);
        let segment = self.segment.as_ref().expect("a segment was started");
        if !segment.has_room(last_offset, batch.len()) || (is_roll_due && segment.has_timestamp()) {
            self.start_segment(header.base_offset)?;
        }
        let segment = self.segment.as_mut().expect("a segment was started");
        segment.append(header, batch)?;
        self.written.log_len += batch.len() as u64;
        if header.attributes & BatchFacts::CONTROL == 0 {
            self.written.record_count += u64::from(header.record_count.unsigned_abs());
            self.producers.add_batch(header);
        } else if let Some(marker) = Batch::of_encoded(batch).and_then(|batch| batch.marker())
            && let Some(aborted) = self.producers.add_marker(header, marker)
        {
            segment.add_aborted(&aborted);
        }
        Ok(())
    }

    /// Finishes the current segment, and starts one at `base` with a snapshot of the producers.
    fn start_segment(&mut self, base: i64) -> Result<(), WriteError> {
        self.segment.take().map_or(Ok(()), SegmentWriter::finish)?;
        let segment = SegmentWriter::create(&self.dir, base)?;
        self.producers.expire(self.options.now_ms);
        let path = segment.path().with_extension("snapshot");
        write_file(&path, &self.producers.snapshot())?;
        self.segment = Some(segment);
        Ok(())
    }

    fn end_transaction(
        &mut self,
        (producer_id, producer_epoch, coordinator_epoch): (i64, i16, i32),
        commit: bool,
    ) -> Result<(), WriteError> {
        let (outcome, count) = if commit {
            (
                TransactionOutcome::Commit,
                &mut self.written.committed_count,
            )
        } else {
            (TransactionOutcome::Abort, &mut self.written.aborted_count)
        };
        *count += 1;
        let marker = TransactionMarker {
            outcome,
            coordinator_epoch: coordinator_epoch.max(0),
        };
        let (key, value) = marker.key_and_value();
        let [key, value] = [&key[..], &value].map(|bytes| Some(Bytes::copy_from_slice(bytes)));
        let record = WireRecord::new(self.options.now_ms, key, value);
        let mut batch = WireBatch::of(vec![record]).with_producer(producer_id, producer_epoch, -1);
        batch.header.attributes = BatchFacts::CONTROL | BatchFacts::TRANSACTIONAL;
        batch.header.leader_epoch = self.last_epoch();
        (batch.header.base_offset, batch.records[0].offset) = (self.end, self.end);
        self.append(&batch::write(&batch, Codec::None))
    }

    fn last_epoch(&self) -> i32 {
        self.epochs.last().map_or(-1, |(epoch, _)| *epoch)
    }
}
