//! Validates a request body before `kafka-protocol` decodes it, and rejects bodies that would take
//! too much memory or work.
//!
//! The crate's decoders reserve memory for an array before they read it, for up to one element per
//! remaining byte of the body. The guard walks the same layout, described by the
//! tables in [`schemas`], and checks every length and count against the remaining bytes. It also
//! estimates the memory of the decoded structs, because a 2-byte element on the wire can take 90
//! bytes in memory: a body may use [`COST_FACTOR`] times its length, plus a few MiB
//! ([`COST_FREE_BYTES`]). Finally it limits the number of elements ([`ELEMENTS_MAX`]), since each
//! costs work and most get their own response entry. A handler may compare a topic name once for
//! each of its partitions, so their product is limited too ([`NAMED_BYTES_MAX`]).
//!
//! The responses of other brokers get the same walk, in [`decode_response`].

mod response;
mod responses;
pub mod sample;
mod schema;
mod schemas;

use bytes::Bytes;

use self::schema::{Field, Kind, Tag};
use super::api::{self, ApiKey};
use super::error::{Malformed, MalformedReason};
use super::reader::Reader;

pub use response::{
    RESPONSE_COST_FACTOR, decode_response, response_apis, response_versions, split_response,
};

/// How many times its own length a body may take in memory, beyond [`COST_FREE_BYTES`].
pub const COST_FACTOR: usize = 8;

/// Memory that every body may take, however short it is.
pub const COST_FREE_BYTES: usize = 4 << 20;

/// Maximum number of elements in a body, over all arrays and unknown tags. A cluster holds 100,000
/// partitions, so no legitimate request needs this many.
pub const ELEMENTS_MAX: usize = 500_000;

/// Limit on the length of a name times the number of elements listed under it, summed over a body.
/// It allows 250,000 partitions of topics with the longest valid names.
pub const NAMED_BYTES_MAX: usize = 64 << 20;

/// The memory of one unknown tagged field, which the decoder keeps in a map.
const TAG_COST: usize = 96;

/// The memory overhead of one array allocation, excluding its elements.
const ARRAY_COST: usize = 16;

/// Validates the body of a request in a supported version, and returns the body's length.
///
/// Trailing bytes are allowed.
///
/// # Errors
/// [`Malformed`] if the body is truncated, is inconsistent, or would take far more memory than its
/// size. It must not be decoded.
pub fn check(key: ApiKey, version: i16, body: &Bytes) -> Result<usize, Malformed> {
    walk_request(key, version, body).map(|walk| walk.reader.at())
}

/// Returns the number of elements in a request body, over all arrays and unknown tags.
///
/// # Errors
/// As [`check`].
pub fn element_count(key: ApiKey, version: i16, body: &Bytes) -> Result<usize, Malformed> {
    walk_request(key, version, body).map(|walk| walk.elements)
}

fn walk_request(key: ApiKey, version: i16, body: &Bytes) -> Result<Walk<'_>, Malformed> {
    let limits = Limits {
        cost: COST_FREE_BYTES + body.len().saturating_mul(COST_FACTOR),
        elements: ELEMENTS_MAX,
        named_bytes: NAMED_BYTES_MAX,
    };
    let is_flexible = api::of(key).is_flexible(version);
    walk(schemas::of(key), is_flexible, version, body, limits)
}

fn walk<'a>(
    schema: &'static schema::Struct,
    flexible: bool,
    version: i16,
    body: &'a Bytes,
    limits: Limits,
) -> Result<Walk<'a>, Malformed> {
    let mut walk = Walk {
        reader: Reader::new(body),
        version,
        flexible,
        limits,
        cost: 0,
        elements: 0,
        named_bytes: 0,
    };
    walk.body(schema)?;
    Ok(walk)
}

/// The highest values of the counters of a [`Walk`].
struct Limits {
    cost: usize,
    elements: usize,
    named_bytes: usize,
}

/// The state of one pass over a body.
struct Walk<'a> {
    reader: Reader<'a>,
    version: i16,
    flexible: bool,
    limits: Limits,
    cost: usize,
    elements: usize,
    named_bytes: usize,
}

impl Walk<'_> {
    fn body(&mut self, schema: &'static schema::Struct) -> Result<(), Malformed> {
        self.fields(schema.fields)?;
        if self.flexible {
            self.tags(schema.tags)?;
        }
        Ok(())
    }

    fn fields(&mut self, fields: &'static [Field]) -> Result<(), Malformed> {
        let (mut name_len, elements_before) = (0, self.elements);
        for field in fields {
            if (field.since..=field.until).contains(&self.version) {
                let start = self.reader.at();
                self.value(&field.kind)?;
                if matches!(field.kind, Kind::String) {
                    name_len = name_len.max(self.reader.at() - start);
                }
            }
        }
        let named_bytes = name_len.saturating_mul(self.elements - elements_before);
        self.named_bytes = self.named_bytes.saturating_add(named_bytes);
        if self.named_bytes > self.limits.named_bytes {
            return Err(self.reader.malformed(MalformedReason::LongNames));
        }
        Ok(())
    }

    fn value(&mut self, kind: &'static Kind) -> Result<(), Malformed> {
        match kind {
            Kind::Fixed(len) => self.reader.skip(*len),
            Kind::String => self.reader.skip_string(self.flexible).map(|_| ()),
            Kind::Bytes => self.reader.bytes(self.flexible).map(|_| ()),
            Kind::Records => self.reader.records(self.flexible).map(|_| ()),
            Kind::Struct(schema) => self.body(schema),
            Kind::Optional(schema) => match self.reader.u8()? {
                1 => self.body(schema),
                _ => Ok(()),
            },
            Kind::Array { of, element_bytes } => {
                let Some(count) = self.reader.count(self.flexible)? else {
                    return Ok(());
                };
                self.spend(ARRAY_COST + count * element_bytes)?;
                self.count(count)?;
                (0..count).try_for_each(|_| self.value(of))
            }
        }
    }

    fn tags(&mut self, known: &'static [Tag]) -> Result<(), Malformed> {
        let count = self.reader.uvarint()?;
        for _ in 0..count {
            let number = self.reader.uvarint()?;
            let len = self.reader.uvarint()? as usize;
            let Some(tag) = known.iter().find(|tag| tag.number == number) else {
                self.reader.skip(len)?;
                self.spend(TAG_COST)?;
                self.count(1)?;
                continue;
            };
            let start = self.reader.at();
            self.value(&tag.kind)?;
            if self.version < tag.since || self.reader.at() - start != len {
                return Err(Malformed {
                    at: start,
                    reason: MalformedReason::BadTag(number),
                });
            }
        }
        Ok(())
    }

    fn spend(&mut self, bytes: usize) -> Result<(), Malformed> {
        self.cost += bytes;
        if self.cost > self.limits.cost {
            let reason = MalformedReason::TooCostly {
                cost: self.cost,
                budget: self.limits.cost,
            };
            return Err(self.reader.malformed(reason));
        }
        Ok(())
    }

    fn count(&mut self, elements: usize) -> Result<(), Malformed> {
        self.elements += elements;
        if self.elements > self.limits.elements {
            let reason = MalformedReason::TooMany(self.elements);
            return Err(self.reader.malformed(reason));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
