//! Creates the services of the lower layers, for the broker and for each of its cores.

mod admission;
pub(crate) mod drain;
mod hub;
pub(crate) mod sys;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use highwater_broker::access::Router;
use highwater_broker::{Broker, ClientQuotas, Security};
use highwater_runtime::Lock;

use crate::context::MqttContext;
use crate::context::registry::ClientRegistry;
use crate::context::stats::MqttStats;
use crate::delivery::mailbox::Mailboxes;
use crate::retained::RetainedStore;
use crate::shared_subscription::SharedSubscriptionDispatchers;
use crate::store::SessionStore;
use crate::store::deletion::SessionDeletion;
use crate::store::missed_claims::MissedClaims;
use crate::unread::queue::QueueStore;

pub use hub::Hub;

/// Serves MQTT on top of a [`Broker`]. Shared by all cores, each of which has a [`Hub`].
pub struct MqttFrontend {
    pub(crate) ctx: Arc<MqttContext>,
    pub(crate) registry: ClientRegistry,
    pub(crate) mailboxes: Mailboxes,
    pub(crate) missed_claims: Lock<MissedClaims>,
    pub(crate) retained: RetainedStore,
    pub(crate) queue: QueueStore,
    pub(crate) store: Arc<SessionStore>,
    pub(crate) dispatchers: Arc<SharedSubscriptionDispatchers>,
    load_averages: Lock<sys::LoadAverages>,
    pub(crate) has_background_tasks: AtomicBool,
    /// Whether the task runs that counts unread messages.
    pub(crate) counts_unread: AtomicBool,
    /// Whether [`MqttFrontend::recover`] has corrected the sessions, so that they may be loaded.
    pub(crate) is_recovered: AtomicBool,
}

impl MqttFrontend {
    /// A front end for `broker`. Pass it to [`highwater_broker::Startup::run`] before it serves.
    pub fn new(
        broker: Arc<Broker>,
        security: Arc<Security>,
        quotas: Arc<ClientQuotas>,
    ) -> Arc<Self> {
        let ctx = MqttContext::new(broker, security, quotas);
        let store = Arc::new(SessionStore::new(&ctx.broker, &ctx.security));
        Arc::new(Self {
            registry: ClientRegistry::new(ctx.broker.metadata().broker()),
            mailboxes: Mailboxes::default(),
            missed_claims: Lock::default(),
            retained: RetainedStore::new(&ctx.broker),
            queue: QueueStore::default(),
            dispatchers: SharedSubscriptionDispatchers::new(&ctx, &store),
            store,
            ctx,
            load_averages: Lock::default(),
            has_background_tasks: AtomicBool::new(false),
            counts_unread: AtomicBool::new(false),
            is_recovered: AtomicBool::new(false),
        })
    }

    pub(crate) fn session_deletion<'a>(&'a self, router: &'a Router) -> SessionDeletion<'a> {
        SessionDeletion {
            store: &self.store,
            registry: &self.registry,
            missed_claims: &self.missed_claims,
            router,
        }
    }

    /// The counters of skipped messages.
    pub fn stats(&self) -> &MqttStats {
        &self.ctx.stats
    }
}
