//! Exposes private decoders to the fuzz targets (`docs/contributors/fuzzing.md`).

/// Formats the subject of a certificate in DER.
pub fn subject(input: &[u8]) -> bool {
    super::subject::subject_of(input).is_ok()
}
