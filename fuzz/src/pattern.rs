//! The regular expressions of group subscriptions and of ListTransactions.

use highwater_coordinator::pattern::{Budget, Pattern};

use crate::parts;

/// Compiles the first part of `input`, and matches it against the other parts.
///
/// The DFA states that earlier names have left must not change a result, and `regex-lite` must agree.
pub(crate) fn check(input: &[u8]) -> bool {
    let parts = parts(input);
    let mut texts = parts.iter().map(|part| str::from_utf8(part).ok());
    let Some(text) = texts.next().flatten() else {
        return false;
    };
    let Some(pattern) = Pattern::compile(text) else {
        return false;
    };
    let reference = reference(text);
    let mut budget = Budget::for_names(input.len());
    let mut matcher = pattern.matcher(&mut budget);
    for name in texts.flatten().take(16) {
        let Ok(is_match) = matcher.is_match(name) else {
            break;
        };
        let alone = pattern
            .matcher(&mut Budget::for_names(name.len()))
            .is_match(name);
        assert!(
            alone.is_err() || alone == Ok(is_match),
            "{text:?} on {name:?}"
        );
        if let Some(reference) = reference
            .as_ref()
            .filter(|_| name.is_ascii() && name.len() < 256)
        {
            assert_eq!(is_match, reference.is_match(name), "{text:?} on {name:?}");
        }
    }
    true
}

/// The same expression for another engine; `None` where the two syntaxes differ.
fn reference(text: &str) -> Option<regex_lite::Regex> {
    // RE2 takes the `-` in `[\w-.]` literally.
    let has_dash_after_class =
        |it: &[u8]| it[0] == b'\\' && b"dDsSwW".contains(&it[1]) && it[2] == b'-';
    if !text.is_ascii() || text.as_bytes().windows(3).any(has_dash_after_class) {
        return None;
    }
    let mut builder = regex_lite::RegexBuilder::new(&format!(r"\A(?:{text})\z"));
    builder.size_limit(64 << 10).build().ok()
}
