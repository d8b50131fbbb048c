//! Draws the brokers, their topics and the common faults.

use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance, stream};

use super::clock::draw_clock;
use super::fault::{UNITS, draw_fault};
use super::step::{MessageFault, MessageKind};
use super::topic::TopicPlan;
use super::{
    Action, CLUSTER_SEEDS, Direction, Fault, MessageRule, Peers, Plan, Profile, Target, Timeouts,
    one_of, pick, pick_ms,
};
use crate::history::TopicPartition;
use crate::keys::Fields;

/// The fault families. Each is enabled or disabled per run.
const FAMILIES: [&str; 21] = [
    "kill",
    "kill",
    "power",
    "power",
    "sync",
    "stall",
    "slow",
    "full",
    "reset",
    "read",
    "stop",
    "pause",
    "clock",
    "wipe",
    "block-link",
    "split",
    "bridge",
    "links",
    "messages",
    "roll",
    "corruption",
];

/// The first families apply to a single node too.
const SINGLE_NODE_FAMILIES: usize = 11;

/// Maximum number of faults drawn from these families in a run.
const STEPS_MAX: u64 = 14;

impl Plan {
    /// Generates the plan for `seed`, with the clients that `add_workloads` draws.
    pub(crate) fn draw_with(seed: u64, add_workloads: impl FnOnce(&mut Self)) -> Self {
        let mut plan = Self::draw_machines(seed);
        if seed >= CLUSTER_SEEDS {
            plan.add_brokers(&[3, 3, 3, 3, 3, 3, 4, 4, 5, 2]);
        }
        let has_faults = Profile::of(seed).has_faults();
        if has_faults {
            plan.add_common_faults();
            plan.add_rare();
            plan.add_bad_disks();
        } else {
            plan.minority_fails = false;
        }
        // Low limits and throttles may legitimately stop writes.
        if Profile::of(seed) != Profile::Availability {
            plan.add_settings();
            plan.add_knobs();
        }
        plan.add_compression();
        add_workloads(&mut plan);
        if has_faults {
            plan.add_staged();
            plan.add_mark_faults();
            plan.add_wrong_broker();
        }
        plan.raise_replication();
        plan.steps.sort_by_key(|step| step.at);
        plan
    }

    /// Draws a single node without faults.
    pub(super) fn draw_machines(seed: u64) -> Self {
        let rng = &mut stream(seed, "plan");
        let sometimes = |rng: &mut SimRng, permille, low, high| {
            u32::from(chance(rng, permille)) * pick(rng, low, high) as u32
        };
        Self {
            seed,
            brokers: 1,
            default_budget: false,
            timeouts: Timeouts {
                session: Duration::from_millis(1_500),
                heartbeat: Duration::from_millis(300),
                lag_max: Duration::from_secs(10),
            },
            topics: (0..pick(rng, 1, 2)).map(|_| TopicPlan::draw(rng)).collect(),
            safety: pick_ms(rng, 4_000, 25_000),
            sync_mean: pick_ms(rng, 1, 20),
            write_back_permille: sometimes(rng, 500, 10, 400),
            write_back_unit: one_of(rng, &UNITS),
            cache_reverts: chance(rng, 250),
            short_read_permille: sometimes(rng, 650, 10, 500),
            half_open: chance(rng, 250),
            slow_net_permille: sometimes(rng, 500, 1, 100),
            clocks: vec![draw_clock(rng)],
            buggify_permille: one_of(rng, &[0, 250]),
            newest_versions: chance(rng, 500),
            last_fetched_epoch: chance(rng, 700),
            fetch_version: pick(rng, 4, 18) as i16,
            sessions: chance(rng, 600),
            flush: pick_ms(rng, 50, 5_000),
            checkpoint: pick_ms(rng, 100, 5_000),
            tail_bytes: one_of(rng, &[0, 10_000, 1 << 20]),
            ..Fields::new("cluster", &toml::Table::new())
                .parse()
                .expect("every key has a default")
        }
    }

