//! Ends a session without its client, for an operator or a limit.

use std::time::Duration;

use highwater_broker::access::Router;
use highwater_protocol_mqtt::ReasonCode;
use highwater_runtime::task::timeout;
use highwater_runtime::{Lock, interval};
use highwater_types::{ClusterLevel, SessionKey};

use super::missed_claims::MissedClaims;
use super::{SessionHandle, SessionStore, takeover};
use crate::context::registry::ClientRegistry;
use crate::peer::CloseConnection;

const TIMEOUT: Duration = Duration::from_secs(20);

/// The services that end a session on any broker.
#[derive(Clone, Copy)]
pub(crate) struct SessionDeletion<'a> {
    pub(crate) store: &'a SessionStore,
    pub(crate) registry: &'a ClientRegistry,
    pub(crate) missed_claims: &'a Lock<MissedClaims>,
    pub(crate) router: &'a Router,
}

impl SessionDeletion<'_> {
    /// Ends the session `key` as a clean start does: its connection is closed with `reason`, and its will is published.
    /// After `None` it may have ended all the same.
    pub(crate) async fn end(&self, key: &SessionKey, reason: ReasonCode) -> Option<()> {
        let runtime = self.router.broker().runtime();
        let end = async {
            // A shared subscription has no connection. Its dispatcher is fenced at its next save.
            let mut registration = None;
            if key.internal_name().is_none() {
                self.close(key, reason).await;
                let (own, previous) = self.registry.register(key.clone(), runtime.wall_ms());
                if let Some(ended) = previous {
                    // The sender is never used: dropping it is the signal.
                    let _ = ended.await;
                }
                takeover::claim(self.router, self.missed_claims, &own)
                    .await
                    .then_some(())?;
                registration = Some(own);
            }
            let is_wanted = || registration.as_ref().is_none_or(|own| own.is_held());
            let mut handle = SessionHandle::new(self.store, key.clone(), 0).await?;
            handle
                .acquire(self.router, (true, None), is_wanted)
                .await
                .ok()
        };
        timeout(runtime, TIMEOUT, end).await.flatten().map(drop)
    }

    /// If this fails, the claim closes the connection as taken over.
    async fn close(&self, key: &SessionKey, reason: ReasonCode) {
        let session = super::describe((self.store, self.router), key)
            .await
            .flatten();
        let broker = self.router.broker();
        match session.filter(|session| session.disconnected_ms.is_none()) {
            Some(session)
                if session.owner.node != broker.metadata().broker()
                    && broker.level() >= ClusterLevel::FENCED_CONNECTIONS =>
            {
                let request = CloseConnection {
                    key: key.clone(),
                    reason: reason.0,
                };
                _ = self
                    .router
                    .call(session.owner.node, request, interval::SLOW_TICK)
                    .await;
            }
            _ => self.registry.close(key, reason),
        }
    }
}
