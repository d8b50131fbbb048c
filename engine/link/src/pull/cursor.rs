//! Decides what one mirrored partition requests from the source, accepts and stores.

#[cfg(test)]
mod tests;

use std::ops::Range;
use std::time::Duration;

use highwater_protocol_kafka::batch::mirror::{MirrorError, Span};
use highwater_types::{EpochEnd, LeaderEpoch, Offset, PullProgress, PullStop, SourceEpoch, plant};
use uuid::Uuid;

use super::epochs;
use super::last_record::{Comparison, LastRecord};
use super::tombstones::Contact;

/// One response adds at most this many epochs, so that the history keeps those of the log's end.
const NEW_EPOCHS_MAX: usize = epochs::ENTRIES_MAX / 4;

/// Without leader epochs, a deposed leader cannot be told from a truncated log, except that it goes
/// away. This is three times the session timeout of a Kafka broker.
const OUT_OF_RANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// A leader that returns no batch at the last copied record for this long is taken to have none.
const OMISSION_TIMEOUT: Duration = Duration::from_secs(10);

/// The leader of a partition at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SourceLeader {
    pub(super) broker: i32,
    /// Fences every request; `None` if the source has no leader epochs.
    pub(super) epoch: Option<LeaderEpoch>,
    /// Nil if the source has no topic ids.
    pub(super) topic_id: Uuid,
}

/// A request to the source's leader, or a read that it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Query {
    /// OffsetForLeaderEpoch for this epoch.
    EpochEnd(LeaderEpoch),
    /// ListOffsets for the earliest offset.
    LogStart,
    /// Read the last record of the local log, once the log end is committed.
    LastRecord,
    /// Fetch this record, to compare it.
    Record(LastRecord),
    /// Fetch from this offset.
    Fetch(Offset),
}

/// The source's offsets in a successful Fetch response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SourceOffsets {
    pub(super) start: Option<Offset>,
    pub(super) last_stable: Offset,
    pub(super) high_watermark: Offset,
}

/// What the cursor must know about this cluster when it gets a response.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tracking {
    /// Whether the cluster level lets it store [`PullProgress::backlog_end`].
    pub(super) stores_backlog_end: bool,
    /// `None` unless the topic is compacted, and the level lets it store the time.
    pub(super) compaction: Option<Contact>,
}

/// What is to be appended after a Fetch response. Both ranges may be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Accepted {
    /// The offsets that the source has deleted.
    pub(super) deleted: Range<Offset>,
    /// The offsets after them, up to the end of a batch in the response.
    pub(super) fetched: Range<Offset>,
}

/// ```text
///  new leader, or error --> Validate --> Compare --> stopped
///                            ^    |         |
///        not below the start |    v         v
///                     FindStart <-- Fetch <-+
///                            |        ^
///                            +-> Resume
/// ```
/// After each validation, `Fetch` begins with a comparison of the last copied record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The leader may have lost what was copied.
    Validate,
    /// The leader's log is long enough, but lacks this epoch of the last copied offset. Either it has
    /// diverged, or compaction had removed the epoch's batches before that replica got them.
    Compare(LeaderEpoch),
    Fetch,
    /// The position is out of range.
    FindStart,
    /// The log starts here, above the position. ListOffsets names no topic id, so a Fetch confirms it.
    Resume(Offset),
}

/// The position of one mirrored partition, during one local leader epoch.
///
/// # Invariants
/// - `end <= fetched_end`; the offsets in between are accepted, and wait to be appended.
/// - Nothing is accepted from a leader that is not validated, or after a stop.
/// - The caller appends only what [`Cursor::may_append`] allows, so the stored progress covers the whole log.
#[derive(Debug)]
pub(super) struct Cursor {
    local_epoch: LeaderEpoch,
    /// The local log end offset, and the local leader epoch of the offset before it.
    end: EpochEnd,
    fetched_end: Offset,
    /// `None` before the first contact.
    progress: Option<PullProgress>,
    is_stored: bool,
    /// While the progress is not stored: the end of the offsets that the stored one covers.
    covered_end: Offset,
    leader: Option<SourceLeader>,
    phase: Phase,
    /// The request whose response is still wanted.
    pending: Option<Query>,
    /// From the last Fetch response; `None` until `leader` is validated and has sent one.
    source: Option<SourceOffsets>,
    /// Whether `leader` has confirmed the position by an epoch.
    has_epochs: bool,
    out_of_range_since: Option<Duration>,
    /// A local log end offset, and the last record below it.
    last_record: (Offset, Option<LastRecord>),
    /// Whether that record was compared with the source's since the last [`Cursor::revalidate`].
    is_compared: bool,
    omitted_since: Option<Duration>,
    /// [`PullProgress::complete_ms`], before it is rounded down to be stored.
    complete_ms: Option<i64>,
    /// Whether the partition has yet to reach the source's end for the first time.
    is_first_copy: bool,
    /// Whether a request has failed or a leader has changed since `complete_ms`.
    was_interrupted: bool,
}

