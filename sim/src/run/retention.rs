//! No early deletion: each advance of a leader's log start offset is justified by a DeleteRecords
//! request, by `retention.bytes` or by `retention.ms`. Source: KIP-107, KAFKA-5634.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_types::{CLOCK_TOLERANCE_MS, TopicIdPartition};

use super::Run;
use crate::cluster::replica::Replica;
use crate::exec;
use crate::exemption::Exemption;
use crate::history::losses::ANY_OFFSET;
use crate::history::{EPOCH_MS, Failure, MQTT_TOPIC, Outcome, SentRecord, TopicPartition};

/// What a record and a batch take in a segment at least, besides keys, values and headers.
const FRAME_BYTES: usize = 47;
const BATCH_FACTS_BYTES: usize = 37;

/// The offsets, drifts and steps of two clocks that brokers tolerate add up to less than this.
const SMALL_CLOCK_ERRORS: Duration = Duration::from_secs(4);

/// What may be deleted from each partition.
#[derive(Default)]
pub struct Retention(BTreeMap<TopicPartition, Deletable>);

#[derive(Default)]
struct Deletable {
    /// The highest log start offset that is justified so far.
    start_max: i64,
    /// The highest observed high watermark.
    committed_end: i64,
    /// The highest observed end of the tier, up to which replicas may have deleted their segments.
    tier_end: i64,
    /// The greatest observed size of each segment, by start offset. Truncations and compaction only
    /// shrink a log, so the sum is an upper bound of what retention saw.
    segment_bytes: BTreeMap<i64, u64>,
    /// For each batch: the index of its first record in the history, and by how many bytes it was
    /// smaller as the producer sent it.
    savings: Vec<(usize, u64)>,
    /// The number of DeleteRecords requests with offset -1 that are in flight.
    in_flight: u32,
    /// The number of such requests that got no response. Each may still delete once.
    unanswered: u32,
    /// The number of advances that an unclean election of a log without its head has caused.
    head_losses: u64,
}

/// Tracks the end of each tier of a topic whose tiering will be turned off. That clears the tier, and an
/// upload can commit just before, so the periodic checks could miss its last end. Call it before any
/// task is spawned.
pub(crate) fn track_tier_ends(run: &Rc<Run>) {
    let partitions = run.plan.partitions();
    let partitions: Vec<_> = (partitions.filter(|it| run.plan.disables_tiering(it.topic)))
        .map(|it| (it, it.topic_name()))
        .collect();
    if partitions.is_empty() {
        return;
    }
    let run = Rc::downgrade(run);
    exec::after_each_step(move || {
        let Some(run) = run.upgrade() else {
            return;
        };
        for (_, broker) in run.cluster.brokers() {
            let state = broker.metadata().state();
            for (partition, name) in &partitions {
                if let Some(topic) = state.topic(name)
                    && let Some(tier) =
                        state.tier(TopicIdPartition::new(topic.id, partition.partition as u32))
                {
                    let mut retention = run.retention.borrow_mut();
                    let deletable = retention.0.entry(*partition).or_default();
                    deletable.tier_end = deletable.tier_end.max(tier.log.end.wire());
                }
            }
        }
    });
}

impl Retention {
    /// Records that a producer sends `records`, from `index` in the history of `partition`, in `len` bytes.
    pub fn on_batch(
        &mut self,
        partition: TopicPartition,
        index: usize,
        records: &[SentRecord],
        len: usize,
    ) {
        let contents = records.iter().flat_map(|it| [&it.key, &it.value]).flatten();
        let plain = BATCH_FACTS_BYTES
            + FRAME_BYTES * records.len()
            + contents.map(|it| it.len()).sum::<usize>();
        self.0
            .entry(partition)
            .or_default()
            .savings
            .push((index, plain.saturating_sub(len) as u64));
    }

    /// Records a DeleteRecords request for `partition` up to offset `to`; -1 means the high watermark.
    pub fn on_request(&mut self, partition: TopicPartition, to: i64) {
        let deletable = self.0.entry(partition).or_default();
        deletable.start_max = deletable.start_max.max(to);
        deletable.in_flight += u32::from(to < 0);
    }

