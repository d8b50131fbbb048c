//! Matches the filter of an MQTT ACL in which `%u` is the user name and `%c` the client id. `%%u`
//! and `%%c` stand for the texts `%u` and `%c`.
//!
//! An unsafe value fails closed: an allow then matches nothing, and a deny matches everything from
//! that level down.

use std::borrow::Cow;

use super::binding::PLACEHOLDERS;
use super::index::EVERYONE;
use super::{Acl, Identity, MqttAclMode, Permission};
use crate::mapping::filter;

const WILDCARDS: [char; 2] = ['+', '#'];

/// The values of `%u` and `%c` for one client.
#[derive(Clone, Copy)]
pub(super) struct Placeholders<'a> {
    pub(super) user: &'a str,
    /// Empty for a Kafka client.
    pub(super) client_id: &'a str,
    pub(super) mode: MqttAclMode,
}

/// The filter of an ACL for one client.
enum Expanded<'a> {
    Filter(Cow<'a, str>),
    /// The text before the first unsafe value.
    Unsafe(String),
    /// The ACL does not apply to this client.
    Nothing,
}

impl Placeholders<'_> {
    /// Whether `acl` is about every topic name that `name`, a name or a filter, matches.
    pub(super) fn matches(self, acl: &Acl, name: &str) -> bool {
        match self.expand(acl) {
            Expanded::Filter(own) => filter::covers(&own, name),
            Expanded::Unsafe(start) if acl.permission == Permission::Deny => {
                start.rsplit_once('/').is_none_or(|(parent, _)| {
                    let end = name.match_indices('/').nth(parent.matches('/').count());
                    end.is_some_and(|(end, _)| filter::covers(parent, &name[..end]))
                })
            }
            Expanded::Unsafe(_) | Expanded::Nothing => false,
        }
    }

    /// Whether the allow rule `acl` is about some topic name that `other` matches.
    pub(super) fn overlaps(self, acl: &Acl, other: &str) -> bool {
        matches!(self.expand(acl), Expanded::Filter(own) if filter::overlaps(&own, other))
    }

    /// A filter without placeholders that covers every name that `acl` may match; `None` stands for
    /// all names, including those that start with `$`.
    pub(super) fn widest_filter(self, acl: &Acl) -> Option<String> {
        let fails_closed = acl.permission == Permission::Deny && !self.is_safe(self.user);
        let mut levels = Vec::new();
        for level in acl.name.split('/') {
            if !has_placeholder(level) {
                levels.push(level);
            } else if self.mode == MqttAclMode::Mosquitto
                || level.starts_with('$')
                || fails_closed && level.contains(PLACEHOLDERS[0])
            {
                return (!levels.is_empty()).then(|| levels.join("/") + "/#");
            } else {
                levels.push("+");
            }
        }
        Some(levels.join("/"))
    }

    fn expand(self, acl: &Acl) -> Expanded<'_> {
        let is_mosquitto = self.mode == MqttAclMode::Mosquitto;
        let is_allow = acl.permission == Permission::Allow;
        let has_wildcard = || self.user.contains(WILDCARDS) || self.client_id.contains(WILDCARDS);
        if is_mosquitto && is_allow && acl.principal == EVERYONE && has_wildcard() {
            return Expanded::Nothing;
        }
        if !acl.name.contains('%') {
            return Expanded::Filter(Cow::Borrowed(&acl.name));
        }
        let mut out =
            String::with_capacity(acl.name.len() + self.user.len() + self.client_id.len());
        let mut rest = acl.name.as_str();
        while let Some((text, after)) = rest.split_once('%') {
            out.push_str(text);
            let value = match after.as_bytes() {
                // A client without a login has no name under which it could be allowed anything.
                [b'u', ..] if self.user == Identity::ANONYMOUS && (is_allow || is_mosquitto) => {
                    return Expanded::Nothing;
                }
                [b'u', ..] => self.user,
                [b'c', ..] => self.client_id,
                [b'%', b'u' | b'c', ..] => "%",
                _ => {
                    out.push('%');
                    rest = after;
                    continue;
                }
            };
            if !self.is_safe(value) {
                return Expanded::Unsafe(out);
            }
            out.push_str(value);
            rest = &after[1..];
        }
        out.push_str(rest);
        // No rule that was written for mosquitto can have meant these names.
        if acl.name.starts_with('%') && out.starts_with("$presence") {
            return Expanded::Unsafe(String::new());
        }
        Expanded::Filter(Cow::Owned(out))
    }

    /// A value never acts as a wildcard. Only mosquitto lets it span levels or reach `$SYS`.
    fn is_safe(self, value: &str) -> bool {
        let is_level = !value.contains('/') && !value.starts_with('$');
        !value.is_empty()
            && !value.contains(WILDCARDS)
            && (is_level || self.mode == MqttAclMode::Mosquitto)
    }
}

/// Whether `text` contains `%u` or `%c`, escaped or not.
pub(super) fn has_placeholder(text: &str) -> bool {
    PLACEHOLDERS
        .iter()
        .any(|placeholder| text.contains(placeholder))
}

/// Whether `acl` may be about all of `name` for some client.
pub(super) fn protects(acl: &Acl, name: &str) -> bool {
    filter::covers_by(&acl.name, name, |level, other| {
        match level.split_once('%') {
            Some((fixed, _)) if has_placeholder(level) => other.starts_with(fixed),
            _ => level == other,
        }
    })
}
