//! The state machine for the sessions of one partition.

mod requests;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use highwater_types::{BrokerId, ConnectionId, SessionInfo, SessionResponse};

use super::presence::{DisconnectReason, PresenceQueue};
use super::record::Key;
use super::subscriptions::Subscriptions;
use super::table::{Session, SessionTable, deadline_ms};
use super::wills::Wills;
use super::writer::{Effects, SessionWriter};
use super::{Call, Event, INTERNAL_KEY_PREFIX, SessionLoader};
use crate::clock::CoordinatorClock;
use crate::machine::{Effect, Machine, Now, Signal};

/// One event changes at most this many sessions, which bounds its append and its time.
const SESSIONS_PER_EVENT: usize = 1_000;
/// A tick ends no more sessions once it has this many records to write.
const KEYS_PER_TICK: usize = 10_000;

/// The coordinator of the sessions in one partition of `__mqtt_sessions`.
#[derive(Debug, Default)]
pub struct SessionCoordinator {
    sessions: SessionTable,
    wills: Wills,
    presence: PresenceQueue,
    /// The last connections that have ended and own no session. A delayed request of theirs would
    /// create a session that stays connected.
    ended: VecDeque<ConnectionId>,
    writer: SessionWriter,
    clock: CoordinatorClock,
}

impl Machine for SessionCoordinator {
    type Config = ();
    type Event = Event;
    type Response = SessionResponse;
    type Call = Call;
    type Loader = SessionLoader;

    fn handle(&mut self, now: Now, event: Event, effects: &mut Effects) {
        let writer = &mut self.writer;
        match event {
            Event::Request {
                token,
                client_id,
                request,
                has_room,
            } => match writer.retry_at_ms {
                Some(_) => effects.push(Effect::Respond(
                    token,
                    self.without_writing(&client_id, &request),
                )),
                None => self.request(now, (token, client_id), request, has_room),
            },
            Event::BrokerLost(node, incarnation, live_ms) => {
                let owned = self
                    .sessions
                    .connected
                    .get(&(node, incarnation))
                    .into_iter()
                    .flatten();
                for client_id in owned.take(SESSIONS_PER_EVENT).cloned().collect::<Vec<_>>() {
                    if let Some(live_ms) = live_ms {
                        self.wills
                            .allow_superseding(&client_id, live_ms, &mut self.writer);
                    }
                    self.disconnect(now, &client_id, DisconnectReason::BrokerLost);
                }
            }
            Event::WillsPrepared(prepared) => self.wills.prepared(now.mono_ms, prepared, writer),
            Event::WillsPublished(target) => self.wills.published(target, writer),
            Event::WillsFenced(target) => self.wills.fenced(target, writer),
            Event::PresencePrepared(target, batch) => {
                self.presence.prepared((target, batch), writer)
            }
            Event::PresencePublished => self.presence.published(writer),
            Event::Signal(Signal::Durable(id)) => writer.durable(id, effects),
            Event::Signal(Signal::AppendFailed(id, _)) => writer.failed(now.mono_ms, id, effects),
            Event::Signal(Signal::Tick | Signal::Reachable) => self.tick(now),
            Event::Signal(Signal::Unload) => return,
        }
        self.wills.prepare(effects);
        self.presence.prepare(effects);
        let value = |key: &Key| {
            key.value(
                &self.sessions.by_id,
                &self.wills,
                &self.presence,
                &self.clock,
            )
        };
        self.writer.flush(now.mono_ms, value, effects);
        self.sessions.check();
    }

    fn next_deadline(&self) -> Option<u64> {
        let timer = self.sessions.timers.first().map(|(at_ms, _)| *at_ms);
        let timer = timer.map(|at_ms| {
            self.clock
                .mono_ms(at_ms.min(self.clock.next_checkpoint_ms()))
        });
        [timer, self.wills.next_deadline(), self.writer.retry_at_ms]
            .into_iter()
            .flatten()
            .min()
    }

    fn configure(&mut self, (): ()) {}
}

impl SessionCoordinator {
    /// Creates the coordinator after a replay. Send it a [`Signal::Tick`] to resume its wills.
    pub(super) fn new(
        sessions: BTreeMap<Arc<str>, Session>,
        wills: Wills,
        presence: PresenceQueue,
        clock: CoordinatorClock,
    ) -> Self {
        let mut this = Self {
            wills,
            presence,
            clock,
            ..Self::default()
        };
        this.wills.resume_rounds(&mut this.writer);
        this.presence.publish_round(&mut this.writer);
        for (client_id, session) in sessions {
            this.sessions
                .insert(&client_id, session, this.wills.delay_s(&client_id));
        }
        let orphans = this
            .wills
            .stored
            .keys()
            .filter(|id| !this.sessions.by_id.contains_key(*id));
        for client_id in orphans.cloned().collect::<Vec<_>>() {
            this.wills.set_due(&client_id);
        }
        this
    }

    /// The number of client sessions that outlive their connection.
    #[must_use]
    pub fn stored_count(&self) -> usize {
        self.sessions.stored_count
    }

    /// The number of client sessions without a connection.
    #[must_use]
    pub fn offline_count(&self) -> usize {
        self.sessions.offline_count
    }

    /// The number of presence events that wait for a round.
    #[must_use]
    pub fn queued_presence_count(&self) -> usize {
        self.presence.events.len()
    }

    /// The number of connections that got no presence records since the last call.
    pub fn take_skipped_presence_count(&mut self) -> u64 {
        std::mem::take(&mut self.presence.skipped_count)
    }

