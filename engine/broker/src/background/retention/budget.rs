//! Finds the segments that do not fit into the retention budget (ADR 48).
//!
//! ```text
//!  appends --> measure the local replicas --> plan --+--> leader: roll, and pass the offset to retention
//!                                                    '--> follower: report to the leader
//! ```
//! A leader applies the strictest plan of all replicas, and no replica plans with a smaller budget
//! than a majority has.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_metadata::TopicSettings;
use highwater_partition::{Partition, Pressure};
use highwater_protocol_peer::ReplicaBudget;
use highwater_runtime::warn;
use highwater_types::{BrokerId, LeaderEpoch, Offset, TopicIdPartition};

use super::reporter::{BudgetReporter, REPORT_LIFETIME};
use super::usage::{LogUsage, deletions};
use crate::base::context::BrokerContext;
use crate::base::limits::retention_budget::{BudgetState, RetentionBudget, volume_bytes};
use crate::replicas::key_index::KeyIndex;

/// The bounds of the time between two rounds.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// The upper bound while publishers wait.
const THROTTLED_PAUSE: Duration = Duration::from_millis(20);
/// How long a deletion waits for [`RetentionBudget::set_inspected`].
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(3);
/// Under the larger budget of the other replicas, the topics in it may take the volume divided by this.
const VOLUME_SHARE_DIVISOR: u64 = 2;
/// Event topics get what the others leave of the budget, and at least the budget divided by this.
const EVENTS_DIVISOR: u64 = 8;
/// The front ends' compacted topics get the budget divided by this, in addition to it.
const COMPACTED_DIVISOR: u64 = 4;
const COMPACTED_SEGMENT_BYTES_MIN: u64 = 4 << 10;
/// While the disk is short of space, compacted partitions of this size are cleaned at this interval.
const FORCED_CLEANING_BYTES_MIN: u64 = 1 << 20;
const FORCED_CLEANING_INTERVAL: Duration = Duration::from_secs(5);
/// Segments and their temporary copies. All other files of a partition count as its indexes.
const SEGMENT_SUFFIXES: [&str; 4] = [".msg", ".packed", ".cleaned", ".repair"];

/// For partitions that this broker leads: the leader epoch, and the end of the segments to delete.
type OverBudget = BTreeMap<TopicIdPartition, (LeaderEpoch, Offset)>;

/// Whether a budget limits the local bytes of a topic with `settings`.
pub(super) fn applies_to(settings: &TopicSettings) -> bool {
    settings.is_in_budget
        || settings
            .tiering
            .is_some_and(|it| it.uploads && it.local_retention_bytes.is_none())
}

/// Plans how the local replicas stay within the budget.
pub(super) struct BudgetPlanner {
    ctx: Arc<BrokerContext>,
    key_index: Arc<KeyIndex>,
    replicas: BTreeMap<TopicIdPartition, ReplicaState>,
    reporter: BudgetReporter,
    /// The budget in bytes, and whether publishers wait, as of the last round.
    budget: Option<u64>,
    is_throttled: bool,
    force_cleaning_at: Duration,
}

#[derive(Default)]
struct ReplicaState {
    /// The ends of the first and the last sealed segment when `index_bytes` was measured.
    measured_at: [Option<Offset>; 2],
    index_bytes: u64,
    /// Since when the inspection has been behind the deletions.
    uninspected_since: Option<Duration>,
}

impl BudgetPlanner {
    pub(super) fn new(ctx: &Arc<BrokerContext>, key_index: &Arc<KeyIndex>) -> Self {
        Self {
            ctx: Arc::clone(ctx),
            key_index: Arc::clone(key_index),
            replicas: BTreeMap::new(),
            reporter: BudgetReporter::default(),
            budget: None,
            is_throttled: false,
            force_cleaning_at: Duration::ZERO,
        }
    }

