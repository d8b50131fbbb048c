//! Saves the session of a connection, and ends the connection at the session's coordinator.
//!
//! The connection changes its session in memory. Before it writes a packet that promises such a
//! change, it waits for a snapshot to be durable: SUBACK, UNSUBACK and each step of QoS 2. The
//! progress of QoS 1 is saved about once a second, so a crash repeats that much.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_mqtt::ReasonCode;
use highwater_runtime::task::{Either, select_biased, timeout};
use highwater_types::{ConnectionEnd, plant};

use super::exactly_once::{self, Pending};
use super::{Connection, End, until};
use crate::offsets::StartOffsets;
use crate::store::format::{Progress, Source, StoredSubscription, encode_subscriptions};
use crate::store::ledger::Ledger;
use crate::store::{Fenced, Snapshot};

/// The time from a change to its snapshot, unless a packet waits for that.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// How long a packet waits for its snapshot before the connection is closed.
const SAVE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a closed connection waits for its dispatchers, and for its will. Both complete without
/// it.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
const WILL_TIMEOUT: Duration = Duration::from_secs(5);

/// A snapshot must fit into one batch, so that it is stored atomically.
const SNAPSHOT_BYTES_MAX: usize = 6 << 20;

/// After a crash the packet ids continue this far ahead of the snapshot, so that a late
/// acknowledgement of a message that is not in the snapshot matches no new one.
const PACKET_ID_MARGIN: u16 = 1 << 14;

/// After this long, a partition that the local metadata lacks is deleted, and not just created.
const METADATA_DELAY_MAX: Duration = Duration::from_secs(60);

/// The state of a connection whose session is stored.
#[derive(Default)]
pub(super) struct StoredSession {
    /// The positions of the last snapshot. They never move back, although the tailer of this core
    /// may be behind that of the previous connection.
    pub(super) positions: RefCell<StartOffsets>,
    pub(super) ledger: RefCell<Ledger>,
    pub(super) pending: RefCell<Pending>,
    connected_at: Duration,
    /// Whether the next write to the client must wait for a snapshot.
    pub(super) must_save: Cell<bool>,
    /// Whether there is a change that no snapshot has.
    pub(super) is_dirty: Cell<bool>,
    /// Counts the changes of the subscriptions, and those that are durable.
    subscriptions_version: Cell<u64>,
    saved_version: Cell<u64>,
    /// The result of the connection's last snapshot, once it has one.
    released: Cell<Option<Result<(), Fenced>>>,
}

impl StoredSession {
    pub(super) fn new(connected_at: Duration) -> Self {
        Self {
            connected_at,
            ..Self::default()
        }
    }
}

impl Connection {
    /// Records a change that a later snapshot may save.
    #[inline]
    pub(super) fn save_later(&self) {
        self.stored
            .iter()
            .for_each(|stored| stored.is_dirty.set(true));
    }

    /// Records a change that must be durable before anything more is written to the client.
    #[inline]
    pub(super) fn save_before_write(&self) {
        self.stored
            .iter()
            .for_each(|stored| stored.must_save.set(true));
    }

    /// Like [`Connection::save_before_write`], for a change of the subscriptions.
    pub(super) fn subscriptions_changed(&self) {
        if let Some(stored) = &self.stored {
            stored.subscriptions_version.update(|version| version + 1);
            self.save_before_write();
        }
    }

    /// Completes when the session, as it is now, is durable.
    pub(super) async fn save(&self) -> Result<(), End> {
        let (Some(stored), Some(handle)) = (&self.stored, &self.handle) else {
            return Ok(());
        };
        let Some(snapshot) = self.snapshot(stored, PACKET_ID_MARGIN) else {
            return Err(self.reject(
                ReasonCode::QUOTA_EXCEEDED,
                "its session is too large to be stored",
            ));
        };
        let (version, request) = (
            stored.subscriptions_version.get(),
            handle.request(snapshot, None),
        );
        match timeout(
            self.hub.runtime(),
            SAVE_TIMEOUT,
            handle.save(&self.hub.router, &request),
        )
        .await
        {
            Some(Ok(_)) => {
                stored.saved_version.update(|saved| saved.max(version));
                Ok(())
            }
            Some(Err(Fenced)) => Err(End::Closed(ReasonCode::SESSION_TAKEN_OVER)),
            None => {
                let why = "its session cannot be saved, because a partition of __mqtt_sessions is unavailable";
                Err(self.reject(ReasonCode::SERVER_BUSY, why))
            }
        }
    }

    /// Like [`Connection::save`], for the outbound loop, which also runs after the connection's end.
    pub(super) async fn save_for_write(&self, stored: &StoredSession) -> Result<(), End> {
        if self.end.get().is_none() {
            return self.save().await;
        }
        until(|| stored.released.get().is_some()).await;
        let is_saved = stored.released.get() == Some(Ok(()));
        is_saved
            .then_some(())
            .ok_or(End::Closed(ReasonCode::SESSION_TAKEN_OVER))
    }

