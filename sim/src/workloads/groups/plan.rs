//! The groups of a plan, and the faults that aim at them.

use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance};
use kafka_protocol::messages::ApiKey;
use serde::{Deserialize, Serialize};

use super::clients::consumer_group::MEMBER_TRANSACTIONAL_IDS;
use crate::cluster::OFFSETS_TOPIC;
use crate::history::{CONSUMER_GROUP_TOPIC, topic_name};
use crate::keys::{Fields, Table, Via, Within, key_names, ms, number};
use crate::plan::fault::draw_tear;
use crate::plan::{
    Action, Direction, Fault, MessageFault, MessageKind, MessageRule, Peers, Plan, Setup, Target,
    WorkloadPlan, one_of, pick, pick_ms,
};
use crate::run::OptionalClients;

/// The share of seeds that have the group, in permille.
const CONSUMER_GROUP_PERMILLE: u32 = 250;

/// The id of the group.
pub const CONSUMER_GROUP: &str = "workers";

/// The server-side assignors.
pub const ASSIGNORS: [&str; 2] = ["uniform", "range"];

/// An alias, so that `serde` does not try to borrow it from the file.
type Assignor = &'static str;
key_names!(AssignorKey, Assignor, ASSIGNORS.map(|it| (it, it)));

const MEMBER: &str = "consumer-group-member";
const COORDINATOR: &str = "consumer-group-coordinator";

/// The clients that join groups or commit offsets.
#[derive(Clone, Debug)]
pub(crate) struct GroupsPlan {
    /// Number of members of the classic group, which subscribes to all partitions.
    pub members: u16,
    /// The group that uses the consumer protocol (KIP-848).
    pub consumer_group: Option<ConsumerGroupPlan>,
    pub optional: OptionalClients,
}

impl GroupsPlan {
    fn unless_empty(self) -> Option<Self> {
        Some(self).filter(|it| !it.write().is_empty())
    }
}

/// A group whose members use ConsumerGroupHeartbeat, the classic protocol, or both.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConsumerGroupPlan {
    /// The members; not empty.
    #[serde(skip)]
    pub members: Vec<MemberPlan>,
    /// The session timeout and the rebalance timeout of every member.
    #[serde(default = "ms::<1_500>")]
    pub timeout: Duration,
    /// The number of partitions of the group's own topic.
    #[serde(default = "number::<4, _>", with = "Within::<1, 12>")]
    pub partitions: i32,
}

impl ConsumerGroupPlan {
    /// The group of `plan`, if it has one.
    pub(crate) fn of(plan: &Plan) -> Option<&Self> {
        plan.get::<GroupsPlan>()?.consumer_group.as_ref()
    }

    fn draw(plan: &mut Plan, rng: &mut SimRng) -> Option<Self> {
        if !chance(rng, CONSUMER_GROUP_PERMILLE) {
            return None;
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
        let group = Some(Self {
            members: (0..count).map(member).collect(),
            timeout,
            partitions: pick(rng, 2, 5) as i32,
        });
        if plan.brokers > 1 {
            for _ in 0..pick(rng, 0, 2) {
                let at = Duration::from_millis(pick(rng, 300, plan.safety.as_millis() as u64 - 1));
                let action = draw_fault(rng);
                plan.add_step(at, action);
            }
        }
        group
    }

    /// A group of `count` eager, dynamic members with the classic protocol, which often rejoin.
    pub fn basic_classic(count: u16) -> Self {
        let member = MemberPlan {
            protocol: GroupProtocol::Classic,
            resubscribes: true,
            lifetime_max: Some(Duration::from_secs(8)),
            ..MemberPlan::default()
        };
        Self {
            members: vec![member; count.into()],
            timeout: Duration::from_millis(1_500),
            partitions: 0,
        }
    }

    /// Whether all members are eager, dynamic and classic, so that each takes part in every generation.
    pub fn is_basic_classic(&self) -> bool {
        let mut members = self.members.iter();
        members
            .all(|it| it.protocol == GroupProtocol::Classic && !it.is_static && !it.is_cooperative)
    }

    /// Whether all members always use the consumer protocol.
    pub fn is_consumer_only(&self) -> bool {
        self.members
            .iter()
            .all(|it| it.protocol == GroupProtocol::Consumer)
    }

    /// The interval between heartbeats.
    pub fn heartbeat_interval(&self) -> Duration {
        Duration::from_millis(self.timeout.as_millis() as u64 / 6)
    }
}

/// A member's `group.protocol`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GroupProtocol {
    /// ConsumerGroupHeartbeat.
    #[default]
    Consumer,
    /// JoinGroup, SyncGroup and Heartbeat.
    Classic,
    /// Drawn at each start, as in a rolling upgrade that is sometimes rolled back.
    Either,
}

