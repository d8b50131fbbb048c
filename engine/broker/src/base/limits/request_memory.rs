//! Bounds the memory of requests, and the time to receive them.
//!
//! No request is rejected for lack of memory. While a principal holds too much, its connections
//! stop reading, and TCP backpressure slows its clients. The oldest partial request of the largest
//! holder always continues, which prevents deadlock; its client must then sustain a minimum rate,
//! because others are waiting for it.

use std::sync::Arc;
use std::time::Duration;

use highwater_runtime::{Runtime, ShareMonitor};
use highwater_types::Resource;

use super::memory_pool::{MemoryHolder, MemoryPool, Reservation};

/// Larger requests have their own pool, so that ordinary ones never wait for them. Kafka producers
/// send up to 1 MiB by default.
const ORDINARY_BYTES_MAX: usize = 2 << 20;

/// Base timeout for receiving a request after its first bytes. [`SPEED_MIN`] extends it in
/// proportion to the length.
const TIME_MIN: Duration = Duration::from_secs(60);

/// The minimum average rate of a client, in bytes per second. Slower links can only deliver small
/// requests, within [`TIME_MIN`].
const SPEED_MIN: usize = 1 << 10;

/// A client whose request blocks others must send [`BLOCKING_BYTES_MIN`] in each window of this
/// length.
const BLOCKING_WINDOW: Duration = Duration::from_secs(3);

/// See [`BLOCKING_WINDOW`]: 1 MiB a second.
const BLOCKING_BYTES_MIN: usize = 3 << 20;

/// How often a connection that reads a counted request checks whether it blocks others.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Memory accounting for the requests of a broker.
pub struct RequestMemory {
    ordinary: Arc<MemoryPool>,
    large: Arc<MemoryPool>,
    /// Complete requests, and what the broker keeps for them until it responds.
    pub pending: Arc<MemoryPool>,
}

/// What a connection does next with a partial request. Afterwards it calls [`PartialRequest::next`]
/// again.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// Read once, with this timeout.
    Read(Duration),
    /// Stop reading for this long.
    Pause(Duration),
    /// Close the connection: the client is too slow.
    Close,
}

/// A partially received request. It is counted until dropped.
pub struct PartialRequest {
    /// The deadline, before the allowance for the request's length. Time during which the broker
    /// does not read is excluded.
    due: Duration,
    /// While this request blocks others: a deadline, and the bytes that must have arrived by then.
    progress_deadline: Option<(Duration, usize)>,
    reservation: Reservation,
}

impl PartialRequest {
    /// Starts tracking a request whose first bytes arrived at `now`.
    pub fn begin(now: Duration) -> Self {
        Self {
            due: now + TIME_MIN,
            progress_deadline: None,
            reservation: Reservation::default(),
        }
    }

    /// Decides what to do at `now`, when `arrived` of `len` bytes have been received.
    pub fn next(
        &mut self,
        all: &RequestMemory,
        holder: &Arc<MemoryHolder>,
        now: Duration,
        arrived: usize,
        len: usize,
    ) -> Next {
        let due = self.due + Duration::from_secs((len / SPEED_MIN) as u64);
        if now >= due {
            return Next::Close;
        }
        let pool = if len <= ORDINARY_BYTES_MAX {
            &all.ordinary
        } else {
            &all.large
        };
        if arrived < pool.uncounted {
            return Next::Read(due - now);
        }
        pool.resize(&mut self.reservation, holder, arrived);
        let (behind, principal) = (pool.count_behind(&self.reservation), holder.principal());
        if !(all.pending.admit(principal) && (behind.is_some() || pool.admit(principal))) {
            self.due += MemoryPool::RETRY_INTERVAL;
            self.progress_deadline = None;
            return Next::Pause(MemoryPool::RETRY_INTERVAL);
        }
        if matches!(behind, None | Some(0)) {
            self.progress_deadline = None;
        } else {
            match self.progress_deadline {
                Some((by, bytes)) if arrived < bytes => {
                    if now >= by {
                        return Next::Close;
                    }
                }
                _ => {
                    self.progress_deadline =
                        Some((now + BLOCKING_WINDOW, arrived + BLOCKING_BYTES_MIN))
                }
            }
        }
        Next::Read(CHECK_INTERVAL.min(due - now))
    }

    /// Counts the request as pending from now on, because all of its `len` bytes have arrived.
    pub fn complete(&mut self, all: &RequestMemory, holder: &Arc<MemoryHolder>, len: usize) {
        self.reservation = all.pending.reserve(holder, len);
    }
}

impl RequestMemory {
    pub(crate) fn new(runtime: &Runtime, monitor: &ShareMonitor, bytes_max: usize) -> Self {
        let limit = "queued.max.request.bytes";
        let pool = |name| MemoryPool::new(runtime, monitor, Resource { name, limit }, bytes_max);
        Self {
            ordinary: pool("request_bytes"),
            large: pool("large_request_bytes"),
            pending: pool("pending_request_bytes"),
        }
    }

