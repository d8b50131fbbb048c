//! The sites of a plan, and what happens to them during the run.

use std::time::Duration;

use highwater_metadata::settings::Protocol;
use highwater_sim_runtime::{SimRng, chance};
use serde::{Deserialize, Serialize};

use crate::keys::{Fields, Table, Within, ms, number, read};
use crate::plan::{Action, Fault, Plan, Setup, Target, WorkloadPlan, one_of, pick, pick_ms};
use crate::workloads::links::plan::{LinkStep, draw_direction};
use crate::workloads::security::clients::users::User;

/// The centre's mapping rules. It starts with the first, and each change selects the next.
pub(super) const RULES: [&str; 3] = [
    "plant/# -> plant hash 2 3",
    "plant/# -> plant hash 4, cmd/# -> commands",
    "plant/+/pump/# -> commands hash 2",
];

/// The options and the steps.
#[derive(Clone, Debug)]
pub(crate) struct SitesPlan {
    pub(super) options: SiteOptions,
    /// In order of time.
    pub(super) steps: Vec<SiteStep>,
}

/// The table `sites` of a scenario file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SiteOptions {
    /// Whether each site logs in, has only MQTT rights, and also publishes commands for the other.
    #[serde(default)]
    pub acls: bool,
    /// The initial partition count of the centre's topics. The sites have 2.
    #[serde(default = "number::<3, _>", with = "Within::<1, 8>")]
    pub partitions: u8,
    /// The longest pause of a publisher.
    #[serde(rename = "pause", default = "ms::<200>")]
    pub pause_max: Duration,
    /// Whether the first site is cut off at the end, until the centre reports it as silent.
    #[serde(default)]
    pub goes_silent: bool,
}

/// A table `link_at`. `change-setting` changes the centre's [`RULES`], and `add-remote-partition` grows
/// its `mqtt.messages`.
#[derive(Clone, Copy, Debug)]
pub(super) struct SiteStep {
    pub at: Duration,
    /// 0 or 1.
    pub site: usize,
    pub step: LinkStep,
}

impl SitesPlan {
    /// Whether the centre's placement of a name may change.
    pub(super) fn moves_names(&self) -> bool {
        let moves = |step| matches!(step, LinkStep::ChangeSetting | LinkStep::AddRemotePartition);
        self.steps.iter().any(|it| moves(it.step))
    }

    fn add_steps(&mut self, plan: &Plan, rng: &mut SimRng) {
        type Draw = fn(&mut SimRng) -> LinkStep;
        let kinds: [(u32, u64, Draw); 6] = [
            (700, 4, |rng| LinkStep::Cut {
                direction: draw_direction(rng),
                node: chance(rng, 300).then(|| pick(rng, 1, 3) as u8),
                lasts: pick_ms(rng, 200, 8_000),
            }),
            (700, 10, |_| LinkStep::Reset),
            (700, 3, |rng| LinkStep::Slow {
                latency: pick_ms(rng, 15, 600),
                bandwidth: one_of(rng, &[0, 0, 2_400, 10_000]),
                lasts: pick_ms(rng, 2_000, 15_000),
            }),
            (300, 3, |_| LinkStep::Replace),
            (450, 4, |_| LinkStep::ChangeSetting),
            (300, 2, |_| LinkStep::AddRemotePartition),
        ];
        for (permille, count_max, draw) in kinds {
            for _ in 0..pick(rng, 1, count_max) * u64::from(chance(rng, permille)) {
                let (at, site) = (
                    plan.draw_time(Duration::ZERO, rng),
                    pick(rng, 0, 1) as usize,
                );
                let step = draw(rng);
                self.steps.push(SiteStep { at, site, step });
            }
        }
        self.steps.sort_by_key(|step| step.at);
    }
}

