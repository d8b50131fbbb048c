//! Colour and line wrapping for standard output.

use std::env;
use std::io::{self, IsTerminal};

/// The width that output for people fits in, in columns.
pub const WIDTH: usize = 80;

/// A text style, with its ANSI SGR parameter.
#[derive(Clone, Copy)]
pub enum Style {
    Bold = 1,
    Dim = 2,
    Red = 31,
    Green = 32,
    Yellow = 33,
    Magenta = 35,
    Cyan = 36,
}

/// Applies styles if standard output shows them.
#[derive(Clone, Copy)]
pub struct Colours {
    is_enabled: bool,
}

impl Colours {
    /// Enabled on a terminal, unless `NO_COLOR` is set or `TERM` is `dumb`.
    pub fn detect() -> Self {
        let is_declined = env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
            || env::var_os("TERM").is_some_and(|value| value == "dumb");
        Self {
            is_enabled: io::stdout().is_terminal() && !is_declined,
        }
    }

    /// Returns `text` in `style`.
    pub fn apply(self, style: Style, text: &str) -> String {
        if self.is_enabled {
            format!("\x1b[{}m{text}\x1b[0m", style as u8)
        } else {
            text.to_owned()
        }
    }
}

/// Replaces control characters, so that text from a peer cannot send commands to the terminal.
pub fn printable(text: &str) -> String {
    text.replace(char::is_control, "?")
}

/// Breaks `text` at spaces into lines of at most `width` characters. A longer word is not broken.
pub fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= width => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_filled_up_to_the_width() {
        assert_eq!(wrap("a bb c toolong d", 4), ["a bb", "c", "toolong", "d"]);
    }
}
