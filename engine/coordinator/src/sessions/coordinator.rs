//! The state machine for the sessions of one partition.

mod adoption;
mod requests;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use highwater_types::{BrokerId, ConnectionId, Knob, SessionInfo, SessionKey, SessionResponse};

use super::presence::{DisconnectReason, PresenceQueue};
use super::record::Key;
use super::subscriptions::Subscriptions;
use super::table::{Session, SessionTable, deadline_ms};
use super::wills::Wills;
use super::writer::{Effects, SessionWriter};
use super::{Call, Event, SessionLoader, UsageChange};
use crate::clock::CoordinatorClock;
use crate::machine::{Effect, Machine, Now, Signal};

/// One event changes at most this many sessions, which bounds its append and its time.
const SESSIONS_PER_EVENT: Knob<usize> = Knob::new("mqtt.coordinator.event.sessions", 1_000);
/// A tick ends no more sessions once it has this many records to write.
const KEYS_PER_TICK: Knob<usize> = Knob::new("mqtt.coordinator.tick.keys", 10_000);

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
    expired_count: u64,
}

impl Machine for SessionCoordinator {
    /// The memory for unpublished presence events, in bytes.
    type Config = highwater_runtime::MemoryAccount;
    type Event = Event;
    type Response = SessionResponse;
    type Call = Call;
    type Loader = SessionLoader;

