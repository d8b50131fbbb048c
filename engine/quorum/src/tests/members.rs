//! Tests of membership changes and disk loss.

use std::time::Duration;

use highwater_sim_runtime::Tear;
use highwater_types::BrokerId;

use super::world::Cluster;
use crate::{Change, ChangeError, StartMode};

const ONE: BrokerId = BrokerId(1);
const TWO: BrokerId = BrokerId(2);
const THREE: BrokerId = BrokerId(3);

#[test]
fn a_quorum_grows_from_one_to_three_and_back() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(seed, 1, 400);
        assert!(cluster.converges());
        for id in [TWO, THREE] {
            assert_eq!(cluster.add(StartMode::Join), id);
            cluster.add_member(id);
            assert!(cluster.converges(), "seed {seed}, with {id}");
        }
        let members = cluster.quorum(ONE).expect("it runs").status().members;
        assert!(members.iter().all(|member| member.is_voter));
        assert_eq!(members.len(), 3);
        for id in [THREE, TWO] {
            cluster.change(Change::Remove(id));
            cluster.kill(id, None);
        }
        cluster.propose();
        cluster.world.advance(Duration::from_secs(2));
        // After a restart the node leads alone, although the others never return.
        cluster.kill(ONE, None);
        cluster.start(ONE, StartMode::Existing);
        assert_eq!(cluster.leaders(), [ONE], "seed {seed}");
        assert!(cluster.converges_without(&[TWO, THREE]), "seed {seed}");
        cluster.check(seed);
    }
}

#[test]
fn a_lost_snapshot_is_sent_again() {
    let mut cluster = Cluster::new(1, 1, 4 << 20);
    assert!(cluster.converges());
    assert_eq!(cluster.add(StartMode::Join), TWO);
    // After a power loss, the new node is still waiting to be added.
    cluster.kill(TWO, Some(Tear::default()));
    cluster.start(TWO, StartMode::Existing);
    cluster.lose_snapshots(3);
    let before = cluster.world.mono();
    cluster.add_member(TWO);
    let took = cluster.world.mono() - before;
    assert!(took > Duration::from_secs(1) && took < Duration::from_secs(4));
}

#[test]
fn a_node_that_was_removed_comes_back_with_its_old_log() {
    for seed in 0..20 {
        let cluster = Cluster::new(seed, 3, if seed % 2 == 0 { 400 } else { 4 << 20 });
        cluster.change(Change::Remove(THREE));
        assert!(cluster.converges_without(&[THREE]), "seed {seed}");
        cluster.add_member(THREE);
        assert!(cluster.converges(), "seed {seed}");
        cluster.check(seed);
    }
}

/// Even after a power loss, the remaining node must not need the removed node's vote.
#[test]
fn a_removed_node_is_never_needed_again() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(seed, 2, 4 << 20);
        cluster.change(Change::Remove(TWO));
        cluster.kill(TWO, None);
        let tear = Tear {
            unit: 1,
            keep_percent: 0,
        };
        cluster.kill(ONE, Some(tear));
        cluster.start(ONE, StartMode::Existing);
        assert_eq!(cluster.leaders(), [ONE], "seed {seed}");
    }
}

/// A node may become leader and then commit the entry that removes it.
#[test]
fn a_leader_that_commits_its_own_removal_steps_down() {
    for seed in 0..40 {
        let mut cluster = Cluster::new(seed, 4, 4 << 20);
        assert!(cluster.converges());
        let before = cluster.quorum(TWO).expect("it runs").status().last;
        let quorum = cluster.quorum(ONE).expect("it leads");
        cluster.world.spawn("change", async move {
            let _ = quorum.change(Change::Remove(TWO)).await;
        });
        // All other nodes have the entry, and none knows that it is committed.
        let has_it = |id| cluster.quorum(id).expect("it runs").status().last > before;
        while !(2..5).map(BrokerId).all(has_it) {
            cluster.world.advance(Duration::from_micros(100));
        }
        cluster.kill(ONE, None);
        cluster.world.advance(Duration::from_secs(6));
        let leaders = cluster.leaders();
        assert!(leaders.len() == 1 && leaders[0] != TWO, "seed {seed}");
        cluster.start(ONE, StartMode::Existing);
        assert!(cluster.converges_without(&[TWO]), "seed {seed}");
        cluster.check(seed);
    }
}

/// Once a change has completed, a minority of the remaining voters may fail too.
#[test]
fn a_change_completes_when_a_majority_of_voters_knows_it_is_committed() {
    for seed in 0..40 {
        let mut cluster = Cluster::new(seed, 4, 4 << 20);
        cluster.set_bad(true);
        let leader = loop {
            if let [leader] = cluster.leaders()[..] {
                break leader;
            }
            cluster.world.advance(Duration::from_millis(50));
        };
        let gone = BrokerId(leader.0 % 4 + 1);
        cluster.change(Change::Remove(gone));
        cluster.set_bad(false);
        cluster.kill(gone, None);
        let leader = cluster.leaders().first().copied().unwrap_or(leader);
        cluster.kill(leader, None);
        cluster.world.advance(Duration::from_secs(6));
        assert_eq!(cluster.leaders().len(), 1, "seed {seed}");
    }
}

