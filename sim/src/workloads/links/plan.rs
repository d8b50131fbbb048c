//! The links of a plan, and what happens to them during the run.

use std::time::Duration;

use highwater_metadata::settings::Protocol;
use highwater_sim_runtime::{SimRng, chance};
use serde::{Deserialize, Serialize};

use super::topics::{SHORT, TABLE};
use crate::keys::{Fields, Table, Within, ms, number, read, yes};
use crate::plan::{
    Action, Direction, Fault, Plan, Setup, Target, WorkloadPlan, one_of, pick, pick_ms,
};
use crate::workloads::security::clients::users::User;

/// The user with which a link logs in.
pub(super) const USER: User = User::Ann;

/// The other cluster's `message.max.bytes` in a run with oversized records.
pub(super) const BATCH_BYTES_MAX: usize = 4_000;

/// The links and their steps.
#[derive(Clone, Debug)]
pub(crate) struct LinksPlan {
    options: LinkOptions,
    /// In order of time.
    pub(super) steps: Vec<(Duration, LinkStep)>,
}

/// The table `link` of a scenario file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LinkOptions {
    pub(super) direction: LinkKind,
    /// Whether the link selects its topics with `*`.
    #[serde(default)]
    pub all_topics: bool,
    /// Whether a push link has a prefix.
    #[serde(default)]
    pub prefix: bool,
    /// The codec of a push link, as in the attributes of a batch.
    #[serde(default, with = "Within::<0, 4>")]
    pub codec: u8,
    /// The rate limit in bytes per second.
    pub rate: Option<u64>,
    pub(super) login: Option<Login>,
    /// The initial partition count of `orders`.
    #[serde(default = "number::<2, _>", with = "Within::<1, 8>")]
    pub partitions: u8,
    /// The longest pause of a writer.
    #[serde(rename = "pause", default = "ms::<200>")]
    pub pause_max: Duration,
    #[serde(default = "yes")]
    pub transactions: bool,
    #[serde(default)]
    pub mqtt: bool,
    /// The `retention.ms` of `short`.
    pub retention: Option<Duration>,
    /// Whether the destination of a push link has the topics already. Otherwise the link creates them.
    #[serde(default)]
    pub topics_exist: bool,
    /// Whether the operator skips rejected records during the faults, or only afterwards.
    #[serde(default)]
    pub skips_early: bool,
    /// Whether the destination of a push link expires producers within seconds.
    #[serde(default)]
    pub expires_producers: bool,
    #[serde(default = "yes")]
    pub follows_settings: bool,
    #[serde(default = "yes")]
    pub follows_deletions: bool,
    /// Promotes a pull link. This obstacle is the last one that the source removes.
    #[serde(rename = "promote_after")]
    pub(super) promotion: Option<Obstacle>,
    /// When the migration begins, unless it needs the end of the faults.
    #[serde(default = "ms::<60_000>")]
    pub promote_at: Duration,
}

/// The links of a run. The first cluster always has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum LinkKind {
    Push,
    /// Each cluster pushes to the other.
    PushBothWays,
    Pull,
}

/// The SASL mechanism of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Login {
    Plain,
    Scram,
}

/// What must keep a promotion from succeeding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Obstacle {
    Member,
    Transaction,
    /// Only after the faults, which could stop the writer for long enough.
    Writes,
}

/// A fault between the clusters, or a change by an operator: a table `link_at` of a scenario file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum LinkStep {
    /// Blocks the traffic between the clusters, or only that of one of the brokers that links connect to.
    Cut {
        /// `Out` is towards that broker.
        #[serde(default)]
        direction: Direction,
        node: Option<u8>,
        #[serde(rename = "for", default = "ms::<2_000>")]
        lasts: Duration,
    },
    /// Resets all connections between the clusters.
    Reset,
    Slow {
        #[serde(default = "ms::<100>")]
        latency: Duration,
        /// In bytes per second for each connection; 0 for no limit.
        #[serde(default)]
        bandwidth: u64,
        #[serde(rename = "for", default = "ms::<2_000>")]
        lasts: Duration,
    },
    /// Changes bytes in the responses to links.
    Garble {
        #[serde(default = "number::<20, _>", with = "Within::<1, 100>")]
        percent: u32,
        #[serde(rename = "for", default = "ms::<2_000>")]
        lasts: Duration,
    },
    /// `link add --replace`, with other addresses and another codec.
    Replace,
    /// Adds a partition to `orders` at the source.
    AddPartition,
    /// Adds one at the destination of a push link.
    AddRemotePartition,
    /// Creates `late` at the source.
    CreateTopic,
    /// Deletes `late` at the source.
    DeleteTopic,
    /// Deletes the committed records of `short` at the source.
    DeleteRecords,
    /// Changes a setting of `orders` at the source.
    ChangeSetting,
    /// Writes a record that the destination of a push link rejects.
    Oversized,
    /// Moves the leaders of `orders` at the source, by a reassignment and a preferred election.
    MoveLeaders,
}

