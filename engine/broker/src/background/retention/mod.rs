//! Retention: the one task that deletes segments, as [`plan::plan`] decides.
//!
//! ```text
//!  topic settings, at each check --+
//!  the budget, after appends ------+--> plan --> leader: advance the log start offset
//!  the tier, after uploads --------+        '--> uploader: expire chunks
//!  what the front ends need -------+
//!  what known readers wait for ----+
//! ```

mod age_limit;
mod budget;
mod downtime_log;
mod limit_totals;
mod link_backlog;
pub(crate) mod plan;
mod reporter;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::TopicSettings;
use highwater_metadata::settings::{Layers, TimestampType};
use highwater_partition::{Partition, Pressure};
use highwater_runtime::task::timeout;
use highwater_runtime::{LogLimiter, info, interval};
use highwater_types::{LeaderEpoch, Offset, TopicIdPartition};

use self::age_limit::{AgeLimit, TimestampSource};
use self::budget::BudgetEnforcer;
use self::downtime_log::DowntimeLog;
use self::limit_totals::{LimitTotals, local_bytes_max};
use self::link_backlog::BacklogEnforcer;
use self::plan::{Cause, Input, Plan, TierInput, plan};
use crate::base::context::BrokerContext;
use crate::base::known_readers::Awaited;
use crate::replicas::key_index::KeyIndex;

/// The retention task of one broker.
pub(crate) struct Retention {
    ctx: Arc<BrokerContext>,
    budget: BudgetEnforcer,
    backlog: BacklogEnforcer,
    checked_at: Duration,
    /// When the limits in bytes are next applied while space is short.
    size_check_at: Duration,
    totals: LimitTotals,
    /// `log.initial.task.delay.ms`, until the first check.
    first_interval: Option<Duration>,
    budget_log: LogLimiter,
    downtime_log: DowntimeLog,
    /// The partitions whose deletion waits for a front end. Each round checks all their limits.
    postponed: BTreeSet<TopicIdPartition>,
}

/// A snapshot of `partition`, without the limits that need a lookup by time or the other partitions.
pub(crate) fn snapshot(
    ctx: &BrokerContext,
    partition: &Partition,
    settings: &TopicSettings,
) -> Input {
    let key = partition.key();
    let tier = settings.tiering.and_then(|tiering| {
        let tier = ctx.metadata.state().tier(key).cloned().unwrap_or_default();
        (tiering.uploads || !tier.log.is_empty()).then(|| TierInput {
            start: tier.log.start,
            end: tier.log.end,
            oldest: (tier.log.oldest)
                .map(|oldest| (oldest, tier.log.size().saturating_sub(oldest.size))),
            local_bytes_max: tiering.local_retention_bytes,
            locally_expired_end: Offset::ZERO,
        })
    });
    let (start, segments) = partition.with_log(|log| (log.start(), log.segments().collect()));
    let among_replicas = settings_among_replicas(ctx, key);
    let settings = among_replicas.as_ref().unwrap_or(settings);
    let has_own_limits = !ctx.metadata.state().follows_source_retention(key.topic);
    Input {
        start,
        segments,
        bytes_max: settings.retention_bytes.filter(|_| has_own_limits),
        age_limit: age_limit(ctx, key, settings).filter(|_| has_own_limits),
        needed_from: ctx.frontends.retention_limit(key),
        awaited: Awaited::of(ctx, key, partition.epoch(), settings),
        tier,
        ..Input::default()
    }
}

/// If the operator has set `retention.ms` for `key`, returns whether a timestamp exceeds it.
pub(crate) fn exceeds_set_age(
    ctx: &BrokerContext,
    key: TopicIdPartition,
) -> Option<impl Fn(i64) -> bool + use<>> {
    let (catalog, among_replicas) = (ctx.catalog(), settings_among_replicas(ctx, key));
    let settings = among_replicas
        .as_ref()
        .unwrap_or(&catalog.with_id(key.topic)?.settings);
    let limit = age_limit(ctx, key, settings).filter(|_| !settings.has_default_retention_ms)?;
    Some(move |timestamp| limit.is_chunk_expired(timestamp))
}

/// Asks the front end for the count that `plan` waits for, if any.
pub(crate) fn await_count(
    ctx: &BrokerContext,
    key: TopicIdPartition,
    epoch: LeaderEpoch,
    plan: &Plan,
) {
    if plan.count_before > Offset::ZERO {
        let now = ctx.runtime.mono();
        ctx.pending_deletions
            .await_inspection(key, epoch, plan.count_before, now);
        ctx.budget.inspection_due.notify(key);
    }
}

fn age_limit(
    ctx: &BrokerContext,
    key: TopicIdPartition,
    settings: &TopicSettings,
) -> Option<AgeLimit> {
    settings.retention_ms.map(|retention_ms| AgeLimit {
        retention_ms,
        segment_ms: settings.segment_ms,
        // In this order: the history has every step that the clock has taken.
        now_ms: ctx.peer_clocks.deletion_time_ms(),
        own_ms: ctx.runtime.wall_ms(),
        current: ctx.peer_clocks.current_uptime(),
        clocks: Arc::clone(ctx.metadata.state().clock_history()),
        uptime: Arc::clone(ctx.metadata.state().uptime()),
        source: timestamp_source(ctx, key, settings),
    })
}