    /// Turns the single node into a cluster with one of `counts` brokers.
    pub(super) fn add_brokers(&mut self, counts: &[u8]) {
        let rng = &mut stream(self.seed, "plan.cluster");
        self.brokers = one_of(rng, counts);
        if !Profile::of(self.seed).has_faults() {
            // A cluster of two is unavailable while its only voter restarts.
            self.brokers = self.brokers.max(3);
        }
        let session = pick_ms(rng, 300, 2_000);
        self.timeouts = Timeouts {
            session,
            heartbeat: (session / 5).max(Duration::from_millis(50)),
            lag_max: pick_ms(rng, 300, 3_000),
        };
        self.clocks = (0..self.brokers).map(|_| draw_clock(rng)).collect();
        for topic in &mut self.topics {
            topic.replicate(self.brokers, rng);
        }
        // Larger clusters cost more CPU time per second, and most of them rebalance after the faults.
        let safety_ms_max = if self.brokers > 3 { 12_000 } else { 20_000 };
        self.safety = pick_ms(rng, 5_000, safety_ms_max);
        self.forwards = chance(rng, 150);
        self.racks = self.fetch_version >= 11 && chance(rng, 250);
        self.minority_fails = self.brokers > 2 && chance(rng, 110);
        self.any_segment = true;
    }

    pub(super) fn add_common_faults(&mut self) {
        let rng = &mut stream(self.seed, "plan.faults");
        let (families, permille) = match self.brokers {
            1 => (&FAMILIES[..SINGLE_NODE_FAMILIES], 500),
            _ => (&FAMILIES[..], 350),
        };
        let all_on = chance(rng, 300);
        let on = |family: &&str| all_on || chance(&mut stream(self.seed, family), permille);
        let families = Vec::from_iter(families.iter().copied().filter(on));
        let mut at = Duration::ZERO;
        for _ in (0..pick(rng, 1, STEPS_MAX)).filter(|_| !families.is_empty()) {
            // Nothing is written while a single node is down.
            at += pick_ms(rng, 20, 3_000) * if self.brokers == 1 { 2 } else { 1 };
            self.add_step(at, draw_action(self, one_of(rng, &families), rng));
        }
        if self.forwards {
            self.avoid_duplicate_forwards();
        }
        if self.brokers > 2 && chance(rng, 100) {
            self.add_log_head_loss(rng);
        }
    }

    /// Turns duplication of forwarded writes into loss. A real connection never duplicates a
    /// request, and a broker cannot deduplicate the batches of a non-idempotent producer.
    fn avoid_duplicate_forwards(&mut self) {
        let forward = kind("forward").map(MessageKind::Peer);
        for step in &mut self.steps {
            if let Action::Messages(message) = &mut step.action
                && Some(message.kind) == forward
                && matches!(message.fault, MessageFault::Duplicate)
            {
                message.fault = MessageFault::Drop;
            }
        }
    }

    /// Whether the controller may execute a forwarded request twice, and the second response may win.
    pub(crate) fn duplicates_forwards(&self) -> bool {
        let forward = kind("forward").map(MessageKind::Peer);
        self.steps.iter().any(|step| {
            matches!(&step.action, Action::Messages(message)
                if Some(message.kind) == forward && matches!(message.fault, MessageFault::Duplicate))
        })
    }

    /// Adds a fault in which a follower loses the oldest segments of its logs. Usually also kills
    /// the leader while the follower refetches them, which exposes bugs in that path.
    fn add_log_head_loss(&mut self, rng: &mut SimRng) {
        let partition = self.nth_partition(pick(rng, 0, 1_000));
        let (at, down) = (pick_ms(rng, 1_000, 10_000), pick_ms(rng, 50, 2_000));
        let mut add = |at, who, fault| {
            let act = Action::Machine { target: who, fault };
            self.add_step(at, act);
        };
        add(at, Target::Follower(partition), Fault::LoseLogHead { down });
        if chance(rng, 700) {
            let fault = Fault::Kill {
                down: pick_ms(rng, 500, 6_000),
            };
            let later = down * pick(rng, 50, 150) as u32 / 100;
            add(at + later, Target::Leader(partition), fault);
        }
    }

