//! Gathers the records of one core into batches and delivers them to a partition's leader.
//!
//! The writer is an idempotent producer (KIP-98): it numbers its batches, keeps at most five in
//! flight, and resends them after an error or a leader change. A record is therefore stored at most
//! once and in push order. There is no linger time: a batch is sent when the writer's task runs,
//! which is after the other ready tasks of the core have pushed their records.

mod fenced;
mod receipt;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use super::read::RESPONSE_TIMEOUT;
use highwater_protocol_peer::{Append, AppendOutcome, PeerRejection, Response};
use highwater_record::{BatchBuilder, Flags, Producer, StagedBatch};
use highwater_runtime::task::timeout;
use highwater_runtime::{Gauge, interval, warn};
use highwater_types::{
    BrokerId, FenceEpoch, Knob, LeaderEpoch, ProducerEpoch, ProducerId, TopicIdPartition, plant,
};

use super::append::{Source, append_and_commit};
use super::{Origin, Router, encode_batch, next_producer_id};
pub use fenced::{Fencing, Reroute};
use receipt::Outcome;
pub use receipt::{Completer, DeliveryFailed, Receipt};

/// The leader detects duplicates of a producer's last five batches (KIP-98).
const IN_FLIGHT_MAX: usize = 5;

/// A batch takes no more records once it has this many bytes.
const BATCH_BYTES: Knob<usize> = Knob::new("writer.batch.bytes", 256 << 10);

/// How long a batch is retried. Kafka's producer: `delivery.timeout.ms`.
pub const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// Only reserves space in a batch; the real fields are set when it is sent.
const UNASSIGNED: Producer = Producer {
    id: ProducerId(0),
    epoch: ProducerEpoch(0),
    base_sequence: 0,
};

/// Appends records to one partition with acks=all. Dropping it ends its task once the pushed
/// records are committed or have failed.
pub struct PartitionWriter {
    queue: Rc<RefCell<Queue>>,
    flags: Flags,
}

/// The state that a writer shares with its task.
#[derive(Default)]
struct Queue {
    /// The batches that were not sent yet. The last one takes new records.
    unsent: VecDeque<BatchBuilder>,
    /// The outcomes of all uncommitted batches, oldest first.
    outcomes: VecDeque<Rc<Outcome>>,
    /// The size of all uncommitted batches.
    bytes: usize,
    /// `bytes` when a batch was last opened or completed.
    gauge: Gauge,
    task: Option<Waker>,
    is_dropped: bool,
}

impl PartitionWriter {
    /// Starts a writer on the calling core. Its batches have the batch-level `flags`.
    pub fn new(router: &Rc<Router>, partition: TopicIdPartition, flags: Flags) -> Self {
        Self::with_fencing(router, partition, flags, None)
    }

    /// Like [`PartitionWriter::new`], for records of one routing epoch and one fence epoch.
    pub fn with_fencing(
        router: &Rc<Router>,
        partition: TopicIdPartition,
        flags: Flags,
        fencing: Option<Fencing>,
    ) -> Self {
        let (admitted, reroute) = fencing.map(|given| (given.admitted, given.reroute)).unzip();
        let queue = Rc::default();
        let task = WriterTask {
            router: Rc::clone(router),
            partition,
            admitted,
            queue: Rc::clone(&queue),
            producer: None,
            batches: VecDeque::new(),
            in_flight: VecDeque::new(),
            leader: None,
            is_accepted: false,
        };
        router
            .broker
            .runtime()
            .spawn("partition writer", task.run(reroute));
        Self { queue, flags }
    }

    /// This writer, which shows [`PartitionWriter::queued_len`] in `gauge`.
    #[must_use]
    pub fn with_gauge(self, gauge: Gauge) -> Self {
        self.queue.borrow_mut().gauge = gauge;
        self
    }

