//! Tests with a power loss at every step and corruption at every byte.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use highwater_sim_runtime::{Tear, TestRuntime};
use highwater_types::BrokerId;

use super::ledger::{TestMachine, Witness};
use super::single_node::Node;
use super::world::NoTransport;
use crate::raft_log::{frame, raft_log_path};
use crate::{DIR_NAME, OpenError, Options, Quorum, StartMode};

/// The duration of every disk operation, so that power losses at its multiples fall between all of
/// them.
const STEP: Duration = Duration::from_millis(2);

/// Lets a node start, commit and rotate its Raft log, and injects a power loss after `steps` steps.
fn lose_power_after(steps: u32, tear: Tear) {
    let at = format!("{steps} steps, {tear:?}");
    let world = TestRuntime::with_sync_time(u64::from(steps), STEP);
    let witness = Arc::default();
    Node::open(&world, &witness, 250).expect("an empty disk");
    let world = world.power_loss(tear);
    let node = Node::open(&world, &witness, 250).unwrap_or_else(|error| panic!("{at}: {error}"));
    for _ in 0..steps {
        node.propose();
        world.advance(STEP / 2);
        node.propose();
        world.advance(STEP / 2);
    }
    let world = world.power_loss(tear);
    let node = Node::open(&world, &witness, 250).unwrap_or_else(|error| panic!("{at}: {error}"));
    let numbers = node.machine.state().numbers.clone();
    let acked = node.machine.witness().acked.clone();
    assert!(acked.iter().all(|number| numbers.contains(number)), "{at}");
    node.propose();
    world.advance(STEP * 4);
    assert_eq!(
        node.machine.state().numbers.len(),
        numbers.len() + 1,
        "{at}"
    );
    assert_eq!(
        world.sim_disk().take_violations(),
        Vec::<String>::new(),
        "{at}"
    );
}

#[test]
fn acknowledged_entries_survive_any_power_loss() {
    for unit in [1, 7, 64, 512] {
        for keep_percent in [0, 50, 90] {
            for steps in 0..40 {
                lose_power_after(steps, Tear { unit, keep_percent });
            }
        }
    }
}

#[test]
fn bootstrap_is_atomic_under_power_loss() {
    for seed in 0..200 {
        let world = TestRuntime::with_sync_time(seed, STEP);
        let (witness, opening) = (Arc::default(), world.clone());
        let me = BrokerId(1);
        let ledger = TestMachine::new(me, &witness);
        world.spawn("opening", async move {
            let snapshot = Bytes::new();
            let (begin, transport) = (StartMode::Bootstrap { snapshot }, Arc::new(NoTransport));
            let opened = Quorum::open(
                opening.handle(),
                me,
                begin,
                transport,
                ledger,
                Options::default(),
            );
            drop(opened.await);
        });
        world.advance(Duration::from_micros(seed * 40));
        let world = world.power_loss(Tear::default());
        let node = Node::start(&world, &witness);
        assert!(node.machine.state().leads().is_some(), "seed {seed}");
    }
}

/// Returns a Raft log file with a snapshot and three commits, and the witness that recorded them.
fn raft_log() -> (Vec<u8>, Arc<Mutex<Witness>>) {
    let (world, witness) = (TestRuntime::new(1), Arc::default());
    let node = Node::start(&world, &witness);
    for _ in 0..3 {
        node.propose();
        world.advance(STEP);
    }
    let content = world.disk().read(&raft_log_path(1)).expect("it is there");
    (content.to_vec(), witness)
}

/// Starts a node with this Raft log.
fn open(content: &[u8], witness: &Arc<Mutex<Witness>>) -> Result<Node, OpenError> {
    let world = TestRuntime::new(2);
    let path = raft_log_path(1);
    world.disk().create_dir(DIR_NAME).expect("an empty disk");
    let file = world.disk().create(&path).expect("an empty disk");
    file.append(&[content]).expect("an empty disk");
    Node::open(&world, witness, 1 << 20)
}

/// Returns the start position of each frame in a Raft log file, and the end of the last one.
fn frames(content: &[u8]) -> Vec<usize> {
    let mut at = vec![frame::HEADER_LEN];
    while let Some(frame::FrameInfo { len, .. }) = frame::verify(&content[at[at.len() - 1]..]) {
        at.push(at[at.len() - 1] + len);
    }
    at
}

#[test]
fn truncation_at_any_byte_keeps_earlier_commits_and_is_reported() {
    let (whole, witness) = raft_log();
    let frames = frames(&whole);
    assert_eq!((frames.len(), frames[4]), (5, whole.len()));
    for cut in 0..whole.len() {
        let opened = open(&whole[..cut], &witness);
        if cut < frames[1] {
            // A Raft log file is renamed into place only once its first frame is complete.
            let error = opened.err();
            assert!(matches!(error, Some(OpenError::Corrupt { .. })), "{cut}");
            continue;
        }
        let node = opened.unwrap_or_else(|error| panic!("truncated at byte {cut}: {error}"));
        let commits = frames.iter().filter(|end| **end <= cut).count() - 2;
        assert_eq!(
            node.machine.state().numbers.len(),
            commits,
            "truncated at {cut}"
        );
        let reported = node.recovery.truncation.map(|cut| cut.at);
        let torn = (!frames.contains(&cut)).then(|| frames[commits + 1] as u64);
        assert_eq!(reported, torn, "truncated at byte {cut}");
    }
}

#[test]
fn without_the_marker_a_bit_flip_in_the_last_frame_is_a_torn_write() {
    let (whole, witness) = raft_log();
    let last = frames(&whole)[3];
    for bit in 0..whole.len() * 8 {
        let mut flipped = whole.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        match open(&flipped, &witness) {
            Err(OpenError::Corrupt { path, .. }) => assert_eq!(path, raft_log_path(1)),
            Err(error) => panic!("bit {bit}: {error}"),
            Ok(node) => {
                assert!(bit / 8 >= last, "bit {bit} is not in the last frame");
                assert_eq!(node.machine.state().numbers, [0, 1], "bit {bit}");
                assert_eq!(node.recovery.truncation.expect("reported").at, last as u64);
            }
        }
    }
}

#[test]
fn a_newer_format_version_is_rejected_and_reported() {
    let (mut newer, witness) = raft_log();
    newer[11] = 2;
    let crc = crc_fast::crc32_iscsi(&newer[..20]);
    newer[20..24].copy_from_slice(&crc.to_be_bytes());
    let error = open(&newer, &witness).err().expect("rejected");
    assert_eq!(
        error.to_string(),
        "\"quorum/00000000000000000001.raft\" has format version 2; this version reads only 1"
    );
}

#[test]
fn corruption_or_loss_of_an_acknowledged_last_frame_is_detected() {
    let (whole, _) = raft_log();
    let positions = frames(&whole)[3] as u64..whole.len() as u64;
    for (at, truncates) in positions.flat_map(|at| [(at, false), (at, true)]) {
        let (world, witness) = (TestRuntime::new(1), Arc::default());
        let node = Node::open(&world, &witness, 1 << 20).expect("an empty disk");
        (0..3).for_each(|_| node.commit());
        let (world, path) = (world.power_loss(Tear::default()), raft_log_path(1));
        if truncates {
            let file = world.disk().open(&path).expect("it is there");
            file.truncate(at).expect("a healthy disk");
        } else {
            assert!(world.sim_disk().corrupt(&path, at, 0));
        }
        let error = Node::open(&world, &witness, 1 << 20).err();
        assert!(
            matches!(error, Some(OpenError::Corrupt { .. })),
            "byte {at}"
        );
    }
}
