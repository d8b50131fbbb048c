//! Rewrites the `Debug` output inside a message as plain text.
//!
//! Checkers write sentences, but the engine's assertions and some trace lines print values with
//! `{:?}`. A report drops the Rust syntax, rounds times and names Kafka's error codes.

use highwater_timeline::text::error_name;

use crate::history::topic_name;

/// The most characters of a quoted string, such as a record's value, that are shown.
const QUOTED_MAX: usize = 48;

/// Rewrites `text`; see the tests for examples.
pub fn plain(text: &str) -> String {
    let (mut out, mut rest) = (String::new(), text);
    while let Some(first) = rest.chars().next() {
        let word_len = rest.find(|c: char| !c.is_alphanumeric() && c != '_');
        let word = &rest[..word_len.unwrap_or(rest.len()).max(first.len_utf8())];
        let rewritten = quoted(rest)
            .or_else(|| duration(rest))
            .or_else(|| error_code(rest))
            .or_else(|| value(word, rest));
        let (new, len) = rewritten.unwrap_or_else(|| (word.to_owned(), word.len()));
        out.push_str(&new);
        rest = &rest[len..];
    }
    out
}

/// Whether `text` has the `Debug` output of a struct, such as `Batch { base: 1 }`.
pub fn has_struct_dump(text: &str) -> bool {
    let words: Vec<&str> = text.split(' ').collect();
    words
        .windows(3)
        .any(|it| it[0].contains(char::is_uppercase) && it[1] == "{" && it[2].ends_with(':'))
}

/// A replacement, and the length in bytes of the text that it replaces.
type Rewrite = Option<(String, usize)>;

/// Shortens a string or byte string literal.
fn quoted(text: &str) -> Rewrite {
    let literal = text.strip_prefix('b').unwrap_or(text);
    let len = literal_len(literal)?;
    let content = &literal[1..len - 1];
    let shown = match content.char_indices().nth(QUOTED_MAX) {
        Some((at, _)) if literal.len() < text.len() => format!("\"{}...\"", &content[..at]),
        _ => literal[..len].to_owned(),
    };
    Some((shown, text.len() - literal.len() + len))
}

/// The length, with its quotes, of the string literal at the start of `text`.
fn literal_len(text: &str) -> Option<usize> {
    let mut is_escaped = false;
    let end = text.strip_prefix('"')?.bytes().position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    });
    Some(end? + 2)
}

/// Rounds a fractional number of seconds to milliseconds.
fn duration(text: &str) -> Rewrite {
    let len = text.find(|c: char| !c.is_ascii_digit() && c != '.')?;
    let after = text[len..].strip_prefix('s')?;
    let seconds: f64 = text[..len].parse().ok()?;
    let is_unit = text[..len].contains('.') && !after.starts_with(char::is_alphanumeric);
    is_unit.then(|| (format!("{seconds:.3} s"), len + 1))
}

/// Adds the name to a Kafka error code.
fn error_code(text: &str) -> Rewrite {
    let rest = text.strip_prefix("error ")?;
    let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
    let code: i16 = rest[..digits].parse().ok()?;
    let named = match code {
        0 => "no error".to_owned(),
        _ => format!("error {code} ({})", error_name(code)),
    };
    Some((named, text.len() - rest.len() + digits))
}

/// Rewrites an enum variant or struct. `text` starts with its `name`.
fn value(name: &str, text: &str) -> Rewrite {
    if name == "None" {
        return Some(("none".to_owned(), name.len()));
    }
    if !name.starts_with(char::is_uppercase) {
        return None;
    }
    let rest = &text[name.len()..];
    let is_struct = rest.starts_with(" {");
    let inner = rest.strip_prefix(" {").or(rest.strip_prefix('('))?;
    let (parts, len) = split(inner)?;
    let rewritten = if is_struct {
        fields(name, &parts)
    } else if let [message] = parts[..]
        && literal_len(message) == Some(message.len())
        && name != "Some"
    {
        let message = message[1..message.len() - 1].replace("\\\"", "\"");
        format!("{}: {message}", words(name))
    } else {
        let parts: Vec<String> = parts.into_iter().map(plain).collect();
        let parts = parts.join(", ");
        if ["Some", "Ok", "Err"].contains(&name) || parts.parse::<i64>().is_ok() {
            parts
        } else {
            format!("{} {parts}", words(name))
        }
    };
    Some((rewritten, text.len() - inner.len() + len))
}

