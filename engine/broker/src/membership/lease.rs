//! The leadership lease: until when nobody else can lead what this broker leads.
//!
//! The controller fences a broker after one session without a heartbeat, so the lease lasts one
//! session from when the last answered heartbeat was sent. After that this broker may be deposed,
//! whatever its metadata says.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_metadata::PartitionState;
use highwater_protocol_peer::InSyncChange;
use highwater_runtime::Runtime;
use highwater_types::{BrokerId, LeaderEpoch, TopicId};

use crate::Broker;

/// How long the lease of a leaving broker lasts.
const LEAVING_LEASE: Duration = Duration::from_millis(300);

/// Others lead at most this long after the end of a lease, if a majority of the cluster is up.
const SUCCESSION_LIMIT: Duration = Duration::from_secs(5);

/// A controller that is silent for longer may be gone.
const SILENT_MAX: Duration = Duration::from_secs(3);

impl<R: Runtime> Broker<R> {
    /// The controller, if this node heard it lately. Metadata alone is not enough: on a node
    /// without a vote it names the last controller even when that is gone.
    pub fn live_controller(&self) -> Option<BrokerId> {
        let controller = self.metadata.controller()?;
        if self.metadata.is_controller() {
            return Some(controller);
        }
        let now = self.runtime.mono();
        let members = self.metadata.quorum().status().members;
        let known = members.iter().find(|member| member.id == controller)?;
        let heard = known.heard.is_some_and(|heard| now <= heard + SILENT_MAX);
        heard.then_some(controller)
    }

    /// Renews the lease: the controller answered a heartbeat or registration that was sent at
    /// `asked_at` or later.
    pub(crate) fn extend_lease(&self, asked_at: Duration) {
        let session = Duration::from_millis(self.settings().session_timeout_ms);
        // The controller may give the leaderships of a leaving broker away at once.
        let leaves = self.cluster.leaving.load(Ordering::Relaxed);
        let lease = if leaves {
            session.min(LEAVING_LEASE)
        } else {
            session
        };
        self.set_lease(asked_at + lease);
    }

    /// Called before this broker tells the controller that it leaves.
    pub(crate) fn shorten_lease(&self) {
        let until = self.cluster.awaited_until.lock();
        let mut until = until.expect("no panic holds this lock");
        *until = (*until).min(self.runtime.mono() + LEAVING_LEASE);
    }

    fn set_lease(&self, time: Duration) {
        let until = self.cluster.awaited_until.lock();
        *until.expect("no panic holds this lock") = time;
    }

    /// When the controller's own lease ends: half a session after it last heard a majority, because
    /// a new controller gives its predecessor half a session.
    fn controls_until(&self, now: Duration) -> Duration {
        let half = Duration::from_millis(self.settings().session_timeout_ms / 2);
        let status = self.metadata.quorum().status();
        let heard = status.majority_heard(self.metadata.broker(), now);
        heard.map_or(Duration::ZERO, |heard| heard + half)
    }

    /// Replaces the lease that an earlier controller granted with this controller's own.
    pub(crate) fn extend_lease_as_controller(&self, now: Duration) {
        self.set_lease(self.controls_until(now));
    }

    /// When the lease ends, as this broker knows it `now`.
    fn awaited_until(&self, now: Duration) -> Duration {
        if self.metadata.is_controller() {
            return self.controls_until(now);
        }
        let until = self.cluster.awaited_until.lock();
        *until.expect("no panic holds this lock")
    }

    /// Whether the lease has ended: others may lead by now what this broker leads, and it has not
    /// learned of it. It was cut off, or stood still.
    ///
    /// Always false for a lone broker.
    pub fn may_be_deposed(&self) -> bool {
        let now = self.runtime.mono();
        !self.cluster.is_alone() && now >= self.awaited_until(now)
    }

    /// The broker that most probably leads `partition` now, if this broker led it and is cut off:
    /// the first other complete replica that is not fenced. A client that is connected to no other
    /// broker finds the others through it.
    pub fn heir(&self, partition: &PartitionState) -> Option<BrokerId> {
        let (state, me) = (self.metadata.state(), self.metadata.broker());
        let is_there = |id: &BrokerId| state.broker(*id).is_some_and(|broker| !broker.fenced);
        let is_complete = |id: &BrokerId| partition.is_complete(*id);
        let mut others = partition.replicas.iter().filter(|id| **id != me);
        others.find(|id| is_complete(id) && is_there(id)).copied()
    }

    /// Whether the lease ended less than [`SUCCESSION_LIMIT`] ago. During that time clients that
    /// ask for the leader are sent to [`Broker::heir`].
    ///
    /// After it they are sent to this broker again: if no majority is left, its records can still
    /// be read.
    pub fn awaits_heirs(&self) -> bool {
        let now = self.runtime.mono();
        let until = self.awaited_until(now);
        !self.cluster.is_alone() && (until..until + SUCCESSION_LIMIT).contains(&now)
    }

    /// Whether this broker resigned from this leadership and the controller agreed. Its own
    /// metadata shows that only once its disk takes changes.
    pub fn gave_away(&self, topic: TopicId, partition: u32, epoch: LeaderEpoch) -> bool {
        let given_away = self.cluster.given_away.lock();
        let given_away = given_away.expect("no panic holds this lock");
        given_away.get(&(topic, partition)) == Some(&epoch)
    }

    /// Ends leaderships that the controller took from this broker because it resigned: from now on
    /// it serves no reader from these partitions and coordinates no group there.
    pub(crate) fn note_given_away<'a>(
        self: &Arc<Self>,
        changes: impl Iterator<Item = &'a InSyncChange>,
    ) {
        let changes: Vec<&InSyncChange> = changes.collect();
        if changes.is_empty() {
            return;
        }
        let (state, catalog) = (self.metadata.state(), self.catalog());
        for change in &changes {
            if let Some(partition) = catalog.with_key((change.topic, change.partition)) {
                partition.resign_from(change.leader_epoch);
            }
        }
        let given_away = self.cluster.given_away.lock();
        let mut given_away = given_away.expect("no panic holds this lock");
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

    /// Fails acks=all batches that wait for replicas while this broker is cut off: their producers
    /// then ask another broker for the leader. Internal topics are left out, because groups go on
    /// with what is in their log.
    pub(crate) fn let_producers_go(&self) {
        let catalog = self.catalog();
        let led = catalog.topics().filter(|topic| !topic.internal);
        led.flat_map(|topic| topic.here())
            .for_each(|partition| partition.let_go());
    }
}
