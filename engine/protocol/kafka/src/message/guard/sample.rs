//! Generates random well-formed messages from the guard's schemas, for tests of this crate and of a
//! whole broker. Not used in production.

use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};

use super::schema::{Kind, Struct};
use super::{responses, schemas};
use crate::message::api::{self, ApiKey};
use crate::message::fetch::put_uvarint;

/// A generator of random message bodies.
pub struct Sample<'a> {
    /// The source of random numbers.
    draw: &'a mut dyn FnMut() -> u64,
    /// Strings to choose from. If empty, strings of random length are used.
    pub words: &'a [String],
    /// Contents of byte fields to choose from, with the same fallback.
    pub contents: &'a [Bytes],
    /// Topic ids to choose from, beside random ones.
    pub ids: &'a [[u8; 16]],
    /// Whether unknown tagged fields are added.
    pub unknown_tags: bool,
}

impl<'a> Sample<'a> {
    /// Creates a generator that takes its random numbers from `draw`.
    pub fn new(draw: &'a mut dyn FnMut() -> u64) -> Self {
        Self {
            draw,
            words: &[],
            contents: &[],
            ids: &[],
            unknown_tags: false,
        }
    }

    /// Generates the body of a request in a supported version.
    pub fn body(&mut self, key: ApiKey, version: i16) -> Bytes {
        self.generate(schemas::of(key), key, version)
    }

    /// Generates the body of a response in one of [`super::response_versions`].
    pub fn response_body(&mut self, key: ApiKey, version: i16) -> Bytes {
        let layout = responses::find(key as i16).expect("the guard knows the response");
        self.generate(layout.body, key, version)
    }

    fn generate(&mut self, schema: &'static Struct, key: ApiKey, version: i16) -> Bytes {
        let mut writer = Writer {
            out: BytesMut::new(),
            flexible: key.request_header_version(version) >= 2,
            version,
            sample: self,
        };
        writer.body(schema);
        writer.out.freeze()
    }

    fn below(&mut self, end: usize) -> usize {
        ((self.draw)() % end.max(1) as u64) as usize
    }

    fn one_of<T: Clone>(&mut self, all: &[T]) -> Option<T> {
        all.get(self.below(all.len())).cloned()
    }
}

impl fmt::Debug for Sample<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sample").finish_non_exhaustive()
    }
}

/// Appends a request's header, with correlation id 1.
pub fn put_header(key: ApiKey, version: i16, client_id: Option<&[u8]>, out: &mut BytesMut) {
    out.put_i16(key as i16);
    out.put_i16(version);
    out.put_i32(1);
    out.put_i16(client_id.map_or(-1, |id| id.len() as i16));
    out.put_slice(client_id.unwrap_or_default());
    if api::of(key).is_flexible(version) {
        out.put_u8(0);
    }
}

/// Encodes one body according to its schema.
struct Writer<'s, 'a> {
    out: BytesMut,
    version: i16,
    flexible: bool,
    sample: &'s mut Sample<'a>,
}

impl Writer<'_, '_> {
    fn body(&mut self, schema: &'static Struct) {
        for field in schema.fields {
            if (field.since..=field.until).contains(&self.version) {
                self.value(&field.kind);
            }
        }
        if self.flexible {
            self.tags(schema);
        }
    }

    fn len(&mut self, len: usize, wide: bool) {
        if self.flexible {
            put_uvarint(len + 1, &mut self.out);
        } else if wide {
            self.out.put_i32(len as i32);
        } else {
            self.out.put_i16(len as i16);
        }
    }

    fn value(&mut self, kind: &'static Kind) {
        match kind {
            Kind::Fixed(16) => {
                let ids = self.sample.ids;
                let known = self.sample.one_of(ids);
                let random = u128::from((self.sample.draw)()).to_be_bytes();
                self.out.put_slice(&known.unwrap_or(random));
            }
            Kind::Fixed(len) => {
                // Random numbers are rarely meaningful, so most come from this list. 60,000 is a
                // valid session timeout, and more partitions than a topic may have.
                let random = (self.sample.draw)();
                let number = [0, 1, 2, u64::MAX, 60_000, random][self.sample.below(6)];
                self.out.put_slice(&number.to_be_bytes()[8 - len..]);
            }
            Kind::String => {
                let words = self.sample.words;
                let random = "x".repeat(self.sample.below(300));
                let word = self.sample.one_of(words).unwrap_or(random);
                self.len(word.len(), false);
                self.out.put_slice(word.as_bytes());
            }
            Kind::Bytes | Kind::Records => {
                let contents = self.sample.contents;
                let random = vec![0xfe; self.sample.below(300)];
                let content = self.sample.one_of(contents).unwrap_or(random.into());
                self.len(content.len(), true);
                self.out.put_slice(&content);
            }
            Kind::Struct(schema) => self.body(schema),
            Kind::Optional(schema) => {
                if self.sample.below(2) == 0 {
                    self.out.put_i8(1);
                    self.body(schema);
                } else {
                    self.out.put_i8(-1);
                }
            }
            Kind::Array { of, .. } => {
                let count = self.sample.below(4);
                self.len(count, true);
                (0..count).for_each(|_| self.value(of));
            }
        }
    }

    fn tags(&mut self, schema: &'static Struct) {
        let mut known: Vec<_> = schema
            .tags
            .iter()
            .filter(|tag| self.version >= tag.since)
            .collect();
        known.retain(|_| self.sample.below(2) == 0);
        let unknown = if self.sample.unknown_tags {
            self.sample.below(3)
        } else {
            0
        };
        self.out.put_u8(known.len() as u8 + unknown as u8);
        for tag in known {
            self.out.put_u8(tag.number as u8);
            let before = std::mem::take(&mut self.out);
            self.value(&tag.kind);
            let content = std::mem::replace(&mut self.out, before);
            put_uvarint(content.len(), &mut self.out);
            self.out.put_slice(&content);
        }
        for number in 0..unknown {
            self.out.put_u8(50 + number as u8);
            let len = self.sample.below(20) as u8;
            self.out.put_u8(len);
            self.out.put_bytes(9, usize::from(len));
        }
    }
}
