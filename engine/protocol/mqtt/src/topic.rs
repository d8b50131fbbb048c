//! The syntax of topic names and topic filters, and how they match. Source: sections 4.7 and 4.8.

const STRING_BYTES_MAX: usize = u16::MAX as usize;

/// `bytes` as an MQTT string: at most 65,535 bytes of UTF-8 without control characters and
/// noncharacters, for which a receiver may close the connection. Source: section 1.5.4.
#[inline]
pub fn as_string(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| is_string(text))
}

/// `bytes` as a topic name: an MQTT string that is not empty and contains neither `+` nor `#`.
#[inline]
pub fn as_name(bytes: &[u8]) -> Option<&str> {
    as_string(bytes).filter(|text| is_name(text))
}

/// Whether `filter` is a topic filter: an MQTT string that is not empty, in which `+` is a whole
/// level and `#` the whole last level.
///
/// A shared subscription must be `$share/GROUP/FILTER`, where `GROUP` is not empty and contains
/// neither `+` nor `#`.
pub fn is_valid_filter(filter: &str) -> bool {
    if !is_string(filter) {
        return false;
    }
    if !is_shared(filter) {
        return has_valid_levels(filter);
    }
    let mut parts = filter.splitn(3, '/').skip(1);
    parts.next().is_some_and(is_name) && parts.next().is_some_and(has_valid_levels)
}

/// Whether the first level of `filter` is `$share`. The filter need not be valid.
pub fn is_shared(filter: &str) -> bool {
    filter == "$share" || filter.starts_with("$share/")
}

/// Whether the valid `filter` matches the topic `name`. A wildcard in the first level does not
/// match a name that starts with `$`.
///
/// The caller removes `$share/GROUP/` from the filter of a shared subscription.
pub fn matches(filter: &str, name: &str) -> bool {
    if name.starts_with('$') && filter.starts_with(['+', '#']) {
        return false;
    }
    let mut levels = name.split('/');
    for pattern in filter.split('/') {
        match (pattern, levels.next()) {
            // `#` also matches the parent level.
            ("#", _) => return true,
            (_, Some(level)) if pattern == "+" || pattern == level => {}
            _ => return false,
        }
    }
    levels.next().is_none()
}

/// Whether the MQTT string `text` is a topic name.
#[inline]
pub(crate) fn is_name(text: &str) -> bool {
    !text.is_empty() && !has_wildcard(text)
}

/// The loop has no early exit, so that it is vectorized.
#[inline]
pub(crate) fn has_wildcard(text: &str) -> bool {
    text.bytes()
        .fold(false, |any, byte| any | matches!(byte, b'+' | b'#'))
}

#[inline]
pub(crate) fn is_string(text: &str) -> bool {
    text.len() <= STRING_BYTES_MAX && (is_printable_ascii(text) || !text.chars().any(is_disallowed))
}

/// The common case. The loop has no early exit, so that it is vectorized.
fn is_printable_ascii(text: &str) -> bool {
    text.bytes()
        .fold(true, |all, byte| all & matches!(byte, 0x20..=0x7E))
}

/// Whether `character` is a control character or a Unicode noncharacter.
fn is_disallowed(character: char) -> bool {
    let code = u32::from(character);
    character.is_control() || matches!(code, 0xFDD0..=0xFDEF) || code & 0xFFFE == 0xFFFE
}

fn has_valid_levels(filter: &str) -> bool {
    let is_inner = |level: &str| level == "+" || !has_wildcard(level);
    let mut levels = filter.rsplit('/');
    !filter.is_empty()
        && levels
            .next()
            .is_some_and(|last| last == "#" || is_inner(last))
        && levels.all(is_inner)
}
