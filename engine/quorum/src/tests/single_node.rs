//! Tests of a single-node quorum.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use highwater_runtime::DiskErrorKind;
use highwater_sim_runtime::{Tear, TestRuntime};
use highwater_types::BrokerId;

use super::ledger::{TestMachine, Witness};
use super::world::NoTransport;
use crate::{ChangeError, DIR_NAME, OpenError, Options, Quorum, Recovery, StartMode};

const ME: BrokerId = BrokerId(1);

const SYNC: Duration = Duration::from_millis(10);

const NOTHING_KEPT: Tear = Tear {
    unit: 1,
    keep_percent: 0,
};

/// A started node.
pub struct Node {
    pub world: TestRuntime,
    pub machine: Arc<TestMachine>,
    pub quorum: Quorum<TestMachine>,
    pub recovery: Recovery,
}

impl Node {
    /// Starts the node from its existing log, or bootstraps a new quorum.
    pub fn open(
        world: &TestRuntime,
        witness: &Arc<Mutex<Witness>>,
        raft_log_bytes_max: u64,
    ) -> Result<Self, OpenError> {
        let begin = if Quorum::<TestMachine>::exists(world)? {
            StartMode::Existing
        } else {
            StartMode::Bootstrap {
                snapshot: Bytes::new(),
            }
        };
        let ledger = TestMachine::new(ME, witness);
        let options = Options { raft_log_bytes_max };
        let opened = Quorum::open(
            world.handle(),
            ME,
            begin,
            Arc::new(NoTransport),
            Arc::clone(&ledger),
            options,
        );
        let (quorum, recovery) = world.block_on(opened)?;
        Ok(Self {
            world: world.clone(),
            machine: ledger,
            quorum,
            recovery,
        })
    }

    pub fn start(world: &TestRuntime, witness: &Arc<Mutex<Witness>>) -> Self {
        Self::open(world, witness, 4 << 20).expect("the disk is good")
    }

    pub fn propose(&self) -> u64 {
        self.machine.propose(&self.quorum).expect("it leads")
    }

    /// Proposes a number and waits until it is applied.
    pub(super) fn commit(&self) {
        let number = self.propose();
        self.world.advance(SYNC * 3);
        assert!(self.machine.state().numbers.contains(&number));
    }
}

/// Counts file and directory fsyncs from now on.
fn count_syncs(world: &TestRuntime) -> Arc<Mutex<u32>> {
    let count = Arc::new(Mutex::new(0));
    let counted = Arc::clone(&count);
    world.sim_disk().observe(Arc::new(move |event| {
        if event.op.starts_with("sync") {
            *counted.lock().expect("no panic") += 1;
        }
    }));
    count
}

#[test]
fn a_new_quorum_leads_at_once_and_costs_three_syncs() {
    let world = TestRuntime::with_sync_time(1, SYNC);
    let syncs = count_syncs(&world);
    let node = Node::start(&world, &Arc::default());
    assert!(node.recovery.fresh);
    assert!(node.machine.state().leads().is_some());
    assert_eq!(world.mono(), SYNC * 3);
    assert_eq!(*syncs.lock().expect("no panic"), 3);
    let status = node.quorum.status();
    assert_eq!((status.leader, status.members.len()), (Some(ME), 1));
}

#[test]
fn a_commit_fsyncs_raft_log_and_marker_and_concurrent_proposals_share_the_next() {
    let world = TestRuntime::with_sync_time(1, SYNC);
    let node = Node::start(&world, &Arc::default());
    let syncs = count_syncs(&world);
    node.propose();
    world.advance(SYNC / 2);
    assert_eq!(node.machine.state().numbers.len(), 0, "not durable yet");
    for _ in 0..50 {
        node.propose();
    }
    world.advance(SYNC);
    assert_eq!(node.machine.state().numbers.len(), 0, "no marker yet");
    world.advance(SYNC);
    assert_eq!(node.machine.state().numbers.len(), 1);
    world.advance(SYNC * 2);
    assert_eq!(node.machine.state().numbers.len(), 51);
    assert_eq!(*syncs.lock().expect("no panic"), 4);
}

