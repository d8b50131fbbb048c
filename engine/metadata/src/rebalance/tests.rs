//! The placement of new replicas, and the disk space that they need.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_types::{BrokerId, TopicId, TopicIdPartition};

use crate::rebalance::{BrokerDisk, DiskUsage, Move, Shortages};
use crate::{BrokerState, MetadataRecord, MetadataState, PartitionState, Topic};
use crate::{SettingsLimits, StaticSettings};

const GIB: u64 = 1 << 30;

fn key(index: u32) -> TopicIdPartition {
    TopicIdPartition::new(TopicId([1; 16]), index)
}

/// A partition on broker 1, to which a reassignment adds `adding`.
fn partition(adding: &[BrokerId]) -> PartitionState {
    PartitionState {
        leader: Some(BrokerId(1)),
        replicas: [&[BrokerId(1)], adding].concat(),
        in_sync: vec![BrokerId(1)],
        adding: adding.to_vec(),
        ..PartitionState::default()
    }
}

/// Brokers 1 to 3, of which the last is fenced, and `partitions` with a target of three replicas.
fn cluster(partitions: Vec<PartitionState>) -> MetadataState {
    let brokers = (1..=3).map(|id| MetadataRecord::BrokerRegistered {
        broker: Arc::new(BrokerState {
            fenced: id == 3,
            ..BrokerState::started(BrokerId(id), 1)
        }),
    });
    let targets = MetadataRecord::ReplicationTargetsChanged {
        factors: (0..partitions.len() as u32)
            .map(|at| (key(at), 3))
            .collect(),
        shortages: Shortages::new(),
    };
    let topic = Arc::new(Topic {
        name: "t".into(),
        id: key(0).topic,
        internal: false,
        default_durability: Default::default(),
        configs: [("min.insync.replicas".to_owned(), "1".to_owned())].into(),
        partitions,
        creators: Default::default(),
    });
    let mut state = MetadataState::default();
    for record in brokers.chain([MetadataRecord::TopicCreated { topic }, targets]) {
        state.apply(&record).expect("it fits");
    }
    state
}

/// Plans for partitions of 3 GiB. Broker 2 has 1 GiB of partition 0, and `free` bytes.
fn plan_targets(state: &MetadataState, free: u64) -> (Vec<Move>, Shortages) {
    let statics = StaticSettings::parse([("node.id", "1")], SettingsLimits::default());
    let statics = statics.expect("the setting is valid");
    let layers = state.layers(BrokerId(1), &statics);
    let candidates = state.target_candidates(layers, &layers.broker_settings(), 2);
    let disk = |replicas| BrokerDisk {
        replicas,
        free: Some(free),
    };
    let disks = BTreeMap::from([
        (
            BrokerId(1),
            disk([(key(0), 3 * GIB), (key(1), 3 * GIB)].into()),
        ),
        (BrokerId(2), disk([(key(0), GIB)].into())),
    ]);
    state.plan_targets(&candidates, vec![BrokerId(1), BrokerId(2)], &disks)
}

#[test]
fn a_new_replica_on_a_fenced_broker_is_removed_even_without_a_replacement() {
    let state = cluster(vec![partition(&[BrokerId(2), BrokerId(3)])]);
    let targets = plan_targets(&state, GIB)
        .0
        .into_iter()
        .map(|planned| planned.to);
    assert_eq!(Vec::from_iter(targets), [[BrokerId(1), BrokerId(2)]]);
}

#[test]
fn a_new_replica_needs_space_for_the_rest_of_the_copies_in_progress() {
    let state = cluster(vec![partition(&[BrokerId(2)]), partition(&[])]);
    let needed = 5 * GIB;
    let (moves, shortages) = plan_targets(&state, needed);
    assert_eq!((moves.len(), shortages), (1, Shortages::new()));
    let (moves, shortages) = plan_targets(&state, needed - 1);
    assert_eq!((moves.len(), shortages), (0, [(BrokerId(2), 5)].into()));
}

#[test]
fn a_rebalance_that_does_not_fit_is_rejected_with_the_sizes() {
    let plan = |free| {
        let usage = DiskUsage {
            partitions: [(key(0), GIB)].into(),
            free: [(BrokerId(2), free)].into(),
        };
        cluster(vec![partition(&[])]).plan_rebalance(&[BrokerId(1), BrokerId(3)], &usage)
    };
    let needed = GIB;
    plan(needed).expect("it fits");
    let error = plan(needed - 1).expect_err("it does not fit").to_string();
    assert!(error.contains("needs 1024 MiB"), "{error}");
    assert!(error.contains("has 1023"), "{error}");
}