    /// Records the end of a request with offset -1. `late_count` is how often brokers may still
    /// execute it. Call [`Retention::check`] first.
    pub fn on_request_end(&mut self, partition: TopicPartition, late_count: u32) {
        let deletable = self.0.entry(partition).or_default();
        deletable.in_flight -= 1;
        deletable.unanswered += late_count;
    }

    /// The highest log start offset of `partition` that was justified at the last check.
    pub fn start_max(&self, partition: TopicPartition) -> i64 {
        self.0.get(&partition).map_or(0, |one| one.start_max)
    }

    /// Checks the log start offset of every replica that leads `partition`. Call it before each fault
    /// that stops a broker, too.
    ///
    /// # Errors
    /// A leader has deleted records that neither a request nor a retention limit covers.
    pub fn check(&mut self, run: &Run, partition: TopicPartition) -> Result<(), Failure> {
        let deletable = self.0.entry(partition).or_default();
        let retention_bytes = run.plan.topic(partition).retention_bytes;
        if run.plan.disables_tiering(partition.topic)
            && let Some(state) = run.cluster.latest_metadata()
            && let Some(topic) = state.topic(&partition.topic_name())
            && !topic.is_tiered()
        {
            deletable.start_max = deletable.start_max.max(deletable.tier_end);
        }
        // Followers adopt their leader's log start offset.
        let mut highest = (0, 0, 0);
        Replica::for_each(&run.cluster, partition, |replica| {
            let end = replica.offsets.high_watermark as i64;
            deletable.committed_end = deletable.committed_end.max(end);
            if retention_bytes.is_some() {
                replica.partition.with_log(|log| {
                    for segment in log.segments() {
                        let known = deletable.segment_bytes.entry(segment.start.wire());
                        let known = known.or_default();
                        *known = segment.bytes.max(*known);
                    }
                });
            }
            if replica.leader.is_some() {
                // The tier may expire records that are still on disk.
                let tier = run
                    .cluster
                    .latest_metadata()
                    .and_then(|it| Some(it.tier(replica.key)?.log.start.wire()));
                let start = run
                    .cluster
                    .log_start_of(replica.partition)
                    .max(tier.unwrap_or(0));
                highest = highest.max((start, replica.node.number(), replica.epoch.0));
            }
        });
        if deletable.in_flight > 0 {
            deletable.start_max = deletable.start_max.max(deletable.committed_end);
        }
        let (start, node, epoch) = highest;
        if start <= deletable.start_max {
            return Ok(());
        }
        if let Some(why) = deletable.objection(run, partition, start)
            && !deletable.excuses_lost_head(run, partition, node, epoch)
        {
            let is_late_request = deletable.unanswered > 0 && start <= deletable.committed_end;
            let exemption = Exemption::UnansweredDeleteRecords;
            if !run.exemptions.excuses(exemption, is_late_request) {
                return Err(Failure::safety(
                    "no early deletion: only what DeleteRecords or a retention limit covers is deleted",
                    format!("{partition} starts at offset {start} on broker {node}, but {why}"),
                ).about(partition.at(start - 1)));
            }
            deletable.unanswered -= 1;
        }
        deletable.start_max = start;
        Ok(())
    }
}

impl Deletable {
    /// Whether `node` leads in `epoch` during a cut, after its disk lost files, and has logged that.
    fn excuses_lost_head(
        &mut self,
        run: &Run,
        partition: TopicPartition,
        node: u8,
        epoch: u32,
    ) -> bool {
        let applies = self.head_losses < run.reported_head_losses(partition)
            && run.cluster.node(node).data_losses().disks > 0
            && run.excuses_cut_in_epoch(partition, ANY_OFFSET, epoch);
        self.head_losses += u64::from(applies);
        applies
    }

