//! The local partitions that a push link reads on this broker: their logs, progress and status.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::MetadataState;
use highwater_partition::Partition;
use highwater_protocol_admin::links::{LinkProblem, PartitionLinkStatus};
use highwater_runtime::warn;
use highwater_types::{LeaderEpoch, LinkProgress, Offset, PushProgress, TopicId, TopicIdPartition};

use super::sender::Sender;
use super::source::{Stop, progress_end};
use crate::context::{LedPartition, LinkContext};
use crate::lag::LagClock;

/// The partitions that are sources of the sender.
pub(super) struct Leaders {
    context: Arc<LinkContext>,
    partitions: BTreeMap<TopicIdPartition, Leader>,
    /// The names of their topics.
    pub(super) names: BTreeMap<TopicId, String>,
    /// Whether some progress should be stored without delay.
    pub(super) has_urgent_progress: bool,
}

/// A local replica that leads in `epoch`.
pub(super) struct Leader {
    pub(super) replica: Arc<Partition>,
    pub(super) epoch: LeaderEpoch,
    /// What the metadata is known to have.
    stored: Option<PushProgress>,
    lag: LagClock,
    /// Whether the lag lacks the time for which the records waited for earlier leaders.
    needs_initial_lag: bool,
    /// The offset at which reads fail, and since when.
    unreadable: Option<(Offset, Duration)>,
}

/// The progress of partitions, each with the epoch of its leader.
pub(super) type Progress = Vec<(TopicIdPartition, LeaderEpoch, LinkProgress)>;

impl Leader {
    /// Whether the replica still leads in `epoch`, even if it is offline.
    pub(super) fn is_leading(&self) -> bool {
        self.replica.is_leader() && self.replica.epoch() == self.epoch
    }

    /// Whether no read at `offset` has succeeded for longer than a repair or a retry should take.
    fn is_stuck_at(&self, offset: Offset, now: Duration) -> bool {
        (self.unreadable).is_some_and(|(at, since)| at == offset && now - since >= UNREADABLE_MAX)
    }

    /// Whether it also serves reads.
    pub(super) fn is_readable(&self) -> bool {
        let reader = self.replica.leader_reader(Some(self.epoch));
        reader.check_epoch().is_ok()
    }

    /// Whether the log has lost records that were read. Within one leader epoch, that happens only to a
    /// sole replica with `durability=replicated` whose disk has failed.
    pub(super) fn has_lost_tail(&self, sender: &Sender) -> bool {
        let read_end = sender
            .source(self.replica.key())
            .map(|source| source.read_end);
        read_end > Some(self.replica.offsets().end)
    }
}

impl Leaders {
    pub(super) fn new(context: &Arc<LinkContext>) -> Self {
        Self {
            context: Arc::clone(context),
            partitions: BTreeMap::new(),
            names: BTreeMap::new(),
            has_urgent_progress: false,
        }
    }

    pub(super) fn get(&self, key: TopicIdPartition) -> Option<&Leader> {
        self.partitions.get(&key)
    }

    /// Adds and removes sources as the leadership has changed. While the lease is expired they all
    /// stay, because this broker may turn out to be their leader still.
    pub(super) fn reconcile(&mut self, sender: &mut Sender, now: Duration) {
        let led = self.context.led_partitions().into_iter();
        let led = BTreeMap::from_iter(led.map(|led| (led.replica.key(), led)));
        let state = self.context.broker.metadata().state();
        let own_id = self.context.broker.metadata().broker();
        let link = state.links().get(self.context.id);
        let is_own = |key: &TopicIdPartition| {
            let topic = state.topic_by_id(key.topic).zip(link);
            let leader = state.partition_by_id(*key).and_then(|known| known.leader);
            topic.is_some_and(|(topic, link)| state.is_linked(link, topic))
                && leader == Some(own_id)
        };
        for (key, _) in self.partitions.extract_if(.., |key, _| !is_own(key)) {
            sender.remove_source(key, now);
        }
        for (key, led) in led.into_iter().filter(|(key, _)| is_own(key)) {
            match self.partitions.get(&key) {
                Some(old)
                    if old.epoch == led.epoch
                        && Arc::ptr_eq(&old.replica, &led.replica)
                        && !old.has_lost_tail(sender) => {}
                Some(_) => self.renew(led, &state, sender, now),
                None => self.add(led, sender, now),
            }
        }
        let partitions = &self.partitions;
        self.names.retain(|topic, _| {
            let first = partitions.range(TopicIdPartition::new(*topic, 0)..).next();
            first.is_some_and(|(key, _)| key.topic == *topic)
        });
    }

