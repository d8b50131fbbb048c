//! Handles the requests of connections: to acquire a session, to save it, and to describe it.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use highwater_types::{
    AcquireSession, ConnectionEnd, ConnectionId, Knob, LimitExceeded, OnlineClient, SaveSession,
    SessionKey, SessionRequest, SessionResponse,
};

use super::SessionCoordinator;
use crate::machine::{Now, Token};
use crate::sessions::presence::{DisconnectReason, weight};
use crate::sessions::record::Key;
use crate::sessions::table::Session;
use crate::sessions::usage::{Room, acquire_bytes, session_bytes, subscription_bytes};
use crate::sessions::wills::{RetainedEnds, Waiter, Will};

/// The length of [`SessionCoordinator::ended`].
const ENDED_MAX: usize = 256;
/// A page of online clients ends after the sessions with this [`weight`], connected or not.
const PAGE_BYTES: Knob<usize> = Knob::new("mqtt.coordinator.page.bytes", 128 << 10);

impl SessionCoordinator {
    /// Responds while appends fail. Clients that store nothing can still connect, to a full disk
    /// for example.
    pub(super) fn without_writing(
        &self,
        key: &SessionKey,
        request: &SessionRequest,
    ) -> SessionResponse {
        let is_unknown = !self.sessions.by_key.contains_key(key)
            && !self.wills.is_pending(key)
            && !self.wills.grace.contains(key)
            && !self.writer.is_dirty(&Key::Will(key.clone()))
            && !self.writer.is_dirty(&Key::Session(key.clone()));
        match request {
            SessionRequest::Acquire(AcquireSession {
                expiry_s: 0,
                will: None,
                presence_address: None,
                ..
            }) if is_unknown => SessionResponse::Acquired {
                epoch: 1,
                resumed: None,
            },
            _ => SessionResponse::Unavailable,
        }
    }

    pub(super) fn request(
        &mut self,
        now: Now,
        (token, key): (Token, SessionKey),
        request: SessionRequest,
        room: Room,
        retained: RetainedEnds,
    ) {
        // One copy of the session key serves all indexes.
        let known = self.sessions.by_key.get_key_value(&key);
        let key = known.map_or(key, |(id, _)| id.clone());
        self.advance(now, &key);
        let (response, waiter) = match request {
            SessionRequest::Acquire(acquire) => {
                let wants_presence = acquire.presence_address.is_some();
                let response = match self.acquire(now, &key, acquire, room, retained) {
                    SessionResponse::Acquired { epoch, resumed }
                        if wants_presence
                            && self.sessions.by_key[&key].presence_address.is_none() =>
                    {
                        SessionResponse::AcquiredWithoutPresence { epoch, resumed }
                    }
                    response => response,
                };
                (response, Waiter::Acquire)
            }
            SessionRequest::StartPresence {
                connection,
                address,
            } => {
                let response = self.start_presence(now, &key, connection, address);
                return self.writer.respond(token, response);
            }
            SessionRequest::ReplaceWillCredential {
                connection,
                credential,
            } => {
                let session = self.sessions.by_key.get(&key);
                if !session.is_some_and(|it| it.owner == connection && it.disconnected_ms.is_none())
                {
                    return self.writer.respond(token, SessionResponse::Fenced);
                }
                self.wills
                    .replace_credential(&key, &credential, &mut self.writer);
                return self.writer.respond(token, SessionResponse::Saved);
            }
            SessionRequest::ListOnline { prefix, .. } => {
                // A deposed coordinator could list a client whose disconnect record precedes the
                // subscription. It cannot commit this write, and so does not respond.
                self.writer.mark_dirty(Key::Clock);
                let page = self.list_online(&key, &prefix);
                return self.writer.respond(token, page);
            }
            SessionRequest::Save(save) => {
                (self.save(now, &key, save, room, retained), Waiter::Save)
            }
            SessionRequest::Adopt { connection } => {
                let response = self.adopt(now, &key, connection);
                return self.writer.respond(token, response);
            }
            SessionRequest::Describe => {
                let session = self.sessions.by_key.get(&key);
                let described = session.map(|it| Box::new(self.describe(&key, it)));
                return self
                    .writer
                    .respond(token, SessionResponse::Described(described));
            }
            SessionRequest::Find => {
                let found = self.find(key.client_id());
                return self.writer.respond(token, found);
            }
        };
        match response {
            SessionResponse::WillPending => self.wills.wait(now.mono_ms, (token, key, waiter)),
            response => self.writer.respond(token, response),
        }
    }

