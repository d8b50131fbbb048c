//! Faults that need a certain order and timing, which independent draws would almost never give.

use std::time::Duration;

use highwater_sim_runtime::{SimRng, Tear, chance, stream};

use super::cluster::draw_target;
use super::fault::draw_tear;
use super::topic::Durability;
use super::{
    Action, Direction, Fault, MessageFault, MessageKind, MessageRule, Peers, Plan, Target, kind,
    one_of, pick, pick_ms,
};
use crate::history::TopicPartition;
use crate::latency::{SLOW_DISK_LIMIT, VERY_SLOW_MS};

/// The partition at which the faults are aimed.
const FIRST: TopicPartition = TopicPartition {
    topic: 0,
    partition: 0,
};

/// Adds one kind of staged fault to a plan.
type Add = fn(&mut Plan, &mut SimRng);

/// Each kind of staged fault: its random stream, and the share of cluster seeds in permille.
const STAGED: [(&str, u32, Add); 6] = [
    ("staged.unclean", 120, Plan::add_unclean_election),
    ("staged.alternating", 150, Plan::add_alternating_leaders),
    ("staged.outage", 150, Plan::add_outages),
    ("staged.lossy-leader", 80, Plan::add_lossy_leader),
    ("staged.slow-follower", 150, Plan::add_slow_follower),
    ("staged.slow-disk", 50, Plan::add_slow_disk),
];

impl Plan {
    /// Adds staged faults to a share of the cluster plans. Call it after all other faults are drawn.
    pub(super) fn add_staged(&mut self) {
        for (name, permille, add) in STAGED {
            let rng = &mut stream(self.seed, name);
            if self.brokers > 1 && chance(rng, permille) {
                add(self, rng);
            }
        }
        let rng = &mut stream(self.seed, "staged.held-fsyncs");
        if chance(rng, 350) {
            self.add_held_fsyncs(rng);
        }
    }

    /// Adds power losses that keep nothing unsynced, each after a time in which fsyncs do not complete.
    /// So an early acknowledgement of any kind is lost without a crash at just the right moment.
    fn add_held_fsyncs(&mut self, rng: &mut SimRng) {
        for _ in 0..pick(rng, 1, 3) {
            let stall = pick_ms(rng, 150, 1_200);
            let action = Action::Outage {
                down: pick_ms(rng, 10, 100),
                stagger: pick_ms(rng, 1, 200),
                stall,
                stalled_permille: one_of(rng, &[1_000, 500, 300]),
                tear: Tear {
                    keep_percent: 0,
                    ..Tear::default()
                },
            };
            self.add_step(self.draw_time(stall, rng), action);
        }
    }

    /// Allows unclean elections, and usually provokes one: the followers fall out of the ISR, and
    /// then the leader fails.
    fn add_unclean_election(&mut self, rng: &mut SimRng) {
        self.topics.iter_mut().for_each(|one| one.unclean = true);
        if !chance(rng, 800) {
            return;
        }
        self.provoke_unclean_election(FIRST, rng);
    }

    pub(super) fn provoke_unclean_election(&mut self, partition: TopicPartition, rng: &mut SimRng) {
        // With a higher value, the followers would be in the ELR, and their election clean.
        self.topics[usize::from(partition.topic)].min_in_sync = 1;
        let alone = self.timeouts.lag_max + pick_ms(rng, 500, 1_500);
        let at = self.draw_time(alone, rng);
        let lasts = self.timeouts.session + pick_ms(rng, 500, 3_000);
        let action = self.delayed_replication(partition, alone + lasts);
        self.add_step(at, action);
        let target = Target::Leader(partition);
        let machine = |fault| Action::Machine { target, fault };
        let action = match pick(rng, 0, 2) {
            0 => machine(Fault::Kill { down: lasts }),
            1 => machine(Fault::Pause { lasts }),
            _ => Action::Isolate {
                target,
                from: Peers::Others,
                direction: Direction::Both,
                lasts,
            },
        };
        let at = at + alone;
        self.add_step(at, action);
    }

