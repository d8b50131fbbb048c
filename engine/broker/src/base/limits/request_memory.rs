//! Bounds the memory of requests, and the time to receive them.
//!
//! No request is rejected for lack of memory. A quarter of the limit is for reservations that grow
//! with the received bytes, so a declared length alone costs others nothing. Beyond that, a request
//! waits until its whole length is reserved, and TCP backpressure slows its client meanwhile. From
//! then on it is read without a pause, so half-received requests cannot block each other.

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::settings::Protocol;
use highwater_runtime::{LimitMonitor, ReadAhead, ReadBuffer, Runtime, interval};
use highwater_types::MemoryKind;

use super::memory_pool::{MemoryHolder, MemoryPool, PoolConfig, Reservation};

const SETTING: &str = "queued.max.request.bytes";

/// A request that fits into one read needs no reservation.
const SMALL_BYTES_MAX: usize = 16 << 10;

/// Nothing is reserved until this many bytes have arrived.
const FIRST_BYTES: usize = 4 << 10;

/// Larger requests have their own pool, so that ordinary ones never wait for them. Kafka producers
/// send up to 1 MiB by default.
const ORDINARY_BYTES_MAX: usize = 2 << 20;

/// Base timeout for receiving a request after its first bytes. [`SPEED_MIN`] extends it in
/// proportion to the length.
const TIME_MIN: Duration = Duration::from_secs(60);

/// The minimum average rate of a client, in bytes per second. Slower links can only deliver small
/// requests, within [`TIME_MIN`].
const SPEED_MIN: usize = 1 << 8;

/// While others wait for memory, a client must send this fraction of its request in each
/// [`STALLED_AFTER`].
const PROGRESS_FRACTION: usize = 128;
const STALLED_AFTER: Duration = Duration::from_secs(10);

/// Memory accounting for the requests of a broker. The pools share one limit.
pub struct RequestMemory {
    /// The buffers of partial requests beyond their reservations. It only closes connections.
    unreserved: Arc<MemoryPool>,
    /// Requests that have reserved only twice their received bytes.
    partial: Arc<MemoryPool>,
    kafka: Arc<MemoryPool>,
    /// Separate, so that devices on slow links do not hold up Kafka producers.
    mqtt: Arc<MemoryPool>,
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
    protocol: Protocol,
    /// The deadline, before the allowance for the request's length. Time during which the broker
    /// does not read is excluded.
    due: Duration,
    /// The bytes that had arrived at the last progress.
    progress: usize,
    /// The request is read without a pause until this many bytes have arrived.
    reserved: usize,
    reservation: Reservation,
    /// The part of the buffer that `reservation` does not cover.
    unreserved: Reservation,
}

impl PartialRequest {
    /// Starts tracking a request whose first bytes arrived at `now`.
    pub fn begin(protocol: Protocol, now: Duration) -> Self {
        Self {
            protocol,
            due: now + TIME_MIN,
            progress: 0,
            reserved: FIRST_BYTES,
            reservation: Reservation::default(),
            unreserved: Reservation::default(),
        }
    }

    /// Charges `buffer`, which has the start of a request of `len` bytes, and decides what to do at `now`.
    pub fn next(
        &mut self,
        all: &RequestMemory,
        holder: &Arc<MemoryHolder>,
        now: Duration,
        buffer: &ReadBuffer,
        len: usize,
    ) -> Next {
        self.decide(all, holder, now, buffer.len(), buffer.allocation_len(), len)
    }

    fn decide(
        &mut self,
        all: &RequestMemory,
        holder: &Arc<MemoryHolder>,
        now: Duration,
        arrived: usize,
        allocated: usize,
        len: usize,
    ) -> Next {
        let due = self.due + Duration::from_secs((len / SPEED_MIN) as u64);
        if now >= due {
            return Next::Close;
        }
        if arrived >= self.progress + len / PROGRESS_FRACTION {
            self.progress = arrived;
            self.reservation.mark_progress();
        }
        let must_wait = arrived >= self.reserved
            && if len > SMALL_BYTES_MAX {
                !self.reserve(all, holder, arrived, len)
            } else {
                // Complete packets are already waiting, so leave the rest of this one in the socket.
                self.protocol == Protocol::Mqtt && !all.pending.admit(holder.principal())
            };
        let reserved = Some(self.reserved).filter(|bytes| *bytes > FIRST_BYTES);
        let unreserved = allocated.saturating_sub(reserved.unwrap_or(0));
        all.unreserved
            .resize(&mut self.unreserved, holder, unreserved);
        if must_wait {
            // The client has not stalled: it waits for the broker.
            self.reservation.mark_progress();
            self.due += interval::RETRY;
            return Next::Pause(interval::RETRY);
        }
        Next::Read(due - now)
    }

    /// How many more bytes to make room for, when `arrived` of `len` bytes have been received.
    /// `arrived` must not exceed `len`.
    #[inline]
    pub fn room(arrived: usize, len: usize) -> usize {
        let end = if arrived < FIRST_BYTES {
            FIRST_BYTES
        } else {
            2 * arrived
        };
        end.min(len) - arrived
    }

