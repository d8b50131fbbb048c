//! Parses a Java properties file, such as Kafka's `server.properties`.
//!
//! Source: the documentation of `java.util.Properties.load`.

const WHITESPACE: [char; 3] = [' ', '\t', '\x0c'];

/// One property. It may hold a password, so it has no `Debug`.
pub struct Entry {
    /// The number of its first line, from 1.
    pub line: usize,
    /// The key.
    pub key: String,
    /// The value, trimmed as Kafka trims it.
    pub value: String,
    /// Whether anything follows the key.
    pub has_separator: bool,
}

/// What a comment starts with.
pub const COMMENT_MARKS: [char; 2] = ['#', '!'];

/// Returns the entries of `text` in order. A backslash has no special meaning in the values of the
/// keys `verbatim`.
///
/// # Errors
/// The line of a malformed `\u` escape.
pub fn parse(text: &str, verbatim: &[&str]) -> Result<Vec<Entry>, usize> {
    let text = text.replace("\r\n", "\n");
    let lines = text.split(['\n', '\r']);
    let mut lines = lines
        .map(|line| line.trim_start_matches(WHITESPACE))
        .zip(1_usize..);
    let mut entries = Vec::new();
    while let Some((first, number)) = lines.next() {
        if first.is_empty() || first.starts_with(COMMENT_MARKS) {
            continue;
        }
        let is_verbatim = verbatim.contains(&split(first).0);
        let mut line = first.to_owned();
        // An odd number of trailing backslashes continues the line.
        while !is_verbatim && (line.len() - line.trim_end_matches('\\').len()) % 2 == 1 {
            line.pop();
            line += lines.next().map_or("", |(next, _)| next);
        }
        let (key, value) = split(&line);
        let value = if is_verbatim {
            value.to_owned()
        } else {
            unescape(value).ok_or(number)?
        };
        entries.push(Entry {
            line: number,
            key: unescape(key).ok_or(number)?,
            value: value.trim().to_owned(),
            has_separator: key.len() < line.trim_end().len(),
        });
    }
    Ok(entries)
}

/// Splits `line` at the first `=`, `:` or whitespace that is not escaped.
fn split(line: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = line.find(|character| {
        let is_separator = matches!(character, '=' | ':') || WHITESPACE.contains(&character);
        let is_end = is_separator && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_end
    });
    let (key, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(WHITESPACE);
    (key, rest.strip_prefix(['=', ':']).unwrap_or(rest))
}

fn unescape(text: &str) -> Option<String> {
    // Two `\u` escapes may form a surrogate pair.
    let mut units: Vec<u16> = Vec::new();
    let mut characters = text.chars();
    while let Some(mut character) = characters.next() {
        if character == '\\' {
            character = match characters.next()? {
                't' => '\t',
                'n' => '\n',
                'r' => '\r',
                'f' => '\x0c',
                'u' => {
                    let mut unit = 0;
                    for _ in 0..4 {
                        unit = unit << 4 | characters.next()?.to_digit(16)? as u16;
                    }
                    units.push(unit);
                    continue;
                }
                other => other,
            };
        }
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(text: &str) -> Vec<String> {
        let parsed = parse(text, &[]).expect("the escapes are valid").into_iter();
        let shown = parsed.map(|entry| format!("{} <{}> <{}>", entry.line, entry.key, entry.value));
        shown.collect()
    }

    #[test]
    fn separators_comments_and_line_ends_are_those_of_java() {
        let text = "a=1\r\n  b : 2 \r! c=3\n# d=4\\\ne 5 # 6\nf\ng==h:i";
        let expected = [
            "1 <a> <1>",
            "2 <b> <2>",
            "5 <e> <5 # 6>",
            "6 <f> <>",
            "7 <g> <=h:i>",
        ];
        assert_eq!(entries(text), expected);
    }

    #[test]
    fn an_odd_number_of_backslashes_continues_a_line() {
        let text = "a=1,\\\n   #2 \\\n\t3\nb=\\\\\nc=\\\n\nd=4\\";
        let expected = ["1 <a> <1,#2 3>", "4 <b> <\\>", "5 <c> <>", "7 <d> <4>"];
        assert_eq!(entries(text), expected);
    }

    #[test]
    fn escapes_are_decoded_and_a_malformed_one_is_reported_with_its_line() {
        let text = r"a\=\ b=PLAINTEXT\://\u00e9\t\ud83d\ude00\q";
        assert_eq!(entries(text), ["1 <a= b> <PLAINTEXT://é\t😀q>"]);
        for bad in [r"C:\users", r"\u12", r"\ud83d"] {
            assert_eq!(parse(&format!("\na={bad}"), &[]).err(), Some(2), "{bad}");
        }
    }
}
