//! Maps a topic's `compression.type` to a codec of the Kafka protocol.

use highwater_metadata::settings::Compression;
use highwater_protocol_kafka::batch::Codec;

/// The codec in which consumers receive a topic's batches; `None` if it is the producer's.
pub(crate) fn codec_of(compression: Compression) -> Option<Codec> {
    match compression {
        Compression::Producer => None,
        Compression::Uncompressed => Some(Codec::None),
        Compression::Gzip { .. } => Some(Codec::Gzip),
        Compression::Snappy => Some(Codec::Snappy),
        Compression::Lz4 => Some(Codec::Lz4),
        Compression::Zstd { .. } => Some(Codec::Zstd),
    }
}
