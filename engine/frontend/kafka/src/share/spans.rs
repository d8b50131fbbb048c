//! The state of every record of a share partition, as ranges of offsets.

use std::ops::Range;
use std::time::Duration;

use highwater_types::{DeliveryFailure, Offset};

/// Identifies the member that holds an acquisition lock, within one run of the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Owner(pub(super) u64);

/// The state of a record. `count` is its delivery count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordState {
    Available {
        count: u16,
    },
    Acquired {
        count: u16,
        owner: Owner,
        deadline: Duration,
    },
    /// Once the write with `sequence` is durable, it is available or has the `backoff_end`.
    Releasing {
        count: u16,
        sequence: u64,
        backoff_end: Option<Duration>,
    },
    /// Available from the time `until` on.
    Waiting {
        count: u16,
        until: Duration,
    },
    /// Waits for the write with `sequence`, if any, and then for the dead-letter topic.
    Archiving {
        failure: DeliveryFailure,
        sequence: Option<u64>,
    },
    /// Accepted, rejected or archived.
    Complete,
}

/// The state of a record that has not been delivered.
pub(super) const NEW: RecordState = RecordState::Available { count: 0 };

/// Consecutive offsets with one state.
pub(super) type Span = (Range<Offset>, RecordState);

/// Records below `start` are complete, and those after the last span are [`NEW`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Spans {
    start: Offset,
    /// Contiguous from `start`. Neighbors differ in their state, and the first is not complete.
    spans: Vec<Span>,
}

impl Spans {
    pub(super) fn new(start: Offset) -> Self {
        Self {
            start,
            spans: Vec::new(),
        }
    }

    /// The share-partition start offset.
    pub(super) fn start(&self) -> Offset {
        self.start
    }

    /// The offset after the last span.
    pub(super) fn end(&self) -> Offset {
        self.spans.last().map_or(self.start, |it| it.0.end)
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = Span> {
        self.spans.iter().cloned()
    }

    /// The states of those `offsets` that are not below the start offset. The offsets from
    /// [`Spans::end`] on are a span of their own.
    pub(super) fn within(&self, offsets: Range<Offset>) -> impl Iterator<Item = Span> {
        let first = self.spans.partition_point(|it| it.0.end <= offsets.start);
        let all = self.spans[first..]
            .iter()
            .cloned()
            .chain([(self.end()..Offset::MAX, NEW)]);
        all.map(move |(it, state)| (it.start.max(offsets.start)..it.end.min(offsets.end), state))
            .take_while(|it| !it.0.is_empty())
    }

    /// Applies ascending, disjoint `changes` in one pass, and advances the start offset.
    pub(super) fn assign(&mut self, changes: impl IntoIterator<Item = Span>) {
        let rebuilt = Vec::with_capacity(self.spans.len() + 2);
        let mut old = std::mem::replace(&mut self.spans, rebuilt)
            .into_iter()
            .peekable();
        for (offsets, state) in changes {
            while let Some((before, state)) = old.next_if(|it| it.0.end <= offsets.start) {
                self.extend_to(before.end, state);
            }
            self.extend_to(offsets.start, old.peek().map_or(NEW, |it| it.1));
            self.extend_to(offsets.end, state);
        }
        old.for_each(|(after, state)| self.extend_to(after.end, state));
    }

    fn extend_to(&mut self, end: Offset, state: RecordState) {
        let start = self.end();
        match self.spans.last_mut() {
            _ if end <= start => {}
            None if state == RecordState::Complete => self.start = end,
            Some(last) if last.1 == state => last.0.end = end,
            Some(_) | None => self.spans.push((start..end, state)),
        }
    }

    #[track_caller]
    pub(super) fn check(&self) {
        let (mut end, mut previous) = (self.start, RecordState::Complete);
        for (offsets, state) in self.iter() {
            assert_eq!(offsets.start, end, "spans are contiguous");
            assert!(offsets.start < offsets.end, "the span {offsets:?} is empty");
            assert_ne!(state, previous, "the span {offsets:?} was not merged");
            (end, previous) = (offsets.end, state);
        }
    }
}

/// The number of `offsets`.
pub(super) fn count_of(offsets: &Range<Offset>) -> u64 {
    offsets.end.since(offsets.start)
}
