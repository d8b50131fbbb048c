//! The limits on schemas and records, which `docs/users/schema-reference.md` states.

/// The size of a schema's text, in bytes.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;

/// The size of a schema together with all that it refers to, directly or not.
pub const CLOSURE_BYTES_MAX: usize = 4 << 20;

/// The number of references of those schemas.
pub const REFERENCES_MAX: usize = 1_000;

/// The length of a chain of references.
pub const REFERENCE_DEPTH_MAX: usize = 32;

/// The nesting of the values of a record.
pub const RECORD_DEPTH_MAX: usize = 64;

/// The nesting of a comparison, a validation or an encoding.
pub const WORK_DEPTH_MAX: usize = 200;

/// The steps of one of those.
pub const STEPS_MAX: usize = 2_000_000;

/// The estimated memory of a record while the broker converts it.
pub const RECORD_MEMORY_MAX: usize = 32 << 20;

/// The estimated memory of a schema with all that it refers to.
pub const SCHEMA_MEMORY_MAX: usize = 8 << 20;

/// Estimates the memory of the JSON `text` once it is parsed, without that of its strings.
#[must_use]
pub fn json_memory(text: &str) -> usize {
    let (mut bytes, mut is_in_string, mut memory) = (text.bytes(), false, 0);
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => drop(bytes.next()),
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            b'{' => memory += 640,
            b'[' | b',' => memory += 96,
            _ => {}
        }
    }
    memory
}

/// The size of the JSON of a record of `len` bytes. A few bytes can stand for any number of nulls.
#[must_use]
pub fn json_bytes_max(len: usize) -> usize {
    len.saturating_mul(256)
        .saturating_add(64 << 10)
        .min(16 << 20)
}
