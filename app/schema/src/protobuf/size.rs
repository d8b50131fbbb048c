//! Measures a `.proto` text before it is compiled. The compiler limits only the nesting of messages.

use crate::limits::RECORD_DEPTH_MAX;

/// What a declaration counts for, apart from its name.
const DECLARATION_BYTES: usize = 512;

/// Estimates the memory of the compiled text, where each declaration has a copy of the names around it.
///
/// # Errors
/// The text is nested too deeply.
pub(crate) fn memory_of(text: &str) -> Result<usize, String> {
    let (mut rest, mut depth, mut dots) = (text.as_bytes(), 0_usize, 0);
    let (mut count, mut name_len, mut name_len_max, mut depth_max) = (0, 0, 0, 0);
    while let Some(byte) = rest.split_off_first() {
        count += usize::from(matches!(byte, b'{' | b'<' | b';' | b','));
        match (*byte, rest.first()) {
            (b'{' | b'<' | b'[', _) => (depth, dots, name_len) = (depth + 1, 0, 0),
            (b'}' | b'>' | b']', _) => (depth, dots) = (depth.saturating_sub(1), 0),
            (b';' | b',' | b':' | b'=', _) => (dots, name_len) = (0, 0),
            (b'.', _) => dots += 1,
            (b'/', Some(b'/')) | (b'#', _) => skip_past(&mut rest, b"\n"),
            (b'/', Some(b'*')) => {
                rest = &rest[1..];
                skip_past(&mut rest, b"*/");
            }
            (quote @ (b'"' | b'\''), _) => {
                while let Some(byte) = rest.split_off_first().filter(|byte| **byte != quote) {
                    if *byte == b'\\' {
                        rest.split_off_first();
                    }
                }
            }
            (byte, _) => name_len += usize::from(!byte.is_ascii_whitespace()),
        }
        (name_len_max, depth_max) = (name_len.max(name_len_max), depth.max(depth_max));
        if depth.max(dots) > RECORD_DEPTH_MAX {
            return Err(format!(
                "it is nested deeper than {RECORD_DEPTH_MAX} levels"
            ));
        }
    }
    Ok(count * (DECLARATION_BYTES + (depth_max + 1) * name_len_max))
}

fn skip_past(rest: &mut &[u8], end: &[u8]) {
    let found = rest.windows(end.len()).position(|window| window == end);
    *rest = &rest[found.map_or(rest.len(), |index| index + end.len())..];
}
