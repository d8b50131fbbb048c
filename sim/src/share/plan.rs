//! The share group in a plan: its random generation, and its tables in a scenario file.

use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance, stream};

use crate::mqtt::clients::one_of;
use crate::plan::cluster::draw_message;
use crate::plan::fault::draw_tear;
use crate::plan::{
    Action, Direction, Fault, MessageFault, MessageKind, MessageRule, Peers, Plan, Step, Target,
    pick, pick_ms,
};
use crate::scenario::document::Table;
use crate::scenario::fields::Fields;

/// The group id.
pub const SHARE_GROUP: &str = "queue";

/// The `kind` of a member in a scenario file.
pub(crate) const CLIENT: &str = "share-group-member";

/// The API keys of the members' requests, by name.
pub(crate) const REQUESTS: [(&str, i16); 3] = [
    ("ShareGroupHeartbeat", 76),
    ("ShareFetch", 78),
    ("ShareAcknowledge", 79),
];

/// The share of seeds that have the group, in permille.
const SHARE_GROUP_PERMILLE: u32 = 200;

/// The members and settings of the share group.
#[derive(Clone, Debug)]
pub struct ShareGroupPlan {
    /// At least one.
    pub members: Vec<ShareMemberPlan>,
    /// Whether `share.auto.offset.reset` is `latest`. Otherwise it is `earliest`.
    pub starts_at_latest: bool,
    /// Whether `share.isolation.level` is `read_committed`.
    pub is_read_committed: bool,
    /// `group.share.record.lock.duration.ms`.
    pub lock_duration: Duration,
    /// `group.share.delivery.count.limit`.
    pub delivery_limit: i16,
    /// `group.share.partition.max.record.locks`.
    pub locks_max: u64,
    /// The maximum pause of an operator who resets and deletes offsets, and deletes the group.
    pub reset_pause_max: Option<Duration>,
}

/// How a member behaves until the faults end. Afterwards it accepts all records.
#[derive(Clone, Copy, Debug)]
pub struct ShareMemberPlan {
    /// The version of ShareFetch and ShareAcknowledge. With 2, it renews locks and uses both acquire modes.
    pub version: i16,
    /// The maximum time for processing the records of a response.
    pub pause_max: Duration,
    /// The share of records that it releases, in percent.
    pub release_percent: u32,
    /// The share of records that it keeps for up to twice the lock duration, in percent.
    pub stall_percent: u32,
    /// The maximum time until it leaves or crashes, and restarts.
    pub lifetime_max: Option<Duration>,
}

impl ShareGroupPlan {
    pub(crate) fn broker_settings(&self) -> [(&'static str, String); 6] {
        [
            ("group.share.assignment.interval.ms", "200".to_owned()),
            ("group.share.heartbeat.interval.ms", "400".to_owned()),
            ("group.share.session.timeout.ms", "2000".to_owned()),
            (
                "group.share.record.lock.duration.ms",
                self.lock_duration.as_millis().to_string(),
            ),
            (
                "group.share.delivery.count.limit",
                self.delivery_limit.to_string(),
            ),
            (
                "group.share.partition.max.record.locks",
                self.locks_max.to_string(),
            ),
        ]
    }

    /// Parses the table `share_group`. Without `members` it has no effect, so that the last of them
    /// can be removed from a file.
    pub(crate) fn parse(
        fields: &Fields<'_>,
        members: Vec<ShareMemberPlan>,
    ) -> Result<Option<Self>, String> {
        let plan = Self {
            members,
            starts_at_latest: fields.flag("latest")?.unwrap_or(false),
            is_read_committed: fields.flag("read_committed")?.unwrap_or(false),
            lock_duration: Duration::from_millis(
                fields.number_in("lock_ms", 100..=10_000)?.unwrap_or(1_000),
            ),
            delivery_limit: fields.number_in("delivery_limit", 2..=25)?.unwrap_or(25) as i16,
            locks_max: fields.number_in("locks", 10..=10_000)?.unwrap_or(2_000),
            reset_pause_max: fields.time("resets")?,
        };
        fields
            .done()
            .map(|()| Some(plan).filter(|it| !it.members.is_empty()))
    }

    pub(crate) fn write(&self) -> impl Iterator<Item = Table> {
        let settings = Table::new("[share_group]")
            .plain("latest", self.starts_at_latest)
            .plain("read_committed", self.is_read_committed)
            .plain("lock_ms", self.lock_duration.as_millis())
            .plain("delivery_limit", self.delivery_limit)
            .plain("locks", self.locks_max)
            .optional("resets", self.reset_pause_max, Table::time);
        std::iter::once(settings).chain(self.members.iter().map(ShareMemberPlan::write))
    }
}

impl ShareMemberPlan {
    /// Parses the members of one `[[client]]` table.
    pub(crate) fn parse(client: &Fields<'_>) -> Result<Vec<Self>, String> {
        let member = Self {
            version: client.number_in("version", 1..=2)?.unwrap_or(2) as i16,
            pause_max: client.time("pause")?.unwrap_or(Duration::from_millis(60)),
            release_percent: client.number_in("releases", 0..=100)?.unwrap_or(0) as u32,
            stall_percent: client.number_in("stalls", 0..=100)?.unwrap_or(0) as u32,
            lifetime_max: client.time("lifetime")?,
        };
        let count = client.number_in("count", 1..=16)?.unwrap_or(1);
        client.done().map(|()| vec![member; count as usize])
    }

    fn write(&self) -> Table {
        Table::new("[[client]]")
            .text("kind", CLIENT)
            .plain("version", self.version)
            .time("pause", self.pause_max)
            .plain("releases", self.release_percent)
            .plain("stalls", self.stall_percent)
            .optional("lifetime", self.lifetime_max, Table::time)
    }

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
    /// Adds the share group, and faults that aim at it, to a share of the plans.
    pub(crate) fn add_share_group(&mut self) {
        let rng = &mut stream(self.seed, "plan.share-group");
        if !chance(rng, SHARE_GROUP_PERMILLE) {
            return;
        }
        self.share_group = Some(ShareGroupPlan {
            members: (0..pick(rng, 2, 4))
                .map(|_| ShareMemberPlan::draw(rng))
                .collect(),
            starts_at_latest: chance(rng, 400),
            is_read_committed: chance(rng, 600),
            lock_duration: Duration::from_millis(pick(rng, 300, 3_000)),
            delivery_limit: one_of(rng, &[2, 3, 5, 25, 25]),
            locks_max: one_of(rng, &[30, 200, 2_000]),
            reset_pause_max: chance(rng, 500).then(|| pick_ms(rng, 3_000, 8_000)),
        });
        if self.brokers > 1 {
            for _ in 0..pick(rng, 0, 3) {
                let at = Duration::from_millis(pick(rng, 300, self.safety.as_millis() as u64 - 1));
                let action = self.draw_share_group_fault(rng);
                self.steps.push(Step { at, action });
            }
            self.steps.sort_by_key(|step| step.at);
        }
    }

    fn draw_share_group_fault(&self, rng: &mut SimRng) -> Action {
        let leader = Target::Leader(one_of(rng, &Vec::from_iter(self.partitions())));
        let target = one_of(rng, &[leader, Target::ShareGroupCoordinator]);
        let machine = |fault| Action::Machine { target, fault };
        let (lasts, (_, api)) = (pick_ms(rng, 50, 3_000), one_of(rng, &REQUESTS));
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