    /// The bounds of the time until the next round. In the lower one, 1 GB/s fills a sixteenth of the
    /// smallest budget of any replica.
    pub(super) fn pause(&self) -> Range<Duration> {
        let state = self.ctx.budget.state.lock();
        let budgets = state
            .reports
            .values()
            .map(|(it, _)| it.budget_bytes)
            .chain(self.budget);
        let longest = if self.is_throttled {
            THROTTLED_PAUSE
        } else {
            PAUSE_MAX
        };
        Duration::from_nanos(budgets.min().unwrap_or(0) / 16).clamp(PAUSE_MIN, longest)..longest
    }

    pub(super) fn round(&mut self) -> OverBudget {
        let ctx = Arc::clone(&self.ctx);
        let catalog = ctx.catalog();
        let own_budget = RetentionBudget::bytes(&ctx.runtime, &ctx.settings());
        let topics = catalog.topics().filter(|it| it.settings.is_in_budget);
        let keys = topics
            .flat_map(|it| it.online_partitions())
            .map(|it| it.key());
        let (state, me) = (ctx.metadata.state(), ctx.metadata.broker());
        self.budget = own_budget.map(|own| RetentionBudget::among_replicas(&state, me, own, keys));
        drop(state);
        // A leader without a limit still applies the budgets of its followers.
        let has_reports = !ctx.budget.state.lock().reports.is_empty();
        let topics = catalog
            .topics()
            .filter(|it| !it.settings.is_in_budget && applies_to(&it.settings));
        let tiered: Vec<_> = topics.flat_map(|it| it.online_partitions()).collect();
        let Some(budget) = self
            .budget
            .or((has_reports || !tiered.is_empty()).then_some(u64::MAX))
        else {
            let keys = std::mem::take(&mut self.replicas).into_keys();
            keys.filter_map(|it| catalog.with_key(it))
                .for_each(|it| it.set_retention_pressure(Pressure::Low));
            self.is_throttled = false;
            self.set_exceeds_volume(false);
            *ctx.budget.state.lock() = BudgetState::default();
            return OverBudget::new();
        };
        let topics = catalog.topics().filter(|it| it.settings.is_in_budget);
        let (events, mut trimmed): (Vec<_>, Vec<_>) = topics
            .flat_map(|it| it.online_partitions())
            .partition(|it| ctx.frontends.is_event_topic(&it.name().topic));
        let topics = ctx
            .frontends
            .compacted_topics()
            .filter_map(|name| catalog.named(name));
        let compacted: Vec<_> = topics.flat_map(|it| it.online_partitions()).collect();

        let (mut plans, is_freeing, used_bytes) = self.plan_trimmed(budget, &trimmed);
        let left = budget
            .saturating_sub(used_bytes)
            .max(budget / EVENTS_DIVISOR);
        let (event_plans, _, event_bytes) = self.plan_trimmed(left, &events);
        plans.extend(event_plans.into_iter().map(|it| ReplicaBudget {
            budget_bytes: budget,
            ..it
        }));
        trimmed.extend(events);
        ctx.budget.state.lock().used_bytes = used_bytes + event_bytes;
        let is_too_large = |volume| used_bytes + event_bytes > volume / VOLUME_SHARE_DIVISOR;
        let exceeds_volume =
            self.budget > own_budget && volume_bytes(&ctx.runtime).is_some_and(is_too_large);
        self.set_exceeds_volume(exceeds_volume);
        plans
            .iter_mut()
            .for_each(|it| it.exceeds_volume = exceeds_volume);
        // The other tiered topics have a budget of their own, so that they displace no MQTT messages.
        if !tiered.is_empty()
            && let Some(budget) = RetentionBudget::default_bytes(&ctx.runtime)
        {
            plans.extend(self.plan_trimmed(budget, &tiered).0);
            trimmed.extend(tiered);
        }
        self.force_cleaning(&compacted);
        let (rolls, is_cleaning) = self.plan_compacted(budget, &compacted);
        // A full disk rejects the publishes instead.
        let is_short = || ctx.disk_space.is_short() && !ctx.disk_space.is_low();
        let is_throttled = (is_freeing || is_cleaning) && is_short();
        plans
            .iter_mut()
            .for_each(|it| it.is_throttled = is_throttled);

        self.is_throttled = is_throttled;
        self.replicas
            .retain(|key, _| catalog.with_key(*key).is_some());
        let trimmed_count = trimmed.len();
        let all = trimmed
            .into_iter()
            .zip(plans)
            .chain(compacted.into_iter().zip(rolls));
        self.apply(all, trimmed_count)
    }

