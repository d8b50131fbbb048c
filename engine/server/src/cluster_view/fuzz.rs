//! Exposes private decoders to the fuzz targets (`docs/contributors/fuzzing.md`).

/// Decodes an assignment of the classic consumer protocol.
pub fn assignment(input: &[u8]) -> bool {
    super::assignment::Parser::default()
        .parse(input)
        .is_some_and(|it| !it.is_empty())
}
