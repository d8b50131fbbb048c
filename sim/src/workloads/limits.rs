//! Tight limits: settings that reject requests, and memory and volumes that fill up.
//!
//! The clients of the other workloads meet them, under the rule of [`crate::client::limits`]. An
//! operator raises a dynamic limit only as far as a rejected client needs, so it can stay tight for the
//! broker's own writes. The limits of the settings file, memory and volumes end with the faults.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_metadata::settings::{Update, broker_key};
use highwater_runtime::{Charge, Table as MemoryTable};
use highwater_sim_runtime::{SimRng, chance};
use highwater_types::{MemoryClass, MemoryKind, Principal};
use serde::{Deserialize, Serialize};

use super::security::SecurePlan;
use crate::client::admin::{BROKER, TOPIC};
use crate::client::configurer::Configurer;
use crate::cluster::Scope;
use crate::history::topic_name;
use crate::keys::{Fields, Table, ms};
use crate::plan::{
    BROKER_SETTINGS, Draw, Plan, Profile, Setup, TOPIC_SETTINGS, WorkloadPlan, one_of, pick,
    pick_ms, settings_of, up_to,
};
use crate::run::limits::state_bytes_min;
use crate::run::{Phase, Run, Workload};
use crate::{exec, nemesis};

const NAME: &str = "limit";

/// The share of the busy seeds that have limits, in permille.
const LIMITS_PERMILLE: u32 = 250;

/// Other clients of the same user fill the memory, up to the value in bytes.
const MEMORY: &str = "memory";
/// The same, including the reserves for existing entries.
const ALL_MEMORY: &str = "all-memory";
/// Every volume has the value in bytes left.
const VOLUME: &str = "volume";

/// A client learns of these only by a disconnect, and an operator may be unable to connect.
const ONLY_AT_STARTUP: [&str; 5] = [
    "max.connections",
    "max.connections.per.ip",
    "max.connections.per.ip.overrides",
    "mqtt.max.retained.bytes",
    "socket.request.max.bytes",
];

/// These are raised to the size of the rejected batch. Other limits are removed.
const BATCH_SIZES: [&str; 2] = ["message.max.bytes", "max.message.bytes"];

const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Debug)]
pub(super) struct LimitsPlan(Vec<Limit>);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Limit {
    /// A setting that is drawn as [`Draw::Limit`], [`MEMORY`], [`ALL_MEMORY`] or [`VOLUME`].
    of: String,
    #[serde(default)]
    value: String,
    /// When it begins, unless it is in the settings file.
    #[serde(default)]
    from: Duration,
    /// How long the operator takes after a rejection; for memory and volumes, how long they are tight.
    #[serde(rename = "for", default = "ms::<1_000>")]
    lasts: Duration,
}

/// Whether the faults have ended.
#[derive(Default)]
struct Healed(Cell<bool>);