    /// Moves the positions up to the first messages that were not sent. Call it before the session
    /// is removed from the hub: the tailer's positions do not apply to it afterwards.
    pub(super) fn update_positions(&self, stored: &StoredSession) {
        let (hub, queue) = (&self.hub, self.session.queue.borrow());
        let positions = &mut *stored.positions.borrow_mut();
        if !self.session.subscriptions.borrow().is_empty() {
            let first_unsent = |partition| queue.first_unsent(partition);
            let tails = hub.tailer.positions().into_iter();
            positions.raise(
                tails.map(|(partition, tail)| (partition, first_unsent(partition).unwrap_or(tail))),
            );
        }
        if hub.runtime().mono() >= stored.connected_at + METADATA_DELAY_MAX {
            let metadata = hub.frontend.broker.metadata().state();
            let exists = |partition| metadata.partition_by_id(partition).is_some();
            *positions = positions
                .iter()
                .filter(|(partition, _)| exists(*partition))
                .collect();
            stored.ledger.borrow_mut().retain_producers(exists);
        }
    }

    /// Returns `None` if the session is too large.
    fn snapshot(&self, stored: &StoredSession, packet_id_margin: u16) -> Option<Snapshot> {
        if self.end.get().is_none() {
            self.update_positions(stored);
        }
        stored.is_dirty.set(false);
        let (session, in_flight) = (&self.session, self.in_flight.borrow());
        let (subscriptions, memberships) =
            (session.subscriptions.borrow(), session.memberships.borrow());
        let queue = session.queue.borrow();
        let scans = queue
            .scans()
            .filter(|(scan, _)| scan.is_subscribed(&subscriptions));
        let progress = Progress {
            positions: stored.positions.borrow().clone(),
            deleted_offsets: session.deleted_offsets.get(),
            last_packet_id: in_flight.last_id.wrapping_add(packet_id_margin),
            in_flight: in_flight.messages().collect(),
            scans: scans
                .map(|(scan, after)| {
                    (
                        scan.filter.clone(),
                        after.to_owned(),
                        Rc::clone(&scan.starts),
                    )
                })
                .collect(),
            members: memberships
                .iter()
                .map(|it| (it.id, it.sent_below.get()))
                .collect(),
            ledger: stored.ledger.borrow().clone(),
        };
        let plain = subscriptions.iter().map(|(filter, it)| StoredSubscription {
            filter: filter.clone(),
            options: it.options,
            id: it.id,
            source: Source::Log(Rc::clone(&it.starts)),
        });
        let shared = memberships.iter().map(|it| {
            let (options, id) = it.options.get();
            StoredSubscription {
                filter: it.filter.clone(),
                options,
                id,
                source: Source::Member(it.id),
            }
        });
        let is_changed = stored.subscriptions_version.get() > stored.saved_version.get();
        let subscriptions =
            is_changed.then(|| encode_subscriptions(plain.chain(shared), &progress.positions));
        let progress = progress.encode();
        let len = progress.len() + subscriptions.as_ref().map_or(0, |it| it.len());
        (len <= SNAPSHOT_BYTES_MAX).then_some(Snapshot {
            subscriptions,
            progress: Some(progress),
        })
    }

    /// Ends the connection at its coordinator, which publishes the will, and at the dispatchers of
    /// its shared subscriptions. The connection's publishes are committed or have failed.
    pub(super) async fn release(&self, end: ConnectionEnd) {
        let (hub, runtime) = (&self.hub, self.hub.runtime());
        let Some(handle) = &self.handle else {
            return self.leave_groups(0).await;
        };
        let snapshot = self
            .stored
            .as_ref()
            .map_or(Some(Snapshot::default()), |it| self.snapshot(it, 0));
        let is_complete = snapshot.is_some();
        plant!(LastSnapshotSkipped => let snapshot = None);
        let request = handle.request(snapshot.unwrap_or_default(), Some(end));
        // There is no timeout: without this request the session would stay connected.
        let saved = handle.save(&hub.router, &request).await;
        let released = saved.and(is_complete.then_some(()).ok_or(Fenced));
        if let Some(stored) = &self.stored {
            stored.released.set(Some(released));
            self.session.wake();
        }
        // Otherwise the dispatchers look up what the stored session has sent.
        if released.is_ok() || self.stored.is_none() {
            self.leave_groups(request.expiry_s).await;
        }
        if saved == Ok(true) {
            let published = async { while handle.save(&hub.router, &request).await == Ok(true) {} };
            timeout(runtime, WILL_TIMEOUT, published).await;
        }
    }

    async fn leave_groups(&self, expiry_s: u32) {
        let memberships = self.session.memberships.borrow().clone();
        if memberships.is_empty() {
            return;
        }
        let leave = async {
            for membership in memberships {
                membership.disconnect(&self.hub, expiry_s).await;
            }
        };
        timeout(self.hub.runtime(), LEAVE_TIMEOUT, leave).await;
    }
}

/// Saves the session periodically and appends its QoS 2 publishes, until one of them fails.
pub(super) async fn run(connection: &Connection, stored: &StoredSession) -> End {
    let save_periodically = async {
        loop {
            until(|| stored.is_dirty.get()).await;
            Box::pin(connection.hub.runtime().sleep(SAVE_INTERVAL)).await;
            if stored.is_dirty.get()
                && let Err(end) = Box::pin(connection.save()).await
            {
                return end;
            }
        }
    };
    let (Either::First(end) | Either::Second(end)) =
        select_biased(exactly_once::run(connection, stored), save_periodically).await;
    // This fails the receipts of the publishes that still wait.
    stored.pending.take();
    end
}
