//! The state that all MQTT connections of a broker share, and its background tasks.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_broker::{Broker, ClientQuotas, Frontend, PeerResponse, Security};
use highwater_metadata::settings::{ClientAuth, Listener, MqttSettings};
use highwater_partition::{PartitionKey, ReadySet};
use highwater_protocol_mqtt::ReasonCode;
use highwater_protocol_peer::{Call, MqttCall, Reply};
use highwater_runtime::task::timeout;
use highwater_runtime::{LogLimiter, warn};
use highwater_types::{Offset, TopicId};

use crate::browse::{Mailboxes, Query};
use crate::client_log::ClientLog;
use crate::registry::ClientRegistry;
use crate::retained::{self, RetainedStore};
use crate::share::ShareDispatchers;
use crate::store::SessionStore;
use crate::sys::SysCounters;
use crate::takeover::{self, MissedClaims};
use crate::{MqttStats, rules, topics};

/// How often the background tasks run, once an MQTT topic exists.
const TICK: Duration = Duration::from_millis(250);

/// A broker that has had no lease for this long closes its connections, so that their clients move
/// to other brokers, and before the session coordinators count them as lost. The lease alone would
/// drop every client during a controller election.
const ISOLATION_GRACE: Duration = Duration::from_secs(8);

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
    pub(crate) shares: ShareDispatchers,
    pub(crate) stats: MqttStats,
    pub(crate) sys: SysCounters,
    /// Counts the changes of the catalog, so that hubs need not lock it for every publish.
    metadata_version: AtomicU64,
    /// Wakes the background task after a change of the catalog.
    metadata_changed: Arc<ReadySet>,
    /// Wakes [`rules::keep_active`].
    pub(crate) rules_changed: Arc<ReadySet>,
    has_background_tasks: AtomicBool,
    /// When the background task last found the lease valid; `None` until it runs, and on a single
    /// node.
    lease_seen_at: Mutex<Option<Duration>>,
    is_draining: AtomicBool,
    pub(crate) client_log: ClientLog,
    isolated_log: LogLimiter,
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
            shares: ShareDispatchers::default(),
            broker,
            security,
            quotas,
            has_users: AtomicBool::new(false),
            mailboxes: Mailboxes::default(),
            missed_claims: MissedClaims::default(),
            retained: RetainedStore::default(),
            stats: MqttStats::default(),
            metadata_version: AtomicU64::new(0),
            metadata_changed: ReadySet::new(),
            rules_changed: ReadySet::new(),
            has_background_tasks: AtomicBool::new(false),
            lease_seen_at: Mutex::new(None),
            is_draining: AtomicBool::new(false),
            isolated_log: LogLimiter::default(),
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
        self.is_draining.store(true, Ordering::SeqCst);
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

    pub(crate) fn metadata_version(&self) -> u64 {
        self.metadata_version.load(Ordering::Acquire)
    }

    /// Whether new connections are rejected.
    pub(crate) fn is_unavailable(&self) -> bool {
        self.is_draining.load(Ordering::SeqCst) || self.is_isolated()
    }

    /// Whether this broker has been cut off from the cluster for longer than the grace period.
    pub(crate) fn is_isolated(&self) -> bool {
        self.lease_seen_at()
            .is_some_and(|at| self.broker.runtime().mono() >= at + ISOLATION_GRACE)
    }

    fn lease_seen_at(&self) -> MutexGuard<'_, Option<Duration>> {
        self.lease_seen_at.lock().expect("the lock is not poisoned")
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
        while retained::sources(broker).is_empty() && topics::retained_partition(broker).is_none() {
            self.metadata_changed.notified().await;
            drop(self.metadata_changed.take());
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
            ShareDispatchers::run(Arc::clone(&self), Rc::clone(&router)),
        );
        *self.lease_seen_at() = (!broker.is_alone()).then(|| runtime.mono());
        while !broker.is_stopping() {
            drop(self.metadata_changed.take());
            self.retained.apply_leadership(&self, &router);
            if self.is_isolated() && !self.registry.is_empty() {
                runtime.mark("mqtt.isolated");
                if self.isolated_log.allows(runtime.mono()) {
                    warn!(
                        runtime,
                        "no contact with the controller for {ISOLATION_GRACE:?}: closing all MQTT \
                         connections, and rejecting new ones until it is back"
                    );
                }
                self.registry.close_all(ReasonCode::SERVER_BUSY);
            }
            // Updated last, so that the check above also detects a long pause of this process.
            if !broker.lease_expired()
                && let Some(at) = &mut *self.lease_seen_at()
            {
                *at = runtime.mono();
            }
            timeout(runtime, TICK, self.metadata_changed.notified()).await;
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
        self.metadata_version.fetch_add(1, Ordering::AcqRel);
        self.metadata_changed.notify((TopicId::NONE, 0));
        self.rules_changed.notify((TopicId::NONE, 0));
    }

    /// [`Frontend::leadership_changed`] follows.
    fn topic_deleted(&self, _topic: TopicId) {}

    fn lease_changed(&self, is_expired: bool) {
        self.store.coordinators.set_lease_expired(is_expired);
    }

    /// An idle connection holds no buffer.
    fn release_idle(&self) {}

    fn close(&self) {
        self.is_draining.store(true, Ordering::SeqCst);
        self.registry.close_all(ReasonCode::SERVER_SHUTTING_DOWN);
        self.store.coordinators.close();
        self.shares.close();
        self.metadata_changed.notify((TopicId::NONE, 0));
        self.rules_changed.notify((TopicId::NONE, 0));
    }

    fn handle_call(self: Arc<Self>, call: &Call) -> Option<PeerResponse> {
        let Call::Mqtt(call) = call else {
            return None;
        };
        let call = call.clone();
        Some(Box::pin(async move {
            match call {
                MqttCall::Admin(call) => Box::pin(self.handle_admin(call)).await,
                MqttCall::Takeover(claims) => {
                    takeover::handle(self.broker.runtime(), &self.registry, &claims).await
                }
                MqttCall::CheckUser { client_id, user } => {
                    Reply::Claimed(vec![self.registry.check_user(&client_id, &user)])
                }
                MqttCall::Retained(query) => self.retained.handle_query(&query).await,
                MqttCall::CopiedOffsets(topics) => self.retained.handle_copied_offsets(&topics),
                MqttCall::SkipRetained { partition, before } => {
                    self.retained.handle_skip(partition, before).await
                }
                MqttCall::Session { client_id, request } => {
                    self.store.handle_request(&client_id, *request).await
                }
                MqttCall::ListSessions { partition, after } => {
                    self.store.handle_list(partition, &after)
                }
                MqttCall::Sessions(it) => Box::pin(self.handle_browse(Query::Sessions(it))).await,
                MqttCall::Tree(it) => Box::pin(self.handle_browse(Query::Tree(it))).await,
                MqttCall::Share(call) => ShareDispatchers::handle(&self, &call).await,
            }
        }))
    }

    fn retention_limit(&self, partition: PartitionKey) -> Offset {
        let history = self.broker.metadata().state().topic_history(partition.0);
        let is_copied = history.is_some_and(|it| it.is_target());
        match is_copied {
            true => self.retained.retention_limit(partition),
            false => Offset::MAX,
        }
    }
}
