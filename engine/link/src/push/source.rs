//! Which records of one local partition are acknowledged, in memory, or still to be read.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_types::{EarlierPlacement, Offset, ProducerBatches, PushProgress, plant};

use super::chunk::{Chunk, SourceId};
use super::placement::Placement;
use super::target::{RemoteTopic, Target};

/// How long a broker of the other cluster is assumed to need until it knows of added partitions.
const METADATA_LAG_MAX: Duration = Duration::from_secs(5);

/// One local partition that this broker pushes.
///
/// ```text
///          position                cursor                     read_end
///  ...done... | acknowledged or in memory | dropped, or acknowledged | never read
/// ```
/// The cursor moves back when records are dropped from memory. The next read then omits those that
/// `ranges` shows to be in memory or acknowledged. A remote partition is a slot of `placement`.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) id: SourceId,
    /// The link's name for its topic in the other cluster.
    pub(super) own_topic: RemoteTopic,
    /// As of the last [`Source::advance`]: every record below it is acknowledged or counted.
    pub(super) position: Offset,
    /// Where the next read starts.
    pub(super) cursor: Offset,
    pub(super) read_end: Offset,
    /// By remote partition. One without an entry has nothing above `position`.
    ranges: BTreeMap<u32, SentRange>,
    /// By remote partition: the batches of an earlier leader, until their records are read. No other
    /// record is read before them.
    pub(super) inherited: BTreeMap<u32, ProducerBatches>,
    /// What `ranges`, `inherited` and `stop` refer to. It changes only while no record is in memory.
    pub(super) placement: Placement,
    /// What was acknowledged above `position` in earlier placements.
    earlier: Vec<Acknowledged>,
    /// Since when the metadata has shown fewer remote partitions than `placement` has.
    fewer_partitions_since: Option<Duration>,
    pub(super) stop: Option<Stop>,
    /// The cause for which rejected records are skipped at once, and the offset at which that ends.
    pub(super) skipped_cause: Option<(String, Offset)>,
    pub(super) missed_count: u64,
    pub(super) skipped_count: u64,
    /// The bytes of its chunks, and those reserved for its read.
    pub(super) held_len: usize,
    pub(super) reading: Reading,
    pub(super) awaits: Option<Awaited>,
    /// Whether it is in the queue of partitions to be read.
    pub(super) is_ready: bool,
    /// Whether it reads and sends nothing, so that its stored progress stays complete.
    pub(super) is_paused: bool,
}

/// The records for one remote partition: those below `acknowledged` are acknowledged, and those from
/// there to `end` are in memory.
#[derive(Clone, Copy, Debug, Default)]
struct SentRange {
    acknowledged: Offset,
    end: Offset,
    held_count: usize,
}

/// By remote partition of `placement`: the offset below which all its records were acknowledged.
#[derive(Clone, Debug)]
pub(super) struct Acknowledged {
    pub(super) placement: Placement,
    pub(super) ends: BTreeMap<u32, Offset>,
}

/// The lowest record that the other cluster rejects.
#[derive(Clone, Debug)]
pub(super) struct Stop {
    pub(super) offset: Offset,
    pub(super) remote_partition: u32,
    /// The other cluster's error.
    pub(super) reason: String,
    pub(super) retry_at: Duration,
}

impl Stop {
    /// `reason` without the sizes, offsets, timestamps and final quoted name that differ between records.
    pub(super) fn cause(&self) -> String {
        let before_name = self.reason.split('"').next().unwrap_or_default();
        before_name.replace(|it: char| it.is_ascii_digit(), "")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    Idle,
    Started,
    /// The state has changed since the read began, so its result is discarded.
    Outdated,
}

/// What the next record needs in the other cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Awaited {
    Topic,
    Partition(u32),
}

/// What to read, and how to partition it.
#[derive(Clone, Debug)]
pub(super) struct ReadPlan {
    pub(super) source: SourceId,
    pub(super) from: Offset,
    pub(super) end: Offset,
    pub(super) bytes_max: usize,
    /// Without slots while the remote topic is unknown. The read then ends before the first record to be
    /// sent.
    pub(super) placement: Placement,
    /// The records that these cover are omitted.
    pub(super) earlier: Vec<Acknowledged>,
    /// By remote partition: the records below this offset are omitted.
    pub(super) taken: BTreeMap<u32, Offset>,
    /// By remote partition: the end of its inherited batches. If there are any, the read returns only
    /// their records, and all of them.
    pub(super) inherited: BTreeMap<u32, Offset>,
    /// The records below it were read before.
    pub(super) read_end: Offset,
}

