//! Gives a client that has begun to log in the session that it had without a login.

use highwater_types::{ConnectionId, Principal, SessionKey, SessionResponse};

use super::SessionCoordinator;
use crate::machine::Now;
use crate::sessions::record::Key;

impl SessionCoordinator {
    /// Handles [`highwater_types::SessionRequest::Adopt`]. Both sessions change in one batch.
    pub(super) fn adopt(
        &mut self,
        now: Now,
        key: &SessionKey,
        connection: ConnectionId,
    ) -> SessionResponse {
        let anonymous = SessionKey::new(key.client_id().into(), Principal::ANONYMOUS);
        self.advance(now, &anonymous);
        let own = self.sessions.by_key.get(key);
        let Some(own) = own.filter(|own| own.owner == connection) else {
            return SessionResponse::Fenced;
        };
        let old = self.sessions.by_key.get(&anonymous);
        let is_offline = old.is_some_and(|old| old.disconnected_ms.is_some());
        if !is_offline || own.disconnected_ms.is_some() || !own.subscriptions.is_empty() {
            return own.acquired();
        }
        if self.wills.is_pending(&anonymous) {
            return SessionResponse::Unavailable;
        }
        // As in any resume, a will that still waits is cancelled.
        self.wills.set(&anonymous, None, &mut self.writer);
        let old = self.sessions.remove(&anonymous).expect("it is offline");
        let mut session = self.sessions.remove(key).expect("it is owned");
        for (filter, value) in old.subscriptions.iter() {
            session.subscriptions.set(key, filter, Some(value));
            self.writer
                .mark_dirty(Key::Subscription(key.clone(), filter.clone()));
        }
        session.progress = old.progress;
        // Its shared subscriptions ignore a member with an earlier epoch.
        session.epoch = session.epoch.max(old.epoch.saturating_add(1));
        session.is_resumed = true;
        self.writer.mark_dirty(Key::Session(anonymous.clone()));
        self.delete_subscriptions(&anonymous, old.subscriptions);
        let response = session.acquired();
        self.store(key, session);
        response
    }
}
