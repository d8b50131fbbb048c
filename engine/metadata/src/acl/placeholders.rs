//! Matches the filter of an MQTT ACL in which levels stand for the user name or the client id.
//!
//! A value that cannot be one level of a topic name fails closed: an allow then matches nothing,
//! and a deny matches everything from that level down.

use super::binding::PLACEHOLDERS;
use super::{Acl, Identity, Permission};
use crate::mapping::filter;

/// The values of `%u` and `%c` for one client.
#[derive(Clone, Copy)]
pub(super) struct Placeholders<'a> {
    pub(super) user: &'a str,
    /// `None` for a Kafka client.
    pub(super) client_id: Option<&'a str>,
}

impl<'a> Placeholders<'a> {
    /// Whether `acl` is about every topic name that `name`, a name or a filter, matches.
    pub(super) fn matches(self, acl: &Acl, name: &str) -> bool {
        let is_deny = acl.permission == Permission::Deny;
        let is_same = |level: &str, other: &str| match self.value(level) {
            // Clients without a login have no name under which they could be allowed anything.
            Some(Identity::ANONYMOUS) if level == PLACEHOLDERS[0] && !is_deny => false,
            Some(value) => other == value && is_level(value),
            None => level == other,
        };
        let Some(index) = self.denied_from(acl) else {
            return filter::covers_by(&acl.name, name, is_same);
        };
        index == 0
            || levels_before(&acl.name, index)
                .zip(levels_before(name, index))
                .is_some_and(|(filter, name)| filter::covers_by(filter, name, is_same))
    }

    /// A filter without placeholders that covers every name that `acl` may match; `None` stands for
    /// all names, including those that start with `$`.
    pub(super) fn widest_filter(self, acl: &Acl) -> Option<String> {
        let filter = match self.denied_from(acl) {
            Some(index) => format!("{}/#", levels_before(&acl.name, index)?),
            None => acl.name.clone(),
        };
        Some(
            filter
                .replace(PLACEHOLDERS[0], "+")
                .replace(PLACEHOLDERS[1], "+"),
        )
    }

    /// If `acl` is a deny, the index of its first placeholder whose value cannot be a level.
    fn denied_from(self, acl: &Acl) -> Option<usize> {
        if acl.permission != Permission::Deny {
            return None;
        }
        let mut values = acl.name.split('/').map(|level| self.value(level));
        values.position(|value| value.is_some_and(|it| !is_level(it)))
    }

    fn value(self, level: &str) -> Option<&'a str> {
        let index = PLACEHOLDERS.iter().position(|it| *it == level)?;
        [Some(self.user), self.client_id][index]
    }
}

/// A value must not act as a wildcard, span levels, or reach `$SYS`.
fn is_level(value: &str) -> bool {
    !value.is_empty() && !value.contains(['/', '+', '#']) && !value.starts_with('$')
}

/// The levels of `name` before the one at `index`; `None` if that is the first or does not exist.
fn levels_before(name: &str, index: usize) -> Option<&str> {
    let (end, _) = name.match_indices('/').nth(index.checked_sub(1)?)?;
    Some(&name[..end])
}
