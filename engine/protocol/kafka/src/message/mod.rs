//! Frames, headers and bodies of Kafka messages: bounded decoding, and encoding without copies.
//!
//! A request arrives as one frame: a 4-byte length that [`frame_len`] validates, then that many
//! bytes, which [`decode_request`] turns into a header and a [`Request`]. A response is encoded as
//! one frame by [`encode_response`], or as parts by [`fetch::encode`].
//!
//! Bodies are decoded by the `kafka-protocol` crate, which allocates according to the array lengths
//! it reads. So the [`guard`] first walks every body and rejects lengths that exceed its size.

pub mod api;
mod error;
pub mod fetch;
mod frame;
pub mod guard;
mod header;
mod log_dirs;
mod markers;
mod offsets;
mod produce;
pub mod produce_response;
pub mod protocol;
mod reader;
mod request;
mod response;
pub mod share;

pub use api::{Api, ApiKey};
pub use error::{Malformed, MalformedReason, MessageError};
pub use frame::{FRAME_LEN_BYTES, frame_len};
pub use header::RequestHeader;
pub use kafka_protocol::messages;
pub use kafka_protocol::protocol::StrBytes;
pub use request::{Request, decode_request};
pub use response::{Response, encode_api_versions_too_new, encode_response};