/// Brokers stamp MQTT messages, dead letters and their own records.
fn timestamp_source(
    ctx: &BrokerContext,
    key: TopicIdPartition,
    settings: &TopicSettings,
) -> TimestampSource {
    let state = ctx.metadata.state();
    let is_stamped = state.topic_by_id(key.topic).is_some_and(|topic| {
        topic.internal
            || topic.accepts_dead_letters()
            || state.mapping().is_target(topic.id, &topic.name)
            || ctx.frontends.is_event_topic(&topic.name)
    });
    if is_stamped || settings.timestamp_type == TimestampType::LogAppendTime {
        TimestampSource::Brokers
    } else {
        TimestampSource::Producers
    }
}

/// The settings of a partition's topic by the majority of its replicas, if the brokers' defaults differ.
fn settings_among_replicas(ctx: &BrokerContext, key: TopicIdPartition) -> Option<TopicSettings> {
    let state = ctx.metadata.state();
    if state.majority_defaults().is_empty() {
        return None;
    }
    let majority = state.majority_defaults_of(&state.partition_by_id(key)?.replicas);
    let layers = Layers {
        majority: &majority,
        ..state.layers(ctx.metadata.broker(), ctx.metadata.statics())
    };
    Some(layers.topic_settings(state.topic_by_id(key.topic)?))
}

impl Retention {
    pub(crate) fn new(ctx: &Arc<BrokerContext>, key_index: &Arc<KeyIndex>) -> Self {
        Self {
            ctx: Arc::clone(ctx),
            budget: BudgetEnforcer::new(ctx, key_index),
            backlog: BacklogEnforcer::default(),
            checked_at: ctx.runtime.mono(),
            size_check_at: Duration::ZERO,
            totals: LimitTotals::default(),
            first_interval: ctx
                .settings()
                .initial_task_delay_ms
                .map(Duration::from_millis),
            budget_log: LogLimiter::default(),
            downtime_log: DowntimeLog::default(),
            postponed: BTreeSet::new(),
        }
    }

    /// Runs a round at each check and after appends to the budget's topics, until the broker stops.
    pub(crate) async fn run(mut self) {
        let ctx = Arc::clone(&self.ctx);
        let runtime = &ctx.runtime;
        while !ctx.is_stopping() {
            drop(ctx.budget.changed.take());
            self.totals.round(&ctx);
            self.backlog.round(&ctx);
            self.round();
            let pause = self.budget.pause();
            let longest = pause.end.min(self.time_to_check());
            runtime.sleep(pause.start.min(longest)).await;
            timeout(
                runtime,
                longest.saturating_sub(pause.start),
                ctx.budget.changed.notified(),
            )
            .await;
        }
    }

    /// Topic settings wait for their interval even if timestamps are old, so that a user who copies an
    /// old topic into this one can read the copy first.
    fn time_to_check(&self) -> Duration {
        let interval = Duration::from_millis(self.ctx.settings().retention_check_interval_ms);
        let interval = if self.ctx.disk_space.is_low() {
            interval.min(interval::SLOW_TICK)
        } else {
            self.first_interval.unwrap_or(interval)
        };
        interval
            .max(interval::TICK)
            .saturating_sub(self.ctx.runtime.mono() - self.checked_at)
    }

