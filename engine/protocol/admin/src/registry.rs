//! The schema registry's REST API, for clients that are connected to a Kafka listener.

use bytes::Bytes;
use highwater_protocol_peer::message;

message! {
    /// One HTTP request. The response has the status code and the body.
    key 492, version 1: CallRegistry {
        /// The method, such as `GET`.
        pub method: String,
        /// The path and the query string.
        pub target: String,
        /// The JSON body; may be empty.
        pub body: Bytes,
        /// Whether another broker has passed it on. It is not passed on again.
        pub is_forwarded: bool,
    } -> (u16, Bytes);
}
