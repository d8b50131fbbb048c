//! The workload of a run: producers, consumers, groups, transactions, admin and MQTT clients.

mod codec;
pub(crate) mod deposed;
pub(crate) mod direct;
mod finals;
mod inspector;
pub(crate) mod private_api;
pub(crate) mod rebalancer;
pub(crate) mod reconfigurer;
pub(crate) mod records;
pub(crate) mod route;
pub(crate) mod single;
pub(crate) mod vanishing;
pub(crate) mod wire;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::SimNet;
use highwater_testbed::{ClientError, Connector};
use highwater_types::{Offset, TopicIdPartition};

use crate::exemption::Exemptions;
use crate::groups::clients::{commits, consumer_group, group, idle_member, static_members};
use crate::history::{Failure, History, TopicPartition};
use crate::log::clients::{
    acks_zero, admin, consumer, delete_records, latency, lookup, min_bytes, probe, producer,
    reassignment, recreate, repeater, rules,
};
use crate::nemesis::FaultActivity;
use crate::plan::{Durability, ExtraClient, Plan};
use crate::remote::watch::StoreWatch;
use crate::runtime::Marks;
use crate::share::ShareGroup;
use crate::trace::{Event, Trace, VIOLATION};
use crate::upgrade::LevelChecker;
use crate::watch::{LossTracker, Retention};
use crate::world::{CLIENTS, SimCluster};
use crate::{exec, keyed, mqtt};

pub(crate) use crate::groups::clients::consumer_group::MEMBER_TRANSACTIONAL_IDS;
pub use crate::keyed::clients::KeyedFinals;
pub(crate) use codec::CODECS;
pub use finals::{FinalLog, FinalState};
pub(crate) use single::{Acks, SingleProducer};
pub(crate) use wire::API_EVENTS;

/// The connect and request timeouts: first for a single-node broker, then for a cluster, where a
/// client can fail over to another broker.
const CLIENT_TIMEOUTS: [(Duration, Duration); 2] = [
    (Duration::from_secs(2), Duration::from_secs(8)),
    (Duration::from_millis(700), Duration::from_secs(4)),
];

/// The phase of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Clients run while faults are injected.
    Faults,
    /// The faults have ended. Clients start no new work and must finish their pending work.
    Drain,
    /// The run is over.
    Done,
}

/// State shared by all clients.
pub struct Workload {
    /// The plan of the run.
    pub plan: Plan,
    /// The brokers.
    pub cluster: Rc<SimCluster>,
    /// The clients' machine on the network.
    pub net: SimNet,
    /// Opens connections on `net`.
    pub connector: Connector,
    /// The trace of the run.
    pub trace: Trace,
    /// The client history.
    pub history: RefCell<History>,
    /// How often each exemption was used.
    pub exemptions: Exemptions,
    /// The current phase.
    pub phase: Cell<Phase>,
    /// Set when the faults end, to stop new reassignments. Each one replicates a whole log.
    pub reassignments_stopped: Cell<bool>,
    /// The state of the topic that is deleted and recreated.
    pub recreated: RefCell<recreate::Recreated>,
    /// How far the replicas of `mqtt.messages` have been read into the history.
    pub(crate) mqtt_cursors: RefCell<mqtt::watch::Cursors>,
    /// The steps of the QoS 2 exchange that faults wait for.
    pub(crate) qos2_traps: mqtt::clients::Qos2Traps,
    /// The coverage counters of the run.
    pub marks: Marks,
    /// Clients that have not finished, by name.
    pub busy: RefCell<std::collections::BTreeSet<String>>,
    /// When faults were active, and their counts.
    pub(crate) faults: FaultActivity,
    /// Decides when partitions may lose acknowledged records.
    pub(crate) losses: RefCell<LossTracker>,
    /// Decides which records may be deleted.
    pub(crate) retention: RefCell<Retention>,
    /// The tiers and backups in the object store.
    pub(crate) remote: RefCell<StoreWatch>,
    /// What is known about the cluster level.
    pub(crate) upgrade: RefCell<LevelChecker>,
    /// The state and the history of the share group.
    pub(crate) share: ShareGroup,
}