    fn round(&mut self) {
        let is_check = self.time_to_check().is_zero();
        if is_check {
            self.checked_at = self.ctx.runtime.mono();
            self.first_interval = None;
        }
        let (now, space) = (self.ctx.runtime.mono(), &self.ctx.disk_space);
        // A disk that is short of space waits for no interval, and not for `file.delete.delay.ms`.
        let is_urgent = (space.is_short() || space.packs_all()) && now >= self.size_check_at;
        if is_urgent {
            self.size_check_at = now + interval::TICK;
        }
        let checks_size = is_check || is_urgent;
        let over_budget = self.budget.round();
        let catalog = self.ctx.catalog();
        self.ctx.pending_deletions.retain(|key, epoch| {
            let replica = catalog.with_key(key);
            replica.is_some_and(|replica| replica.is_leader() && replica.epoch() == epoch)
        });
        let postponed = std::mem::take(&mut self.postponed);
        let postponed_topics = BTreeSet::from_iter(postponed.iter().map(|key| key.topic));
        let topics = catalog.topics().filter(|topic| {
            checks_size
                || topic.settings.is_in_budget
                || topic.settings.tiering.is_some()
                || postponed_topics.contains(&topic.id)
        });
        for topic in topics {
            let settings = &topic.settings;
            for partition in topic.online_partitions() {
                let over_budget = over_budget.get(&partition.key());
                let checks_all = is_check || postponed.contains(&partition.key());
                if partition.is_leader()
                    && (checks_all
                        || is_urgent && settings.retention_bytes.is_some()
                        || over_budget.is_some()
                        || settings.tiering.is_some())
                {
                    // A change of the leader in between cancels the deletion.
                    let (epoch, over_budget_end) = over_budget
                        .copied()
                        .unwrap_or((partition.epoch(), Offset::ZERO));
                    let mut input = Input {
                        over_budget_end,
                        ..snapshot(&self.ctx, partition, settings)
                    };
                    input.bytes_max = input.bytes_max.filter(|_| checks_all || is_urgent);
                    if let Some(limit) = input.age_limit.as_ref().filter(|_| checks_all) {
                        let is_expired = limit.for_segments(&input.segments);
                        input.expired_end = partition
                            .with_log(|log| log.local().end_of_expired_segments(is_expired));
                        if is_check {
                            (self.downtime_log).report(&self.ctx, partition, limit, &input);
                        }
                    }
                    self.age_tiered(partition, settings, &mut input);
                    let plan = plan(&input);
                    self.ask_frontends(partition.key(), epoch, &input, &plan);
                    // A backup that must end at its cut cannot use the later chunks of the tier.
                    let is_cut = input.tier.is_some() && partition.is_cleaning_suspended();
                    if is_urgent || !is_cut {
                        self.delete(partition, epoch, &plan);
                    }
                }
                if is_urgent || over_budget.is_some() || settings.tiering.is_some() {
                    partition.free_deleted_segments();
                }
                if is_urgent && settings.cleanup_policy.compact {
                    self.ctx.budget.cleaning_due.notify(partition.key());
                }
                if is_check {
                    partition.clean_up(self.ctx.runtime.wall_ms());
                }
                if !budget::applies_to(settings) {
                    let limit = local_bytes_max(settings);
                    let is_over =
                        limit.is_some_and(|limit| partition.with_log(|log| log.size()) > limit);
                    partition.set_retention_pressure(if is_over {
                        Pressure::High
                    } else {
                        Pressure::Low
                    });
                }
            }
        }
    }

    /// Looks up `local.retention.ms`. An active segment of that age is rolled, so that it is uploaded, but
    /// at most once in a check interval.
    fn age_tiered(&self, partition: &Arc<Partition>, settings: &TopicSettings, input: &mut Input) {
        let Some((tier, tiering)) = input.tier.as_mut().zip(settings.tiering) else {
            return;
        };
        let ctx = &self.ctx;
        let ago = |ms| ctx.runtime.wall_ms().saturating_sub_unsigned(ms);
        tier.locally_expired_end = end_older_than(partition, tiering.local_retention_ms.map(ago));
        let created_ms = input.segments[input.segments.len() - 1].created_ms;
        let roll_ms = tiering
            .local_retention_ms
            .into_iter()
            .chain(settings.retention_ms)
            .min();
        if roll_ms
            .is_some_and(|ms| created_ms < ago(ms.max(ctx.settings().retention_check_interval_ms)))
            && ctx.disk_space.allows_idle_rolls()
        {
            partition.roll_at_size(0);
        }
    }

    /// Tells the front ends what `plan` waits for.
    fn ask_frontends(
        &mut self,
        key: TopicIdPartition,
        epoch: LeaderEpoch,
        input: &Input,
        plan: &Plan,
    ) {
        let ctx = &self.ctx;
        if plan.awaits_frontend {
            ctx.budget.limit_awaited.notify(key);
        }
        let start = input
            .tier
            .as_ref()
            .map_or(input.start, |tier| tier.start.min(input.start));
        ctx.pending_deletions
            .await_copy(key, epoch, start..plan.copy_before);
        await_count(ctx, key, epoch, plan);
        if plan.copy_before.max(plan.count_before) > Offset::ZERO {
            self.postponed.insert(key);
        }
    }

    fn delete(&self, partition: &Arc<Partition>, epoch: LeaderEpoch, plan: &Plan) {
        let runtime = &self.ctx.runtime;
        let Some((end, cause)) = plan.delete_before else {
            return;
        };
        let Some(start) = partition.delete_segments_before(end, epoch) else {
            return;
        };
        let why = match cause {
            Cause::Tiered => return runtime.mark("tier.deleted-locally"),
            Cause::Time => "retention.ms",
            Cause::Size => "retention.bytes",
            Cause::Budget => {
                runtime.mark("budget.deleted");
                if !self.budget_log.allows(runtime.mono()) {
                    return;
                }
                "the retention budget (mqtt.retention.bytes)"
            }
        };
        let name = partition.name();
        info!(
            runtime, topic = %name.topic, partition = name.partition,
            "{name}: segments deleted because of {why}; the log starts at offset {start} now"
        );
    }
}

fn end_older_than(partition: &Partition, time_ms: Option<i64>) -> Offset {
    time_ms.map_or(Offset::ZERO, |time_ms| {
        partition.with_log(|log| {
            log.local()
                .end_of_expired_segments(|_, newest| newest < time_ms)
        })
    })
}
