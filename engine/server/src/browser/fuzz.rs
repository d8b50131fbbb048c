//! Exposes private decoders to the fuzz targets (`docs/contributors/fuzzing.md`).

use super::cursor::Cursor;

/// Decodes a cursor for a topic with three partitions.
pub fn cursor(text: &str) -> bool {
    let Some(cursor) = Cursor::decode(text, 3) else {
        return false;
    };
    assert_eq!(Cursor::decode(&cursor.encode(), 3), Some(cursor));
    true
}
