//! Plan generation for cluster runs.

use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance, stream};

use super::fault::draw_fault;
use super::step::{MessageFault, MessageKind};
use super::{
    Action, Direction, Fault, MessageRule, Peers, Plan, Step, Target, Timeouts, TopicPlan,
    draw_clock, pick, pick_ms,
};
use crate::history::TopicPartition;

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

/// Maximum number of faults drawn from these families in a run.
const STEPS_MAX: u64 = 14;

impl Plan {
    /// Generates the plan of a cluster, usually of three brokers.
    pub(super) fn draw_cluster(seed: u64) -> Self {
        let mut plan = Self::draw_single_node(seed);
        let rng = &mut stream(seed, "plan.cluster");
        plan.brokers = [3, 3, 3, 3, 3, 3, 3, 4, 5, 2][pick(rng, 0, 9) as usize];
        let session = pick_ms(rng, 300, 2_000);
        plan.timeouts = Timeouts {
            session,
            heartbeat: (session / 5).max(Duration::from_millis(50)),
            lag_max: pick_ms(rng, 300, 3_000),
        };
        plan.clocks = (0..plan.brokers).map(|_| draw_clock(rng)).collect();
        for topic in &mut plan.topics {
            topic.replicate(plan.brokers, rng);
        }
        for producer in &mut plan.producers {
            producer.acks_all = producer.idempotent || chance(rng, 600);
        }
        plan.safety = pick_ms(rng, 5_000, 20_000);
        let all_on = chance(rng, 300);
        let on = |family: &&&str| all_on || chance(&mut stream(seed, family), 350);
        let families: Vec<&str> = FAMILIES.iter().filter(on).copied().collect();
        plan.steps = draw_steps(&plan, &families, rng);
        plan.sequential_faults.clear();
        // These use separate random streams, so that they do not affect the other draws.
        plan.reassigns = plan.brokers > 2 && chance(&mut stream(seed, "plan.moves"), 250);
        plan.alters_min_isr = chance(&mut stream(seed, "plan.rules"), 250);
        plan.forwards = chance(&mut stream(seed, "plan.forwards"), 150);
        plan.racks = plan.fetch_version >= 11 && chance(&mut stream(seed, "plan.racks"), 500);
        if plan.forwards {
            plan.avoid_duplicate_forwards();
        }
        if plan.brokers > 2 && chance(&mut stream(seed, "plan.front"), 100) {
            plan.add_log_head_loss(&mut stream(seed, "plan.front.steps"));
        }
        let is_asked_for_more = plan.reassigns || plan.alters_min_isr;
        plan.minority_fails = plan.brokers > 2
            && !is_asked_for_more
            && chance(&mut stream(seed, "plan.minority"), 200);
        plan.any_segment = true;
        plan.add_rare();
        plan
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

    /// Adds a fault in which a follower loses the oldest segments of its logs. Usually also kills
    /// the leader while the follower refetches them, which exposes bugs in that path.
    fn add_log_head_loss(&mut self, rng: &mut SimRng) {
        let place = self.nth_partition(pick(rng, 0, 1_000));
        let (at, down) = (pick_ms(rng, 1_000, 10_000), pick_ms(rng, 50, 2_000));
        let mut add = |at, who, fault| {
            let act = Action::Machine { target: who, fault };
            self.steps.push(Step { at, action: act });
        };
        add(at, Target::Follower(place), Fault::LoseLogHead { down });
        if chance(rng, 700) {
            let fault = Fault::Kill {
                down: pick_ms(rng, 500, 6_000),
            };
            let later = down * pick(rng, 50, 150) as u32 / 100;
            add(at + later, Target::Leader(place), fault);
        }
        self.steps.sort_by_key(|step| step.at);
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

impl TopicPlan {
    pub(crate) fn replicate(&mut self, brokers: u8, rng: &mut SimRng) {
        self.replicas = if chance(rng, 850) {
            brokers.min(3)
        } else {
            pick(rng, 1, u64::from(brokers)) as u8
        };
        self.min_in_sync = pick(rng, 1, u64::from(self.replicas.div_ceil(2))) as u8;
    }
}

fn draw_steps(plan: &Plan, families: &[&str], rng: &mut SimRng) -> Vec<Step> {
    if families.is_empty() {
        return Vec::new();
    }
    let count = pick(rng, 1, STEPS_MAX);
    let mut at = Duration::ZERO;
    let one = |_| {
        at += pick_ms(rng, 20, 3_000);
        let family = families[pick(rng, 0, families.len() as u64 - 1) as usize];
        Step {
            at,
            action: draw_action(plan, family, rng),
        }
    };
    (0..count).map(one).collect()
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
    let place = plan.nth_partition(pick(rng, 0, 1_000));
    match pick(rng, 0, 9) {
        0..3 => Target::Node(pick(rng, 1, u64::from(plan.brokers)) as u8),
        3..6 => Target::Leader(place),
        6 => Target::OldLeader(place),
        7 => Target::Follower(place),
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
