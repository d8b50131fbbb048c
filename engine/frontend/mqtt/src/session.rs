//! A client's subscriptions, and the messages that wait for its connection.
//!
//! In each partition a session is in one of two states:
//!
//! ```text
//!  at the tail ---- its queue is full, or is released ----> lagging, with a cursor
//!              <--- its cursor has reached the tailer -----
//! ```
//! The tailer fills the queue of a session at the tail. A lagging session reads the log itself, as
//! fast as its client reads. So a slow client costs an offset, and loses no message.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;

use highwater_partition::PartitionKey;
use highwater_protocol_mqtt::{QoS, ReasonCode, SubscriptionOptions};
use highwater_types::{Offset, TopicId};

use crate::memory::{DeliveryMemory, Reservation};
use crate::message_set::MessageSet;

/// The state of one client on its core. It ends with the connection.
pub(crate) struct Session {
    /// Unique on this core.
    pub(crate) id: u64,
    pub(crate) client_id: Arc<str>,
    pub(crate) subscriptions: RefCell<BTreeMap<Box<str>, Rc<Subscription>>>,
    pub(crate) queue: RefCell<DeliveryQueue>,
    /// The subscriptions that still get retained messages, in the order of their SUBSCRIBE.
    pub(crate) retained_scans: RefCell<VecDeque<RetainedScan>>,
    /// Set when the hub wants the connection closed.
    pub(crate) close_reason: Cell<Option<ReasonCode>>,
    /// The bytes of a message set that the write in progress keeps in memory.
    pub(crate) write_pinned_len: Cell<usize>,
    /// For how many checks of the hub the client has taken no message, while memory was exhausted.
    pub(crate) stalled_checks: Cell<u32>,
    waker: Waker,
}

/// One topic filter of a session.
pub(crate) struct Subscription {
    /// The hub breaks this cycle when it removes the session.
    pub(crate) session: Rc<Session>,
    pub(crate) options: SubscriptionOptions,
    /// The subscription identifier (MQTT 5, 3.8.2.1.2).
    pub(crate) id: Option<u32>,
    pub(crate) starts: Rc<StartOffsets>,
}

/// The offsets from which a subscription gets records.
#[derive(Debug)]
pub(crate) struct StartOffsets {
    pub(crate) topic: TopicId,
    pub(crate) offsets: Vec<Offset>,
}

impl StartOffsets {
    /// A partition or topic that was created after the subscription is read from its start.
    pub(crate) fn of(&self, (topic, partition): PartitionKey) -> Offset {
        let offset = self.offsets.get(partition as usize);
        offset
            .filter(|_| topic == self.topic)
            .copied()
            .unwrap_or(Offset::ZERO)
    }
}

/// The progress of reading the retained messages for one filter.
#[derive(Clone)]
pub(crate) struct RetainedScan {
    pub(crate) filter: String,
    /// The last topic name that was read; empty at the start.
    pub(crate) after: String,
    pub(crate) subscription: Rc<Subscription>,
    /// The offsets of this SUBSCRIBE. A replaced subscription keeps its earlier ones.
    pub(crate) starts: Rc<StartOffsets>,
}

impl Session {
    /// Creates a session whose connection runs in the task of `waker`.
    pub(crate) fn new(id: u64, client_id: Arc<str>, waker: Waker) -> Rc<Self> {
        Rc::new(Self {
            id,
            client_id,
            subscriptions: RefCell::default(),
            queue: RefCell::default(),
            retained_scans: RefCell::default(),
            close_reason: Cell::new(None),
            write_pinned_len: Cell::new(0),
            stalled_checks: Cell::new(0),
            waker,
        })
    }

    /// Wakes the connection's task.
    pub(crate) fn wake(&self) {
        self.waker.wake_by_ref();
    }

    /// Asks the connection to close.
    pub(crate) fn close(&self, reason: ReasonCode) {
        self.close_reason.set(Some(reason));
        self.wake();
    }
}

/// How one message of a set is sent to one session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delivery {
    /// The message's index in the set.
    pub(crate) index: u32,
    /// How many of the following [`Deliveries::subscription_ids`] belong to this message.
    pub(crate) id_count: u32,
    pub(crate) qos: QoS,
    pub(crate) retain: bool,
}

/// The deliveries of one set to one session.
#[derive(Debug, Default)]
pub(crate) struct Deliveries {
    pub(crate) list: VecDeque<Delivery>,
    pub(crate) subscription_ids: VecDeque<u32>,
}

/// A message set with the deliveries that were not sent yet, at least one.
#[derive(Debug)]
pub(crate) struct QueuedSet {
    pub(crate) set: Rc<MessageSet>,
    pub(crate) deliveries: Deliveries,
    _reservation: Reservation,
}

impl QueuedSet {
    /// Returns `None` if there are no deliveries.
    pub(crate) fn new(
        set: &Rc<MessageSet>,
        deliveries: Deliveries,
        memory: &DeliveryMemory,
    ) -> Option<Self> {
        let len = deliveries.list.capacity() * size_of::<Delivery>()
            + deliveries.subscription_ids.capacity() * size_of::<u32>();
        (!deliveries.list.is_empty()).then(|| Self {
            set: Rc::clone(set),
            deliveries,
            _reservation: memory.reserve(len),
        })
    }
}

/// The messages that wait for one connection.
#[derive(Debug, Default)]
pub(crate) struct DeliveryQueue {
    /// The current page of retained messages. It is sent before any live message.
    pub(crate) retained: Option<Box<QueuedSet>>,
    live: VecDeque<(PartitionKey, QueuedSet)>,
    /// The size of the sets in `live`.
    live_len: usize,
    /// The deliveries that the dispatch in progress has matched.
    pub(crate) staged: Deliveries,
    /// The next offset to read, for each partition in which the session lags.
    pub(crate) cursors: BTreeMap<PartitionKey, Offset>,
}

impl DeliveryQueue {
    /// The size of the queued live messages in bytes.
    pub(crate) fn live_len(&self) -> usize {
        self.live_len
    }

    pub(crate) fn push(&mut self, partition: PartitionKey, queued: QueuedSet) {
        self.live_len += queued.set.memory_len();
        self.live.push_back((partition, queued));
    }

    /// The set to send from next. Live messages wait while `awaits_retained`.
    pub(crate) fn front(&mut self, awaits_retained: bool) -> Option<&mut QueuedSet> {
        match &mut self.retained {
            Some(page) => Some(page),
            None if awaits_retained => None,
            None => self.live.front_mut().map(|(_, queued)| queued),
        }
    }

    /// Removes the set that [`DeliveryQueue::front`] returned.
    pub(crate) fn pop_front(&mut self) {
        if self.retained.take().is_none()
            && let Some((_, queued)) = self.live.pop_front()
        {
            self.live_len -= queued.set.memory_len();
        }
        if self.live.is_empty() && self.live.capacity() > 4 {
            self.live = VecDeque::new();
        }
    }

    /// Drops the queued live messages. The session reads them from the log again later.
    pub(crate) fn release(&mut self) {
        for (partition, queued) in std::mem::take(&mut self.live).into_iter().rev() {
            let first = queued
                .deliveries
                .list
                .front()
                .expect("a queued set has a delivery");
            self.cursors
                .insert(partition, queued.set.entry(first.index).offset);
        }
        self.live_len = 0;
    }
}
