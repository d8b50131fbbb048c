//! What the clients, the faults and the checkers of a run share, and the trait of a workload.

pub(crate) mod backup;
mod check;
mod judged;
pub(crate) mod limits;
mod losses;
pub(crate) mod qos2_traps;
pub(crate) mod retention;
pub(crate) mod store;
mod topics;
mod workload;

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::SimNet;
use highwater_testbed::{ClientError, Connector};
use highwater_types::{Offset, TopicIdPartition};

use self::limits::Limits;
use self::losses::LossTracker;
use self::qos2_traps::Qos2Traps;
use self::retention::Retention;
use self::store::StoreWatch;
use crate::cluster::runtime::Marks;
use crate::cluster::{CLIENTS, FaultActivity, SimCluster};
use crate::exec;
use crate::exemption::Exemptions;
use crate::history::extensions::Extensions;
use crate::history::{Failure, History, TopicPartition};
use crate::plan::{Durability, Plan, Setup};
use crate::trace::{Event, Trace, VIOLATION};

pub use check::{CheckInput, FinalLog, FinalState};
pub use judged::Judged;
pub(crate) use workload::{Checked, OptionalClient, OptionalClients, Workload};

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
pub struct Run {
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
    /// The steps of the QoS 2 exchange that faults wait for.
    pub(crate) qos2_traps: Qos2Traps,
    /// The coverage counters of the run.
    pub marks: Marks,
    /// Clients that have not finished, by name.
    pub busy: RefCell<std::collections::BTreeSet<String>>,
    /// When faults were active, and their counts.
    pub(crate) faults: FaultActivity,
    /// Decides which rejections are justified.
    pub(crate) limits: Limits,
    /// Decides when partitions may lose acknowledged records.
    pub(crate) losses: RefCell<LossTracker>,
    /// The offsets from which partitions outside the plan may have lost records, until the checkers of
    /// the brokers' state take note.
    pub(crate) unplanned_cuts: RefCell<Vec<(TopicIdPartition, u64)>>,
    /// How often a restore or a recovery may have lost the state of coordinators.
    pub(crate) coordinator_losses: Cell<u32>,
    /// When the machines were stopped for `cluster recover`.
    pub(crate) recovered_at: Cell<Option<Duration>>,
    /// Decides which records may be deleted.
    pub(crate) retention: RefCell<Retention>,
    /// The tiers and backups in the object store.
    pub(crate) remote: RefCell<StoreWatch>,
    /// What the workloads need from the cluster.
    pub(crate) setup: Setup,
    /// The workloads, in the order in which they start and finish.
    pub(crate) workloads: Vec<Box<dyn Workload>>,
    /// The further clusters of a run with links. Only the first cluster has them.
    pub(crate) others: Vec<Rc<Run>>,
    /// The first violation in any cluster.
    violation: Rc<OnceCell<Failure>>,
    state: Extensions,
}

impl Run {
    /// Creates the run of `plan` for the brokers in `world`.
    pub(crate) fn new(
        plan: Plan,
        workloads: Vec<Box<dyn Workload>>,
        world: Rc<SimCluster>,
        trace: Trace,
        marks: Marks,
        (others, violation): (Vec<Rc<Self>>, Rc<OnceCell<Failure>>),
    ) -> Rc<Self> {
        let net = world.net().machine(CLIENTS);
        Rc::new(Self {
            setup: plan.setup(),
            plan,
            connector: Connector::new(net.clone(), |limit| Box::pin(exec::sleep(limit))),
            net,
            cluster: world,
            trace,
            history: RefCell::new(History::default()),
            exemptions: Exemptions::default(),
            phase: Cell::new(Phase::Faults),
            reassignments_stopped: Cell::new(false),
            qos2_traps: Qos2Traps::default(),
            marks,
            busy: RefCell::default(),
            faults: FaultActivity::default(),
            limits: Limits::default(),
            losses: RefCell::default(),
            unplanned_cuts: RefCell::default(),
            coordinator_losses: Cell::new(0),
            recovered_at: Cell::new(None),
            retention: RefCell::default(),
            remote: RefCell::default(),
            workloads,
            violation,
            others,
            state: Extensions::default(),
        })
    }

