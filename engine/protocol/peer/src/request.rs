//! Typed requests, and their rejections.

use bytes::Bytes;
use highwater_codec::{Field, Output, tagged};
use highwater_types::{BrokerId, ClusterLevel};

/// A request of one broker to another. [`message!`](crate::message) declares it.
///
/// The encoding of a released key and version never changes. A changed request is a new type with
/// the next version, and a broker has a handler for each version that it supports.
pub trait Request: Field + Clone + 'static {
    /// Identifies the request. `docs/format/peer.md` assigns a range to each crate.
    const KEY: u16;
    /// The version of the request and of its response, from 1.
    const VERSION: u16;
    /// The body of a successful response.
    type Response: Field + 'static;
}

/// The response to `R`.
pub type Response<R> = Result<<R as Request>::Response, PeerRejection>;

/// Declares requests: for each the struct, its encoding and its [`Request`] implementation.
///
/// ```
/// highwater_protocol_peer::message! {
///     /// Requests the length of a text.
///     key 999, version 1: Measure {
///         /// The text.
///         pub text: String,
///     } -> u64;
/// }
/// ```
#[macro_export]
macro_rules! message {
    ($(
        $(#[$meta:meta])*
        key $key:literal, version $version:literal: $name:ident $body:tt -> $response:ty;
    )*) => { $(
        $crate::encoded! {
            $(#[$meta])*
            #[derive(Clone, Debug, PartialEq, Eq)]
            pub struct $name $body
        }

        impl $crate::Request for $name {
            const KEY: u16 = $key;
            const VERSION: u16 = $version;
            type Response = $response;
        }
    )* };
}

/// A request whose body is not decoded yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedRequest {
    /// See [`Request::KEY`].
    pub key: u16,
    /// See [`Request::VERSION`].
    pub version: u16,
    /// The fields.
    pub body: Bytes,
}

impl EncodedRequest {
    /// Whether the key and the version are those of `R`.
    pub fn is<R: Request>(&self) -> bool {
        (self.key, self.version) == (R::KEY, R::VERSION)
    }

    /// Decodes the body. Byte strings in the result are slices of it.
    ///
    /// # Errors
    /// The rejection to respond with: the request is not an `R`, or it is malformed.
    pub fn decode<R: Request>(self) -> Result<R, PeerRejection> {
        if !self.is::<R>() {
            return Err(PeerRejection::Unsupported);
        }
        let decoded = highwater_codec::Input::decode(self.body, R::take);
        decoded.map_err(|error| PeerRejection::Impossible(error.to_string()))
    }
}

/// The body of a response whose type is known only to its handler.
pub trait ResponseBody {
    /// Appends the encoding to `out`.
    fn encode(&self, out: &mut Output);
}

impl<T: Field> ResponseBody for T {
    fn encode(&self, out: &mut Output) {
        self.put(out);
    }
}

/// The response to an [`EncodedRequest`].
pub type AnyResponse = Result<Box<dyn ResponseBody>, PeerRejection>;

/// Why a node rejected a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerRejection {
    /// The receiver is not the controller: retry at the given quorum leader, if known.
    #[error("the node is not the controller")]
    NotController(Option<BrokerId>),
    /// The caller is not the registered incarnation of its broker: register again.
    #[error("another incarnation of this broker is registered")]
    StaleIncarnation,
    /// A transient failure, with its reason: retry.
    #[error("{0}")]
    Unavailable(String),
    /// A permanent failure, with its reason: an operator must act.
    #[error("{0}")]
    Impossible(String),
    /// The receiver has no handler for this key and version, and has done nothing. Send an older
    /// version, or continue without the response.
    #[error("the broker does not support this request, because it runs another release")]
    Unsupported,
    /// The ACLs deny a request of the command line. Has the code, as in CreateAcls, of the operation
    /// on the cluster that the user needs.
    #[error("the ACLs deny the request")]
    Denied(u8),
    /// The caller does not support the cluster's level, and must stop.
    #[error("the node does not support cluster level {0}")]
    UnsupportedLevel(ClusterLevel),
}

tagged!(PeerRejection {
    1 NotController(controller),
    2 StaleIncarnation,
    3 Unavailable(why),
    4 Impossible(why),
    5 Unsupported,
    6 Denied(operation),
    7 UnsupportedLevel(level),
});

impl PeerRejection {
    /// The rejection that tells the caller to retry.
    pub fn unavailable(why: impl ToString) -> Self {
        Self::Unavailable(why.to_string())
    }

    /// The rejection that tells the caller not to retry.
    pub fn impossible(why: impl ToString) -> Self {
        Self::Impossible(why.to_string())
    }
}
