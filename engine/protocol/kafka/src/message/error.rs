//! Errors in decoding requests and encoding responses, and how the connection must handle them.

use super::ApiKey;

/// A frame that is not a supported request, or a response that cannot be encoded in its version.
///
/// Except for [`MessageError::ApiVersionsTooNew`], there is no response that the client could
/// parse: close the connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// A frame's length prefix is 0, negative or over the limit. Close the connection.
    #[error("invalid frame size {size}: must be between 1 and {max} bytes")]
    FrameSize {
        /// The declared size.
        size: i32,
        /// The largest size allowed.
        max: usize,
    },
    /// The request header is truncated or malformed. Close the connection.
    #[error("the request header is malformed at byte {}: {}", .0.at, .0.reason)]
    Header(Malformed),
    /// The API key is not supported. Close the connection.
    #[error("API key {key} is not supported")]
    UnknownApi {
        /// The requested API key.
        key: i16,
    },
    /// The API is supported, but not in this version. Close the connection.
    #[error("{key:?} version {version} is not supported")]
    UnsupportedVersion {
        /// The requested API.
        key: ApiKey,
        /// The requested version.
        version: i16,
    },
    /// An ApiVersions request newer than supported. Respond with
    /// [`super::encode_api_versions_too_new`] and keep the connection open.
    #[error("ApiVersions version {version} is newer than this broker supports")]
    ApiVersionsTooNew {
        /// The requested version.
        version: i16,
        /// The correlation id for the response.
        correlation_id: i32,
    },
    /// The body is malformed or would need too much memory. Close the connection.
    #[error(
        "{key:?} version {version} is malformed at body byte {}: {}",
        .malformed.at,
        .malformed.reason
    )]
    Body {
        /// The requested API.
        key: ApiKey,
        /// The requested version.
        version: i16,
        /// The position and cause.
        malformed: Malformed,
    },
    /// A handler set a field that this version does not have. Close the connection and log the bug.
    #[error("cannot encode the response to {key:?} version {version}: {why}")]
    Unencodable {
        /// The response's API.
        key: ApiKey,
        /// The response's version.
        version: i16,
        /// The encoder's error message.
        why: String,
    },
}

/// The position and cause of the first error in a malformed message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed {
    /// Byte offset in the header or body that was being read.
    pub at: usize,
    /// The cause.
    pub reason: MalformedReason,
}

/// The reason why a message is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MalformedReason {
    /// A field needs more bytes than are left.
    #[error("{needed} bytes needed, {left} left")]
    Truncated {
        /// Bytes that the field needs.
        needed: usize,
        /// Bytes left.
        left: usize,
    },
    /// A length or count below -1.
    #[error("invalid length {0}")]
    NegativeLength(i32),
    /// A string longer than Kafka's 32,767 bytes.
    #[error("a string of {0} bytes exceeds the limit of 32767")]
    StringTooLong(usize),
    /// A varint of more than 32 bits.
    #[error("a varint of more than 32 bits")]
    VarintTooLong,
    /// An array has more elements than there are bytes left.
    #[error("an array of {count} elements does not fit in {left} bytes")]
    CountTooLarge {
        /// The declared element count.
        count: usize,
        /// Bytes left for them.
        left: usize,
    },
    /// Decoding would take far more memory than the message has bytes.
    #[error("decoding would need {cost} bytes, {budget} are allowed")]
    TooCostly {
        /// Estimated bytes of memory.
        cost: usize,
        /// What a message of this length may use.
        budget: usize,
    },
    /// More elements than any client needs.
    #[error("{0} elements exceed the limit for one request")]
    TooMany(usize),
    /// Names far longer than those of topics, each with many elements.
    #[error("its names are too long for the number of elements listed under them")]
    LongNames,
    /// A tagged field whose content is not as long as its size says, or which this version lacks.
    #[error("tagged field {0} has the wrong size or is not valid in this version")]
    BadTag(u32),
    /// A string that is not UTF-8.
    #[error("a string is not UTF-8")]
    NotUtf8,
    /// A null in a non-nullable field, or another violation that only the decoder detects.
    #[error("a required field is null, or a field is otherwise invalid")]
    InvalidField,
}
