//! Compresses the records of v2 batches.

use std::io::Write;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_record::crc;

use super::header::{self, at, attribute};
use super::inflate::XERIAL_MAGIC;
use super::{BatchError, BatchHeader, Codec, HEADER_BYTES, Scratch};

/// Block size of the Java library's (xerial) Snappy framing, in bytes.
const XERIAL_BLOCK_BYTES: usize = 32 << 10;

const INTO_MEMORY: &str = "writing into memory cannot fail";

/// Compresses with one codec and level, in the formats of Kafka's Java producer.
pub struct Compressor {
    codec: Codec,
    level: Option<i32>,
    /// Created on first use and then reused: a context costs more than compressing a small batch.
    zstd: Option<zstd::bulk::Compressor<'static>>,
}

impl std::fmt::Debug for Compressor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Compressor({}, level {:?})", self.codec, self.level)
    }
}

impl Compressor {
    /// Creates a compressor. `None` selects the codec's default level, as does a gzip level outside
    /// 1 to 9. Snappy and LZ4 have one level.
    #[must_use]
    pub fn new(codec: Codec, level: Option<i32>) -> Self {
        Self {
            codec,
            level,
            zstd: None,
        }
    }

    /// Appends the v2 batches in `batches` to `out`, compressed. Control batches, empty batches and
    /// batches that are already compressed are copied unchanged.
    ///
    /// A compressed batch gets a new CRC, so the old one is verified first.
    ///
    /// # Errors
    /// [`BatchError`] for the first batch that is corrupt. `out` holds the batches before it.
    pub fn compress_batches(
        &mut self,
        batches: &[u8],
        out: &mut BytesMut,
    ) -> Result<(), BatchError> {
        let mut rest = batches;
        while !rest.is_empty() {
            let header = BatchHeader::parse(rest)?;
            let (batch, after) = rest.split_at(header.wire_len());
            let (claimed, computed) = (header.crc, crc::crc32c(&batch[at::ATTRIBUTES..]));
            if claimed != computed {
                return Err(BatchError::Crc { claimed, computed });
            }
            let is_plain_data = header.attributes & (attribute::CONTROL | attribute::CODEC) == 0;
            if is_plain_data && header.record_count > 0 {
                self.put_batch(&header, &batch[HEADER_BYTES..], out);
            } else {
                out.put_slice(batch);
            }
            rest = after;
        }
        Ok(())
    }

    /// Returns the first v2 batch of `wire`, which may have any codec, in this one.
    ///
    /// The result has a new CRC, so it may be used only after [`super::decode`] has accepted `wire`.
    ///
    /// # Errors
    /// [`BatchError`] if the batch is malformed, or its records exceed `records_len_max` bytes.
    pub fn recompress(
        &mut self,
        wire: &[u8],
        records_len_max: usize,
        scratch: &mut Scratch,
    ) -> Result<Bytes, BatchError> {
        let header = BatchHeader::parse(wire)?;
        let payload = &wire[HEADER_BYTES..header.wire_len()];
        let records = match header.codec()? {
            Codec::None if payload.len() > records_len_max => {
                return Err(BatchError::InflatedTooLarge {
                    max: records_len_max,
                });
            }
            Codec::None => payload,
            codec => {
                scratch.inflate_all(codec, payload, records_len_max)?;
                scratch.inflated()
            }
        };
        let mut out = BytesMut::new();
        self.put_batch(&header, records, &mut out);
        Ok(out.freeze())
    }

    /// Appends a batch with the fields of `header` and the uncompressed `records` to `out`. Sets
    /// the codec bits, length and CRC.
    pub fn put_batch(&mut self, header: &BatchHeader, records: &[u8], out: &mut BytesMut) {
        let compressed = self.compress(records);
        let start = out.len();
        out.reserve(HEADER_BYTES + compressed.len());
        out.put_bytes(0, HEADER_BYTES);
        out.put_slice(&compressed);
        let header = BatchHeader {
            attributes: header.attributes & !attribute::CODEC | self.codec.wire(),
            ..*header
        };
        header::seal(&header, crc::crc32c(&compressed), &mut out[start..]);
    }

    pub(super) fn compress(&mut self, records: &[u8]) -> Vec<u8> {
        match self.codec {
            Codec::None => records.to_vec(),
            Codec::Gzip => {
                let level = match self.level {
                    Some(level @ 1..=9) => flate2::Compression::new(level.cast_unsigned()),
                    _ => flate2::Compression::default(),
                };
                let mut encoder = flate2::write::GzEncoder::new(Vec::new(), level);
                encoder.write_all(records).expect(INTO_MEMORY);
                encoder.finish().expect(INTO_MEMORY)
            }
            Codec::Snappy => {
                let mut out = XERIAL_MAGIC.to_vec();
                out.extend_from_slice(&1u32.to_be_bytes());
                out.extend_from_slice(&1u32.to_be_bytes());
                for block in records.chunks(XERIAL_BLOCK_BYTES) {
                    let compressed = snappy_raw(block);
                    out.extend_from_slice(&(compressed.len() as u32).to_be_bytes());
                    out.extend_from_slice(&compressed);
                }
                out
            }
            Codec::Lz4 => {
                let info = lz4_flex::frame::FrameInfo::new()
                    .block_size(lz4_flex::frame::BlockSize::Max64KB)
                    .block_mode(lz4_flex::frame::BlockMode::Independent);
                let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(info, Vec::new());
                encoder.write_all(records).expect(INTO_MEMORY);
                encoder.finish().expect(INTO_MEMORY)
            }
            Codec::Zstd => {
                let level = self.level.unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL);
                let context = self.zstd.get_or_insert_with(|| {
                    zstd::bulk::Compressor::new(level).expect("zstd clamps the level")
                });
                context.compress(records).expect(INTO_MEMORY)
            }
        }
    }
}

/// Compresses one raw Snappy block, the form in which librdkafka sends a whole batch.
pub(super) fn snappy_raw(block: &[u8]) -> Vec<u8> {
    let compressed = snap::raw::Encoder::new().compress_vec(block);
    compressed.expect("a block is below 4 GiB")
}