impl std::ops::Deref for LinksPlan {
    type Target = LinkOptions;

    fn deref(&self) -> &LinkOptions {
        &self.options
    }
}

impl LinksPlan {
    pub(super) fn is_pull(&self) -> bool {
        self.direction == LinkKind::Pull
    }

    pub(super) fn follows_source_retention(&self) -> bool {
        self.follows_settings && self.follows_deletions
    }

    /// Whether the source of a pull link has retained messages whose records it has deleted.
    pub(super) fn has_old_retained(&self, seed: u64) -> bool {
        self.mqtt && self.is_pull() && seed % 4 < 2
    }

    pub(super) fn has_step(&self, wanted: LinkStep) -> bool {
        self.steps.iter().any(|(_, step)| *step == wanted)
    }

    pub(super) fn garbles(&self) -> bool {
        self.steps
            .iter()
            .any(|(_, step)| matches!(step, LinkStep::Garble { .. }))
    }

    fn add_steps(
        &mut self,
        plan: &Plan,
        count_max: u64,
        rng: &mut SimRng,
        draw: impl Fn(&mut SimRng) -> LinkStep,
    ) {
        for _ in 0..pick(rng, 1, count_max) {
            self.steps
                .push((plan.draw_time(Duration::ZERO, rng), draw(rng)));
        }
    }

    fn add_network_faults(&mut self, plan: &mut Plan, rng: &mut SimRng) {
        if chance(rng, 50) {
            // Longer than the timeout of any request.
            let lasts = pick_ms(rng, 35_000, 70_000);
            let (direction, node) = (draw_direction(rng), None);
            self.steps.push((
                pick_ms(rng, 500, 4_000),
                LinkStep::Cut {
                    direction,
                    node,
                    lasts,
                },
            ));
            plan.safety = lasts + Duration::from_secs(5);
            self.options.pause_max *= 5;
        }
        if chance(rng, 600) {
            self.add_steps(plan, 3, rng, |rng| LinkStep::Cut {
                direction: draw_direction(rng),
                node: chance(rng, 300).then(|| pick(rng, 1, 3) as u8),
                lasts: pick_ms(rng, 200, 8_000),
            });
        }
        if chance(rng, 600) {
            self.add_steps(plan, 8, rng, |_| LinkStep::Reset);
        }
        if chance(rng, 600) {
            self.add_steps(plan, 2, rng, |rng| LinkStep::Slow {
                latency: pick_ms(rng, 15, 600),
                bandwidth: one_of(rng, &[0, 0, 1_200, 10_000]),
                lasts: pick_ms(rng, 2_000, 15_000),
            });
        }
        if chance(rng, 100) {
            self.add_steps(plan, 3, rng, |rng| LinkStep::Garble {
                percent: one_of(rng, &[5, 20, 60]),
                lasts: pick_ms(rng, 1_000, 8_000),
            });
        }
    }

    /// Grows the destination while batches are in flight, and then makes the link resend them.
    fn add_partition_in_flight(&mut self, plan: &Plan, rng: &mut SimRng) {
        let slow = LinkStep::Slow {
            latency: pick_ms(rng, 150, 500),
            bandwidth: 0,
            lasts: plan.safety,
        };
        self.options.topics_exist = true;
        self.steps.push((Duration::from_millis(500), slow));
        for _ in 0..pick(rng, 1, 2) {
            let at = plan.safety * pick(rng, 25, 75) as u32 / 100;
            self.steps.extend([
                (at, LinkStep::AddRemotePartition),
                (at + pick_ms(rng, 100, 1_000), LinkStep::Reset),
            ]);
        }
    }

