//! Saves the session of a connection, and ends the connection at the session's coordinator.

use std::cell::RefMut;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use highwater_broker::access::Router;
use highwater_broker::{CloseReason, QuotaClient, StateQuota, WritePriority};
use highwater_protocol_mqtt::ReasonCode;
use highwater_runtime::task::timeout;
use highwater_types::{ConnectionEnd, Principal, plant};

use super::Connection;
use crate::context::MqttContext;
use crate::filter::is_presence;
use crate::publish::Publisher;
use crate::publish::exactly_once::RoundOwner;
use crate::session::ledger::Ledger;
use crate::session::{End, RECORD_BYTES, Rejection, SnapshotId, Stored};
use crate::store::format::{Progress, encode_subscription};
use crate::store::{SESSION_RECORD_BYTES, SaveError, SessionHandle, Snapshot};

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

impl RoundOwner for Connection {
    fn idle_producers(
        &self,
    ) -> &highwater_runtime::Lock<crate::session::idle_producers::IdleProducers> {
        &self.hub.frontend.store.idle_producers
    }

    fn ctx(&self) -> &MqttContext {
        &self.hub.ctx
    }

    fn principal(&self) -> &Principal {
        self.subscriber.identity.owner()
    }

    fn router(&self) -> &Router {
        &self.hub.router
    }

    fn publisher(&self) -> &Publisher {
        &self.hub.publisher
    }

    fn user(&self) -> &str {
        self.subscriber.identity.user()
    }

    fn client_id(&self) -> &str {
        &self.subscriber.client_id
    }

    fn ledger(&self) -> RefMut<'_, Ledger> {
        RefMut::map(self.session(), |it| {
            &mut it
                .stored
                .as_mut()
                .expect("only stored sessions have rounds")
                .ledger
        })
    }

    fn has_required_snapshots(&self) -> bool {
        self.session().required_snapshot().is_none()
    }

    async fn save(&self) -> Result<(), Rejection> {
        Connection::save(self).await
    }
}

impl Connection {
    /// Waits for the quota, and saves the session.
    pub(crate) async fn save(&self) -> Result<(), Rejection> {
        self.await_state_quota().await;
        self.save_now().await
    }

    /// Saves a snapshot that no packet waits for. Deliveries continue while the quota delays it.
    pub(super) async fn save_periodically(&self) -> Result<(), Rejection> {
        self.state_quota()
            .wait(WritePriority::Low, Duration::MAX)
            .await;
        self.hub
            .saves
            .run(self.hub.runtime(), self.principal(), || self.save_now())
            .await
    }

