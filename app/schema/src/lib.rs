//! Avro, Protobuf and JSON Schema: parses and compares schemas, and converts records from and to JSON.
//! It also decodes Sparkplug B. There is no I/O here.
//!
//! Schemas and records are untrusted. Every recursion has a depth limit and every loop a budget
//! ([`limits`]), and an import or a `$ref` resolves only to the schemas that the caller passes.

#![forbid(unsafe_code)]

mod avro;
mod decoder;
mod definition;
mod encoder;
mod json;
pub mod limits;
mod lookup;
mod protobuf;
mod schema;
pub mod sparkplug;
#[cfg(test)]
mod tests;
mod work;

use highwater_features as _;

pub use decoder::{Decoded, Decoder, Message};
pub use definition::{Definition, Format, Reference};
pub use encoder::Encoder;
pub use lookup::{Lookup, LookupError, escape};
pub use schema::{Fingerprint, Schema};