    fn set_exceeds_volume(&self, exceeds: bool) {
        let ctx = &self.ctx;
        if !ctx.budget.exceeds_volume.swap(exceeds, Ordering::Relaxed) && exceeds {
            warn!(
                ctx.runtime,
                "MQTT's topics take half of this volume, because the other brokers have a larger \
                 retention budget. Giving up their leaderships, leaving their ISRs and no longer \
                 fetching them. Check that the right volume is mounted, enlarge it, or lower \
                 mqtt.retention.bytes on all brokers"
            );
        }
    }

    /// Rolls the leaders among `plans` and reports the followers. Only the first `trimmed_count` lose
    /// segments.
    fn apply<'a>(
        &mut self,
        plans: impl Iterator<Item = (&'a Arc<Partition>, ReplicaBudget)>,
        trimmed_count: usize,
    ) -> OverBudget {
        let ctx = Arc::clone(&self.ctx);
        let now = ctx.runtime.mono();
        let mut over_budget = OverBudget::new();
        let mut followed = Vec::new();
        let mut throttled = BTreeSet::new();
        let mut warn_before = BTreeMap::new();
        for (at, (partition, own)) in plans.enumerate() {
            partition.subscribe(&ctx.budget.changed);
            let Some(plan) = self.with_reports(partition, own) else {
                followed.extend((own.budget_bytes < u64::MAX || own.exceeds_volume).then_some(own));
                continue;
            };
            if ctx.disk_space.allows_idle_rolls() {
                partition.roll_at_size(plan.segment_bytes);
            }
            if at >= trimmed_count {
                continue;
            }
            let key = plan.partition;
            throttled.extend(plan.is_throttled.then_some(key));
            if ctx.frontends.retention_limit(key) < plan.warn_before {
                ctx.budget.limit_awaited.notify(key);
            }
            // On a tiered topic the budget limits only the local bytes, so no message is lost.
            let mut end = plan.delete_before;
            if ctx.tier_settings(key).is_none() {
                warn_before.insert(key, plan.warn_before);
                end = self.inspected_end(&plan);
            }
            if end > Offset::ZERO {
                over_budget.insert(key, (plan.leader_epoch, end));
            }
        }
        self.reporter.send(&ctx, followed);

        let state = &mut *ctx.budget.state.lock();
        state
            .reports
            .retain(|_, (_, at)| now < *at + REPORT_LIFETIME);
        state
            .inspected
            .retain(|key, _| warn_before.contains_key(key));
        for (key, offset) in &warn_before {
            if *offset > state.inspected.get(key).copied().unwrap_or_default() {
                ctx.budget.inspection_due.notify(*key);
            }
        }
        (state.throttled, state.warn_before) = (throttled, warn_before);
        self.is_throttled |= !state.throttled.is_empty();
        over_budget
    }

