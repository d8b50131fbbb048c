//! Peer protocol frames, which two nodes exchange after the handshake.
//!
//! ```text
//! len u32 | kind u8 | id u64 | fields
//! ```
//! `len` counts all bytes after it. Specified in `docs/format/peer.md`.

use bytes::Bytes;
use highwater_codec::{BadReason, DecodeError, Field, Input, Output};
use highwater_types::{BrokerId, ReplicaPosition};

use crate::{AnyResponse, EncodedRequest, PeerRejection, Request};

/// Size of a frame's length prefix in bytes.
pub const PEER_LEN_BYTES: usize = 4;

/// Maximum size of a frame in bytes, excluding the length prefix.
pub const PEER_FRAME_BYTES_MAX: usize = 128 << 20;

/// Bytes of the kind and the id.
const HEAD_BYTES: usize = 9;

// The kinds of frames.
const PING: u8 = 0;
const REQUEST: u8 = 1;
const RESPONSE: u8 = 2;
const REJECTION: u8 = 3;
const QUORUM: u8 = 4;
const PROGRESS: u8 = 5;
const ROUTE: u8 = 6;

/// Makes a route longer than any packet, so that it does not pass a link that loses only large ones.
const ROUTE_PADDING: &[u8] = &[0; 9_216];

/// One received frame. The bodies of requests and responses are decoded later, by the code that
/// knows their types.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// A keepalive.
    Ping,
    /// A request.
    Request {
        /// Echoed in the response; unique among the in-flight requests of a connection.
        id: u64,
        /// The request.
        request: EncodedRequest,
    },
    /// A response.
    Response {
        /// The id of the request.
        id: u64,
        /// The key of the request.
        key: u16,
        /// The encoded body, or the rejection.
        response: Result<Bytes, PeerRejection>,
    },
    /// A one-way message.
    Notice(Notice),
    /// The first frame of a relayed connection, and its confirmation.
    Route(Route),
}

/// The two ends of a connection that passes through a third node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    /// The node that sends the requests.
    pub from: BrokerId,
    /// The incarnation id of `from`.
    pub incarnation: u64,
    /// The node that responds.
    pub to: BrokerId,
}

/// A one-way message, which may be lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A Raft message of the metadata quorum.
    Quorum(Bytes),
    /// Follower positions that changed while a fetch is in flight, for example after an fsync.
    Progress(Vec<ReplicaPosition>),
}

/// An encoded frame with its length prefix, as a list of parts. Large payloads (records, forwarded
/// requests and responses) are separate parts and were not copied.
pub type EncodedFrame = Result<Vec<Bytes>, FrameTooLarge>;

/// A message exceeds the frame limit and was not sent. Split the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a message of {len} bytes exceeds the frame limit of {PEER_FRAME_BYTES_MAX} bytes")]
pub struct FrameTooLarge {
    /// The size of the message in bytes.
    pub len: usize,
}

/// Decodes a length prefix into the number of bytes that follow it.
///
/// The length is untrusted: grow the buffer as bytes arrive instead of allocating it at once.
///
/// # Errors
/// [`BadReason::Len`]: close the connection.
pub fn peer_frame_len(prefix: [u8; PEER_LEN_BYTES]) -> Result<usize, DecodeError> {
    let claimed = u32::from_be_bytes(prefix);
    match claimed as usize {
        len @ HEAD_BYTES..=PEER_FRAME_BYTES_MAX => Ok(len),
        _ => Err(DecodeError {
            at: 0,
            reason: BadReason::Len(claimed),
        }),
    }
}

impl Frame {
    /// Encodes a ping.
    pub fn encode_ping() -> Vec<Bytes> {
        encode(PING, 0, &|_| {}).expect("a ping is small")
    }

    /// Encodes a route.
    pub fn encode_route(route: &Route) -> Vec<Bytes> {
        let padding = Bytes::from_static(ROUTE_PADDING);
        let put_fields = |out: &mut Output| {
            (route.from, (route.incarnation, route.to)).put(out);
            padding.put(out);
        };
        encode(ROUTE, 0, &put_fields).expect("a route is small")
    }

    /// Encodes a request.
    ///
    /// # Errors
    /// [`FrameTooLarge`]: split the request.
    pub fn encode_request<R: Request>(id: u64, request: &R) -> EncodedFrame {
        encode(REQUEST, id, &|out| {
            (R::KEY, R::VERSION).put(out);
            request.put(out);
        })
    }

    /// Encodes the response to the request `id`, which has `key`.
    ///
    /// # Errors
    /// [`FrameTooLarge`]: send a rejection instead.
    pub fn encode_response(id: u64, key: u16, response: &AnyResponse) -> EncodedFrame {
        let kind = if response.is_ok() {
            RESPONSE
        } else {
            REJECTION
        };
        encode(kind, id, &|out| {
            key.put(out);
            match response {
                Ok(body) => body.encode(out),
                Err(rejection) => rejection.put(out),
            }
        })
    }

    /// Encodes a notice.
    ///
    /// # Errors
    /// [`FrameTooLarge`]: the notice cannot be sent.
    pub fn encode_notice(notice: &Notice) -> EncodedFrame {
        match notice {
            Notice::Quorum(message) => encode(QUORUM, 0, &|out| message.put(out)),
            Notice::Progress(positions) => encode(PROGRESS, 0, &|out| positions.put(out)),
        }
    }

    /// Decodes `frame`, which excludes the length prefix. Bodies and payloads are slices of `frame`
    /// and pin all of it in memory: copy any that are retained for long.
    ///
    /// # Errors
    /// [`DecodeError`]: close the connection.
    pub fn decode(frame: Bytes) -> Result<Self, DecodeError> {
        Input::decode(frame, Self::take)
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        let (kind, id) = Field::take(input)?;
        Ok(match kind {
            REQUEST => {
                let ((key, version), body) = (Field::take(input)?, input.rest());
                let request = EncodedRequest { key, version, body };
                Self::Request { id, request }
            }
            RESPONSE => {
                let (key, response) = (Field::take(input)?, Ok(input.rest()));
                Self::Response { id, key, response }
            }
            REJECTION => {
                let (key, response) = (Field::take(input)?, Err(Field::take(input)?));
                Self::Response { id, key, response }
            }
            PING | QUORUM | PROGRESS | ROUTE if id != 0 => return Err(BadReason::Range(id)),
            PING => Self::Ping,
            QUORUM => Self::Notice(Notice::Quorum(Field::take(input)?)),
            PROGRESS => Self::Notice(Notice::Progress(Field::take(input)?)),
            ROUTE => {
                let (from, (incarnation, to)) = Field::take(input)?;
                let padding: Bytes = Field::take(input)?;
                if padding != ROUTE_PADDING {
                    return Err(BadReason::Len(padding.len() as u32));
                }
                Self::Route(Route {
                    from,
                    incarnation,
                    to,
                })
            }
            _ => return Err(BadReason::Tag(kind)),
        })
    }
}

fn encode(kind: u8, id: u64, put_fields: &dyn Fn(&mut Output)) -> EncodedFrame {
    let mut out = Output::new();
    (0_u32, (kind, id)).put(&mut out);
    put_fields(&mut out);
    let len = out.written() - PEER_LEN_BYTES;
    if len > PEER_FRAME_BYTES_MAX {
        return Err(FrameTooLarge { len });
    }
    out.patch(len as u32);
    Ok(out.into_parts())
}
