//! Streaming decompression of a batch's records, through a bounded buffer that is refilled as
//! records are consumed.

use std::io::{self, Read};

use flate2::bufread::{GzDecoder, MultiGzDecoder};
use lz4_flex::frame::FrameDecoder;
use zstd::zstd_safe::DCtx;

use super::framing::lz4;
use super::{BatchError, Codec, InflateError};

/// Initial buffer size. The buffer grows if a record needs more.
const BUFFER_BYTES: usize = 64 << 10;

/// A buffer larger than this is not reused for the next batch.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// A zstd context larger than this is not reused. Streaming compressors, such as those of the Java
/// client and librdkafka, declare a window of 2 MiB at the default level.
const KEPT_ZSTD_BYTES_MAX: usize = 3 << 20;

/// Decompression state that is reused across batches: a buffer and a zstd context.
#[derive(Default)]
pub struct Scratch {
    buffer: Vec<u8>,
    /// The length of the result of [`Scratch::inflate_all`], at the start of `buffer`.
    inflated_len: usize,
    zstd: Option<DCtx<'static>>,
}

impl std::fmt::Debug for Scratch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Scratch")
            .field("buffer_len", &self.buffer.len())
            .finish_non_exhaustive()
    }
}

impl Scratch {
    /// Creates an empty state, which allocates nothing until the first compressed batch.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Decompresses all of `compressed`, to at most `max` bytes: see [`Scratch::inflated`].
    ///
    /// # Errors
    /// [`BatchError::Inflate`], [`BatchError::InflatedTooLarge`].
    pub fn inflate_all(
        &mut self,
        codec: Codec,
        compressed: &[u8],
        max: usize,
    ) -> Result<(), BatchError> {
        let mut stream = self.inflate(codec, compressed, max);
        let mut filled = Ok(true);
        while let Ok(true) = filled {
            filled = stream.fill();
        }
        let len = stream.window().len();
        drop(stream);
        self.inflated_len = len;
        filled.map(drop)
    }

    /// The result of [`Scratch::inflate_all`], or its start after an error, until the next
    /// decompression starts.
    #[must_use]
    pub fn inflated(&self) -> &[u8] {
        &self.buffer[..self.inflated_len]
    }

    /// Discards the last result, and frees the memory that an unusually large batch has needed.
    pub fn shrink(&mut self) {
        self.inflated_len = 0;
        if self.buffer.len() > KEPT_BYTES_MAX {
            self.buffer = Vec::new();
        }
        // A context retains the memory of a large window, so replace it.
        if self
            .zstd
            .as_ref()
            .is_some_and(|context| context.sizeof() > KEPT_ZSTD_BYTES_MAX)
        {
            self.zstd = None;
        }
    }

    /// Returns a stream that decompresses `compressed` to at most `max` bytes.
    pub(super) fn inflate<'a>(
        &'a mut self,
        codec: Codec,
        compressed: &'a [u8],
        max: usize,
    ) -> Inflate<'a> {
        self.shrink();
        let source = match codec {
            Codec::None => Source::Raw(compressed),
            Codec::Gzip => Source::Gzip(Box::new(GzDecoder::new(compressed))),
            Codec::Snappy => Source::Snappy(Snappy::new(compressed)),
            Codec::Lz4 => match compressed.strip_prefix(LZ4_USUAL_HEADER) {
                Some(blocks) => Source::Lz4Blocks(blocks),
                None => Source::Lz4(Box::new(FrameDecoder::new(compressed))),
            },
            Codec::Zstd => {
                let context = self.zstd.get_or_insert_with(DCtx::create);
                // A truncated batch leaves the context in the middle of a frame.
                let reset = context.reset(zstd::zstd_safe::ResetDirective::SessionOnly);
                debug_assert!(reset.is_ok(), "a session can always be reset");
                Source::Zstd(zstd::stream::read::Decoder::with_context(
                    compressed, context,
                ))
            }
        };
        Inflate {
            codec,
            source,
            buffer: &mut self.buffer,
            start: 0,
            end: 0,
            total: 0,
            max,
        }
    }
}