/// Leaves `site` only clean restarts, because a crash would excuse every repeat before it.
fn spare(site: &mut Plan, rng: &mut SimRng) {
    site.steps.clear();
    for _ in 0..pick(rng, 0, if site.brokers > 1 { 1 } else { 3 }) {
        let down = pick_ms(rng, 10, 1_500);
        let action = match site.brokers {
            1 => Action::Machine {
                target: Target::Node(1),
                fault: Fault::Stop { down },
            },
            _ => Action::Roll { down },
        };
        site.add_step(site.draw_time(Duration::ZERO, rng), action);
    }
}

impl WorkloadPlan for SitesPlan {
    fn draw(plan: &mut Plan, rng: &mut SimRng) -> Option<Self> {
        let options = SiteOptions {
            acls: chance(rng, 500),
            partitions: one_of(rng, &[1, 3, 6]),
            pause_max: pick_ms(rng, 80, 500),
            goes_silent: chance(rng, 100),
        };
        for site in &mut plan.others {
            if chance(rng, 400) {
                spare(site, rng);
            }
        }
        let prepare = |one: &mut Plan| {
            one.keep_all_records();
            // Presence would add a topic that no client writes.
            one.settings.remove("mqtt.presence.enable");
        };
        prepare(plan);
        plan.others.iter_mut().for_each(prepare);
        let steps = Vec::new();
        let mut sites = Self { options, steps };
        sites.add_steps(plan, rng);
        Some(sites)
    }

    fn parse(file: &Fields<'_>, _: &mut Plan) -> Result<Option<Self>, String> {
        use LinkStep::{AddRemotePartition, ChangeSetting, Cut, Replace, Reset, Slow};
        let mut steps = Vec::new();
        for table in file.tables("link_at")? {
            let (at, site) = (
                read(&table, "t")?,
                table.number("site")?.unwrap_or(0) as usize,
            );
            let step = read(&table, "do")?;
            table.done()?;
            let is_known = matches!(
                step,
                Cut { .. } | Reset | Slow { .. } | Replace | ChangeSetting | AddRemotePartition
            );
            if site > 1 || !is_known {
                return Err(format!("{step:?} is not possible for site {site}"));
            }
            steps.push(SiteStep { at, site, step });
        }
        steps.sort_by_key(|step| step.at);
        let options = file.table_or_empty("sites")?.parse()?;
        Ok(Some(Self { options, steps }))
    }

    fn write(&self) -> Vec<Table> {
        let steps = self.steps.iter().map(|it| {
            let table = Table::new("[[link_at]]").time("t", it.at);
            table.with_variant(&it.step, |table| table.plain("site", it.site))
        });
        [Table::new("[sites]").with(&self.options)]
            .into_iter()
            .chain(steps)
            .collect()
    }

    fn configure(&self, plan: &Plan, setup: &mut Setup) {
        setup.has_replicated_defaults = true;
        setup.further_clients += 10;
        setup.hubs = 1;
        if is_centre(plan) {
            setup.mapping_rules.push(RULES[0].to_owned());
            setup
                .sasl_listeners
                .extend(self.options.acls.then_some(Protocol::Kafka));
        }
    }

    fn broker_settings(&self, plan: &Plan) -> Vec<(&'static str, String)> {
        let partitions = if is_centre(plan) {
            self.options.partitions
        } else {
            2
        };
        let mut settings = vec![
            ("mqtt.num.partitions", partitions.to_string()),
            // The clocks of the clusters may differ by hours.
            ("log.message.timestamp.after.max.ms", i64::MAX.to_string()),
        ];
        if is_centre(plan) && self.options.acls {
            let users =
                User::TENANTS.map(|user| format!("{user}={}", user.credential(0).to_text()));
            settings.extend([
                ("authorizer.enable", "true".to_owned()),
                ("super.users", "User:ANONYMOUS".to_owned()),
                ("sasl.initial.users", users.join(",")),
            ]);
        }
        settings
    }

    fn on_removed(&self, plan: &mut Plan) {
        plan.others.clear();
    }
}

fn is_centre(plan: &Plan) -> bool {
    !plan.others.is_empty()
}
