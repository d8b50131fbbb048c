//! The bodies of the fuzz targets (`docs/contributors/fuzzing.md`).
//!
//! Each public module is one target: a table of decoders, of which the first input byte selects one.

// The `fuzz` modules of the other crates are not in release builds.
#![cfg(debug_assertions)]

mod checksums;
pub mod import;
pub mod kafka;
pub mod log;
mod memory;
pub mod mqtt;
mod pattern;
pub mod peer;
pub mod schema;
pub mod state;

/// Separates the parts of an input, such as files or records. Unlike a length prefix, it stays
/// valid when a mutation inserts or deletes bytes.
pub const SEPARATOR: &[u8] = b"\xf5SEP";

/// How many bytes a decoder and its checks may allocate for each byte of input.
const MEMORY_FACTOR: usize = 256;

/// A decoder with the checks of its result.
pub struct Decoder {
    /// Unique among all targets; names its directory in `fuzz/inputs`.
    pub name: &'static str,
    check: fn(&[u8]) -> bool,
    /// What it may allocate regardless of the input's length.
    fixed_bytes: usize,
}

impl Decoder {
    const fn new(name: &'static str, check: fn(&[u8]) -> bool) -> Self {
        Self {
            name,
            check,
            fixed_bytes: 256 << 10,
        }
    }

    const fn with_mib(mut self, fixed_mib: usize) -> Self {
        self.fixed_bytes = fixed_mib << 20;
        self
    }

    /// Returns whether the decoder accepts `input`.
    ///
    /// # Panics
    /// If the decoder panics, fails a check, or allocates too much.
    pub fn run(&self, input: &[u8]) -> bool {
        memory::at_most(self.fixed_bytes + MEMORY_FACTOR * input.len(), || {
            (self.check)(input)
        })
    }
}

/// Runs the decoder whose index is the first byte of `input` on the other bytes.
pub fn run(decoders: &[Decoder], input: &[u8]) {
    if let Some((index, input)) = input.split_first()
        && let Some(decoder) = decoders.get(usize::from(*index))
    {
        decoder.run(input);
    }
}

/// Splits `input` at each [`SEPARATOR`], into at least one part.
fn parts(mut input: &[u8]) -> Vec<&[u8]> {
    let mut parts = Vec::new();
    while let Some(at) = input
        .windows(SEPARATOR.len())
        .position(|it| it[0] == SEPARATOR[0] && it == SEPARATOR)
    {
        parts.push(&input[..at]);
        input = &input[at + SEPARATOR.len()..];
    }
    parts.push(input);
    parts
}

/// Splits `input` into keys and values. An empty value is a tombstone.
fn records(input: &[u8]) -> Vec<(&[u8], Option<&[u8]>)> {
    (parts(input).as_chunks().0.iter())
        .map(|&[key, value]| (key, (!value.is_empty()).then_some(value)))
        .collect()
}

/// Splits `input` into file names and contents. No name leads out of its directory.
fn files(input: &[u8]) -> impl Iterator<Item = (&str, Vec<u8>)> {
    records(input)
        .into_iter()
        .take(16)
        .filter_map(|(name, content)| {
            let is_plain = name
                .iter()
                .all(|it| it.is_ascii_alphanumeric() || b"._-".contains(it));
            let name = str::from_utf8(name)
                .ok()
                .filter(|it| is_plain && (4..100).contains(&it.len()))?;
            Some((name, content.unwrap_or_default().to_vec()))
        })
}