    fn handle(&mut self, now: Now, event: Event, effects: &mut Effects) {
        let writer = &mut self.writer;
        match event {
            Event::Request {
                token,
                key,
                request,
                room,
                retained,
            } => match writer.retry_at_ms {
                Some(_) => {
                    effects.push(Effect::Respond(token, self.without_writing(&key, &request)))
                }
                None => self.request(now, (token, key), request, *room, retained),
            },
            Event::BrokerLost(node, incarnation, retained) => {
                let owned = self
                    .sessions
                    .connected
                    .get(&(node, incarnation))
                    .into_iter()
                    .flatten();
                for key in owned
                    .take(SESSIONS_PER_EVENT.get())
                    .cloned()
                    .collect::<Vec<_>>()
                {
                    if retained.is_late {
                        self.wills
                            .allow_superseding(&key, retained.served, &mut self.writer);
                    }
                    self.disconnect(now, &key, DisconnectReason::BrokerLost);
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
            Event::Signal(Signal::Unload) => {
                self.sessions.unload();
                return self.wills.unload();
            }
        }
        self.wills.prepare(effects);
        self.presence.prepare(effects);
        let value = |key: &Key| {
            key.value(
                &self.sessions.by_key,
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

    /// A broker's account never changes.
    fn configure(&mut self, _: Self::Config) {}
}

impl SessionCoordinator {
    /// Creates the coordinator after a replay. Send it a [`Signal::Tick`] to resume its wills.
    pub(super) fn new(
        sessions: BTreeMap<SessionKey, Session>,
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
        this.wills.resume(&mut this.writer);
        this.presence.resume(&mut this.writer);
        for (key, session) in sessions {
            this.sessions
                .insert(&key, session, this.wills.delay_s(&key));
        }
        let orphans = this
            .wills
            .stored
            .keys()
            .filter(|id| !this.sessions.by_key.contains_key(*id));
        for key in orphans.cloned().collect::<Vec<_>>() {
            this.wills.set_due(&key);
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

    /// The number of stored sessions that have expired since the last call.
    pub fn take_expired_count(&mut self) -> u64 {
        std::mem::take(&mut self.expired_count)
    }

    /// The number of connections that got no presence records since the last call.
    pub fn take_skipped_presence_count(&mut self) -> u64 {
        std::mem::take(&mut self.presence.skipped_count)
    }

    /// What the users have stored and freed since the last call. Loading stores all, and
    /// [`Signal::Unload`] frees all.
    pub fn take_usage_changes(&mut self) -> impl Iterator<Item = UsageChange> + use<> {
        self.sessions.usage.take().chain(self.wills.usage.take())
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

    /// The client sessions after `key`, in order. They may include changes that are not
    /// durable.
    pub fn sessions_after(&self, key: &str) -> impl Iterator<Item = SessionInfo> {
        let clients = self
            .after(key)
            .filter(|(id, _)| id.internal_name().is_none());
        clients.map(|(id, session)| self.describe(id, session))
    }

    /// Like [`SessionCoordinator::sessions_after`], with the internal sessions too.
    pub fn all_sessions_after(&self, key: &str) -> impl Iterator<Item = SessionInfo> {
        self.after(key)
            .map(|(id, session)| self.describe(id, session))
    }

    fn after(&self, key: &str) -> impl Iterator<Item = (&SessionKey, &Session)> {
        let range = (Bound::Excluded(key), Bound::Unbounded);
        self.sessions.by_key.range::<str, _>(range)
    }

    /// The names of the internal sessions that have had no
    /// connection for `idle_ms` at the monotonic time `mono_ms`.
    pub fn idle_internal_keys(&self, mono_ms: u64, idle_ms: u64) -> impl Iterator<Item = &str> {
        let time_ms = self.clock.time_ms(mono_ms);
        let sessions = self.sessions.by_key.iter();
        let internal = sessions.map_while(|(id, it)| Some((id.internal_name()?, it)));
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
        for (_, key) in due
            .take(SESSIONS_PER_EVENT.get())
            .cloned()
            .collect::<Vec<_>>()
        {
            self.advance(now, &key);
            if self.writer.dirty_count() >= KEYS_PER_TICK.get() {
                break;
            }
        }
        if !self.sessions.timers.is_empty() && time_ms >= self.clock.next_checkpoint_ms() {
            self.clock.checkpoint_ms = time_ms;
            self.writer.mark_dirty(Key::Clock);
        }
    }

    fn describe(&self, key: &SessionKey, session: &Session) -> SessionInfo {
        SessionInfo {
            key: key.clone(),
            owner: session.owner,
            epoch: session.epoch,
            disconnected_ms: session.disconnected_ms,
            expiry_s: session.expiry_s,
            has_will: self.wills.stored.contains_key(key),
            subscriptions: session.subscriptions.encode(),
            progress: session.progress.clone(),
        }
    }

    /// Starts the will delay and the expiry interval of a connected session.
    fn disconnect(&mut self, now: Now, key: &SessionKey, reason: DisconnectReason) {
        let mut session = self.sessions.remove(key).expect("the session is connected");
        self.presence
            .push(now, (key, &session), Some(reason), &mut self.writer);
        session.presence_address = None;
        session.disconnected_ms = Some(now.wall_ms.max(0));
        session.timer = Some((self.clock.time_ms(now.mono_ms), 0));
        self.store(key, session);
        self.advance(now, key);
    }

    /// Makes the will due, or ends the session, if the time has come.
    fn advance(&mut self, now: Now, key: &SessionKey) {
        let timer = self
            .sessions
            .by_key
            .get(key)
            .and_then(|it| Some((it.timer?, it.expiry_s)));
        let time_ms = self.clock.time_ms(now.mono_ms);
        let Some(((since_ms, _), expiry_s)) = timer.filter(|((_, at_ms), _)| *at_ms <= time_ms)
        else {
            return;
        };
        if deadline_ms(since_ms, expiry_s) <= time_ms {
            self.expired_count += u64::from(expiry_s > 0 && key.internal_name().is_none());
            return self.end(key);
        }
        self.wills.set_due(key);
        let session = self.sessions.remove(key).expect("it has a timer");
        self.sessions.insert(key, session, None);
    }

    /// Deletes the session, if it exists. Its will is due then (3.1.2.5).
    fn end(&mut self, key: &SessionKey) {
        let Some(session) = self.sessions.remove(key) else {
            return;
        };
        self.wills.set_due(key);
        self.writer.mark_dirty(Key::Session(key.clone()));
        self.delete_subscriptions(key, session.subscriptions);
    }

    pub(super) fn delete_subscriptions(&mut self, key: &SessionKey, all: Subscriptions) {
        for filter in all.into_filters() {
            self.writer
                .mark_dirty(Key::Subscription(key.clone(), filter));
        }
    }

    fn store(&mut self, key: &SessionKey, session: Session) {
        self.sessions.insert(key, session, self.wills.delay_s(key));
        self.writer.mark_dirty(Key::Session(key.clone()));
    }
}
