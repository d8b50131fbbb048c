//! Clients that vanish for good, and the one check of everything that they leave behind: it expires
//! no earlier than its lifetime, and at most [`GRACE`] later once the cluster is stable.
//!
//! ```text
//!  first request     response           stable                 stable + lifetime + GRACE
//!  |--------------------|------- faults ---|--------------------------|
//!  |<- lifetime: must exist ->|          may exist                    | must be gone
//! ```

mod create;
mod leftover;
mod plan;

use std::rc::Rc;
use std::time::Duration;

use highwater_metadata::settings::SettingsLimits;
use highwater_sim_runtime::stream;
use highwater_testbed::ClientError;
use rand_chacha::rand_core::Rng;

use self::leftover::Leftover;
use self::plan::Expiring;
use crate::client::direct::DirectClient;
use crate::cluster::process::setting;
use crate::exec;
use crate::history::Failure;
use crate::plan::Plan;
use crate::run::limits::EVICTION;
use crate::run::{Phase, Run, Workload};
use crate::workloads::keyed::clients::finals::cleaning_time;
use crate::workloads::security::SecurePlan;

pub(crate) use plan::{VanishingPlan, draw_eviction};

/// How late an expiry may be, apart from the backoff of the log cleaner. It covers two retention
/// checks or rolls, the loading of a coordinator, and a commit.
const GRACE: Duration = Duration::from_secs(5);

/// The rounding and drift of a broker's clock during a lifetime.
const TOLERANCE: Duration = Duration::from_millis(10);

/// A run does not wait for an expiry that takes longer.
const WAIT_MAX: Duration = Duration::from_secs(25);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The session timeout of a classic member.
const SESSION_TIMEOUT: Duration = Duration::from_secs(1);

impl Workload for VanishingPlan {
    fn start(&self, run: &Rc<Run>) {
        for kind in &self.leaves {
            run.spawn(kind.topic().to_owned(), self::run(Rc::clone(run), *kind));
        }
    }
}

/// The settings of the topic of `kind`; `None` if it needs no topic.
pub(crate) fn topic_settings(plan: &Plan, kind: Expiring) -> Option<Vec<(&'static str, String)>> {
    let key = match kind {
        Expiring::Transaction | Expiring::ProducerId => return Some(Vec::new()),
        Expiring::ActiveSegment => "segment.ms",
        Expiring::Record => "retention.ms",
        Expiring::Tombstone => "delete.retention.ms",
        Expiring::ValueWithMinLag => "min.compaction.lag.ms",
        Expiring::ValueWithMaxLag => "max.compaction.lag.ms",
        _ => return None,
    };
    let mut settings = vec![
        ("segment.compression", "none"),
        ("segment.bytes", "1048576"),
    ];
    if Expiring::COMPACTED.contains(&kind) {
        let ratio = if kind == Expiring::ValueWithMaxLag {
            "1"
        } else {
            "0"
        };
        settings.extend([
            ("cleanup.policy", "compact"),
            ("segment.ms", "100"),
            ("min.cleanable.dirty.ratio", ratio),
            ("min.compaction.lag.ms", "0"),
            ("max.compaction.lag.ms", "86400000"),
        ]);
    }
    let others = settings.into_iter().filter(|(other, _)| *other != key);
    let own = (key, lifetime(plan, kind).as_millis().to_string());
    Some(
        others
            .map(|(key, value)| (key, value.to_owned()))
            .chain([own])
            .collect(),
    )
}

/// How long the brokers of `plan` must keep state of `kind`.
fn lifetime(plan: &Plan, kind: Expiring) -> Duration {
    let minute_ms = SettingsLimits::TINY.minute_ms;
    Duration::from_millis(match kind {
        Expiring::ClassicMember => return SESSION_TIMEOUT,
        Expiring::Group => return SESSION_TIMEOUT + lifetime(plan, Expiring::Offset),
        Expiring::ConsumerMember => setting(plan, "group.consumer.session.timeout.ms"),
        Expiring::Offset => setting(plan, "offsets.retention.minutes") * minute_ms,
        Expiring::TransactionalId => setting(plan, "transactional.id.expiration.ms"),
        Expiring::ProducerId => setting(plan, "producer.id.expiration.ms"),
        Expiring::Connection => setting(plan, "connections.max.idle.ms"),
        Expiring::FetchSession => 2 * minute_ms,
        _ => 1_000 + stream(plan.seed, kind.name()).next_u64() % 3_000,
    })
}

