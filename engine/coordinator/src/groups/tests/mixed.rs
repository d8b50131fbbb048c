//! Seeded random tests of a group whose members use both protocols, with lost responses, failed
//! appends, topic changes, and failovers to a compacted log.

use std::collections::BTreeMap;

use super::cluster::Named;
use super::model::{Client, Kind, SESSION_TIMEOUT_MS};
use super::random::Draw;
use super::world::*;
use crate::groups::*;

const SEEDS: u64 = 120;
const SLOTS: usize = 4;
const SUBSCRIPTIONS: [&[&str]; 3] = [&["t"], &["u"], &["t", "u"]];

struct Run {
    draw: Draw,
    world: Harness,
    /// The clients by slot. The client in slot 0 is static.
    clients: BTreeMap<usize, Client>,
    kinds: &'static [Kind],
    /// The number of conversions of a group with members, by the new type.
    conversions: [u32; 2],
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut world = Harness::with_topic(4);
        world.cluster.set("u", 2);
        world.checks_replay = false;
        let config = &mut world.coordinator.config;

        config.retention_check_interval_ms = 20_000;
        config.consumer.session_timeout_ms = SESSION_TIMEOUT_MS;
        if seed % 2 == 0 {
            config.consumer.assignors = &[Assignor::Range];
        }
        if seed % 7 == 0 {
            config.consumer.migration_policy = MigrationPolicy::Upgrade;
        }
        world.restart();
        Self {
            draw: Draw(seed),
            world,
            clients: BTreeMap::new(),
            kinds: match seed % 3 {
                0 => &[Kind::Consumer],
                _ => &[Kind::Consumer, Kind::Eager, Kind::Cooperative],
            },
            conversions: [0; 2],
        }
    }

    fn run(&mut self) -> Result<(), String> {
        for step in 0..1_000 {
            let before = self.world.coordinator.list().next();
            self.step(step);
            if let (Some(before), Some(after)) = (before, self.world.coordinator.list().next())
                && before.member_count > 0
                && before.group_type != after.group_type
            {
                self.conversions[after.group_type as usize] += 1;
            }
            self.owned().map_err(|why| format!("step {step}: {why}"))?;
        }
        self.converge()
    }

    fn step(&mut self, step: usize) {
        let (draw, world) = (&mut self.draw, &mut self.world);
        world.syncs_at_once = draw.one_in(2);
        world.fails_appends = draw.one_in(if world.fails_appends { 2 } else { 30 });
        let slot = draw.below(SLOTS as u64) as usize;
        let Some(client) = self.clients.get_mut(&slot) else {
            if draw.one_in(10) {
                let kind = self.kinds[draw.below(self.kinds.len() as u64) as usize];
                let instance_id = (slot == 0).then(|| text("i"));
                let client = Client::new(kind, &format!("m{step}"), instance_id);
                self.clients.insert(slot, client);
            }
            return;
        };
        match draw.below(100) {
            0..70 => {
                client.receive(world);
                client.send(world);
            }
            70..80 => client.revoke(),
            80..83 => client.time_out(),
            83 | 84 => {
                if !draw.one_in(4) {
                    client.leave(world);
                }
                self.clients.remove(&slot);
            }
            85 => {
                client.topics = SUBSCRIPTIONS[draw.below(3) as usize];
                (client.uses_regex, client.resends) = (draw.one_in(2), true);
            }
            86 if draw.one_in(2) => world.cluster.recreate("u"),
            86 => world.cluster.set("t", world.cluster.topics["t"].1 + 1),
            87 => self.fail_over(),
            88 => drop(world.request(|token| Event::DeleteGroup(token, text("g")))),
            89 => {
                let commit = commit(&client.id, client.epoch, "t", step as i64);
                world.request(|token| Event::Commit(token, commit));
                world.check_replay();
            }
            _ => {
                let ms = draw.below(1_000);
                self.pass(ms);
            }
        }
    }

    fn pass(&mut self, ms: u64) {
        self.world.pass(ms);
        for client in self.clients.values_mut() {
            client.check_lease(self.world.now.mono_ms);
        }
    }

    /// Moves to a coordinator whose log has the durable appends and maybe some later ones.
    fn fail_over(&mut self) {
        let (draw, world) = (&mut self.draw, &mut self.world);
        for client in self.clients.values_mut() {
            client.receive(world);
            client.time_out();
        }
        for (id, _) in &world.log {
            if Some(*id) > world.durable {
                if draw.one_in(2) {
                    break;
                }
                world.durable = Some(*id);
            }
        }
        let described = |it: Coordinator| (it.describe("g"), it.describe_consumer("g"));
        let whole = described(world.replayed());
        world.compact(&mut || !draw.one_in(4));
        assert_eq!(described(world.replayed()), whole);
        world.restart();
    }

    /// Returns the partitions that have an owner, or an error if one has two.
    fn owned(&self) -> Result<Named, String> {
        let mut owned = Named::new();
        for key in self.clients.values().flat_map(|client| &client.owned) {
            if !owned.insert(key.clone()) {
                return Err(format!("{key:?} has two owners: {:#?}", self.clients));
            }
        }
        Ok(owned)
    }

    /// Runs without faults until every subscribed partition must have an owner.
    fn converge(&mut self) -> Result<(), String> {
        (self.world.syncs_at_once, self.world.fails_appends) = (true, false);
        self.world.sync_all();
        for round in 0..60 {
            // In a classic group, it is up to the clients to notice changed topics.
            let rejoins = round == 45 && self.world.group_type() == Some(GroupType::Classic);
            let slots: Vec<usize> = self.clients.keys().copied().collect();
            for slot in slots {
                let client = self.clients.get_mut(&slot).unwrap();
                client.receive(&mut self.world);
                client.revoke();
                client.resends |= rejoins;
                client.send(&mut self.world);
                self.owned()?;
            }
            self.pass(1_000);
        }
        self.world.check_replay();
        let mut expected = Named::new();
        for topic in self.clients.values().flat_map(|client| client.topics) {
            let partitions = 0..self.world.cluster.topics[*topic].1;
            expected.extend(partitions.map(|partition| (text(topic), partition)));
        }
        let state = self.world.state();
        if self.owned()? != expected || !(self.clients.is_empty() || state == GroupState::Stable) {
            return Err(format!("{state:?} has not converged: {:#?}", self.clients));
        }

        self.clients.clear();
        self.pass(60_000);
        (self.world).request(|token| Event::DeleteGroup(token, text("g")));
        if self.world.is_log_empty() {
            Ok(())
        } else {
            Err("records outlive their group".into())
        }
    }
}

#[test]
fn no_partition_ever_has_two_owners_and_the_group_converges() {
    let mut conversions = [0; 2];
    for seed in 0..SEEDS {
        let mut run = Run::new(seed);
        if let Err(why) = run.run() {
            panic!("seed {seed}: {why}");
        }
        conversions = [0, 1].map(|to| conversions[to] + run.conversions[to]);
    }
    assert!(conversions.iter().all(|it| *it > 40), "{conversions:?}");
}

#[test]
#[cfg(debug_assertions)]
fn the_planted_bugs_give_a_partition_two_owners() {
    for bug in ["assigns-before-revoked", "responds-before-durable"] {
        highwater_types::planted_bug::enable(bug);
        let is_found = |seed| (Run::new(seed).run()).is_err_and(|it| it.contains("two owners"));
        assert!((0..SEEDS).any(is_found), "{bug:?}");
    }
}