    /// The receipt of the oldest batch, unless all are committed or have failed.
    #[must_use]
    pub fn oldest(&self) -> Option<Receipt> {
        self.queue.borrow().outcomes.front().map(Receipt::new)
    }

    /// The size of all uncommitted batches in bytes.
    #[inline]
    #[must_use]
    pub fn queued_len(&self) -> usize {
        self.queue.borrow().bytes
    }

    /// The receipt of the last batch, unless all are committed or have failed.
    #[must_use]
    pub fn uncommitted(&self) -> Option<Receipt> {
        self.queue.borrow().outcomes.back().map(Receipt::new)
    }

    /// Lets `push` add at least one record to the open batch, and returns that batch's receipt.
    #[inline]
    pub fn push(&self, push: impl FnOnce(&mut BatchBuilder)) -> Receipt {
        let queue = &mut *self.queue.borrow_mut();
        if queue
            .unsent
            .back()
            .is_none_or(|batch| batch.len() >= BATCH_BYTES.get())
        {
            let batch = BatchBuilder::new(self.flags, 0, Some(UNASSIGNED), 1 << 10);
            queue.gauge.set(queue.bytes);
            queue.outcomes.push_back(Rc::default());
            queue.unsent.push_back(batch);
            queue.task.take().into_iter().for_each(Waker::wake);
        }
        let batch = queue.unsent.back_mut().expect("a batch is open");
        let before = batch.len();
        push(batch);
        queue.bytes += batch.len() - before;
        Receipt::new(queue.outcomes.back().expect("one for each batch"))
    }
}

impl Drop for PartitionWriter {
    fn drop(&mut self) {
        let mut queue = self.queue.borrow_mut();
        queue.is_dropped = true;
        queue.task.take().into_iter().for_each(Waker::wake);
    }
}

/// One attempt to append a batch.
struct Attempt {
    response: Pin<Box<dyn Future<Output = Response<Append>>>>,
    /// Whether all earlier batches were committed when it was sent.
    was_first: bool,
}

struct WriterTask {
    router: Rc<Router>,
    partition: TopicIdPartition,
    /// See [`Fencing::admitted`].
    admitted: Option<FenceEpoch>,
    queue: Rc<RefCell<Queue>>,
    /// The producer fields of the first of `batches`; `None` until an id is allocated.
    producer: Option<Producer>,
    /// The closed, uncommitted batches, each with the time at which it fails.
    batches: VecDeque<(StagedBatch, Duration)>,
    /// The attempts for the first of `batches`.
    in_flight: VecDeque<Attempt>,
    /// The leader that the attempts were sent to.
    leader: Option<(BrokerId, LeaderEpoch)>,
    /// Whether `leader` committed the previous batch. Until then only one batch is in flight,
    /// because a leader without state for this producer accepts any sequence number.
    is_accepted: bool,
}

impl WriterTask {
    async fn run(mut self, reroute: Option<Reroute>) {
        let broker = std::sync::Arc::clone(&self.router.broker);
        let runtime = broker.runtime();
        while !self.batches.is_empty() || self.await_records().await {
            let reply = match self.send().await {
                Err(why) => Err(PeerRejection::unavailable(why)),
                Ok(()) => match timeout(runtime, interval::POLL, self.next_response()).await {
                    Some(Some(reply)) => reply,
                    None if self.is_expired() => Err(PeerRejection::unavailable(
                        "the ISR did not acknowledge them",
                    )),
                    Some(None) | None => continue,
                },
            };
            if let Ok(AppendOutcome::Fenced(next_sequence)) = reply {
                return self.run_fenced(next_sequence, reroute).await;
            }
            if !self.handle_response(reply) {
                runtime.sleep(interval::RETRY).await;
            }
        }
    }

