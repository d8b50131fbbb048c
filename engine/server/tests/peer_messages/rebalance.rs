//! Samples of the requests of rebalancing and upgrades.

use highwater_protocol_peer::{DescribeLogSizes, HasMqttClients, LogSizes};
use highwater_types::{ClusterLevel, LevelRange, NodeRelease, Release, UpgradeStatus};

use super::*;

pub(super) fn all() -> Vec<Vec<Sample>> {
    let (ids, throttle) = (vec![BrokerId(4)], Some(9));
    let moves = vec![PartitionMove {
        topic: "t".to_owned(),
        partition: 3,
        from: ids.clone(),
        to: vec![BrokerId(1)],
        bytes: 5,
    }];
    let broker = BrokerPlan {
        id: ids[0],
        rack: Some("r".to_owned()),
        is_removed: true,
        replicas: (1, 2),
        leaders: (3, 4),
        bytes: (5, 6),
    };
    let plan = RebalancePlan {
        brokers: vec![broker],
        move_count: 1,
        copy_count: 2,
        copy_bytes: 3,
        election_count: 4,
        moves: moves.clone(),
        warnings: vec!["w".to_owned()],
    };
    let status = RebalanceStatus {
        id: 1,
        phase: RebalancePhase::ElectingLeaders,
        is_automatic: true,
        decommission: ids.clone(),
        throttle,
        started_ms: 2,
        moves_done: 3,
        moves_total: 4,
        bytes_done: 5,
        bytes_total: 6,
        moving: moves,
        blocked_by: Some("b".to_owned()),
    };
    let sizes = LogSizes {
        free_bytes: Some(1),
        is_disk_full: true,
        logs: vec![(PARTITION, 2)],
    };
    vec![
        exchange(
            PlanRebalance {
                decommission: ids.clone(),
            },
            [plan],
        ),
        exchange(
            StartRebalance {
                decommission: ids,
                throttle,
            },
            [1],
        ),
        exchange(DescribeRebalance {}, [Some(status)]),
        exchange(CancelRebalance {}, [true]),
        exchange(
            DescribeLogSizes {
                partitions: Some(vec![PARTITION]),
            },
            [sizes],
        ),
        exchange(HasMqttClients {}, [true]),
        exchange(DescribeUpgrade {}, [upgrade_status()]),
    ]
}

fn upgrade_status() -> UpgradeStatus {
    let release = Release {
        version: "0.2.0".to_owned(),
        levels: LevelRange {
            min: ClusterLevel(1),
            max: ClusterLevel(2),
        },
    };
    let node = |id, release, is_fenced| NodeRelease {
        id: BrokerId(id),
        release,
        is_fenced,
    };
    UpgradeStatus {
        level: ClusterLevel(1),
        nodes: vec![node(3, Some(release), false), node(4, None, true)],
    }
}