    /// The offset below which `key` may be read now. Counts the records that were deleted unread.
    pub(super) fn readable_end(&mut self, key: TopicIdPartition, sender: &mut Sender) -> Offset {
        let leader = &self.partitions[&key];
        let offsets = leader.replica.offsets();
        if !leader.is_readable() {
            return Offset::ZERO;
        }
        let source = sender.source_mut(key);
        if source.cursor < offsets.start {
            let start = self.context.broker.tiers().log_start(key, offsets.start);
            if source.pass_deleted(start) {
                self.context.runtime().mark("link.push-missed");
                self.has_urgent_progress = true;
            }
            if source.cursor < start {
                return Offset::ZERO;
            }
        }
        if source.cursor >= offsets.last_stable {
            return offsets.last_stable;
        }
        offsets.last_stable.min(self.routing_limit(key, sender))
    }

    /// Takes the `timestamp` of the first record to be sent for an estimate of the lag.
    pub(super) fn observe_timestamp(&mut self, key: TopicIdPartition, timestamp: i64) {
        let runtime = self.context.runtime();
        if let Some(leader) = self.partitions.get_mut(&key)
            && std::mem::take(&mut leader.needs_initial_lag)
            && timestamp > 0
        {
            let age_ms = u64::try_from(runtime.wall_ms().saturating_sub(timestamp));
            leader.lag = LagClock::new(runtime.mono(), Duration::from_millis(age_ms.unwrap_or(0)));
        }
    }

    /// The progress that the metadata does not have yet.
    pub(super) fn unstored(&mut self, sender: &mut Sender) -> Progress {
        self.has_urgent_progress = false;
        let tiers = self.context.broker.tiers();
        let changed = self.partitions.iter().filter_map(|(key, leader)| {
            let mut progress = sender.progress(*key);
            progress.last_epoch = leader.stored.as_ref().and_then(|old| old.last_epoch);
            if leader.stored.as_ref() == Some(&progress) {
                return None;
            }
            let last = progress_end(&progress).0.checked_sub(1);
            let epoch = last.and_then(|last| tiers.epoch_at(&leader.replica, Offset(last)));
            progress.last_epoch = Some(epoch.unwrap_or(leader.epoch));
            // Checked last, so that the epoch is not that of a later record at the same offset.
            let progress = LinkProgress::Push(progress);
            leader
                .is_leading()
                .then_some((*key, leader.epoch, progress))
        });
        changed.collect()
    }

    pub(super) fn on_stored(&mut self, stored: Progress) {
        for (key, epoch, progress) in stored {
            if let (Some(leader), LinkProgress::Push(progress)) =
                (self.partitions.get_mut(&key), progress)
                && leader.epoch == epoch
            {
                leader.stored = Some(progress);
            }
        }
    }

    /// Whether the metadata has all that was skipped in `key`.
    pub(super) fn has_stored_skips(&self, key: TopicIdPartition, skipped_count: u64) -> bool {
        let stored = self.get(key).and_then(|leader| leader.stored.as_ref());
        stored.is_some_and(|stored| stored.skipped_count >= skipped_count)
    }