    /// Kills each new leader before the previous one is back, so that two replicas each write an epoch
    /// that the other lacks (KIP-279).
    fn add_alternating_leaders(&mut self, rng: &mut SimRng) {
        if self.brokers < 4 {
            return;
        }
        let topic = &mut self.topics[0];
        (topic.unclean, topic.replicas, topic.min_in_sync) = (true, 2, 1);
        let turn = 2 * self.timeouts.session + pick_ms(rng, 300, 800);
        let at = self.draw_time(3 * turn, rng);
        for nth in 0..3 {
            let fault = Fault::Kill {
                down: turn + Duration::from_millis(200),
            };
            let target = Target::Leader(FIRST);
            self.add_step(at + nth * turn, Action::Machine { target, fault });
        }
    }

    /// Adds power losses of the whole cluster.
    fn add_outages(&mut self, rng: &mut SimRng) {
        if chance(rng, 300) {
            self.topics[0].durability = Durability::Replicated;
        }
        for _ in 0..pick(rng, 1, 2) {
            let action = Action::Outage {
                down: pick_ms(rng, 10, 1_000),
                stagger: pick_ms(rng, 1, 1_500),
                stall: Duration::ZERO,
                stalled_permille: 1_000,
                tear: draw_tear(rng),
            };
            let at = self.draw_time(Duration::ZERO, rng);
            self.add_step(at, action);
        }
    }

    /// Makes a leader lose its page cache and return before it is fenced.
    fn add_lossy_leader(&mut self, rng: &mut SimRng) {
        self.topics[0].durability = Durability::Replicated;
        let fault = Fault::Power {
            down: pick_ms(rng, 10, 200),
            tear: draw_tear(rng),
        };
        let (at, target) = (self.draw_time(Duration::ZERO, rng), Target::Leader(FIRST));
        let action = Action::Machine { target, fault };
        self.add_step(at, action);
    }

    /// Begins the run with a follower that lags for longer than `watch/lag.rs` allows, and moves
    /// all other faults behind that, because they would excuse it.
    fn add_slow_follower(&mut self, rng: &mut SimRng) {
        let at = pick_ms(rng, 300, 800);
        let lasts = lag_limit(self) + pick_ms(rng, 700, 1_500);
        let target = Target::Follower(FIRST);
        let action = if chance(rng, 700) {
            Action::Machine {
                target,
                fault: Fault::Stall { lasts },
            }
        } else {
            self.delayed_replication(FIRST, lasts)
        };
        self.steps.iter_mut().for_each(|step| step.at += at + lasts);
        self.safety += at + lasts;
        self.add_step(at, action);
    }

    /// Begins the run with one disk that is slow for long enough to judge the latency. The other
    /// faults follow, some of them while it is still slow.
    fn add_slow_disk(&mut self, rng: &mut SimRng) {
        let at = pick_ms(rng, 300, 800);
        let alone = SLOW_DISK_LIMIT + Duration::from_secs(2);
        let fault = Fault::Slow {
            mean: pick_ms(rng, VERY_SLOW_MS, 1_500),
            lasts: alone + pick_ms(rng, 100, 4_000),
        };
        let target = draw_target(self, rng);
        let timeout_ms = pick(rng, 500, 3_000);
        self.settings
            .insert("broker.slow.disk.timeout.ms", timeout_ms.to_string());
        self.steps.iter_mut().for_each(|step| step.at += at + alone);
        self.safety += at + alone;
        let action = Action::Machine { target, fault };
        self.add_step(at, action);
    }

    /// Delays the next fetch response of the leader of `partition` to each other broker.
    fn delayed_replication(&self, partition: TopicPartition, delay: Duration) -> Action {
        Action::Messages(MessageRule {
            kind: MessageKind::Peer(kind("fetched").expect("it is a kind")),
            from: Some(Target::Leader(partition)),
            after: 0,
            count: u32::from(self.brokers) - 1,
            fault: MessageFault::Delay(delay),
        })
    }

    /// Draws a time from which on `needed` is left of the safety phase.
    pub(crate) fn draw_time(&self, needed: Duration, rng: &mut SimRng) -> Duration {
        let latest_ms = self.safety.saturating_sub(needed).as_millis() as u64;
        Duration::from_millis(pick(rng, 400, latest_ms.max(500) - 100))
    }
}

/// How long a follower may lag while it is in the ISR: `replica.lag.time.max.ms`, plus 250 ms until
/// the leader's next periodic check, 500 ms for an injected delay of the previous AlterIsr
/// response, and the time to commit the change.
pub fn lag_limit(plan: &Plan) -> Duration {
    plan.timeouts.lag_max + Duration::from_millis(750) + plan.commit_time_max()
}
