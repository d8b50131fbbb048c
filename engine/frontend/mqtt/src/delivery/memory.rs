//! Counts the memory of messages that wait for subscribers.
//!
//! Subscribers share their message sets, so only the total is kept up to date. While it exceeds the
//! limit, [`super::reclaim`] finds the largest holder, whose bytes do not count against the others.
//! A fixed headroom would not do, because one message can be larger.
//!
//! Backlogs stop growing at half of `mqtt.max.queued.bytes`, and live messages at all of it. The
//! buffers of blocked writes take another quarter.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use highwater_runtime::{Charge, Gauge, ShareMonitor, Table};
use highwater_types::{Principal, Resource};

/// A payload of this size is written from its message set, without a copy.
pub(crate) const SHARED_PAYLOAD_BYTES_MIN: usize = 16 << 10;

pub(super) const QUEUED_BYTES: Resource = Resource {
    name: "mqtt_queued_bytes",
    limit: "mqtt.max.queued.bytes",
};

/// The bytes that the subscribers of one core hold.
#[derive(Debug)]
pub(crate) struct DeliveryMemory {
    used: Arc<AtomicUsize>,
    /// Above this many bytes, only subscribers without a backlog get messages.
    pub(super) bytes_max: usize,
    /// The largest holder and its bytes, if memory was exhausted at the last check.
    pub(super) largest: RefCell<Option<(Principal, usize)>>,
    /// The encoded packets of blocked writes.
    unsent: Table,
    gauge: Gauge,
    last_set_id: Cell<u32>,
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
    used: Arc<AtomicUsize>,
    pub(crate) len: usize,
}

struct CountedBuffer {
    buffer: bytes::BytesMut,
    _reservation: Reservation,
}

impl DeliveryMemory {
    pub(crate) fn new(limit: usize, monitor: &ShareMonitor) -> Self {
        Self {
            used: Arc::default(),
            bytes_max: limit / 2,
            largest: RefCell::default(),
            unsent: Table::new(QUEUED_BYTES, monitor),
            gauge: monitor.gauge(QUEUED_BYTES.limit),
            last_set_id: Cell::new(0),
        }
    }

    #[inline]
    pub(super) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    #[inline]
    pub(super) fn is_exhausted(&self) -> bool {
        self.used() > self.bytes_max
    }

    pub(crate) fn is_half_full(&self) -> bool {
        self.used() > self.bytes_max / 2
    }

    /// Whether the sessions of `principal` must wait before they read or queue more messages.
    #[inline]
    pub(crate) fn is_exhausted_for(&self, principal: &Principal) -> bool {
        self.is_exhausted()
            && self
                .largest
                .borrow()
                .as_ref()
                .is_none_or(|(largest, held)| {
                    largest == principal || self.used() > self.bytes_max + held
                })
    }

    /// Whether even its sessions without a backlog must wait for a large message, of which `own_len`
    /// bytes are counted already.
    #[inline]
    pub(crate) fn is_overdrawn_for(&self, principal: &Principal, own_len: usize) -> bool {
        self.used() > 2 * self.bytes_max + own_len && self.is_exhausted_for(principal)
    }

    /// Whether a write of `principal` may have more than one message.
    #[inline]
    pub(crate) fn may_batch(&self, principal: &Principal) -> bool {
        let limit = self.bytes_max / 2;
        self.unsent.used() < limit || self.unsent.with(|it| it.admit(principal, 1, limit).is_ok())
    }

    pub(crate) fn charge_unsent(&self, principal: &Principal, len: usize) -> Charge {
        self.unsent.charge(principal, len)
    }

    pub(super) fn update_gauge(&self) {
        self.gauge.set(self.used());
    }

    pub(super) fn next_set_id(&self) -> u32 {
        self.last_set_id.update(|it| it.wrapping_add(1));
        self.last_set_id.get()
    }

    pub(crate) fn reserve(&self, len: usize) -> Reservation {
        self.used.fetch_add(len, Ordering::Relaxed);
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
        self.used.fetch_sub(self.len, Ordering::Relaxed);
    }
}
