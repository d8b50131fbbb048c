//! Handles the requests of connections: to acquire a session, to save it, and to describe it.

use std::sync::Arc;

use bytes::Bytes;
use highwater_types::{
    AcquireSession, ConnectionEnd, SaveSession, SessionRequest, SessionResponse,
};

use super::SessionCoordinator;
use crate::machine::{Now, Token};
use crate::sessions::presence::DisconnectReason;
use crate::sessions::record::Key;
use crate::sessions::table::Session;
use crate::sessions::wills::{Waiter, Will};

/// The length of [`SessionCoordinator::ended`].
const ENDED_MAX: usize = 256;

impl SessionCoordinator {
    /// Responds while appends fail. Clients that store nothing can still connect, to a full disk
    /// for example.
    pub(super) fn without_writing(
        &self,
        client_id: &Arc<str>,
        request: &SessionRequest,
    ) -> SessionResponse {
        let is_unknown = !self.sessions.by_id.contains_key(client_id)
            && !self.wills.is_pending(client_id)
            && !self.writer.is_dirty(&Key::Session(Arc::clone(client_id)));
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
            presence_address,
        } = acquire;
        let was_stored = self
            .sessions
            .by_id
            .get(client_id)
            .is_some_and(|it| it.expiry_s > 0);
        match self.sessions.by_id.get(client_id) {
            Some(session) if session.owner == connection => return session.acquired(),
            _ if self.ended.contains(&connection) => return SessionResponse::Fenced,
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
            Some(session) if session.disconnected_ms.is_none() => {
                self.disconnect(now, client_id, DisconnectReason::BrokerLost)
            }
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
        if old.is_none() && expiry_s == 0 && will.is_none() && presence_address.is_none() {
            return SessionResponse::Acquired {
                epoch: 1,
                resumed: None,
            };
        }
        // This cancels a delayed will of the previous connection (3.1.3.2.2).
        let has_cancelled_will = self.wills.stored.contains_key(client_id);
        let will = will.map(|it| Will::new(&it, now.wall_ms));
        self.wills.set(client_id, will, &mut self.writer);
        let (is_resumed, epoch) = (old.is_some(), old.as_ref().map_or(0, |it| it.epoch));
        let (subscriptions, progress) = old
            .map(|it| (it.subscriptions, it.progress))
            .unwrap_or_default();
        let session = Session {
            owner: connection,
            user,
            presence_address: presence_address.and_then(|it| self.presence.admit(it)),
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
            .push(now, (client_id, &session), None, &mut self.writer);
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
        let owner = self.sessions.by_id.get(client_id).map(|it| it.owner);
        if save.end.is_some() && owner != Some(save.connection) {
            self.ended.truncate(ENDED_MAX - 1);
            self.ended.push_front(save.connection);
        }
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
        if let Some(end) = save.end {
            self.disconnect(now, client_id, DisconnectReason::of(end, save.close_reason));
        }
    }
}