    /// Plans the replicas in the budget. Also returns whether space is about to be freed, and their size.
    fn plan_trimmed(
        &mut self,
        budget: u64,
        replicas: &[&Arc<Partition>],
    ) -> (Vec<ReplicaBudget>, bool, u64) {
        let (mut is_freeing, mut plans, mut logs) = (false, Vec::new(), Vec::new());
        for partition in replicas {
            is_freeing |= partition.free_deleted_segments();
            let (epoch, mut usage) = measure(partition, self.counted_plain(partition));
            usage.index_bytes = self.index_bytes(partition, &usage);
            plans.push(roll_plan(
                partition,
                epoch,
                budget,
                usage.segment_bytes(budget, replicas.len()),
            ));
            logs.push(usage);
        }

        let (now, next) = (deletions(budget, &logs), deletions(budget / 4 * 3, &logs));
        for (at, plan) in plans.iter_mut().enumerate() {
            (plan.delete_before, plan.warn_before) = (now[at], next[at].max(now[at]));
            is_freeing |= now[at] > Offset::ZERO;
        }
        let used_bytes: u64 = logs.iter().map(|it| it.bytes() + it.uncounted_bytes).sum();
        let pressure = match used_bytes {
            used if used > budget.saturating_add(budget / 8) => Pressure::Critical,
            used if used > budget / 2 => Pressure::High,
            _ => Pressure::Low,
        };
        replicas
            .iter()
            .for_each(|it| it.set_retention_pressure(pressure));
        (plans, is_freeing, used_bytes)
    }

    fn counted_plain(&self, partition: &Partition) -> CountedPlain {
        if self.ctx.disk_space.is_low() && !partition.can_pack() {
            CountedPlain::All
        } else if partition.is_in_sync() {
            CountedPlain::Active
        } else {
            CountedPlain::None
        }
    }

    /// Plans the rolls of the compacted replicas, and wakes the log cleaner at half of their
    /// allowance. Also returns whether those that wait for the cleaner exceed all of it.
    fn plan_compacted(
        &self,
        budget: u64,
        replicas: &[&Arc<Partition>],
    ) -> (Vec<ReplicaBudget>, bool) {
        let (allowance, mut due_bytes, mut plans) = (budget / COMPACTED_DIVISOR, 0, Vec::new());
        let has_cleaner = self.ctx.settings().cleaner.is_enabled;
        for partition in replicas {
            let (epoch, usage) = measure(partition, CountedPlain::All);
            // Live records may exceed any allowance, and must not be split into countless segments.
            let segment_bytes = usage
                .segment_bytes(allowance.max(usage.sealed_bytes()), replicas.len())
                .max(COMPACTED_SEGMENT_BYTES_MIN);
            plans.push(roll_plan(partition, epoch, budget, segment_bytes));
            if has_cleaner && partition.cleaning_priority(Offset::MAX).is_some() {
                due_bytes += usage.bytes();
                if due_bytes > allowance / 2 {
                    self.ctx.budget.cleaning_due.notify(partition.key());
                }
            }
        }
        (plans, due_bytes > allowance)
    }

    /// The tombstones of large records neither fill a segment nor raise the dirty ratio, and on a full
    /// disk no other records follow that would.
    fn force_cleaning(&mut self, replicas: &[&Arc<Partition>]) {
        let (ctx, now) = (&self.ctx, self.ctx.runtime.mono());
        if now < self.force_cleaning_at || !ctx.disk_space.allows_idle_rolls() {
            return;
        }
        self.force_cleaning_at = now + FORCED_CLEANING_INTERVAL;
        let is_short = || ctx.disk_space.is_short();
        for partition in replicas.iter().filter(|it| {
            measure(it, CountedPlain::All).1.bytes() >= FORCED_CLEANING_BYTES_MIN && is_short()
        }) {
            partition.roll_at_size(0);
            partition.request_cleaning();
            ctx.budget.cleaning_due.notify(partition.key());
        }
    }

