//! Seeded random tests with clients, fsyncs and crashes; invariants are checked throughout.

use std::collections::{BTreeMap, BTreeSet};

use super::world::*;
use crate::groups::*;

pub(super) struct Draw(pub(super) u64);

impl Draw {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub(super) fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    pub(super) fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }
}

/// A client's view of its membership.
#[derive(Clone, Debug, Default)]
struct Client {
    id: String,
    instance: Option<String>,
    generation: i32,
    joining: Option<Token>,
    syncing: Option<Token>,
    /// For a leader: the members to assign to.
    members: Option<Vec<String>>,
}

#[derive(Default)]
struct Seen {
    /// The group leader, by generation.
    leaders: BTreeMap<i32, String>,
    /// Which member got a partition, by generation and partition.
    owners: BTreeMap<(i32, String), String>,
    /// The latest acknowledged offset.
    acked: i64,
    generation_max: i32,
}

fn run(seed: u64) {
    let draw = &mut Draw(seed);
    let mut world = Harness::new();
    let mut clients: Vec<Client> = (0..4)
        .map(|i| Client {
            instance: (i == 3).then(|| "i".to_owned()),
            ..Client::default()
        })
        .collect();
    let mut seen = Seen::default();
    let mut commits: BTreeMap<Token, i64> = BTreeMap::new();
    let mut next_offset = 1;
    for _ in 0..400 {
        world.syncs_at_once = draw.one_in(3);
        let at = draw.below(clients.len() as u64) as usize;
        match draw.below(16) {
            0..=3 => act_join(&mut world, &mut clients[at], draw),
            4..=7 => act_sync(&mut world, &mut clients[at]),
            8 => {
                let (id, generation) = (clients[at].id.clone(), clients[at].generation);
                if world.heartbeat(&id, generation).is_err() && draw.one_in(4) {
                    forget(&mut clients[at]);
                }
            }
            9 if draw.one_in(3) => {
                let _ = world.leave(identity(&clients[at].id.clone()));
                forget(&mut clients[at]);
            }
            10 | 11 => {
                let token = world.token();
                let (id, generation) = (clients[at].id.clone(), clients[at].generation);
                let generation = if id.is_empty() { -1 } else { generation };
                let event = commit(&id, generation, "t", next_offset);
                commits.insert(token, next_offset);
                next_offset += 1;
                world.handle(Event::Commit(token, event));
            }
            12 => world.sync_all(),
            13 => world.pass(draw.below(8_000)),
            15 if draw.one_in(8) => {
                world.restart();
                world.responses.clear();
                commits.clear();
                for client in &mut clients {
                    (client.joining, client.syncing) = (None, None);
                }
                // Generations that were announced but not written are reused.
                let kept = world
                    .coordinator
                    .groups
                    .get("g")
                    .map_or(0, |group| group.generation);
                seen.leaders.retain(|generation, _| *generation <= kept);
                seen.generation_max = kept;
                assert!(
                    world.offset("t").unwrap_or(0) >= seen.acked,
                    "seed {seed}: lost commit"
                );
            }
            _ => {}
        }
        collect(&mut world, &mut clients, &mut seen, &mut commits, seed);
    }
    world.sync_all();
    world.check_replay();
}

fn forget(client: &mut Client) {
    *client = Client {
        instance: client.instance.clone(),
        ..Client::default()
    };
}

fn act_join(world: &mut Harness, client: &mut Client, draw: &mut Draw) {
    if client.joining.is_some() && !draw.one_in(5) {
        return;
    }
    let join = Join {
        instance_id: client.instance.as_deref().map(text),
        requires_member_id: draw.one_in(2),
        may_skip_assignment: draw.one_in(2),
        ..join(&client.id)
    };
    client.joining = Some(world.join(join));
    client.syncing = None;
}

fn act_sync(world: &mut Harness, client: &mut Client) {
    if client.joining.is_some() || client.syncing.is_some() || client.generation == 0 {
        return;
    }
    let members = client.members.clone().unwrap_or_default();
    let generation = client.generation;
    let shares: Vec<(String, String)> = members
        .iter()
        .map(|id| (id.clone(), format!("share-of-{id}")))
        .collect();
    let shares: Vec<(&str, &str)> = shares.iter().map(|(a, b)| (&**a, &**b)).collect();
    let id = client.id.clone();
    client.syncing = Some(world.sync(&id, generation, &shares));
}

fn collect(
    world: &mut Harness,
    clients: &mut [Client],
    seen: &mut Seen,
    commits: &mut BTreeMap<Token, i64>,
    seed: u64,
) {
    for client in clients {
        if let Some(Response::Join(response)) = client
            .joining
            .and_then(|token| world.responses.remove(&token))
        {
            client.joining = None;
            take_join(client, &response, seen, seed);
        }
        if let Some(Response::Sync(response)) = client
            .syncing
            .and_then(|token| world.responses.remove(&token))
        {
            client.syncing = None;
            take_sync(client, response, seen, seed);
        }
    }
    for (token, response) in std::mem::take(&mut world.responses) {
        let Response::Commit(results) = response else {
            continue;
        };
        let offset = commits.remove(&token).expect("a commit gets one response");
        if results[0].is_ok() {
            assert!(
                offset > seen.acked,
                "seed {seed}: commits took effect out of order"
            );
            seen.acked = offset;
        }
    }
    let shown = world.offset("t").unwrap_or(0);
    assert_eq!(
        shown, seen.acked,
        "seed {seed}: the visible offset is not the acknowledged one"
    );
}

fn take_join(client: &mut Client, response: &JoinResponse, seen: &mut Seen, seed: u64) {
    match response.error {
        None => {}
        Some(GroupError::MemberIdRequired) => {
            client.id = response.member_id.to_string();
            client.generation = 0;
            return;
        }
        Some(_) => return forget(client),
    }
    client.id = response.member_id.to_string();
    client.generation = response.generation;
    let leads = response.leader == response.member_id;
    client.members = leads.then(|| {
        response
            .members
            .iter()
            .map(|member| member.member_id.to_string())
            .collect()
    });
    assert!(response.generation > 0, "seed {seed}");
    if leads && !response.skip_assignment {
        let names: BTreeSet<_> = response
            .members
            .iter()
            .map(|member| &member.member_id)
            .collect();
        assert_eq!(
            names.len(),
            response.members.len(),
            "seed {seed}: duplicate member"
        );
        let leader = seen
            .leaders
            .entry(response.generation)
            .or_insert_with(|| client.id.clone());
        assert_eq!(
            *leader, client.id,
            "seed {seed}: two leaders of {}",
            response.generation
        );
    }
    seen.generation_max = seen.generation_max.max(response.generation);
}

fn take_sync(
    client: &mut Client,
    response: Result<SyncResponse, GroupError>,
    seen: &mut Seen,
    seed: u64,
) {
    match response {
        Ok(response) if !response.assignment.is_empty() => {
            let share = String::from_utf8(response.assignment.to_vec()).unwrap();
            let who = client.instance.clone().unwrap_or_else(|| client.id.clone());
            let owner = seen
                .owners
                .entry((client.generation, share))
                .or_insert(who.clone());
            assert_eq!(*owner, who, "seed {seed}: one assignment for two members");
        }
        Ok(_) | Err(GroupError::RebalanceInProgress | GroupError::NotWritten) => {}
        Err(_) => forget(client),
    }
}

#[test]
fn random_groups_keep_their_invariants() {
    for seed in 0..40 {
        run(seed);
    }
}
