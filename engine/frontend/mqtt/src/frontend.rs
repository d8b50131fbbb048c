//! The state that all MQTT connections of a broker share, and its background tasks.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_broker::{Broker, ClientQuotas, Frontend, Security};
use highwater_metadata::settings::{ClientAuth, Listener, MqttSettings};
use highwater_protocol_mqtt::ReasonCode;
use highwater_protocol_peer::Handlers;
use highwater_runtime::task::timeout;
use highwater_runtime::{LogLimiter, warn};
use highwater_types::{Offset, TopicId, TopicIdPartition};

use crate::availability::{Availability, ISOLATION_GRACE};
use crate::browse::Mailboxes;
use crate::client_log::ClientLog;
use crate::metadata_watch::MetadataWatch;
use crate::registry::ClientRegistry;
use crate::retained::{self, RetainedStore};
use crate::shared_subscription::SharedSubscriptionDispatchers;
use crate::store::SessionStore;
use crate::sys::SysCounters;
use crate::takeover::{self, MissedClaims};
use crate::{MqttStats, peer, rules, topics};

/// How often the background tasks run, once an MQTT topic exists.
const TICK: Duration = Duration::from_millis(250);

/// How long a clean shutdown waits for the sessions and wills.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves MQTT on top of a [`Broker`]. Shared by all cores, each of which has a [`crate::Hub`].
pub struct MqttFrontend {
    pub(crate) broker: Arc<Broker>,
    pub(crate) security: Arc<Security>,
    pub(crate) quotas: Arc<ClientQuotas>,
    pub(crate) settings: MqttSettings,
    /// Whether a listener can have clients that are not anonymous.
    has_users: AtomicBool,
    pub(crate) registry: ClientRegistry,
    pub(crate) mailboxes: Mailboxes,
    pub(crate) missed_claims: MissedClaims,
    pub(crate) retained: RetainedStore,
    pub(crate) store: SessionStore,
    pub(crate) shares: SharedSubscriptionDispatchers,
    pub(crate) stats: MqttStats,
    pub(crate) sys: SysCounters,
    pub(crate) metadata_watch: MetadataWatch,
    has_background_tasks: AtomicBool,
    availability: Availability,
    pub(crate) client_log: ClientLog,
    pub(crate) deleted_log: LogLimiter,
    pub(crate) unmappable_log: LogLimiter,
}

impl MqttFrontend {
    /// A front end for `broker`. Pass it to [`highwater_broker::Startup::run`] before it serves.
    pub fn new(
        broker: Arc<Broker>,
        security: Arc<Security>,
        quotas: Arc<ClientQuotas>,
    ) -> Arc<Self> {
        Arc::new(Self {
            settings: broker.settings().mqtt,
            registry: ClientRegistry::new(broker.metadata().broker()),
            sys: SysCounters::new(broker.runtime().mono()),
            client_log: ClientLog::new(broker.runtime().clone()),
            store: SessionStore::new(&broker, &security),
            shares: SharedSubscriptionDispatchers::default(),
            broker,
            security,
            quotas,
            has_users: AtomicBool::new(false),
            mailboxes: Mailboxes::default(),
            missed_claims: MissedClaims::default(),
            retained: RetainedStore::default(),
            stats: MqttStats::default(),
            metadata_watch: MetadataWatch::default(),
            has_background_tasks: AtomicBool::new(false),
            availability: Availability::default(),
            deleted_log: LogLimiter::default(),
            unmappable_log: LogLimiter::default(),
        })
    }

    /// The counters of skipped messages.
    pub fn stats(&self) -> &MqttStats {
        &self.stats
    }

    /// Activates changed `mqtt.mapping.rules` if this is a single node, so that they apply to its
    /// first client. In a cluster, the controller does so in the background.
    pub async fn activate_rules(&self) {
        if self.broker.is_alone() {
            rules::activate(&Router::shared(Arc::clone(&self.broker))).await;
        }
    }

    /// Disconnects all clients and waits a few seconds at most for their sessions and wills.
    /// Call it before
    /// [`Broker::stop`], while the hubs are running.
    pub async fn drain(&self) {
        self.availability.drain();
        let runtime = self.broker.runtime();
        let deadline = runtime.mono() + DRAIN_TIMEOUT;
        while !self.registry.is_empty() && runtime.mono() < deadline {
            self.registry.close_all(ReasonCode::SERVER_SHUTTING_DOWN);
            runtime.sleep(Duration::from_millis(5)).await;
        }
    }

    /// Notes that a core serves `listener`.
    pub(crate) fn add_listener(&self, listener: &Listener) {
        let client_auth = listener.tls.as_ref().map(|tls| tls.client_auth);
        if listener.security.has_sasl() || client_auth.is_some_and(|it| it != ClientAuth::None) {
            self.has_users.store(true, Ordering::Relaxed);
        }
    }

    /// Whether a client can authenticate on any MQTT listener of this broker.
    pub(crate) fn has_users(&self) -> bool {
        self.has_users.load(Ordering::Relaxed)
    }

    /// Whether new connections are rejected.
    pub(crate) fn is_unavailable(&self) -> bool {
        self.availability
            .is_unavailable(|| self.broker.runtime().mono())
    }