impl Workload {
    /// Creates the workload of `plan` for the brokers in `world`.
    pub fn new(plan: Plan, world: Rc<SimCluster>, trace: Trace, marks: Marks) -> Rc<Self> {
        let net = world.net().machine(CLIENTS);
        Rc::new(Self {
            plan,
            connector: Connector::new(net.clone(), |limit| Box::pin(exec::sleep(limit))),
            net,
            cluster: world,
            trace,
            history: RefCell::new(History::default()),
            exemptions: Exemptions::default(),
            phase: Cell::new(Phase::Faults),
            reassignments_stopped: Cell::new(false),
            recreated: RefCell::default(),
            mqtt_cursors: RefCell::default(),
            qos2_traps: mqtt::clients::Qos2Traps::default(),
            marks,
            busy: RefCell::default(),
            faults: FaultActivity::default(),
            losses: RefCell::default(),
            retention: RefCell::default(),
            remote: RefCell::default(),
            upgrade: RefCell::default(),
            share: ShareGroup::default(),
        })
    }

    /// Creates the plan's topics. Called when the brokers are up, before any fault.
    ///
    /// # Errors
    /// A liveness failure if the topics are not created in time.
    pub async fn set_up(self: &Rc<Self>) -> Result<(), Failure> {
        admin::create_planned_topics(self).await
    }

    /// Starts every client.
    pub fn start(self: &Rc<Self>) {
        for (number, plan) in self.plan.producers.iter().enumerate() {
            let producer = producer::Producer::new(self.clone(), number as u16, plan.clone());
            self.spawn(format!("prod{number}"), producer.run());
        }
        for number in 0..self.plan.consumers {
            let consumer = consumer::Consumer::new(self.clone(), number);
            self.spawn(format!("cons{number}"), consumer.run());
        }
        if self.plan.commits {
            self.spawn("commits".to_owned(), commits::run(self.clone()));
        }
        for number in 0..self.plan.members {
            let member = group::Member::new(self.clone(), number);
            self.spawn(format!("memb{number}"), member.run());
        }
        if self
            .plan
            .all_topics()
            .any(|(_, topic)| topic.deletes_records)
        {
            self.spawn("trim".to_owned(), delete_records::run(self.clone()));
        }
        self.spawn("lookup".to_owned(), lookup::run(self.clone()));
        if self.plan.recreate {
            self.spawn("again".to_owned(), recreate::run(self.clone()));
            self.spawn("rprod".to_owned(), recreate::produce(self.clone()));
        }
        if self.plan.churn {
            self.spawn("admin".to_owned(), admin::churn(self.clone()));
        }
        if self.plan.measures_latency {
            self.spawn("latency".to_owned(), latency::run(self.clone()));
        }
        if self.plan.brokers > 1 {
            self.spawn("stale".to_owned(), deposed::run(self.clone()));
        }
        if self.plan.churn && self.plan.brokers > 2 {
            self.spawn("failover".to_owned(), admin::across_failovers(self.clone()));
        }
        if self.plan.reassigns {
            self.spawn("moves".to_owned(), reassignment::run(self.clone()));
        }
        if self.plan.alters_min_isr {
            self.spawn("rules".to_owned(), rules::run(self.clone()));
        }
        for client in &self.plan.clients.extra {
            self.start_extra(*client);
        }
        consumer_group::start(self);
        vanishing::start(self);
        mqtt::clients::start(self);
        keyed::clients::start(self);
        crate::remote::start(self);
        crate::upgrade::start(self);
        crate::share::start(self);
    }

    fn start_extra(self: &Rc<Self>, client: ExtraClient) {
        let (name, workload) = (client.kind().to_owned(), self.clone());
        match client {
            ExtraClient::AcksZero => self.spawn(name, acks_zero::run(workload)),
            ExtraClient::MinBytes => self.spawn(name, min_bytes::run(workload)),
            ExtraClient::IdleMember => self.spawn(name, idle_member::run(workload)),
            ExtraClient::StaticMembers => self.spawn(name, static_members::run(workload)),
            ExtraClient::Inspector => self.spawn(name, inspector::run(workload)),
            ExtraClient::Reconfigurer => self.spawn(name, reconfigurer::run(workload)),
            ExtraClient::Repeater => self.spawn(name, repeater::run(workload)),
            ExtraClient::Rebalancer | ExtraClient::Decommissioner => {
                self.spawn(name, rebalancer::run(workload))
            }
        }
    }