impl Cursor {
    /// A cursor for the leader of `local_epoch`, whose log ends at `end`.
    pub(super) fn new(
        local_epoch: LeaderEpoch,
        end: EpochEnd,
        stored: Option<PullProgress>,
    ) -> Self {
        let mut cursor = Self {
            local_epoch,
            end,
            fetched_end: end.end_offset,
            complete_ms: stored.as_ref().and_then(|stored| stored.complete_ms),
            is_first_copy: (stored.as_ref())
                .is_none_or(|stored| end.end_offset < stored.backlog_end),
            progress: stored,
            is_stored: true,
            covered_end: end.end_offset,
            leader: None,
            phase: Phase::Validate,
            pending: None,
            source: None,
            has_epochs: false,
            out_of_range_since: None,
            last_record: (Offset::ZERO, None),
            is_compared: false,
            omitted_since: None,
            was_interrupted: true,
        };
        if cursor.progress.is_none() && cursor.end() > Offset::ZERO {
            cursor.stop(PullStop::HasOwnRecords);
        }
        cursor
    }

    /// The local log end offset.
    pub(super) fn end(&self) -> Offset {
        self.end.end_offset
    }

    /// The offset after those that were accepted.
    pub(super) fn fetched_end(&self) -> Offset {
        self.fetched_end
    }

    pub(super) fn leader(&self) -> Option<SourceLeader> {
        self.leader
    }

    /// The source's offsets, if its current leader has confirmed that the local log continues its own.
    pub(super) fn source(&self) -> Option<SourceOffsets> {
        self.source
    }

    pub(super) fn stopped(&self) -> Option<PullStop> {
        self.progress.as_ref()?.stop
    }

    /// The offset below which the records are older than the link.
    pub(super) fn backlog_end(&self) -> Offset {
        (self.progress.as_ref()).map_or(Offset::ZERO, |progress| progress.backlog_end)
    }

    pub(super) fn missed_count(&self) -> u64 {
        self.progress
            .as_ref()
            .map_or(0, |progress| progress.missed_count)
    }

    /// The progress, if it has changed since it was stored.
    pub(super) fn unstored(&self) -> Option<&PullProgress> {
        self.progress.as_ref().filter(|_| !self.is_stored)
    }

    pub(super) fn on_stored(&mut self, progress: &PullProgress) {
        self.is_stored = self.progress.as_ref() == Some(progress);
    }

    /// Whether the accepted offsets below `end` may be appended.
    pub(super) fn may_append(&self, end: Offset) -> bool {
        (self.is_stored || end <= self.covered_end) && self.stopped().is_none()
    }

    /// The offset below which the local log is to be deleted. The gap before the first copied record
    /// always is.
    pub(super) fn wanted_start(&self, follows_deletions: bool) -> Offset {
        let Some(progress) = self
            .progress
            .as_ref()
            .filter(|progress| self.is_stored && progress.stop.is_none())
        else {
            return Offset::ZERO;
        };
        let initial = (progress.missed_count == 0).then_some(progress.counted_end);
        let source = self.source.filter(|_| follows_deletions);
        initial
            .max(source.and_then(|source| source.start))
            .unwrap_or_default()
    }

    /// Whether metadata with the leader epoch `epoch` is older than what this partition has seen.
    pub(super) fn is_stale(&self, epoch: Option<LeaderEpoch>) -> bool {
        let stored = self
            .progress
            .as_ref()
            .and_then(|progress| progress.source_leader_epoch);
        let working = self.source.and(self.leader).and_then(|leader| leader.epoch);
        epoch.is_some() && epoch < stored.max(working)
    }

    /// Follows metadata that is not stale. Returns whether the leader has changed.
    pub(super) fn set_leader(&mut self, leader: Option<SourceLeader>) -> bool {
        let leader = leader.filter(|_| self.stopped().is_none());
        let epoch = leader.and_then(|leader| leader.epoch);
        assert!(!self.is_stale(epoch), "the leader epoch {epoch:?} is stale");
        let is_changed = std::mem::replace(&mut self.leader, leader) != leader;
        if is_changed {
            self.out_of_range_since = None;
            self.revalidate();
        }
        is_changed
    }

