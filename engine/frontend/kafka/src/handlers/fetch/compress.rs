//! Compresses the re-encoded batches of a Fetch response.
//!
//! The log stores uncompressed frames, so a codec is applied on every read that the tail cache does
//! not serve. The work runs on the compute pool, not on the connection's core.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_broker::{MemoryHolder, ReadFault};
use highwater_protocol_kafka::batch::{BatchError, BatchHeader};
use highwater_protocol_kafka::message::messages::FetchResponse;
use highwater_types::{Knob, TopicIdPartition};

use super::codecs::Codecs;
use super::{Fetch, FetchTarget, Records};
use crate::KafkaFrontend;
use crate::compressed_batches::CachingCompressor;

/// At most this many bytes of a partition are compressed, or one batch. This bounds how long a job
/// occupies a thread of the compute pool. It also limits the whole response if a topic has a codec,
/// whose level may be slow.
pub(super) const READ_BYTES_MAX: usize = 4 << 20;

/// A job takes no further partition once it has this many bytes, so that consumers take turns.
const JOB_BYTES: Knob<usize> = Knob::new("kafka.fetch.compression.job.bytes", 512 << 10);

/// A partition of a response whose batches are still uncompressed.
pub(super) struct Uncompressed<'a> {
    /// The position among the partitions of the response.
    pub(super) at: usize,
    pub(super) target: &'a FetchTarget,
}

/// The uncompressed v2 batches of one partition.
struct Input {
    partition: TopicIdPartition,
    parts: Vec<Bytes>,
    codecs: Codecs,
}

/// The compressed batches of one partition, up to the first error.
type Output = (Bytes, Result<(), BatchError>);

impl Fetch<'_> {
    /// Replaces the records of the `uncompressed` partitions by compressed batches. `records` has
    /// one entry for each partition of `response`.
    ///
    /// A partition's records end before its first corrupt batch. If none is left, it gets an error.
    pub(super) async fn compress(
        &self,
        uncompressed: Vec<Uncompressed<'_>>,
        response: &mut FetchResponse,
        records: &mut [Records],
    ) {
        let len = records.iter().map(Records::len).sum();
        let _reservation = self
            .broker
            .response_memory()
            .fetch
            .reserve(self.holder, len);
        let (mut inputs, mut outputs, mut job_len) = (Vec::new(), Vec::new(), 0);
        for one in &uncompressed {
            if job_len >= JOB_BYTES.get() {
                outputs
                    .extend(run_job(self.frontend, self.holder, std::mem::take(&mut inputs)).await);
                job_len = 0;
            }
            let mut input = std::mem::take(&mut records[one.at]);
            while let Some(remainder) = &mut input.remainder
                && let Some(window) = remainder
                    .next_window(&self.frontend.buffers, self.counters)
                    .await
            {
                input.encoded.push(window);
                self.broker.runtime().yield_to_io().await;
            }
            job_len += input.encoded_len();
            inputs.push(Input {
                partition: one.target.partition.as_ref().expect("it was read").key(),
                parts: input.encoded,
                codecs: input.codecs,
            });
        }
        outputs.extend(run_job(self.frontend, self.holder, inputs).await);

        let topics = response.responses.iter_mut();
        let mut partitions: Vec<_> = topics.flat_map(|topic| &mut topic.partitions).collect();
        for (one, (compressed, verified)) in uncompressed.iter().zip(outputs) {
            match verified {
                Err(error) if compressed.is_empty() => {
                    self.broker
                        .log_corrupt(&one.target.label(), ReadFault::Corrupt(&error));
                    one.target.request_scrub();
                    partitions[one.at].error_code = one.target.corruption_error().code();
                }
                Ok(()) | Err(_) => records[one.at].encoded = vec![compressed],
            }
        }
    }
}

/// Compresses the records that a [`super::PartitionReader`] has returned, where a codec applies.
pub(crate) async fn compress_all(
    frontend: &KafkaFrontend,
    holder: &Arc<MemoryHolder>,
    mut all: Vec<(TopicIdPartition, &mut Records)>,
) {
    let len = all.iter().map(|it| it.1.len()).sum();
    all.retain(|it| it.1.len_to_compress() > 0);
    if all.is_empty() {
        return;
    }
    let _reservation = frontend.broker.response_memory().fetch.reserve(holder, len);
    let inputs = all.iter_mut().map(|(partition, records)| Input {
        partition: *partition,
        parts: records.encoded.clone(),
        codecs: std::mem::take(&mut records.codecs),
    });
    let outputs = run_job(frontend, holder, inputs.collect()).await;
    for ((_, records), (compressed, verified)) in all.into_iter().zip(outputs) {
        // A share consumer would acknowledge the records of an omitted batch as gaps.
        if verified.is_ok() {
            records.encoded = vec![compressed];
        }
    }
}

async fn run_job(
    frontend: &KafkaFrontend,
    holder: &MemoryHolder,
    inputs: Vec<Input>,
) -> Vec<Output> {
    let (runtime, cache) = (frontend.broker.runtime(), Arc::clone(&frontend.compressed));
    let job = move || {
        let mut compressor = cache.compressor();
        let outputs = inputs.iter().map(|input| {
            let mut out = BytesMut::new();
            let verified = input.compress(&mut compressor, &mut out);
            (out.freeze(), verified)
        });
        (outputs.collect(), compressor.hit_count)
    };
    let (outputs, hit_count) = frontend.compute(holder.principal(), job).await;
    runtime.mark("fetch.compressed");
    if hit_count > 0 {
        runtime.mark("fetch.compressed-shared");
    }
    outputs
}

impl Input {
    fn compress(
        &self,
        compressor: &mut CachingCompressor<'_>,
        out: &mut BytesMut,
    ) -> Result<(), BatchError> {
        for mut rest in self.parts.iter().map(|part| &part[..]) {
            while !rest.is_empty() {
                let header = BatchHeader::parse(rest)?;
                let (batch, after) = rest.split_at(header.wire_len());
                match self.codecs.at(header.base_offset) {
                    Some(codec) => compressor.compress(self.partition, batch, codec, out)?,
                    None => out.put_slice(batch),
                }
                rest = after;
            }
        }
        Ok(())
    }
}
