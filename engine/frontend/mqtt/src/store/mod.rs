//! Stored sessions and wills: runs the session coordinator on the partitions of `__mqtt_sessions`.
//!
//! ```text
//!  connection --SessionHandle: acquire, save--> leader of the client id's partition --> its log
//!                                                  '--> RoundPublisher --> wills, presence records
//! ```

pub(crate) mod backlog;
pub(crate) mod deletion;
pub(crate) mod format;
#[cfg(debug_assertions)]
pub(crate) mod fuzz;
mod handle;
pub(crate) mod internal_topics;
pub(crate) mod missed_claims;
pub(crate) mod presence;
pub(crate) mod readmission;
pub(crate) mod revoked;
mod rounds;
mod serving;
mod superseded;
pub(crate) mod takeover;
mod will_recovery;
mod wills;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use highwater_broker::coordinator::{CoordinatorError, Coordinators, Service};
use highwater_broker::{Broker, Security, StateQuota};
use highwater_coordinator::machine::Signal;
use highwater_coordinator::sessions::{Call, Event, SessionCoordinator, SessionUsage};
use highwater_metadata::settings::{BrokerSettings, InternalTopicSettings};
use highwater_metadata::state::SESSIONS_TOPIC;
use highwater_protocol_peer::{PeerRejection, Response};
use highwater_runtime::WriteClass;
use highwater_runtime::metrics::Counter;
use highwater_runtime::task::yield_now;
use highwater_runtime::{Lock, MemoryAccount, info};
use highwater_types::{
    BrokerId, ConnectionId, LeaderEpoch, SessionInfo, SessionKey, SessionRequest, plant,
};

use crate::peer::{ListReaders, ListStoredSessions, SessionOperation};
use crate::session::idle_producers::IdleProducers;
use rounds::{Outcome, RoundPublisher};
use serving::ServingReports;
use wills::WillPublisher;

pub(crate) use handle::{
    AcquireError, FindError, SaveError, SessionHandle, Snapshot, describe, find,
};
pub(crate) use will_recovery::WillRecovery;

/// A change of a session from this size on, and the sessions of a user who has this many bytes, count as
/// optional writes. They could otherwise use up the space of Produce requests.
const LARGE_CHANGE_BYTES: usize = 16 << 10;
const LARGE_HOLDER_BYTES: usize = 1 << 20;

/// About what the record of a session takes in the log, without its key and its progress.
pub(crate) const SESSION_RECORD_BYTES: usize = StateQuota::RECORD_BYTES + 64;

/// The connections of a broker count as lost once it has been fenced for this long. It has closed
/// them two seconds earlier, if it is running.
const FENCED_GRACE: Duration = Duration::from_secs(10);

/// The same if another incarnation of the broker is registered. The local metadata may be behind
/// that of the previous coordinator.
const RESTARTED_GRACE: Duration = Duration::from_secs(1);

/// A page of sessions ends after this many, or after this many bytes.
const PAGE_SESSIONS: usize = 4_096;
const PAGE_BYTES: usize = 1 << 20;

/// The session coordinators of a broker.
pub(crate) struct SessionStore {
    broker: Arc<Broker>,
    pub(crate) coordinators: Coordinators<Sessions>,
    pub(crate) will_recovery: WillRecovery,
    pub(crate) serving: ServingReports,
    pub(crate) idle_producers: Lock<IdleProducers>,
    connections: AtomicU64,
}

/// The coordinator service for sessions.
pub(crate) struct Sessions {
    usage: Lock<SessionUsage>,
    wills: WillPublisher,
    rounds: RoundPublisher,
    security: Arc<Security>,
    pub(crate) counters: SessionCounters,
}

/// What the coordinators of this broker count: see [`crate::MqttTotals`].
#[derive(Default)]
pub(crate) struct SessionCounters {
    pub(crate) presence_records: Counter,
    pub(crate) presence_skipped: Counter,
    pub(crate) superseded_wills: Counter,
    pub(crate) expired: Counter,
}

impl Service for Sessions {
    type Machine = SessionCoordinator;
    type Error = CoordinatorError;

    const TOPIC: &'static str = SESSIONS_TOPIC;

    fn topic_settings(settings: &BrokerSettings) -> &InternalTopicSettings {
        &settings.mqtt_sessions_topic
    }

    fn config(broker: &Broker) -> MemoryAccount {
        broker.limit_monitor().memory().clone()
    }

    fn error(error: CoordinatorError) -> CoordinatorError {
        error
    }

    fn on_load(_: &Broker, _: &SessionCoordinator) -> Option<Event> {
        Some(Signal::Tick.into())
    }

    fn collect_counts(&self, machine: &mut SessionCoordinator) {
        let skipped = machine.take_skipped_presence_count();
        self.counters.presence_skipped.add(skipped);
        self.counters.expired.add(machine.take_expired_count());
        for change in machine.take_usage_changes() {
            self.usage.lock().apply(&change);
        }
    }

