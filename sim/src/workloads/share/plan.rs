//! The share group in a plan: its random generation, and its tables in a scenario file.

use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance};
use kafka_protocol::messages::ApiKey;
use serde::{Deserialize, Serialize};

use crate::cluster::OFFSETS_TOPIC;
use crate::keys::{Fields, Table, Within, ms, number};
use crate::plan::cluster::draw_message;
use crate::plan::fault::draw_tear;
use crate::plan::{
    Action, Direction, Fault, MessageFault, MessageKind, MessageRule, Peers, Plan, Setup, Target,
    WorkloadPlan, one_of, pick, pick_ms,
};

/// The group id.
pub const SHARE_GROUP: &str = "queue";

/// The group's dead-letter topic.
pub(super) const DEAD_LETTER_TOPIC: &str = "dlq.queue";
pub(super) const DEAD_LETTER_PARTITIONS: i32 = 2;

/// See [`ShareGroupPlan::backoff`].
pub(super) const BACKOFF_FACTOR_MAX: u32 = 4;

/// The `kind` of a member in a scenario file.
const CLIENT: &str = "share-group-member";
const COORDINATOR: &str = "share-group-coordinator";

/// The members' requests.
const REQUESTS: [ApiKey; 3] = [
    ApiKey::ShareGroupHeartbeat,
    ApiKey::ShareFetch,
    ApiKey::ShareAcknowledge,
];

/// The share of seeds that have the group, in permille.
const SHARE_GROUP_PERMILLE: u32 = 200;

/// The members and settings of the share group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ShareGroupPlan {
    /// At least one.
    #[serde(skip)]
    pub members: Vec<ShareMemberPlan>,
    /// Whether `share.auto.offset.reset` is `latest`. Otherwise it is `earliest`.
    #[serde(rename = "latest", default)]
    pub starts_at_latest: bool,
    /// Whether `share.isolation.level` is `read_committed`.
    #[serde(rename = "read_committed", default)]
    pub is_read_committed: bool,
    /// `group.share.record.lock.duration.ms`.
    #[serde(rename = "lock", default = "ms::<1_000>")]
    pub lock_duration: Duration,
    /// `group.share.delivery.count.limit`.
    #[serde(default = "number::<25, _>", with = "Within::<2, 25>")]
    pub delivery_limit: i16,
    /// `group.share.partition.max.record.locks`.
    #[serde(
        rename = "locks",
        default = "number::<2_000, _>",
        with = "Within::<10, 10_000>"
    )]
    pub locks_max: u64,
    /// The maximum pause of an operator who resets and deletes offsets, and deletes the group.
    #[serde(rename = "resets")]
    pub reset_pause_max: Option<Duration>,
    /// Whether failed records are copied to a dead-letter topic, which the operator disables at times.
    #[serde(rename = "dead_letters", default)]
    pub has_dead_letter_topic: bool,
    /// The opposite of `share.renew.acknowledge.enable`.
    #[serde(default)]
    pub rejects_renewals: bool,
    /// `group.share.release.backoff.ms`. The maximum is [`BACKOFF_FACTOR_MAX`] times as long.
    #[serde(default = "ms::<0>")]
    pub backoff: Duration,
}

/// How a member behaves until the faults end. Afterwards it accepts all records.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ShareMemberPlan {
    /// The version of ShareFetch and ShareAcknowledge. With 2, it renews locks and uses both acquire modes.
    #[serde(default = "number::<2, _>", with = "Within::<1, 2>")]
    pub version: i16,
    /// The maximum time for processing the records of a response.
    #[serde(rename = "pause", default = "ms::<60>")]
    pub pause_max: Duration,
    /// The share of records that it releases, in percent.
    #[serde(rename = "releases", default, with = "Within::<0, 100>")]
    pub release_percent: u32,
    /// The share of records that it keeps for up to twice the lock duration, in percent.
    #[serde(rename = "stalls", default, with = "Within::<0, 100>")]
    pub stall_percent: u32,
    /// The maximum time until it leaves or crashes, and restarts.
    #[serde(rename = "lifetime")]
    pub lifetime_max: Option<Duration>,
}

impl ShareMemberPlan {
    fn draw(rng: &mut SimRng) -> Self {
        Self {
            version: pick(rng, 1, 2) as i16,
            pause_max: pick_ms(rng, 40, 400),
            release_percent: one_of(rng, &[0, 5, 40]),
            stall_percent: one_of(rng, &[0, 2, 20]),
            lifetime_max: chance(rng, 500).then(|| pick_ms(rng, 2_000, 8_000)),
        }
    }
}