impl ReadPlan {
    /// The remote partition of the record at `offset`, if the read returns it. `buffer` is scratch space.
    pub(super) fn place(
        &self,
        offset: Offset,
        key: Option<&[u8]>,
        buffer: &mut Vec<u8>,
    ) -> Option<u32> {
        let mut slot_in =
            |placement: &Placement| placement.slot_of(key, self.source.partition, buffer);
        let is_below =
            |ends: &BTreeMap<u32, Offset>, slot| ends.get(&slot).is_some_and(|end| offset < *end);
        let was_sent = self
            .earlier
            .iter()
            .any(|it| is_below(&it.ends, slot_in(&it.placement)));
        plant!("link-forgets-earlier-placement" => let was_sent = false);
        let slot = slot_in(&self.placement);
        let is_wanted = self.inherited.is_empty() || is_below(&self.inherited, slot);
        (is_wanted && !was_sent && !is_below(&self.taken, slot)).then_some(slot)
    }
}

/// Why a record was not skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SkipError {
    NotStopped,
    /// The record is being retried. Try again once that has ended.
    InFlight,
}

impl Source {
    pub(super) fn new(id: SourceId, own_topic: RemoteTopic, progress: &PushProgress) -> Self {
        let position = progress.position;
        let load = |count, rules: &Option<_>| {
            Placement::load(count, rules.as_ref()).expect("only valid rules are stored")
        };
        let earlier = progress.earlier.iter().map(|stored| Acknowledged {
            placement: load(stored.remote_partition_count, &stored.rules),
            ends: stored.acknowledged.clone(),
        });
        let ranges = progress.acknowledged.iter().map(|(partition, end)| {
            let range = SentRange {
                acknowledged: *end,
                end: *end,
                held_count: 0,
            };
            (*partition, range)
        });
        Self {
            id,
            own_topic,
            position,
            cursor: position,
            read_end: progress_end(progress),
            ranges: ranges.collect(),
            inherited: progress.unacknowledged.clone(),
            placement: load(progress.remote_partition_count, &progress.rules),
            earlier: earlier.collect(),
            fewer_partitions_since: None,
            stop: None,
            skipped_cause: None,
            missed_count: progress.missed_count,
            skipped_count: progress.skipped_count,
            held_len: 0,
            reading: Reading::Idle,
            awaits: None,
            is_ready: false,
            is_paused: false,
        }
    }

    /// Updates `position`. Takes time in proportion to the remote partitions.
    pub(super) fn advance(&mut self) {
        let held = self.ranges.values().filter(|range| range.held_count > 0);
        let position = held.fold(self.cursor, |lowest, range| lowest.min(range.acknowledged));
        assert!(
            position >= self.position,
            "the position moves back from {} to {position}",
            self.position
        );
        self.position = position;
        self.ranges.retain(|_, range| range.end > position);
        self.earlier
            .retain(|it| it.ends.values().any(|end| *end > position));
        self.stop.take_if(|stop| stop.offset < position);
        self.check();
    }

    /// Continues at the log start offset `start` if unread records were deleted, and returns whether it
    /// did. It first waits for the records in memory, so that the count is stored with its position.
    pub(super) fn pass_deleted(&mut self, start: Offset) -> bool {
        self.advance();
        if self.cursor >= start || self.position < self.cursor {
            return false;
        }
        self.missed_count += start.since(self.cursor);
        self.move_cursor(start);
        self.advance();
        true
    }

    /// Whether `target` must be looked up again before the next read, because it lacks partitions to
    /// which an earlier leader has sent records. If it still lacks them later, it was created again.
    pub(super) fn needs_newer_metadata(&mut self, target: &Target, now: Duration) -> bool {
        let has_sent = !self.ranges.is_empty() || !self.inherited.is_empty();
        if !has_sent || !self.has_lost_partitions(target.partition_count()) {
            self.fewer_partitions_since = None;
            return false;
        }
        target.updated_at < *self.fewer_partitions_since.get_or_insert(now) + METADATA_LAG_MAX
    }

    /// Whether its one remote topic had more than `partition_count` partitions.
    fn has_lost_partitions(&self, partition_count: u32) -> bool {
        self.placement.routing_epoch().is_none()
            && (1..self.placement.slot_count).contains(&partition_count)
    }

