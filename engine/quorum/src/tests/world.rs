//! A test cluster on one clock, whose network loses, delays, duplicates and reorders messages.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use highwater_sim_runtime::{SimRng, Tear, TestRuntime, stream};
use highwater_types::BrokerId;
use rand_chacha::rand_core::Rng;

use super::ledger::{TestMachine, Witness};
use crate::{Change, Options, Quorum, StartMode, Transport};

/// The transport of a single-node quorum; panics if anything is sent.
pub struct NoTransport;

impl Transport for NoTransport {
    fn send(&self, to: BrokerId, _message: Bytes) {
        panic!("a message to {to}");
    }
}

/// The kind of a message that carries a snapshot.
const SNAPSHOT: u8 = 6;

/// The network between the nodes.
struct Network {
    rng: SimRng,
    is_bad: bool,
    /// The number of snapshots still to be dropped.
    lost_snapshots: u32,
    /// Nodes that are isolated from all others.
    isolated: BTreeSet<BrokerId>,
    ends: BTreeMap<BrokerId, Quorum<TestMachine>>,
    sent: u64,
}

/// One node's end of the network.
struct Endpoint {
    world: TestRuntime,
    from: BrokerId,
    wires: Arc<Mutex<Network>>,
}

fn lock(wires: &Mutex<Network>) -> MutexGuard<'_, Network> {
    wires.lock().expect("no test goes on after a panic")
}

impl Transport for Endpoint {
    fn send(&self, to: BrokerId, message: Bytes) {
        let mut wires = lock(&self.wires);
        wires.sent += 1;
        if wires.lost_snapshots > 0 && message[1] == SNAPSHOT {
            wires.lost_snapshots -= 1;
            return;
        }
        let luck = wires.rng.next_u64() % 100;
        let copies = match luck {
            _ if !wires.is_bad => 1,
            0..8 => 0,
            8..12 => 2,
            _ => 1,
        };
        for _ in 0..copies {
            let late = wires.is_bad && wires.rng.next_u64() % 20 == 0;
            let micros = wires.rng.next_u64() % if late { 900_000 } else { 4_000 };
            let pause = self.world.sleep(Duration::from_micros(micros));
            let (from, wires, message) = (self.from, Arc::clone(&self.wires), message.clone());
            self.world.spawn("wire", async move {
                pause.await;
                let wires = lock(&wires);
                let is_cut = wires.isolated.contains(&from) || wires.isolated.contains(&to);
                if let Some(end) = wires.ends.get(&to).filter(|_| !is_cut).cloned() {
                    drop(wires);
                    end.receive(from, message);
                }
            });
        }
    }
}

/// A node, running or not.
pub struct Node {
    pub id: BrokerId,
    pub machine: TestRuntime,
    /// `None` while it is dead.
    pub ledger: Option<Arc<TestMachine>>,
}

/// A quorum that grows from its first node.
pub struct Cluster {
    pub world: TestRuntime,
    pub nodes: Vec<Node>,
    pub witness: Arc<Mutex<Witness>>,
    network: Arc<Mutex<Network>>,
    raft_log_bytes_max: u64,
    /// The fsync latency of the next machine; random if `None`.
    sync: Option<Duration>,
    /// The id of `nodes[0]`; the others are consecutive.
    first_id: u32,
}

impl Cluster {
    /// Creates `count` voters, on disks with different latencies.
    pub fn new(seed: u64, count: u32, raft_log_bytes_max: u64) -> Self {
        Self::with_slow(seed, count, raft_log_bytes_max, None)
    }

    /// Like [`Cluster::new`]; `slow` gives one node's id and its fsync latency.
    pub fn with_slow(
        seed: u64,
        count: u32,
        raft_log_bytes_max: u64,
        slow: Option<(u32, Duration)>,
    ) -> Self {
        Self::with_ids(seed, 1..count + 1, raft_log_bytes_max, slow)
    }

    /// Like [`Cluster::with_slow`], with one voter for each of `ids`.
    pub fn with_ids(
        seed: u64,
        ids: Range<u32>,
        raft_log_bytes_max: u64,
        slow: Option<(u32, Duration)>,
    ) -> Self {
        let sync = |node| slow.filter(|(id, _)| *id == node).map(|(_, sync)| sync);
        let wires = Network {
            rng: stream(seed, "wires"),
            is_bad: false,
            lost_snapshots: 0,
            isolated: BTreeSet::new(),
            ends: BTreeMap::new(),
            sent: 0,
        };
        let mut cluster = Self {
            world: TestRuntime::new(seed),
            nodes: Vec::new(),
            witness: Arc::default(),
            network: Arc::new(Mutex::new(wires)),
            raft_log_bytes_max,
            sync: sync(ids.start),
            first_id: ids.start,
        };
        let snapshot = Bytes::new();
        cluster.add(StartMode::Bootstrap { snapshot });
        for node in ids.skip(1) {
            cluster.sync = sync(node);
            let id = cluster.add(StartMode::Join);
            cluster.add_member(id);
        }
        cluster.sync = None;
        cluster
    }

    /// Adds a new machine and starts it.
    pub fn add(&mut self, begin: StartMode) -> BrokerId {
        let id = BrokerId(self.nodes.len() as u32 + self.first_id);
        let machine = self.new_machine(id);
        self.nodes.push(Node {
            id,
            machine,
            ledger: None,
        });
        self.start(id, begin);
        id
    }

    fn new_machine(&self, id: BrokerId) -> TestRuntime {
        let seed = self.world.draw("machine") ^ u64::from(id.0);
        let sync = Duration::from_micros(self.world.draw("machine") % 6_000);
        self.world.isolated_machine(seed, self.sync.unwrap_or(sync))
    }