    async fn call(&self, broker: &Arc<Broker>, _: LeaderEpoch, call: &Call) -> Option<Event> {
        match call {
            Call::PreparePresence(events) => {
                let (target, batch) = presence::prepare(broker, &self.rounds, events).await?;
                self.counters.presence_records.add(events.len() as u64);
                Some(Event::PresencePrepared(target, batch))
            }
            Call::PublishPresence(target, batch) => {
                self.rounds.publish(broker, *target, batch).await?;
                Some(Event::PresencePublished)
            }
            Call::PrepareWills { wills, busy } => self
                .wills
                .prepare((broker, self), wills, busy)
                .await
                .map(Event::WillsPrepared),
            Call::PublishWills(target, batch) => {
                Some(match self.rounds.publish(broker, *target, batch).await? {
                    Outcome::Fenced => Event::WillsFenced(*target),
                    Outcome::InSequence | Outcome::Done => Event::WillsPublished(*target),
                })
            }
        }
    }
}

impl SessionStore {
    pub(crate) fn new(broker: &Arc<Broker>, security: &Arc<Security>) -> Self {
        let settings = broker.settings().mqtt;
        let service = Sessions {
            usage: Lock::new(SessionUsage::new(
                settings.sessions_max,
                broker.limit_monitor().memory(),
            )),
            wills: WillPublisher::default(),
            rounds: RoundPublisher::default(),
            counters: SessionCounters::default(),
            security: Arc::clone(security),
        };
        Self {
            coordinators: Coordinators::new(Arc::clone(broker), service),
            will_recovery: WillRecovery::new(broker),
            serving: ServingReports::default(),
            broker: Arc::clone(broker),
            idle_producers: Lock::default(),
            connections: AtomicU64::new(0),
        }
    }

    /// The sum of `count` over the partitions that this broker coordinates and has loaded.
    pub(crate) fn count(&self, count: fn(&SessionCoordinator) -> usize) -> usize {
        let shards = self.coordinators.shards().unwrap_or_default();
        shards
            .iter()
            .filter_map(|shard| shard.read(count).ok())
            .sum()
    }

    fn new_connection_id(&self) -> ConnectionId {
        ConnectionId {
            node: self.broker.metadata().broker(),
            incarnation: self.broker.runtime().incarnation(),
            number: self.connections.fetch_add(1, Ordering::Relaxed),
        }
    }

    /// Handles [`SessionOperation`].
    pub(crate) async fn handle_request(
        &self,
        key: SessionKey,
        request: SessionRequest,
    ) -> Response<SessionOperation> {
        if key.as_str().len() > SessionKey::BYTES_MAX {
            return Err(PeerRejection::impossible("the session key is too long"));
        }
        let space = self.broker.disk_space();
        let may_grow = |len: usize| {
            let class = if len < LARGE_CHANGE_BYTES {
                WriteClass::Sessions
            } else {
                WriteClass::Optional
            };
            let is_admitted = space.admits(class, len as u64);
            if is_admitted {
                space.record_append(len);
            }
            is_admitted
        };
        let may_add = || {
            let held = || self.coordinators.service().usage.lock().bytes_of(&key);
            !space.is_short() || held() < LARGE_HOLDER_BYTES
        };
        let adds_filters =
            matches!(request, SessionRequest::Save(_)) && key.internal_name().is_none();
        // The connection retries, so it waits for compaction.
        if let len @ 1.. = added_len(&key, &request)
            && (adds_filters && !may_add() || !may_grow(len))
        {
            return Err(PeerRejection::unavailable("the disk is nearly full"));
        }
        let mut has_disk_space = true;
        if let SessionRequest::Acquire(acquire) = &request {
            let ConnectionId {
                node, incarnation, ..
            } = acquire.connection;
            // The connection would count as lost right away.
            if self.grace(node, incarnation).is_some() {
                return Err(PeerRejection::unavailable(
                    "the connection's broker is fenced or not registered",
                ));
            }
            has_disk_space =
                key.internal_name().is_some() || may_add() && may_grow(key.as_str().len());
        }
        let shard = match request {
            SessionRequest::ListOnline { partition, .. } => {
                self.coordinators.shard_at(partition).map(Some)
            }
            _ => self.coordinators.shard(key.client_id()),
        };
        let shard = match shard {
            Ok(Some(shard)) => shard,
            Ok(None) => return Err(PeerRejection::unavailable(CoordinatorError::Unavailable)),
            Err(error) => return Err(PeerRejection::unavailable(error)),
        };
        let retained = match &request {
            SessionRequest::Acquire(acquire) if acquire.will.is_some() => Some(acquire.connection),
            SessionRequest::Save(save) if save.end.is_some() => Some(save.connection),
            _ => None,
        };
        let retained = retained.map(|id| self.serving.ends(&self.broker, id.node, id.incarnation));
        // This runs under the lock of the shard, which also covers the change of the shares.
        let event = |token| {
            let usage = &self.coordinators.service().usage;
            let mut room = Box::new(usage.lock().room(&key, &request));
            room.has_disk_space = has_disk_space;
            Event::Request {
                token,
                key,
                request,
                room,
                retained: retained.unwrap_or_default(),
            }
        };
        // The sender has charged the quota, because only it can pause the client.
        let response = shard.submit_write(None, event).await;
        response.map_err(PeerRejection::unavailable)
    }

