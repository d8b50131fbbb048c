//! Counts the memory of messages that wait for subscribers.
//!
//! Subscribers share their message sets, so only the total is kept up to date. While it exceeds the
//! limit, [`super::reclaim`] counts what each principal holds.
//!
//! Backlogs stop growing at half of the core's part of the account's limit, and live messages at all of it. A
//! large message holds its memory for as long as a
//! slow link needs for it, so smaller messages can always use an eighth.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use highwater_runtime::{Charge, Gauge, Table};
use highwater_types::{FairUsage, Growth, Knob, MemoryKind, Principal, Resource};

use super::Subscriber;
use crate::context::MqttContext;

const LARGE_BYTES_MIN: usize = 1 << 20;

/// A payload of this size is written from its message set, without a copy.
pub(crate) const SHARED_PAYLOAD_BYTES_MIN: Knob<usize> =
    Knob::new("mqtt.shared.payload.bytes", 16 << 10);

/// The bytes that the subscribers of one core hold.
#[derive(Debug)]
pub(crate) struct DeliveryMemory {
    used: Arc<Used>,
    /// Above this many bytes, only subscribers without a backlog get messages.
    bytes_max: Cell<usize>,
    /// `mqtt.max.queued.bytes`, or `usize::MAX`.
    cap: usize,
    core_count: usize,
    /// What each principal held, if memory was exhausted at the last check.
    pub(super) holders: RefCell<Option<FairUsage>>,
    /// The encoded packets of blocked writes.
    unsent: Table,
    gauge: Gauge,
    last_set_id: Cell<u32>,
}

#[derive(Debug, Default)]
struct Used {
    total: AtomicUsize,
    /// The part in reservations of at least [`LARGE_BYTES_MIN`].
    large: AtomicUsize,
}

/// The counted memory that a write in progress keeps.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PinnedWrite {
    /// The id and the size of the message set that has its payload; zeros if there is none.
    pub(crate) set: (u32, u32),
    /// The size of its own buffer, if that is large.
    pub(crate) copied_len: u32,
    /// How often the hub has found memory exhausted since the socket last took bytes.
    pub(crate) checks: u32,
}

/// Bytes that are counted until this is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    used: Arc<Used>,
    pub(crate) len: usize,
}

struct CountedBuffer {
    buffer: bytes::BytesMut,
    _reservation: Reservation,
}

impl DeliveryMemory {
    pub(crate) fn new(ctx: &MqttContext) -> Self {
        let monitor = ctx.broker.limit_monitor();
        let memory = Self {
            used: Arc::default(),
            bytes_max: Cell::new(0),
            cap: ctx.settings.queued_bytes_max,
            core_count: ctx.broker.settings().memory.threads,
            holders: RefCell::default(),
            unsent: Table::new(MemoryKind::MqttUnsent, monitor),
            gauge: monitor.memory().gauge(MemoryKind::MqttQueued),
            last_set_id: Cell::new(0),
        };
        memory.update();
        memory
    }

    #[inline]
    pub(super) fn bytes_max(&self) -> usize {
        self.bytes_max.get()
    }

    /// How reports name the limit.
    pub(super) fn resource(&self) -> Resource {
        let mut resource = MemoryKind::MqttQueued.resource();
        if self.bytes_max() == self.cap / 2 {
            resource.limit = "mqtt.max.queued.bytes";
        }
        resource
    }

    #[inline]
    pub(super) fn used(&self) -> usize {
        self.used.total.load(Ordering::Relaxed)
    }

    #[inline]
    pub(super) fn is_exhausted(&self) -> bool {
        self.used() > self.bytes_max()
    }

    pub(crate) fn is_half_full(&self) -> bool {
        self.used() > self.bytes_max() / 2
    }

    /// Whether the backlogs of the sessions of `principal` must stop growing.
    #[inline]
    pub(crate) fn is_exhausted_for(&self, principal: &Principal) -> bool {
        self.is_exhausted_at(self.used(), principal)
    }

    #[inline]
    fn is_exhausted_at(&self, used: usize, principal: &Principal) -> bool {
        let has_none_left =
            |holders: &FairUsage| holders.headroom_left(principal, used, 4 * self.bytes_max()) == 0;
        used > self.bytes_max() && self.holders.borrow().as_ref().is_none_or(has_none_left)
    }

    /// Whether `subscriber` may read and queue messages. Call [`Self::check_read`] afterwards.
    pub(crate) fn may_read(&self, subscriber: &Subscriber) -> bool {
        !self.is_exhausted_for(subscriber.identity.owner())
            || !subscriber.awaits_large_message.get()
                && self.used() < self.used.large.load(Ordering::Relaxed) + self.bytes_max() / 4
    }

    /// Drops a large message that `subscriber` has read without room for it. It is read again later.
    pub(crate) fn check_read(&self, subscriber: &Subscriber) {
        let mut queue = subscriber.queue.borrow_mut();
        let own: usize = queue
            .sets()
            .map(|it| it.set.counted.1 as usize + it.reservation.len)
            .sum();
        let must_wait = own >= LARGE_BYTES_MIN
            && self.is_exhausted_at(self.used().saturating_sub(own), subscriber.identity.owner());
        subscriber
            .awaits_large_message
            .set(must_wait && queue.release());
    }

    /// Whether even its sessions without a backlog must wait for a large message, of which `own_len`
    /// bytes are counted already.
    #[inline]
    pub(crate) fn is_overdrawn_for(&self, principal: &Principal, own_len: usize) -> bool {
        self.used() > 2 * self.bytes_max() + own_len && self.is_exhausted_for(principal)
    }

    /// Whether a write of `principal` may have more than one message.
    #[inline]
    pub(crate) fn may_batch(&self, principal: &Principal) -> bool {
        self.unsent.used() < self.bytes_max() / 8
            || self.unsent.admit(principal, 1, Growth::New).is_ok()
    }

    pub(crate) fn charge_unsent(&self, principal: &Principal, len: usize) -> Charge {
        self.unsent.charge(principal, len)
    }

    /// Shows the total in the account, and takes the limit from there.
    pub(super) fn update(&self) {
        self.gauge.set(self.used());
        let limit = self.gauge.account().buffer_limit(MemoryKind::MqttQueued);
        self.bytes_max
            .set((limit / self.core_count).min(self.cap) / 2);
    }

    pub(super) fn next_set_id(&self) -> u32 {
        self.last_set_id.update(|it| it.wrapping_add(1));
        self.last_set_id.get()
    }

    pub(crate) fn reserve(&self, len: usize) -> Reservation {
        self.used.total.fetch_add(len, Ordering::Relaxed);
        if len >= LARGE_BYTES_MIN {
            self.used.large.fetch_add(len, Ordering::Relaxed);
        }
        Reservation {
            used: Arc::clone(&self.used),
            len,
        }
    }

    /// Freezes `buffer`. It is counted until its last slice is dropped, also by a blocked write.
    pub(crate) fn freeze(&self, buffer: bytes::BytesMut) -> Bytes {
        Bytes::from_owner(CountedBuffer {
            _reservation: self.reserve(buffer.capacity()),
            buffer,
        })
    }
}

impl AsRef<[u8]> for CountedBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.used.total.fetch_sub(self.len, Ordering::Relaxed);
        if self.len >= LARGE_BYTES_MIN {
            self.used.large.fetch_sub(self.len, Ordering::Relaxed);
        }
    }
}