#[test]
fn an_idle_node_does_not_tick() {
    let next_draw = |idle: Duration| {
        let world = TestRuntime::new(1);
        let _node = Node::start(&world, &Arc::default());
        world.advance(idle);
        world.draw("quorum.election")
    };
    assert_eq!(
        next_draw(Duration::ZERO),
        next_draw(Duration::from_secs(600))
    );
}

#[test]
fn commits_survive_a_power_loss_that_drops_all_unsynced_data() {
    let world = TestRuntime::new(1);
    let witness = Arc::default();
    let node = Node::start(&world, &witness);
    (0..5).for_each(|_| node.commit());
    let node = Node::start(&world.power_loss(NOTHING_KEPT), &witness);
    assert_eq!(node.machine.state().numbers, [0, 1, 2, 3, 4]);
    assert_eq!(
        (node.recovery.fresh, &node.recovery.truncation),
        (false, &None)
    );
    assert!(node.machine.state().leads().is_some());
    node.commit();
}

#[test]
fn a_failed_fsync_transparently_rotates_the_raft_log() {
    let world = TestRuntime::new(1);
    let witness = Arc::default();
    let node = Node::start(&world, &witness);
    node.commit();
    world.sim_disk().fail_syncs(1);
    node.commit();
    assert_eq!(node.machine.state().disk, None);
    let node = Node::start(&world.power_loss(NOTHING_KEPT), &witness);
    assert_eq!(node.machine.state().numbers, [0, 1]);
}

#[test]
fn repeated_disk_failures_are_reported_and_the_proposal_commits_later() {
    for failures in 2..9 {
        let world = TestRuntime::new(failures);
        let witness = Arc::default();
        let node = Node::start(&world, &witness);
        world.sim_disk().fail_syncs(failures as u32);
        node.propose();
        world.advance(SYNC);
        assert!(node.machine.state().disk.is_some(), "{failures} failures");
        world.advance(Duration::from_secs(20));
        assert!(node.machine.state().disk.is_none(), "{failures} failures");
        assert_eq!(node.machine.state().numbers, [0]);
        let node = Node::start(&world.power_loss(NOTHING_KEPT), &witness);
        assert_eq!(node.machine.state().numbers, [0], "{failures} failures");
    }
}

#[test]
fn a_full_disk_is_reported_and_the_proposal_commits_once_there_is_space() {
    let world = TestRuntime::new(1);
    let node = Node::start(&world, &Arc::default());
    (0..100).for_each(|_| node.commit());
    world.sim_disk().set_free(3);
    node.propose();
    world.advance(SYNC);
    let failure = node.machine.state().disk.clone().expect("reported");
    assert_eq!(failure.kind, DiskErrorKind::Full);
    // This is less space than a new Raft log file needs.
    world.sim_disk().set_free(200);
    world.advance(Duration::from_secs(1));
    assert_eq!(node.machine.state().disk, None);
    assert_eq!(node.machine.state().numbers.len(), 101);
}

#[test]
fn startup_on_a_full_disk_applies_everything_and_leads_once_there_is_space() {
    for free in [0, 3, 60] {
        let world = TestRuntime::new(1);
        let witness = Arc::default();
        let node = Node::start(&world, &witness);
        (0..20).for_each(|_| node.commit());
        world.sim_disk().set_free(free);
        let world = world.kill();
        let node = Node::start(&world, &witness);
        assert_eq!(node.machine.state().numbers.len(), 20, "{free} free");
        assert_eq!(node.machine.state().leads(), None, "{free} free");
        assert!(node.machine.state().disk.is_some(), "{free} free");
        // A second startup recovers the same state, so the first one lost nothing.
        let world = world.power_loss(NOTHING_KEPT);
        let node = Node::start(&world, &witness);
        assert_eq!(node.machine.state().numbers.len(), 20, "{free} free");
        world.sim_disk().set_free(200);
        world.advance(Duration::from_secs(10));
        assert_eq!(node.machine.state().disk, None);
        node.commit();
        assert_eq!(world.sim_disk().take_violations(), Vec::<String>::new());
    }
}

