//! The leadership lease: the time until which no other broker can lead this broker's partitions.
//!
//! The controller fences a broker after one session timeout without a heartbeat, so the lease lasts
//! one session timeout from when the last acknowledged heartbeat was sent. After that this broker
//! may have been deposed, whatever its metadata shows.
//!
//! An election or a reassignment deposes a leader without waiting for its lease. The lease is then
//! not renewed until the broker has applied that change.

use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use highwater_metadata::PartitionState;
use highwater_types::{BrokerId, IsrChange, LeaderEpoch, TopicId, plant};

use crate::Broker;

/// Lease duration during a controlled shutdown.
const LEAVING_LEASE: Duration = Duration::from_millis(300);

/// New leaders are elected at most this long after a lease expires, if a majority of the cluster is
/// up.
const FAILOVER_WINDOW: Duration = Duration::from_secs(5);

/// A controller that has sent nothing for longer than this may be down.
const SILENT_MAX: Duration = Duration::from_secs(3);

impl Broker {
    /// The controller, if this node has heard from it recently. Metadata alone is not enough: on a
    /// learner it names the last controller even when that is down.
    pub fn live_controller(&self) -> Option<BrokerId> {
        let controller = self.metadata.controller()?;
        if self.metadata.is_controller() {
            return Some(controller);
        }
        let now = self.runtime.mono();
        let members = self.metadata.quorum().status().members;
        let known = members.iter().find(|member| member.id == controller)?;
        let received = known
            .last_contact
            .is_some_and(|received| now <= received + SILENT_MAX);
        received.then_some(controller)
    }

    /// Renews the lease after the controller acknowledged a heartbeat or registration that was sent
    /// at or after `asked_at`.
    pub(crate) fn extend_lease(&self, asked_at: Duration) {
        let session = Duration::from_millis(self.settings().session_timeout_ms);
        // The controller may move the leaderships of a leaving broker immediately.
        let leaves = self.cluster.leaving.load(Ordering::Relaxed);
        let lease = if leaves {
            session.min(LEAVING_LEASE)
        } else {
            session
        };
        *self.lease_renewed_at() = asked_at;
        self.set_lease(asked_at + lease);
    }

    /// Shortens the lease to [`LEAVING_LEASE`]. Called before this broker requests a controlled
    /// shutdown.
    pub(crate) fn shorten_lease(&self) {
        let mut until = self.cluster.lease_deadline.lock();
        *until = (*until).min(self.runtime.mono() + LEAVING_LEASE);
    }

    fn set_lease(&self, time: Duration) {
        plant!(LeaseNeverExpires => let time = time + Duration::from_secs(3_600));
        *self.cluster.lease_deadline.lock() = time;
    }

    /// When the controller's own lease expires: half a session timeout after it last heard from a
    /// majority, because a new controller gives its predecessor that long. Like any other broker's
    /// lease, it also expires if heartbeats do not renew it.
    fn controller_lease_deadline(&self, now: Duration) -> Duration {
        let session = Duration::from_millis(self.settings().session_timeout_ms);
        let status = self.metadata.quorum().status();
        let received = status.majority_contact(self.metadata.broker(), now);
        let deadline = received.map_or(Duration::ZERO, |received| received + session / 2);
        deadline.min(*self.lease_renewed_at() + session)
    }

    /// Replaces the lease that an earlier controller granted with this controller's own.
    pub(crate) fn extend_lease_as_controller(&self, now: Duration) {
        *self.lease_renewed_at() = now;
        self.set_lease(self.controller_lease_deadline(now));
    }

    fn lease_renewed_at(&self) -> MutexGuard<'_, Duration> {
        let at = self.cluster.lease_renewed_at.lock();
        at
    }

    /// When the lease expires, as known at `now`.
    fn lease_deadline(&self, now: Duration) -> Duration {
        if self.metadata.is_controller() {
            return self.controller_lease_deadline(now);
        }
        let until = self.cluster.lease_deadline.lock();
        *until
    }

    /// Whether the lease has expired because this broker was isolated or paused. Other brokers may
    /// then lead its partitions without its knowledge.
    ///
    /// Always false for a single-node broker.
    pub fn lease_expired(&self) -> bool {
        let now = self.runtime.mono();
        !self.cluster.is_single_node() && now >= self.lease_deadline(now)
    }

    /// The most likely new leader of `partition`, if this broker led it and is isolated: the first
    /// other unfenced replica in the ISR or ELR. A client that is connected only to this broker
    /// discovers the others through it.
    pub fn likely_successor(&self, partition: &PartitionState) -> Option<BrokerId> {
        let (state, me) = (self.metadata.state(), self.metadata.broker());
        let is_there = |id: &BrokerId| state.broker(*id).is_some_and(|broker| !broker.fenced);
        let is_complete = |id: &BrokerId| partition.is_in_isr_or_elr(*id);
        let mut others = partition.replicas.iter().filter(|id| **id != me);
        others.find(|id| is_complete(id) && is_there(id)).copied()
    }

    /// Whether the lease expired less than [`FAILOVER_WINDOW`] ago. During that time clients that
    /// ask for the leader are directed to [`Broker::likely_successor`].
    ///
    /// Afterwards they are directed to this broker again: if no majority is left, its records can
    /// still be read.
    pub fn in_failover_window(&self) -> bool {
        let now = self.runtime.mono();
        let until = self.lease_deadline(now);
        !self.cluster.is_single_node() && (until..until + FAILOVER_WINDOW).contains(&now)
    }

    /// Whether this broker resigned as leader in `epoch` and the controller accepted. The local
    /// metadata shows that only once the disk accepts writes again.
    pub fn has_resigned(&self, topic: TopicId, partition: u32, epoch: LeaderEpoch) -> bool {
        let given_away = self.cluster.resigned.lock();
        given_away.get(&(topic, partition)) == Some(&epoch)
    }

    /// Records resignations that the controller accepted. From now on this broker serves no reads
    /// from these partitions and coordinates no groups on them.
    pub(crate) fn record_resignations<'a>(
        self: &Arc<Self>,
        changes: impl Iterator<Item = &'a IsrChange>,
    ) {
        let changes: Vec<&IsrChange> = changes.collect();
        if changes.is_empty() {
            return;
        }
        let (state, catalog) = (self.metadata.state(), self.catalog());
        for change in &changes {
            if let Some(partition) = catalog.with_key((change.topic, change.partition)) {
                partition.resign_from(change.leader_epoch);
            }
        }
        let mut given_away = self.cluster.resigned.lock();
        given_away.extend(changes.iter().map(|change| {
            let place = (change.topic, change.partition);
            (place, change.leader_epoch)
        }));
        given_away.retain(|(topic, partition), epoch| {
            let topic = state.topic_by_id(*topic);
            let known = topic.and_then(|topic| topic.partitions.get(*partition as usize));
            known.is_some_and(|known| known.leader_epoch == *epoch)
        });
        drop(given_away);
        self.frontends
            .notify(|frontend| frontend.leadership_changed());
    }

    /// Fails delayed acks=all produces while this broker's lease is expired, so that their
    /// producers look up the leader on another broker. Internal topics are skipped, because groups
    /// continue from the contents of their log.
    pub(crate) fn fail_all_delayed_produces(&self) {
        let catalog = self.catalog();
        let led = catalog.topics().filter(|topic| !topic.internal);
        led.flat_map(|topic| topic.online_partitions())
            .for_each(|partition| partition.fail_delayed_produces());
    }
}