    /// Changes to the placement `wanted` if it can. A key may move to another remote partition only after its
    /// earlier records are acknowledged. Returns whether it has changed.
    pub(super) fn follow(&mut self, wanted: &Placement) -> bool {
        self.advance();
        self.inherited
            .retain(|_, stored| batches_end(stored) > self.cursor);
        if wanted.slot_count == 0 || *wanted == self.placement {
            return false;
        }
        if wanted.routing_epoch().is_none() && self.has_lost_partitions(wanted.slot_count) {
            // The topic was created again, so what the earlier one has acknowledged is gone anyway.
            assert_eq!(self.position, self.cursor, "chunks outlive their topic");
            self.ranges.clear();
            self.inherited.clear();
            self.stop = None;
        }
        let is_held = self.ranges.values().any(|range| range.held_count > 0);
        let is_unfinished = !self.ranges.is_empty() || self.stop.is_some();
        if is_held || !self.inherited.is_empty() || is_unfinished && self.may_finish_before(wanted)
        {
            return false;
        }
        let ranges = std::mem::take(&mut self.ranges).into_iter();
        let finished = Acknowledged {
            placement: std::mem::replace(&mut self.placement, wanted.clone()),
            ends: ranges
                .map(|(slot, range)| (slot, range.acknowledged))
                .collect(),
        };
        self.earlier
            .extend(Some(finished).filter(|it| !it.ends.is_empty()));
        (self.stop, self.awaits) = (None, None);
        true
    }

    /// Whether the records that were read can still be sent as they were placed. The other cluster accepts
    /// its own rules only in their routing epoch.
    fn may_finish_before(&self, wanted: &Placement) -> bool {
        self.placement
            .routing_epoch()
            .or(wanted.routing_epoch())
            .is_none()
    }

    /// Plans a read below `end`, after [`Source::follow`] with the same `wanted`.
    pub(super) fn plan_read(
        &self,
        mut end: Offset,
        bytes_max: usize,
        wanted: &Placement,
        now: Duration,
    ) -> Option<ReadPlan> {
        let is_known = wanted.slot_count > 0;
        let inherited = self.inherited.iter().filter(|_| is_known);
        let inherited =
            BTreeMap::from_iter(inherited.map(|(index, stored)| (*index, batches_end(stored))));
        if let Some(last) = inherited.values().max() {
            end = *last;
        } else if is_known && *wanted != self.placement {
            end = end.min(self.may_finish_before(wanted).then_some(self.read_end)?);
        }
        if let Some(stop) = &self.stop {
            end = end.min(stop.offset.plus(u64::from(now >= stop.retry_at)));
        }
        let taken = self.ranges.iter().map(|(index, range)| (*index, range.end));
        (self.cursor < end).then(|| ReadPlan {
            source: self.id,
            from: self.cursor,
            end,
            bytes_max,
            placement: if is_known { &self.placement } else { wanted }.clone(),
            earlier: self.earlier.clone(),
            taken: taken.collect(),
            inherited,
            read_end: self.read_end,
        })
    }

    /// Sets where the next read starts, and discards the read in progress.
    pub(super) fn move_cursor(&mut self, to: Offset) {
        self.cursor = to;
        self.read_end = self.read_end.max(to);
        if self.reading == Reading::Started {
            self.reading = Reading::Outdated;
        }
    }

    /// Records that `chunk` is queued for `remote_partition`.
    pub(super) fn hold(&mut self, remote_partition: u32, chunk: &Chunk) {
        let range = self.ranges.entry(remote_partition).or_default();
        assert!(range.end <= chunk.first, "{} is sent twice", chunk.first);
        if range.held_count == 0 {
            range.acknowledged = chunk.first;
        }
        range.end = chunk.end;
        range.held_count += chunk.record_count;
    }

    /// Records the acknowledgement of the oldest chunk for `remote_partition`.
    pub(super) fn acknowledge(&mut self, remote_partition: u32, chunk: &Chunk) {
        self.release(remote_partition, chunk, |range| {
            assert!(
                range.acknowledged <= chunk.first,
                "acknowledged out of order"
            );
            range.acknowledged = chunk.end;
        });
        self.stop
            .take_if(|stop| stop.remote_partition == remote_partition && stop.offset < chunk.end);
    }

    /// Records that `chunk` was dropped from memory, as are all later ones for `remote_partition`.
    pub(super) fn rewind(&mut self, remote_partition: u32, chunk: &Chunk) {
        self.release(remote_partition, chunk, |range| {
            range.end = range.end.min(chunk.first);
        });
        self.move_cursor(self.cursor.min(chunk.first));
    }

    /// Stops at a rejected record, unless it has stopped at an earlier one.
    pub(super) fn stop_at(&mut self, new: Stop) {
        if self
            .stop
            .as_ref()
            .is_none_or(|old| new.offset <= old.offset)
        {
            self.stop = Some(new);
        }
    }

