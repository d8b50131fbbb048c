//! The simulated cluster: its machines, and a global view of their state for faults and checkers.

pub(crate) mod activity;
mod batches;
mod budget;
mod changes;
mod clocks;
pub(crate) mod corruption;
mod health;
mod installation;
mod key_index;
pub(crate) mod mark_traps;
mod message_fault;
pub(crate) mod node;
pub(crate) mod process;
pub(crate) mod quorum;
pub(crate) mod replica;
pub(crate) mod runtime;
mod storage;
pub(crate) mod uplink;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::state::{MetadataState, PartitionState};
use highwater_partition::Partition;
use highwater_sim_runtime::{SimNet, SimObjects};
use highwater_types::{BrokerId, LeaderEpoch, TopicId, TopicIdPartition};

use self::budget::DiskBudget;
use self::changes::MetadataChanges;
use self::corruption::CorruptRange;
use self::message_fault::MessageFaults;
use self::quorum::QuorumObserver;
use self::runtime::Marks;
use crate::exec;
use crate::history::TopicPartition;
use crate::plan::{Durability, MessageRule, Plan, Target};
use crate::trace::Trace;

pub use self::activity::{FaultActivity, FaultCounts, Scope};
pub use self::batches::{Batch, Cursor, LogFiles};
pub use self::budget::Damage;
pub use self::key_index::{KeyIndex, RecordSummary};
pub use self::node::{Node, SimBroker, Status};

/// The machine number of the clients. Brokers have lower numbers.
pub const CLIENTS: u8 = highwater_timeline::CLIENTS;

/// The topic of the group coordinators.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The topic of the transaction coordinators.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The topic of the MQTT session coordinators.
pub const SESSIONS_TOPIC: &str = "__mqtt_sessions";

/// All broker machines of a run.
pub struct SimCluster {
    nodes: Vec<Node>,
    net: SimNet,
    /// The newest metadata observed on any broker, with its applied index. That broker may be down
    /// by now.
    newest: RefCell<Option<(u64, Arc<MetadataState>)>>,
    changes: RefCell<MetadataChanges>,
    quorum: QuorumObserver,
    /// The successive leaders of each partition.
    leader_history: RefCell<BTreeMap<TopicPartition, Vec<u8>>>,
    /// Machines that a fault has claimed: no other fault may stop or start them.
    claimed: RefCell<BTreeSet<u8>>,
    message_faults: MessageFaults,
    /// `min.insync.replicas` of each topic.
    min_in_sync: BTreeMap<u16, u8>,
    /// `min.insync.replicas` of the topics that are not in the plan.
    default_min_in_sync: u8,
    /// Partitions with `durability=fsync`, whose sealed segments are durable.
    synced: Vec<TopicPartition>,
    /// See [`Setup::coordinators`](crate::plan::Setup::coordinators).
    coordinators: BTreeMap<&'static str, (&'static str, String)>,
    /// All injected corruption, by broker. A power loss can undo a repair.
    corruptions: RefCell<Vec<(u8, CorruptRange)>>,
    budget: RefCell<DiskBudget>,
    marks: Marks,
    /// Brokers that have failed permanently.
    gone: RefCell<BTreeSet<u8>>,
    restores: Cell<u32>,
    restored_at: Cell<Option<Duration>>,
}

impl SimCluster {
    /// Creates the cluster from the machines `nodes` on `net`.
    pub fn new(plan: &Plan, nodes: Vec<Node>, net: SimNet, trace: &Trace, marks: &Marks) -> Self {
        let setup = plan.setup();
        let quorum = QuorumObserver::default();
        let fault = MessageFaults::new(plan, &net, trace, marks, quorum.inbox().clone());
        Self {
            nodes,
            net,
            newest: RefCell::default(),
            changes: RefCell::default(),
            quorum,
            leader_history: RefCell::default(),
            claimed: RefCell::default(),
            message_faults: fault,
            min_in_sync: plan
                .all_topics()
                .map(|(index, topic)| (index, topic.min_in_sync))
                .collect(),
            default_min_in_sync: setup.default_min_in_sync,
            synced: plan
                .partitions()
                .filter(|partition| plan.topic(*partition).durability == Durability::Fsync)
                .collect(),
            coordinators: setup.coordinators,
            corruptions: RefCell::default(),
            budget: RefCell::default(),
            marks: marks.clone(),
            gone: RefCell::default(),
            restores: Cell::new(0),
            restored_at: Cell::new(None),
        }
    }

