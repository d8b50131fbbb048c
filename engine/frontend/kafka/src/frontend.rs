//! The state that all Kafka connections of a broker share.

use std::net::SocketAddr;
use std::sync::{Arc, MutexGuard, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use highwater_broker::coordinator::Coordinators;
use highwater_broker::{Broker, ClientQuotas, Frontend, Security};
use highwater_coordinator::groups::{Coordinator, Event};
use highwater_metadata::settings;
use highwater_protocol_kafka::message::{MessageError, RequestHeader};
use highwater_protocol_peer::Handlers;
use highwater_runtime::task::{LocalBoxFuture, Semaphore};
use highwater_runtime::{Listener, Lock, LogLimiter, Runtime, warn};
use highwater_types::{LimitExceeded, MemoryKind, Principal, TopicId, TopicIdPartition};

use crate::admin::UserRequests;
use crate::authorization::Access;
use crate::client::{Caller, Client, ClientSoftware};
use crate::connection;
use crate::context::Context;
use crate::fetch_session::SessionCache;
use crate::forward::Forwarding;
use crate::groups::{Groups, access_share_state, copied_offsets};
use crate::large_requests::{LargeRequests, RequestSpawner};
use crate::metrics::KafkaCounters;
use crate::peer::{AccessShareState, Forward, LoadSharePartitions};
use crate::scratch::ScratchPool;
use crate::sequence_gaps::{SequenceGaps, retry_entries_max};
use crate::share::{ShareManager, ShareTotals, load_share_partitions, resume_dead_letters};
use crate::transactions::{self, Transactions};
use crate::unsupported::{Feature, UnsupportedLog, is_mqtt_connect, is_tls_handshake};

/// How many requests for the controller a broker forwards or executes at once.
const CONTROLLER_REQUESTS_MAX: usize = 32;

/// How many jobs of clients the compute pool runs or queues at once.
const COMPUTE_JOBS_MAX: usize = 16;

/// Serves Kafka's protocol on top of a [`Broker`]. Shared by all cores.
pub struct KafkaFrontend {
    pub(crate) broker: Arc<Broker>,
    pub(crate) security: Arc<Security>,
    pub(crate) quotas: Arc<ClientQuotas>,
    pub(crate) groups: Coordinators<Groups>,
    pub(crate) transactions: Coordinators<Transactions>,
    pub(crate) share: Arc<ShareManager>,
    pub(crate) scratch: ScratchPool,
    /// A Fetch response ends once this many of its bytes had to be loaded from disk or unpacked. The
    /// blocks of a larger one would leave the block cache before they are sent.
    pub(crate) loaded_bytes_max: usize,
    /// Idempotent batches that were rejected with a retriable error.
    pub(crate) sequence_gaps: SequenceGaps,
    pub(crate) forwarding: Forwarding,
    pub(crate) large_requests: LargeRequests,
    pub(crate) user_requests: OnceLock<Arc<dyn UserRequests>>,
    pub(crate) controller_requests: Semaphore,
    compute_jobs: Semaphore,
    sessions: Lock<SessionCache>,
    /// Limits the log events about connections that are closed because of an invalid request.
    invalid_request_log: LogLimiter,
    pub(crate) unsupported: UnsupportedLog,
    counters: KafkaCounters,
}

impl KafkaFrontend {
    /// A front end for `broker`. Pass it to [`highwater_broker::Startup::run`] before it serves.
    pub fn new(
        broker: Arc<Broker>,
        security: Arc<Security>,
        quotas: Arc<ClientQuotas>,
    ) -> Arc<Self> {
        let stale_after = Duration::from_millis(broker.settings().fetch_session_eviction_ms);
        let slots = usize::try_from(broker.settings().fetch_session_slots).unwrap_or(usize::MAX);
        let memory = broker.limit_monitor().memory().clone();
        let (session_bytes, session_gauge) = memory.cache(MemoryKind::FetchSessions);
        let sessions = SessionCache::new(slots, stale_after).within(session_bytes, session_gauge);
        Arc::new(Self {
            groups: Coordinators::new(Arc::clone(&broker), Groups::new(&broker)),
            transactions: Coordinators::new(Arc::clone(&broker), Transactions::new(&broker)),
            security,
            quotas,
            user_requests: OnceLock::new(),
            share: ShareManager::new(&broker),
            scratch: ScratchPool::default(),
            loaded_bytes_max: memory.budget().size_max(MemoryKind::BlockCache) / 4,
            sequence_gaps: SequenceGaps::new(
                retry_entries_max(&broker),
                memory.gauge(MemoryKind::Retries),
            ),
            forwarding: Forwarding::new(broker.limit_monitor()),
            large_requests: LargeRequests::new(&memory),
            controller_requests: Semaphore::new(CONTROLLER_REQUESTS_MAX),
            compute_jobs: Semaphore::new(COMPUTE_JOBS_MAX),
            sessions: Lock::new(sessions),
            invalid_request_log: LogLimiter::default(),
            unsupported: UnsupportedLog::default(),
            counters: KafkaCounters::default(),
            broker,
        })
    }

    /// Moves large requests to another thread. Only the first call has an effect.
    pub fn set_request_spawner(&self, spawner: RequestSpawner) {
        self.large_requests.spawner.get_or_init(|| spawner);
    }

    /// Sets the handler of the history and the registry. Only the first call has an effect.
    pub fn set_user_requests(&self, handler: Arc<dyn UserRequests>) {
        self.user_requests.get_or_init(|| handler);
    }

    /// The counters for metrics.
    pub fn counters(&self) -> &KafkaCounters {
        &self.counters
    }

    /// The metrics of this broker's share sessions and share partitions.
    pub fn share_totals(&self) -> ShareTotals {
        self.share.totals()
    }

    /// The source topics whose dead letters this broker cannot write, each with one cause.
    pub fn blocked_dead_letters(&self) -> Vec<(String, String)> {
        self.share.blocked_dead_letters()
    }

    /// Serves the connections of `listener` until the broker stops. `runtime` must belong to the
    /// calling core. `serve_mqtt` continues the connections that a link switches to MQTT.
    pub fn serve(
        self: Arc<Self>,
        runtime: Runtime,
        listener: (Arc<settings::Listener>, Listener),
        serve_mqtt: highwater_broker::ServeSwitched,
    ) -> LocalBoxFuture<'static, ()> {
        Box::pin(async move {
            let (broker, counters) = (Arc::clone(&self.broker), self.counters.add_core());
            let serve = move |reader, writer, accepted, entry| {
                let shared = (Arc::clone(&self), Arc::clone(&counters), serve_mqtt.clone());
                connection::serve(shared, reader, writer, accepted, entry)
            };
            broker.accept(runtime, listener, serve).await;
        })
    }

    /// The partition of `__consumer_offsets` that stores the group `id`; `None` until that topic
    /// exists.
    pub fn group_partition(&self, id: &str) -> Option<TopicIdPartition> {
        self.groups.partition(id)
    }

    /// Calls `look` with the group coordinator of a partition of `__consumer_offsets`. Its requests
    /// wait meanwhile. Returns false if this broker does not serve the partition now.
    pub fn read_groups(&self, partition: u32, look: &mut dyn FnMut(&Coordinator)) -> bool {
        let shard = self.groups.open_shard_at(partition);
        shard.is_some_and(|shard| shard.read(look).is_ok())
    }

    /// The rights of `caller`.
    pub(crate) fn access<'a>(&'a self, caller: &'a Caller) -> Access<'a> {
        Access {
            identity: &caller.identity,
            security: &self.security,
            allowed: &caller.allowed,
        }
    }

    /// The context of the request of `caller` that has `header`.
    pub(crate) fn context<'a>(
        &'a self,
        caller: &'a Caller,
        header: &'a RequestHeader,
    ) -> Context<'a> {
        Context {
            peer: caller.peer,
            listener: &caller.listener,
            access: self.access(caller),
            login_end: caller.login_end,
            header,
            software: &caller.software,
            throttles: &caller.throttles,
            memory: &caller.memory,
            share_sessions: &caller.share_sessions,
            counters: &caller.counters,
            unsupported: &self.unsupported,
        }
    }

    /// Runs `job` on the compute pool, where principals take turns.
    pub(crate) async fn compute<T: Send + 'static>(
        &self,
        principal: &Principal,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let permit = self.compute_jobs.acquire_for(principal).await;
        // The job owns the permit, because it may still run after its request was cancelled.
        let job = move || {
            let _permit = permit;
            job()
        };
        self.broker.runtime().compute(job).await
    }

    /// Reports the principals whose entries a cache has evicted or rejected.
    pub(crate) fn report(&self, limited: impl IntoIterator<Item = LimitExceeded>) {
        for exceeded in limited {
            self.broker.limit_monitor().report(&exceeded);
        }
    }

    pub(crate) fn sessions(&self) -> MutexGuard<'_, SessionCache> {
        self.sessions.lock()
    }

    /// Logs that a client's request is malformed or not supported. The caller closes the
    /// connection.
    pub(crate) fn log_rejected(
        &self,
        peer: SocketAddr,
        software: &ClientSoftware,
        frame: &Bytes,
        error: &MessageError,
    ) {
        let (runtime, id) = (self.broker.runtime(), RequestHeader::peek_client_id(frame));
        let client = Client {
            address: peer,
            id: id.as_deref().unwrap_or_default(),
            software,
        };
        if let Some((feature, what)) = Feature::of_request(error) {
            let message = format_args!("closed a connection: this broker does not support {what}");
            self.unsupported.log(runtime, client, feature, message);
        } else if let Some(suppressed) = self
            .invalid_request_log
            .try_log(runtime.mono(), LogLimiter::CONNECTION_INTERVAL)
        {
            warn!(
                runtime,
                client_address = %peer,
                client_id = client.short_id(),
                client_software = software.as_str(),
                suppressed = suppressed,
                "connection from {peer} closed: {error}"
            );
        }
    }

    /// Logs if `bytes`, the first from a client, are TLS or MQTT. The caller closes the connection.
    pub(crate) fn log_other_protocol(&self, peer: SocketAddr, bytes: &[u8]) {
        let (feature, why) = if is_tls_handshake(bytes) {
            let why = "started a TLS handshake on a plaintext listener; set \
                       security.protocol=PLAINTEXT in the client";
            (Feature::Tls, why)
        } else if is_mqtt_connect(bytes) {
            let why = "sent an MQTT CONNECT to a Kafka listener; use the port of --mqtt";
            (Feature::Mqtt, why)
        } else {
            return;
        };
        let client = Client {
            address: peer,
            id: "",
            software: &ClientSoftware::default(),
        };
        let message = format_args!("closed a connection: the client {why}");
        self.unsupported
            .log(self.broker.runtime(), client, feature, message);
    }
}

