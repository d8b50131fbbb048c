//! The names of the most recently deleted topics, whose producers may write to a successor.

use std::collections::VecDeque;

use sha2::{Digest, Sha256};

const NAMES_MAX: usize = 8_192;

/// Keeps only hashes. After a collision, a new topic accepts any first sequence number from an
/// existing producer, as a recreated topic does.
///
/// Invariant: there are at most [`NAMES_MAX`] hashes, the newest first.
#[derive(Default)]
pub(super) struct DeletedNames(VecDeque<u64>);

impl DeletedNames {
    pub(super) fn insert(&mut self, name: &str) {
        self.0.truncate(NAMES_MAX - 1);
        self.0.push_front(hash(name));
        let count = self.0.len();
        assert!(
            count <= NAMES_MAX,
            "{count} deleted names exceed the limit of {NAMES_MAX}"
        );
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.0.contains(&hash(name))
    }
}

fn hash(name: &str) -> u64 {
    u64::from_be_bytes(*Sha256::digest(name).first_chunk().expect("it has 32 bytes"))
}
