//! Producer-side compression codecs for Kafka batches.
//!
//! The broker's compressor is not used, so that a change to it does not change the measured load.

use std::io::{self, Write};

use bytes::BytesMut;
use highwater_client::load::batch::set_compressed;
use highwater_protocol_kafka::batch::{self, HEADER_BYTES};

/// How the records of a batch are compressed, in the order of the codec ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Codec {
    /// No compression.
    None,
    /// RFC 1952.
    Gzip,
    /// One raw snappy block, as librdkafka sends it.
    Snappy,
    /// LZ4 frames with independent blocks.
    Lz4,
    /// Zstandard, level 3.
    Zstd,
}

impl Codec {
    /// Compresses the records of the uncompressed `batch`.
    pub fn compress_batch(self, batch: &mut BytesMut) -> io::Result<()> {
        let compressed = self.compress(&batch[HEADER_BYTES..])?;
        set_compressed(batch, batch::Codec::ALL[self as usize], &compressed);
        Ok(())
    }

    fn compress(self, plain: &[u8]) -> io::Result<Vec<u8>> {
        match self {
            Self::None => Ok(plain.to_vec()),
            Self::Gzip => {
                let mut encoder =
                    flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
                encoder.write_all(plain)?;
                encoder.finish()
            }
            Self::Snappy => snap::raw::Encoder::new()
                .compress_vec(plain)
                .map_err(io::Error::other),
            Self::Lz4 => {
                // The block size of the Java client and librdkafka.
                let info = lz4_flex::frame::FrameInfo::new()
                    .block_size(lz4_flex::frame::BlockSize::Max64KB);
                let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(info, Vec::new());
                encoder.write_all(plain)?;
                encoder.finish().map_err(io::Error::other)
            }
            Self::Zstd => zstd::stream::encode_all(plain, 3),
        }
    }
}