    /// Forgets the old cluster. All machines are down, and one has a restored backup.
    pub fn on_restore(&self) {
        self.restores.update(|it| it + 1);
        self.restored_at.set(Some(exec::now()));
        self.newest.take();
        self.changes.take();
        self.budget.take();
        self.corruptions.take();
        self.quorum.leader_term.set(0);
    }

    /// When a restored cluster last replaced the previous one.
    pub fn restored_at(&self) -> Option<Duration> {
        self.restored_at.get()
    }

    /// How often a restored cluster has replaced the previous one. Checkers of the brokers' state then start over.
    pub fn restores(&self) -> u32 {
        self.restores.get()
    }

    /// Every machine, by number.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The machine with this number.
    pub fn node(&self, number: u8) -> &Node {
        &self.nodes[usize::from(number) - 1]
    }

    /// The network.
    pub fn net(&self) -> &SimNet {
        &self.net
    }

    /// The object store.
    pub fn objects(&self) -> &SimObjects {
        self.nodes[0].objects()
    }

    /// Every machine that may send to the broker `node`.
    pub fn senders_to(&self, node: u8) -> impl Iterator<Item = u8> {
        let all = self.nodes.iter().map(Node::number).chain([CLIENTS]);
        all.filter(move |other| *other != node)
    }

    /// Whether this is a single-node run.
    pub fn is_single_node(&self) -> bool {
        self.nodes.len() == 1
    }

    /// All brokers that are up.
    pub fn brokers(&self) -> impl Iterator<Item = (&Node, SimBroker)> {
        self.nodes
            .iter()
            .filter_map(|node| Some((node, node.broker()?)))
    }

    /// The newest metadata observed on any broker so far.
    pub fn latest_metadata(&self) -> Option<Arc<MetadataState>> {
        let mut newest = self.newest.borrow_mut();
        let ended = self.nodes().iter().filter_map(Node::take_final_metadata);
        let running =
            (self.brokers()).map(|(_, it)| (it.metadata().applied(), it.metadata().state()));
        for (applied, state) in ended.chain(running) {
            if newest.as_ref().is_none_or(|(known, _)| *known < applied) {
                let (known, old) = newest.take().unwrap_or_default();
                let mut changes = self.changes.borrow_mut();
                changes.record(&old, &state, applied > known + 1, exec::now());
                *newest = Some((applied, state));
            }
        }
        newest.as_ref().map(|(_, state)| Arc::clone(state))
    }

    /// A partition's state in the newest metadata.
    pub fn partition(&self, topic: &str, partition: i32) -> Option<PartitionState> {
        let truth = self.latest_metadata()?;
        let found = truth.topic(topic)?.partitions.get(partition as usize)?;
        Some(found.clone())
    }

    /// Whether broker `node` leads the partition according to the newest metadata. A deposed leader
    /// may return stale data.
    pub fn leads(&self, node: u8, topic: &str, partition: i32) -> bool {
        let state = self.partition(topic, partition);
        self.is_single_node() || state.is_some_and(|state| state.leader == Some(id_of(node)))
    }

    /// When broker `node` stopped leading a partition, given by topic and index. `None` if it leads
    /// the partition or never did.
    pub fn deposed_at(&self, node: u8, (topic, partition): (&str, i32)) -> Option<Duration> {
        let replica = (
            self.latest_metadata()?.topic(topic)?.id,
            partition as u32,
            node,
        );
        self.changes.borrow().deposed().get(&replica).copied()
    }

    /// The topic, partition index, broker and time of every [`SimCluster::deposed_at`].
    pub fn deposed(&self) -> Vec<(String, i32, u8, Duration)> {
        let (truth, changes) = (self.latest_metadata(), self.changes.borrow());
        let named = changes
            .deposed()
            .iter()
            .filter_map(|((id, index, node), at)| {
                let topic = truth.as_ref()?.topic_by_id(*id)?;
                Some((topic.name.to_string(), *index as i32, *node, *at))
            });
        named.collect()
    }

    /// The id of the topic `name` in the newest metadata, and a number that increases whenever that
    /// changes.
    pub fn topic_id(&self, name: &str) -> (Option<TopicId>, u64) {
        let truth = self.latest_metadata();
        let id = truth.and_then(|truth| Some(truth.topic(name)?.id));
        (id, self.changes.borrow().topic_changes(name))
    }

    /// The partition of the internal `topic` that `key` hashes to, as in Kafka.
    pub fn partition_of_key(&self, topic: &str, key: &str) -> Option<i32> {
        let hash = key.bytes().fold(0_i32, |hash, byte| {
            hash.wrapping_mul(31).wrapping_add(byte.into())
        });
        let count = self.latest_metadata()?.topic(topic)?.partitions.len();
        Some(hash.checked_abs().unwrap_or(0) % count as i32)
    }