    fn add_changes(&mut self, plan: &mut Plan, rng: &mut SimRng) {
        let (is_pull, is_push) = (self.is_pull(), self.direction == LinkKind::Push);
        for (step, permille, count_max) in [
            (LinkStep::Replace, 350, 3),
            (LinkStep::AddPartition, 350, 2),
            (LinkStep::CreateTopic, 500, 1),
            (LinkStep::DeleteRecords, 400, 4),
            (LinkStep::ChangeSetting, 400 * u32::from(is_pull), 2),
            (LinkStep::AddRemotePartition, 250 * u32::from(!is_pull), 2),
            (LinkStep::MoveLeaders, 700 * u32::from(!is_pull), 4),
            (LinkStep::Oversized, 400 * u32::from(is_push), 3),
        ] {
            if chance(rng, permille) {
                self.add_steps(plan, count_max, rng, |_| step);
            }
        }
        if !is_pull && chance(rng, 150) {
            self.add_partition_in_flight(plan, rng);
        }
        if !is_pull || self.garbles() {
            return;
        }
        match pick(rng, 0, 9) {
            0..5 => {
                let obstacles = [Obstacle::Member, Obstacle::Transaction, Obstacle::Writes];
                self.options.promotion = Some(one_of(rng, &obstacles));
                self.options.promote_at = plan.safety * pick(rng, 40, 110) as u32 / 100;
            }
            5 | 6 => {
                let at = plan.safety * pick(rng, 50, 80) as u32 / 100;
                self.steps.extend([
                    (Duration::ZERO, LinkStep::CreateTopic),
                    (at, LinkStep::DeleteTopic),
                ]);
                let again = chance(rng, 700).then(|| at + pick_ms(rng, 1, 1_000));
                self.steps
                    .extend(again.map(|at| (at, LinkStep::CreateTopic)));
            }
            7 | 8 => other_of(plan).add_lossy_topic(rng),
            _ => {}
        }
    }
}

impl LinkOptions {
    fn draw(rng: &mut SimRng) -> Self {
        use LinkKind::{Pull, Push, PushBothWays};
        let direction = one_of(
            rng,
            &[Push, Push, Push, PushBothWays, Pull, Pull, Pull, Pull],
        );
        Self {
            direction,
            all_topics: chance(rng, 500),
            prefix: direction != Pull && chance(rng, 400),
            codec: pick(rng, 0, 4) as u8,
            rate: chance(rng, 200).then(|| pick(rng, 4_000, 30_000)),
            login: chance(rng, 200)
                .then(|| one_of(rng, &[Login::Plain, Login::Plain, Login::Scram])),
            partitions: pick(rng, 1, 3) as u8,
            pause_max: pick_ms(rng, 120, 600),
            transactions: chance(rng, 750),
            mqtt: chance(rng, 300),
            retention: chance(rng, 300).then(|| Duration::from_millis(pick(rng, 500, 4_000))),
            topics_exist: chance(rng, 400),
            skips_early: chance(rng, 500),
            expires_producers: direction == Push && chance(rng, 80),
            follows_settings: chance(rng, 800),
            follows_deletions: chance(rng, 800),
            promotion: None,
            promote_at: ms::<60_000>(),
        }
    }
}

impl WorkloadPlan for LinksPlan {
    fn draw(plan: &mut Plan, rng: &mut SimRng) -> Option<Self> {
        let mut links = Self {
            options: LinkOptions::draw(rng),
            steps: Vec::new(),
        };
        // A crash of the pushing cluster would excuse every repeat before it.
        if chance(rng, if links.is_pull() { 200 } else { 550 }) {
            plan.steps.clear();
            if plan.brokers > 1 && chance(rng, 600) {
                let down = pick_ms(rng, 10, 1_500);
                plan.add_step(plan.draw_time(Duration::ZERO, rng), Action::Roll { down });
            }
            for _ in 0..pick(rng, 0, 3) * u64::from(plan.brokers == 1) {
                let (target, fault) = (
                    Target::Node(1),
                    Fault::Stop {
                        down: pick_ms(rng, 10, 1_500),
                    },
                );
                plan.add_step(
                    plan.draw_time(Duration::ZERO, rng),
                    Action::Machine { target, fault },
                );
            }
        }
        if chance(rng, 150) {
            other_of(plan).steps.clear();
        }
        if chance(rng, 150) {
            plan.settings
                .insert("testing.memory.kind.bytes", "65536".to_owned());
        }
        // The only replica would forget its log start offset, which is outside the fault model. The checks of
        // MQTT messages compare the mirror with what the source serves.
        if links.options.mqtt && links.is_pull() && other_of(plan).brokers == 1 {
            other_of(plan).steps.retain(|step| match &step.action {
                Action::Machine { fault, .. } => !matches!(fault, Fault::UnreadableFiles { .. }),
                _ => true,
            });
        }
        // Presence would add a topic that no client writes.
        plan.settings.remove("mqtt.presence.enable");
        other_of(plan).settings.remove("mqtt.presence.enable");
        links.add_network_faults(plan, rng);
        links.add_changes(plan, rng);
        links.steps.sort_by_key(|(at, _)| *at);
        Some(links)
    }