enum Source<'a> {
    Raw(&'a [u8]),
    /// The first gzip member.
    Gzip(Box<GzDecoder<&'a [u8]>>),
    /// The gzip members after the first.
    GzipRest(Box<MultiGzDecoder<&'a [u8]>>),
    Snappy(Snappy<'a>),
    Lz4(Box<FrameDecoder<&'a [u8]>>),
    /// What follows [`LZ4_USUAL_HEADER`]. A `FrameDecoder` would allocate and fill two more buffers.
    Lz4Blocks(&'a [u8]),
    Zstd(zstd::stream::read::Decoder<'a, &'a [u8]>),
}

/// A stream of decompressed bytes. [`Inflate::window`] is the part that is in memory.
pub(super) struct Inflate<'a> {
    codec: Codec,
    source: Source<'a>,
    buffer: &'a mut Vec<u8>,
    start: usize,
    end: usize,
    /// Bytes decompressed so far.
    total: usize,
    max: usize,
}

impl Inflate<'_> {
    /// Returns the limit on decompressed bytes.
    pub(super) fn max(&self) -> usize {
        self.max
    }

    /// Returns the decompressed bytes that have not been consumed yet.
    #[inline]
    pub(super) fn window(&self) -> &[u8] {
        &self.buffer[self.start..self.end]
    }

    /// Whether the input was one gzip member, or was consumed entirely by the LZ4 decoder, which
    /// stops at the first end mark or empty block. Always `true` for the other codecs. Valid once
    /// [`Inflate::fill`] has returned `false`.
    pub(super) fn is_single_stream(&self) -> bool {
        match &self.source {
            Source::GzipRest(_) => false,
            Source::Lz4(source) => source.get_ref().is_empty(),
            Source::Lz4Blocks(rest) => rest.is_empty(),
            Source::Raw(_) | Source::Gzip(_) | Source::Snappy(_) | Source::Zstd(_) => true,
        }
    }

    /// Drops the first `len` bytes of the window.
    #[inline]
    pub(super) fn consume(&mut self, len: usize) {
        assert!(
            len <= self.end - self.start,
            "cannot consume {len} bytes: the window is shorter"
        );
        self.start += len;
    }

    /// Decompresses more bytes into the window. Returns `false` at the end of the stream.
    ///
    /// # Errors
    /// [`BatchError::Inflate`], [`BatchError::InflatedTooLarge`].
    pub(super) fn fill(&mut self) -> Result<bool, BatchError> {
        if self.start > 0 {
            self.buffer.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        if let Source::Snappy(snappy) = &mut self.source {
            let limit = Limit {
                used: self.total,
                max: self.max,
            };
            let Some(added) = snappy.next_block(self.buffer, self.end, limit)? else {
                return Ok(false);
            };
            self.end += added;
            self.total += added;
            return Ok(true);
        }
        if self.end == self.buffer.len() {
            // Double the buffer, so that it grows with the decompressed data, not with a declared
            // length. One byte beyond the limit is enough to detect that it is exceeded.
            let len = (self.end * 2).min(self.max.saturating_add(1));
            self.buffer.resize(len.max(BUFFER_BYTES), 0);
        }
        if matches!(self.source, Source::Lz4Blocks(_)) {
            self.buffer
                .resize(self.buffer.len().max(self.end + LZ4_BLOCK_BYTES), 0);
        }
        let room = &mut self.buffer[self.end..];
        let read = match &mut self.source {
            Source::Raw(source) => source.read(room),
            Source::Gzip(source) => match (source.read(room), *source.get_ref()) {
                (Ok(0), rest @ [_, ..]) => {
                    self.source = Source::GzipRest(Box::new(MultiGzDecoder::new(rest)));
                    return self.fill();
                }
                (read, _) => read,
            },
            Source::GzipRest(source) => source.read(room),
            Source::Lz4(source) => read_lz4_frame(source, room),
            Source::Lz4Blocks(rest) => read_lz4_block(rest, &mut room[..LZ4_BLOCK_BYTES]),
            Source::Zstd(source) => source.read(room),
            Source::Snappy(_) => unreachable!("handled above"),
        };
        let added = read.map_err(|error| {
            let why = match error.kind() {
                io::ErrorKind::UnexpectedEof => InflateError::Truncated,
                _ => InflateError::Invalid,
            };
            BatchError::Inflate {
                codec: self.codec,
                why,
            }
        })?;
        self.end += added;
        self.total += added;
        if self.total > self.max {
            return Err(BatchError::InflatedTooLarge { max: self.max });
        }
        Ok(added > 0)
    }
}

/// The frame header of the Java client and librdkafka: independent blocks of 64 KiB, no checksums.
pub(super) const LZ4_USUAL_HEADER: &[u8] = &[0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82];
const LZ4_BLOCK_BYTES: usize = 64 << 10;

/// Like [`read_lz4_block`], this accepts a frame that ends in an empty block, or without its end mark.
/// `lz4_flex` rejects both. If records are missing, the batch is still rejected as incomplete.
fn read_lz4_frame(frame: &mut FrameDecoder<&[u8]>, room: &mut [u8]) -> io::Result<usize> {
    let lacks_block = frame.get_ref().len() < size_of::<u32>();
    frame.read(room).or_else(|error| match error.into() {
        lz4_flex::frame::Error::InvalidBlockInfo => Ok(0),
        lz4_flex::frame::Error::IoError(_) if lacks_block => Ok(0),
        other => Err(other.into()),
    })
}

/// Decompresses the next block into `room`, and returns its length, or 0 at the end.
fn read_lz4_block(rest: &mut &[u8], room: &mut [u8]) -> io::Result<usize> {
    let Some((word, after)) = std::mem::take(rest).split_first_chunk() else {
        return Ok(0);
    };
    let word = u32::from_le_bytes(*word);
    let len = (word & !lz4::UNCOMPRESSED) as usize;
    if len > room.len() {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let (mut block, after) = after
        .split_at_checked(len)
        .ok_or(io::ErrorKind::UnexpectedEof)?;
    *rest = after;
    if len == 0 || word & lz4::UNCOMPRESSED != 0 {
        return block.read(room);
    }
    lz4_flex::block::decompress_into(block, room).map_err(io::Error::other)
}

/// A Snappy stream, raw or in xerial framing: a magic, two versions, then length-prefixed blocks.
struct Snappy<'a> {
    rest: &'a [u8],
    is_framed: bool,
}

/// The limit on decompressed bytes, and how much of it is used.
#[derive(Clone, Copy)]
struct Limit {
    used: usize,
    max: usize,
}

/// The magic of the Java library's (xerial) framing. Two 32-bit versions follow.
pub(super) const XERIAL_MAGIC: &[u8; 8] = b"\x82SNAPPY\0";

/// Maximum expansion ratio of a Snappy block: a 64-byte copy is encoded in 3 bytes.
const SNAPPY_RATIO_MAX: usize = 22;

impl<'a> Snappy<'a> {
    fn new(compressed: &'a [u8]) -> Self {
        match compressed
            .strip_prefix(XERIAL_MAGIC)
            .and_then(|rest| rest.get(8..))
        {
            Some(rest) => Self {
                rest,
                is_framed: true,
            },
            None => Self {
                rest: compressed,
                is_framed: false,
            },
        }
    }

    /// Decompresses one block into `buffer` at `end`. Returns its length, or `None` after the last
    /// block.
    fn next_block(
        &mut self,
        buffer: &mut Vec<u8>,
        end: usize,
        limit: Limit,
    ) -> Result<Option<usize>, BatchError> {
        let refuse = |why| BatchError::Inflate {
            codec: Codec::Snappy,
            why,
        };
        if self.rest.is_empty() {
            return Ok(None);
        }
        let block = if self.is_framed {
            let (len, rest) = self
                .rest
                .split_first_chunk()
                .ok_or(refuse(InflateError::Truncated))?;
            let len = u32::from_be_bytes(*len) as usize;
            let block = rest.get(..len).ok_or(refuse(InflateError::Truncated))?;
            self.rest = &rest[len..];
            block
        } else {
            std::mem::take(&mut self.rest)
        };
        let invalid = |_| refuse(InflateError::Invalid);
        let inflated_len = snap::raw::decompress_len(block).map_err(invalid)?;
        if inflated_len > block.len().saturating_mul(SNAPPY_RATIO_MAX) {
            return Err(refuse(InflateError::Invalid));
        }
        if inflated_len > limit.max - limit.used {
            return Err(BatchError::InflatedTooLarge { max: limit.max });
        }
        if buffer.len() < end + inflated_len {
            buffer.resize(end + inflated_len, 0);
        }
        let room = &mut buffer[end..end + inflated_len];
        let added = snap::raw::Decoder::new()
            .decompress(block, room)
            .map_err(invalid)?;
        Ok(Some(added))
    }
}