/// Lists the fields of a struct that are not empty. A record's null key or value is listed too.
fn fields(name: &str, parts: &[&str]) -> String {
    let pairs = parts
        .iter()
        .map(|part| part.split_once(": ").unwrap_or((part, "")));
    let pairs: Vec<(&str, String)> = pairs.map(|(key, value)| (key, plain(value))).collect();
    if let ("TopicPartition", [(_, topic), (_, partition)]) = (name, &pairs[..]) {
        let topic = topic.parse().map_or(topic.replace('"', ""), topic_name);
        return format!("{topic}-{partition}");
    }
    let shown = pairs.iter().filter_map(|(key, value)| match &**value {
        "none" if ["key", "value"].contains(key) => Some(format!("{key} null")),
        "none" | "[]" => None,
        _ => Some(format!("{} {value}", key.replace('_', " "))),
    });
    format!("{} ({})", words(name), shown.collect::<Vec<_>>().join(", "))
}

/// Splits `text` at its top-level commas, up to the first unmatched closing bracket. Returns the
/// parts and the length including that bracket.
fn split(text: &str) -> Option<(Vec<&str>, usize)> {
    let (mut parts, mut start, mut at, mut depth) = (Vec::new(), 0, 0, 0);
    loop {
        match text.as_bytes().get(at)? {
            b'"' => at += literal_len(&text[at..])? - 1,
            b'(' | b'[' | b'{' => depth += 1,
            b')' | b']' | b'}' if depth > 0 => depth -= 1,
            b')' | b']' | b'}' => {
                parts.push(text[start..at].trim());
                return Some((parts, at + 1));
            }
            b',' if depth == 0 => {
                parts.push(text[start..at].trim());
                start = at + 1;
            }
            _ => {}
        }
        at += 1;
    }
}

/// Turns `CamelCase` into `camel case`.
fn words(name: &str) -> String {
    let mut out = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !out.is_empty() {
            out.push(' ');
        }
        out.extend(letter.to_lowercase());
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rust_syntax_is_removed() {
        let cases = [
            ("leader Some(BrokerId(3)), was None", "leader 3, was none"),
            (
                "t0-1: PartitionState { leader: None, in_sync: [BrokerId(1), BrokerId(2)], \
                 adding: [] }; more",
                "t0-1: partition state (in sync [1, 2]); more",
            ),
            ("TopicPartition { topic: 1000, partition: 2 }", "k0-2"),
            ("Ended(\"a) {, \\\"b\")", "ended: a) {, \"b"),
            ("Acked(7.531027909s) after 30s", "acked 7.531 s after 30s"),
            ("Read { value: Some(b\"x\") }", "read (value \"x\")"),
        ];
        for (text, expected) in cases {
            assert_eq!(plain(text), expected);
        }
    }

    #[test]
    fn a_struct_dump_is_recognized() {
        assert!(has_struct_dump("got [Batch { base: 1 }]"));
        assert!(!has_struct_dump("packet ids {1, 2}: too many"));
    }

    #[test]
    fn error_codes_are_named() {
        let named = plain("error 6, then error 0");
        assert_eq!(named, "error 6 (NOT_LEADER_OR_FOLLOWER), then no error");
    }

    #[test]
    fn other_text_is_unchanged() {
        for text in [
            "leader(t0-0) at 10.0.0.1",
            "Some(\"µ",
            "ListOffsets (earliest)",
            "A { b: (",
        ] {
            assert_eq!(plain(text), text);
        }
    }
}