    pub(crate) fn spawn(self: &Rc<Self>, name: String, client: impl Future<Output = ()> + 'static) {
        self.busy.borrow_mut().insert(name.clone());
        let workload = self.clone();
        exec::spawn(async move {
            client.await;
            workload.busy.borrow_mut().remove(&name);
        });
    }

    /// Reads the final state with new clients.
    ///
    /// # Errors
    /// A liveness failure if it cannot be read in time.
    pub async fn read_back(self: &Rc<Self>) -> Result<FinalState, Failure> {
        finals::read(self).await
    }

    /// Checks that every partition accepts a write.
    ///
    /// # Errors
    /// A liveness failure if a partition does not acknowledge in time.
    pub async fn probe(self: &Rc<Self>) -> Result<(), Failure> {
        probe::run(self).await
    }

    /// Records an acks=all acknowledgement from broker `node`: all offsets of `place` below `end`
    /// are committed.
    pub fn record_ack(&self, node: u8, place: TopicPartition, end: i64) {
        if self.plan.forwards {
            // The write may have been forwarded to another broker, whose leader epoch this one does
            // not know.
            return;
        }
        // A Produce response carries no leader epoch. If the broker has become a follower since, its
        // current epoch is another leader's. If its log has become shorter, the response is from an
        // earlier epoch.
        if self.cluster.log_end_as_leader(node, place) >= Some(end)
            && let Some(epoch) = self.cluster.epoch_at(node, place)
        {
            self.history
                .borrow_mut()
                .record_committed(place, epoch.0, end);
        }
    }

    /// The first violation detected so far.
    pub fn first_violation(&self) -> Option<Failure> {
        self.history.borrow().failures.first().cloned()
    }

    /// Every partition of the plan.
    pub fn partitions(&self) -> Vec<TopicPartition> {
        self.plan.partitions().collect()
    }

    /// The partitions that are not part of the keyed workload.
    pub fn plain_partitions(&self) -> Vec<TopicPartition> {
        self.plan.plain_partitions().collect()
    }

    /// The replication factor of topics that are not in the plan.
    pub fn replication(&self) -> i16 {
        i16::from(self.plan.brokers.min(3))
    }

    /// The connect timeout and the request timeout.
    pub fn timeouts(&self) -> (Duration, Duration) {
        CLIENT_TIMEOUTS[usize::from(!self.cluster.is_single_node())]
    }

    /// The `durability` setting of the topic of `place`.
    pub fn durability(&self, place: TopicPartition) -> Durability {
        self.plan.topic(place).durability
    }

    /// Whether a fault so far may legitimately have lost acknowledged records of `place`. A client
    /// may keep state from before a loss, so this stays true after the partition has recovered.
    pub fn may_lose(&self, place: TopicPartition) -> bool {
        self.losses.borrow_mut().observe(self, place);
        self.history.borrow().losses.any(place)
    }

    /// Whether a fault so far may legitimately have lost a record of `place` with this `timestamp`.
    pub fn may_lose_since(&self, place: TopicPartition, timestamp: i64) -> bool {
        let losses = || (self.history.borrow().losses).of_record(place, None, timestamp);
        self.may_lose(place) && losses().is_some()
    }

    /// The highest log start offset of `place` that DeleteRecords and retention justify now.
    pub fn start_max(&self, place: TopicPartition) -> i64 {
        self.observe_log(place);
        self.retention.borrow().start_max(place)
    }

    /// Tracks what each partition may lose, and checks what it has deleted. Besides the periodic
    /// calls, it is called before a fault stops a broker and thus hides its state.
    pub fn observe_logs(&self) {
        self.plan
            .partitions()
            .for_each(|place| self.observe_log(place));
        if self.plan.remote.is_some() && self.first_violation().is_none() {
            let checked = self.remote.borrow_mut().check(self);
            checked.unwrap_or_else(|failure| self.fail(failure));
        }
    }

