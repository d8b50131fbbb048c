//! Decides when a push link must read the other cluster to learn whether a batch has arrived.
//!
//! A broker recognizes a resent batch only while it remembers its producer. Kafka forgets a producer by the
//! timestamps of its last batch, so with a backlog it may do that at once. It also validates a batch before
//! it looks for a duplicate, so a rejection says nothing about an earlier attempt.

use highwater_types::{Offset, ProducerIdAndEpoch};

use super::outcome::Failure;

/// A batch with a record of this age is looked up before it is resent. Kafka's default
/// `producer.id.expiration.ms` is a day, which leaves room for a lower setting and a wrong clock.
const OLD_RECORD_MS: i64 = 3_600_000;
/// After this many lookups in a row whose connection has failed, the batches are resent without a result.
const LOST_LOOKUPS_MAX: u8 = 3;

/// Asks which batches of one producer a remote partition has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Query {
    /// Unique in the link.
    pub(super) id: u64,
    pub(super) producer: ProducerIdAndEpoch,
    /// The sequence number of the first record.
    pub(super) sequence: i32,
    pub(super) record_count: usize,
    /// The lowest timestamp of the records.
    pub(super) timestamp: i64,
    /// None of the records is below this remote offset.
    pub(super) from: Offset,
    /// Whether the producer's previous batch may be behind `from`. What precedes that one was appended out
    /// of order, so only the end of the partition proves a result.
    pub(super) reads_to_end: bool,
}

impl Query {
    /// How many of the first records have arrived in order, if `count` had before the producer's batch
    /// with `sequence` and `len` records.
    pub(super) fn count_after(&self, count: usize, sequence: i32, len: usize) -> usize {
        let plus = |sequence: i32, count: usize| sequence.wrapping_add(count as i32) & i32::MAX;
        if plus(sequence, len) == self.sequence {
            0
        } else if sequence == plus(self.sequence, count) {
            count + len
        } else {
            count
        }
    }
}

/// The result of a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    /// So many of the first records are committed there, and the next one is not.
    Known(usize),
    /// The link may not read the partition, or would have to read too much.
    Unknown(String),
    /// The broker cannot respond now.
    Retry(Failure),
    /// The connection has failed, possibly because of the lookup.
    Lost(Failure),
}

impl Arrival {
    /// Why it is not [`Arrival::Known`].
    pub(super) fn why(&self) -> &str {
        match self {
            Self::Known(_) => "",
            Self::Unknown(why) => why,
            Self::Retry(failure) | Self::Lost(failure) => &failure.problem.message,
        }
    }
}

/// The lookup of one destination's batches that may have been appended.
///
/// ```text
///  Unchecked -- a retry is refused --> Wanted --> Running --> Checked -- no response --> Unchecked
///      '------- its records are old ----------------^
/// ```
#[derive(Debug, Default)]
pub(super) struct ArrivalCheck {
    state: State,
    lost_count: u8,
    /// The remote offset of the last acknowledged batch.
    pub(super) from: Offset,
    /// The producer of the batch at `from`, and the sequence number behind it.
    pub(super) next: Option<(ProducerIdAndEpoch, i32)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Unchecked,
    Wanted,
    Running(u64),
    Checked,
}

impl ArrivalCheck {
    /// Whether a lookup must precede the next attempt, if the lowest timestamp is `timestamp`.
    pub(super) fn is_due(&self, timestamp: i64, wall_ms: i64) -> bool {
        let is_old = wall_ms.saturating_sub(timestamp) >= OLD_RECORD_MS;
        self.state == State::Wanted || self.state == State::Unchecked && is_old
    }

    pub(super) fn is_running(&self) -> bool {
        matches!(self.state, State::Running(_))
    }

    /// Records that an attempt had no response, or that there are other batches.
    pub(super) fn reset(&mut self) {
        (self.state, self.lost_count) = (State::Unchecked, 0);
    }

    /// Records that a retry was refused. Returns whether a lookup comes before acting on that.
    pub(super) fn on_refused(&mut self) -> bool {
        let is_unchecked = self.state == State::Unchecked;
        if is_unchecked {
            self.state = State::Wanted;
        }
        is_unchecked
    }

    pub(super) fn begin(&mut self, id: u64) {
        assert!(!self.is_running(), "{:?} has not ended", self.state);
        self.state = State::Running(id);
    }

    /// Records that the running lookup, if any, will have no result.
    pub(super) fn cancel(&mut self) {
        if self.is_running() {
            self.state = State::Wanted;
        }
    }

    /// Records the result of the lookup `id`. Returns whether that was the running one.
    pub(super) fn end(&mut self, id: u64, arrival: &Arrival) -> bool {
        if self.state != State::Running(id) {
            return false;
        }
        self.lost_count += u8::from(matches!(arrival, Arrival::Lost(_)));
        self.state = match arrival {
            Arrival::Retry(_) => State::Wanted,
            Arrival::Lost(_) if self.lost_count < LOST_LOOKUPS_MAX => State::Wanted,
            _ => State::Checked,
        };
        true
    }

    pub(super) fn is_checked(&self) -> bool {
        self.state == State::Checked
    }
}