    fn parse(file: &Fields<'_>, plan: &mut Plan) -> Result<Option<Self>, String> {
        let table = file
            .table("link")?
            .ok_or("a scenario with [other] needs [link]")?;
        let mut links = Self {
            options: table.parse()?,
            steps: Vec::new(),
        };
        for step in file.tables("link_at")? {
            links.steps.push((read(&step, "t")?, read(&step, "do")?));
            step.done()?;
        }
        links.steps.sort_by_key(|(at, _)| *at);
        let may_stop = links.garbles()
            || links.has_step(LinkStep::DeleteTopic)
            || other_of(plan).topics.len() > 1;
        if links.promotion.is_some() && (may_stop || !links.is_pull()) {
            return Err("promote_after needs a pull link whose source loses no records".to_owned());
        }
        if links.has_step(LinkStep::Oversized) && links.direction != LinkKind::Push {
            return Err("oversized needs direction = \"push\"".to_owned());
        }
        if links.has_step(LinkStep::DeleteTopic) && !links.is_pull() {
            return Err("delete-topic needs direction = \"pull\"".to_owned());
        }
        Ok(Some(links))
    }

    fn write(&self) -> Vec<Table> {
        let steps = self.steps.iter().map(|(at, step)| {
            Table::new("[[link_at]]")
                .time("t", *at)
                .with_variant(step, |table| table)
        });
        [Table::new("[link]").with(&self.options)]
            .into_iter()
            .chain(steps)
            .collect()
    }

    fn configure(&self, plan: &Plan, setup: &mut Setup) {
        setup.has_replicated_defaults = true;
        setup.further_clients += 10;
        setup.hubs = u16::from(self.mqtt);
        setup
            .sasl_listeners
            .extend(self.login.map(|_| Protocol::Kafka));
        setup.compacted_topics.push(TABLE);
        setup.shortened_topics.push(SHORT);
        if plan.has_small_volume() || self.mqtt && self.is_pull() {
            setup.shortened_topics.push(crate::history::MQTT_TOPIC_NAME);
        }
        setup.copies_garbage = self.is_pull() && self.garbles();
    }

    fn broker_settings(&self, plan: &Plan) -> Vec<(&'static str, String)> {
        let mut settings = vec![
            (
                "link.deletion.delay.ms",
                (plan.seed % 2 * 1_000).to_string(),
            ),
            ("mqtt.num.partitions", "2".to_owned()),
            ("log.cleaner.backoff.ms", "500".to_owned()),
            // The clocks of the two clusters may differ by hours.
            ("log.message.timestamp.after.max.ms", i64::MAX.to_string()),
        ];
        if self.login.is_some() {
            settings.push((
                "sasl.initial.users",
                format!("{USER}={}", USER.credential(0).to_text()),
            ));
        }
        let is_other = plan.others.is_empty();
        if is_other && self.has_step(LinkStep::Oversized) {
            settings.push(("message.max.bytes", BATCH_BYTES_MAX.to_string()));
        }
        if is_other && self.expires_producers {
            settings.push(("producer.id.expiration.ms", "1500".to_owned()));
        }
        settings
    }

    fn on_removed(&self, plan: &mut Plan) {
        plan.others.clear();
    }
}

fn other_of(plan: &mut Plan) -> &mut Plan {
    &mut plan.others[0]
}

pub(super) fn draw_direction(rng: &mut SimRng) -> Direction {
    one_of(
        rng,
        &[
            Direction::Both,
            Direction::Both,
            Direction::Out,
            Direction::In,
        ],
    )
}