    /// Enlarges the reservation, and returns whether there was room.
    fn reserve(
        &mut self,
        all: &RequestMemory,
        holder: &Arc<MemoryHolder>,
        arrived: usize,
        len: usize,
    ) -> bool {
        if !all.pending.admit(holder.principal()) {
            return false;
        }
        if 2 * arrived < len
            && all
                .partial
                .try_resize(&mut self.reservation, holder, 2 * arrived)
        {
            self.reserved = 2 * arrived;
            return true;
        }
        let pool = match self.protocol {
            _ if len > ORDINARY_BYTES_MAX => &all.large,
            Protocol::Kafka => &all.kafka,
            _ => &all.mqtt,
        };
        let Some(whole) = pool.try_reserve(holder, len) else {
            all.partial.reclaim_stalled(all.partial.config.limit() / 2);
            return false;
        };
        self.reservation = whole;
        self.reserved = usize::MAX;
        true
    }

    /// Counts the request as pending from now on, because all of its `len` bytes have arrived.
    pub fn complete(&mut self, all: &RequestMemory, holder: &Arc<MemoryHolder>, len: usize) {
        self.reservation = all.pending.reserve(holder, len);
        self.unreserved = Reservation::default();
        self.reserved = usize::MAX;
    }
}

impl RequestMemory {
    /// `bytes_max` is `queued.max.request.bytes`, or `usize::MAX`.
    pub(crate) fn new(runtime: &Runtime, monitor: &LimitMonitor, bytes_max: usize) -> Self {
        let mut config = PoolConfig::new(runtime, monitor, MemoryKind::Requests);
        let unreserved = PoolConfig::new(runtime, monitor, MemoryKind::RequestStarts);
        config.cap = (bytes_max < usize::MAX).then_some((SETTING, bytes_max));
        // Complete requests move here from the other pools, so it may use the whole limit.
        let pending = config.pool("pending_request_bytes");
        config.stalled_after = STALLED_AFTER;
        let partial = PoolConfig {
            divisor: 4,
            ..config.clone()
        };
        config.is_shared = true;
        Self {
            unreserved: unreserved.pool(MemoryKind::RequestStarts.name()),
            partial: partial.pool("request_bytes"),
            kafka: config.pool("request_bytes"),
            mqtt: config.pool("mqtt_request_bytes"),
            large: config.pool("large_request_bytes"),
            pending,
        }
    }

    /// Gives back the memory that other kinds now need.
    pub(crate) fn shrink(&self) {
        self.unreserved.shrink();
        self.pending.shrink();
        for pool in [&self.partial, &self.kafka, &self.mqtt, &self.large] {
            pool.reclaim_stalled(pool.config.limit().saturating_mul(2));
        }
    }

    /// How many bytes a connection may read ahead, or `None` for no limit. There is a limit while
    /// unfinished requests fill their share, because a paused connection keeps what it has read.
    #[inline]
    pub fn read_bytes_max(&self) -> Option<u32> {
        self.unreserved.is_full().then_some(FIRST_BYTES as u32)
    }

