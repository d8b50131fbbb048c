//! Standard output and standard error: escaping, colour and line wrapping.

#![allow(clippy::disallowed_methods, reason = "this module wraps the streams")]

use std::env;
use std::fmt;
use std::io::{self, IsTerminal, Write};

use highwater_types::escaped;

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

/// Standard output for all text, which may come from a client.
pub fn stdout() -> impl Write {
    Escaping(io::stdout())
}

/// Standard error for all text, which may come from a client.
pub fn stderr() -> impl Write {
    Escaping(io::stderr())
}

/// Whether standard error is a terminal.
pub fn is_stderr_terminal() -> bool {
    io::stderr().is_terminal()
}

/// Standard output without escaping: for records, and for [`printable`] text with [`Colours`].
pub fn raw_stdout() -> io::Stdout {
    io::stdout()
}

/// Escapes text from a client for one line.
pub fn printable(text: &str) -> String {
    escaped(text, &[])
}

/// Escapes like [`printable`], except for line feeds and tabs. A write must not split a character.
struct Escaping<W>(W);

impl<W: Write> Write for Escaping<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for chunk in bytes.utf8_chunks() {
            self.0
                .write_all(escaped(chunk.valid(), &['\n', '\t']).as_bytes())?;
            self.0.write_all(chunk.invalid())?;
        }
        Ok(bytes.len())
    }

    /// Writes once, so that the lines of two threads do not mix.
    fn write_fmt(&mut self, text: fmt::Arguments<'_>) -> io::Result<()> {
        self.write_all(text.to_string().as_bytes())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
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
