//! The ACLs on MQTT client ids: a literal name or a prefix, in which `%u` is the user name.

use super::binding::PLACEHOLDERS;
use super::{Acl, AclError, Operation, PatternType};

const USER: &str = PLACEHOLDERS[0];

/// Checks that `acl` may be stored.
pub(super) fn check(acl: &Acl) -> Result<(), AclError> {
    let is_delimited = |(at, _): (usize, &str)| match acl.name[at + USER.len()..].chars().next() {
        Some(next) => !next.is_alphanumeric() && next != '%',
        None => acl.pattern == PatternType::Literal,
    };
    if acl.name.contains(PLACEHOLDERS[1]) || !acl.name.match_indices(USER).all(is_delimited) {
        return Err(AclError::ClientIdPattern);
    }
    match acl.operation {
        Operation::Write | Operation::All => Ok(()),
        _ => Err(AclError::ClientIdOperation),
    }
}

/// Whether `acl` is about `client_id` when `user` asks. No character of `user` is special.
pub(super) fn matches(acl: &Acl, user: &str, client_id: &str) -> bool {
    let mut parts = acl.name.split(USER).flat_map(|fixed| [user, fixed]).skip(1);
    let rest = parts.try_fold(client_id, |rest, part| rest.strip_prefix(part));
    acl.is_wildcard()
        || rest.is_some_and(|rest| rest.is_empty() || acl.pattern == PatternType::Prefixed)
}

/// Whether `acl` may be about `client_id` for any user.
pub(super) fn protects(acl: &Acl, client_id: &str) -> bool {
    match acl.name.split_once(USER) {
        Some((fixed, _)) => client_id.starts_with(fixed),
        None => acl.matches_name(client_id),
    }
}
