//! Exposes private decoders to the fuzz targets (`docs/contributors/fuzzing.md`).

/// Parses the value of an Authorization header.
pub fn authorization(text: &str) -> bool {
    crate::user::Credentials::parse(text).is_some()
}