    /// The leader of the partition of the internal `topic` that `key` hashes to.
    pub fn coordinator(&self, topic: &str, key: &str) -> Option<u8> {
        let state = self.partition(topic, self.partition_of_key(topic, key)?)?;
        state.leader.map(|id| id.0 as u8)
    }

    /// What the simulator has seen of the metadata quorum.
    pub(crate) fn quorum(&self) -> &QuorumObserver {
        &self.quorum
    }

    /// Whether the last elected controller is up, so that the newest metadata has every commit.
    pub fn is_metadata_current(&self) -> bool {
        let broker = self.controller().and_then(|node| self.node(node).broker());
        let term = broker.map(|broker| broker.metadata().quorum().status().term);
        term >= Some(self.quorum.leader_term())
    }

    /// The brokers that are assigned a replica of `partition`.
    pub fn replicas(&self, partition: TopicPartition) -> Vec<u8> {
        let state = self.partition(&partition.topic_name(), partition.partition);
        state.map_or(vec![1], |state| {
            state.replicas.iter().map(|id| id.0 as u8).collect()
        })
    }

    /// The log start offset of `partition` on broker `node`, if it is up.
    pub fn log_start(&self, node: u8, partition: TopicPartition) -> Option<i64> {
        Some(self.log_start_of(&*self.replica(node, partition)?))
    }

    /// The log start offset of `replica`, including the tier in the newest metadata.
    pub fn log_start_of(&self, replica: &Partition) -> i64 {
        let (local, truth) = (replica.offsets().start, self.latest_metadata());
        let tier = truth
            .as_ref()
            .and_then(|it| it.tier(replica.key()))
            .filter(|it| !it.log.is_empty());
        tier.map_or(local, |it| it.log.start.min(local)).wire()
    }

    /// The first offset of `partition` on the disk of broker `node`, if it is up.
    pub fn local_start(&self, node: u8, partition: TopicPartition) -> Option<i64> {
        Some(self.replica(node, partition)?.offsets().start.wire())
    }

    /// The log end offset of `partition` on broker `node`, if it is up.
    pub fn log_end(&self, node: u8, partition: TopicPartition) -> Option<i64> {
        Some(self.replica(node, partition)?.offsets().end.wire())
    }

    /// Whether broker `node` has `offset` of `partition` only in the object store.
    pub fn is_only_tiered(&self, node: u8, partition: TopicPartition, offset: i64) -> bool {
        (self.log_start(node, partition)..self.local_start(node, partition)).contains(&Some(offset))
    }

    /// The high watermark of `partition` on broker `node`, if it is up.
    pub fn high_watermark(&self, node: u8, partition: TopicPartition) -> Option<i64> {
        Some(
            self.replica(node, partition)?
                .offsets()
                .high_watermark
                .wire(),
        )
    }

    /// The log end offset of the leader of `partition` in the newest metadata, if it acts as the leader.
    pub fn leader_log_end(&self, partition: TopicPartition) -> Option<i64> {
        self.log_end_as_leader(self.resolve(Target::Leader(partition))?, partition)
    }

    /// The log end offset of `partition` on broker `node`, if it acts as the leader.
    pub fn log_end_as_leader(&self, node: u8, partition: TopicPartition) -> Option<i64> {
        let leader = self.replica(node, partition)?;
        leader.is_leader().then(|| leader.offsets().end.wire())
    }

    /// Whether broker `node` believes that it leads `partition`.
    pub fn acts_as_leader(&self, node: u8, partition: TopicPartition) -> bool {
        self.replica(node, partition)
            .is_some_and(|one| one.is_leader())
    }

    fn replica(&self, node: u8, partition: TopicPartition) -> Option<Arc<Partition>> {
        let catalog = self.node(node).broker()?.catalog();
        let topic = catalog.named(&partition.topic_name())?;
        catalog
            .with_key(TopicIdPartition::new(topic.id, partition.partition as u32))
            .cloned()
    }

    /// The newest leader epoch of `topic_partition` that broker `node` knows, if it is up.
    pub fn epoch_at(&self, node: u8, topic_partition: TopicPartition) -> Option<LeaderEpoch> {
        let catalog = self.node(node).broker()?.catalog();
        let topic = catalog.named(&topic_partition.topic_name())?;
        let partition = topic.partitions.get(topic_partition.partition as usize)?;
        Some(partition.online()?.epoch())
    }

