//! The part of a plan for a group that uses the consumer protocol (KIP-848). It is drawn from a
//! random stream of its own, so it changes none of the other draws.

use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance, stream};
use kafka_protocol::messages::ApiKey;

use crate::plan::fault::draw_tear;
use crate::plan::{
    Action, Direction, Fault, MessageFault, MessageKind, MessageRule, Peers, Plan, Step, Target,
    pick, pick_ms,
};

/// The share of seeds that have the group, in permille.
const CONSUMER_GROUP_PERMILLE: u32 = 250;

/// The id of the group.
pub const CONSUMER_GROUP: &str = "workers";

/// The server-side assignors.
pub const ASSIGNORS: [&str; 2] = ["uniform", "range"];

/// A group whose members use ConsumerGroupHeartbeat, the classic protocol, or both.
#[derive(Clone, Debug)]
pub struct ConsumerGroupPlan {
    /// The members; not empty.
    pub members: Vec<MemberPlan>,
    /// The session timeout and the rebalance timeout of every member.
    pub timeout: Duration,
    /// The number of partitions of the group's own topic.
    pub partitions: i32,
}

impl ConsumerGroupPlan {
    /// The interval between heartbeats.
    pub fn heartbeat_interval(&self) -> Duration {
        Duration::from_millis(self.timeout.as_millis() as u64 / 6)
    }
}

/// A member's `group.protocol`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupProtocol {
    /// ConsumerGroupHeartbeat.
    Consumer,
    /// JoinGroup, SyncGroup and Heartbeat.
    Classic,
    /// Drawn at each start, as in a rolling upgrade that is sometimes rolled back.
    Either,
}

impl GroupProtocol {
    /// Every value, with its name in a scenario file.
    pub const ALL: [(&str, Self); 3] = [
        ("consumer", Self::Consumer),
        ("classic", Self::Classic),
        ("either", Self::Either),
    ];
}

/// The configuration of one member.
#[derive(Clone, Copy, Debug)]
pub struct MemberPlan {
    /// The protocol.
    pub protocol: GroupProtocol,
    /// With the classic protocol, whether the member keeps its partitions while it rejoins (KIP-429).
    pub is_cooperative: bool,
    /// Whether the member has a `group.instance.id`.
    pub is_static: bool,
    /// The member's `group.remote.assignor`, if set.
    pub assignor: Option<&'static str>,
    /// With the consumer protocol, whether the member may subscribe to a regular expression.
    pub uses_regex: bool,
    /// Whether the member changes its subscription.
    pub resubscribes: bool,
    /// The maximum time until the member leaves, crashes or stalls; `None` if it never does.
    pub lifetime_max: Option<Duration>,
    /// The maximum time that the member takes to revoke partitions.
    pub revocation_max: Duration,
    /// The share of the ConsumerGroupHeartbeat responses that the member discards as lost.
    pub lost_percent: u32,
    /// Whether the member also commits offsets in transactions, if the plan has the keyed workload.
    pub is_transactional: bool,
}

impl Plan {
    /// Adds the group to a share of the plans, and in a cluster faults that are aimed at it.
    pub(crate) fn add_consumer_group(&mut self) {
        let rng = &mut stream(self.seed, "plan.consumer-group");
        if !chance(rng, CONSUMER_GROUP_PERMILLE) {
            return;
        }
        let (timeout, is_mixed) = (pick_ms(rng, 900, 2_000), chance(rng, 500));
        let count = pick(rng, 2, 4);
        let member = |number| {
            let protocol = match (is_mixed, number) {
                (false, _) => GroupProtocol::Consumer,
                (true, 0) => GroupProtocol::Classic,
                (true, _) => GroupProtocol::Either,
            };
            MemberPlan::draw(protocol, timeout, rng)
        };
        self.clients.consumer_group = Some(ConsumerGroupPlan {
            members: (0..count).map(member).collect(),
            timeout,
            partitions: pick(rng, 2, 5) as i32,
        });
        if self.brokers > 1 {
            for _ in 0..pick(rng, 0, 2) {
                let at = Duration::from_millis(pick(rng, 300, self.safety.as_millis() as u64 - 1));
                let action = draw_fault(rng);
                self.steps.push(Step { at, action });
            }
            self.steps.sort_by_key(|step| step.at);
        }
    }
}

impl MemberPlan {
    fn draw(protocol: GroupProtocol, timeout: Duration, rng: &mut SimRng) -> Self {
        // A member changes its protocol only when it restarts.
        let restarts = protocol == GroupProtocol::Either || chance(rng, 700);
        Self {
            protocol,
            is_cooperative: chance(rng, 500),
            is_static: chance(rng, 300),
            assignor: ASSIGNORS.get(pick(rng, 0, 2) as usize).copied(),
            uses_regex: chance(rng, 400),
            resubscribes: chance(rng, 500),
            lifetime_max: restarts.then(|| pick_ms(rng, 2_000, 8_000)),
            revocation_max: [timeout / 100, timeout / 2, timeout * 2][pick(rng, 0, 2) as usize],
            lost_percent: [0, 0, 5, 20][pick(rng, 0, 3) as usize],
            is_transactional: chance(rng, 400),
        }
    }
}

fn draw_fault(rng: &mut SimRng) -> Action {
    let target = Target::ConsumerGroupCoordinator;
    let machine = |fault| Action::Machine { target, fault };
    let lasts = pick_ms(rng, 50, 3_000);
    let delay = |kind| {
        Action::Messages(MessageRule {
            kind,
            from: None,
            after: 0,
            count: 2,
            fault: MessageFault::Delay(2 * lasts),
        })
    };
    let heartbeat = ApiKey::ConsumerGroupHeartbeat as i16;
    match pick(rng, 0, 4) {
        0 => machine(Fault::Kill { down: lasts }),
        1 => machine(Fault::Power {
            down: lasts,
            tear: draw_tear(rng),
        }),
        2 => Action::Isolate {
            target,
            from: Peers::Others,
            direction: Direction::Both,
            lasts,
        },
        3 => delay(MessageKind::Request(heartbeat)),
        _ => delay(MessageKind::Response(heartbeat)),
    }
}
