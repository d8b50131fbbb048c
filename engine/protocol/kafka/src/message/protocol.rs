//! The message traits of `kafka-protocol`, extended to the messages that this crate defines.
//!
//! The original traits cannot be implemented here, because that crate does not export their error
//! type. Generic code that may handle the messages in [`super::share`] imports these instead.

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol as original;
pub use kafka_protocol::protocol::{HeaderVersion, Message, StrBytes};

/// Why a message could not be encoded or decoded. Only for display.
pub type CodecError = Box<dyn std::error::Error + Send + Sync>;

/// A message that can be encoded.
pub trait Encodable {
    /// Appends the message in `version`.
    ///
    /// # Errors
    /// If `version` cannot represent the message. `out` must be discarded.
    fn encode(&self, out: &mut BytesMut, version: i16) -> Result<(), CodecError>;
}

/// A message that can be decoded.
pub trait Decodable: Sized {
    /// Takes a message in `version` off the front of `input`. Array lengths are trusted, so a request
    /// must pass the [`super::guard`] first.
    ///
    /// # Errors
    /// If the message is malformed: close the connection.
    fn decode(input: &mut Bytes, version: i16) -> Result<Self, CodecError>;
}

/// The body of a request, as a client sends it.
pub trait Request: Message + Encodable + Decodable + HeaderVersion {
    /// The API key.
    const KEY: i16;
    /// The body of the response.
    type Response: Message + Encodable + Decodable + HeaderVersion;
}

impl<T: original::Encodable> Encodable for T {
    fn encode(&self, out: &mut BytesMut, version: i16) -> Result<(), CodecError> {
        Ok(original::Encodable::encode(self, out, version)?)
    }
}

impl<T: original::Decodable> Decodable for T {
    fn decode(input: &mut Bytes, version: i16) -> Result<Self, CodecError> {
        Ok(<T as original::Decodable>::decode(input, version)?)
    }
}

impl<T: original::Request> Request for T {
    const KEY: i16 = <T as original::Request>::KEY;
    type Response = <T as original::Request>::Response;
}