    pub(super) fn state_quota(&self) -> StateQuota<'_> {
        let client = QuotaClient {
            user: self.user(),
            client_id: self.client_id(),
        };
        StateQuota::new(&self.hub.ctx.quotas, client)
    }

    /// Whether the quota delays the next snapshot. Nothing may delay the will of a closed session.
    pub(super) fn is_over_state_quota(&self) -> bool {
        let session = self.session();
        session.stored.is_some()
            && !session.is_closed()
            && !self.state_quota().allows(WritePriority::High)
    }

    pub(super) async fn await_state_quota(&self) {
        while self.is_over_state_quota() {
            let pause = self.state_quota().pause().await;
            self.session().throttled(self.hub.runtime().mono(), pause);
        }
    }

    /// Completes when the session, as it is now, is durable.
    pub(super) async fn save_now(&self) -> Result<(), Rejection> {
        let (Some(handle), Some((id, snapshot))) =
            (self.handle.get(), self.snapshot(PACKET_ID_MARGIN))
        else {
            return Ok(());
        };
        let result = match snapshot.map(|it| handle.request(it, None)) {
            None => Err(Rejection::new(
                ReasonCode::QUOTA_EXCEEDED,
                "its session is too large to be stored",
            )),
            Some(request) => match timeout(
                self.hub.runtime(),
                SAVE_TIMEOUT,
                Box::pin(handle.save(&self.hub.router, &request)),
            )
            .await
            {
                Some(Ok(_)) => Ok(()),
                Some(Err(SaveError::TooManyBytes)) => Err(Rejection::new(
                    ReasonCode::QUOTA_EXCEEDED,
                    "its session would exceed its user's share of memory.limit",
                )),
                Some(Err(SaveError::Fenced)) => Err(ReasonCode::SESSION_TAKEN_OVER.into()),
                None => {
                    let why = "its session cannot be saved, because a partition of \
                               __mqtt_sessions is unavailable or short of disk space";
                    Err(Rejection::new(ReasonCode::SERVER_BUSY, why))
                }
            },
        };
        self.complete_snapshot(id, result.is_ok());
        result
    }

    /// The length of the session key, which each record of a stored session has.
    pub(super) fn key_len(&self) -> usize {
        self.handle.get().map_or(0, |it| it.key.as_str().len())
    }

    fn complete_snapshot(&self, id: SnapshotId, is_saved: bool) {
        let mut session = self.session();
        let snapshots = &mut session
            .stored
            .as_mut()
            .expect("it has taken a snapshot")
            .snapshots;
        if is_saved {
            snapshots.saved(id)
        } else {
            snapshots.fail()
        }
    }

    /// Moves the positions up to the first messages that were not sent. The tailer's positions do not
    /// apply to a closed session.
    pub(super) fn update_positions(&self) {
        let (hub, mut session) = (&self.hub, self.session());
        let reads_log = session.subscriptions().reads_log() && !session.is_closed();
        let Some(Stored {
            positions, ledger, ..
        }) = session.stored.as_deref_mut()
        else {
            return;
        };
        if reads_log {
            positions.raise(self.subscriber.positions(&hub.delivery.tailer).iter());
        }
        if hub.runtime().mono() >= self.connected_at + METADATA_DELAY_MAX {
            let metadata = hub.ctx.broker.metadata().state();
            let exists = |partition| metadata.partition_by_id(partition).is_some();
            *positions = positions
                .iter()
                .filter(|(partition, _)| exists(*partition))
                .collect();
            ledger.retain_producers(exists);
        }
    }

    /// Takes a snapshot, and charges it to the quota.
    ///
    /// Returns `None` if the session is not stored, and no snapshot if it is too large.
    fn snapshot(&self, packet_id_margin: u16) -> Option<(SnapshotId, Option<Snapshot>)> {
        self.update_positions();
        let (mut session, queue) = (self.session(), self.subscriber.queue.borrow());
        let id = session.stored.as_mut()?.snapshots.take();
        let (stored, all) = (session.stored.as_ref()?, session.subscriptions());
        let scans = queue.scans().filter(|(scan, _)| scan.is_subscribed(all));
        // The next connection lists the online clients from the start.
        let scans = scans.filter(|(scan, _)| !is_presence(&scan.filter));
        let imported = queue.imported().map(|message| (message, false));
        let progress = Progress {
            positions: stored.positions.clone(),
            deleted_offsets: self.subscriber.deleted_offsets.get(),
            last_packet_id: session.in_flight().last_id.wrapping_add(packet_id_margin),
            in_flight: session.in_flight().messages().chain(imported).collect(),
            scans: scans
                .map(|(scan, after)| {
                    (
                        scan.filter.clone(),
                        after.to_owned(),
                        Rc::clone(&scan.starts),
                    )
                })
                .collect(),
            members: self
                .memberships
                .borrow()
                .values()
                .map(|it| (it.id, it.sent_below.get()))
                .collect(),
            ledger: stored.ledger.snapshot(),
        };
        let progress = progress.encode();
        let (mut subscriptions, mut len) = (Vec::new(), progress.len());
        for filter in stored.snapshots.changed_filters() {
            let value = all
                .get(filter)
                .map(|it| encode_subscription(it, &stored.positions));
            len +=
                RECORD_BYTES + self.key_len() + filter.len() + value.as_ref().map_or(0, Bytes::len);
            subscriptions.push((filter.to_owned(), value));
        }
        self.state_quota()
            .record(SESSION_RECORD_BYTES + self.key_len() + len);
        Some((
            id,
            (len <= SNAPSHOT_BYTES_MAX).then_some(Snapshot {
                subscriptions,
                progress: Some(progress),
            }),
        ))
    }

    /// Ends the connection at its coordinator, which publishes the will, and at the dispatchers of
    /// its shared subscriptions. The connection's publishes are committed or have failed.
    pub(super) async fn release(&self, end: End) {
        match self.handle.get() {
            Some(handle) => {
                self.hub
                    .disconnects
                    .run(self.hub.runtime(), self.subscriber.identity.owner(), || {
                        self.release_session(handle, end)
                    })
                    .await
            }
            None => self.leave_groups(0).await,
        }
    }

    async fn release_session(&self, handle: &SessionHandle, end: End) {
        let hub = &self.hub;
        // The coordinator checks this too, but its broker may not have the revocation yet.
        let close_reason = self.entry.get().and_then(|it| it.close_reason());
        let is_revoked = close_reason == Some(CloseReason::CredentialRevoked)
            || (hub.ctx.security.revocations()).is_certificate_revoked(&self.subscriber.identity);
        let has_will = end != End::Disconnected && !is_revoked;
        plant!("will-after-disconnect" => let has_will = true);
        let is_moved = end == End::Closed(ReasonCode::USE_ANOTHER_SERVER)
            || end == End::Closed(ReasonCode::SERVER_SHUTTING_DOWN)
                && hub.ctx.availability.is_leaving();
        plant!("drain-publishes-wills" => let is_moved = false);
        let will = if is_moved && !is_revoked && !handle.is_id_assigned {
            ConnectionEnd::Moved {
                grace_s: hub.ctx.broker.settings().mqtt_will_grace_s,
            }
        } else if has_will {
            ConnectionEnd::WithWill
        } else {
            ConnectionEnd::WithoutWill
        };
        handle.expiry_s.set(self.options().expiry_s);
        let producers = self
            .session()
            .stored
            .as_mut()
            .map(|stored| stored.ledger.take_idle_producers());
        let (id, snapshot) = self.snapshot(0).unzip();
        let snapshot = snapshot.flatten();
        let is_complete = snapshot.is_some();
        plant!("last-snapshot-skipped" => let snapshot = None);
        let mut request = handle.request(snapshot.unwrap_or_default(), Some(will));
        if let End::Closed(reason) = end {
            request.close_reason = Some(reason.0);
        }
        // There is no timeout: without this request the session would stay connected.
        let mut saved = handle.save(&hub.router, &request).await;
        let is_saved = saved.is_ok() && is_complete;
        // Otherwise the stored session may still use them.
        if is_saved && request.progress.is_some() {
            let expiry = Duration::from_millis(hub.ctx.broker.settings().producer_id_expiration_ms);
            for producer in producers.into_iter().flatten() {
                hub.frontend.store.idle_producers.lock().add(
                    producer,
                    hub.runtime().mono(),
                    expiry,
                );
            }
        }
        if saved == Err(SaveError::TooManyBytes) {
            // The session keeps its previous snapshot, as after a crash.
            (request.subscriptions, request.progress) = (Vec::new(), None);
            saved = handle.save(&hub.router, &request).await;
        }
        if let Some(id) = id {
            self.complete_snapshot(id, is_saved);
        }
        // Otherwise the dispatchers look up what the stored session has sent.
        if is_saved || id.is_none() {
            self.leave_groups(request.expiry_s).await;
        }
        if saved == Ok(true) {
            let published = async { while handle.save(&hub.router, &request).await == Ok(true) {} };
            timeout(hub.runtime(), WILL_TIMEOUT, published).await;
        }
    }

    async fn leave_groups(&self, expiry_s: u32) {
        let memberships = self.memberships.borrow().clone();
        if memberships.is_empty() {
            return;
        }
        let leave = async {
            for membership in memberships.values() {
                membership.disconnect(&self.hub.delivery, expiry_s).await;
            }
        };
        timeout(self.hub.runtime(), LEAVE_TIMEOUT, Box::pin(leave)).await;
    }
}