    fn start_presence(
        &mut self,
        now: Now,
        key: &SessionKey,
        connection: ConnectionId,
        address: String,
    ) -> SessionResponse {
        let session = self.sessions.by_key.get_mut(key);
        let is_open = |it: &&mut Session| it.owner == connection && it.disconnected_ms.is_none();
        let Some(session) = session.filter(is_open) else {
            return SessionResponse::Fenced;
        };
        if session.presence_address.is_none() {
            if !self.presence.admit(key, &mut self.writer) {
                return SessionResponse::Unavailable;
            }
            // No index of the table depends on this field.
            session.presence_address = Some(address.into());
            self.presence
                .push(now, (key, &*session), None, &mut self.writer);
            self.writer.mark_dirty(Key::Session(key.clone()));
        }
        SessionResponse::Saved
    }

    fn list_online(&self, first: &SessionKey, prefix: &str) -> SessionResponse {
        let from = (
            Bound::Included(first.as_str().max(prefix)),
            Bound::Unbounded,
        );
        let sessions = self.sessions.by_key.range::<str, _>(from);
        let mut sessions = sessions.take_while(|(key, _)| key.as_str().starts_with(prefix));
        let mut clients = Vec::new();
        let mut len = 0;
        while len < PAGE_BYTES.get()
            && let Some((key, session)) = sessions.next()
        {
            len += weight(key);
            clients.extend(
                session
                    .presence_address
                    .as_deref()
                    .map(|address| OnlineClient {
                        key: key.clone(),
                        address: address.to_owned(),
                        broker: session.owner.node,
                    }),
            );
        }
        let next = sessions.next().map(|(key, _)| key.clone());
        SessionResponse::Online { clients, next }
    }

    fn find(&self, client_id: &str) -> SessionResponse {
        let from = (Bound::Included(client_id), Bound::Unbounded);
        let mut all = self
            .sessions
            .by_key
            .range::<str, _>(from)
            .take_while(|(key, _)| key.client_id() == client_id);
        match (all.next(), all.next()) {
            (Some(_), Some(_)) => SessionResponse::Ambiguous,
            (only, _) => {
                SessionResponse::Described(only.map(|(key, it)| Box::new(self.describe(key, it))))
            }
        }
    }

    fn reject(&mut self, response: SessionResponse, exceeded: LimitExceeded) -> SessionResponse {
        self.writer.report(exceeded);
        response
    }

    /// The response to `acquire` if it must change nothing.
    fn check_acquire(
        &mut self,
        key: &SessionKey,
        acquire: &AcquireSession,
        room: Room,
    ) -> Option<SessionResponse> {
        let old = self.sessions.by_key.get(key);
        match old {
            Some(old) if old.owner == acquire.connection => return Some(old.acquired()),
            _ if self.ended.contains(&acquire.connection) => return Some(SessionResponse::Fenced),
            Some(old) if Some(old.owner) != acquire.previous => {
                return Some(SessionResponse::OwnedBy(old.owner));
            }
            _ => {}
        }
        let is_new = old.is_none_or(|it| it.expiry_s == 0);
        if is_new && acquire.expiry_s > 0 {
            if let Err(exceeded) = room.session {
                return Some(self.reject(SessionResponse::TooManySessions, exceeded));
            }
            // The connection retries, so it waits for compaction.
            if !room.has_disk_space {
                return Some(SessionResponse::Unavailable);
            }
        }
        let before = old.map_or(0, |it| session_bytes(key, it.expiry_s)) + self.wills.bytes(key);
        let no_room = room
            .check_bytes(is_new, before, acquire_bytes(key, acquire))
            .err()?;
        Some(self.reject(SessionResponse::TooManyBytes, no_room))
    }

