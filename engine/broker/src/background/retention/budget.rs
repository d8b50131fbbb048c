//! Measures the replicas in the retention budget, and carries out the [`BudgetPlanner`]'s plan (ADR 48).
//!
//! ```text
//!  appends --> measure the local replicas --> plan --+--> leader: roll, and pass the offset to retention
//!                                                    '--> follower: report to the leader
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_metadata::TopicSettings;
use highwater_partition::{Partition, Pressure};
use highwater_protocol_peer::ReplicaBudget;
use highwater_runtime::warn;
use highwater_types::{BrokerId, Knob, LeaderEpoch, Offset, TopicIdPartition};

use super::plan::budget::{BudgetInput, BudgetPlan, BudgetPlanner, Leader, Replica};
use super::plan::usage::LogUsage;
use super::reporter::{BudgetReporter, REPORT_LIFETIME};
use crate::base::catalog::Catalog;
use crate::base::context::BrokerContext;
use crate::base::known_readers::{Awaited, is_budget_set};
use crate::base::limits::retention_budget::{BudgetState, RetentionBudget, volume_bytes};
use crate::replicas::jobs::cleaner::cleaning_hold;
use crate::replicas::key_index::KeyIndex;

/// The bounds of the time between two rounds.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// The upper bound while publishers wait.
const THROTTLED_PAUSE: Duration = Duration::from_millis(20);
/// The write rate for which the rounds are frequent enough, in bytes per second.
const WRITE_RATE_MAX: u64 = 1_000_000_000;
/// At that rate, a budget takes this many rounds to fill, which bounds how far it is exceeded.
const ROUNDS_PER_BUDGET: u32 = 16;
/// While the disk is short of space, compacted partitions of this size are cleaned at this interval.
const FORCED_CLEANING_BYTES_MIN: Knob<u64> = Knob::new("retention.forced.cleaning.bytes", 1 << 20);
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
            .is_some_and(|tiering| tiering.uploads && tiering.local_retention_bytes.is_none())
}

/// The time between two rounds that watch `room_bytes` of space fill.
pub(super) fn round_interval(room_bytes: u64) -> Duration {
    let fill_ns =
        u128::from(room_bytes) * Duration::from_secs(1).as_nanos() / u128::from(WRITE_RATE_MAX);
    let fill_time = Duration::from_nanos(fill_ns.try_into().unwrap_or(u64::MAX));
    (fill_time / ROUNDS_PER_BUDGET).clamp(PAUSE_MIN, PAUSE_MAX)
}

/// Keeps the local replicas within the budget.
pub(super) struct BudgetEnforcer {
    ctx: Arc<BrokerContext>,
    key_index: Arc<KeyIndex>,
    planner: BudgetPlanner,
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
}

impl BudgetEnforcer {
    pub(super) fn new(ctx: &Arc<BrokerContext>, key_index: &Arc<KeyIndex>) -> Self {
        Self {
            ctx: Arc::clone(ctx),
            key_index: Arc::clone(key_index),
            planner: BudgetPlanner::default(),
            replicas: BTreeMap::new(),
            reporter: BudgetReporter::default(),
            budget: None,
            is_throttled: false,
            force_cleaning_at: Duration::ZERO,
        }
    }

    /// The bounds of the time until the next round. The lower one follows from the smallest
    /// budget of any replica.
    pub(super) fn pause(&self) -> Range<Duration> {
        let state = self.ctx.budget.state.lock();
        let budgets = state
            .reports
            .values()
            .map(|(report, _)| report.budget_bytes)
            .chain(self.budget);
        let longest = if self.is_throttled {
            THROTTLED_PAUSE
        } else {
            PAUSE_MAX
        };
        round_interval(budgets.min().unwrap_or(0)).min(longest)..longest
    }

