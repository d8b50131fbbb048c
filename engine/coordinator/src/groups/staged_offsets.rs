//! Offsets that were committed in a transaction that has not ended yet (KIP-447).
//!
//! Of two commits for one partition, the one whose record is later in the log wins, wherever the
//! markers are. Compaction keeps that same record.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_types::ProducerId;

use crate::groups::Committed;

/// A topic name and a partition index.
pub(crate) type OffsetKey = (Arc<str>, u32);

/// The durable transactional commits of one group that may still take effect.
#[derive(Debug, Default)]
pub(crate) struct StagedOffsets {
    /// The commits of each partition in log order, at most one per producer. Never empty.
    commits: BTreeMap<OffsetKey, Vec<(ProducerId, Committed)>>,
}

impl StagedOffsets {
    pub(crate) fn is_empty(&self) -> bool {
        self.commits.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&OffsetKey, ProducerId, &Committed)> {
        self.commits.iter().flat_map(|(key, commits)| {
            commits
                .iter()
                .map(move |(producer, committed)| (key, *producer, committed))
        })
    }

    pub(crate) fn contains(&self, key: &OffsetKey) -> bool {
        self.commits.contains_key(key)
    }

    /// The commits for `key`, in log order.
    pub(crate) fn get(&self, key: &OffsetKey) -> &[(ProducerId, Committed)] {
        self.commits.get(key).map_or(&[], Vec::as_slice)
    }

    /// Adds a commit in the transaction of `producer`.
    pub(crate) fn stage(&mut self, key: OffsetKey, producer: ProducerId, committed: Committed) {
        let commits = self.commits.entry(key).or_default();
        commits.retain(|(other, _)| *other != producer);
        commits.reserve_exact(1);
        commits.push((producer, committed));
    }

    /// Drops the commits for `key`, because a later record outside of a transaction replaces them.
    pub(crate) fn supersede(&mut self, key: &OffsetKey) {
        self.commits.remove(key);
    }

    /// Ends the transaction of `producer`, and returns the offsets that take effect.
    pub(crate) fn end(
        &mut self,
        producer: ProducerId,
        commit: bool,
    ) -> Vec<(OffsetKey, Committed)> {
        let mut effective = Vec::new();
        self.commits.retain(|key, commits| {
            if let Some(at) = commits.iter().position(|(of, _)| *of == producer) {
                let (_, committed) = commits.remove(at);
                if commit {
                    commits.drain(..at);
                    effective.push((key.clone(), committed));
                }
            }
            !commits.is_empty()
        });
        effective
    }
}