    /// Returns the status of all partitions, and wakes those with a backlog: nothing else retries a
    /// failed read, a rejected record, or a partition that waits for another one.
    pub(super) fn tick(&mut self, sender: &mut Sender, now: Duration) -> Vec<PartitionLinkStatus> {
        let mut statuses = Vec::with_capacity(self.partitions.len());
        for key in Vec::from_iter(self.partitions.keys().copied()) {
            sender.source_mut(key).advance();
            let offsets = self.partitions[&key].replica.offsets();
            let readable_end = self.readable_end(key, sender);
            let source = sender.source(key).expect("a leader is a source");
            let leader = self.partitions.get_mut(&key).expect("it was listed");
            let start = self.context.broker.tiers().log_start(key, offsets.start);
            let end = offsets.high_watermark.max(source.position);
            leader.lag.observe(end, now);
            leader.lag.advance(source.position);
            leader.needs_initial_lag &= source.position < offsets.end;
            let topic = &self.names[&key.topic];
            let problem = match (&source.stop, sender.problem(key)) {
                (Some(stop), _) => Some(rejection(&self.context.name, topic, key.partition, stop)),
                (None, Some(problem)) => Some(problem.clone()),
                (None, None)
                    if leader.is_stuck_at(source.cursor, now) && start <= source.cursor =>
                {
                    Some(unreadable(topic, key.partition, source.cursor))
                }
                (None, None) => (offsets.start..offsets.last_stable)
                    .contains(&source.cursor)
                    .then_some(WAITS_FOR_ROUTING)
                    .filter(|_| readable_end <= source.cursor && leader.is_readable())
                    .map(LinkProblem::passing),
            };
            statuses.push(PartitionLinkStatus {
                topic: topic.clone(),
                partition: key.partition,
                position: source.position,
                lag_records: Some(end.since(source.position)),
                lag_ms: u64::try_from(leader.lag.lag(now).as_millis()).unwrap_or(u64::MAX),
                missed_count: source.missed_count + start.0.saturating_sub(source.cursor.0),
                skipped_count: source.skipped_count,
                problem,
            });
            if source.cursor < readable_end {
                sender.wake(key);
            }
        }
        statuses.sort_by(|status, other| status.topic.cmp(&other.topic));
        statuses
    }

    /// Records whether the read of `key` at `from` has failed although the replica serves reads.
    pub(super) fn observe_read(
        &mut self,
        key: TopicIdPartition,
        from: Offset,
        has_failed: bool,
        now: Duration,
    ) {
        if let Some(leader) = self.partitions.get_mut(&key) {
            let earlier = leader.unreadable.filter(|(offset, _)| *offset == from);
            leader.unreadable = has_failed.then(|| earlier.unwrap_or((from, now)));
        }
    }

    /// Keeps the order of MQTT topic names that have moved within a topic (ADR 21): the records after
    /// a boundary wait until those before it are acknowledged, in all partitions.
    ///
    /// A leader knows the routing epochs of its records, so call this after reading the watermarks.
    fn routing_limit(&self, key: TopicIdPartition, sender: &Sender) -> Offset {
        let state = self.context.broker.metadata().state();
        if !state
            .mapping()
            .is_target(key.topic, &self.names[&key.topic])
        {
            return Offset::MAX;
        }
        state.delivery_limit(key, |other| {
            let stored = || match &state.links().progress(self.context.id, other)?.progress {
                LinkProgress::Push(progress) => Some(progress.position),
                LinkProgress::Pull(_) => None,
            };
            let own = sender.source(other).map(|source| source.position);
            (other.topic == key.topic).then(|| own.or_else(stored).unwrap_or(Offset::ZERO))
        })
    }

