//! The MQTT state of one core, shared by its listeners and connections.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use bytes::BytesMut;
use highwater_broker::access::{DELIVERY_TIMEOUT, Receipt, Router};
use highwater_metadata::acl::Identity;
use highwater_protocol_mqtt::{Publish, ReasonCode};
use highwater_runtime::{Runtime, interval};
use highwater_types::SessionKey;

use super::MqttFrontend;
use super::admission::Admission;
use crate::context::MqttContext;
use crate::delivery::DeliveryHub;
use crate::mapping::{check_name, topics};
use crate::publish::{Blocked, Publisher};
use crate::shared_subscription::Watchers;
use crate::store::SessionHandle;

/// The MQTT state of one core. It must stay on the core that created it.
pub struct Hub {
    pub(crate) ctx: Arc<MqttContext>,
    pub(crate) frontend: Arc<MqttFrontend>,
    pub(crate) router: Rc<Router>,
    pub(crate) delivery: Rc<DeliveryHub>,
    /// Separate, so that wrong passwords delay no client of another kind of listener.
    pub(crate) logins: Admission,
    pub(crate) watchers: Rc<Watchers>,
    pub(crate) connects: Admission,
    pub(crate) subscribes: Admission,
    pub(crate) saves: Admission,
    /// Separate, because all connections need it at once when presence is turned on.
    pub(crate) presence_starts: Admission,
    /// Separate, because a CONNECT may wait for the client's previous connection.
    pub(crate) disconnects: Admission,
    /// All connections read into this buffer, and keep a copy of the bytes that have arrived.
    pub(crate) read_buffer: RefCell<BytesMut>,
    pub(crate) publisher: Rc<Publisher>,
}

impl Hub {
    pub(crate) fn for_this_core(frontend: &Arc<MqttFrontend>) -> Rc<Self> {
        let ctx = Arc::clone(&frontend.ctx);
        let router = Router::new(Arc::clone(&ctx.broker));
        let publisher = Publisher::new(&frontend.ctx, &frontend.registry, &router);
        Rc::new(Self {
            delivery: DeliveryHub::new(&ctx, Rc::clone(&router), frontend.mailboxes.add()),
            ctx,
            logins: Admission::default(),
            frontend: Arc::clone(frontend),
            router,
            watchers: Watchers::new(&frontend.store),
            connects: Admission::default(),
            subscribes: Admission::default(),
            saves: Admission::default(),
            presence_starts: Admission::default(),
            disconnects: Admission::default(),
            read_buffer: RefCell::default(),
            publisher,
        })
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        self.ctx.broker.runtime()
    }

    /// Checks that clients may publish to the valid topic name `name`.
    #[inline]
    pub(crate) fn check_topic(&self, name: &str) -> Result<(), (ReasonCode, &'static str)> {
        check_name(name, &self.ctx.settings, || self.is_exposed(name))
    }

    /// See [`SessionHandle::new`]. One caller at a time creates the topic.
    pub(crate) async fn session_handle(
        &self,
        key: SessionKey,
        expiry_s: u32,
    ) -> Option<SessionHandle> {
        let store = &self.frontend.store;
        let _permit = match store.coordinators.partition(key.client_id()) {
            Some(_) => None,
            None => Some(self.delivery.topic_creation.acquire().await),
        };
        SessionHandle::new(store, key, expiry_s).await
    }

    /// See [`Publisher::publish`].
    pub(crate) fn publish(
        &self,
        client: (&Identity, &str),
        publish: &Publish<'_>,
    ) -> Result<Receipt, Blocked> {
        self.publisher.publish(client, publish)
    }

    /// See [`Publisher::is_mirrored`].
    pub(crate) fn is_mirrored(&self, topic: &str) -> bool {
        self.publisher.is_mirrored(topic)
    }

    /// See [`Publisher::is_exposed`].
    pub(crate) fn is_exposed(&self, topic: &str) -> bool {
        self.publisher.is_exposed(topic)
    }

    /// Waits until publishing is worth another try. Returns `false` if it is not.
    pub(crate) async fn unblock(&self, blocked: Blocked) -> bool {
        match blocked {
            Blocked::Backpressure(oldest) => {
                self.runtime().mark("mqtt.backpressure");
                // The batch may belong to other clients, so only its timeout matters here. Otherwise
                // the waiting connections would leave one queue at a time, and hold their packets.
                let began = self.runtime().mono();
                oldest.await.is_ok() || self.runtime().mono() - began < DELIVERY_TIMEOUT / 2
            }
            Blocked::NoMemory => {
                self.runtime().sleep(interval::RETRY).await;
                true
            }
            Blocked::NoTopic(name) => {
                topics::ensure_target(&self.ctx.broker, &self.delivery.topic_creation, &name).await
            }
        }
    }
}