    /// Whether any connection may have to pause. Connections then avoid large reads ahead.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.ordinary.is_full() || self.large.is_full() || self.pending.is_full()
    }
}

#[cfg(test)]
mod tests {
    use highwater_sim_runtime::TestRuntime;

    use super::*;
    use crate::base::limits::memory_pool::tests::holder;

    const START: Duration = Duration::from_secs(1_000);
    const LARGE: usize = 100 << 20;
    const BYTES_MAX: usize = 128 << 20;

    fn memory() -> RequestMemory {
        let world = TestRuntime::new(1);
        RequestMemory::new(&world, &ShareMonitor::new(&world), BYTES_MAX)
    }

    /// Adds requests of `len` bytes, each missing its last byte, until reading pauses.
    fn fill(all: &RequestMemory, len: usize) -> Vec<PartialRequest> {
        let mut arrivals = Vec::new();
        loop {
            let mut arrival = PartialRequest::begin(START);
            let next = arrival.next(all, &holder("a"), START, len - 1, len);
            arrivals.push(arrival);
            if next == Next::Pause(MemoryPool::RETRY_INTERVAL) {
                return arrivals;
            }
        }
    }

    #[test]
    fn the_deadline_depends_on_the_length_however_often_bytes_arrive() {
        let all = memory();
        for (len, limit) in [(1_000, 60), (1 << 20, 60 + 1_024), (LARGE, 60 + 102_400)] {
            let mut arrival = PartialRequest::begin(START);
            for second in 0..limit {
                let now = START + Duration::from_secs(second);
                let next = arrival.next(&all, &holder("a"), now, 5 + second as usize, len);
                assert!(
                    matches!(next, Next::Read(_)),
                    "{len} bytes, second {second}"
                );
            }
            let end = START + Duration::from_secs(limit);
            assert_eq!(
                arrival.next(&all, &holder("a"), end, 999, len),
                Next::Close,
                "{len} bytes"
            );
        }
    }

    #[test]
    fn partial_requests_stay_within_the_limit_and_release_their_memory() {
        for len in [1 << 20, LARGE] {
            let all = memory();
            let arrivals = fill(&all, len);
            let bytes = all.ordinary.used() + all.large.used();
            assert!(bytes <= BYTES_MAX + len, "{bytes} bytes");
            drop(arrivals);
            assert_eq!(all.ordinary.used() + all.large.used(), 0);
        }
    }

    #[test]
    fn partial_and_pending_requests_pause_only_their_own_principal() {
        let all = memory();
        let reads = |user| {
            let next =
                PartialRequest::begin(START).next(&all, &holder(user), START, 1 << 19, 1 << 20);
            matches!(next, Next::Read(_))
        };
        let mut requests = fill(&all, 1 << 20);
        assert_eq!(["a", "b"].map(reads), [false, true]);
        for request in &mut requests {
            request.complete(&all, &holder("a"), 1 << 20);
        }
        assert_eq!(all.ordinary.used(), 0);
        assert_eq!(["a", "b"].map(reads), [false, true]);
    }

    #[test]
    fn ordinary_requests_do_not_wait_for_large_ones() {
        let all = memory();
        let _large = fill(&all, LARGE);
        let next = PartialRequest::begin(START).next(&all, &holder("a"), START, 1 << 19, 1 << 20);
        assert_eq!(next, Next::Read(CHECK_INTERVAL));
    }

    #[test]
    fn a_stalled_oldest_request_is_closed_and_paused_requests_lose_no_time() {
        let all = memory();
        let mut arrivals = fill(&all, LARGE);
        let mut last = arrivals.pop().expect("it waits");
        let mut now = START;
        let mut closed = 0;
        // Its client sends as soon as it may; the others never send their last byte.
        while last.next(&all, &holder("a"), now, LARGE / 2, LARGE)
            == Next::Pause(MemoryPool::RETRY_INTERVAL)
        {
            now += MemoryPool::RETRY_INTERVAL;
            let before = arrivals.len();
            arrivals.retain_mut(|one| {
                one.next(&all, &holder("a"), now, LARGE - 1, LARGE) != Next::Close
            });
            closed += before - arrivals.len();
        }
        assert_eq!(closed, 1, "one was enough");
        assert!(
            now <= START + BLOCKING_WINDOW + CHECK_INTERVAL,
            "after {now:?}"
        );
        assert!(last.due >= now + TIME_MIN, "it has until {:?}", last.due);
    }
    #[test]
    fn the_oldest_request_continues_while_it_sustains_the_minimum_rate() {
        let all = memory();
        let mut first = PartialRequest::begin(START);
        assert!(matches!(
            first.next(&all, &holder("a"), START, 1 << 20, LARGE),
            Next::Read(_)
        ));
        let _others = fill(&all, LARGE);
        for second in 1..100 {
            let now = START + Duration::from_secs(second);
            let next = first.next(&all, &holder("a"), now, (second as usize + 1) << 20, LARGE);
            assert_eq!(next, Next::Read(CHECK_INTERVAL), "second {second}");
        }
    }
}
