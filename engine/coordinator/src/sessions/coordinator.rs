//! The state machine for the sessions of one partition.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use highwater_types::{
    AcquireSession, BrokerId, ConnectionEnd, SaveSession, SessionInfo, SessionRequest,
    SessionResponse,
};

use super::record::Key;
use super::subscriptions::Subscriptions;
use super::table::{Session, SessionTable, deadline_ms};
use super::wills::{Waiter, Wills};
use super::writer::{Effects, SessionWriter};
use super::{Call, Event, INTERNAL_KEY_PREFIX, SessionLoader};
use crate::clock::CoordinatorClock;
use crate::machine::{Effect, Machine, Now, Signal, Token};

/// One event changes at most this many sessions, which bounds its append and its time.
const SESSIONS_PER_EVENT: usize = 1_000;
/// A tick ends no more sessions once it has this many records to write.
const KEYS_PER_TICK: usize = 10_000;

/// The coordinator of the sessions in one partition of `__mqtt_sessions`.
#[derive(Debug, Default)]
pub struct SessionCoordinator {
    sessions: SessionTable,
    wills: Wills,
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
            Event::BrokerLost(node, incarnation) => {
                let owned = self
                    .sessions
                    .connected
                    .get(&(node, incarnation))
                    .into_iter()
                    .flatten();
                for client_id in owned.take(SESSIONS_PER_EVENT).cloned().collect::<Vec<_>>() {
                    self.disconnect(now, &client_id);
                }
            }
            Event::WillsPrepared(prepared) => self.wills.prepared(now.mono_ms, prepared, writer),
            Event::WillsPublished(target) => self.wills.published(target, writer),
            Event::WillsFenced(target) => self.wills.fenced(target, writer),
            Event::Signal(Signal::Durable(id)) => writer.durable(id, effects),
            Event::Signal(Signal::AppendFailed(id, _)) => writer.failed(now.mono_ms, id, effects),
            Event::Signal(Signal::Tick | Signal::Reachable) => self.tick(now),
            Event::Signal(Signal::Unload) => return,
        }
        self.wills.prepare(effects);
        let value = |key: &Key| key.value(&self.sessions.by_id, &self.wills, &self.clock);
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
        clock: CoordinatorClock,
    ) -> Self {
        let mut this = Self {
            wills,
            clock,
            ..Self::default()
        };
        this.wills.resume_rounds(&mut this.writer);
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

    /// Responds while appends fail. Clients that store nothing can still connect, to a full disk
    /// for example.
    fn without_writing(&self, client_id: &Arc<str>, request: &SessionRequest) -> SessionResponse {
        let is_unknown = !self.sessions.by_id.contains_key(client_id)
            && !self.wills.is_pending(client_id)
            && !self.writer.is_dirty(&Key::Session(Arc::clone(client_id)));
        match request {
            SessionRequest::Acquire(AcquireSession {
                expiry_s: 0,
                will: None,
                ..
            }) if is_unknown => SessionResponse::Acquired {
                epoch: 1,
                resumed: None,
            },
            _ => SessionResponse::Unavailable,
        }
    }

    fn request(
        &mut self,
        now: Now,
        (token, client_id): (Token, Arc<str>),
        request: SessionRequest,
        has_room: bool,
    ) {
        // One copy of the client id serves all indexes.
        let known = self.sessions.by_id.get_key_value(&client_id);
        let client_id = known.map_or(client_id, |(id, _)| Arc::clone(id));
        self.advance(now, &client_id);
        let (response, waiter) = match request {
            SessionRequest::Acquire(acquire) => (
                self.acquire(now, &client_id, acquire, has_room),
                Waiter::Acquire,
            ),
            SessionRequest::Save(save) => (self.save(now, &client_id, save), Waiter::Save),
            SessionRequest::Describe => {
                let session = self.sessions.by_id.get(&client_id);
                let described = session.map(|it| Box::new(self.describe(&client_id, it)));
                return self
                    .writer
                    .respond(token, SessionResponse::Described(described));
            }
            SessionRequest::User => {
                let user = self.sessions.by_id.get(&client_id).map(|it| &it.user);
                return (self.writer).respond(token, SessionResponse::User(user.cloned()));
            }
        };
        match response {
            SessionResponse::WillPending => {
                self.wills.wait(now.mono_ms, (token, client_id, waiter))
            }
            response => self.writer.respond(token, response),
        }
    }

    fn acquire(
        &mut self,
        now: Now,
        client_id: &Arc<str>,
        acquire: AcquireSession,
        has_room: bool,
    ) -> SessionResponse {
        let AcquireSession {
            connection,
            user,
            previous,
            clean_start,
            expiry_s,
            will,
        } = acquire;
        let was_stored = self
            .sessions
            .by_id
            .get(client_id)
            .is_some_and(|it| it.expiry_s > 0);
        match self.sessions.by_id.get(client_id) {
            Some(session) if session.owner == connection => return session.acquired(),
            Some(session) if !user.may_take_over(&session.user) => {
                return SessionResponse::OtherUser;
            }
            Some(session) if Some(session.owner) != previous => {
                return SessionResponse::OwnedBy(session.owner);
            }
            _ if expiry_s > 0 && !was_stored && !has_room => {
                return SessionResponse::TooManySessions;
            }
            // The owner's broker did not report the end of its connection.
            Some(session) if session.disconnected_ms.is_none() => self.disconnect(now, client_id),
            _ => {}
        }
        if clean_start {
            self.end(client_id);
        }
        // Otherwise a retained "offline" could overwrite the new connection's "online".
        if self.wills.is_pending(client_id) {
            return SessionResponse::WillPending;
        }
        let old = self.sessions.remove(client_id);
        if old.is_none() && expiry_s == 0 && will.is_none() {
            return SessionResponse::Acquired {
                epoch: 1,
                resumed: None,
            };
        }
        // This cancels a delayed will of the previous connection (3.1.3.2.2).
        let has_cancelled_will = self.wills.stored.contains_key(client_id);
        self.wills.set(client_id, will, &mut self.writer);
        let (is_resumed, epoch) = (old.is_some(), old.as_ref().map_or(0, |it| it.epoch));
        let (subscriptions, progress) = old
            .map(|it| (it.subscriptions, it.progress))
            .unwrap_or_default();
        let session = Session {
            owner: connection,
            user,
            epoch: epoch.saturating_add(1),
            snapshot: 0,
            expiry_s,
            is_resumed,
            has_cancelled_will,
            disconnected_ms: None,
            subscriptions,
            progress,
            timer: None,
        };
        let response = session.acquired();
        self.store(client_id, session);
        response
    }

    fn save(&mut self, now: Now, client_id: &Arc<str>, save: SaveSession) -> SessionResponse {
        let owned = self
            .sessions
            .by_id
            .get(client_id)
            .filter(|it| it.owner == save.connection);
        let is_saved = match owned {
            Some(session) if save.number <= session.snapshot => true,
            Some(session) if session.disconnected_ms.is_none() => {
                self.apply(now, client_id, &save);
                true
            }
            Some(_) => false,
            // The first attempt of this request may have ended the session.
            None => {
                save.end.is_some()
                    && save.expiry_s == 0
                    && !self.sessions.by_id.contains_key(client_id)
            }
        };
        match is_saved {
            true if save.end.is_some() && self.wills.is_pending(client_id) => {
                SessionResponse::WillPending
            }
            true => SessionResponse::Saved,
            false => SessionResponse::Fenced,
        }
    }

    fn apply(&mut self, now: Now, client_id: &Arc<str>, save: &SaveSession) {
        let mut session = self
            .sessions
            .remove(client_id)
            .expect("the caller has checked");
        (session.snapshot, session.expiry_s) = (save.number, save.expiry_s);
        // The copies do not keep the buffer of a whole peer connection alive.
        if let Some(progress) = &save.progress {
            session.progress = Bytes::copy_from_slice(progress);
        }
        for (filter, value) in &save.subscriptions {
            let filter = filter.as_str().into();
            if session.subscriptions.set(&filter, value.as_deref()) {
                self.writer
                    .mark_dirty(Key::Subscription(Arc::clone(client_id), filter));
            }
        }
        let discards_will = match save.end {
            Some(ConnectionEnd::WithoutWill) => true,
            Some(ConnectionEnd::Rejected) => !session.has_cancelled_will,
            Some(ConnectionEnd::WithWill) | None => false,
        };
        self.store(client_id, session);
        if discards_will {
            self.wills.set(client_id, None, &mut self.writer);
        }
        if save.end.is_some() {
            self.disconnect(now, client_id);
        }
    }

    /// Starts the will delay and the expiry interval of a connected session.
    fn disconnect(&mut self, now: Now, client_id: &Arc<str>) {
        let mut session = self
            .sessions
            .remove(client_id)
            .expect("the session is connected");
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