async fn run(run: Rc<Run>, kind: Expiring) {
    let mut observer = DirectClient::new(&run, kind.topic());
    let lifetime = lifetime(&run.plan, kind);
    let mut grace = GRACE;
    if Expiring::COMPACTED.contains(&kind) {
        // A tombstone takes three passes, and each may wait for another replica's.
        grace += 4 * Duration::from_millis(setting(&run.plan, "log.cleaner.backoff.ms"));
    }
    // The last client starts before the cluster has recovered, so that the run need not wait long.
    for number in
        (0..).take_while(|_| !run.reassignments_stopped.get() && run.phase.get() == Phase::Faults)
    {
        let check = ExpiryCheck {
            run: &run,
            kind,
            lifetime,
            grace,
            began: exec::now(),
            leaderships: leaderships(&run),
        };
        match create::leave_behind(&mut observer, kind, number, lifetime).await {
            Ok(leftover) => {
                observer.route.log(format!("client {number} has vanished"));
                if let Err(failure) = check.run(&mut observer, leftover).await {
                    return run.fail(failure.since(check.began));
                }
            }
            Err(error) => run.log_error(kind.topic(), &error),
        }
        exec::sleep(POLL_INTERVAL).await;
    }
}

/// The check of what one client has left behind.
struct ExpiryCheck<'a> {
    run: &'a Run,
    kind: Expiring,
    lifetime: Duration,
    grace: Duration,
    /// A time before the client's first request, and [`leaderships`] at that time.
    began: Duration,
    leaderships: u64,
}

