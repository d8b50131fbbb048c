//! Applies `compression.type` to the re-encoded batches of a Fetch response.
//!
//! The log stores uncompressed frames, so a topic's codec is applied on every read that the tail
//! cache does not serve. The work runs on the compute pool, not on the connection's core.

use bytes::{Bytes, BytesMut};
use highwater_metadata::settings::Compression;
use highwater_protocol_kafka::batch::{BatchError, Codec, Compressor};
use highwater_protocol_kafka::message::messages::FetchResponse;

use super::{Fetch, FetchTarget, Records};
use crate::compression::codec_of;

/// A fetch that includes a topic with a codec reads at most this many bytes, or one batch. This
/// bounds how long it occupies a thread of the compute pool.
pub(super) const READ_BYTES_MAX: usize = 4 << 20;

/// The first Fetch version whose clients can read zstd (KIP-110).
const ZSTD_SINCE: i16 = 10;

/// Returns the codec and level for re-encoded batches, or `None` if they stay uncompressed.
pub(super) fn codec_and_level(
    compression: Compression,
    version: i16,
) -> Option<(Codec, Option<i32>)> {
    let level = match compression {
        Compression::Producer | Compression::Uncompressed => return None,
        Compression::Zstd { .. } if version < ZSTD_SINCE => return None,
        Compression::Gzip { level } | Compression::Zstd { level } => Some(level),
        Compression::Snappy | Compression::Lz4 => None,
    };
    Some((codec_of(compression)?, level))
}

/// A partition of a response whose batches are still uncompressed.
pub(super) struct Uncompressed<'a> {
    /// The position among the partitions of the response.
    pub(super) at: usize,
    pub(super) target: &'a FetchTarget,
    pub(super) codec_and_level: (Codec, Option<i32>),
}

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
        let input_len = uncompressed.iter().map(|one| records[one.at].len());
        let _reservation = self.broker.response_memory().hold(input_len.sum());
        let mut inputs = Vec::with_capacity(uncompressed.len());
        for one in &uncompressed {
            let mut input = std::mem::take(&mut records[one.at]);
            while let Some(remainder) = &mut input.remainder
                && let Some(window) = remainder
                    .next_window(&self.frontend.buffers, self.counters)
                    .await
            {
                input.encoded.push(window);
                self.broker.runtime().yield_to_io().await;
            }
            inputs.push((one.codec_and_level, input.encoded));
        }
        let job = move || -> Vec<_> { inputs.into_iter().map(compress_partition).collect() };
        let outputs = self.broker.runtime().compute(job).await;

        let topics = response.responses.iter_mut();
        let mut partitions: Vec<_> = topics.flat_map(|topic| &mut topic.partitions).collect();
        for (one, (compressed, verified)) in uncompressed.iter().zip(outputs) {
            match verified {
                Err(error) if compressed.is_empty() => {
                    self.broker.log_corrupt(&one.target.label(), &error);
                    one.target.request_scrub();
                    partitions[one.at].error_code = one.target.corruption_error().code();
                }
                Ok(()) | Err(_) => records[one.at].encoded = vec![compressed],
            }
        }
    }
}

fn compress_partition(
    ((codec, level), parts): ((Codec, Option<i32>), Vec<Bytes>),
) -> (Bytes, Result<(), BatchError>) {
    let mut compressor = Compressor::new(codec, level);
    let mut out = BytesMut::new();
    let mut parts = parts.iter();
    let verified = parts.try_for_each(|batches| compressor.compress_batches(batches, &mut out));
    (out.freeze(), verified)
}
