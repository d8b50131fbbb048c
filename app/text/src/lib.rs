//! Reads the text that people type: UTF-8, or what its byte order mark says.

#![forbid(unsafe_code)]

use std::borrow::Cow;
use std::io::{self, BufRead, Read};
use std::path::Path;

use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::DecodeReaderBytesBuilder;

/// A line cannot be decoded. The user must save the file again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not {encoding} text; save the file as UTF-8")]
pub struct NotText {
    line: usize,
    encoding: &'static str,
}

impl From<NotText> for io::Error {
    fn from(error: NotText) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// The text of `bytes`, without a byte order mark. A line that starts with one of `comment_marks`
/// may be in any encoding.
///
/// # Errors
/// [`NotText`] for invalid bytes, and for NUL, which UTF-16 without its mark has.
pub fn decode<'a>(bytes: &'a [u8], comment_marks: &[char]) -> Result<Cow<'a, str>, NotText> {
    let (text, encoding, has_errors) = UTF_8.decode(bytes);
    let is_garbled = |line: &str| {
        let has_invalid = has_errors && line.contains(char::REPLACEMENT_CHARACTER);
        line.contains('\0') || has_invalid && !line.trim_start().starts_with(comment_marks)
    };
    match text.lines().position(is_garbled) {
        None => Ok(text),
        Some(index) => Err(NotText {
            line: index + 1,
            encoding: encoding.name(),
        }),
    }
}

/// [`decode`] for the file at `path`.
///
/// # Errors
/// Those of the file system, or [`NotText`].
pub fn read(path: &Path, comment_marks: &[char]) -> io::Result<String> {
    Ok(decode(&std::fs::read(path)?, comment_marks)?.into_owned())
}

/// For content that may be binary: `bytes` themselves, or if they start with a byte order mark, the
/// text behind it as UTF-8.
#[must_use]
pub fn without_mark(bytes: Vec<u8>) -> Vec<u8> {
    match Encoding::for_bom(&bytes).map(|_| decode(&bytes, &[])) {
        Some(Ok(text)) => text.into_owned().into_bytes(),
        _ => bytes,
    }
}

/// [`without_mark`] for a stream, and whether that is UTF-16. Invalid UTF-16 becomes U+FFFD. It blocks
/// for one read only, so a short line at a terminal is not held back.
///
/// # Errors
/// Those of the first read.
pub fn stream<'a>(mut input: impl BufRead + 'a) -> io::Result<(Box<dyn Read + 'a>, bool)> {
    let Some((encoding, _)) = Encoding::for_bom(input.fill_buf()?) else {
        return Ok((Box::new(input), false));
    };
    let mut builder = DecodeReaderBytesBuilder::new();
    let decoded = builder.utf8_passthru(true).strip_bom(true).build(input);
    Ok((Box::new(decoded), encoding != UTF_8))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "city=Zürich\r\n";

    fn saved() -> [Vec<u8>; 4] {
        let marked = format!("\u{feff}{TEXT}");
        [
            TEXT.into(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            marked.into(),
        ]
    }

    #[test]
    fn a_mark_selects_the_encoding_and_is_not_part_of_the_text() {
        for bytes in saved() {
            assert_eq!(decode(&bytes, &[]).unwrap(), TEXT);
            assert_eq!(
                io::read_to_string(stream(&bytes[..]).unwrap().0).unwrap(),
                TEXT
            );
            assert_eq!(without_mark(bytes), TEXT.as_bytes());
        }
    }

    #[test]
    fn another_encoding_is_named_with_its_line_except_in_a_comment() {
        let error = |bytes: &[u8]| decode(bytes, &['#']).err().map(|error| error.to_string());
        assert_eq!(error(b"a=1\n # Z\xfcrich\n"), None);
        let expected = "line 2 is not UTF-8 text; save the file as UTF-8";
        assert_eq!(error(b"a=1\nb=Z\xfcrich\n").as_deref(), Some(expected));
        assert!(error(b"#\0 \0").is_some());
        assert!(error(b"\xff\xfea").is_some_and(|text| text.contains("UTF-16LE")));
    }

    #[test]
    fn binary_content_is_unchanged() {
        for bytes in [&b"\0\xfc\r\n"[..], b"\xff\xfe\0\0\x01"] {
            assert_eq!(without_mark(bytes.to_vec()), bytes);
        }
    }
}