    /// `segment_bytes`, with the producers' bytes for the batches that are known to be in the log.
    fn produced_bytes(&self, run: &Run, partition: TopicPartition) -> BTreeMap<i64, u64> {
        let mut sizes = self.segment_bytes.clone();
        let history = run.history.borrow();
        // The retention budget counts bytes on disk.
        let is_in_budget = partition.topic == MQTT_TOPIC && run.plan.retention_budget().is_some();
        if is_in_budget || run.plan.topic(partition).compaction.is_some() {
            return sizes;
        }
        for (index, saved) in &self.savings {
            let sent = &history.sent[&partition][*index];
            if let Some(offset) = sent.offset.filter(|it| {
                sent.outcome != Outcome::Unknown
                    && sent.acks_all
                    && *it < self.committed_end
                    && history
                        .losses
                        .of_record(partition, sent.offset, sent.timestamp)
                        .is_none()
            }) && let Some((_, len)) = sizes.range_mut(..=offset).next_back()
            {
                *len = len.saturating_sub(*saved);
            }
        }
        sizes
    }

    /// Why the retention limits do not justify the log start offset `start`, if they do not.
    fn objection(&self, run: &Run, partition: TopicPartition, start: i64) -> Option<String> {
        let topic = run.plan.topic(partition);
        let sizes = self.produced_bytes(run, partition);
        let by_size = topic.retention_bytes.map_or(0, |limit| {
            let boundary = self.start_max_by_size(&sizes, limit);
            // A chunk may end within that segment.
            let is_split = run.plan.is_tiered(topic) && sizes.values().sum::<u64>() >= limit;
            let next = self
                .segment_bytes
                .range(boundary + 1..)
                .next()
                .map_or(self.committed_end, |it| *it.0);
            if is_split {
                boundary.max(next - 1)
            } else {
                boundary
            }
        });
        let from = self.start_max.max(by_size);
        if start <= from {
            return None;
        }
        let size = topic.retention_bytes.map(|limit| {
            let kept: u64 = sizes.range(start..).map(|(_, len)| len).sum();
            format!("only {kept} bytes remain with retention.bytes={limit}")
        });
        let Some(retention_ms) = topic.retention_ms else {
            return size.or(Some(format!("deletion was requested up to offset {from}")));
        };
        let now_ms = EPOCH_MS + exec::now().as_millis() as i64;
        let cluster = &run.cluster;
        let errors = |node: u8| cluster.wall_clock_errors_ms(node, Duration::ZERO);
        // The clock that is furthest ahead decides nothing, unless it is the only one.
        let mut ahead = Vec::from_iter((1..=run.plan.brokers).map(|node| errors(node).1));
        ahead.sort_unstable();
        let is_rebuilt = (run.plan.first_rebuild_at()).is_some_and(|at| at <= exec::now());
        let is_alone = is_rebuilt
            || cluster
                .latest_metadata()
                .is_some_and(|it| it.brokers().count() == 1);
        // A record that has expired by the true time is not young, even if most clocks are behind.
        let ahead_ms = ahead[ahead.len().saturating_sub(if is_alone { 1 } else { 2 })].max(0);
        // Any broker may have given an MQTT message its timestamp.
        let behind_ms = (1..=run.plan.brokers)
            .map(|node| -errors(node).0)
            .fold(0, i64::max);
        let is_young = |timestamp: i64| {
            let counted_ms = ahead_ms.min(counted_lead_ms_max(run, partition, timestamp));
            timestamp + retention_ms as i64 > now_ms + counted_ms
        };
        let size = size.map_or(String::new(), |size| format!(", and {size}"));
        let stamped = run
            .workloads
            .iter()
            .filter_map(|it| it.youngest_stamped(run, partition, from..start));
        let is_known =
            run.plan.knows_ages() && topic.compaction.is_none() && run.cuts(partition).is_empty();
        if let Some((age, offset)) = stamped.min().filter(|_| is_known)
            && age + SMALL_CLOCK_ERRORS < Duration::from_millis(retention_ms)
        {
            return Some(format!(
                "the message at offset {offset} was published {age:?} ago with retention.ms={retention_ms}{size}"
            ));
        }
        let Some((timestamp, offset)) = newest_record(run, partition, from..start) else {
            let is_any_old = !is_young(EPOCH_MS - behind_ms);
            let is_excused = (run.exemptions).excuses(Exemption::DeletedAgeUnknown, is_any_old);
            let why = format!("the run is younger than retention.ms={retention_ms}{size}");
            return (!is_excused).then_some(why);
        };
        is_young(timestamp).then(|| {
            let age = now_ms - timestamp;
            format!("offset {offset} is {age} ms old with retention.ms={retention_ms}{size}")
        })
    }