    /// An upper bound for the wills that are due at the monotonic time `mono_ms` and not committed.
    #[must_use]
    pub fn due_will_count(&self, mono_ms: u64) -> usize {
        let (timers, time_ms) = (self.sessions.timers.iter(), self.clock.time_ms(mono_ms));
        self.wills.pending.len() + timers.take_while(|(at_ms, _)| *at_ms <= time_ms).count()
    }

    /// The brokers, with their incarnation ids, that have connections with a session here.
    pub fn owners(&self) -> impl Iterator<Item = (BrokerId, u64)> {
        self.sessions.connected.keys().copied()
    }

    /// The client sessions after `client_id`, in order. They may include changes that are not
    /// durable.
    pub fn sessions_after(&self, client_id: &str) -> impl Iterator<Item = SessionInfo> {
        let after = self
            .sessions
            .by_id
            .range::<str, _>((Bound::Excluded(client_id), Bound::Unbounded));
        let clients = after.filter(|(id, _)| !id.starts_with(INTERNAL_KEY_PREFIX));
        clients.map(|(id, session)| self.describe(id, session))
    }

    /// The keys, without [`INTERNAL_KEY_PREFIX`], of the internal sessions that have had no
    /// connection for `idle_ms` at the monotonic time `mono_ms`.
    pub fn idle_internal_keys(&self, mono_ms: u64, idle_ms: u64) -> impl Iterator<Item = &str> {
        let time_ms = self.clock.time_ms(mono_ms);
        let sessions = self.sessions.by_id.iter();
        let internal =
            sessions.map_while(|(id, it)| Some((id.strip_prefix(INTERNAL_KEY_PREFIX)?, it)));
        let idle = internal.filter(move |(_, it)| {
            it.timer
                .is_some_and(|(since_ms, _)| since_ms + idle_ms <= time_ms)
        });
        idle.map(|(key, _)| key)
    }

    fn tick(&mut self, now: Now) {
        self.wills.tick(now.mono_ms, &mut self.writer);
        let time_ms = self.clock.time_ms(now.mono_ms);
        let timers = self.sessions.timers.iter();
        let due = timers.take_while(|(at_ms, _)| *at_ms <= time_ms);
        for (_, client_id) in due.take(SESSIONS_PER_EVENT).cloned().collect::<Vec<_>>() {
            self.advance(now, &client_id);
            if self.writer.dirty_count() >= KEYS_PER_TICK {
                break;
            }
        }
        if !self.sessions.timers.is_empty() && time_ms >= self.clock.next_checkpoint_ms() {
            self.clock.checkpoint_ms = time_ms;
            self.writer.mark_dirty(Key::Clock);
        }
    }

    fn describe(&self, client_id: &str, session: &Session) -> SessionInfo {
        SessionInfo {
            client_id: client_id.to_owned(),
            owner: session.owner,
            user: session.user.clone(),
            epoch: session.epoch,
            disconnected_ms: session.disconnected_ms,
            expiry_s: session.expiry_s,
            has_will: self.wills.stored.contains_key(client_id),
            subscriptions: session.subscriptions.encode(),
            progress: session.progress.clone(),
        }
    }

    /// Starts the will delay and the expiry interval of a connected session.
    fn disconnect(&mut self, now: Now, client_id: &Arc<str>, reason: DisconnectReason) {
        let mut session = self
            .sessions
            .remove(client_id)
            .expect("the session is connected");
        self.presence
            .push(now, (client_id, &session), Some(reason), &mut self.writer);
        session.presence_address = None;
        session.disconnected_ms = Some(now.wall_ms.max(0));
        session.timer = Some((self.clock.time_ms(now.mono_ms), 0));
        self.store(client_id, session);
        self.advance(now, client_id);
    }

    /// Makes the will due, or ends the session, if the time has come.
    fn advance(&mut self, now: Now, client_id: &Arc<str>) {
        let timer = self
            .sessions
            .by_id
            .get(client_id)
            .and_then(|it| Some((it.timer?, it.expiry_s)));
        let time_ms = self.clock.time_ms(now.mono_ms);
        let Some(((since_ms, _), expiry_s)) = timer.filter(|((_, at_ms), _)| *at_ms <= time_ms)
        else {
            return;
        };
        if deadline_ms(since_ms, expiry_s) <= time_ms {
            return self.end(client_id);
        }
        self.wills.set_due(client_id);
        let session = self.sessions.remove(client_id).expect("it has a timer");
        self.sessions.insert(client_id, session, None);
    }

    /// Deletes the session, if it exists. Its will is due then (3.1.2.5).
    fn end(&mut self, client_id: &Arc<str>) {
        let Some(session) = self.sessions.remove(client_id) else {
            return;
        };
        self.wills.set_due(client_id);
        self.writer.mark_dirty(Key::Session(Arc::clone(client_id)));
        self.delete_subscriptions(client_id, session.subscriptions);
    }

    pub(super) fn delete_subscriptions(&mut self, client_id: &Arc<str>, all: Subscriptions) {
        for filter in all.into_filters() {
            self.writer
                .mark_dirty(Key::Subscription(Arc::clone(client_id), filter));
        }
    }

    fn store(&mut self, client_id: &Arc<str>, session: Session) {
        self.sessions
            .insert(client_id, session, self.wills.delay_s(client_id));
        self.writer.mark_dirty(Key::Session(Arc::clone(client_id)));
    }
}