    /// A workload's own state. It must not refer to the run, which would then never be freed.
    pub(crate) fn state<T: Default + 'static>(&self) -> &T {
        self.state.get()
    }

    /// Starts a client. After the faults, the run waits for it to finish.
    pub(crate) fn spawn(self: &Rc<Self>, name: String, client: impl Future<Output = ()> + 'static) {
        self.busy.borrow_mut().insert(name.clone());
        let run = self.clone();
        exec::spawn(async move {
            client.await;
            run.busy.borrow_mut().remove(&name);
        });
    }

    /// Records an acks=all acknowledgement from broker `node`: all offsets of `partition` below `end`
    /// are committed.
    pub fn record_ack(&self, node: u8, partition: TopicPartition, end: i64) {
        if self.plan.forwards {
            // The write may have been forwarded to another broker, whose leader epoch this one does
            // not know.
            return;
        }
        // A Produce response carries no leader epoch. If the broker has become a follower since, its
        // current epoch is another leader's. If its log has become shorter, the response is from an
        // earlier epoch.
        if self.cluster.log_end_as_leader(node, partition) >= Some(end)
            && let Some(epoch) = self.cluster.epoch_at(node, partition)
        {
            self.history
                .borrow_mut()
                .record_committed(partition, epoch.0, end);
        }
    }

    /// The first violation detected so far.
    pub fn first_violation(&self) -> Option<Failure> {
        self.violation.get().cloned()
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

    /// The `durability` setting of the topic of `partition`.
    pub fn durability(&self, partition: TopicPartition) -> Durability {
        self.plan.topic(partition).durability
    }

    /// The permitted losses of `partition` up to now, oldest first.
    pub fn cuts(&self, partition: TopicPartition) -> Vec<crate::history::losses::Cut> {
        self.losses.borrow_mut().observe(self, partition);
        self.history.borrow().losses.of(partition)
    }

    /// The highest log start offset of `partition` that DeleteRecords and retention justify now.
    pub fn start_max(&self, partition: TopicPartition) -> i64 {
        self.observe_log(partition);
        self.retention.borrow().start_max(partition)
    }

    /// Tracks what each partition may lose, and checks what it has deleted. Besides the periodic
    /// calls, it is called before a fault stops a broker and thus hides its state.
    pub fn observe_logs(&self) {
        self.plan
            .partitions()
            .for_each(|partition| self.observe_log(partition));
        if self.plan.remote.is_some() && self.first_violation().is_none() {
            let checked = self.remote.borrow_mut().check(self);
            checked.unwrap_or_else(|failure| self.fail(failure));
        }
    }

    fn observe_log(&self, partition: TopicPartition) {
        self.losses.borrow_mut().observe(self, partition);
        if self.may_advance_local_start(partition) && self.first_violation().is_none() {
            let checked = self.retention.borrow_mut().check(self, partition);
            checked.unwrap_or_else(|failure| self.fail(failure));
        }
    }

    /// Records that the checkpoint of `node` may be unusable. The metadata may then report data
    /// loss for a partition whose log is complete.
    pub fn note_checkpoint_unreliable(&self, node: u8) {
        let partitions = self.partitions().into_iter();
        let held = partitions.filter(|partition| self.cluster.has_replica(node, *partition));
        self.history.borrow_mut().unverifiable.extend(held);
    }

    /// Records that the checkpoint of `node` is corrupt.
    pub fn note_checkpoint_corrupt(&self, node: u8) {
        self.note_checkpoint_unreliable(node);
        self.cluster.node(node).note_unverifiable_start();
    }

    /// Whether the log start offset of `partition` may advance.
    pub fn may_advance_log_start(&self, partition: TopicPartition) -> bool {
        self.plan.topic(partition).may_advance_log_start()
            || self.plan.disables_tiering(partition.topic)
            || self.reported_head_losses(partition) > 0
    }

    /// Whether the replicas of `partition` may delete their oldest records, which the tier may still have.
    pub fn may_advance_local_start(&self, partition: TopicPartition) -> bool {
        self.may_advance_log_start(partition) || self.plan.is_tiered(self.plan.topic(partition))
    }

    /// `offset`, or the end of the records from there that an unclean election has lost before their
    /// upload. The tier has a placeholder for those.
    pub fn skip_tier_gap(&self, partition: TopicPartition, offset: i64) -> i64 {
        let gap_end = || {
            let key = TopicIdPartition::new(
                self.cluster.topic_id(&partition.topic_name()).0?,
                partition.partition as u32,
            );
            self.remote
                .borrow_mut()
                .gap_end(self, key, Offset::from_wire(offset)?)
        };
        let end = (self.reported_head_losses(partition) > 0)
            .then(gap_end)
            .flatten();
        end.map_or(offset, |end| self.skip_tier_gap(partition, end.wire()))
    }

    /// How often a leader has logged that it lacks its oldest segments, if the topic of `partition`
    /// allows the election of such a replica.
    pub fn reported_head_losses(&self, partition: TopicPartition) -> u64 {
        if self.plan.topic(partition).unclean {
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
        self.violation.get_or_init(|| self.locate(failure));
    }

    /// Makes a `failure` of a further cluster say so. The timeline cannot follow its subject.
    pub(crate) fn locate(&self, mut failure: Failure) -> Failure {
        if let Some(name) = self.trace.cluster_name() {
            failure.detail = format!("in the {name} cluster, {}", failure.detail);
            failure.subject = Box::default();
        }
        failure
    }

    /// This cluster, and then the further ones.
    pub(crate) fn clusters(self: &Rc<Self>) -> impl Iterator<Item = &Rc<Self>> {
        std::iter::once(self).chain(&self.others)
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
