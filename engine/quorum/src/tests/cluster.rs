//! Cluster tests with crashes, power losses, network partitions, failing disks and a lossy network.

use std::time::Duration;

use highwater_sim_runtime::Tear;
use highwater_types::BrokerId;

use super::world::Cluster;
use crate::StartMode;

/// Event counts, summed over all seeds.
#[derive(Debug, Default)]
struct Tally {
    committed: usize,
    acked: usize,
    dropped: usize,
    terms: u64,
    sent: u64,
}

/// Restarts dead nodes, heals network partitions and clears all disk faults.
fn heal(cluster: &mut Cluster) {
    cluster.heal_network();
    cluster.set_bad(false);
    for at in 0..cluster.nodes.len() {
        let node = &cluster.nodes[at];
        node.machine.sim_disk().fail_syncs(0);
        node.machine.sim_disk().set_free(1 << 30);
        let id = node.id;
        if node.ledger.is_none() {
            cluster.start(id, StartMode::Existing);
        }
    }
}

/// Injects or clears one random fault.
fn disturb(cluster: &mut Cluster) {
    let draw = |below: u64| cluster.world.draw("disturb") % below;
    let id = cluster.nodes[draw(cluster.nodes.len() as u64) as usize].id;
    let tear = Tear {
        unit: [1, 7, 64, 512, 4096][draw(5) as usize],
        keep_percent: draw(101) as u32,
    };
    let (what, count) = (draw(12), draw(6) as u32);
    let is_dead = cluster.node(id).ledger.is_none();
    match what {
        _ if is_dead => cluster.start(id, StartMode::Existing),
        0 | 1 => cluster.kill(id, None),
        2 | 3 => cluster.kill(id, Some(tear)),
        4 | 5 => cluster.isolate(id),
        6 => cluster.heal_network(),
        7 => cluster.node(id).machine.sim_disk().fail_syncs(count),
        8 => cluster
            .node(id)
            .machine
            .sim_disk()
            .set_free(u64::from(count) * 40),
        9 => cluster.node(id).machine.sim_disk().set_free(1 << 30),
        10 => cluster
            .quorum(id)
            .expect("it runs")
            .transfer(cluster.nodes[count as usize % 3].id),
        _ => {}
    }
}

fn run(seed: u64, count: u32, tally: &mut Tally) {
    // Half of the seeds have a node 0, an id that raft-rs reserves.
    let first = (seed % 2) as u32;
    let mut cluster = Cluster::with_ids(seed, first..first + count, 400, None);
    cluster.set_bad(true);
    for _ in 0..40 {
        disturb(&mut cluster);
        for _ in 0..cluster.world.draw("test") % 5 {
            cluster.propose();
            let pause = cluster.world.draw("test") % 200_000;
            cluster.world.advance(Duration::from_micros(pause));
        }
    }
    heal(&mut cluster);
    assert!(cluster.converges(), "seed {seed}: no agreement after heal");
    cluster.check(seed);
    let witness = cluster.lock_witness();
    tally.committed += witness.numbers().len();
    tally.acked += witness.acked.len();
    tally.dropped += witness.dropped.len();
    tally.sent += cluster.sent();
    drop(witness);
    let status = cluster.quorum(BrokerId(1)).expect("it runs").status();
    tally.terms += status.term;
}

#[test]
fn three_nodes_agree_on_the_log_under_random_faults() {
    let mut tally = Tally::default();
    for seed in 0..200 {
        run(seed, 3, &mut tally);
    }
    assert!(tally.acked > 1000 && tally.dropped > 20, "{tally:?}");
}

#[test]
fn five_nodes_agree_on_the_log_under_random_faults() {
    let mut tally = Tally::default();
    for seed in 0..100 {
        run(seed, 5, &mut tally);
    }
    assert!(tally.acked > 500 && tally.dropped > 10, "{tally:?}");
}