    /// Starts the background tasks on the calling core, unless another core has.
    pub(crate) fn start_background_tasks(self: &Arc<Self>, router: &Rc<Router>) {
        if !self.has_background_tasks.swap(true, Ordering::SeqCst) {
            let task = Arc::clone(self).run_background(Rc::clone(router));
            self.broker.runtime().spawn("mqtt background", task);
            let task = rules::keep_active(Arc::clone(self), Rc::clone(router));
            self.broker.runtime().spawn("mqtt mapping rules", task);
        }
    }

    async fn run_background(self: Arc<Self>, router: Rc<Router>) {
        let (broker, runtime) = (&self.broker, self.broker.runtime());
        let metadata_changed = self.metadata_watch.background();
        while retained::sources(broker).is_empty() && topics::retained_partition(broker).is_none() {
            metadata_changed.notified().await;
            drop(metadata_changed.take());
            if broker.is_stopping() {
                return;
            }
        }
        // These wait for other brokers, so each has a task of its own.
        self.repeat("mqtt missed claims", &router, async |frontend, router| {
            frontend
                .missed_claims
                .resend(router, &frontend.registry)
                .await;
        });
        self.repeat("mqtt retention limit", &router, async |frontend, router| {
            frontend.retained.refresh_retention_limits(router).await;
        });
        let mut suspects = BTreeMap::new();
        self.repeat("mqtt lost brokers", &router, async move |frontend, _| {
            frontend.store.end_lost_connections(&mut suspects).await;
        });
        runtime.spawn(
            "mqtt share groups",
            SharedSubscriptionDispatchers::run(Arc::clone(&self), Rc::clone(&router)),
        );
        if !broker.is_alone() {
            self.availability.watch_lease(runtime.mono());
        }
        while !broker.is_stopping() {
            drop(metadata_changed.take());
            self.retained.apply_leadership(&self, &router);
            if self.availability.is_isolated(|| runtime.mono()) && !self.registry.is_empty() {
                runtime.mark("mqtt.isolated");
                if self.availability.try_log_isolation(runtime.mono()) {
                    warn!(
                        runtime,
                        "no contact with the controller for {ISOLATION_GRACE:?}: closing all MQTT \
                         connections, and rejecting new ones until it is back"
                    );
                }
                self.registry.close_all(ReasonCode::SERVER_BUSY);
            }
            // Updated last, so that the check above also detects a long pause of this process.
            if !broker.lease_expired() {
                self.availability.on_valid_lease(|| runtime.mono());
            }
            timeout(runtime, TICK, metadata_changed.notified()).await;
        }
    }

    /// Runs `job` every [`TICK`] until the broker stops.
    fn repeat(
        self: &Arc<Self>,
        name: &'static str,
        router: &Rc<Router>,
        mut job: impl AsyncFnMut(&Self, &Router) + 'static,
    ) {
        let (frontend, router) = (Arc::clone(self), Rc::clone(router));
        self.broker.runtime().spawn(name, async move {
            while !frontend.broker.is_stopping() {
                job(&frontend, &router).await;
                frontend.broker.runtime().sleep(TICK).await;
            }
        });
    }
}

impl Frontend for MqttFrontend {
    fn leadership_changed(&self) {
        self.store.coordinators.apply_leadership_changes();
        self.metadata_watch.on_change();
    }

    /// [`Frontend::leadership_changed`] follows.
    fn topic_deleted(&self, _topic: TopicId) {}

    fn lease_changed(&self, is_expired: bool) {
        self.store.coordinators.set_lease_expired(is_expired);
    }

    /// An idle connection holds no buffer.
    fn release_idle(&self) {}

    fn close(&self) {
        self.availability.drain();
        self.registry.close_all(ReasonCode::SERVER_SHUTTING_DOWN);
        self.store.coordinators.close();
        self.shares.close();
        self.metadata_watch.wake_tasks();
    }

    fn add_handlers(self: Arc<Self>, handlers: &mut Handlers) {
        handlers.add(&self, async |this, _, peer::Takeover(claims)| {
            Ok(takeover::handle(this.broker.runtime(), &this.registry, &claims).await)
        });
        handlers.add(&self, async |this, _, it: peer::CheckUser| {
            Ok(this.registry.check_user(&it.client_id, &it.user))
        });
        handlers.add(&self, async |this, _, it: peer::RetainedQuery| {
            this.retained.handle_query(&it).await
        });
        handlers.add(&self, async |this, _, peer::CopiedOffsets(topics)| {
            this.retained.handle_copied_offsets(&topics)
        });
        handlers.add(&self, async |this, _, it: peer::SkipCopy| {
            this.retained.handle_skip(it.partition, it.before).await
        });
        handlers.add(&self, async |this, _, it: peer::SessionOperation| {
            this.store.handle_request(&it.client_id, it.request).await
        });
        handlers.add(&self, async |this, _, it: peer::ListStoredSessions| {
            this.store.handle_list(it.partition, &it.after)
        });
        handlers.add(
            &self,
            async |this, _, it: peer::SharedSubscriptionRequest| {
                SharedSubscriptionDispatchers::handle(&this, &it).await
            },
        );
        self.add_browse_handlers(handlers);
        self.add_admin_handlers(handlers);
    }

    fn retention_limit(&self, partition: TopicIdPartition) -> Offset {
        let history = self
            .broker
            .metadata()
            .state()
            .topic_history(partition.topic);
        let is_copied = history.is_some_and(|it| it.is_target());
        if is_copied {
            self.retained.retention_limit(partition)
        } else {
            Offset::MAX
        }
    }
}
