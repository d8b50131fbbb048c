//! Peer protocol frames, which two nodes exchange after the handshake.
//!
//! ```text
//! len u32 | kind u8 | id u64 | fields
//! ```
//! `len` counts all bytes after it. Specified in `docs/format/peer.md`.

use bytes::Bytes;

use super::fields::{Field, Input, Output, Tagged};
use super::{Call, Notice, Reply};

/// Size of a frame's length prefix in bytes.
pub const PEER_LEN_BYTES: usize = 4;

/// Maximum size of a frame in bytes, excluding the length prefix.
pub const PEER_FRAME_BYTES_MAX: usize = 64 << 20;

/// Bytes of the kind and the id.
const HEAD_BYTES: usize = 9;

/// The kind of a ping.
const PING: u8 = 0;

/// One frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// A keepalive.
    Ping,
    /// A request.
    Call {
        /// Echoed in the reply; unique among the in-flight calls of a connection.
        id: u64,
        /// The request body.
        call: Call,
    },
    /// A response.
    Reply {
        /// The id of the call.
        id: u64,
        /// The response body.
        reply: Reply,
    },
    /// A one-way message.
    Notice(Notice),
}

/// A message exceeds the frame limit and was not sent. Split the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a message of {len} bytes exceeds the frame limit of {PEER_FRAME_BYTES_MAX} bytes")]
pub struct FrameTooLarge {
    /// The size of the message in bytes.
    pub len: usize,
}

/// Bytes that no version of this codec wrote: close the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed frame at byte {at}: {reason}")]
pub struct BadFrame {
    /// The number of bytes decoded before the error, excluding the length prefix.
    pub at: usize,
    /// The decoding error.
    pub reason: BadReason,
}

/// Why a frame is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadReason {
    /// The length prefix is out of range.
    #[error("invalid frame length {0}")]
    Len(u32),
    /// The frame ends inside a field or a list.
    #[error("unexpected end of frame")]
    Short,
    /// Bytes remain after the last field.
    #[error("{0} trailing bytes")]
    Left(usize),
    /// A kind or a tag that this version does not know.
    #[error("unknown tag {0}")]
    Tag(u8),
    /// A string that is not UTF-8.
    #[error("a string is not valid UTF-8")]
    Text,
    /// A number outside the range of its field.
    #[error("value {0} is out of range")]
    Range(u64),
}

/// Decodes a length prefix into the number of bytes that follow it.
///
/// The length is untrusted: grow the buffer as bytes arrive instead of allocating it at once.
///
/// # Errors
/// [`BadReason::Len`]: close the connection.
pub fn peer_frame_len(prefix: [u8; PEER_LEN_BYTES]) -> Result<usize, BadFrame> {
    let claimed = u32::from_be_bytes(prefix);
    match claimed as usize {
        len @ HEAD_BYTES..=PEER_FRAME_BYTES_MAX => Ok(len),
        _ => Err(BadFrame {
            at: 0,
            reason: BadReason::Len(claimed),
        }),
    }
}

impl Frame {
    /// Encodes the frame, with its length prefix, as a list of parts. Large payloads (records,
    /// forwarded requests and responses) become separate parts and are not copied.
    ///
    /// # Errors
    /// [`FrameTooLarge`]: the frame cannot be sent.
    pub fn encode(&self) -> Result<Vec<Bytes>, FrameTooLarge> {
        let (kind, id) = match self {
            Self::Ping => (PING, 0),
            Self::Call { id, call } => (call.tag(), *id),
            Self::Reply { id, reply } => (reply.tag(), *id),
            Self::Notice(notice) => (notice.tag(), 0),
        };
        let mut out = Output::new();
        0_u32.put(&mut out);
        kind.put(&mut out);
        id.put(&mut out);
        match self {
            Self::Ping => {}
            Self::Call { call, .. } => call.put_fields(&mut out),
            Self::Reply { reply, .. } => reply.put_fields(&mut out),
            Self::Notice(notice) => notice.put_fields(&mut out),
        }
        let len = out.len() - PEER_LEN_BYTES;
        if len > PEER_FRAME_BYTES_MAX {
            return Err(FrameTooLarge { len });
        }
        out.patch(len as u32);
        Ok(out.into_parts())
    }

    /// Decodes `frame`, which excludes the length prefix. Payloads (records, forwarded requests and
    /// responses) are slices of `frame` and pin all of it in memory: copy any that are retained for
    /// long.
    ///
    /// # Errors
    /// [`BadFrame`]: close the connection. Decoding allocates at most a small multiple of the
    /// frame's size.
    pub fn decode(frame: Bytes) -> Result<Self, BadFrame> {
        let mut input = Input::new(frame);
        Self::take(&mut input).map_err(|reason| BadFrame {
            at: input.at(),
            reason,
        })
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        let kind = u8::take(input)?;
        let id = u64::take(input)?;
        let frame = match kind {
            PING => Self::Ping,
            1..=63 => Self::Call {
                id,
                call: Call::take_fields(kind, input)?,
            },
            64..=127 => Self::Reply {
                id,
                reply: Reply::take_fields(kind, input)?,
            },
            _ => Self::Notice(Notice::take_fields(kind, input)?),
        };
        match (&frame, input.left()) {
            (Self::Ping | Self::Notice(_), _) if id != 0 => Err(BadReason::Range(id)),
            (_, 0) => Ok(frame),
            (_, left) => Err(BadReason::Left(left)),
        }
    }
}