    pub(super) fn round(&mut self) -> OverBudget {
        let ctx = Arc::clone(&self.ctx);
        let catalog = ctx.catalog();
        let own_budget = RetentionBudget::bytes(&ctx.runtime, &ctx.settings());
        let topics = catalog.topics().filter(|topic| topic.settings.is_in_budget);
        let keys = topics
            .flat_map(|topic| topic.online_partitions())
            .map(|partition| partition.key());
        let (state, me) = (ctx.metadata.state(), ctx.metadata.broker());
        self.budget = own_budget.map(|own| RetentionBudget::among_replicas(&state, me, own, keys));
        drop(state);
        // A leader without a limit still applies the budgets of its followers.
        let has_reports = !ctx.budget.state.lock().reports.is_empty();
        let topics = catalog
            .topics()
            .filter(|topic| !topic.settings.is_in_budget && applies_to(&topic.settings));
        let tiered: Vec<_> = topics.flat_map(|topic| topic.online_partitions()).collect();
        let Some(budget) = self
            .budget
            .or((has_reports || !tiered.is_empty()).then_some(u64::MAX))
        else {
            let keys = std::mem::take(&mut self.replicas).into_keys();
            keys.filter_map(|key| catalog.with_key(key))
                .for_each(|partition| partition.set_retention_pressure(Pressure::Low));
            self.is_throttled = false;
            self.set_exceeds_volume(false);
            *ctx.budget.state.lock() = BudgetState::default();
            return OverBudget::new();
        };
        let topics = catalog.topics().filter(|topic| topic.settings.is_in_budget);
        let (events, messages): (Vec<_>, Vec<_>) = topics
            .flat_map(|topic| topic.online_partitions())
            .partition(|partition| ctx.frontends.is_event_topic(&partition.name().topic));
        let topics = ctx
            .frontends
            .compacted_topics()
            .filter_map(|name| catalog.named(name));
        let compacted: Vec<_> = topics.flat_map(|topic| topic.online_partitions()).collect();
        self.force_cleaning(&compacted);
        let tiered_budget = RetentionBudget::default_bytes(&ctx.runtime);
        let input = BudgetInput {
            now: ctx.runtime.mono(),
            budget,
            outvoted_volume: volume_bytes(&ctx.runtime).filter(|_| self.budget > own_budget),
            is_short: ctx.disk_space.is_short(),
            is_full: ctx.disk_space.is_low(),
            messages: messages
                .iter()
                .map(|partition| self.trimmed(partition))
                .collect(),
            events: events
                .iter()
                .map(|partition| self.trimmed(partition))
                .collect(),
            tiered: tiered
                .iter()
                .filter(|_| tiered_budget.is_some())
                .map(|partition| self.trimmed(partition))
                .collect(),
            tiered_budget: tiered_budget.unwrap_or(u64::MAX),
            compacted: compacted
                .iter()
                .map(|partition| self.compacted(partition))
                .collect(),
        };
        let plan = self.planner.plan(&input);
        self.set_exceeds_volume(plan.exceeds_volume);
        self.replicas
            .retain(|key, _| catalog.with_key(*key).is_some());
        self.apply(&catalog, &input, &plan)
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

    /// Rolls the leaders, and reports the followers.
    fn apply(&mut self, catalog: &Catalog, input: &BudgetInput, plan: &BudgetPlan) -> OverBudget {
        let (ctx, now) = (Arc::clone(&self.ctx), input.now);
        let mut over_budget = OverBudget::new();
        let mut followed = Vec::new();
        let mut throttled = BTreeSet::new();
        let mut warn_before = BTreeMap::new();
        for (replica, plan) in input.replicas().zip(&plan.replicas) {
            let (key, limits) = (replica.key, plan.limits);
            let partition = catalog
                .with_key(key)
                .expect("it was measured in this catalog");
            partition.subscribe(&ctx.budget.changed);
            if let Some(pressure) = plan.pressure {
                partition.set_retention_pressure(pressure);
            }
            if plan.wakes_cleaner {
                ctx.budget.cleaning_due.notify(key);
            }
            if replica.leader.is_none() {
                followed.extend(
                    (limits.budget_bytes < u64::MAX || limits.exceeds_volume).then_some(limits),
                );
                continue;
            }
            if ctx.disk_space.allows_idle_rolls() {
                partition.roll_at_size(limits.segment_bytes);
            }
            if plan.pressure.is_none() {
                continue;
            }
            throttled.extend(limits.is_throttled.then_some(key));
            if ctx.frontends.retention_limit(key) < limits.warn_before {
                ctx.budget.limit_awaited.notify(key);
            }
            if self.loses_unread(key) {
                warn_before.insert(key, limits.warn_before);
            }
            if plan.delete_before > Offset::ZERO {
                over_budget.insert(key, (replica.epoch, plan.delete_before));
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
        state.used_bytes = plan.used_bytes;
        // A link can hold writers back for days.
        let is_brief = |key: &TopicIdPartition| !ctx.link_backlog.holds_back(*key);
        self.is_throttled = plan.is_throttled || state.throttled.iter().any(is_brief);
        over_budget
    }

    /// Describes a replica that loses its oldest segments, and removes the files of those that are deleted.
    fn trimmed(&mut self, partition: &Arc<Partition>) -> Replica {
        let is_freeing = partition.free_deleted_segments();
        let (epoch, mut usage) = measure(partition, self.counted_plain(partition));
        usage.index_bytes = self.index_bytes(partition, &usage);
        let (ctx, key) = (&self.ctx, partition.key());
        let awaited = self.awaited(partition);
        Replica {
            key,
            // A copy takes only a moment, so the plan does not wait for it.
            awaited_from: if awaited.is_budget_default {
                awaited.first_unsent
            } else {
                Offset::MAX
            },
            holds_writers_back: ctx.link_backlog.holds_back(key),
            epoch,
            usage,
            is_freeing,
            leader: self.leader(partition),
        }
    }

    fn compacted(&self, partition: &Partition) -> Replica {
        let (epoch, usage) = measure(partition, CountedPlain::All);
        let hold = cleaning_hold(&self.ctx, partition);
        let is_freeing =
            self.ctx.settings().cleaner.is_enabled && partition.cleaning_priority(hold).is_some();
        Replica {
            key: partition.key(),
            epoch,
            usage,
            is_freeing,
            awaited_from: Offset::MAX,
            holds_writers_back: false,
            leader: self.leader(partition),
        }
    }

    fn awaited(&self, partition: &Partition) -> Awaited {
        let (catalog, key) = (self.ctx.catalog(), partition.key());
        catalog
            .with_id(key.topic)
            .map_or_else(Awaited::default, |topic| {
                Awaited::of(&self.ctx, key, partition.epoch(), &topic.settings)
            })
    }

    /// Whether the budget can delete unread messages of `key`. On a tiered topic it limits only the local
    /// bytes, and by default the front end copies them.
    fn loses_unread(&self, key: TopicIdPartition) -> bool {
        let ctx = &self.ctx;
        ctx.tier_settings(key).is_none()
            && (is_budget_set(ctx) || !ctx.frontends.unread_records(key.topic).are_copied)
    }

    fn leader(&self, partition: &Partition) -> Option<Leader> {
        let isr: Vec<BrokerId> =
            partition.with_leader_state(|state| state.maximal_isr().collect())?;
        let key = partition.key();
        let loses_unread = self.loses_unread(key);
        let state = self.ctx.budget.state.lock();
        let reports = state
            .reports
            .range((key, BrokerId(0))..=(key, BrokerId(u32::MAX)));
        let reports = reports.map(|((_, follower), (report, _))| ReplicaBudget {
            is_throttled: report.is_throttled && isr.contains(follower),
            ..*report
        });
        let inspected = state.inspected.get(&key).copied().unwrap_or_default();
        Some(Leader {
            reports: reports.collect(),
            inspected: if loses_unread { inspected } else { Offset::MAX },
        })
    }

    fn counted_plain(&self, partition: &Partition) -> CountedPlain {
        if self.ctx.disk_space.is_low() && !partition.can_pack() {
            CountedPlain::All
        } else if partition.membership().is_in_sync {
            CountedPlain::Active
        } else {
            CountedPlain::None
        }
    }

    /// The tombstones of large records neither fill a segment nor raise the dirty ratio, and on a full
    /// disk no other records follow that would.
    fn force_cleaning(&mut self, replicas: &[&Arc<Partition>]) {
        let (ctx, now) = (&self.ctx, self.ctx.runtime.mono());
        if now < self.force_cleaning_at || !ctx.disk_space.allows_idle_rolls() {
            return;
        }
        self.force_cleaning_at = now + FORCED_CLEANING_INTERVAL;
        for partition in replicas.iter().filter(|replica| {
            ctx.disk_space.is_short()
                && measure(replica, CountedPlain::All).1.bytes() >= FORCED_CLEANING_BYTES_MIN.get()
        }) {
            ctx.budget.request_cleaning(partition);
        }
    }

    /// The size of the snapshots and the key index. Lists the directory if the sealed segments have changed.
    fn index_bytes(&mut self, partition: &Partition, usage: &LogUsage) -> u64 {
        let known = self.replicas.entry(partition.key()).or_default();
        let ends =
            [usage.sealed.first(), usage.sealed.last()].map(|segment| segment.map(|(end, _)| *end));
        if known.measured_at != ends
            && let Ok(files) = self.ctx.runtime.disk().list(&partition.name().to_string())
        {
            let is_index =
                |name: &str| !SEGMENT_SUFFIXES.iter().any(|suffix| name.ends_with(suffix));
            let bytes: u64 = files
                .iter()
                .filter(|file| is_index(&file.name))
                .map(|file| file.len)
                .sum();
            // Deleted segments keep their files, and so their snapshots, until the next sync job.
            let file_count = files
                .iter()
                .filter(|file| file.name.ends_with(SEGMENT_SUFFIXES[0]))
                .count();
            let live_count = usage.sealed.len() + 1;
            known.index_bytes = bytes / file_count.max(live_count) as u64 * live_count as u64;
            self.key_index.remove_stale(partition);
            known.measured_at = ends;
        }
        known.index_bytes + self.key_index.stored_len(partition.key())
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
        for segment in log.segments().filter(|segment| segment.end > log.start()) {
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
