//! The operations that the ACLs have allowed on one connection, so that a client that repeats a
//! request takes no lock and searches no index.

use std::cell::RefCell;

use highwater_metadata::acl::{Identity, Operation, ResourceType};

/// Enough for a client with a few topics, a group and a transactional id. Further operations are
/// decided on each request.
const ENTRIES_MAX: usize = 8;

/// The longest name that is remembered, which is that of the longest topic name.
const NAME_BYTES_MAX: usize = 249;

/// An operation on a resource.
pub(super) type Action<'a> = (Operation, ResourceType, &'a str);

/// The allowed operations of one identity under one version of the metadata.
#[derive(Debug, Default)]
pub(crate) struct AllowedCache(RefCell<Entries>);

#[derive(Debug, Default)]
struct Entries {
    valid_for: Option<(u64, Identity)>,
    allowed: Vec<(Operation, ResourceType, Box<str>)>,
}

impl Entries {
    fn is_valid_for(&self, version: u64, who: &Identity) -> bool {
        matches!(&self.valid_for, Some(it) if it.0 == version && it.1 == *who)
    }
}

impl AllowedCache {
    /// Whether `action` was inserted for `who` at the metadata version `version`.
    #[inline]
    pub(super) fn contains(&self, version: u64, who: &Identity, action: Action<'_>) -> bool {
        let entries = self.0.borrow();
        let mut allowed = entries.allowed.iter();
        entries.is_valid_for(version, who) && allowed.any(|it| (it.0, it.1, &*it.2) == action)
    }

    /// Remembers that `action` is allowed, if there is room. `version` must have been read before
    /// the metadata that decided.
    pub(super) fn insert(&self, version: u64, who: &Identity, action: Action<'_>) {
        let mut entries = self.0.borrow_mut();
        if !entries.is_valid_for(version, who) {
            entries.valid_for = Some((version, who.clone()));
            entries.allowed.clear();
        }
        let (operation, kind, name) = action;
        if entries.allowed.len() < ENTRIES_MAX && name.len() <= NAME_BYTES_MAX {
            entries.allowed.push((operation, kind, name.into()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITE: Action<'_> = (Operation::Write, ResourceType::Topic, "a");

    fn user(name: &str) -> Identity {
        Identity::new(name, [127, 0, 0, 1].into())
    }

    #[test]
    fn an_entry_applies_only_to_its_version_identity_operation_and_resource() {
        let (cache, ann) = (AllowedCache::default(), user("ann"));
        cache.insert(1, &ann, WRITE);
        assert!(cache.contains(1, &ann, WRITE));
        assert!(!cache.contains(2, &ann, WRITE));
        assert!(!cache.contains(1, &user("bob"), WRITE));
        assert!(!cache.contains(1, &ann, (Operation::Read, WRITE.1, WRITE.2)));
        assert!(!cache.contains(1, &ann, (WRITE.0, ResourceType::Group, WRITE.2)));
        assert!(!cache.contains(1, &ann, (WRITE.0, WRITE.1, "b")));

        cache.insert(2, &ann, (WRITE.0, WRITE.1, "b"));
        assert!(!cache.contains(2, &ann, WRITE));
    }

    #[test]
    fn the_number_and_the_size_of_entries_are_bounded() {
        let (cache, ann) = (AllowedCache::default(), user("ann"));
        for len in (1..NAME_BYTES_MAX + 2).rev() {
            cache.insert(1, &ann, (WRITE.0, WRITE.1, &"x".repeat(len)));
        }
        let allowed = &cache.0.borrow().allowed;
        assert_eq!(allowed.len(), ENTRIES_MAX);
        assert_eq!(allowed[0].2.len(), NAME_BYTES_MAX);
    }
}