/// An fsync that failed in the previous process leaves bytes that exist only in the page cache.
#[test]
fn state_recovered_on_a_full_disk_survives_a_power_loss() {
    for seed in 0..50 {
        let world = TestRuntime::new(seed);
        let witness = Arc::default();
        let node = Node::start(&world, &witness);
        node.commit();
        world.sim_disk().fail_syncs(100);
        node.propose();
        world.advance(SYNC);
        world.sim_disk().fail_syncs(0);
        world.sim_disk().set_free(0);
        let world = world.kill();
        let shown = Node::start(&world, &witness)
            .machine
            .state()
            .numbers
            .clone();
        let world = world.power_loss(NOTHING_KEPT);
        let node = Node::start(&world, &witness);
        assert_eq!(node.machine.state().numbers, shown, "seed {seed}");
    }
}

#[test]
fn long_raft_logs_are_rotated_and_old_ones_removed() {
    let world = TestRuntime::new(1);
    let witness = Arc::default();
    let node = Node::open(&world, &witness, 300).expect("an empty disk");
    (0..60).for_each(|_| node.commit());
    let names = world.disk().list(DIR_NAME).expect("it is there");
    assert_eq!(names.len(), 2, "a Raft log file and its marker: {names:?}");
    assert_ne!(names[0].name, "00000000000000000001.raft");
    let node = Node::open(&world.kill(), &witness, 300).expect("recovered");
    assert_eq!(node.machine.state().numbers.len(), 60);
}

#[test]
fn bootstrap_fails_on_a_full_disk_and_succeeds_later() {
    let world = TestRuntime::new(1);
    world.sim_disk().set_free(10);
    let rejected = Node::open(&world, &Arc::default(), 300).err();
    assert!(matches!(rejected, Some(OpenError::Disk(error)) if error.kind == DiskErrorKind::Full));
    world.sim_disk().set_free(1 << 20);
    Node::start(&world, &Arc::default()).commit();
}

#[test]
fn start_modes_that_do_not_match_the_data_directory_are_rejected() {
    let open = |world: &TestRuntime, begin| {
        let ledger = TestMachine::new(ME, &Arc::default());
        let (transport, options) = (Arc::new(NoTransport), Options::default());
        let opened = Quorum::open(world.handle(), ME, begin, transport, ledger, options);
        world.block_on(opened).err()
    };
    let world = TestRuntime::new(1);
    assert_eq!(open(&world, StartMode::Existing), Some(OpenError::Missing));
    let half = Bytes::from_static(b"half");
    let rejected = open(&world, StartMode::Bootstrap { snapshot: half });
    assert!(matches!(rejected, Some(OpenError::State { .. })));
    assert_eq!(open(&world, StartMode::Join), None);
    assert_eq!(
        open(&world.kill(), StartMode::Join),
        Some(OpenError::Exists)
    );
}

#[test]
fn stop_completes_only_the_write_in_flight() {
    let world = TestRuntime::with_sync_time(1, SYNC);
    let witness = Arc::default();
    let node = Node::start(&world, &witness);
    node.propose();
    world.advance(SYNC / 2);
    node.propose();
    let before = world.mono();
    world.block_on(node.quorum.stop());
    // The rest of the Raft log's fsync, then that of the sync marker.
    assert_eq!(world.mono() - before, SYNC / 2 + SYNC);
    assert_eq!(node.machine.state().numbers, [0]);
    node.propose();
    world.block_on(async {
        let change = crate::Change::AddLearner(BrokerId(2));
        assert_eq!(node.quorum.change(change).await, Err(ChangeError::Stopped));
        node.quorum.stop().await;
    });
    let node = Node::start(&world.kill(), &witness);
    assert_eq!(node.machine.state().numbers, [0]);
}

#[test]
fn proposals_of_an_old_term_are_dropped() {
    let world = TestRuntime::new(1);
    let witness = Arc::default();
    let term = Node::start(&world, &witness).machine.state().leads();
    let term = term.expect("it leads");
    let world = world.kill();
    let node = Node::start(&world, &witness);
    for ticket in [7, 8] {
        node.quorum.propose(term, ticket, Bytes::new());
    }
    world.advance(SYNC);
    assert_eq!(node.machine.state().drops, [(term, 7)]);
}