    /// Call it after any error and on a new connection: the leader may have restarted, and lost records.
    pub(super) fn revalidate(&mut self) {
        (self.phase, self.pending, self.source) = (Phase::Validate, None, None);
        (self.is_compared, self.omitted_since) = (false, None);
        self.was_interrupted = true;
    }

    /// The next request; `None` without a leader, and while a store or an append must come first.
    pub(super) fn next_query(&mut self) -> Option<Query> {
        let leader = self.leader?;
        // Only what is in the log can stop the partition, or count as missed.
        let must_drain = self.phase != Phase::Fetch && self.end() < self.fetched_end;
        self.pending = None;
        if !self.is_stored || must_drain {
            return None;
        }
        self.pending = Some(match self.phase {
            Phase::Validate => match self.validated_epoch().filter(|_| leader.epoch.is_some()) {
                Some(epoch) => Query::EpochEnd(epoch),
                None => {
                    (self.phase, self.has_epochs) = (Phase::Fetch, false);
                    self.compare_or_fetch()
                }
            },
            Phase::Compare(_) => Query::Fetch(Offset(self.end().0 - 1)),
            Phase::Fetch => self.compare_or_fetch(),
            Phase::FindStart => Query::LogStart,
            Phase::Resume(start) => Query::Fetch(start),
        });
        self.pending
    }

    fn compare_or_fetch(&mut self) -> Query {
        match self.last_record {
            _ if self.is_compared => {}
            (end, _) if end != self.end() => return Query::LastRecord,
            (_, Some(last)) => return Query::Record(last),
            (_, None) => self.is_compared = true,
        }
        Query::Fetch(self.fetched_end)
    }

    /// Handles the result of [`Query::LastRecord`] for a log that ended at `end`.
    pub(super) fn on_last_record(&mut self, end: Offset, last: Option<LastRecord>) {
        self.last_record = (end, last);
    }

    /// Handles the response to [`Query::Record`].
    pub(super) fn on_compared(&mut self, comparison: Comparison) {
        (self.pending, self.is_compared) = (None, true);
        if comparison == Comparison::Different {
            // One record does not show where the logs have diverged.
            self.stop_truncated(LeaderEpoch::MAX, Offset::ZERO);
        }
    }

    /// Handles a response to [`Query::Record`] whose last stable offset is not above the record. Returns
    /// false if the leader must be waited for, and validated again.
    pub(super) fn on_record_unstable(&mut self, source: SourceOffsets) -> bool {
        // Without epochs, only a fetch at the position shows that the source's log is shorter.
        let must_fetch = !self.has_epochs && source.high_watermark < self.end();
        if must_fetch {
            self.on_compared(Comparison::Absent);
        }
        must_fetch
    }

    /// Handles a response to [`Query::Record`] that has room for the record's batch, but no batch.
    pub(super) fn on_record_omitted(&mut self, now: Duration) {
        self.pending = None;
        if now >= *self.omitted_since.get_or_insert(now) + OMISSION_TIMEOUT {
            self.on_compared(Comparison::Absent);
        }
    }

    /// Records that no request is sent for this partition now.
    pub(super) fn cancel_query(&mut self) {
        self.pending = None;
    }

    /// The request to `broker` whose response is still wanted. Pass on no other response.
    pub(super) fn pending_at(&self, broker: i32) -> Option<Query> {
        self.leader
            .filter(|leader| leader.broker == broker)
            .and(self.pending)
    }

    /// Handles the response to [`Query::EpochEnd`]; `None` if the leader knows no such epoch.
    pub(super) fn on_epoch_end(&mut self, found: Option<EpochEnd>) {
        (self.phase, self.pending, self.has_epochs) = (Phase::Fetch, None, found.is_some());
        let Some(EpochEnd { epoch, end_offset }) = found else {
            return self.confirm_leader();
        };
        if end_offset < self.end() {
            self.stop_truncated(epoch, end_offset);
        } else if let Some(copied) = self.copied_epoch().filter(|copied| epoch < *copied) {
            self.phase = Phase::Compare(copied);
        } else if self.validated_epoch() != Some(epoch) {
            // The log ends with deleted offsets, and the leader that reported them has written nothing.
            self.confirm_leader();
        }
    }

    /// Handles OFFSET_OUT_OF_RANGE.
    pub(super) fn on_out_of_range(&mut self) {
        (self.pending, self.source) = (None, None);
        match self.phase {
            // The source has deleted the offset that was to be compared.
            Phase::Compare(_) => self.confirm_leader(),
            _ => self.phase = Phase::FindStart,
        }
    }