    /// The highest segment boundary from which on the log holds at least `limit` bytes.
    fn start_max_by_size(&self, sizes: &BTreeMap<i64, u64>, limit: u64) -> i64 {
        if limit == 0 {
            return self.committed_end;
        }
        let mut kept = 0;
        let mut newest_first = sizes.iter().rev();
        let found = newest_first.find(|(_, len)| {
            kept += **len;
            kept >= limit
        });
        found.map_or(0, |(start, _)| *start)
    }
}

/// How much older than it is a clock that is ahead may make a producer's record with `timestamp`.
///
/// The time that a step skips is downtime (ADR 52). But a record that arrives after the step counts as
/// made at the step, and the time before the cluster's first start counts in full.
fn counted_lead_ms_max(run: &Run, partition: TopicPartition, timestamp: i64) -> i64 {
    let small_ms = SMALL_CLOCK_ERRORS.as_millis() as i64;
    let first_step = run.plan.first_step_ahead(CLOCK_TOLERANCE_MS);
    let first_step_ms = first_step.map(|at| EPOCH_MS + at.as_millis() as i64);
    let has_begun = |step_ms: &i64| {
        let state = run.cluster.latest_metadata();
        let first = state.and_then(|state| state.uptime().periods().first().copied());
        first.is_some_and(|first| first.from_ms <= step_ms + small_ms)
    };
    // `youngest_stamped` judges the timestamps of brokers.
    first_step_ms
        .filter(|step_ms| partition.topic != MQTT_TOPIC && has_begun(step_ms))
        .map_or(i64::MAX, |step_ms| small_ms + (timestamp - step_ms).max(0))
}

/// The timestamp and offset of the newest record that is known to have been stored at `offsets`.
fn newest_record(
    run: &Run,
    partition: TopicPartition,
    offsets: std::ops::Range<i64>,
) -> Option<(i64, i64)> {
    // Compaction may have removed the newest records of a segment before it expired.
    if run.plan.topic(partition).compaction.is_some() {
        return None;
    }
    // A broker whose clock is ahead may have stamped an MQTT message, which still ages from its arrival
    // (ADR 52). `youngest_stamped` judges that age.
    let latest_ms = EPOCH_MS + (exec::now() + SMALL_CLOCK_ERRORS).as_millis() as i64;
    let tells_age = |timestamp: i64| partition.topic != MQTT_TOPIC || timestamp <= latest_ms;
    let history = run.history.borrow();
    let read = history.read.get(&partition).into_iter();
    read.flat_map(|read| read.range(offsets.clone()))
        .filter(|(offset, _)| history.loss_of_read(partition, **offset).is_none())
        .map(|(offset, record)| (*offset, record.timestamp))
        .chain(run.durable_records(partition))
        .filter(|(offset, timestamp)| offsets.contains(offset) && tells_age(*timestamp))
        .map(|(offset, timestamp)| (timestamp, offset))
        .max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_by_size_keeps_at_least_the_limit() {
        let deletable = Deletable {
            segment_bytes: BTreeMap::from([(0, 500), (10, 500), (20, 300)]),
            committed_end: 25,
            ..Deletable::default()
        };
        let starts = [0, 300, 301, 800, 801, 9_000]
            .map(|one| deletable.start_max_by_size(&deletable.segment_bytes, one));
        assert_eq!(starts, [25, 20, 10, 10, 0, 0]);
    }
}
