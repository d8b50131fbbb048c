//! Writes the log of one partition from the batches of a Kafka replica.

use bytes::Bytes;
use highwater_kafka_log::convert::{Chunk, ConvertError, Converted, Converter};
use highwater_kafka_log::{Batch, Partition, Summary, TimestampType};
use highwater_log::EncodedBatch;
use highwater_metadata::TopicSettings;
use highwater_protocol_kafka::batch::{Codec, original};
use highwater_record::CrcSeed;
use highwater_recovery::BulkLog;
use highwater_types::{LeaderEpoch, Offset, TopicId, TopicPartition};

use super::loader::BlockingLoader;
use super::replicas::{Stop, Target};
use super::{ToolError, write_failure};

/// The log of a partition that is being imported.
pub(super) struct PartitionWriter<'a> {
    loader: &'a mut BlockingLoader,
    name: &'a TopicPartition,
    topic_id: TopicId,
    settings: &'a TopicSettings,
    open: Option<(BulkLog, Converter)>,
    /// The offsets below this one were used, even if their records are lost.
    end_min: Offset,
    /// What the conversion saw and the size of the log in bytes, once it is complete.
    pub(super) written: (Converted, u64),
}

impl<'a> PartitionWriter<'a> {
    pub(super) fn new(
        loader: &'a mut BlockingLoader,
        name: &'a TopicPartition,
        topic_id: TopicId,
        settings: &'a TopicSettings,
    ) -> Self {
        Self {
            loader,
            name,
            topic_id,
            settings,
            open: None,
            end_min: Offset::ZERO,
            written: Default::default(),
        }
    }

    /// Removes the log, unless it is complete.
    pub(super) fn discard(&mut self) -> Result<(), ToolError> {
        match self.open.take() {
            Some((log, _)) => Ok(self.loader.discard_log(log)?),
            None => Ok(()),
        }
    }
}

impl Target for PartitionWriter<'_> {
    fn begin(&mut self, partition: &Partition) -> Result<(), Stop> {
        self.discard().map_err(Stop::Failed)?;
        self.end_min = partition.flushed_end();
        let epochs = partition.checkpointed_epochs()?.unwrap_or_default();
        let seed = CrcSeed::new(self.topic_id, self.name.partition);
        let log = (self.loader).create_log(self.name, self.topic_id, self.settings);
        let log = log.map_err(|error| Stop::Failed(error.into()))?;
        self.open = Some((log, Converter::new(seed, partition.log_start, epochs)));
        Ok(())
    }

    fn push(&mut self, batch: &Batch<'_>) -> Result<(), Stop> {
        let (log, converter) = self.open.as_mut().expect("a replica has begun");
        if let Some(original) = original_of(batch) {
            log.add_original(original);
        }
        Ok(converter.push(batch, &mut |chunk| append(self.loader, log, &chunk))?)
    }

    fn end(&mut self, summary: &Summary) -> Result<(), Stop> {
        let (log, converter) = self.open.as_mut().expect("a replica has begun");
        let sink = &mut |chunk: Chunk<'_>| append(self.loader, log, &chunk);
        let converted = converter.finish(summary.log_end.max(self.end_min), sink)?;
        let (log, _) = self.open.take().expect("a replica has begun");
        let epoch = summary.epochs.last().map(|it| it.epoch);
        let len = (self.loader).close_log(log, summary.log_start, converted.gaps_end, epoch);
        self.written = (converted, len.map_err(|error| Stop::Failed(error.into()))?);
        Ok(())
    }
}

/// Copies `batch` if it is compressed, and consumers could get it unchanged.
fn original_of(batch: &Batch<'_>) -> Option<EncodedBatch> {
    let epoch = LeaderEpoch::from_wire(batch.header.leader_epoch)?;
    let qualifies = batch.magic == 2
        && batch.codec != Codec::None
        && batch.timestamp_type() == TimestampType::Create
        && original::has_portable_framing(batch.raw, batch.codec, batch.payload.len())
        && original::are_canonical(batch.payload);
    qualifies.then(|| EncodedBatch {
        base_offset: batch.base_offset(),
        end_offset: batch.last_offset().plus(1),
        epoch,
        wire: Bytes::copy_from_slice(batch.raw),
    })
}

fn append(
    loader: &BlockingLoader,
    log: &mut BulkLog,
    chunk: &Chunk<'_>,
) -> Result<(), Box<dyn std::error::Error>> {
    Ok(loader.append(log, chunk.base, chunk.batches, chunk.rolls)?)
}

impl From<ConvertError> for Stop {
    fn from(error: ConvertError) -> Self {
        match error {
            ConvertError::Gap(..) | ConvertError::RecordTooLarge(..) => {
                Self::Unusable(error.to_string())
            }
            ConvertError::Sink(error) => Self::Failed(write_failure(&error)),
        }
    }
}