    /// The leader of the metadata quorum. If several brokers claim to be, the one with the highest
    /// term.
    pub fn controller(&self) -> Option<u8> {
        let leading = self
            .brokers()
            .filter(|(_, broker)| broker.metadata().is_controller());
        let newest = leading.max_by_key(|(_, broker)| broker.metadata().quorum().status().term);
        newest.map(|(node, _)| node.number())
    }

    /// Whether every running broker has caught up with the controller's metadata. A broker that was
    /// isolated serves stale metadata for a while after the network heals.
    pub fn is_metadata_propagated(&self) -> bool {
        let broker = self.controller().and_then(|node| self.node(node).broker());
        let newest = broker.map(|broker| broker.metadata().applied());
        let mut all = self.brokers();
        newest.is_some_and(|newest| all.all(|(_, one)| one.metadata().applied() >= newest))
    }

    /// The voters of the metadata quorum as its leader knows them; none while there is no leader.
    pub fn voters(&self) -> Vec<u8> {
        let broker = self.controller().and_then(|node| self.node(node).broker());
        let members = broker.map(|broker| broker.metadata().quorum().status().members);
        let voters = members.iter().flatten().filter(|member| member.is_voter);
        voters.map(|member| member.id.0 as u8).collect()
    }

    /// Whether every entry of the controller's metadata log is committed. An uncommitted entry may
    /// still take effect after the controller fails.
    pub fn is_metadata_committed(&self) -> bool {
        let broker = self.controller().and_then(|node| self.node(node).broker());
        let status = broker.map(|broker| broker.metadata().quorum().status());
        status.is_some_and(|status| status.commit == status.last)
    }

    /// Records that `node` is the leader of `partition`.
    pub fn record_leader(&self, partition: TopicPartition, node: u8) {
        let mut led = self.leader_history.borrow_mut();
        let all = led.entry(partition).or_default();
        if all.last() != Some(&node) {
            all.push(node);
        }
    }

    /// Resolves the target `who` to a broker, if there currently is one.
    pub fn resolve(&self, who: Target) -> Option<u8> {
        let number = |id: BrokerId| id.0 as u8;
        match who {
            Target::Node(node) => (usize::from(node) <= self.nodes.len()).then_some(node),
            Target::Controller => self.controller(),
            Target::Coordinator(role) => {
                let (topic, key) = self.coordinators.get(role)?;
                self.coordinator(topic, key)
            }
            Target::Leader(partition) => {
                let state = self.partition(&partition.topic_name(), partition.partition)?;
                state.leader.map(number)
            }
            Target::OldLeader(partition) => {
                let led = self.leader_history.borrow();
                let all = led.get(&partition)?;
                all.len().checked_sub(2).map(|at| all[at])
            }
            Target::Follower(partition) => {
                let state = self.partition(&partition.topic_name(), partition.partition)?;
                let mut others = state.in_sync.iter().filter(|id| Some(**id) != state.leader);
                others.next().copied().map(number)
            }
        }
    }

    /// Claims `node` for one fault, which alone may stop and start it. Returns false if another
    /// fault has claimed it.
    pub fn claim(&self, node: u8) -> bool {
        self.claimed.borrow_mut().insert(node)
    }

    /// Releases the claim on `node` when its fault has ended.
    pub fn release(&self, node: u8) {
        self.claimed.borrow_mut().remove(&node);
    }

    /// Whether no fault has claimed `node`.
    pub fn is_free(&self, node: u8) -> bool {
        !self.claimed.borrow().contains(&node)
    }

    /// Marks the brokers in `group` as permanently failed.
    pub fn mark_permanently_down(&self, group: BTreeSet<u8>) {
        *self.gone.borrow_mut() = group;
    }

    /// Whether `node` has failed permanently.
    pub fn is_permanently_down(&self, node: u8) -> bool {
        self.gone.borrow().contains(&node)
    }

    /// Activates a message fault. See [`MessageFaults::add`].
    pub fn add_message_fault(&self, message: MessageRule, from: Option<u8>) {
        self.message_faults.add(message, from);
    }

    /// See [`MessageFaults::active_until`].
    pub fn message_faults_until(&self) -> BTreeMap<Scope, Duration> {
        self.message_faults.active_until()
    }

    /// See [`MessageFaults::effective_counts`].
    pub fn message_fault_counts(&self) -> FaultCounts {
        self.message_faults.effective_counts()
    }

    /// Ends all link and message faults.
    pub fn heal_net(&self) {
        self.message_faults.clear();
        self.net.heal_links();
        self.net.set_faults(|faults| {
            faults.slow_permille = 0;
            faults.short_read_permille = 0;
        });
    }
}

/// The broker id of the machine `node`.
pub fn id_of(node: u8) -> BrokerId {
    BrokerId(u32::from(node))
}