    /// Handles the response to [`Query::LogStart`]. Returns whether that explains why the position is
    /// out of range; if not, pause before the next request.
    pub(super) fn on_log_start(&mut self, start: Offset, now: Duration) -> bool {
        if start > self.end() {
            (self.phase, self.pending) = (Phase::Resume(start), None);
            return true;
        }
        self.revalidate();
        let since = *self.out_of_range_since.get_or_insert(now);
        if !self.has_epochs && start < self.end() && now >= since + OUT_OF_RANGE_TIMEOUT {
            self.stop_truncated(LeaderEpoch::MAX, start);
        }
        false
    }

    /// Handles a successful response to [`Query::Fetch`], which has the batches `spans`.
    ///
    /// # Errors
    /// The first batch cannot be mirrored. Fetch it again later.
    pub(super) fn on_fetched(
        &mut self,
        source: SourceOffsets,
        spans: impl Iterator<Item = Result<Span, MirrorError>>,
        tracking: Tracking,
    ) -> Result<Accepted, MirrorError> {
        let Some(Query::Fetch(from)) = self.pending.take() else {
            unreachable!("no fetch is pending");
        };
        // Kafka reads the last stable offset before the batches, which may therefore exceed it.
        let mut spans = spans
            .skip_while(|span| span.as_ref().is_ok_and(|span| span.offsets.end <= from))
            .take_while(|span| {
                !span
                    .as_ref()
                    .is_ok_and(|span| span.offsets.end > source.last_stable)
            })
            .peekable();
        let is_confirmed =
            source.start.is_none_or(|start| start == from) && from <= source.high_watermark;
        match self.phase {
            Phase::Compare(copied) => {
                if let Some(first) = spans.next().transpose()? {
                    self.phase = Phase::Fetch;
                    match first.leader_epoch.filter(|epoch| *epoch < copied) {
                        Some(epoch) => self.stop_truncated(epoch, from),
                        None => self.confirm_leader(),
                    }
                }
                return Ok(Accepted::default());
            }
            Phase::Resume(_) if !is_confirmed => {
                self.revalidate();
                return Ok(Accepted::default());
            }
            Phase::Fetch | Phase::Resume(_) => {}
            Phase::Validate | Phase::FindStart => unreachable!("these phases do not fetch"),
        }
        let start = source.start.map(|start| start.min(from));
        (self.phase, self.out_of_range_since) = (Phase::Fetch, None);
        self.source = Some(SourceOffsets { start, ..source });
        // The deleted offsets are accepted first, and the next fetch returns the error again.
        if from == self.fetched_end
            && let Some(Err(error)) = spans.peek()
        {
            return Err(error.clone());
        }
        Ok(self.accept(from, spans.map_while(Result::ok), source, tracking))
    }

    fn accept(
        &mut self,
        from: Offset,
        spans: impl Iterator<Item = Span>,
        source: SourceOffsets,
        tracking: Tracking,
    ) -> Accepted {
        let (deleted, mut end, mut new_epochs) = (self.fetched_end..from, from, 0);
        let mut has_gaps = false;
        let leader_epoch = self.leader.and_then(|leader| leader.epoch);
        let mut progress = self.progress.clone().unwrap_or_else(|| PullProgress {
            counted_end: from,
            backlog_end: if tracking.stores_backlog_end {
                source.high_watermark
            } else {
                Offset::ZERO
            },
            ..PullProgress::default()
        });
        if !deleted.is_empty() {
            progress.missed_count += from.since(deleted.start.max(progress.counted_end));
            progress.counted_end = progress.counted_end.max(from);
        }
        for span in spans {
            let entry = SourceEpoch {
                epoch: span
                    .leader_epoch
                    .filter(|epoch| Some(*epoch) <= leader_epoch),
                start: end,
                local_epoch: self.local_epoch,
            };
            if !epochs::contains(&progress, &entry) {
                if new_epochs == NEW_EPOCHS_MAX {
                    break;
                }
                epochs::push(&mut progress, entry);
                new_epochs += 1;
            }
            has_gaps |= span.has_gaps || span.offsets.start > end;
            end = span.offsets.end;
        }
        if let Some(contact) = tracking.compaction {
            let is_steady_copy = self.is_first_copy && !self.was_interrupted;
            // Deleted offsets take all earlier records with them.
            let is_late = from > progress.counted_end
                && (self.complete_ms).is_some_and(|ms| contact.is_late(ms, is_steady_copy));
            plant!("mirror-keeps-deleted-keys" => let is_late = false);
            if has_gaps && is_late {
                self.stop(PullStop::MissedTombstones);
                return Accepted::default();
            }
            // During the first copy only an outage counts, because a slow copy would otherwise never end.
            let is_current = end >= source.last_stable || self.is_first_copy && !is_late;
            if is_current || self.complete_ms.is_none() {
                (self.complete_ms, self.was_interrupted) = (Some(contact.now_ms), false);
                progress.complete_ms = Some(contact.time_to_store(progress.complete_ms));
            }
        }
        self.is_first_copy &= end < source.last_stable;
        if end > self.fetched_end {
            progress.source_leader_epoch = progress.source_leader_epoch.max(leader_epoch);
        }
        self.covered_end = self.fetched_end;
        self.is_stored &= self.progress.as_ref() == Some(&progress);
        (self.progress, self.fetched_end) = (Some(progress), end);
        self.check();
        Accepted {
            deleted,
            fetched: from..end,
        }
    }

