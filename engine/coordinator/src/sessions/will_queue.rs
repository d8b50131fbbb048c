//! A queue of wills that serves users round-robin, so that one user's wills do not delay the others.

use std::collections::{BTreeMap, VecDeque};

use highwater_types::SessionKey;

/// The session keys of wills. Iterating removes them.
#[derive(Debug, Default)]
pub(super) struct WillQueue {
    /// The oldest key of each user, in the order in which the users are served.
    heads: VecDeque<SessionKey>,
    /// The other keys of each user in `heads`.
    tails: BTreeMap<Box<str>, VecDeque<SessionKey>>,
}

impl WillQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.heads.is_empty()
    }
}

impl Extend<SessionKey> for WillQueue {
    fn extend<T: IntoIterator<Item = SessionKey>>(&mut self, keys: T) {
        for key in keys {
            if let Some(tail) = self.tails.get_mut(key.user()) {
                tail.push_back(key);
            } else {
                self.tails.insert(key.user().into(), VecDeque::new());
                self.heads.push_back(key);
            }
        }
    }
}

impl Iterator for WillQueue {
    type Item = SessionKey;

    fn next(&mut self) -> Option<SessionKey> {
        let key = self.heads.pop_front()?;
        match self.tails.get_mut(key.user()).and_then(VecDeque::pop_front) {
            Some(next) => self.heads.push_back(next),
            None => drop(self.tails.remove(key.user())),
        }
        if self.is_empty() {
            self.heads.shrink_to_fit();
        }
        Some(key)
    }
}
