//! Collects the facts for the health rules: polls the other brokers, and responds to their polls.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join;
use highwater_broker::access::{Router, rejected_topics};
use highwater_broker::{Broker, HostedPartition, Security};
use highwater_frontend_kafka::KafkaFrontend;
use highwater_frontend_mqtt::MqttFrontend;
use highwater_link::{Links, missed_offsets};
use highwater_metadata::state::{AUDIT_TOPIC, OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use highwater_metadata::{LossesUnsupported, Topic};
use highwater_partition::Status;
use highwater_protocol_admin::health::{AcknowledgeLosses, DescribeHealth};
use highwater_protocol_peer::{ClearReaderLosses, Handlers, PeerRejection, Request, Response};
use highwater_runtime::Lock;
use highwater_runtime::task::timeout;
use highwater_types::{BrokerId, ClusterLevel, MissedOffsets, plant};

use super::facts::{BrokerFacts, Brokers, ClusterFacts, Facts, TopicReports};
use super::link_backlog;
use super::links;
use super::reader_losses::LossFacts;
use super::remote::BackupFacts;
use super::rules::assess;
use super::{Report, TlsProbe, limits, retention, security, tls};
use crate::peer::{
    BacklogHealth, BrokerHealth, DescribeBrokerHealth, DescribeLinkBacklog, FailingBridge,
    TopicHealth,
};

/// The pause between two polls of the other brokers.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a broker may take to respond to a poll.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// Startup waits while the clock differs by this much from the agreed time. Until it is first adjusted, it
/// may show the last reading of the previous run.
const START_CLOCK_ERROR_MS: u64 = 1_000;

/// How often a broker that waits for the agreed time looks for brokers that have registered since.
const REGISTRATION_POLL: Duration = Duration::from_millis(20);

/// A broker whose last response is older counts as unreachable. One missed poll does not suffice.
const RESPONSE_AGE_MAX: Duration = Duration::from_secs(10);

/// How long an acknowledgement of losses waits for the controller.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(20);

/// For how long anonymous callers get the same report, unless the metadata changes.
const CACHE_TIME: Duration = Duration::from_millis(250);

/// The health state of one broker. Shared by all threads.
pub(crate) struct Monitor {
    broker: Arc<Broker>,
    security: Arc<Security>,
    kafka: Arc<KafkaFrontend>,
    mqtt: Arc<MqttFrontend>,
    links: Arc<Links>,
    /// Security settings change only with a restart.
    security_digests: Vec<(String, u64)>,
    pub(super) tls_probe: OnceLock<TlsProbe>,
    /// Counting locks every replica, so the polls of other brokers get the last count.
    offline_replicas: AtomicU64,
    /// The last response of each other broker.
    responses: Lock<BTreeMap<BrokerId, PollResponse>>,
    public: Lock<Option<CachedReport>>,
}

struct PollResponse {
    requested_at: Duration,
    health: Arc<BrokerHealth>,
    topics: Arc<TopicHealth>,
    link_backlog: Option<BacklogHealth>,
    missed: MissedOffsets,
}

struct CachedReport {
    expires: Duration,
    metadata_version: u64,
    report: Report,
}

impl Monitor {
    pub(crate) fn new(
        broker: &Arc<Broker>,
        security: &Arc<Security>,
        kafka: &Arc<KafkaFrontend>,
        mqtt: &Arc<MqttFrontend>,
        links: &Arc<Links>,
    ) -> Arc<Self> {
        let (statics, settings) = (broker.metadata().statics(), broker.settings());
        Arc::new(Self {
            broker: Arc::clone(broker),
            security: Arc::clone(security),
            kafka: Arc::clone(kafka),
            mqtt: Arc::clone(mqtt),
            links: Arc::clone(links),
            security_digests: security::digests(statics, settings.security.has_authorizer),
            tls_probe: OnceLock::new(),
            offline_replicas: AtomicU64::new(0),
            responses: Lock::default(),
            public: Lock::default(),
        })
    }

    /// Adds the handlers of the other brokers' polls and of the command line's request.
    pub(crate) fn add_handlers(self: &Arc<Self>, handlers: &mut Handlers) {
        handlers.add(self, async |this, _, _: DescribeBrokerHealth| {
            Ok((this.local_health(), this.topic_health()))
        });
        handlers.add(self, async |this, _, _: DescribeLinkBacklog| {
            Ok((link_backlog::local_health(&this.broker), this.own_missed()))
        });
        handlers.add(self, async |this, _, _: AcknowledgeLosses| {
            this.acknowledge_losses().await
        });
        handlers.add(self, async |this, _, _: DescribeHealth| {
            // The status is `down` whatever the others report, and most of them would time out.
            if this.broker.lease_expired() {
                return Ok(this.report());
            }
            let began = this.broker.runtime().mono();
            this.poll().await;
            Ok(assess(&this.facts(began)))
        });
    }

    /// Polls the other brokers in a task of the calling thread, until the broker stops.
    pub(crate) fn start(self: &Arc<Self>) {
        if self.broker.is_alone() {
            return;
        }
        let (monitor, runtime) = (Arc::downgrade(self), self.broker.runtime().clone());
        self.broker.runtime().spawn("health monitor", async move {
            while let Some(this) = monitor.upgrade().filter(|it| !it.broker.is_stopping()) {
                this.count_offline_replicas();
                this.poll().await;
                drop(this);
                runtime.sleep(POLL_INTERVAL).await;
            }
        });
    }

    /// Waits until this broker has read the other clocks and follows the agreed time, so that it stamps
    /// no record with a wrong one. Gives up after [`POLL_TIMEOUT`].
    pub(crate) async fn await_agreed_clock(self: &Arc<Self>) {
        let (runtime, clocks) = (self.broker.runtime(), self.broker.peer_clocks());
        let (mut asked, pending) = (vec![self.broker.metadata().broker()], Rc::new(Cell::new(0)));
        let deadline = runtime.mono() + POLL_TIMEOUT;
        while runtime.mono() < deadline {
            // Fenced brokers count too, because after a power loss all of them are.
            for id in self.broker.metadata().state().broker_ids() {
                if !asked.contains(&id) && !self.broker.is_alone() {
                    asked.push(id);
                    self.read_clock(id, &pending);
                }
            }
            let has_read_all = || {
                pending.get() == 0
                    && (self.broker.is_alone() || asked.len() >= clocks.clock_count())
            };
            let is_agreed = || {
                (has_read_all() || clocks.last_majority_time_ms().is_some())
                    && clocks.agreed_time_ms().abs_diff(runtime.wall_ms()) < START_CLOCK_ERROR_MS
            };
            let agreed = clocks.changed.wait_until(is_agreed);
            if timeout(runtime, REGISTRATION_POLL, agreed).await.is_some() {
                return;
            }
        }
    }

    /// Reads the clock of the broker `id` in the background, and counts that in `pending` meanwhile.
    fn read_clock(self: &Arc<Self>, id: BrokerId, pending: &Rc<Cell<usize>>) {
        let (this, pending) = (Arc::clone(self), Rc::clone(pending));
        pending.update(|count| count + 1);
        self.broker.runtime().spawn("read-clock", async move {
            let clocks = this.broker.peer_clocks();
            for (id, (health, _)) in this.call_each(&[id], DescribeBrokerHealth {}).await {
                clocks.observe(id, health.wall_ms, health.majority_wall_ms);
            }
            pending.update(|count| count - 1);
            clocks.changed.notify_all();
        });
    }

    /// See [`crate::Server::health`].
    pub(super) fn report(&self) -> Report {
        let now = self.broker.runtime().mono();
        assess(&self.facts(now.saturating_sub(RESPONSE_AGE_MAX)))
    }

    /// See [`super::Health::health`].
    pub(super) fn public_report(&self) -> Report {
        let (runtime, metadata_version) = (self.broker.runtime(), self.broker.metadata().version());
        if let Some(cached) = &*self.public.lock()
            && cached.metadata_version == metadata_version
            && runtime.mono() < cached.expires
        {
            return cached.report.clone();
        }
        runtime.mark("health.assessed");
        let report = self.report().restricted(&|_| false);
        *self.public.lock() = Some(CachedReport {
            expires: runtime.mono() + CACHE_TIME,
            metadata_version,
            report: report.clone(),
        });
        report
    }

    /// Asks the other unfenced brokers once, concurrently.
    async fn poll(&self) {
        let (metadata, began) = (self.broker.metadata(), self.broker.runtime().mono());
        let others: Vec<BrokerId> = (metadata.state().brokers())
            .filter(|it| !it.fenced && it.id != metadata.broker())
            .map(|it| it.id)
            .collect();
        self.responses.lock().retain(|id, _| others.contains(id));
        let has_backlogs = self.broker.level() >= ClusterLevel::KNOWN_READERS
            && (metadata.state().links().iter().next().is_some()
                || !self.broker.settings().mqtt_bridges.is_empty());
        let linking = if has_backlogs { &others[..] } else { &[] };
        let (received, backlogs) = join(
            self.call_each(&others, DescribeBrokerHealth {}),
            self.call_each(linking, DescribeLinkBacklog {}),
        )
        .await;
        let mut backlogs = BTreeMap::from_iter(backlogs);
        let mut responses = self.responses.lock();
        for (id, (health, topics)) in received {
            let previous = responses.get(&id);
            // Polls can overlap, and end in any order.
            if previous.is_none_or(|it| it.requested_at <= began) {
                self.broker
                    .peer_clocks()
                    .observe(id, health.wall_ms, health.majority_wall_ms);
                let health = Arc::new(health);
                plant!("health-keeps-first-report" => let health =
                    Arc::clone(previous.map_or(&health, |it| &it.health)));
                let (link_backlog, missed) = backlogs.remove(&id).unwrap_or_default();
                let response = PollResponse {
                    requested_at: began,
                    health,
                    topics: Arc::new(topics),
                    link_backlog,
                    missed,
                };
                responses.insert(id, response);
            }
        }
        let rooms = responses
            .values()
            .map(|response| response.health.replicated_room_bytes as usize);
        self.broker
            .limit_monitor()
            .memory()
            .set_peer_room(rooms.min());
    }

    /// Sends `request` to `brokers`, and returns the responses that arrive in time.
    async fn call_each<R: Request + Clone>(
        &self,
        brokers: &[BrokerId],
        request: R,
    ) -> Vec<(BrokerId, R::Response)> {
        let calls = brokers.iter().map(|id| (*id, request.clone()));
        let router = Router::shared(Arc::clone(&self.broker));
        let received = router.call_each(calls.collect(), POLL_TIMEOUT, false).await;
        let received = brokers.iter().zip(received);
        received
            .filter_map(|(id, it)| Some((*id, it?.ok()?)))
            .collect()
    }

    /// What this broker knows now, with the responses that were requested at `since` or later.
    fn facts(&self, since: Duration) -> Facts {
        let (metadata, catalog) = (self.broker.metadata(), self.broker.catalog());
        let state = metadata.state();
        let is_unfenced = |id| state.broker(id).is_some_and(|it| !it.fenced);
        let mut brokers = Brokers::new();
        let mut topics = TopicReports::new();
        let mut backlogs = BTreeMap::new();
        for (id, response) in &*self.responses.lock() {
            if response.requested_at >= since && is_unfenced(*id) {
                brokers.insert(*id, Arc::clone(&response.health));
                topics.insert(*id, Arc::clone(&response.topics));
                backlogs.extend(response.link_backlog.clone().map(|backlog| (*id, backlog)));
            }
        }
        self.count_offline_replicas();
        brokers.insert(metadata.broker(), Arc::new(self.local_health()));
        topics.insert(metadata.broker(), Arc::new(self.topic_health()));
        let members = metadata.quorum().status().members;
        let members: Vec<_> = members.iter().map(|it| (it.id, it.is_voter)).collect();
        let min_isr = |topic: &Topic| match catalog.with_id(topic.id) {
            Some(entry) => entry.settings.min_insync_replicas,
            None => metadata.topic_settings(topic).min_insync_replicas,
        };
        let mut cluster = ClusterFacts::of(&state, &members, &brokers, &min_isr);
        cluster.lacks_controller = self.broker.live_controller().is_none();
        cluster.backups = BackupFacts {
            state: Arc::clone(state.backups()),
            verification: state.verification().cloned(),
            interval_ms: self.broker.settings().remote.backup_interval_ms,
            now_ms: self.broker.runtime().wall_ms(),
        };
        cluster.deletion = retention::DeletionFacts::of(&state, self.broker.peer_clocks());
        cluster.losses = LossFacts::of(&state, state.reader_losses(), &self.missed());
        cluster.sites = super::sites::SiteFacts::of(&state, self.broker.runtime().wall_ms());
        let own_backlog = link_backlog::local_health(&self.broker);
        backlogs.extend(own_backlog.map(|backlog| (metadata.broker(), backlog)));
        cluster.link_backlogs = backlogs.into_iter().collect();
        let own = BrokerFacts::of(&self.broker);
        plant!("health-ignores-isolation" => cluster.lacks_controller = false);
        plant!("health-ignores-isolation" => let own = with_valid_lease(own));
        plant!("health-ignores-other-brokers" => cluster = ClusterFacts::default());
        plant!("health-expects-replicas-everywhere" =>
            cluster.under_replicated.count = count_with_isr_below(&state, cluster.node_count));
        Facts {
            id: metadata.broker(),
            own,
            cluster,
            brokers,
            topics,
        }
    }

    fn own_missed(&self) -> MissedOffsets {
        missed_offsets(&self.broker.metadata().state(), &self.links.statuses())
    }

    /// What the links have missed, by the highest count that any broker has reported.
    fn missed(&self) -> MissedOffsets {
        let mut missed = self.own_missed();
        for (key, count) in self.responses.lock().values().flat_map(|it| &it.missed) {
            let known = missed.entry(*key).or_default();
            *known = (*count).max(*known);
        }
        missed
    }

    /// Handles [`AcknowledgeLosses`].
    async fn acknowledge_losses(&self) -> Response<AcknowledgeLosses> {
        if self.broker.level() < ClusterLevel::KNOWN_READERS {
            return Err(PeerRejection::impossible(LossesUnsupported));
        }
        self.poll().await;
        let missed = self.missed();
        let request = ClearReaderLosses(missed.clone());
        let before = self.broker.call_controller(request, COMMIT_TIMEOUT).await;
        let before = before.map_err(PeerRejection::unavailable)??;
        let mut report = Report::OK;
        LossFacts::of(&self.broker.metadata().state(), &before, &missed).describe("", &mut report);
        Ok(report.reasons)
    }

    fn count_offline_replicas(&self) {
        let catalog = self.broker.catalog();
        let replicas = catalog.topics().flat_map(|topic| &topic.partitions);
        let offline = replicas.filter(|replica| match replica {
            HostedPartition::Online(partition) => matches!(partition.status(), Status::Offline(_)),
            other => other.is_offline(),
        });
        self.offline_replicas
            .store(offline.count() as u64, Ordering::Relaxed);
    }

    fn topic_health(&self) -> TopicHealth {
        let now = self.broker.runtime().mono();
        TopicHealth {
            unmappable_records: self.mqtt.stats().recent_unmappable(now),
            blocked_dead_letters: self.kafka.blocked_dead_letters(),
            unhealthy_links: self
                .links
                .statuses()
                .iter()
                .filter_map(links::local_health)
                .collect(),
        }
    }

    fn local_health(&self) -> BrokerHealth {
        let settings = self.broker.settings();
        let bridges = self.mqtt.bridges().into_iter();
        let failing = bridges.filter_map(|(name, it)| {
            Some(FailingBridge {
                name,
                cause: it.failure?,
                backlog: it.backlog,
                is_backlog_exact: it.is_backlog_exact,
            })
        });
        let mut security_digests = self.security_digests.clone();
        if self.broker.metadata().state().users().is_some() {
            security_digests.retain(|(name, _)| name != security::INITIAL_USERS);
        }
        let store_problems = self.broker.tiers().store().problems();
        BrokerHealth {
            is_disk_full: self.broker.disk_is_full(),
            offline_replicas: self.offline_replicas.load(Ordering::Relaxed),
            corrupt_replicas: self.broker.corrupt_replica_count() as u64,
            sessions_at_risk: self.mqtt.stats().at_risk_count(),
            mqtt_topic_error: mqtt_topic_error(&self.broker),
            failing_bridges: failing.collect(),
            default_replication_factor: settings.default_replication_factor,
            listed_nodes: settings.cluster_nodes.iter().map(|it| it.id).collect(),
            security_digests,
            login_hook_failure: self.security.login_hook_failure(),
            exceeds_volume: self.broker.retention_budget().exceeds_volume(),
            retention_shortage: self.broker.disk_space().retention_shortage(),
            has_failed_removals: self.broker.has_failed_removals(),
            wall_ms: self.broker.runtime().system_wall_ms(),
            majority_wall_ms: self.broker.peer_clocks().last_majority_time_ms(),
            tls_problems: self.tls_probe.get().map(tls::codes).unwrap_or_default(),
            reached_limits: limits::reached(&self.broker),
            exceeded_limits: limits::exceeded(&self.broker),
            replicated_room_bytes: self.broker.limit_monitor().memory().replicated_room() as u64,
            failing_store_activities: store_problems
                .iter()
                .map(|(it, error)| (it.name().to_owned(), error.clone()))
                .collect(),
            relayed_brokers: self
                .broker
                .peers()
                .map(|peers| peers.relayed_nodes())
                .unwrap_or_default(),
            lacks_store: settings.remote.store.is_none()
                && self
                    .broker
                    .catalog()
                    .topics()
                    .any(|it| it.settings.tiering.is_some()),
        }
    }
}

/// The cause for the first MQTT topic that the broker cannot create, unless the cause names topics.
fn mqtt_topic_error(broker: &Broker) -> Option<String> {
    let rejected = rejected_topics(broker);
    let is_other = |name: &str| [AUDIT_TOPIC, OFFSETS_TOPIC, TRANSACTIONS_TOPIC].contains(&name);
    let (name, why) = rejected.into_iter().find(|(name, _)| !is_other(name))?;
    let state = broker.metadata().state();
    Some(if state.check_new_name(&name).is_err() {
        "the name cannot be used".to_owned()
    } else {
        why
    })
}

/// Planted bug: hides an expired lease.
#[cfg(debug_assertions)]
fn with_valid_lease(facts: BrokerFacts) -> BrokerFacts {
    BrokerFacts {
        is_lease_expired: false,
        ..facts
    }
}

/// Planted bug: counts the partitions whose ISR has fewer than `node_count` members.
#[cfg(debug_assertions)]
fn count_with_isr_below(
    state: &highwater_metadata::state::MetadataState,
    node_count: usize,
) -> u64 {
    let partitions = state.topics().flat_map(|topic| topic.partitions.iter());
    partitions
        .filter(|partition| partition.in_sync.len() < node_count)
        .count() as u64
}