/// Failures must be reproducible from their seed.
#[test]
fn the_same_seed_gives_the_same_run() {
    let trace = |seed| {
        let mut tally = Tally::default();
        run(seed, 3, &mut tally);
        format!("{tally:?}")
    };
    for seed in 0..3 {
        assert_eq!(trace(seed), trace(seed), "seed {seed}");
    }
}

#[test]
fn a_leader_that_cannot_write_is_replaced() {
    let mut cluster = Cluster::new(1, 3, 4 << 20);
    let old = cluster.leaders()[0];
    cluster.node(old).machine.sim_disk().set_free(0);
    cluster.propose();
    cluster.world.advance(Duration::from_secs(4));
    let leaders = cluster.leaders();
    assert!(leaders.iter().any(|id| *id != old), "{leaders:?}");
    heal(&mut cluster);
    assert!(cluster.converges());
    cluster.check(1);
}

#[test]
fn a_slow_fsync_does_not_cause_an_election() {
    let slow = Some((1, Duration::from_millis(1500)));
    let cluster = Cluster::with_slow(1, 3, 4 << 20, slow);
    let term = || cluster.quorum(BrokerId(1)).expect("it runs").status().term;
    let before = term();
    for _ in 0..20 {
        cluster.propose();
        cluster.world.advance(Duration::from_millis(700));
    }
    assert_eq!(cluster.leaders(), [BrokerId(1)]);
    assert_eq!(term(), before);
}

#[test]
fn a_vote_that_takes_long_to_write_still_counts() {
    for slow in 1..=2 {
        let sync = Duration::from_millis(700);
        let cluster = Cluster::with_slow(1, 3, 4 << 20, Some((slow, sync)));
        cluster.world.advance(Duration::from_secs(10));
        let old = cluster.leaders()[0];
        if old != BrokerId(3) {
            cluster.quorum(old).expect("it runs").transfer(BrokerId(3));
            cluster.world.advance(Duration::from_secs(5));
            assert_eq!(cluster.leaders(), [BrokerId(3)]);
        }
        cluster.isolate(BrokerId(3));
        cluster.world.advance(Duration::from_secs(8));
        let leaders = cluster.leaders();
        assert!(
            leaders.iter().any(|id| id.0 != 3),
            "{slow} is slow: {leaders:?}"
        );
    }
}

#[test]
fn proposals_that_a_new_leader_replaced_are_dropped() {
    let cluster = Cluster::new(1, 3, 4 << 20);
    assert!(cluster.converges());
    let old = cluster.leaders()[0];
    cluster.isolate(old);
    let before = cluster.lock_witness().proposed_count();
    (0..3).for_each(|_| cluster.propose());
    cluster.world.advance(Duration::from_secs(3));
    assert!(
        cluster.lock_witness().dropped.is_empty(),
        "the old leader does not know yet"
    );
    cluster.heal_network();
    assert!(cluster.converges());
    let dropped: Vec<u64> = cluster.lock_witness().dropped.iter().copied().collect();
    assert_eq!(dropped, [before, before + 1, before + 2]);
}

#[test]
fn a_transfer_moves_the_leadership_and_drops_no_proposal() {
    for seed in 0..20 {
        let cluster = Cluster::new(seed, 3, 4 << 20);
        assert!(cluster.converges());
        let old = cluster.leaders()[0];
        let successor = BrokerId(old.0 % 3 + 1);
        cluster.quorum(old).expect("it runs").transfer(successor);
        cluster.world.advance(Duration::from_millis(200));
        assert_eq!(cluster.leaders(), [successor], "seed {seed}");
        assert!(cluster.converges());
        cluster.check(seed);
    }
}

#[test]
fn an_idle_cluster_sends_only_heartbeats() {
    let cluster = Cluster::new(1, 3, 4 << 20);
    assert!(cluster.converges());
    cluster.world.advance(Duration::from_secs(1));
    let before = cluster.sent();
    cluster.world.advance(Duration::from_secs(10));
    // Two followers, each with a heartbeat and a response every 100 ms.
    assert_eq!(cluster.sent() - before, 400);
}
