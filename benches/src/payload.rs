//! The record batches that the producer workload sends, encoded before timing starts.

use bytes::Bytes;
use highwater_client::load::batch;

use crate::LoadError;
use crate::codec::Codec;
use crate::logs::Logs;

/// Bytes of distinct log lines. Far more than a compressor's window, so that a broker that
/// compresses across batches gains nothing from their repetition.
const LOGS_BYTES: usize = 32 << 20;

/// The values of the records.
#[derive(Clone, Copy, Debug)]
pub enum Values {
    /// Values of this many bytes; the same batch is sent again and again.
    Fixed(usize),
    /// As `Fixed`, with an 8-byte key in each record, which the batch size does not include.
    Keyed(usize),
    /// JSON log lines; 32 MiB of distinct batches are sent in turn.
    Logs,
}

/// One encoded batch.
#[derive(Debug)]
pub struct Payload {
    /// The batch.
    pub batch: Bytes,
    /// The number of its records.
    pub records: u64,
    /// Bytes of its values, before compression.
    pub value_bytes: u64,
}

impl Values {
    /// Encodes at least one batch of about `batch_bytes` before compression; 0 means one record.
    ///
    /// # Errors
    /// [`LoadError::Io`] if the compressor fails.
    pub fn encode(self, batch_bytes: usize, codec: Codec) -> Result<Vec<Payload>, LoadError> {
        let encode = |values: Vec<Bytes>| {
            let is_keyed = matches!(self, Self::Keyed(_));
            let key = |at: u64| is_keyed.then(|| Bytes::copy_from_slice(&at.to_be_bytes()));
            let mut batch = batch::encode((0..).map(key).zip(values.iter().cloned()));
            let compressed = codec.compress_batch(&mut batch);
            compressed.map_err(LoadError::io("compress a batch"))?;
            Ok(Payload {
                batch: batch.freeze(),
                records: values.len() as u64,
                value_bytes: values.iter().map(|value| value.len() as u64).sum(),
            })
        };
        match self {
            Self::Fixed(len) | Self::Keyed(len) => {
                Ok(vec![encode(batch::values_for(len, batch_bytes))?])
            }
            Self::Logs => {
                let mut logs = Logs::default();
                let count = LOGS_BYTES.div_ceil(batch_bytes.max(512));
                (0..count)
                    .map(|_| {
                        encode(
                            logs.lines(batch_bytes)
                                .into_iter()
                                .map(Bytes::from)
                                .collect(),
                        )
                    })
                    .collect()
            }
        }
    }
}
