//! Bounds the memory and the time of partially received requests.
//!
//! No request is rejected for lack of memory. While partial requests hold too much, connections
//! stop reading, and TCP backpressure slows their clients. The oldest counted request always
//! continues, which prevents deadlock; its client must then sustain a minimum rate, because others
//! are waiting for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_runtime::Lock;

/// Limit on the bytes of all partial requests in one pool, ordinary or large. Above it only the
/// oldest request continues. Each connection may exceed the limit by one read, and the oldest by
/// its whole request.
const BYTES_MAX: usize = 128 << 20;

/// Larger requests have their own pool, so that ordinary ones never wait for them. Kafka producers
/// send up to 1 MiB by default.
const ORDINARY_BYTES_MAX: usize = 2 << 20;

/// A request is not counted until this many bytes have arrived: there is enough memory for that
/// much on every connection.
const COUNTED_BYTES_MIN: usize = 64 << 10;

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

/// How often a paused connection checks whether memory is available.
const ROOM_PAUSE: Duration = Duration::from_millis(50);

/// Memory accounting for a broker's partially received requests.
#[derive(Default)]
pub struct RequestMemory {
    ordinary: Arc<Lock<Pool>>,
    large: Arc<Lock<Pool>>,
}

/// Counted requests, in the order in which their counting began.
#[derive(Default)]
struct Pool {
    bytes: usize,
    /// The bytes received so far for each request.
    requests: BTreeMap<u64, usize>,
    next: u64,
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
    share: Option<Share>,
}

/// A counted request's entry in its pool.
struct Share {
    pool: Arc<Lock<Pool>>,
    number: u64,
}

impl PartialRequest {
    /// Starts tracking a request whose first bytes arrived at `now`.
    pub fn begin(now: Duration) -> Self {
        Self {
            due: now + TIME_MIN,
            progress_deadline: None,
            share: None,
        }
    }

    /// Decides what to do at `now`, when `arrived` of `len` bytes have been received.
    pub fn next(&mut self, all: &RequestMemory, now: Duration, arrived: usize, len: usize) -> Next {
        let due = self.due + Duration::from_secs((len / SPEED_MIN) as u64);
        if now >= due {
            return Next::Close;
        }
        if arrived < COUNTED_BYTES_MIN {
            return Next::Read(due - now);
        }
        let share = self.share.get_or_insert_with(|| all.count(len));
        let (has_room, is_first) = share.update(arrived);
        if has_room {
            self.progress_deadline = None;
        } else if !is_first {
            self.due += ROOM_PAUSE;
            return Next::Pause(ROOM_PAUSE);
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
}

impl RequestMemory {
    /// Begins to count a request of `len` bytes.
    fn count(&self, len: usize) -> Share {
        let pool = if len <= ORDINARY_BYTES_MAX {
            &self.ordinary
        } else {
            &self.large
        };
        let mut counted = pool.lock();
        let number = counted.next;
        counted.next += 1;
        counted.requests.insert(number, 0);
        Share {
            pool: Arc::clone(pool),
            number,
        }
    }
}

impl Share {
    /// Records that `arrived` bytes have been received. Returns whether the pool has room (or holds
    /// only this request), and whether this request is the oldest in it.
    fn update(&self, arrived: usize) -> (bool, bool) {
        let mut pool = self.pool.lock();
        let before = pool.requests.insert(self.number, arrived);
        pool.bytes = pool.bytes + arrived - before.expect("it counts until it is dropped");
        let first = pool.requests.first_key_value();
        let is_first = first.is_some_and(|(number, _)| *number == self.number);
        let has_room = pool.bytes <= BYTES_MAX || pool.requests.len() == 1;
        (has_room, is_first)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut pool = self.pool.lock();
        let bytes = pool.requests.remove(&self.number);
        pool.bytes -= bytes.expect("it counts until it is dropped");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::from_secs(1_000);
    const LARGE: usize = 100 << 20;

    fn bytes_of(pool: &Lock<Pool>) -> usize {
        pool.lock().bytes
    }

    /// Adds requests of `len` bytes, each missing its last byte, until reading pauses.
    fn fill(all: &RequestMemory, len: usize) -> Vec<PartialRequest> {
        let mut arrivals = Vec::new();
        loop {
            let mut arrival = PartialRequest::begin(START);
            let next = arrival.next(all, START, len - 1, len);
            arrivals.push(arrival);
            if next == Next::Pause(ROOM_PAUSE) {
                return arrivals;
            }
        }
    }

    #[test]
    fn the_deadline_depends_on_the_length_however_often_bytes_arrive() {
        let all = RequestMemory::default();
        for (len, limit) in [(1_000, 60), (1 << 20, 60 + 1_024), (LARGE, 60 + 102_400)] {
            let mut arrival = PartialRequest::begin(START);
            for second in 0..limit {
                let now = START + Duration::from_secs(second);
                let next = arrival.next(&all, now, 5 + second as usize, len);
                assert!(
                    matches!(next, Next::Read(_)),
                    "{len} bytes, second {second}"
                );
            }
            let end = START + Duration::from_secs(limit);
            assert_eq!(
                arrival.next(&all, end, 999, len),
                Next::Close,
                "{len} bytes"
            );
        }
    }

    #[test]
    fn partial_requests_stay_within_the_limit_and_release_their_memory() {
        for len in [1 << 20, LARGE] {
            let all = RequestMemory::default();
            let arrivals = fill(&all, len);
            let bytes = bytes_of(&all.ordinary) + bytes_of(&all.large);
            assert!(bytes <= BYTES_MAX + len, "{bytes} bytes");
            drop(arrivals);
            assert_eq!(bytes_of(&all.ordinary) + bytes_of(&all.large), 0);
        }
    }

    #[test]
    fn ordinary_requests_do_not_wait_for_large_ones() {
        let all = RequestMemory::default();
        let _large = fill(&all, LARGE);
        let next = PartialRequest::begin(START).next(&all, START, 1 << 19, 1 << 20);
        assert_eq!(next, Next::Read(CHECK_INTERVAL));
    }

    #[test]
    fn a_stalled_oldest_request_is_closed_and_paused_requests_lose_no_time() {
        let all = RequestMemory::default();
        let mut arrivals = fill(&all, LARGE);
        let mut last = arrivals.pop().expect("it waits");
        let mut now = START;
        let mut closed = 0;
        // Its client sends as soon as it may; the others never send their last byte.
        while last.next(&all, now, LARGE / 2, LARGE) == Next::Pause(ROOM_PAUSE) {
            now += ROOM_PAUSE;
            let before = arrivals.len();
            arrivals.retain_mut(|one| one.next(&all, now, LARGE - 1, LARGE) != Next::Close);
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
        let all = RequestMemory::default();
        let mut first = PartialRequest::begin(START);
        assert!(matches!(
            first.next(&all, START, 1 << 20, LARGE),
            Next::Read(_)
        ));
        let _others = fill(&all, LARGE);
        for second in 1..100 {
            let now = START + Duration::from_secs(second);
            let next = first.next(&all, now, (second as usize + 1) << 20, LARGE);
            assert_eq!(next, Next::Read(CHECK_INTERVAL), "second {second}");
        }
    }
}