    /// Waits until a record is pushed. Returns `false` if the writer was dropped instead.
    async fn await_records(&self) -> bool {
        poll_fn(|context| {
            let mut queue = self.queue.borrow_mut();
            if queue.unsent.is_empty() && !queue.is_dropped {
                queue.task = Some(context.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(!queue.unsent.is_empty())
        })
        .await
    }

    /// Waits for the response to the oldest attempt. Returns `None` if another batch can be sent.
    async fn next_response(&mut self) -> Option<Response<Append>> {
        let has_room = self.in_flight.len() < self.window();
        poll_fn(|context| {
            let oldest = self.in_flight.front_mut().expect("a batch was sent");
            if let Poll::Ready(reply) = oldest.response.as_mut().poll(context) {
                return Poll::Ready(Some(reply));
            }
            let mut queue = self.queue.borrow_mut();
            if has_room && !queue.unsent.is_empty() {
                return Poll::Ready(None);
            }
            queue.task = has_room.then(|| context.waker().clone());
            Poll::Pending
        })
        .await
    }

    fn window(&self) -> usize {
        if self.is_accepted { IN_FLIGHT_MAX } else { 1 }
    }

    fn is_expired(&self) -> bool {
        let now = self.router.broker.runtime().mono();
        self.batches
            .front()
            .is_some_and(|(_, deadline)| now >= *deadline)
    }

    /// Closes the oldest unsent batch. Returns whether there was one.
    fn close_batch(&mut self) -> bool {
        let Some(batch) = self.queue.borrow_mut().unsent.pop_front() else {
            return false;
        };
        let deadline = self.router.broker.runtime().mono() + DELIVERY_TIMEOUT;
        self.batches.push_back((batch.finish(), deadline));
        true
    }

    /// Sends batches until the window is full. On success at least one is in flight.
    async fn send(&mut self) -> Result<(), String> {
        if self.batches.is_empty() {
            self.close_batch();
        }
        let first = match self.producer {
            Some(producer) => producer,
            None => {
                let id = next_producer_id(&self.router.broker).await;
                let id = id.map_err(|error| error.to_string())?;
                *self.producer.insert(Producer { id, ..UNASSIGNED })
            }
        };
        let leader = self.router.leader(self.partition);
        if std::mem::replace(&mut self.leader, leader) != leader {
            self.abandon_attempts();
        }
        let (leader, _) = leader.ok_or("the partition has no leader")?;
        while self.in_flight.len() < self.window()
            && (self.in_flight.len() < self.batches.len() || self.close_batch())
        {
            let index = self.in_flight.len();
            let earlier = self.batches.range(..index);
            let producer = earlier.fold(first, |producer, (batch, _)| after(producer, batch));
            let batch = &mut self.batches[index].0;
            batch.set_producer(producer);
            let origin =
                (self.admitted).and_then(|epoch| Origin::local(&self.router.broker, epoch));
            self.in_flight.push_back(Attempt {
                response: send_to(&self.router, leader, self.partition, batch, origin),
                was_first: index == 0,
            });
        }
        Ok(())
    }

    /// Handles the response to the oldest batch. Returns whether the batch is committed.
    fn handle_response(&mut self, reply: Response<Append>) -> bool {
        let broker = &self.router.broker;
        let was_first = self
            .in_flight
            .pop_front()
            .is_some_and(|batch| batch.was_first);
        match reply {
            Ok(AppendOutcome::Committed) => {
                self.complete_oldest();
                self.is_accepted = true;
                return true;
            }
            // The partition lost committed batches, in an unclean election for example. It has none
            // of the remaining ones, so numbering them again stores nothing twice. For a later
            // batch the gap may only mean that it overtook an earlier one.
            Ok(AppendOutcome::SequenceGap) if was_first => {
                broker.runtime().mark("writer.sequence-gap");
                self.bump_epoch();
            }
            Err(PeerRejection::Impossible(why)) => self.fail_all(&why),
            _ if broker
                .metadata()
                .state()
                .partition_by_id(self.partition)
                .is_none() =>
            {
                self.fail_all("the topic was deleted");
            }
            Err(why) if self.is_expired() => {
                self.fail_all(&format!("{why} (retried for {DELIVERY_TIMEOUT:?})"));
            }
            _ => {
                broker.runtime().mark("writer.retry");
                plant!("retry-renumbered" => self.bump_epoch());
            }
        }
        self.abandon_attempts();
        false
    }

    /// Reports that the oldest batch is committed.
    fn complete_oldest(&mut self) {
        let (batch, _) = self.batches.pop_front().expect("a batch is closed");
        self.producer = self.producer.map(|producer| after(producer, &batch));
        let mut queue = self.queue.borrow_mut();
        queue.bytes -= batch.len();
        queue.gauge.set(queue.bytes);
        let outcome = queue.outcomes.pop_front().expect("one for each batch");
        outcome.complete(Ok(()));
    }

    /// Stops waiting for responses, so that all closed batches are sent again.
    fn abandon_attempts(&mut self) {
        self.in_flight.clear();
        self.is_accepted = false;
    }

    /// Starts a new sequence. Its first batch fences delayed attempts of the old one.
    fn bump_epoch(&mut self) {
        self.producer = self.producer.and_then(|old| {
            let epoch = ProducerEpoch(old.epoch.0.checked_add(1)?);
            Some(Producer {
                epoch,
                base_sequence: 0,
                ..old
            })
        });
    }

    /// Fails every uncommitted batch, so that no record is stored after a lost predecessor.
    fn fail_all(&mut self, why: &str) {
        let Router {
            broker,
            failed_deliveries,
            ..
        } = &*self.router;
        failed_deliveries.set(failed_deliveries.get() + 1);
        broker.runtime().mark("writer.failed");
        let catalog = broker.catalog();
        let topic = catalog
            .with_id(self.partition.topic)
            .map_or("?", |topic| &topic.name);
        let partition = self.partition.partition;
        warn!(
            broker.runtime(),
            topic = topic,
            partition = partition,
            "cannot append records to {topic}-{partition}: {why}; their clients get no \
             acknowledgement"
        );
        self.batches.clear();
        self.bump_epoch();
        let mut queue = self.queue.borrow_mut();
        queue.unsent.clear();
        queue.bytes = 0;
        queue.gauge.set(0);
        for outcome in queue.outcomes.drain(..) {
            outcome.complete(Err(DeliveryFailed));
        }
    }
}

/// Starts one attempt to append `batch` on `leader`. Attempts reach a leader in call order.
fn send_to(
    router: &Router,
    leader: BrokerId,
    partition: TopicIdPartition,
    batch: &mut StagedBatch,
    origin: Option<Origin>,
) -> Pin<Box<dyn Future<Output = Response<Append>>>> {
    if leader == router.broker.metadata().broker() {
        let source = origin.map_or(Source::Broker, Source::Connections);
        return Box::pin(append_and_commit(&router.broker, partition, batch, source));
    }
    router.broker.runtime().mark("writer.forwarded");
    let batch = encode_batch(partition, batch);
    if let Some(origin) = origin {
        let response = router.call(leader, origin.request(partition, batch), RESPONSE_TIMEOUT);
        return Box::pin(async move { response.await.map_err(PeerRejection::unavailable)? });
    }
    let request = Append {
        partition,
        batch,
        uses_reserve: false,
    };
    let response = router.call(leader, request, RESPONSE_TIMEOUT);
    Box::pin(async move { response.await.map_err(PeerRejection::unavailable)? })
}

/// The producer fields of the batch that follows `batch`. Sequence numbers wrap from `i32::MAX` to
/// 0 (KIP-98).
fn after(producer: Producer, batch: &StagedBatch) -> Producer {
    let next = producer
        .base_sequence
        .wrapping_add_unsigned(batch.facts().record_count);
    Producer {
        base_sequence: next & i32::MAX,
        ..producer
    }
}
