//! Rare faults. Each uses its own random stream, so that adding one does not change the draws of
//! the others.

use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance, stream};
use kafka_protocol::messages::ApiKey;

use super::bad_disks::{Corruption, Files};
use super::cluster::draw_target;
use super::{
    Action, Direction, Fault, MessageFault, MessageKind, MessageRule, Peers, Plan, Target, one_of,
    pick, pick_ms,
};

/// A kind of rare fault.
struct Rare {
    /// The name of its random stream.
    name: &'static str,
    /// The share of seeds that get this fault, in permille.
    permille: u32,
    /// Whether the fault also applies to single-node runs.
    single_node: bool,
    draw: fn(&Plan, &mut SimRng) -> Fault,
}

const fn rare(
    name: &'static str,
    permille: u32,
    single_node: bool,
    draw: fn(&Plan, &mut SimRng) -> Fault,
) -> Rare {
    Rare {
        name,
        permille,
        single_node,
        draw,
    }
}

const RARE: [Rare; 10] = [
    // The brokers give up a connection attempt after 0.3 to 3 s.
    rare("rare.lookup", 60, false, |_, rng| Fault::SlowLookups {
        takes: pick_ms(rng, 200, 5_000),
        lasts: pick_ms(rng, 1_000, 8_000),
    }),
    rare("rare.suspend", 80, true, suspend),
    rare("rare.wall-clock", 60, false, step_clock),
    rare("rare.full-sync", 60, true, |_, rng| Fault::NoSpaceOnSync {
        count: pick(rng, 1, 3) as u32,
    }),
    rare("rare.dir-sync", 60, true, |_, rng| Fault::FailDirSyncs {
        count: pick(rng, 1, 3) as u32,
    }),
    rare("rare.append", 60, true, |_, rng| Fault::FailAppends {
        count: pick(rng, 1, 3) as u32,
    }),
    rare("rare.unreadable", 60, false, |_, rng| {
        Fault::CorruptSegment {
            how: Corruption::Unreadable,
            down: pick_ms(rng, 10, 1_000),
        }
    }),
    rare("rare.stale", 60, false, |_, rng| Fault::CorruptSegment {
        how: Corruption::Stale,
        down: pick_ms(rng, 10, 1_000),
    }),
    rare("rare.unreadable-index", 40, true, |_, rng| {
        Fault::UnreadableFiles {
            what: Files::Index,
            down: pick_ms(rng, 10, 1_000),
        }
    }),
    rare("rare.unreadable-quorum", 30, false, |_, rng| {
        Fault::UnreadableFiles {
            what: Files::Quorum,
            down: pick_ms(rng, 10, 1_000),
        }
    }),
];

/// Maximum number of injections of one rare fault in a run.
const TIMES_MAX: u64 = 3;

impl Plan {
    /// Adds rare faults to the plan, each with a low probability.
    pub(super) fn add_rare(&mut self) {
        let is_single_node = self.brokers == 1;
        for rare in RARE
            .iter()
            .filter(|rare| rare.single_node || !is_single_node)
        {
            let rng = &mut stream(self.seed, rare.name);
            if !chance(rng, rare.permille) {
                continue;
            }
            for _ in 0..pick(rng, 1, TIMES_MAX) {
                let (at, who) = (pick_ms(rng, 500, 12_000), draw_target(self, rng));
                let fault = (rare.draw)(self, rng);
                self.add_step(at, Action::Machine { target: who, fault });
            }
        }
        if !is_single_node {
            self.add_rare_net();
            self.add_controller_faults();
        }
    }

    /// Adds client message faults, a swizzle, and links that are slow in one direction.
    fn add_rare_net(&mut self) {
        let rng = &mut stream(self.seed, "rare.client-messages");
        if chance(rng, 80) {
            for _ in 0..pick(rng, 1, 5) {
                let act = Action::Messages(client_message(self, rng));
                let at = pick_ms(rng, 200, 10_000);
                self.add_step(at, act);
            }
        }
        let rng = &mut stream(self.seed, "rare.swizzle");
        if chance(rng, 60) {
            self.swizzle(rng);
        }
        let rng = &mut stream(self.seed, "rare.slow-one-way");
        if chance(rng, 80) {
            let act = Action::SlowLinks {
                target: draw_target(self, rng),
                from: [Peers::Others, Peers::Clients, Peers::All][pick(rng, 0, 2) as usize],
                direction: [Direction::Out, Direction::In][pick(rng, 0, 1) as usize],
                times: pick(rng, 5, 300),
                lasts: pick_ms(rng, 100, 6_000),
            };
            let at = pick_ms(rng, 200, 10_000);
            self.add_step(at, act);
        }
    }

    /// Isolates all brokers one after the other and reconnects them in a random order. Source:
    /// FoundationDB's swizzle.
    fn swizzle(&mut self, rng: &mut SimRng) {
        let mut at = pick_ms(rng, 1_000, 8_000);
        let first = pick(rng, 0, 100) as u8;
        for nth in 0..self.brokers {
            let act = Action::Isolate {
                target: Target::Node(1 + (first + nth) % self.brokers),
                from: Peers::Others,
                direction: Direction::Both,
                lasts: pick_ms(rng, 300, 4_000),
            };
            self.add_step(at, act);
            at += pick_ms(rng, 20, 500);
        }
    }
}

fn client_message(plan: &Plan, rng: &mut SimRng) -> MessageRule {
    let api = one_of(rng, &REQUESTS) as i16;
    // Half of the faults target the most frequent requests, Produce and Fetch.
    let api = if chance(rng, 500) { api % 2 } else { api };
    let is_answer = chance(rng, 500);
    let late = MessageFault::Delay(pick_ms(rng, 50, 2_000));
    let again = if !is_answer {
        MessageFault::Duplicate
    } else {
        MessageFault::Drop
    };
    MessageRule {
        kind: if is_answer {
            MessageKind::Response(api)
        } else {
            MessageKind::Request(api)
        },
        from: chance(rng, 500).then(|| draw_target(plan, rng)),
        after: pick(rng, 0, 50) as u32,
        count: [1, 1, 3, 10][pick(rng, 0, 3) as usize],
        fault: [late, MessageFault::Drop, MessageFault::Drop, again][pick(rng, 0, 3) as usize],
    }
}

/// Draws a suspend that is usually, but not always, longer than the session timeout.
fn suspend(plan: &Plan, rng: &mut SimRng) -> Fault {
    let lasts = plan.timeouts.session / 2 + pick_ms(rng, 100, 5_000);
    Fault::Suspend { lasts }
}

/// Draws a clock jump of one to ten hours. Producer state expires after a day, so two clocks must
/// stay closer than that.
pub(super) fn step_clock(_: &Plan, rng: &mut SimRng) -> Fault {
    let hour = Duration::from_secs(3_600).as_millis() as u64;
    let ms = pick_ms(rng, hour, 10 * hour).as_millis() as i64;
    Fault::ClockStep {
        by_ms: if chance(rng, 500) { ms } else { -ms },
    }
}

/// The client requests.
const REQUESTS: [ApiKey; 14] = [
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::Metadata,
    ApiKey::OffsetCommit,
    ApiKey::OffsetFetch,
    ApiKey::FindCoordinator,
    ApiKey::JoinGroup,
    ApiKey::Heartbeat,
    ApiKey::LeaveGroup,
    ApiKey::SyncGroup,
    ApiKey::CreateTopics,
    ApiKey::DeleteRecords,
    ApiKey::InitProducerId,
];