/// The settings that reject items, with the values to draw.
fn settings() -> impl Iterator<Item = (&'static str, &'static [&'static str])> {
    let all = settings_of(BROKER_SETTINGS).chain(settings_of(TOPIC_SETTINGS));
    all.filter_map(|(key, draw)| match draw {
        Draw::Limit(values) => Some((key, values)),
        _ => None,
    })
}

/// Whether any client of `plan` can meet the limit `key`.
fn applies(plan: &Plan, key: &str) -> bool {
    let has = |name| plan.workloads.iter().any(|it| it.0 == name);
    match key.split('.').collect::<Vec<_>>()[..] {
        ["mqtt", ..] => has("mqtt"),
        ["group", "share", ..] => has("share"),
        ["group" | "offset", ..] => has("groups"),
        ["transaction", ..] => has("keyed"),
        _ => true,
    }
}

impl Limit {
    fn key(&self) -> Option<&'static str> {
        settings().map(|it| it.0).find(|key| *key == self.of)
    }

    fn is_at_startup(&self) -> bool {
        ONLY_AT_STARTUP.contains(&&*self.of)
            || broker_key(&self.of).is_ok_and(|it| it.update != Update::Dynamic)
    }

    fn bytes(&self) -> usize {
        self.value.parse().unwrap_or(0)
    }

    /// Lowers the dynamic setting `key`, and raises it after each rejection.
    async fn operate(self, run: Rc<Run>, key: &'static str) {
        let mut admin = Configurer::new(Rc::clone(&run), NAME);
        let topic = run.plan.all_topics().map(|it| topic_name(it.0)).next();
        let topic = topic.expect("a plan has a topic");
        let resource = if broker_key(key).is_ok() {
            (BROKER, "")
        } else {
            (TOPIC, &*topic)
        };
        let mut change = async |value: Option<String>| {
            let changed = admin.alter(resource, (key, value), "workload.limit-altered");
            changed.await.unwrap_or_else(|it| run.log_error(NAME, &it));
            exec::sleep(5 * POLL_INTERVAL).await;
        };
        let is_healed = || run.state::<Healed>().0.get();
        if !is_healed() {
            change(Some(self.value.clone())).await;
        }
        let mut raised_to = 0;
        while run.phase.get() != Phase::Done {
            exec::sleep(POLL_INTERVAL).await;
            let rejection = run.limits.rejections.borrow().get(key).copied();
            if let Some((at, demand)) = rejection
                && (is_healed() || exec::now() >= at + self.lasts)
            {
                // If the change fails, the next rejection repeats it.
                run.limits.rejections.borrow_mut().remove(key);
                raised_to = demand.max(raised_to);
                change(BATCH_SIZES.contains(&key).then(|| raised_to.to_string())).await;
            }
        }
    }

    /// Charges each process so much state that the value is left. All clients are the same user.
    async fn fill_memory(self, run: Rc<Run>) {
        let mut charges = BTreeMap::<_, Charge>::new();
        let until = exec::now() + self.lasts;
        while exec::now() < until && !run.state::<Healed>().0.get() {
            for (node, broker) in run.cluster.brokers() {
                charges
                    .entry((node.number(), node.incarnation()))
                    .or_insert_with(|| {
                        let account = broker.limit_monitor().memory();
                        let limit = state_bytes_min(&broker, run.plan.brokers);
                        let target = if self.of == ALL_MEMORY {
                            2 * limit
                        } else {
                            limit - self.bytes()
                        };
                        let bytes = target.saturating_sub(account.class_used(MemoryClass::State));
                        node.log(format!("other clients hold {bytes} bytes of state"));
                        MemoryTable::unmonitored(MemoryKind::MqttRetained, account)
                            .charge(&Principal::anonymous(), bytes)
                    });
            }
            // Now, because a broker may close a connection before the next periodic observation.
            run.observe_limits();
            exec::sleep(POLL_INTERVAL).await;
        }
        run.observe_limits();
    }

    async fn shrink_volumes(self, run: Rc<Run>) {
        let (nodes, until) = (run.cluster.nodes(), exec::now() + self.lasts);
        let is_healed = || run.state::<Healed>().0.get();
        // `cluster recover` needs space, which its operator would free first.
        if is_healed() || run.plan.first_rebuild_at().is_some() {
            return;
        }
        for node in nodes {
            node.log(format!("{} bytes are left on the volume", self.bytes()));
            node.disk().set_free(self.bytes() as u64);
        }
        while exec::now() < until && !is_healed() {
            run.faults.note(Scope::Cluster);
            exec::sleep(POLL_INTERVAL).await;
        }
        for node in nodes {
            node.disk().set_faults(|faults| faults.capacity = u64::MAX);
        }
    }
}

