//! The messages that wait for one connection. Any of them can be released and read again later.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use highwater_partition::PartitionKey;
use highwater_protocol_mqtt::QoS;
use highwater_types::Offset;

use crate::memory::{DeliveryMemory, Reservation};
use crate::message_set::MessageSet;
use crate::session::{StartOffsets, Subscription};
use crate::trie::filter_cost;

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
    reservation: Reservation,
}

impl QueuedSet {
    /// The size of the set and of the deliveries, in bytes.
    fn memory_len(&self) -> usize {
        self.set.memory_len() + self.reservation.len
    }

    /// The index in the set of the next message to send.
    fn next_index(&self) -> u32 {
        let next = self.deliveries.list.front();
        next.expect("a queued set has a delivery").index
    }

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
            reservation: memory.reserve(len),
        })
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

/// One page of the retained messages for a subscription.
pub(crate) struct Page {
    /// `None` if the page has no message.
    pub(crate) messages: Option<QueuedSet>,
    /// The topic name after which the next page starts; `None` on the last page.
    pub(crate) next: Option<String>,
}

/// The messages that wait for one connection. Retained messages come before live ones.
#[derive(Default)]
pub(crate) struct DeliveryQueue {
    /// The subscriptions that still get retained messages, in the order of their SUBSCRIBE.
    scans: VecDeque<RetainedScan>,
    scan_cost: usize,
    /// The current page of the first scan, with its [`Page::next`].
    page: Option<Box<(QueuedSet, Option<String>)>>,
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
        self.live_len += queued.memory_len();
        self.live.push_back((partition, queued));
    }

    /// The sum of [`filter_cost`] over the pending scans.
    pub(crate) fn scan_cost(&self) -> usize {
        self.scan_cost
    }

    /// Ends the first scans for as long as their filters are unsubscribed. Later ones end when they
    /// come first, so that an UNSUBSCRIBE need not visit them all.
    pub(crate) fn skip_unsubscribed(
        &mut self,
        subscriptions: &BTreeMap<Box<str>, Rc<Subscription>>,
    ) {
        while let Some(first) = self.scans.front() {
            // A replacement shares the start offsets; a subscription after an UNSUBSCRIBE does not.
            let current = subscriptions.get(first.filter.as_str());
            if current.is_some_and(|it| Rc::ptr_eq(&it.starts, &first.subscription.starts)) {
                return;
            }
            self.page = None;
            self.advance_scan(None);
        }
    }

    pub(crate) fn push_scan(&mut self, scan: RetainedScan) {
        self.scan_cost += filter_cost(&scan.filter);
        self.scans.push_back(scan);
    }

    /// Whether the session must read, retained messages or the log, before anything can be sent.
    pub(crate) fn needs_read(&self) -> bool {
        match self.scans.is_empty() {
            true => self.live.is_empty() && !self.cursors.is_empty(),
            false => self.page.is_none(),
        }
    }

    /// The scan whose next page is needed, if there is one.
    pub(crate) fn next_scan(&self) -> Option<RetainedScan> {
        self.scans.front().filter(|_| self.page.is_none()).cloned()
    }

    /// Queues the `page` that was read for `scan`, unless the client has unsubscribed meanwhile.
    pub(crate) fn push_page(&mut self, scan: &RetainedScan, page: Page) {
        let first = self.scans.front();
        if first.is_some_and(|first| Rc::ptr_eq(&first.subscription, &scan.subscription)) {
            match page.messages {
                Some(messages) => self.page = Some(Box::new((messages, page.next))),
                None => self.advance_scan(page.next),
            }
        }
    }

    fn advance_scan(&mut self, next: Option<String>) {
        if let Some(next) = next {
            self.scans[0].after = next;
            return;
        }
        let ended = self.scans.pop_front().expect("a scan is in progress");
        self.scan_cost -= filter_cost(&ended.filter);
        if self.scans.is_empty() {
            self.scans = VecDeque::new();
        }
    }

    /// The set to send from next.
    pub(crate) fn front(&mut self) -> Option<&mut QueuedSet> {
        match self.scans.is_empty() {
            true => self.live.front_mut().map(|(_, queued)| queued),
            false => self.page.as_mut().map(|page| &mut page.0),
        }
    }

    /// Removes the set that [`DeliveryQueue::front`] returned.
    pub(crate) fn pop_front(&mut self) {
        if let Some(page) = self.page.take() {
            self.advance_scan(page.1);
        } else if let Some((_, queued)) = self.live.pop_front() {
            self.live_len -= queued.memory_len();
        }
        if self.live.is_empty() {
            self.live = VecDeque::new();
        }
    }

    /// Drops the queued messages, so that the session reads them again later. Returns whether there
    /// were any.
    pub(crate) fn release(&mut self) -> bool {
        let was_empty = self.page.is_none() && self.live.is_empty();
        if let Some(page) = self.page.take()
            && let Some(sent) = page.0.next_index().checked_sub(1)
        {
            let set = &page.0.set;
            self.scans[0].after = set.publish(set.entry(sent)).topic.to_owned();
        }
        for (partition, queued) in std::mem::take(&mut self.live).into_iter().rev() {
            let next = queued.set.entry(queued.next_index());
            self.cursors.insert(partition, next.offset);
        }
        self.live_len = 0;
        !was_empty
    }
}
