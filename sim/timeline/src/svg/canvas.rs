//! SVG elements with escaped text. Colours and strokes are classes of `page/image.css`.

use std::fmt::Write as _;

/// The average width of a character at the default font size, in pixels.
const CHAR_WIDTH: f64 = 6.1;

/// The elements of an image so far.
#[derive(Default)]
pub(super) struct Canvas(pub String);

impl Canvas {
    pub fn rect(&mut self, class: &str, (left, right): (f64, f64), top: f64, height: f64) {
        let (x, y, width) = (tenths(left), tenths(top), tenths((right - left).max(1.0)));
        let size = format!(r#"width="{width}" height="{height}""#);
        let _ = writeln!(
            self.0,
            r#"<rect class="{class}" x="{x}" y="{y}" {size} rx="2"/>"#
        );
    }

    pub fn text(&mut self, class: &str, x: f64, baseline: f64, text: &str) {
        let (x, y, text) = (tenths(x), tenths(baseline), escaped(text));
        let _ = writeln!(
            self.0,
            r#"<text class="{class}" x="{x}" y="{y}">{text}</text>"#
        );
    }

    pub fn path(&mut self, class: &str, data: &str) {
        if !data.is_empty() {
            let _ = writeln!(self.0, r#"<path class="{class}" d="{data}"/>"#);
        }
    }

    /// Draws a vertical line at each of `xs`, which are in ascending order, once for each pixel.
    pub fn verticals(&mut self, class: &str, xs: impl Iterator<Item = f64>, top: f64, height: f64) {
        let mut xs: Vec<f64> = xs.map(|x| x.floor() + 0.5).collect();
        xs.dedup();
        let lines: Vec<String> = xs.iter().map(|x| format!("M{x} {top}v{height}")).collect();
        self.path(class, &lines.concat());
    }
}

/// Path commands that continue through `points`, in which neighbours share their x or their y.
pub(super) fn steps(points: &[(f64, f64)]) -> String {
    let mut data = String::new();
    for pair in points.windows(2) {
        let (dx, dy) = (tenths(pair[1].0 - pair[0].0), tenths(pair[1].1 - pair[0].1));
        if dx != 0.0 {
            let _ = write!(data, "h{dx}");
        }
        if dy != 0.0 {
            let _ = write!(data, "v{dy}");
        }
    }
    data
}

/// An estimate of the width of `text`, since the font is the reader's.
pub(super) fn text_width(text: &str) -> f64 {
    text.chars().count() as f64 * CHAR_WIDTH
}

/// Breaks `text` into at most `line_count` lines that fit `width`.
pub(super) fn wrapped(text: &str, width: f64, line_count: usize) -> Vec<String> {
    let chars_max = (width / CHAR_WIDTH) as usize;
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < chars_max => *line += &format!(" {word}"),
            _ => lines.push(word.chars().take(chars_max).collect()),
        }
    }
    if lines.len() > line_count {
        lines.truncate(line_count);
        lines[line_count - 1] += " …";
    }
    lines
}

/// Escapes `text` for XML, and replaces the characters that XML does not allow.
pub(super) fn escaped(text: &str) -> String {
    let mut safe = String::new();
    for character in text.chars() {
        match character {
            '&' => safe += "&amp;",
            '<' => safe += "&lt;",
            '>' => safe += "&gt;",
            '\0'..' ' | '\u{fffe}' | '\u{ffff}' => safe.push('\u{fffd}'),
            _ => safe.push(character),
        }
    }
    safe
}

pub(super) fn tenths(value: f64) -> f64 {
    (value * 10.0).round() / 10.0
}
