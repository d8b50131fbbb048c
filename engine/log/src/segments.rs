//! The segments of a log, in order. Kafka: `LogSegments`.

use std::ops::{Deref, DerefMut, Range, RangeBounds};

use highwater_types::{Offset, SegmentNo};

use crate::segment::Segment;

/// The segments of a log, oldest first. The last one is active, and the others are sealed.
///
/// Once the log is open, the following holds between its operations:
/// - There is at least one segment.
/// - The numbers increase, and `next_no` is above all of them.
/// - Each segment ends where the next one starts.
///
/// An I/O error that takes the log offline may leave an operation half done.
pub(crate) struct Segments {
    list: Vec<Segment>,
    /// The lowest number that the next segment can get. It never decreases.
    next_no: SegmentNo,
}

impl Segments {
    /// An empty list, to which creation or recovery must add a segment.
    pub(crate) fn new() -> Self {
        Self {
            list: Vec::with_capacity(1),
            next_no: SegmentNo(0),
        }
    }

    pub(crate) fn active(&self) -> &Segment {
        self.list.last().expect("a log has a segment")
    }

    pub(crate) fn active_mut(&mut self) -> &mut Segment {
        self.list.last_mut().expect("a log has a segment")
    }

    pub(crate) fn is_active(&self, segment: &Segment) -> bool {
        segment.no == self.active().no
    }

    pub(crate) fn sealed(&self) -> &[Segment] {
        self.list.split_last().map_or(&[], |(_, sealed)| sealed)
    }

    pub(crate) fn sealed_mut(&mut self) -> &mut [Segment] {
        self.list
            .split_last_mut()
            .map_or(&mut [], |(_, sealed)| sealed)
    }

    /// The index of the segment that holds `offset`; that of the active one for the log end.
    pub(crate) fn index_at(&self, offset: Offset) -> usize {
        let after = self.list.partition_point(|segment| segment.start <= offset);
        after.saturating_sub(1)
    }

    /// The segment that holds `offset`; the active one for the log end.
    pub(crate) fn containing(&self, offset: Offset) -> &Segment {
        &self.list[self.index_at(offset)]
    }

    pub(crate) fn find(&self, no: SegmentNo) -> Option<&Segment> {
        self.list.iter().find(|segment| segment.no == no)
    }

    pub(crate) fn find_mut(&mut self, no: SegmentNo) -> Option<&mut Segment> {
        self.list.iter_mut().find(|segment| segment.no == no)
    }

    pub(crate) fn find_sealed(&self, no: SegmentNo) -> Option<&Segment> {
        self.sealed().iter().find(|segment| segment.no == no)
    }

    /// The time at which `segment` was sealed: the creation time of the next segment.
    pub(crate) fn sealed_ms(&self, segment: &Segment) -> i64 {
        let next = self.iter().find(|next| next.no > segment.no);
        next.map_or(segment.created_ms, |next| next.created_ms)
    }

    pub(crate) fn next_no(&self) -> SegmentNo {
        self.next_no
    }

    /// Keeps later segments from getting a number below `next`.
    pub(crate) fn skip_to(&mut self, next: SegmentNo) {
        self.next_no = self.next_no.max(next);
    }

    pub(crate) fn push(&mut self, segment: Segment) {
        self.list.push(segment);
    }

    pub(crate) fn pop(&mut self) -> Option<Segment> {
        self.list.pop()
    }

    pub(crate) fn remove(&mut self, at: usize) -> Segment {
        self.list.remove(at)
    }

    /// Removes and returns the segments with the indexes `range`.
    pub(crate) fn remove_range(&mut self, range: impl RangeBounds<usize>) -> Vec<Segment> {
        self.list.drain(range).collect()
    }

    /// Puts `merged` in the place of the segments with the indexes `range`, and returns those.
    pub(crate) fn replace(&mut self, range: Range<usize>, merged: Segment) -> Vec<Segment> {
        self.list.splice(range, [merged]).collect()
    }

    /// Sets every sealed segment's end to its successor's start.
    pub(crate) fn join(&mut self) {
        for at in 1..self.list.len() {
            self.list[at - 1].end = self.list[at].start;
        }
    }

    /// Asserts the invariants that take constant time.
    #[track_caller]
    pub(crate) fn check(&self) {
        let (last, next) = (self.active().no, self.next_no);
        assert!(
            last < next,
            "segment number {last} would be reused: next is {next}"
        );
    }

    /// Asserts the invariants between neighbours, in time linear in the number of segments.
    #[track_caller]
    pub(crate) fn check_order(&self) {
        for pair in self.list.windows(2) {
            let (no, next) = (pair[0].no, pair[1].no);
            assert!(no < next, "segment {no} comes before segment {next}");
            assert_eq!(
                pair[0].end, pair[1].start,
                "segment {no} does not end where segment {next} starts"
            );
        }
    }
}

impl Deref for Segments {
    type Target = [Segment];

    fn deref(&self) -> &[Segment] {
        &self.list
    }
}

impl DerefMut for Segments {
    fn deref_mut(&mut self) -> &mut [Segment] {
        &mut self.list
    }
}