    /// The offset of the record at which it has stopped, if the operator has skipped its cause.
    pub(super) fn skippable_stop(&self) -> Option<Offset> {
        let (stop, (cause, end)) = self.stop.as_ref().zip(self.skipped_cause.as_ref())?;
        (stop.offset < *end && stop.cause() == *cause).then_some(stop.offset)
    }

    /// Treats the rejected record at `offset` as acknowledged.
    pub(super) fn skip(&mut self, offset: Offset) -> Result<(), SkipError> {
        let stop = self.stop.as_ref().filter(|stop| stop.offset == offset);
        let remote_partition = stop.ok_or(SkipError::NotStopped)?.remote_partition;
        let range = self.ranges.entry(remote_partition).or_default();
        if range.held_count > 0 {
            return Err(SkipError::InFlight);
        }
        // A record is only rejected after all earlier ones for its remote partition were acknowledged.
        range.acknowledged = offset.plus(1);
        range.end = offset.plus(1);
        self.stop = None;
        self.skipped_count += 1;
        self.move_cursor(self.cursor.plus(u64::from(self.cursor == offset)));
        Ok(())
    }

    /// The remote partitions for which it waits.
    pub(super) fn remote_partitions(&self) -> impl Iterator<Item = u32> {
        let awaited = match self.awaits {
            Some(Awaited::Partition(index)) => Some(index),
            _ => None,
        };
        let held = self.ranges.iter().filter(|(_, range)| range.held_count > 0);
        awaited.into_iter().chain(held.map(|(index, _)| *index))
    }

    /// What to store, without `last_epoch`. While records flow, what is acknowledged above the position
    /// is large and soon outdated, so it is left out. `unacknowledged` has the batches in memory.
    pub(super) fn progress(
        &mut self,
        mut unacknowledged: BTreeMap<u32, ProducerBatches>,
    ) -> PushProgress {
        self.advance();
        let position = self.position;
        plant!("link-position-before-ack" => let position = self.cursor);
        unacknowledged.extend(self.inherited.clone());
        plant!("link-forgets-batches" => unacknowledged.clear());
        let is_interrupted = self.is_paused
            || self.cursor < self.read_end
            || self.stop.is_some()
            || !unacknowledged.is_empty();
        let acknowledged = self
            .ranges
            .iter()
            .map(|(index, range)| (*index, range.acknowledged))
            .filter(|(_, end)| *end > position && is_interrupted);
        let acknowledged = BTreeMap::from_iter(acknowledged);
        // The rules are large, and mean nothing without these.
        let has_slots = !acknowledged.is_empty() || !unacknowledged.is_empty();
        let earlier = self.earlier.iter().map(|it| EarlierPlacement {
            rules: it.placement.stored_rules(),
            remote_partition_count: it.placement.slot_count,
            acknowledged: it.ends.clone(),
        });
        PushProgress {
            position,
            last_epoch: None,
            acknowledged,
            unacknowledged,
            remote_partition_count: self.placement.slot_count,
            rules: self.placement.stored_rules().filter(|_| has_slots),
            earlier: earlier.collect(),
            missed_count: self.missed_count,
            skipped_count: self.skipped_count,
        }
    }

    fn release(&mut self, remote_partition: u32, chunk: &Chunk, change: impl Fn(&mut SentRange)) {
        let range = self.ranges.get_mut(&remote_partition);
        let range = range.expect("a chunk in memory has a range");
        change(range);
        range.held_count -= chunk.record_count;
        if range.held_count == 0 {
            range.acknowledged = range.end;
        }
    }

    fn check(&self) {
        assert!(self.cursor <= self.read_end, "{self:?}");
        for (index, range) in &self.ranges {
            assert!(*index < self.placement.slot_count, "{self:?}");
            assert!(range.end <= self.read_end, "{self:?}");
            assert_eq!(range.held_count > 0, range.acknowledged < range.end);
        }
    }
}

/// The offset after the last record that `progress` says anything about.
pub(super) fn progress_end(progress: &PushProgress) -> Offset {
    let earlier = progress
        .earlier
        .iter()
        .flat_map(|it| it.acknowledged.values());
    let ends = progress.acknowledged.values().chain(earlier).copied();
    ends.chain(progress.unacknowledged.values().map(batches_end))
        .fold(progress.position, Offset::max)
}

fn batches_end(stored: &ProducerBatches) -> Offset {
    stored
        .batches
        .last()
        .map_or(Offset::ZERO, |batch| batch.end)
}