    /// Handles an incremental Fetch response that omits the partition, because nothing has changed.
    pub(super) fn on_unchanged(&mut self, tracking: Tracking) {
        if let Some(source) = self.source
            && tracking.compaction.is_some()
            && self.is_stored
        {
            self.accept(self.fetched_end, std::iter::empty(), source, tracking);
        }
    }

    /// Records that the log now ends at `end`.
    pub(super) fn on_appended(&mut self, end: Offset) {
        assert!(
            self.may_append(end),
            "appended up to {end} without stored progress"
        );
        self.end = EpochEnd {
            epoch: self.local_epoch,
            end_offset: end,
        };
        self.check();
    }

    /// Forgets what was accepted but not appended, so that it is fetched again.
    pub(super) fn rewind(&mut self) {
        if self.end() < self.fetched_end {
            (self.fetched_end, self.pending) = (self.end(), None);
        }
    }

    /// Stops the partition for good. Only a truncation can turn out to have been a re-creation.
    pub(super) fn stop(&mut self, why: PullStop) {
        let progress = self.progress.get_or_insert_default();
        if matches!(
            (progress.stop, why),
            (None, _) | (Some(PullStop::Truncated { .. }), PullStop::Recreated)
        ) {
            (progress.stop, self.is_stored) = (Some(why), false);
        }
        self.set_leader(None);
        self.check();
    }

    /// Accepts a leader whose epochs alone prove nothing. The controller, which checks only those before
    /// a promotion, learns that from the stored leader epoch.
    fn confirm_leader(&mut self) {
        let epoch = self.leader.and_then(|leader| leader.epoch);
        if let Some(progress) = self
            .progress
            .as_mut()
            .filter(|progress| progress.source_leader_epoch < epoch)
        {
            (progress.source_leader_epoch, self.is_stored) = (epoch, false);
        }
        self.phase = Phase::Fetch;
    }

    /// The source has nothing after `epoch` below `offset`, and may differ from there on.
    fn stop_truncated(&mut self, epoch: LeaderEpoch, offset: Offset) {
        plant!("mirror-ignores-truncation" => return);
        let later = self
            .progress
            .as_ref()
            .and_then(|progress| epochs::start_after(progress, epoch));
        let offset = later.map_or(offset, |start| start.min(offset));
        self.stop(PullStop::Truncated { offset });
    }

    fn copied_epoch(&self) -> Option<LeaderEpoch> {
        epochs::copied_epoch(self.progress.as_ref()?, self.end(), self.end.epoch)
    }

    /// An epoch that ends at or after the local log in every source log that has not lost records.
    fn validated_epoch(&self) -> Option<LeaderEpoch> {
        let progress = self
            .progress
            .as_ref()
            .filter(|_| self.end() > Offset::ZERO)?;
        self.copied_epoch().or(progress.source_leader_epoch)
    }

    #[track_caller]
    fn check(&self) {
        assert!(
            self.was_interrupted || self.complete_ms.is_some(),
            "an uninterrupted copy has no start time"
        );
        let (end, fetched_end) = (self.end(), self.fetched_end);
        assert!(
            end <= fetched_end,
            "appended up to {end}, but fetched up to {fetched_end}"
        );
        assert!(
            self.progress.is_some() || fetched_end == Offset::ZERO,
            "no progress at {fetched_end}"
        );
        assert!(
            self.stopped().is_none() || self.leader.is_none(),
            "a stopped partition has a leader"
        );
    }
}
