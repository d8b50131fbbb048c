//! Frames: what travels between two nodes after they have proved who they are.
//!
//! ```text
//! len u32 | kind u8 | id u64 | fields
//! ```
//! `len` counts everything behind itself. Specified in `docs/format/peer.md`.

use bytes::Bytes;

use super::fields::{Field, Input, Output, Tagged};
use super::{Call, Notice, Reply};

/// Bytes of the length in front of a frame.
pub const PEER_LEN_BYTES: usize = 4;

/// Most bytes that may follow the length.
pub const PEER_FRAME_BYTES_MAX: usize = 64 << 20;

/// Bytes of the kind and the id.
const HEAD_BYTES: usize = 9;

/// The kind of a ping.
const PING: u8 = 0;

/// One frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// The sender is alive and has nothing else to say.
    Ping,
    /// A question.
    Call {
        /// Repeated in the reply; unique among the open calls of a connection.
        id: u64,
        /// What is asked.
        call: Call,
    },
    /// An answer.
    Reply {
        /// The id of the call.
        id: u64,
        /// What is answered.
        reply: Reply,
    },
    /// Needs no answer.
    Notice(Notice),
}

/// A message that no frame can hold; nothing of it was sent. Ask for less, or in smaller parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a message of {len} bytes is larger than a frame, {PEER_FRAME_BYTES_MAX} bytes")]
pub struct FrameTooLarge {
    /// Its bytes.
    pub len: usize,
}

/// Bytes that no version of this codec wrote: close the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a frame is damaged at byte {at}: {reason}")]
pub struct BadFrame {
    /// How many bytes of the frame, without its length, had been read.
    pub at: usize,
    /// What was wrong there.
    pub reason: BadReason,
}

/// What is wrong with a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadReason {
    /// The length in front of the frame is one that no frame has.
    #[error("no frame has {0} bytes")]
    Len(u32),
    /// It ends inside a field, or before the end of a list.
    #[error("it ends too early")]
    Short,
    /// Bytes are left behind the last field.
    #[error("{0} bytes are left over")]
    Left(usize),
    /// A kind or a tag that this version does not know.
    #[error("nothing is numbered {0}")]
    Tag(u8),
    /// A text that is not UTF-8.
    #[error("a text is not UTF-8")]
    Text,
    /// A number outside the range of its field.
    #[error("{0} is no such number")]
    Range(u64),
}

/// How many bytes follow `prefix`.
///
/// Do not allocate this much at once: the length is only a claim. Read as bytes arrive.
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
    /// The frame's bytes with their length in front, in parts. Long bytes of records, requests
    /// and answers are parts of their own and not copied.
    ///
    /// # Errors
    /// [`FrameTooLarge`]: it cannot be sent.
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

    /// Reads `frame`, which is without its length. Bytes of records, requests and answers are
    /// slices of it and keep all of it in memory: copy what is kept for long.
    ///
    /// # Errors
    /// [`BadFrame`]: close the connection. Finding that out takes at most a small multiple of the
    /// frame's memory.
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