impl WorkloadPlan for LimitsPlan {
    fn draw(plan: &mut Plan, rng: &mut SimRng) -> Option<Self> {
        // The security workload reaches limits with users of its own.
        if Profile::of(plan.seed) != Profile::Busy || plan.get::<SecurePlan>().is_some() {
            return None;
        }
        let evicts = super::vanishing::draw_eviction(plan, rng);
        if !evicts && !chance(rng, LIMITS_PERMILLE) {
            return None;
        }
        let mut choices = Vec::from_iter(settings().filter(|it| applies(plan, it.0)));
        let memory: (_, &[_]) = (MEMORY, &["0", "4096", "32768", "262144"]);
        choices.extend([memory; 4]);
        choices.push((ALL_MEMORY, &[""]));
        choices.extend([(VOLUME, &["20000", "100000", "500000"][..]); 2]);
        let mut limits = Vec::<Limit>::new();
        for nth in 0..pick(rng, 1, 3) {
            let (of, values) = if evicts && nth == 0 {
                memory
            } else {
                one_of(rng, &choices)
            };
            let is_same = |other: &Limit| {
                other.of == of || other.of.ends_with(MEMORY) && of.ends_with(MEMORY)
            };
            let lasts_max = if [MEMORY, ALL_MEMORY, VOLUME].contains(&of) {
                20_000
            } else {
                4_000
            };
            let limit = Limit {
                of: of.to_owned(),
                value: one_of(rng, values).to_owned(),
                from: up_to(rng, plan.safety / 2) * u32::from(chance(rng, 700)),
                lasts: pick_ms(rng, lasts_max / 20, lasts_max),
            };
            limits.extend((!limits.iter().any(is_same)).then_some(limit));
        }
        // Otherwise the run would wait a minute for health to be ok.
        plan.settings
            .insert("knob.health.limit.shown.ms", "3000".to_owned());
        Some(Self(limits))
    }

    fn parse(file: &Fields<'_>, _: &mut Plan) -> Result<Option<Self>, String> {
        let limits = file.clients::<Limit>(NAME)?;
        let is_known =
            |it: &&Limit| it.key().is_some() || [MEMORY, ALL_MEMORY, VOLUME].contains(&&*it.of);
        if let Some(unknown) = limits.iter().find(|it| !is_known(it)) {
            return Err(format!(
                "of = {:?}: expected memory, all-memory, volume or a setting that rejects requests",
                unknown.of
            ));
        }
        Ok((!limits.is_empty()).then_some(Self(limits)))
    }

    fn write(&self) -> Vec<Table> {
        self.0
            .iter()
            .map(|it| Table::client(NAME).with(it))
            .collect()
    }

    fn configure(&self, _: &Plan, setup: &mut Setup) {
        for limit in &self.0 {
            match limit.key() {
                Some(key) if limit.is_at_startup() => {
                    setup.startup_limits.push((key, limit.value.clone()))
                }
                Some(key) => setup.dynamic_limits.push(key),
                None => setup.fills_memory |= limit.of != VOLUME,
            }
        }
    }
}

impl Workload for LimitsPlan {
    fn coverage() -> &'static [&'static str] {
        &[
            "workload.limit-altered",
            "workload.rejected-at-limit",
            "workload.rejected-for-memory",
        ]
    }

    fn start(&self, run: &Rc<Run>) {
        for limit in self.0.iter().filter(|it| !it.is_at_startup()).cloned() {
            let run = Rc::clone(run);
            exec::spawn(async move {
                exec::sleep(limit.from).await;
                match limit.key() {
                    Some(key) => limit.operate(run, key).await,
                    None if limit.of == VOLUME => limit.shrink_volumes(run).await,
                    None => limit.fill_memory(run).await,
                }
            });
        }
        let run = Rc::clone(run);
        exec::spawn(async move {
            while run.phase.get() != Phase::Done {
                run.observe_limits();
                exec::sleep(POLL_INTERVAL).await;
            }
        });
    }

    fn heal(&self, run: &Run) {
        run.state::<Healed>().0.set(true);
        if !run.setup.startup_limits.is_empty() {
            run.observe_limits();
            run.limits.are_lifted.set(true);
            run.observe_logs();
            for node in run.cluster.nodes() {
                node.remove_startup_limits();
                node.log("killed, to restart without its limits".to_owned());
                node.kill();
                nemesis::restart(run, node);
            }
        }
    }
}