    /// Handles [`ListStoredSessions`].
    pub(crate) fn handle_list(&self, partition: u32, after: &str) -> Response<ListStoredSessions> {
        self.page(partition, after, PAGE_SESSIONS)
    }

    /// At most `count` sessions after the key `after`, and fewer if they are large.
    pub(crate) fn page(
        &self,
        partition: u32,
        after: &str,
        count: usize,
    ) -> Response<ListStoredSessions> {
        let page = |coordinator: &SessionCoordinator| {
            first_page(coordinator.sessions_after(after).take(count))
        };
        let sessions = self
            .coordinators
            .shard_at(partition)
            .and_then(|shard| shard.read(page));
        sessions.map_err(PeerRejection::unavailable)
    }

    /// Handles [`ListReaders`].
    pub(crate) async fn handle_list_readers(&self, request: &ListReaders) -> Response<ListReaders> {
        let shard = self.coordinators.shard_at(request.partition);
        let shard = shard.map_err(PeerRejection::unavailable)?;
        // A deposed coordinator lacks the subscriptions that its successor has stored.
        if request.must_be_current
            && !self
                .broker
                .confirm_leadership(shard.partition().key())
                .await
        {
            return Err(PeerRejection::unavailable(CoordinatorError::Unavailable));
        }
        let page = |coordinator: &SessionCoordinator| {
            first_page(
                coordinator
                    .all_sessions_after(&request.after)
                    .take(PAGE_SESSIONS),
            )
        };
        shard.read(page).map_err(PeerRejection::unavailable)
    }

    /// How long until the connections of a broker count as lost; `None` if it is live.
    fn grace(&self, node: BrokerId, incarnation: u64) -> Option<Duration> {
        if node == self.broker.metadata().broker() {
            return (incarnation != self.broker.runtime().incarnation()).then_some(Duration::ZERO);
        }
        match self.broker.metadata().state().broker(node) {
            Some(it) if it.incarnation == incarnation => it.fenced.then_some(FENCED_GRACE),
            _ => Some(RESTARTED_GRACE),
        }
    }

    /// Ends the connections of the brokers that are lost, which starts their wills. `suspects`
    /// holds since when each broker has not been live, between calls.
    pub(crate) async fn end_lost_connections(
        &self,
        suspects: &mut BTreeMap<(BrokerId, u64), Duration>,
    ) {
        let runtime = self.broker.runtime();
        plant!("lost-broker-ignored" => return);
        let before = std::mem::take(suspects);
        // Without a lease this returns nothing, because the metadata may be stale.
        for shard in self.coordinators.shards().unwrap_or_default() {
            let owners = || {
                shard
                    .read(|it| it.owners().collect::<Vec<_>>())
                    .unwrap_or_default()
            };
            for owner @ (node, incarnation) in owners() {
                let Some(grace) = self.grace(node, incarnation) else {
                    continue;
                };
                let since = before.get(&owner).copied().unwrap_or(runtime.mono());
                suspects.insert(owner, since);
                if runtime.mono() < since + grace {
                    continue;
                }
                runtime.mark(match grace {
                    FENCED_GRACE => "mqtt.fenced-broker-lost",
                    _ => "mqtt.broker-lost",
                });
                info!(
                    runtime,
                    "{}: broker {node} has restarted or is fenced, so the MQTT clients that were connected to it count as disconnected",
                    shard.partition().name()
                );
                let retained = self.serving.ends(&self.broker, node, incarnation);
                while owners().contains(&owner) && self.grace(node, incarnation).is_some() {
                    shard.event(Event::BrokerLost(node, incarnation, retained));
                    yield_now().await;
                }
            }
        }
    }
}

/// The first of `sessions`, up to about [`PAGE_BYTES`].
fn first_page(sessions: impl Iterator<Item = SessionInfo>) -> Vec<SessionInfo> {
    let mut len = 0;
    let page = sessions.take_while(|it| {
        let added = it.key.as_str().len() + it.subscriptions.len() + it.progress.len();
        let has_room = len < PAGE_BYTES;
        len += added;
        has_room
    });
    page.collect()
}

/// The bytes of the will or the subscriptions that `request` stores. Those of a connection's last
/// snapshot do not count, because nothing may delay its will.
fn added_len(key: &SessionKey, request: &SessionRequest) -> usize {
    match request {
        SessionRequest::Acquire(acquire) => acquire.will.as_ref().map_or(0, |it| it.message.len()),
        SessionRequest::Save(save) if save.end.is_none() => save
            .subscriptions
            .iter()
            .filter_map(|(filter, value)| {
                Some(key.as_str().len() + filter.len() + value.as_ref()?.len())
            })
            .sum(),
        _ => 0,
    }
}
