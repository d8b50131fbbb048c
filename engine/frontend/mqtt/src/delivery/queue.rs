//! The messages that wait for one connection. Any of them can be released and read again later.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use highwater_protocol_mqtt::QoS;
use highwater_types::{Offset, TopicIdPartition};

use super::memory::{DeliveryMemory, Reservation};
use super::message_set::MessageSet;
use super::references::References;
use crate::filter::{filter_cost, is_presence};
use crate::mapping::offsets::{OffsetRanges, StartOffsets};
use crate::session::{Reference, Subscription, Subscriptions};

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
    /// The partition of the messages, unless a [`Reference`] says otherwise.
    pub(crate) partition: TopicIdPartition,
    pub(crate) set: Rc<MessageSet>,
    pub(crate) deliveries: Deliveries,
    pub(super) reservation: Reservation,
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

    fn next_offset(&self) -> Offset {
        self.set.entry(self.next_index()).offset
    }

    /// The topic name of the message before the next one.
    fn last_sent_topic(&self) -> Option<&str> {
        let sent = self.next_index().checked_sub(1)?;
        Some(self.set.publish(self.set.entry(sent)).topic)
    }

    /// Returns `None` if there are no deliveries.
    pub(crate) fn new(
        (partition, set): (TopicIdPartition, &Rc<MessageSet>),
        deliveries: Deliveries,
        memory: &DeliveryMemory,
    ) -> Option<Self> {
        let len = deliveries.list.capacity() * size_of::<Delivery>()
            + deliveries.subscription_ids.capacity() * size_of::<u32>();
        (!deliveries.list.is_empty()).then(|| Self {
            partition,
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
    /// The last topic name that was read, or the cursor of a presence filter; empty at the start.
    pub(crate) after: String,
    pub(crate) subscription: Rc<Subscription>,
    /// The offsets of this SUBSCRIBE. A replaced subscription keeps its earlier ones.
    pub(crate) starts: Rc<StartOffsets>,
    /// Limits the scan to the messages that were published at these offsets. It is not stored: only
    /// bridges use it, and they drop their scans when they resume.
    pub(crate) only: Option<Rc<OffsetRanges>>,
}

impl RetainedScan {
    /// Whether the scan includes a message that was published at `offset` of `partition`.
    pub(crate) fn includes(&self, partition: TopicIdPartition, offset: Offset) -> bool {
        self.only.as_ref().is_none_or(|ranges| {
            (ranges.iter()).any(|(key, range)| *key == partition && range.contains(&offset))
        })
    }

    /// Whether the scan's filter was not unsubscribed.
    pub(crate) fn is_subscribed(&self, subscriptions: &Subscriptions) -> bool {
        let current = subscriptions.get(self.filter.as_str());
        current.is_some_and(|it| it.serial == self.subscription.serial)
    }
}

/// One page of the retained messages for a subscription.
pub(crate) struct Page {
    /// `None` if the page has no message.
    pub(crate) messages: Option<QueuedSet>,
    /// The topic name after which the next page starts; `None` on the last page.
    pub(crate) next: Option<String>,
}

/// The messages that wait for one connection: references first, then retained messages, then live
/// ones.
#[derive(Default)]
pub(crate) struct DeliveryQueue {
    /// `None` while there are none.
    references: Option<Box<References>>,
    /// The subscriptions that still get retained messages, in the order of their SUBSCRIBE.
    scans: VecDeque<RetainedScan>,
    /// The scans that start when no live message waits.
    deferred_scans: Vec<RetainedScan>,
    scan_cost: usize,
    scan_text_len: usize,
    /// The current page of the first scan, with its [`Page::next`].
    page: Option<Box<(QueuedSet, Option<String>)>>,
    live: VecDeque<QueuedSet>,
    /// The size of the sets in `live`.
    live_len: usize,
    /// The deliveries that the dispatch in progress has matched.
    pub(crate) staged: Deliveries,
    /// The next offset to read, for each partition in which the session lags.
    pub(crate) cursors: BTreeMap<TopicIdPartition, Offset>,
    /// Counts the replays. A read that began before one lacks its records, and must be abandoned.
    pub(crate) rewind_count: u64,
}

impl DeliveryQueue {
    /// The size of the queued live messages in bytes.
    pub(crate) fn live_len(&self) -> usize {
        self.live_len
    }

    /// The number of queued live messages.
    pub(crate) fn live_count(&self) -> usize {
        self.live.iter().map(|it| it.deliveries.list.len()).sum()
    }

    /// All sets that the queue keeps in memory.
    pub(super) fn sets(&self) -> impl Iterator<Item = &QueuedSet> {
        let loaded = self.references.iter().flat_map(|it| &it.loaded);
        loaded
            .chain(self.page.iter().map(|it| &it.0))
            .chain(&self.live)
    }

    pub(crate) fn push(&mut self, queued: QueuedSet) {
        self.live_len += queued.memory_len();
        self.live.push_back(queued);
    }

    /// The offset of the first record of `partition` that is neither sent nor with the tailer.
    pub(crate) fn first_unsent(&self, partition: TopicIdPartition) -> Option<Offset> {
        let queued = self.live.iter().find(|it| it.partition == partition);
        queued
            .map(QueuedSet::next_offset)
            .or(self.cursors.get(&partition).copied())
    }

    /// The references, to add to them or to load them.
    pub(crate) fn references(&mut self) -> &mut References {
        self.references.get_or_insert_default()
    }

    /// What is left of the queue that the session was imported with.
    pub(crate) fn imported(&self) -> impl Iterator<Item = Reference> {
        let pending = self
            .references
            .iter()
            .flat_map(|references| &references.pending);
        pending.copied().filter(Reference::is_imported)
    }

    /// Whether references must be read before they can be sent.
    pub(crate) fn needs_load(&self) -> bool {
        let references = self.references.as_ref();
        references.is_some_and(|it| it.loaded.is_none() && !it.pending.is_empty())
    }

    /// The pending scans, each with the last topic name that it has sent.
    pub(crate) fn scans(&self) -> impl Iterator<Item = (&RetainedScan, &str)> {
        let mut sent = self.page.as_ref().and_then(|page| page.0.last_sent_topic());
        self.scans
            .iter()
            .chain(&self.deferred_scans)
            .map(move |scan| (scan, sent.take().unwrap_or(&scan.after)))
    }

    /// The sum of [`filter_cost`] over the pending scans.
    pub(crate) fn scan_cost(&self) -> usize {
        self.scan_cost
    }

    /// Ends the first scans for as long as their filters are unsubscribed. Later ones end when they
    /// come first, so that an UNSUBSCRIBE need not visit them all.
    pub(crate) fn skip_unsubscribed(&mut self, subscriptions: &Subscriptions) {
        while let Some(first) = self.scans.front() {
            if first.is_subscribed(subscriptions) {
                return;
            }
            self.page = None;
            self.advance_scan(None);
        }
    }

    pub(crate) fn push_scan(&mut self, scan: RetainedScan) {
        self.count_scan(&scan);
        self.scans.push_back(scan);
    }

    /// Adds a scan that starts after the backlog.
    pub(crate) fn defer_scan(&mut self, scan: RetainedScan) {
        self.count_scan(&scan);
        self.deferred_scans.push(scan);
    }

    /// Drops the scans that a session was resumed with, before any of them has started.
    pub(crate) fn drop_resumed_scans(&mut self) {
        while !self.scans.is_empty() {
            self.advance_scan(None);
        }
    }

    fn count_scan(&mut self, scan: &RetainedScan) {
        self.scan_cost += filter_cost(&scan.filter);
        self.scan_text_len += scan.filter.len();
    }

    /// The length of the filters of the pending scans, in bytes.
    pub(crate) fn scan_text_len(&self) -> usize {
        self.scan_text_len
    }

    /// Whether live messages wait, in the queue or in the log.
    pub(crate) fn has_backlog(&self) -> bool {
        !self.live.is_empty() || !self.cursors.is_empty()
    }

    /// Starts the deferred scans if the backlog is sent. They then cover the records below the
    /// offsets of `tails`, which are those of the tailer.
    pub(crate) fn start_deferred_scans(&mut self, tails: impl FnOnce() -> StartOffsets) {
        if !self.deferred_scans.is_empty() && !self.has_backlog() {
            let tails = tails();
            let start = |scan: RetainedScan| RetainedScan {
                starts: Rc::new(scan.starts.raised(&tails)),
                ..scan
            };
            self.scans.extend(
                std::mem::take(&mut self.deferred_scans)
                    .into_iter()
                    .map(start),
            );
        }
    }

    /// Whether the session must read, retained messages or the log, before anything can be sent.
    pub(crate) fn needs_read(&self) -> bool {
        if self.scans.is_empty() {
            self.live.is_empty() && !(self.cursors.is_empty() && self.deferred_scans.is_empty())
        } else {
            self.page.is_none()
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
        self.scan_text_len -= ended.filter.len();
        if self.scans.is_empty() {
            self.scans = VecDeque::new();
        }
    }

    /// The set to send from next, and its references if it has any.
    pub(crate) fn front(&mut self) -> Option<(&mut QueuedSet, Option<&mut VecDeque<Reference>>)> {
        if let Some(References { pending, loaded }) = self.references.as_deref_mut() {
            // Nothing overtakes a resend (MQTT 5, 4.6), or an imported queue.
            let is_older = |next: &Reference| next.is_resend() || next.is_imported();
            if loaded.is_some() || pending.front().is_some_and(is_older) {
                return Some((loaded.as_mut()?, Some(pending)));
            }
        }
        let queued = if self.scans.is_empty() {
            self.live.front_mut()
        } else {
            self.page.as_mut().map(|page| &mut page.0)
        };
        Some((queued?, None))
    }

    /// Removes the set that [`DeliveryQueue::front`] returned.
    pub(crate) fn pop_front(&mut self) {
        if self.unload_references() {
            self.references.take_if(|it| it.pending.is_empty());
        } else if let Some(page) = self.page.take() {
            self.advance_scan(page.1);
        } else if let Some(queued) = self.live.pop_front() {
            self.live_len -= queued.memory_len();
        }
        if self.live.is_empty() {
            self.live = VecDeque::new();
        }
    }

    /// Drops the messages of the references. Returns whether any were loaded.
    fn unload_references(&mut self) -> bool {
        self.references
            .as_mut()
            .is_some_and(|it| it.loaded.take().is_some())
    }

    /// Drops the queued messages, so that the session reads them again later. Returns whether there
    /// were any.
    pub(crate) fn release(&mut self) -> bool {
        let was_empty = !self.unload_references() && self.page.is_none() && self.live.is_empty();
        if let Some(page) = self.page.take()
            && !is_presence(&self.scans[0].filter)
            && let Some(sent) = page.0.last_sent_topic()
        {
            self.scans[0].after = sent.to_owned();
        }
        for queued in std::mem::take(&mut self.live).into_iter().rev() {
            self.cursors.insert(queued.partition, queued.next_offset());
        }
        self.live_len = 0;
        !was_empty
    }
}