    /// Maps any `nth` to one of the plan's partitions.
    fn nth_partition(&self, nth: u64) -> TopicPartition {
        let topic = nth as usize % self.topics.len();
        let partitions = self.topics[topic].partitions as u64;
        TopicPartition {
            topic: topic as u16,
            partition: (nth / 7 % partitions) as i32,
        }
    }
}

fn draw_action(plan: &Plan, family: &str, rng: &mut SimRng) -> Action {
    let who = draw_target(plan, rng);
    let lasts = pick_ms(rng, 100, 6_000);
    match family {
        "block-link" => Action::Isolate {
            target: who,
            from: [Peers::Others, Peers::Others, Peers::All, Peers::Clients]
                [pick(rng, 0, 3) as usize],
            direction: [
                Direction::Both,
                Direction::Both,
                Direction::Out,
                Direction::In,
            ][pick(rng, 0, 3) as usize],
            lasts,
        },
        "split" => {
            let size = pick(rng, 1, u64::from(plan.brokers) - 1);
            let first = pick(rng, 0, u64::from(plan.brokers) - 1);
            let member = |nth| Target::Node(((first + nth) % u64::from(plan.brokers)) as u8 + 1);
            Action::Split {
                group: (0..size).map(member).collect(),
                lasts,
            }
        }
        "bridge" => Action::Bridge { target: who, lasts },
        "links" if chance(rng, 400) => Action::Hang { target: who, lasts },
        "links" => Action::SlowLinks {
            target: who,
            from: Peers::Others,
            direction: Direction::Both,
            times: pick(rng, 5, 300),
            lasts,
        },
        "messages" => Action::Messages(draw_message(&MESSAGE_KINDS, who, rng)),
        "roll" => Action::Roll {
            down: pick_ms(rng, 10, 500),
        },
        family => Action::Machine {
            target: who,
            fault: match draw_fault(family, rng) {
                // Make some pauses exceed the session timeout, so that they cause a failover.
                Fault::Pause { lasts } if chance(rng, 500) => Fault::Pause {
                    lasts: lasts / 4 + plan.timeouts.session,
                },
                fault => fault,
            },
        },
    }
}

pub(crate) fn draw_target(plan: &Plan, rng: &mut SimRng) -> Target {
    let partition = plan.nth_partition(pick(rng, 0, 1_000));
    match pick(rng, 0, 9) {
        0..3 => Target::Node(pick(rng, 1, u64::from(plan.brokers)) as u8),
        3..6 => Target::Leader(partition),
        6 => Target::OldLeader(partition),
        7 => Target::Follower(partition),
        _ => Target::Controller,
    }
}

/// The kinds of peer messages that the "messages" family affects.
const MESSAGE_KINDS: [&str; 10] = [
    "heartbeat",
    "heartbeat-ack",
    "alter-isr",
    "isr-altered",
    "fetch",
    "fetched",
    "progress",
    "quorum",
    "registered",
    "forward",
];

/// Draws a fault of one of the kinds of peer messages in `names`.
pub(crate) fn draw_message(names: &[&str], who: Target, rng: &mut SimRng) -> MessageRule {
    let name = names[pick(rng, 0, names.len() as u64 - 1) as usize];
    let late = MessageFault::Delay(pick_ms(rng, 50, 2_000));
    MessageRule {
        kind: MessageKind::Peer(kind(name).expect("every name here is a kind")),
        from: chance(rng, 500).then_some(who),
        after: pick(rng, 0, 20) as u32,
        count: [1, 1, 3, 20][pick(rng, 0, 3) as usize],
        fault: [late, late, MessageFault::Drop, MessageFault::Duplicate][pick(rng, 0, 3) as usize],
    }
}

/// Looks up a peer message kind by name.
pub fn kind(name: &str) -> Option<&'static str> {
    super::peer_kind::names().find(|known| *known == name)
}