    /// Continues in a new leader epoch without repeating records, unless another broker has pushed the
    /// partition in between, or the log has lost what was read.
    fn renew(
        &mut self,
        led: LedPartition,
        state: &MetadataState,
        sender: &mut Sender,
        now: Duration,
    ) {
        let key = led.replica.key();
        let old_epoch = self.partitions[&key].epoch;
        let Some(intact_end) = self.intact_end(&led, old_epoch) else {
            return;
        };
        let stored = state.links().progress(self.context.id, key);
        if stored.is_none_or(|stored| stored.leader_epoch <= old_epoch)
            && sender.source_mut(key).read_end <= intact_end
        {
            self.context.runtime().mark("link.push-epoch-renewed");
            led.replica.subscribe(&self.context.push.ready);
            let leader = self.partitions.get_mut(&key).expect("it was found");
            leader.replica = led.replica;
            leader.epoch = led.epoch;
        } else {
            self.partitions.remove(&key);
            sender.remove_source(key, now);
            self.add(led, sender, now);
        }
    }

    /// Starts to push a partition, unless its log cannot be read yet.
    fn add(&mut self, led: LedPartition, sender: &mut Sender, now: Duration) {
        let key = led.replica.key();
        let stored = match &led.progress {
            Some(LinkProgress::Push(progress)) => Some(progress.clone()),
            _ => None,
        };
        let last_epoch = stored.as_ref().and_then(|stored| stored.last_epoch);
        let Some(intact_end) = self.intact_end(&led, last_epoch.unwrap_or(led.epoch)) else {
            return;
        };
        let (broker, Some(link)) = (&self.context.broker, self.context.link()) else {
            return;
        };
        let mut progress = stored.clone().unwrap_or_else(|| PushProgress {
            position: broker.tiers().log_start(key, led.replica.offsets().start),
            ..PushProgress::default()
        });
        let name = led.replica.name();
        if stored.is_some() && intact_end < progress_end(&progress) {
            broker.runtime().mark("link.push-log-diverged");
            warn!(
                broker.runtime(),
                "link {}: {name} has lost records from offset {intact_end} on that were already \
                 pushed. Its new records at those offsets are pushed too",
                self.context.name
            );
            progress.unacknowledged.clear();
            progress.truncate_to(intact_end);
        }
        self.has_urgent_progress |= stored.as_ref() != Some(&progress);
        self.names.insert(key.topic, name.topic.to_string());
        led.replica.subscribe(&self.context.push.ready);
        sender.add_source(key, &link.definition.remote_name(&name.topic), &progress);
        let leader = Leader {
            replica: led.replica,
            epoch: led.epoch,
            stored,
            lag: LagClock::new(now, Duration::ZERO),
            needs_initial_lag: true,
            unreadable: None,
        };
        self.partitions.insert(key, leader);
    }

    /// The end of the records that `led` has from the epochs up to `epoch`. Any later offset may have
    /// been reused (KIP-320). `None` if the log cannot be read now.
    fn intact_end(&self, led: &LedPartition, epoch: LeaderEpoch) -> Option<Offset> {
        let log_end = led.replica.offsets().end;
        let tiers = self.context.broker.tiers();
        let found = tiers.epoch_end(&led.replica, epoch, Some(led.epoch)).ok()?;
        Some(found.map_or(log_end, |found| found.end_offset))
    }
}

const UNREADABLE_MAX: Duration = Duration::from_secs(15);

const WAITS_FOR_ROUTING: &str = "MQTT topic names have moved between partitions. Their later \
     messages wait until the other partitions have pushed the earlier ones";

fn unreadable(topic: &str, partition: u32, offset: Offset) -> LinkProblem {
    LinkProblem::lasting(format!(
        "this cluster cannot read offset {offset}; the broker's log has the cause. The link continues \
         once another replica or the object store has the records. If none has, give them up with \
         `highwater topic delete-records {topic} --partition {partition} --before OFFSET`"
    ))
}

fn rejection(link: &str, topic: &str, partition: u32, stop: &Stop) -> LinkProblem {
    let Stop { offset, reason, .. } = stop;
    LinkProblem {
        rejected_offset: Some(*offset),
        ..LinkProblem::lasting(format!(
            "the other cluster rejects the record at offset {offset}: {reason}. Change the \
             settings or ACLs there, or drop the record with `highwater link skip {link} {topic}-{partition}`. \
             With --all, that also drops the later ones with this error"
        ))
    }
}