    /// The size of the snapshots and the key index. Lists the directory if the sealed segments have changed.
    fn index_bytes(&mut self, partition: &Partition, usage: &LogUsage) -> u64 {
        let known = self.replicas.entry(partition.key()).or_default();
        let ends = [usage.sealed.first(), usage.sealed.last()].map(|it| it.map(|(end, _)| *end));
        if known.measured_at != ends
            && let Ok(files) = self.ctx.runtime.disk().list(&partition.name().to_string())
        {
            let is_index = |name: &str| !SEGMENT_SUFFIXES.iter().any(|it| name.ends_with(it));
            let bytes: u64 = files
                .iter()
                .filter(|it| is_index(&it.name))
                .map(|it| it.len)
                .sum();
            // Deleted segments keep their files, and so their snapshots, until the next sync job.
            let file_count = files
                .iter()
                .filter(|it| it.name.ends_with(SEGMENT_SUFFIXES[0]))
                .count();
            let live_count = usage.sealed.len() + 1;
            known.index_bytes = bytes / file_count.max(live_count) as u64 * live_count as u64;
            self.key_index.remove_stale(partition);
            known.measured_at = ends;
        }
        known.index_bytes + self.key_index.stored_len(partition.key())
    }

    /// The strictest of `plan` and the followers' reports; `None` unless this broker is the leader.
    fn with_reports(
        &self,
        partition: &Partition,
        mut plan: ReplicaBudget,
    ) -> Option<ReplicaBudget> {
        let isr: Vec<BrokerId> = partition.with_leader_state(|it| it.maximal_isr().collect())?;
        let (state, key) = (self.ctx.budget.state.lock(), plan.partition);
        let reports = state
            .reports
            .range((key, BrokerId(0))..=(key, BrokerId(u32::MAX)));
        for ((_, follower), (report, _)) in reports {
            if report.leader_epoch == plan.leader_epoch {
                plan.delete_before = plan.delete_before.max(report.delete_before);
                plan.warn_before = plan.warn_before.max(report.warn_before);
                plan.segment_bytes = plan.segment_bytes.min(report.segment_bytes);
                plan.is_throttled |= report.is_throttled && isr.contains(follower);
            }
        }
        Some(plan)
    }

    /// How much of `plan` is deleted now. The front end gets a few seconds to look for unread messages.
    fn inspected_end(&mut self, plan: &ReplicaBudget) -> Offset {
        let ctx = &self.ctx;
        let key = plan.partition;
        let now = ctx.runtime.mono();
        let since = &mut self.replicas.entry(key).or_default().uninspected_since;
        let inspected = ctx
            .budget
            .state
            .lock()
            .inspected
            .get(&key)
            .copied()
            .unwrap_or_default();
        if plan.delete_before <= inspected {
            *since = None;
        } else if now < *since.get_or_insert(now) + INSPECTION_TIMEOUT
            && !plan.is_throttled
            && !ctx.disk_space.is_low()
        {
            return inspected;
        }
        plan.delete_before
    }
}

/// Which of the segments that await packing count. The others make their writers wait instead.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CountedPlain {
    All,
    /// The active one, which is plain on all replicas in the ISR.
    Active,
    None,
}

/// The leader epoch of `partition`, and the sizes of its segments above the log start offset.
fn measure(partition: &Partition, counted: CountedPlain) -> (LeaderEpoch, LogUsage) {
    let (epoch, committed) = (partition.epoch(), partition.offsets().high_watermark);
    let mut usage = LogUsage::default();
    partition.with_log(|log| {
        for segment in log.segments().filter(|it| it.end > log.start()) {
            let mut bytes = segment.packed_bytes.unwrap_or(segment.bytes);
            let counts_plain =
                counted == CountedPlain::All || counted == CountedPlain::Active && !segment.sealed;
            if segment.awaits_packing && !counts_plain {
                usage.uncounted_bytes += std::mem::take(&mut bytes);
            }
            if segment.sealed && segment.end <= committed {
                usage.sealed.push((segment.end, bytes));
            } else {
                usage.tail_bytes += bytes;
            }
        }
    });
    (epoch, usage)
}

/// A plan that deletes nothing.
fn roll_plan(
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    budget_bytes: u64,
    segment_bytes: u64,
) -> ReplicaBudget {
    ReplicaBudget {
        partition: partition.key(),
        leader_epoch,
        delete_before: Offset::ZERO,
        warn_before: Offset::ZERO,
        segment_bytes,
        budget_bytes,
        is_throttled: false,
        exceeds_volume: false,
    }
}
