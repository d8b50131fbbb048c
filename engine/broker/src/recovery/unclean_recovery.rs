//! After a crash of all replicas, the longer of two complete logs leads (ADR 17).
//!
//! A start after a crash cannot tell a torn write from synced records that the disk lost, nor its
//! own folder from a snapshot of it. If this replica led, the others would cut what it lacks. So
//! while metadata still counts it as complete, it compares its log end with that of another complete
//! replica before it is unfenced. All of them share the committed records: the longer log has these
//! if either has. Source: KIP-966, "unclean recovery".

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_metadata::settings::Durability;
use highwater_partition::PartitionKey;
use highwater_protocol_peer::{Call, PeerRefusal, Reply};
use highwater_runtime::Runtime;
use highwater_runtime::task::within;
use highwater_types::{BrokerId, Offset};

use crate::Broker;
use crate::controller::{PROBE_LIMIT, refused};
use crate::membership::registration::SEARCH_PAUSE;
use crate::peer::Caller;

/// How long this broker waits for another one that runs and has not opened its logs yet. One that
/// does not run is given a session.
const OPENING_LIMIT: Duration = Duration::from_secs(10);

/// How long an answer may take.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);

/// Where logs end that have not been compared yet.
type Ends = BTreeMap<PartitionKey, Offset>;

impl<R: Runtime> Broker<R> {
    /// Returns once each log that counts as complete is as long as another complete one, no longer
    /// counts as complete, or has waited for the others in vain.
    pub(crate) async fn compare_ends(self: &Arc<Self>) {
        self.cluster.gives_ends.store(true, Ordering::Release);
        let is_sure = self.cluster.is_alone() || self.data_dir.kept_everything();
        if is_sure || self.runtime.buggify("bug.ends-not-compared") {
            return;
        }
        let mut ends = self.doubtful_ends();
        let began = self.runtime.mono();
        let session = Duration::from_millis(self.settings().session_timeout_ms);
        loop {
            let mut is_opening = false;
            for other in self.witnesses(&mut ends) {
                is_opening |= self.compare_with(other, &mut ends).await;
            }
            if self.witnesses(&mut ends).is_empty() {
                return;
            }
            let limit = if is_opening { OPENING_LIMIT } else { session };
            if self.runtime.mono() >= began + limit {
                break;
            }
            within(&self.runtime, SEARCH_PAUSE, self.metadata.news()).await;
        }
        self.runtime.mark("replica.end-unconfirmed");
        self.runtime.log(format_args!(
            "partitions without another complete replica to compare with: {}. This broker goes on with what its \
             disk has",
            ends.len()
        ));
    }

    /// The ends of the logs to compare. A log that acknowledges from memory stays complete only if
    /// the page cache has survived, and should not give way to records that are in memory alone: it
    /// is left out, unless the checkpoint is lost, too.
    fn doubtful_ends(&self) -> Ends {
        let (catalog, is_blind) = (self.catalog(), self.data_dir.checkpoint_was_damaged());
        let topics = catalog.topics();
        let topics = topics.filter(|one| is_blind || one.settings.durability == Durability::Fsync);
        let partitions = topics.flat_map(|topic| topic.here());
        partitions
            .map(|partition| (partition.key(), partition.offsets().end))
            .collect()
    }

    /// Keeps the `ends` of which this and another replica are complete; returns those others.
    fn witnesses(&self, ends: &mut Ends) -> BTreeSet<BrokerId> {
        let (state, me) = (self.metadata.state(), self.metadata.broker());
        let mut all = BTreeSet::new();
        ends.retain(|key, _| {
            let known = state.partition_by_id(*key);
            let Some(known) = known.filter(|known| known.is_complete(me)) else {
                return false;
            };
            all.extend(known.complete().filter(|one| *one != me));
            known.complete().any(|one| one != me)
        });
        all
    }

    /// Takes those out of `ends` that reach as far as the logs of `other`, and tells the controller
    /// of those that do not. Returns whether `other` is still opening its logs.
    async fn compare_with(self: &Arc<Self>, other: BrokerId, ends: &mut Ends) -> bool {
        let state = self.metadata.state();
        let is_shared = |key: &PartitionKey| {
            let known = state.partition_by_id(*key);
            known.is_some_and(|known| known.is_complete(other))
        };
        let keys: Vec<PartitionKey> = ends.keys().copied().filter(is_shared).collect();
        let theirs = match self.ask_ends(other, &keys).await {
            Some(Reply::Ends(theirs)) => theirs,
            reply => return matches!(reply, Some(Reply::Refused(PeerRefusal::Unavailable(_)))),
        };
        let mut behind = Vec::new();
        for (key, their_end) in keys.into_iter().zip(theirs) {
            match their_end {
                Some(their_end) if their_end > ends[&key] => behind.push(key),
                Some(_) => drop(ends.remove(&key)),
                None => {}
            }
        }
        if !behind.is_empty() {
            // These stay in `ends` until metadata shows it: `other` may not be complete any more.
            self.runtime.mark("replica.behind");
            let call = Call::Behind {
                ahead: other,
                partitions: behind,
            };
            self.report_until_heard(&call).await;
        }
        false
    }

    /// Asks over a connection of its own: a node of an older version ends it at this call.
    async fn ask_ends(&self, other: BrokerId, keys: &[PartitionKey]) -> Option<Reply> {
        let peers = self.cluster.peers.as_ref().filter(|_| !keys.is_empty())?;
        let link = peers.dial(other, PROBE_LIMIT).await.ok()?;
        let reply = link.call(Call::Ends(keys.to_vec()), ANSWER_LIMIT).await;
        reply.ok()
    }

    /// Answers [`Call::Ends`], but not before the controller knows what this disk lost: nobody may
    /// give way to a replica that is about to be no longer complete.
    pub(crate) fn give_ends(&self, keys: &[PartitionKey]) -> Reply {
        if !self.cluster.gives_ends.load(Ordering::Acquire) {
            let why = "the node is opening its logs".to_owned();
            return Reply::Refused(PeerRefusal::Unavailable(why));
        }
        let catalog = self.catalog();
        let end = |key: &PartitionKey| catalog.with_key(*key)?.whole_end();
        Reply::Ends(keys.iter().map(end).collect())
    }

    /// The controller's side: `from` gives way to `ahead` in `partitions`.
    pub(crate) async fn take_behind(
        &self,
        from: &Caller,
        ahead: BrokerId,
        partitions: Vec<PartitionKey>,
    ) -> Reply {
        if !self.is_registered(from) {
            return Reply::Refused(PeerRefusal::StaleIncarnation);
        }
        let behind = partitions.into_iter().collect();
        match self.metadata.fell_behind(from.node, ahead, &behind).await {
            Ok(index) => Reply::Registered { index },
            Err(error) => refused(error),
        }
    }
}