    fn observe_log(&self, place: TopicPartition) {
        self.losses.borrow_mut().observe(self, place);
        if self.may_advance_local_start(place) && self.first_violation().is_none() {
            let checked = self.retention.borrow_mut().check(self, place);
            checked.unwrap_or_else(|failure| self.fail(failure));
        }
    }

    /// Records that the checkpoint of `node` may be unusable. The metadata may then report data
    /// loss for a partition whose log is complete.
    pub fn note_checkpoint_unreliable(&self, node: u8) {
        let places = self.partitions().into_iter();
        let held = places.filter(|place| self.cluster.has_replica(node, *place));
        self.history.borrow_mut().unverifiable.extend(held);
    }

    /// Records that the checkpoint of `node` is corrupt.
    pub fn note_checkpoint_corrupt(&self, node: u8) {
        self.note_checkpoint_unreliable(node);
        self.cluster.node(node).note_unverifiable_start();
    }

    /// Whether the log start offset of `place` may advance.
    pub fn may_advance_log_start(&self, place: TopicPartition) -> bool {
        self.plan.topic(place).may_advance_log_start() || self.reported_head_losses(place) > 0
    }

    /// Whether the replicas of `place` may delete their oldest records, which the tier may still have.
    pub fn may_advance_local_start(&self, place: TopicPartition) -> bool {
        self.may_advance_log_start(place) || self.plan.is_tiered(self.plan.topic(place))
    }

    /// `offset`, or the end of the records from there that an unclean election has lost before their
    /// upload. The tier has a placeholder for those.
    pub fn skip_tier_gap(&self, place: TopicPartition, offset: i64) -> i64 {
        let gap_end = || {
            let key = TopicIdPartition::new(
                self.cluster.topic_id(&place.topic_name()).0?,
                place.partition as u32,
            );
            self.remote
                .borrow_mut()
                .gap_end(self, key, Offset::from_wire(offset)?)
        };
        let end = (self.reported_head_losses(place) > 0)
            .then(gap_end)
            .flatten();
        end.map_or(offset, |end| self.skip_tier_gap(place, end.wire()))
    }

    /// How often a leader has logged that it lacks its oldest segments, if the topic of `place`
    /// allows the election of such a replica.
    pub fn reported_head_losses(&self, place: TopicPartition) -> u64 {
        if self.plan.topic(place).unclean {
            self.marks.count("partition.leads-without-head")
        } else {
            0
        }
    }

    /// Adds a line from `client` to the trace.
    pub fn log(&self, client: &str, what: String) {
        let event = Event::Client {
            client: client.into(),
            what: what.into(),
        };
        self.trace.add(exec::now(), event);
    }

    /// Records a property violation.
    pub fn fail(&self, failure: Failure) {
        self.trace.add(
            exec::now(),
            Event::Fault(format!("{VIOLATION}: {}", failure.property).into()),
        );
        self.trace.freeze();
        self.history.borrow_mut().failures.push(failure);
    }

    /// Logs a failed request. Only a malformed response is a violation.
    pub fn log_error(&self, client: &str, error: &ClientError) {
        self.log(client, error.to_string());
        if let ClientError::Malformed(why) = error {
            let failure = Failure::safety(
                "protocol conformance: every response is well-formed",
                why.clone(),
            );
            self.fail(failure);
        }
    }
}

/// Whether `code` is a retriable error that a broker may return during faults or startup.
pub(crate) fn is_retriable(code: i16) -> bool {
    // UNKNOWN_TOPIC_OR_PARTITION, LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER,
    // REQUEST_TIMED_OUT, NOT_ENOUGH_REPLICAS(_AFTER_APPEND), KAFKA_STORAGE_ERROR,
    // COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR,
    // NOT_CONTROLLER, FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH, OFFSET_NOT_AVAILABLE,
    // UNKNOWN_TOPIC_ID.
    [3, 5, 6, 7, 14, 15, 16, 19, 20, 41, 56, 74, 75, 78, 100].contains(&code)
}
