//! What the sender stores for the next leader of a partition, and what it inherits from the previous one.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use highwater_types::{PushProgress, TopicIdPartition};

use super::{Sender, pairs_of};
use crate::push::batch::Batch;
use crate::push::chunk::Chunk;
use crate::push::destination::Destination;

impl Sender {
    /// Pauses or resumes `key`, if it is a source. The attempts in flight still complete.
    pub(in crate::push) fn set_paused(
        &mut self,
        key: TopicIdPartition,
        is_paused: bool,
        now: Duration,
    ) {
        if let Some(source) = self.sources.get_mut(&key)
            && std::mem::replace(&mut source.is_paused, is_paused)
            && !is_paused
        {
            self.wake(key);
            for pair in self.pairs(pairs_of(key)) {
                self.schedule(pair, now);
            }
        }
    }

    /// Pauses all sources, before a shutdown. Returns whether an attempt is still in flight.
    pub(in crate::push) fn drain(&mut self) -> bool {
        for source in self.sources.values_mut() {
            source.is_paused = true;
        }
        let destinations = self.destinations.values();
        destinations
            .flat_map(Destination::in_flight)
            .next()
            .is_some()
    }

    /// What to store for `key`, without `last_epoch`. While `key` is paused, that covers every record
    /// that was sent.
    pub(in crate::push) fn progress(&mut self, key: TopicIdPartition) -> PushProgress {
        let source = self.sources.get_mut(&key).expect("the source was added");
        let unacknowledged = self
            .destinations
            .range_mut(pairs_of(key))
            .filter(|(_, destination)| source.is_paused || destination.is_stored)
            .filter_map(|(pair, destination)| {
                Some((pair.slot, destination.store(&self.remote_cluster_id)?))
            })
            .collect();
        source.progress(unacknowledged)
    }

    /// Forms the inherited batches of `key` from `chunks`. If the log no longer has all records of a
    /// batch, that batch and the later ones are given up, and their records are read like any others.
    pub(super) fn inherit(
        &mut self,
        key: TopicIdPartition,
        chunks: Vec<(u32, Chunk)>,
        now: Duration,
    ) {
        let mut queues = BTreeMap::<u32, VecDeque<Chunk>>::new();
        for (remote, chunk) in chunks {
            queues.entry(remote).or_default().push_back(chunk);
        }
        for (remote, stored) in std::mem::take(&mut self.source_mut(key).inherited) {
            let queue = queues.entry(remote).or_default();
            let digests = stored.batches.iter();
            let batches =
                VecDeque::from_iter(digests.map_while(|digest| Batch::inherited(digest, queue)));
            if batches.len() < stored.batches.len() {
                self.marks.push("link.push-inherited-batch-changed");
            }
            if batches.is_empty() {
                continue;
            }
            self.marks.push("link.push-batch-inherited");
            for chunk in batches.iter().flat_map(|batch| &batch.chunks) {
                self.source_mut(key).hold(remote, chunk);
                self.add_held(key, chunk.len());
            }
            let pair = self.pair(key, remote);
            self.add_destination(pair, Destination::inherited(&stored, batches));
            self.schedule(pair, now);
        }
        self.wake(key);
    }
}