impl Frontend for KafkaFrontend {
    fn leadership_changed(&self) {
        self.groups.apply_leadership_changes();
        self.transactions.apply_leadership_changes();
        self.share.leadership_changed(&self.broker);
    }

    fn topic_deleted(&self, topic: TopicId) {
        // A coordinator that is loading misses this. The offsets belong to a topic id that is never
        // reused, so they are not served, and a later load deletes them.
        self.groups.broadcast(|| Event::TopicsDeleted(vec![topic]));
        self.share.topic_deleted(topic);
    }

    fn lease_changed(&self, is_expired: bool) {
        self.groups.set_lease_expired(is_expired);
        self.transactions.set_lease_expired(is_expired);
    }

    fn release_idle(&self) {
        crate::groups::update_usage(self);
        copied_offsets::release_unmirrored(self);
        crate::transactions::make_room(self, "");
        resume_dead_letters(self);
    }

    fn close(&self) {
        self.share.close();
        self.groups.close();
        self.transactions.close();
    }

    fn add_handlers(self: Arc<Self>, handlers: &mut Handlers) {
        handlers.add(&self, async |this, _, request: Forward| {
            this.handle_forwarded_request(request).await
        });
        handlers.add(&self, async |this, _, request: AccessShareState| {
            access_share_state(&this, request).await
        });
        handlers.add(&self, async |this, _, request: LoadSharePartitions| {
            load_share_partitions(&this, request);
            Ok(())
        });
        copied_offsets::add_handlers(&self, handlers);
        transactions::add_handlers(&self, handlers);
        crate::admin::clients::add_handlers(&self.broker, handlers);
    }
}
