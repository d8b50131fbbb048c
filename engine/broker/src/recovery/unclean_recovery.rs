//! Unclean recovery: after all replicas crash, the longer of two logs in the ISR or ELR leads (ADR
//! 17).
//!
//! After a crash, startup cannot distinguish a torn write from fsynced records that the disk lost,
//! nor the data directory from a snapshot of it. If such a replica became the leader, the others
//! would truncate the records that it lacks. So while it is still in the ISR or ELR, it compares
//! its log end offset with that of another replica in the ISR or ELR before the broker is unfenced.
//! All of them share the committed records, so the longer log has them if either does.
//!
//! Source: KIP-966, "unclean recovery".

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_metadata::settings::Durability;
use highwater_partition::PartitionKey;
use highwater_protocol_peer::{Call, PeerRejection, Reply};
use highwater_runtime::task::timeout;
use highwater_runtime::{Runtime, warn};
use highwater_types::{BrokerId, Offset};

use crate::Broker;
use crate::controller::{PROBE_LIMIT, commit_rejection};
use crate::membership::registration::RETRY_BACKOFF;
use crate::peer::Caller;

/// How long to wait for a broker that is running but still opening its logs. A broker that is down
/// gets one session timeout.
const OPENING_LIMIT: Duration = Duration::from_secs(10);

/// Timeout for a [`Call::LogEndOffsets`] request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Log end offsets that have not been compared yet.
type EndOffsets = BTreeMap<PartitionKey, Offset>;

impl<R: Runtime> Broker<R> {
    /// Runs unclean recovery. Returns once each local replica in the ISR or ELR is at least as long
    /// as another such replica, has been removed from the ISR and ELR, or has timed out waiting for
    /// the others.
    pub(crate) async fn run_unclean_recovery(self: &Arc<Self>) {
        self.cluster
            .serves_end_offsets
            .store(true, Ordering::Release);
        let is_sure = self.cluster.is_single_node() || self.data_dir.was_fully_synced();
        if is_sure || self.runtime.planted_bug("bug.log-ends-not-compared") {
            return;
        }
        let mut ends = self.unverified_end_offsets();
        let began = self.runtime.mono();
        let session = Duration::from_millis(self.settings().session_timeout_ms);
        loop {
            let mut is_opening = false;
            for other in self.replicas_to_compare(&mut ends) {
                is_opening |= self.compare_with(other, &mut ends).await;
            }
            if self.replicas_to_compare(&mut ends).is_empty() {
                return;
            }
            let limit = if is_opening { OPENING_LIMIT } else { session };
            if self.runtime.mono() >= began + limit {
                break;
            }
            timeout(&self.runtime, RETRY_BACKOFF, self.metadata.next_event()).await;
        }
        self.runtime.mark("replica.end-unconfirmed");
        warn!(
            self.runtime,
            "unclean recovery: no other ISR or ELR replica to compare with for {} partitions; \
             continuing with the local logs",
            ends.len()
        );
    }

    /// Returns the end offsets of the logs to compare.
    ///
    /// A log with `durability=replicated` stays in the ISR or ELR only if the page cache survived,
    /// and should not yield to records that exist only in memory. It is skipped unless the
    /// checkpoint was lost too.
    fn unverified_end_offsets(&self) -> EndOffsets {
        let (catalog, is_blind) = (self.catalog(), self.data_dir.checkpoint_was_corrupt());
        let topics = catalog.topics();
        let topics = topics.filter(|one| is_blind || one.settings.durability == Durability::Fsync);
        let partitions = topics.flat_map(|topic| topic.online_partitions());
        partitions
            .map(|partition| (partition.key(), partition.offsets().end))
            .collect()
    }

    /// Retains the partitions in `ends` for which both this and another replica are in the ISR or
    /// ELR, and returns those other replicas.
    fn replicas_to_compare(&self, ends: &mut EndOffsets) -> BTreeSet<BrokerId> {
        let (state, me) = (self.metadata.state(), self.metadata.broker());
        let mut all = BTreeSet::new();
        ends.retain(|key, _| {
            let known = state.partition_by_id(*key);
            let Some(known) = known.filter(|known| known.is_in_isr_or_elr(me)) else {
                return false;
            };
            all.extend(known.isr_and_elr().filter(|one| *one != me));
            known.isr_and_elr().any(|one| one != me)
        });
        all
    }

    /// Removes from `ends` the logs that are at least as long as those of `other`, and reports the
    /// shorter ones to the controller. Returns whether `other` is still opening its logs.
    async fn compare_with(self: &Arc<Self>, other: BrokerId, ends: &mut EndOffsets) -> bool {
        let state = self.metadata.state();
        let is_shared = |key: &PartitionKey| {
            let known = state.partition_by_id(*key);
            known.is_some_and(|known| known.is_in_isr_or_elr(other))
        };
        let keys: Vec<PartitionKey> = ends.keys().copied().filter(is_shared).collect();
        let theirs = match self.request_end_offsets(other, &keys).await {
            Some(Reply::LogEndOffsets(theirs)) => theirs,
            reply => return matches!(reply, Some(Reply::Rejected(PeerRejection::Unavailable(_)))),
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
            // These stay in `ends` until the metadata reflects the report: `other` may have left
            // the ISR and ELR by then.
            self.runtime.mark("replica.behind");
            let call = Call::Behind {
                ahead: other,
                partitions: behind,
            };
            self.report_until_committed(&call).await;
        }
        false
    }

    /// Requests the log end offsets of `keys` from `other`; `None` if no response arrives in time.
    async fn request_end_offsets(&self, other: BrokerId, keys: &[PartitionKey]) -> Option<Reply> {
        let peers = self.cluster.peers.as_ref().filter(|_| !keys.is_empty())?;
        // A connection of its own: the shared one may still be in its reconnect backoff when
        // `other` has just started, and the comparison would then time out.
        let link = peers.dial(other, PROBE_LIMIT).await.ok()?;
        let call = Call::LogEndOffsets(keys.to_vec());
        link.call(call, RESPONSE_TIMEOUT).await.ok()
    }

    /// Handles [`Call::LogEndOffsets`]. Rejects the request until this broker has reported its data
    /// loss to the controller: no replica may yield to one that is about to leave the ISR and ELR.
    pub(crate) fn handle_log_end_offsets(&self, keys: &[PartitionKey]) -> Reply {
        if !self.cluster.serves_end_offsets.load(Ordering::Acquire) {
            let why = "the node is opening its logs".to_owned();
            return Reply::Rejected(PeerRejection::Unavailable(why));
        }
        let catalog = self.catalog();
        let end = |key: &PartitionKey| catalog.with_key(*key)?.intact_end();
        Reply::LogEndOffsets(keys.iter().map(end).collect())
    }

    /// Handles [`Call::Behind`] on the controller: `from` has shorter logs than `ahead` in
    /// `partitions`.
    pub(crate) async fn handle_shorter_logs(
        &self,
        from: &Caller,
        ahead: BrokerId,
        partitions: Vec<PartitionKey>,
    ) -> Reply {
        if !self.is_registered(from) {
            return Reply::Rejected(PeerRejection::StaleIncarnation);
        }
        let behind = partitions.into_iter().collect();
        match self
            .metadata
            .record_shorter_logs(from.node, ahead, &behind)
            .await
        {
            Ok(index) => Reply::Registered { index },
            Err(error) => commit_rejection(error),
        }
    }
}