    fn acquire(
        &mut self,
        now: Now,
        key: &SessionKey,
        acquire: AcquireSession,
        room: Room,
        retained: RetainedEnds,
    ) -> SessionResponse {
        if let Some(response) = self.check_acquire(key, &acquire, room) {
            return response;
        }
        let AcquireSession {
            connection,
            clean_start,
            expiry_s,
            will,
            presence_address,
            ..
        } = acquire;
        // The owner's broker did not report the end of its connection.
        if self
            .sessions
            .by_key
            .get(key)
            .is_some_and(|it| it.disconnected_ms.is_none())
        {
            self.disconnect(now, key, DisconnectReason::BrokerLost);
        }
        if clean_start {
            self.end(key);
        }
        // Otherwise a retained "offline" could overwrite the new connection's "online".
        if self.wills.is_pending(key) {
            return SessionResponse::WillPending;
        }
        let is_stored = expiry_s > 0 || will.is_some() || presence_address.is_some();
        // This cancels a will that is delayed (3.1.3.2.2) or in its grace period.
        let has_cancelled_will = self.wills.stored.contains_key(key);
        let will = will.map(|it| Will::new(&it, retained.current));
        self.wills.set(key, will, &mut self.writer);
        let old = self.sessions.remove(key);
        if old.is_none() && !is_stored {
            return SessionResponse::Acquired {
                epoch: 1,
                resumed: None,
            };
        }

        let (is_resumed, epoch) = (old.is_some(), old.as_ref().map_or(0, |it| it.epoch));
        let (subscriptions, progress) = old
            .map(|it| (it.subscriptions, it.progress))
            .unwrap_or_default();
        let session = Session {
            owner: connection,
            presence_address: presence_address
                .filter(|_| self.presence.admit(key, &mut self.writer))
                .map(Arc::from),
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
        self.presence
            .push(now, (key, &session), None, &mut self.writer);
        let response = session.acquired();
        self.store(key, session);
        response
    }

    fn save(
        &mut self,
        now: Now,
        key: &SessionKey,
        save: SaveSession,
        room: Room,
        retained: RetainedEnds,
    ) -> SessionResponse {
        let owned = self
            .sessions
            .by_key
            .get(key)
            .filter(|it| it.owner == save.connection);
        let is_saved = match owned {
            Some(session) if save.number <= session.snapshot => true,
            Some(session) if session.disconnected_ms.is_none() => {
                if let Err(no_room) = check_growth(key, session, &save, room) {
                    return self.reject(SessionResponse::TooManyBytes, no_room);
                }
                self.apply(now, key, &save, retained);
                true
            }
            Some(_) => false,
            // The first attempt of this request may have ended the session.
            None => {
                save.end.is_some() && save.expiry_s == 0 && !self.sessions.by_key.contains_key(key)
            }
        };
        let owner = self.sessions.by_key.get(key).map(|it| it.owner);
        if save.end.is_some() && owner != Some(save.connection) {
            self.ended.truncate(ENDED_MAX - 1);
            self.ended.push_front(save.connection);
        }
        match is_saved {
            true if save.end.is_some() && self.wills.is_pending(key) => {
                SessionResponse::WillPending
            }
            true => SessionResponse::Saved,
            false => SessionResponse::Fenced,
        }
    }

    fn apply(&mut self, now: Now, key: &SessionKey, save: &SaveSession, retained: RetainedEnds) {
        let mut session = self.sessions.remove(key).expect("the caller has checked");
        (session.snapshot, session.expiry_s) = (save.number, save.expiry_s);
        // The copies do not keep the buffer of a whole peer connection alive.
        if let Some(progress) = &save.progress {
            session.progress = Bytes::copy_from_slice(progress);
        }
        for (filter, value) in &save.subscriptions {
            let filter = filter.as_str().into();
            if session.subscriptions.set(key, &filter, value.as_deref()) {
                self.writer
                    .mark_dirty(Key::Subscription(key.clone(), filter));
            }
        }
        let discards_will = match save.end {
            Some(ConnectionEnd::WithoutWill) => true,
            Some(ConnectionEnd::Rejected) => !session.has_cancelled_will,
            Some(ConnectionEnd::WithWill | ConnectionEnd::Moved { .. }) | None => false,
        };
        self.store(key, session);
        if discards_will {
            self.wills.set(key, None, &mut self.writer);
        }
        let mut is_late = save.end.is_some() && retained.is_late;
        if let Some(ConnectionEnd::Moved {
            grace_s: grace_s @ 1..,
        }) = save.end
        {
            self.wills.start_grace(now, key, grace_s, &mut self.writer);
            is_late = true;
        }
        if is_late {
            (self.wills).allow_superseding(key, retained.served, &mut self.writer);
        }
        if let Some(end) = save.end {
            self.disconnect(now, key, DisconnectReason::of(end, save.close_reason));
        }
    }
}

/// Decides whether `session` may become as large as `save` makes it.
fn check_growth(
    key: &SessionKey,
    session: &Session,
    save: &SaveSession,
    room: Room,
) -> Result<(), LimitExceeded> {
    let (mut before, mut has_new_filter) = (session.progress.len(), false);
    let mut after = save.progress.as_ref().map_or(before, Bytes::len);
    for (filter, value) in &save.subscriptions {
        let old = session.subscriptions.get(filter);
        has_new_filter |= old.is_none() && value.is_some();
        before += subscription_bytes(key, filter, old);
        after += subscription_bytes(key, filter, value.as_deref());
    }
    room.check_bytes(has_new_filter, before, after)
}