/// The node may have lost votes and entries that others rely on, so it must not count towards a
/// majority until it is added again.
#[test]
fn a_voter_that_lost_its_disk_receives_nothing_until_it_is_removed_and_added_again() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(seed, 3, 400);
        assert!(cluster.converges());
        cluster.replace(THREE);
        if seed % 2 == 0 {
            // A new leader would not know which entries the node once had.
            cluster.kill(ONE, None);
            cluster.world.advance(Duration::from_secs(5));
            let status = cluster.quorum(TWO).expect("it runs").status();
            assert_eq!(status.leader, None, "seed {seed}: it voted again");
            cluster.start(ONE, StartMode::Existing);
        }
        cluster.propose();
        cluster.world.advance(Duration::from_secs(5));
        let status = cluster.quorum(THREE).expect("it runs").status();
        assert_eq!((status.last, status.members), (0, vec![]), "seed {seed}");
        cluster.change(Change::Remove(THREE));
        cluster.add_member(THREE);
        assert!(cluster.converges(), "seed {seed}");
        cluster.kill(ONE, None);
        cluster.world.advance(Duration::from_secs(3));
        assert!(cluster.converges_without(&[ONE]), "seed {seed}: it counts");
        cluster.check(seed);
    }
}

/// The node elects itself, and would repeatedly depose the leader of the other nodes.
#[test]
fn a_stale_single_node_copy_does_not_disrupt_the_grown_quorum() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(seed, 1, if seed % 2 == 0 { 400 } else { 4 << 20 });
        assert!(cluster.converges());
        cluster.kill(ONE, None);
        let copy = cluster.node(ONE).machine.sim_disk().image();
        cluster.start(ONE, StartMode::Existing);
        for id in [TWO, THREE] {
            assert_eq!(cluster.add(StartMode::Join), id);
            cluster.add_member(id);
        }
        assert!(cluster.converges(), "seed {seed}");
        cluster.kill(ONE, None);
        if seed % 4 < 2 {
            cluster.world.advance(Duration::from_secs(5));
        }
        cluster.node(ONE).machine.sim_disk().kill();
        cluster.node(ONE).machine.sim_disk().restore(copy);
        cluster.kill(ONE, None);
        cluster.start(ONE, StartMode::Existing);
        cluster.world.advance(Duration::from_secs(10));
        let status = |cluster: &Cluster| cluster.quorum(TWO).expect("it runs").status();
        let before = status(&cluster);
        assert!(
            before.leader.is_some_and(|leader| leader != ONE),
            "seed {seed}"
        );
        cluster.world.advance(Duration::from_secs(20));
        assert_eq!(status(&cluster).term, before.term, "seed {seed}");
        assert_eq!(cluster.leaders(), [before.leader.expect("there is one")]);
    }
}

/// Every leader receives random membership changes while nodes crash and restart.
#[test]
fn logs_agree_under_membership_changes_and_crashes() {
    for seed in 0..150 {
        let mut cluster = Cluster::new(seed, 4, 400);
        cluster.set_bad(true);
        for _ in 0..40 {
            let id = BrokerId(1 + cluster.world.draw("test") as u32 % 4);
            let change = match cluster.world.draw("test") % 5 {
                0 | 1 => Change::Remove(id),
                2 => Change::AddLearner(id),
                _ => Change::AddVoter(id),
            };
            for leader in cluster.leaders() {
                let quorum = cluster.quorum(leader).expect("it runs");
                cluster.world.spawn("change", async move {
                    let _ = quorum.change(change).await;
                });
            }
            cluster.propose();
            let pause = cluster.world.draw("test") % 400;
            cluster.world.advance(Duration::from_millis(pause));
            let id = BrokerId(1 + cluster.world.draw("test") as u32 % 4);
            match cluster.node(id).ledger.is_some() {
                true if seed % 3 == 0 => cluster.kill(id, None),
                true if seed % 3 == 1 => cluster.kill(id, Some(Tear::default())),
                true => {}
                false => cluster.start(id, StartMode::Existing),
            }
        }
        cluster.set_bad(false);
        for id in (1..=4).map(BrokerId) {
            if cluster.node(id).ledger.is_none() {
                cluster.start(id, StartMode::Existing);
            }
        }
        (1..=4).for_each(|id| cluster.add_member(BrokerId(id)));
        assert!(cluster.converges(), "seed {seed}");
        cluster.check(seed);
    }
}

#[test]
fn unsafe_membership_changes_are_rejected() {
    let mut cluster = Cluster::new(1, 1, 4 << 20);
    let one = cluster.quorum(ONE).expect("it runs");
    let change = |change| cluster.world.block_on(one.change(change));
    assert_eq!(change(Change::Remove(ONE)), Err(ChangeError::LastVoter));
    assert!(matches!(
        change(Change::AddVoter(TWO)),
        Err(ChangeError::Behind { matched: 0, .. })
    ));
    assert_eq!(change(Change::Remove(TWO)), Ok(()), "not a member");
    assert_eq!(change(Change::AddVoter(ONE)), Ok(()), "already a voter");
    assert_eq!(cluster.add(StartMode::Join), TWO);
    cluster.add_member(TWO);
    let leader = Some(cluster.leaders()[0]);
    let two = cluster.quorum(TWO).expect("it runs");
    let rejected = cluster.world.block_on(one.change(Change::Remove(ONE)));
    assert_eq!(rejected, Err(ChangeError::Transfer));
    let rejected = cluster.world.block_on(two.change(Change::Remove(ONE)));
    assert_eq!(rejected, Err(ChangeError::NotLeader { leader }));
}