    /// How far a connection of `protocol` reads ahead. One that may have to pause avoids a large read.
    #[inline]
    pub fn read_ahead(&self, protocol: Protocol) -> ReadAhead {
        let own = if protocol == Protocol::Kafka {
            &self.kafka
        } else {
            &self.mqtt
        };
        let pools = [own, &self.large, &self.pending, &self.unreserved];
        if pools.iter().any(|pool| pool.is_full()) {
            ReadAhead::Minimal
        } else {
            ReadAhead::LikeLastFrame
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_sim_runtime::TestRuntime;

    use super::*;
    use crate::base::limits::memory_pool::tests::{holder, monitor};

    const MIB: usize = 1 << 20;

    struct Sender {
        holder: Arc<MemoryHolder>,
        request: PartialRequest,
        len: usize,
    }

    impl Sender {
        fn new(user: &str, protocol: Protocol, len: usize) -> Self {
            Self {
                holder: holder(user),
                request: PartialRequest::begin(protocol, Duration::ZERO),
                len,
            }
        }

        fn is_read(&mut self, all: &RequestMemory, arrived: usize) -> bool {
            let now = all.pending.config.runtime.mono();
            matches!(
                self.request
                    .decide(all, &self.holder, now, arrived, arrived, self.len),
                Next::Read(_)
            )
        }
    }

    fn memory() -> (TestRuntime, RequestMemory) {
        let world = TestRuntime::new(1);
        let all = RequestMemory::new(&world, &monitor(&world, 1 << 30), 32 * MIB);
        (world, all)
    }

    /// Starts requests of `len` bytes until one has to wait, and returns the others.
    fn fill(all: &RequestMemory, protocol: Protocol, len: usize) -> Vec<Sender> {
        let senders = (0..1_000).map(|_| Sender::new("a", protocol, len));
        senders
            .map_while(|mut sender| sender.is_read(all, len / 2).then_some(sender))
            .collect()
    }

    #[test]
    fn the_deadline_depends_on_the_length_however_often_bytes_arrive() {
        let (_, all) = memory();
        for (len, limit) in [(100, 60), (MIB, 60 + 4_096)] {
            let mut request = PartialRequest::begin(Protocol::Kafka, Duration::ZERO);
            let closed_at = (0..10_000).find(|second| {
                let now = Duration::from_secs(*second);
                let arrived = 5 + *second as usize;
                request.decide(&all, &holder("a"), now, arrived, arrived, len) == Next::Close
            });
            assert_eq!(closed_at, Some(limit));
        }
    }

    #[test]
    fn admitted_requests_finish_and_leave_room_for_other_kinds_and_users() {
        let (_, all) = memory();
        let mut devices = fill(&all, Protocol::Mqtt, MIB);
        let producers = fill(&all, Protocol::Kafka, MIB);
        let large = fill(&all, Protocol::Kafka, 100 * MIB);
        assert_eq!([devices.len(), producers.len(), large.len()], [32, 2, 1]);
        assert!(
            devices
                .iter_mut()
                .all(|sender| sender.is_read(&all, MIB - 1))
        );
        assert!(Sender::new("b", Protocol::Mqtt, MIB).is_read(&all, MIB / 2));
        drop((devices, producers, large));
        assert_eq!(
            all.pending
                .config
                .monitor
                .memory()
                .used(MemoryKind::Requests),
            0
        );
    }

    #[test]
    fn declared_lengths_delay_nobody() {
        let (_, all) = memory();
        for len in [MIB, 100 * MIB] {
            let mut stalled =
                Vec::from_iter((0..500).map(|_| Sender::new("a", Protocol::Kafka, len)));
            assert!(
                stalled
                    .iter_mut()
                    .all(|sender| sender.is_read(&all, FIRST_BYTES))
            );
            assert!(Sender::new("a", Protocol::Kafka, len).is_read(&all, len - 1));
        }
    }

    #[test]
    fn requests_that_arrive_side_by_side_all_finish_within_the_limit() {
        let (_, all) = memory();
        let mut senders =
            Vec::from_iter((0..200).map(|_| (Sender::new("a", Protocol::Mqtt, MIB), 0)));
        for _ in 0..10 * MIB / FIRST_BYTES {
            senders.retain_mut(|(sender, arrived)| {
                *arrived += FIRST_BYTES * usize::from(sender.is_read(&all, *arrived));
                *arrived < MIB
            });
            assert!(senders.iter().map(|entry| entry.1).sum::<usize>() <= 40 * MIB);
        }
        assert!(senders.is_empty());
    }

    #[test]
    fn pending_requests_pause_only_their_own_principal() {
        let (_, all) = memory();
        let mut senders = fill(&all, Protocol::Mqtt, MIB);
        for sender in &mut senders {
            sender.request.complete(&all, &sender.holder, MIB + MIB / 8);
        }
        let reads = |user| Sender::new(user, Protocol::Mqtt, MIB).is_read(&all, FIRST_BYTES);
        assert_eq!(["a", "b"].map(reads), [false, true]);
    }

    #[test]
    fn pending_requests_pause_small_mqtt_packets_after_their_first_bytes() {
        let (_, all) = memory();
        let reads = |user, protocol, arrived| {
            Sender::new(user, protocol, SMALL_BYTES_MAX).is_read(&all, arrived)
        };
        let mut senders = fill(&all, Protocol::Mqtt, MIB);
        assert!(reads("a", Protocol::Mqtt, FIRST_BYTES));
        for sender in &mut senders {
            sender.request.complete(&all, &sender.holder, MIB + MIB / 8);
        }
        assert!(!reads("a", Protocol::Mqtt, FIRST_BYTES));
        assert!(reads("a", Protocol::Mqtt, FIRST_BYTES - 1));
        assert!(reads("b", Protocol::Mqtt, FIRST_BYTES));
        assert!(reads("a", Protocol::Kafka, FIRST_BYTES));
    }

    #[test]
    fn only_a_request_that_has_stalled_makes_room_for_one_that_waits() {
        let (world, all) = memory();
        let mut senders = fill(&all, Protocol::Mqtt, MIB);
        world.block_on(world.sleep(STALLED_AFTER));
        for (index, it) in senders.iter_mut().enumerate() {
            it.is_read(
                &all,
                if index == 7 {
                    MIB / 2 + 1
                } else {
                    MIB / 2 + MIB / 50
                },
            );
        }
        assert_eq!(fill(&all, Protocol::Mqtt, MIB).len(), 1);
        let closed = (0..senders.len()).filter(|at| senders[*at].holder.is_reclaimed());
        assert_eq!(Vec::from_iter(closed), [7]);
    }
}