/// The configuration of one member.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct MemberPlan {
    /// The protocol.
    #[serde(default)]
    pub protocol: GroupProtocol,
    /// With the classic protocol, whether the member keeps its partitions while it rejoins (KIP-429).
    #[serde(rename = "cooperative", default)]
    pub is_cooperative: bool,
    /// Whether the member has a `group.instance.id`.
    #[serde(rename = "static", default)]
    pub is_static: bool,
    /// The member's `group.remote.assignor`, if set.
    #[serde(with = "Via::<Option<AssignorKey>>")]
    pub assignor: Option<Assignor>,
    /// With the consumer protocol, whether the member may subscribe to a regular expression.
    #[serde(rename = "regex", default)]
    pub uses_regex: bool,
    /// Whether the member changes its subscription.
    #[serde(default)]
    pub resubscribes: bool,
    /// The maximum time until the member leaves, crashes or stalls; `None` if it never does.
    #[serde(rename = "lifetime")]
    pub lifetime_max: Option<Duration>,
    /// The maximum time that the member takes to revoke partitions.
    #[serde(rename = "revocation", default = "ms::<300>")]
    pub revocation_max: Duration,
    /// The share of the ConsumerGroupHeartbeat responses that the member discards as lost.
    #[serde(rename = "lost", default, with = "Within::<0, 50>")]
    pub lost_percent: u32,
    /// Whether the member also commits offsets in transactions, if the plan has the keyed workload.
    #[serde(rename = "transactional", default)]
    pub is_transactional: bool,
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
    let target = Target::Coordinator(COORDINATOR);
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

impl WorkloadPlan for GroupsPlan {
    fn draw(plan: &mut Plan, rng: &mut SimRng) -> Option<Self> {
        Self {
            members: one_of(rng, &[0, 0, 2, 3]),
            optional: OptionalClients::draw(&super::OPTIONAL, rng),
            consumer_group: ConsumerGroupPlan::draw(plan, rng),
        }
        .unless_empty()
    }

    fn parse(file: &Fields<'_>, _: &mut Plan) -> Result<Option<Self>, String> {
        let group = ConsumerGroupPlan {
            members: file.clients(MEMBER)?,
            ..file.table_or_empty("consumer_group")?.parse()?
        };
        let max = MEMBER_TRANSACTIONAL_IDS.len();
        if group.members.len() > max {
            return Err(format!("expected at most {max} clients of kind {MEMBER:?}"));
        }
        if !(600..=10_000).contains(&group.timeout.as_millis()) {
            return Err("timeout in consumer_group must be 600ms to 10s".to_owned());
        }
        let groups = Self {
            members: file.count("group")?,
            consumer_group: Some(group).filter(|it| !it.members.is_empty()),
            optional: OptionalClients::parse(&super::OPTIONAL, file)?,
        };
        Ok(groups.unless_empty())
    }

    fn write(&self) -> Vec<Table> {
        let mut tables = Vec::from_iter(self.optional.write());
        tables.extend(Table::clients("group", self.members));
        if let Some(group) = &self.consumer_group {
            tables.push(Table::new("[consumer_group]").with(group));
            tables.extend(
                group
                    .members
                    .iter()
                    .map(|it| Table::client(MEMBER).with(it)),
            );
        }
        tables
    }

    fn configure(&self, _: &Plan, setup: &mut Setup) {
        if let Some(group) = &self.consumer_group {
            setup.add_topic(
                &topic_name(CONSUMER_GROUP_TOPIC),
                group.partitions,
                vec![("durability", "fsync".to_owned())],
            );
            setup
                .coordinators
                .insert(COORDINATOR, (OFFSETS_TOPIC, CONSUMER_GROUP.to_owned()));
        }
    }

    fn broker_settings(&self, _: &Plan) -> Vec<(&'static str, String)> {
        let times = self.consumer_group.iter().flat_map(|it| {
            [
                (
                    "group.consumer.heartbeat.interval.ms",
                    it.heartbeat_interval(),
                ),
                ("group.consumer.session.timeout.ms", it.timeout),
            ]
        });
        times
            .map(|(key, time)| (key, time.as_millis().to_string()))
            .collect()
    }
}
