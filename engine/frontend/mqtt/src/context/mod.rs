//! What all parts of the front end share: the core's services, settings, counters and logs.

pub(crate) mod authorization;
pub(crate) mod availability;
pub(crate) mod bridges;
mod client_log;
pub(crate) mod counters;
pub(crate) mod dialer;
mod disconnects;
mod metadata_watch;
pub(crate) mod registry;
pub(crate) mod stats;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use highwater_broker::{Broker, ClientQuotas, Security};
use highwater_metadata::settings::{ClientAuth, HostNames, Listener, MqttSettings};
use highwater_runtime::{Lock, LogLimiter, Table};
use highwater_types::MemoryKind;

use self::availability::Availability;
use self::bridges::BridgeStatus;
use self::client_log::ClientLog;
use self::counters::SysCounters;
use self::dialer::BridgeDialer;
use self::disconnects::DisconnectHistory;
use self::metadata_watch::MetadataWatch;
use self::stats::MqttStats;

/// Shared by all cores.
pub(crate) struct MqttContext {
    pub(crate) broker: Arc<Broker>,
    pub(crate) security: Arc<Security>,
    pub(crate) quotas: Arc<ClientQuotas>,
    pub(crate) settings: MqttSettings,
    pub(crate) subscriptions: Table,
    pub(crate) windows: Table,
    pub(crate) pipelines: Table,
    pub(crate) unreleased: Table,
    pub(crate) stats: MqttStats,
    /// By name. A bridge has an entry for as long as its task runs.
    pub(crate) bridges: Lock<BTreeMap<String, BridgeStatus>>,
    pub(crate) dialer: Lock<Arc<dyn BridgeDialer>>,
    /// Without it, no link takes commands.
    pub(crate) links: std::sync::OnceLock<Box<dyn dialer::LinkConnector>>,
    pub(crate) host_names: Lock<Arc<HostNames>>,
    pub(crate) sys: SysCounters,
    pub(crate) metadata_watch: MetadataWatch,
    pub(crate) availability: Availability,
    pub(crate) client_log: ClientLog,
    pub(crate) disconnects: DisconnectHistory,
    pub(crate) deleted_log: LogLimiter,
    pub(crate) unmappable_log: LogLimiter,

    has_listener: AtomicBool,
    admits_anonymous: AtomicBool,
}

impl MqttContext {
    pub(crate) fn new(
        broker: Arc<Broker>,
        security: Arc<Security>,
        quotas: Arc<ClientQuotas>,
    ) -> Arc<Self> {
        Arc::new(Self {
            settings: broker.settings().mqtt,
            subscriptions: Table::new(MemoryKind::MqttSubscriptions, broker.limit_monitor()),
            unreleased: Table::new(MemoryKind::MqttUnreleased, broker.limit_monitor()),
            windows: Table::new(MemoryKind::MqttInFlight, broker.limit_monitor()),
            pipelines: Table::new(MemoryKind::MqttPipelined, broker.limit_monitor()),
            links: std::sync::OnceLock::new(),
            dialer: Lock::new(Arc::new(broker.runtime().net().clone())),
            sys: SysCounters::new(broker.runtime().mono()),
            client_log: ClientLog::new(broker.runtime().clone()),
            disconnects: DisconnectHistory::new(
                broker
                    .limit_monitor()
                    .memory()
                    .cache(MemoryKind::MqttDisconnects),
            ),
            broker,
            security,
            quotas,
            stats: MqttStats::default(),
            bridges: Lock::default(),
            host_names: Lock::default(),
            metadata_watch: MetadataWatch::default(),
            availability: Availability::default(),
            deleted_log: LogLimiter::default(),
            unmappable_log: LogLimiter::default(),

            has_listener: AtomicBool::new(false),
            admits_anonymous: AtomicBool::new(false),
        })
    }

    /// Notes that a core serves `listener`.
    pub(crate) fn add_listener(&self, listener: &Listener) {
        self.has_listener.store(true, Ordering::Relaxed);
        let tls = listener.tls.as_ref();
        let is_open = if listener.security.has_sasl() {
            listener.mqtt_login.allows_anonymous
        } else {
            tls.is_none_or(|tls| tls.client_auth != ClientAuth::Required)
        };
        self.admits_anonymous.fetch_or(is_open, Ordering::Relaxed);
    }

    /// Whether a client can connect to this broker as `ANONYMOUS`.
    pub(crate) fn admits_anonymous(&self) -> bool {
        self.admits_anonymous.load(Ordering::Relaxed)
    }

    /// Whether this broker serves MQTT clients.
    pub(crate) fn has_listener(&self) -> bool {
        self.has_listener.load(Ordering::Relaxed)
    }

    /// Whether clients must use other brokers. A drained broker still serves them if no other can.
    pub(crate) fn moves_clients(&self) -> bool {
        let metadata = self.broker.metadata();
        self.availability.is_leaving()
            || metadata.state().is_drained(metadata.broker()) && self.has_other_broker()
    }

    /// Whether another broker is up and not drained.
    pub(crate) fn has_other_broker(&self) -> bool {
        let (me, state) = (
            self.broker.metadata().broker(),
            self.broker.metadata().state(),
        );
        state
            .brokers()
            .any(|it| it.id != me && !it.fenced && !it.leaving && !state.is_drained(it.id))
    }

    /// Whether new connections are rejected.
    pub(crate) fn is_unavailable(&self) -> bool {
        self.availability
            .is_unavailable(|| self.broker.runtime().mono())
    }
}