    pub fn node(&mut self, id: BrokerId) -> &mut Node {
        &mut self.nodes[(id.0 - self.first_id) as usize]
    }

    pub fn start(&mut self, id: BrokerId, begin: StartMode) {
        let ledger = TestMachine::new(id, &self.witness);
        let transport = Arc::new(Endpoint {
            world: self.world.clone(),
            from: id,
            wires: Arc::clone(&self.network),
        });
        let options = Options {
            raft_log_bytes_max: self.raft_log_bytes_max,
        };
        let machine = self.node(id).machine.clone();
        let opened = Quorum::open(
            machine.handle(),
            id,
            begin,
            transport,
            Arc::clone(&ledger),
            options,
        );
        let (quorum, _) = self.world.block_on(opened).expect("the log is intact");
        lock(&self.network).ends.insert(id, quorum);
        self.node(id).ledger = Some(ledger);
    }

    /// Kills the node's process. With `tear`, this is a power loss, which also drops the page
    /// cache.
    pub fn kill(&mut self, id: BrokerId, tear: Option<Tear>) {
        lock(&self.network).ends.remove(&id);
        let node = self.node(id);
        node.ledger = None;
        node.machine = match tear {
            Some(tear) => node.machine.power_loss(tear),
            None => node.machine.kill(),
        };
    }

    /// Restarts the node with an empty disk.
    pub fn replace(&mut self, id: BrokerId) {
        if self.node(id).ledger.is_some() {
            self.kill(id, None);
        }
        self.node(id).machine = self.new_machine(id);
        self.start(id, StartMode::Join);
    }

    pub fn quorum(&self, id: BrokerId) -> Option<Quorum<TestMachine>> {
        lock(&self.network).ends.get(&id).cloned()
    }

    pub fn set_bad(&self, is_bad: bool) {
        lock(&self.network).is_bad = is_bad;
    }

    pub fn lose_snapshots(&self, count: u32) {
        lock(&self.network).lost_snapshots = count;
    }

    pub fn isolate(&self, id: BrokerId) {
        lock(&self.network).isolated.insert(id);
    }

    pub fn heal_network(&self) {
        lock(&self.network).isolated.clear();
    }

    pub fn sent(&self) -> u64 {
        lock(&self.network).sent
    }

    /// Returns the nodes that consider themselves leader.
    pub fn leaders(&self) -> Vec<BrokerId> {
        let leads = |node: &&Node| {
            let ledger = node.ledger.as_ref();
            ledger.is_some_and(|ledger| ledger.state().leads().is_some())
        };
        self.nodes
            .iter()
            .filter(leads)
            .map(|node| node.id)
            .collect()
    }

    /// Proposes a number on every node that considers itself leader.
    pub fn propose(&self) {
        for node in &self.nodes {
            if let (Some(ledger), Some(quorum)) = (&node.ledger, self.quorum(node.id)) {
                ledger.propose(&quorum);
            }
        }
    }

    /// Retries `change` on every leader until it succeeds.
    ///
    /// # Panics
    /// If that takes more than a minute.
    pub fn change(&self, change: Change) {
        let mut last = None;
        for _ in 0..600 {
            for id in self.leaders() {
                let quorum = self.quorum(id).expect("it runs");
                let limit = Duration::from_secs(2);
                let changed = quorum.change(change);
                let changed = highwater_runtime::task::timeout(&self.world, limit, changed);
                match self.world.block_on(changed) {
                    Some(Ok(())) => return,
                    other => last = Some(other),
                }
            }
            self.world.advance(Duration::from_millis(100));
        }
        panic!("{change:?} did not complete: {last:?}");
    }

    /// Adds `id` as a learner and then promotes it to voter.
    pub fn add_member(&self, id: BrokerId) {
        self.change(Change::AddLearner(id));
        self.change(Change::AddVoter(id));
    }

    /// Whether a new proposal reaches every node within 30 seconds.
    pub fn converges(&self) -> bool {
        self.converges_without(&[])
    }

    /// Like [`Cluster::converges`], ignoring the `absent` nodes, which are not members.
    pub fn converges_without(&self, absent: &[BrokerId]) -> bool {
        for _ in 0..300 {
            self.propose();
            self.world.advance(Duration::from_millis(100));
            let numbers = self.lock_witness().numbers();
            let is_there = |node: &Node| {
                let ledger = node.ledger.as_ref();
                ledger.is_some_and(|ledger| ledger.state().numbers == numbers)
            };
            let mut members = self.nodes.iter().filter(|node| !absent.contains(&node.id));
            if self.leaders().len() == 1 && members.all(is_there) {
                return true;
            }
        }
        false
    }

    pub fn lock_witness(&self) -> MutexGuard<'_, Witness> {
        self.witness.lock().expect("no test goes on after a panic")
    }

    /// Checks the invariants at the end of a test.
    pub fn check(&self, seed: u64) {
        let witness = self.lock_witness();
        let numbers = witness.numbers();
        let there: BTreeSet<u64> = numbers.iter().copied().collect();
        assert_eq!(there.len(), numbers.len(), "seed {seed}: committed twice");
        let lost: Vec<_> = witness.acked.difference(&there).collect();
        assert!(lost.is_empty(), "seed {seed}: lost {lost:?}");
        let undead: Vec<_> = witness.dropped.intersection(&there).collect();
        assert!(undead.is_empty(), "seed {seed}: dropped {undead:?}");
        for node in &self.nodes {
            let violations = node.machine.sim_disk().take_violations();
            assert_eq!(violations, Vec::<String>::new(), "seed {seed}");
        }
    }
}
