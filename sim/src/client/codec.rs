//! Client-side compression. It uses each codec's crate directly and shares no code with the engine.

use std::io::{Error, Read, Write};

use kafka_protocol::records::Compression;

/// The codecs that producers may use.
pub(crate) const CODECS: [Compression; 5] = [
    Compression::None,
    Compression::Gzip,
    Compression::Snappy,
    Compression::Lz4,
    Compression::Zstd,
];

/// Compresses the records of a batch.
///
/// # Errors
/// The codec's error.
pub(crate) fn compress(raw: &[u8], codec: Compression) -> Result<Vec<u8>, Error> {
    match codec {
        Compression::None => Ok(raw.to_vec()),
        Compression::Gzip => {
            let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            packer.write_all(raw)?;
            packer.finish()
        }
        Compression::Snappy => snap::raw::Encoder::new()
            .compress_vec(raw)
            .map_err(Error::other),
        Compression::Lz4 => {
            let mut packer = lz4_flex::frame::FrameEncoder::new(Vec::new());
            packer.write_all(raw)?;
            packer.finish().map_err(Error::other)
        }
        Compression::Zstd => zstd::stream::encode_all(raw, 1),
    }
}

/// Decompresses the records of a batch.
///
/// # Errors
/// The codec's error.
pub(crate) fn decompress(packed: &[u8], codec: Compression) -> Result<Vec<u8>, Error> {
    let mut raw = Vec::new();
    match codec {
        Compression::None => raw.extend_from_slice(packed),
        Compression::Gzip => {
            flate2::read::GzDecoder::new(packed).read_to_end(&mut raw)?;
        }
        // The framing of snappy-java, in which a broker compresses: a header, then blocks.
        Compression::Snappy if packed.starts_with(b"\x82SNAPPY\0") => {
            let truncated = || Error::other("a Snappy frame is truncated");
            let mut blocks = packed.get(16..).ok_or_else(truncated)?;
            while !blocks.is_empty() {
                let (len, rest) = blocks.split_first_chunk().ok_or_else(truncated)?;
                let (block, rest) = rest
                    .split_at_checked(u32::from_be_bytes(*len) as usize)
                    .ok_or_else(truncated)?;
                raw.extend(decompress(block, codec)?);
                blocks = rest;
            }
        }
        Compression::Snappy => {
            raw = snap::raw::Decoder::new()
                .decompress_vec(packed)
                .map_err(Error::other)?;
        }
        Compression::Lz4 => {
            lz4_flex::frame::FrameDecoder::new(packed).read_to_end(&mut raw)?;
        }
        Compression::Zstd => raw = zstd::stream::decode_all(packed)?,
    }
    Ok(raw)
}