impl ExpiryCheck<'_> {
    /// Polls `leftover` until it is gone, or until there is nothing more to check.
    async fn run(
        &self,
        observer: &mut DirectClient,
        mut leftover: Leftover,
    ) -> Result<(), Failure> {
        let (run, name, lifetime) = (self.run, self.kind.name(), self.lifetime);
        let (mut stable_since, mut known) = (exec::now(), self.leaderships);
        while run.phase.get() != Phase::Done {
            // Read before the poll, which a suspended broker can delay until the faults have ended.
            let is_fault_phase = run.phase.get() == Phase::Faults;
            exec::sleep(POLL_INTERVAL).await;
            let sent = exec::now();
            let exists = leftover.exists(observer).await;
            let has_faults = is_fault_phase && self.last_fault().is_some();
            let current = leaderships(run);
            // A lifetime begins again when the coordinator has loaded its partition.
            let is_loading = matches!(exists, Err(ClientError::NoLeader));
            if std::mem::replace(&mut known, current) != current || has_faults || is_loading {
                stable_since = exec::now();
            }
            let (age, stable) = (exec::now() - self.began, sent.saturating_sub(stable_since));
            let Some((age_min, age_max)) = self.bounds(&leftover) else {
                break;
            };
            match exists {
                Ok(false) if age + TOLERANCE < age_min => {
                    return Err(Failure::safety(
                        "no early expiry: state stays for its whole lifetime",
                        format!("{name}: gone after {age:.3?}, with a lifetime of {lifetime:?}"),
                    ));
                }
                Ok(false) => {
                    observer.route.log(format!("expired after {age:.3?}"));
                    run.marks.add(self.kind.event());
                    if age + TOLERANCE < lifetime && run.is_limited(self.began, &[EVICTION]) {
                        run.marks.add("workload.evicted");
                    }
                    break;
                }
                Ok(true) if stable > age_max + self.cleaner_delay() => {
                    return Err(Failure::liveness(
                        "expiry: what a vanished client left behind is removed",
                        format!(
                            "{name}: still there after {stable:.3?} without faults, with a lifetime of {lifetime:?}"
                        ),
                    ));
                }
                Ok(true) => {}
                Err(error) => run.log_error(self.kind.topic(), &error),
            }
            if age_max > WAIT_MAX && run.phase.get() != Phase::Faults {
                break;
            }
        }
        Ok(())
    }

    /// The least age at which `leftover` may expire, and the longest time that it may stay in a
    /// stable cluster. `None` if a fault may have destroyed it, or keeps it for good.
    fn bounds(&self, leftover: &Leftover) -> Option<(Duration, Duration)> {
        let (cluster, lifetime) = (&self.run.cluster, self.lifetime);
        let has_moved = leaderships(self.run) != self.leaderships;
        let is_disturbed = || has_moved || self.last_fault() >= Some(self.began);
        let is_any_gone = (1..=self.run.plan.brokers).any(|it| cluster.is_permanently_down(it));
        let skew = |since| cluster.wall_clock_skew(since);
        let (early, late) = match self.kind {
            Expiring::FetchSession if has_moved || is_any_gone => return None,
            // Another user's new session reclaims a slot from the largest holder.
            Expiring::FetchSession
                if self.run.plan.get::<SecurePlan>().is_some_and(|it| it.kafka) =>
            {
                (lifetime, Duration::ZERO)
            }
            Expiring::ProducerId | Expiring::TransactionalId
                if self.run.is_limited(self.began, &[EVICTION]) =>
            {
                let idle = Duration::from_millis(setting(&self.run.plan, plan::EVICTION_IDLE));
                (lifetime.saturating_sub(idle), Duration::ZERO)
            }
            Expiring::Connection if is_disturbed() => return None,
            // `cluster recover` aborts the open transactions.
            Expiring::Transaction if self.run.recovered_at.get() >= Some(self.began) => {
                (lifetime, Duration::ZERO)
            }
            // A new coordinator continues the timeout by its wall clock.
            Expiring::Transaction if has_moved => (skew(self.began), Duration::ZERO),
            // After a recovery, a segment ages from its creation.
            Expiring::ActiveSegment if is_disturbed() || !leftover.starts_segment() => {
                (lifetime, skew(Duration::ZERO))
            }
            Expiring::ActiveSegment => (Duration::ZERO, Duration::ZERO),
            Expiring::Tombstone if is_any_gone => return None,
            // An older record can start a pass.
            Expiring::ValueWithMaxLag => (lifetime, skew(Duration::ZERO)),
            Expiring::Record | Expiring::Tombstone | Expiring::ValueWithMinLag => {
                (skew(self.began), skew(Duration::ZERO))
            }
            _ => (Duration::ZERO, Duration::ZERO),
        };
        Some((lifetime.saturating_sub(early), lifetime + self.grace + late))
    }

    /// How long the removal may wait for the compaction of other partitions.
    fn cleaner_delay(&self) -> Duration {
        if Expiring::COMPACTED.contains(&self.kind) {
            cleaning_time(self.run)
        } else {
            Duration::ZERO
        }
    }

    fn last_fault(&self) -> Option<Duration> {
        self.run.faults.last_active(&self.run.cluster, |_| true)
    }
}

/// A number that changes whenever a broker restarts, or a coordinator or one of these clients'
/// partitions gets a new leader or comes online. Timers may start over then.
fn leaderships(run: &Run) -> u64 {
    let state = run.cluster.latest_metadata();
    let topics = state.iter().flat_map(|state| state.topics());
    let is_relevant = |name: &str| name.starts_with("__") || name.starts_with("expiry.");
    let topics = topics.filter(|it| is_relevant(&it.name));
    // A single node keeps the leader epoch of a partition that it cannot open.
    let offline = run.cluster.brokers().map(|(_, broker)| {
        let catalog = broker.catalog();
        let topics = catalog.topics().filter(|it| is_relevant(&it.name));
        let partitions = topics.flat_map(|it| &it.partitions);
        (partitions.filter(|it| it.is_offline()).count() as u64) << 32
    });
    let epochs = topics
        .flat_map(|topic| &topic.partitions)
        .map(|it| u64::from(it.leader_epoch.0));
    let nodes = run.cluster.nodes().iter();
    epochs
        .chain(nodes.map(|node| node.disk().incarnation()))
        .chain(offline)
        .sum()
}
