//! Seeded random requests for a share group, with failed appends and failovers to a compacted log,
//! compared with a model. The harness also compares the coordinator with a replay after each event.

use std::collections::BTreeMap;

use highwater_types::ShareStateResponse::{Current, Fenced, Loaded, Unknown};
use highwater_types::{ShareLoadId, ShareState};

use super::random::Draw;
use super::share_members::share;
use super::share_states::{load, state, verify, write};
use super::world::*;
use crate::groups::*;

/// The load id, the sequence number and the state of each partition.
type Model = BTreeMap<u32, (Option<ShareLoadId>, u64, Option<ShareState>)>;

struct Run {
    draw: Draw,
    world: Harness,
    appended: Model,
    durable: Model,
    /// The latest load of each partition, even if it was fenced or lost.
    loads: [ShareLoadId; 2],
    expected: Vec<(Token, Response)>,
    write_count: u32,
}

impl Run {
    fn step(&mut self) {
        let (world, draw) = (&mut self.world, &mut self.draw);
        world.fails_appends = draw.one_in(8);
        let (index, start) = (draw.below(2) as u32, draw.below(1_000));
        match draw.below(20) {
            0..=3 => {
                world.send(share(["a", "b"][index as usize], -i32::from(start % 3 > 0)));
            }
            // A request that gets no response at once was accepted.
            4 if world.alter(index, start).is_none() => {
                self.appended
                    .insert(index, (None, 0, Some(state(start, 0))));
            }
            5 if index == 0 && world.delete_states().is_none() => self.appended.clear(),
            6 if index == 0 && world.delete_group().is_none() => self.appended.clear(),
            7 => world.pass(start * 40),
            8 => {
                world.compact(&mut || draw.one_in(2));
                world.restart();
                self.appended = self.durable.clone();
                self.expected.clear();
            }
            9..=12 => {
                world.sync_all();
                self.durable = self.appended.clone();
                for (token, response) in self.expected.drain(..) {
                    assert_eq!(world.responses.remove(&token), Some(response));
                }
            }
            _ => self.access(index, state(start, start as usize % 3)),
        }
        let visible = self
            .world
            .coordinator
            .share_states("g")
            .map(|(key, it)| (key.partition, it));
        let durable = self
            .durable
            .iter()
            .filter_map(|(key, it)| Some((*key, it.2.as_ref()?)));
        assert_eq!(Vec::from_iter(visible), Vec::from_iter(durable));
    }

    fn access(&mut self, index: u32, state: ShareState) {
        let (id, stored) = (
            self.loads[index as usize],
            self.appended.get(&index).cloned().unwrap_or_default(),
        );
        let (kind, sequence) = (self.draw.below(4), stored.1 + self.draw.below(3));
        let request = match kind {
            0 => load(1),
            1 => verify(id),
            _ => write(id, sequence, state.clone()),
        };
        let token = self.world.send_access(index, request);
        let early = self.world.responses.get(&token);
        if early == Some(&Response::ShareState(Err(GroupError::NotWritten))) {
            let is_deleting = self.appended.is_empty() && self.world.durable < self.world.last;
            return assert!(self.world.fails_appends || is_deleting);
        }
        let response = match kind {
            0 if self.appended.is_empty() && self.world.state() != GroupState::Stable => Unknown,
            0 => {
                let load = ShareLoadId(token.0);
                self.loads[index as usize] = load;
                self.appended
                    .insert(index, (Some(load), 0, stored.2.clone()));
                Loaded {
                    load,
                    state: stored.2,
                }
            }
            _ if stored.0 != Some(id) => Fenced,
            2.. if sequence > stored.1 => {
                self.appended
                    .insert(index, (Some(id), sequence, Some(state)));
                self.write_count += 1;
                Current
            }
            _ => Current,
        };
        assert!(early.is_none() || self.appended.get(&index) == self.durable.get(&index));
        self.expected
            .push((token, Response::ShareState(Ok(response))));
    }
}

#[test]
fn responses_and_stored_states_match_the_model() {
    let mut write_count = 0;
    for seed in 0..60 {
        eprintln!("seed {seed}");
        let mut run = Run {
            draw: Draw(seed),
            world: Harness::with_topic(2),
            appended: Model::new(),
            durable: Model::new(),
            loads: [ShareLoadId(0); 2],
            expected: Vec::new(),
            write_count: 0,
        };
        run.world.syncs_at_once = false;
        run.world.cluster.assignment_interval_ms = 1_000 * (seed as u32 % 2);
        (0..400).for_each(|_| run.step());
        write_count += run.write_count;
    }
    assert!(write_count > 300, "{write_count}");
}
