//! Bounds the memory and the time of requests that have begun to arrive.
//!
//! No request is refused for want of memory. While the unfinished ones hold too much, connections
//! stop reading, and TCP slows their clients down. The one that was counted first always goes on, so
//! that no two wait for each other for ever; it must hurry then, because others wait for it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// When all unfinished requests of one kind, ordinary or large, have so many bytes, only the first
/// of them goes on. Each connection may exceed this by one read, and the first by its request.
const BYTES_MAX: usize = 128 << 20;

/// Larger requests are counted apart: ordinary ones never wait for them. Kafka's producers send up
/// to 1 MiB unless told otherwise.
const ORDINARY_BYTES_MAX: usize = 2 << 20;

/// Requests of which less has arrived are not counted: the memory suffices for one on every
/// connection.
const COUNTED_BYTES_MIN: usize = 64 << 10;

/// How long any request may take to arrive after its first bytes, besides what its length gives it.
const TIME_MIN: Duration = Duration::from_secs(60);

/// The bytes a second that a client must send in the long run. Slower links bring small requests
/// only, in [`TIME_MIN`].
const SPEED_MIN: usize = 32 << 10;

/// A client for whose request others wait must send [`HURRY_BYTES`] in each such time.
const HURRY_TIME: Duration = Duration::from_secs(3);

/// See [`HURRY_TIME`]: 1 MiB a second.
const HURRY_BYTES: usize = 3 << 20;

/// How often a connection that reads a counted request looks whether others wait for it.
const LOOK_PAUSE: Duration = Duration::from_secs(1);

/// How often a connection that must not read looks whether there is room.
const ROOM_PAUSE: Duration = Duration::from_millis(50);

/// The unfinished requests of a broker.
#[derive(Default)]
pub struct Arriving {
    ordinary: Arc<Mutex<Pool>>,
    large: Arc<Mutex<Pool>>,
}

/// Counted requests, in the order in which their counting began.
#[derive(Default)]
struct Pool {
    bytes: usize,
    /// The bytes of each that have arrived.
    requests: BTreeMap<u64, usize>,
    next: u64,
}

/// What a connection does about the rest of its request. Afterwards it asks again.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// It reads once, for at most so long.
    Read(Duration),
    /// It reads nothing for so long.
    Pause(Duration),
    /// It closes: the client is too slow.
    Close,
}

/// A request that has begun to arrive. Counts until this is dropped.
pub struct Arrival {
    /// By when it must be there, apart from what its length gives it. Time in which the broker does
    /// not read does not count.
    due: Duration,
    /// By when how many bytes must be there because others wait; `None` while nobody does.
    hurry: Option<(Duration, usize)>,
    share: Option<Share>,
}

/// A counted request's place in its pool.
struct Share {
    pool: Arc<Mutex<Pool>>,
    number: u64,
}

impl Arrival {
    /// The first bytes are there, at `now`.
    pub fn begin(now: Duration) -> Self {
        Self {
            due: now + TIME_MIN,
            hurry: None,
            share: None,
        }
    }

    /// What to do at `now`, when `arrived` of `len` bytes are there.
    pub fn next(&mut self, all: &Arriving, now: Duration, arrived: usize, len: usize) -> Next {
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
            self.hurry = None;
        } else if !is_first {
            self.due += ROOM_PAUSE;
            return Next::Pause(ROOM_PAUSE);
        } else {
            match self.hurry {
                Some((by, bytes)) if arrived < bytes => {
                    if now >= by {
                        return Next::Close;
                    }
                }
                _ => self.hurry = Some((now + HURRY_TIME, arrived + HURRY_BYTES)),
            }
        }
        Next::Read(LOOK_PAUSE.min(due - now))
    }
}

impl Arriving {
    /// Begins to count a request of `len` bytes.
    fn count(&self, len: usize) -> Share {
        let pool = match len <= ORDINARY_BYTES_MAX {
            true => &self.ordinary,
            false => &self.large,
        };
        let mut counted = lock(pool);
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
    /// Notes that `arrived` bytes are there. Returns whether the pool has room for more, or this
    /// request alone in it, and whether this is its first.
    fn update(&self, arrived: usize) -> (bool, bool) {
        let mut pool = lock(&self.pool);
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
        let mut pool = lock(&self.pool);
        let bytes = pool.requests.remove(&self.number);
        pool.bytes -= bytes.expect("it counts until it is dropped");
    }
}

fn lock(pool: &Mutex<Pool>) -> MutexGuard<'_, Pool> {
    pool.lock().expect("no panic holds this lock")
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::from_secs(1_000);
    const LARGE: usize = 100 << 20;

    fn bytes_of(pool: &Mutex<Pool>) -> usize {
        lock(pool).bytes
    }

    /// Requests of `len` bytes of which all but one have arrived, until no more may be read.
    fn fill(all: &Arriving, len: usize) -> Vec<Arrival> {
        let mut arrivals = Vec::new();
        loop {
            let mut arrival = Arrival::begin(START);
            let next = arrival.next(all, START, len - 1, len);
            arrivals.push(arrival);
            if next == Next::Pause(ROOM_PAUSE) {
                return arrivals;
            }
        }
    }

    #[test]
    fn a_request_has_the_time_that_its_length_gives_it_however_often_bytes_come() {
        let all = Arriving::default();
        for (len, limit) in [(1_000, 60), (1 << 20, 60 + 32), (LARGE, 60 + 3_200)] {
            let mut arrival = Arrival::begin(START);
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
    fn unfinished_requests_stay_within_the_limit_and_leave_nothing() {
        for len in [1 << 20, LARGE] {
            let all = Arriving::default();
            let arrivals = fill(&all, len);
            let bytes = bytes_of(&all.ordinary) + bytes_of(&all.large);
            assert!(bytes <= BYTES_MAX + len, "{bytes} bytes");
            drop(arrivals);
            assert_eq!(bytes_of(&all.ordinary) + bytes_of(&all.large), 0);
        }
    }

    #[test]
    fn ordinary_requests_do_not_wait_for_large_ones() {
        let all = Arriving::default();
        let _large = fill(&all, LARGE);
        let next = Arrival::begin(START).next(&all, START, 1 << 19, 1 << 20);
        assert_eq!(next, Next::Read(LOOK_PAUSE));
    }

    #[test]
    fn the_first_goes_on_but_not_for_long_and_those_that_wait_lose_no_time() {
        let all = Arriving::default();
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
        assert!(now <= START + HURRY_TIME + LOOK_PAUSE, "after {now:?}");
        assert!(last.due >= now + TIME_MIN, "it has until {:?}", last.due);
    }
    #[test]
    fn the_first_may_take_as_long_as_it_needs_at_the_least_speed() {
        let all = Arriving::default();
        let mut first = Arrival::begin(START);
        assert!(matches!(
            first.next(&all, START, 1 << 20, LARGE),
            Next::Read(_)
        ));
        let _others = fill(&all, LARGE);
        for second in 1..100 {
            let now = START + Duration::from_secs(second);
            let next = first.next(&all, now, (second as usize + 1) << 20, LARGE);
            assert_eq!(next, Next::Read(LOOK_PAUSE), "second {second}");
        }
    }
}