impl Plan {
    fn draw_share_group_fault(&self, rng: &mut SimRng) -> Action {
        let leader = Target::Leader(one_of(rng, &Vec::from_iter(self.partitions())));
        let target = one_of(rng, &[leader, Target::Coordinator(COORDINATOR)]);
        let machine = |fault| Action::Machine { target, fault };
        let lasts = pick_ms(rng, 50, 3_000);
        let api = one_of(rng, &REQUESTS) as i16;
        match pick(rng, 0, 5) {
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
            3 | 4 => Action::Messages(draw_message(
                &["share-state", "share-state-response"],
                target,
                rng,
            )),
            _ => Action::Messages(MessageRule {
                kind: one_of(
                    rng,
                    &[MessageKind::Request(api), MessageKind::Response(api)],
                ),
                from: None,
                after: 0,
                count: 2,
                fault: one_of(rng, &[MessageFault::Drop, MessageFault::Delay(2 * lasts)]),
            }),
        }
    }
}

impl WorkloadPlan for ShareGroupPlan {
    fn draw(plan: &mut Plan, rng: &mut SimRng) -> Option<Self> {
        if !chance(rng, SHARE_GROUP_PERMILLE) {
            return None;
        }
        let mut group = Self {
            members: (0..pick(rng, 2, 4))
                .map(|_| ShareMemberPlan::draw(rng))
                .collect(),
            starts_at_latest: chance(rng, 400),
            is_read_committed: chance(rng, 600),
            lock_duration: Duration::from_millis(pick(rng, 300, 3_000)),
            delivery_limit: one_of(rng, &[2, 3, 5, 25, 25]),
            locks_max: one_of(rng, &[30, 200, 2_000]),
            reset_pause_max: chance(rng, 500).then(|| pick_ms(rng, 3_000, 8_000)),
            has_dead_letter_topic: false,
            rejects_renewals: false,
            backoff: Duration::ZERO,
        };
        if plan.brokers > 1 {
            for _ in 0..pick(rng, 0, 3) {
                let at = Duration::from_millis(pick(rng, 300, plan.safety.as_millis() as u64 - 1));
                let action = plan.draw_share_group_fault(rng);
                plan.add_step(at, action);
            }
        }
        group.has_dead_letter_topic = chance(rng, 500);
        group.rejects_renewals = chance(rng, 100);
        if chance(rng, 200) {
            // Such a lock outlasts a failover.
            let failover = 2 * plan.timeouts.session + pick_ms(rng, 1_000, 5_000);
            group.lock_duration = Duration::from_millis(failover.as_millis().min(10_000) as u64);
        }
        group.backoff = Duration::from_millis(one_of(rng, &[0, 50, 300, 1_000]));
        Some(group)
    }

    fn parse(file: &Fields<'_>, _: &mut Plan) -> Result<Option<Self>, String> {
        let group = Self {
            members: file.clients(CLIENT)?,
            ..file.table_or_empty("share_group")?.parse()?
        };
        if !(100..=10_000).contains(&group.lock_duration.as_millis()) {
            return Err("lock in share_group must be 100ms to 10s".to_owned());
        }
        Ok(Some(group).filter(|it| !it.members.is_empty()))
    }

    fn write(&self) -> Vec<Table> {
        let mut tables = vec![Table::new("[share_group]").with(self)];
        tables.extend(self.members.iter().map(|it| Table::client(CLIENT).with(it)));
        tables
    }

    fn configure(&self, _: &Plan, setup: &mut Setup) {
        setup
            .coordinators
            .insert(COORDINATOR, (OFFSETS_TOPIC, SHARE_GROUP.to_owned()));
        if self.has_dead_letter_topic {
            let settings = [
                ("durability", "fsync"),
                ("retention.bytes", "-1"),
                ("retention.ms", "-1"),
            ];
            let settings = settings.map(|(key, value)| (key, value.to_owned()));
            setup.add_topic(DEAD_LETTER_TOPIC, DEAD_LETTER_PARTITIONS, settings.into());
        }
    }

    fn broker_settings(&self, _: &Plan) -> Vec<(&'static str, String)> {
        let lock_ms = self.lock_duration.as_millis() as u64;
        let backoff_ms = self.backoff.as_millis() as u64;
        let numbers = [
            ("group.share.release.backoff.ms", backoff_ms),
            (
                "group.share.release.backoff.max.ms",
                backoff_ms * u64::from(BACKOFF_FACTOR_MAX),
            ),
            ("group.share.assignment.interval.ms", 200),
            ("group.share.heartbeat.interval.ms", 400),
            ("group.share.session.timeout.ms", 2_000),
            ("group.share.record.lock.duration.ms", lock_ms),
            (
                "group.share.delivery.count.limit",
                self.delivery_limit as u64,
            ),
            ("group.share.partition.max.record.locks", self.locks_max),
        ];
        numbers.map(|(key, value)| (key, value.to_string())).into()
    }
}
