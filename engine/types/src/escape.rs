//! Makes text from a client safe to print.

use std::fmt::Write;

/// Whether `name` starts or ends with white space, so that it looks like another name.
#[must_use]
pub fn is_padded(name: &str) -> bool {
    name.trim().len() < name.len()
}

/// Escapes the characters with which a client could control the terminal, forge a line or reorder
/// one, except for those in `kept`. The escapes are also valid in a JSON string.
#[must_use]
pub fn escaped(text: &str, kept: &[char]) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        // Unicode's line separators, and its controls of the text direction.
        let affects_layout = matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if (character.is_control() || affects_layout) && !kept.contains(&character) {
            write!(out, "\\u{:04x}", u32::from(character)).expect("a string accepts any write");
        } else {
            out.push(character);
        }
    }
    out
}
