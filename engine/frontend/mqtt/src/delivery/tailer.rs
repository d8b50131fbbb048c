//! Follows the partitions that a core's subscribers read.
//!
//! Each record is read and matched once per core, however many subscribers there are.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use highwater_broker::access::ReadFailure;
use highwater_metadata::MetadataState;
use highwater_metadata::mapping::TopicHistory;
use highwater_protocol_mqtt::ReasonCode;
use highwater_record::FrameView;
use highwater_runtime::task::yield_now;
use highwater_runtime::{interval, warn};
use highwater_types::{Knob, Offset, TopicIdPartition, plant};

use super::dispatch::{Reader, dispatch};
use super::match_budget::MatchBudget;
use super::memory::SHARED_PAYLOAD_BYTES_MIN;
use super::trie::{Owner, Scope};
use super::{DeliveryHub, Subscriber, presence};
use crate::context::{MqttContext, stats};
use crate::mapping::source::{self, RecordMapper};

/// The size of one read from the log.
pub(crate) const READ_BYTES: Knob<u32> = Knob::new("mqtt.read.bytes", 128 << 10);

/// A session with this many queued bytes starts to lag.
const QUEUED_BYTES_MAX: Knob<usize> = Knob::new("mqtt.session.queue.bytes", 1 << 20);

/// The partitions that a core follows, each in a task of its own.
#[derive(Default)]
pub(crate) struct Tailer {
    /// The offset up to which each partition was dispatched. A task ends when its entry is removed.
    positions: RefCell<BTreeMap<TopicIdPartition, Rc<Cell<Offset>>>>,
    /// The partitions that were unavailable when this core began to read, and that none of its
    /// subscriptions can match under this history. Following them from their start would delay the
    /// first subscription that can.
    deferred: RefCell<BTreeMap<TopicIdPartition, Arc<TopicHistory>>>,
}

impl Tailer {
    /// The offset up to which `partition` was dispatched, if it is followed.
    pub(crate) fn position(&self, partition: TopicIdPartition) -> Option<Offset> {
        self.positions.borrow().get(&partition).map(|it| it.get())
    }

    /// The offset below which a subscriber with these `cursors` may get the records of `partition`:
    /// see [`MetadataState::delivery_limit`]. Without cursors, that is the tailer's own limit.
    pub(crate) fn limit(
        &self,
        state: &MetadataState,
        partition: TopicIdPartition,
        cursors: &BTreeMap<TopicIdPartition, Offset>,
    ) -> Offset {
        state.delivery_limit(partition, |other| {
            let position = cursors
                .get(&other)
                .copied()
                .or_else(|| self.position(other));
            position
                .or_else(|| (!self.deferred.borrow().contains_key(&other)).then_some(Offset::ZERO))
        })
    }

    /// The positions of all partitions that are followed.
    pub(crate) fn positions(&self) -> Vec<(TopicIdPartition, Offset)> {
        let positions = self.positions.borrow();
        positions
            .iter()
            .map(|(partition, it)| (*partition, it.get()))
            .collect()
    }

    /// Follows `partition` from `from`, unless it is followed already.
    pub(crate) fn follow(&self, hub: &Rc<DeliveryHub>, partition: TopicIdPartition, from: Offset) {
        self.deferred.borrow_mut().remove(&partition);
        self.positions
            .borrow_mut()
            .entry(partition)
            .or_insert_with(|| {
                let position = Rc::new(Cell::new(from));
                let task = tail(Rc::clone(hub), partition, Rc::clone(&position));
                hub.runtime().spawn("mqtt tailer", task);
                position
            });
    }

    /// Does not follow `partition` for as long as its topic has this `history`.
    pub(crate) fn defer(&self, partition: TopicIdPartition, history: Arc<TopicHistory>) {
        self.deferred.borrow_mut().insert(partition, history);
    }

    pub(crate) fn is_deferred(
        &self,
        partition: TopicIdPartition,
        history: &Arc<TopicHistory>,
    ) -> bool {
        self.deferred.borrow().get(&partition) == Some(history)
    }

    /// Whether `partition` is deferred under any history.
    pub(crate) fn was_deferred(&self, partition: TopicIdPartition) -> bool {
        self.deferred.borrow().contains_key(&partition)
    }

    /// Stops following the partitions that are not in `wanted`, which is sorted.
    pub(crate) fn retain(&self, wanted: &[(TopicIdPartition, Arc<TopicHistory>)]) {
        let is_wanted =
            |key: &TopicIdPartition| wanted.binary_search_by_key(key, |it| it.0).is_ok();
        self.positions.borrow_mut().retain(|key, _| is_wanted(key));
        self.deferred.borrow_mut().retain(|key, _| is_wanted(key));
    }
}

async fn tail(hub: Rc<DeliveryHub>, partition: TopicIdPartition, position: Rc<Cell<Offset>>) {
    let runtime = hub.runtime();
    let limit = || {
        hub.tailer.limit(
            &hub.ctx.broker.metadata().state(),
            partition,
            &BTreeMap::new(),
        )
    };
    let (mut is_at_boundary, mut budget) = (false, MatchBudget::default());
    loop {
        let from = position.get();
        while is_at_boundary && limit() <= from && Rc::strong_count(&position) > 1 {
            runtime.mark("mqtt.tailer-at-boundary");
            runtime.sleep(interval::RETRY).await;
        }
        let wait = budget.read_wait();
        let read = source::follow(&hub.router, partition, from, READ_BYTES.get(), wait).await;
        if Rc::strong_count(&position) == 1 {
            return;
        }
        match read {
            Ok(records) => {
                let end = records.end().min(limit().max(from));
                is_at_boundary = end < records.end();
                let reader = Reader::Tailer {
                    queued_bytes_max: QUEUED_BYTES_MAX.get(),
                    is_large_read: records.stored_len() >= SHARED_PAYLOAD_BYTES_MIN.get(),
                };
                let scope = excluded_owner(&hub, &budget)
                    .map_or(Scope::All, |it| exclude(&hub, it, (partition, from)));
                let frames = (partition, records.frames());
                position.set(deliver(&hub, frames, end, (scope, &mut budget), reader));
                if !budget.end_read(&hub.trie.borrow(), records.stored_len()) {
                    continue;
                }
            }
            Err(ReadFailure::OutOfRange { start, .. }) if from < start => {
                pass_deleted(&hub, (partition, from, start));
                position.set(start);
            }
            Err(ReadFailure::OutOfRange { end, .. }) => {
                let catalog = hub.ctx.broker.catalog();
                let topic = catalog.with_id(partition.topic).map_or("?", |it| &it.name);
                warn!(
                    runtime,
                    topic = topic,
                    partition = partition.partition,
                    "{topic}-{} lost committed records: it ends at offset {end}, and MQTT \
                     subscribers have read up to {from}. Disconnecting them",
                    partition.partition
                );
                position.set(end);
                hub.blocks.clear();
                hub.close_subscribers(ReasonCode::UNSPECIFIED_ERROR);
            }
            Err(ReadFailure::Unavailable) => runtime.sleep(interval::RETRY).await,
        }
        // The subscribers write before the next read.
        yield_now().await;
    }
}

/// Called when the tailer skips the deleted offsets `[from, start)`. Stored sessions start to lag, and
/// then read the copies of their messages.
fn pass_deleted(hub: &DeliveryHub, (partition, from, start): (TopicIdPartition, Offset, Offset)) {
    let mut is_missed = false;
    let subscribers = hub.subscribers.borrow();
    for subscriber in subscribers
        .values()
        .filter(|it| it.subscriptions().reads_log())
    {
        if subscriber.session.borrow().stored.is_some() {
            hub.runtime().mark("mqtt.tailer-behind-retention");
            subscriber.lag_from(partition, from);
        } else {
            is_missed = true;
            on_deleted(hub, subscriber, (partition, from, start));
        }
    }
    if is_missed {
        report_deleted(&hub.ctx, (partition, from, start), None);
    }
}

/// Reports and returns the user whose subscriptions the tailer skips; its sessions then read the log
/// themselves.
fn excluded_owner(hub: &DeliveryHub, budget: &MatchBudget) -> Option<Owner> {
    let subscribers = hub.subscribers.borrow();
    let mut reading = subscribers
        .values()
        .filter(|it| it.subscriptions().reads_log());
    if hub.runtime().buggify("mqtt.exclude-owner") {
        return Some(reading.next()?.owner);
    }
    let excluded = budget.excluded()?;
    let principal = reading
        .find(|it| it.owner == excluded.owner)?
        .identity
        .owner();
    hub.ctx
        .broker
        .limit_monitor()
        .report(&excluded.exceeded(principal));
    Some(excluded.owner)
}

/// Makes the sessions of `owner` lag at `from`, and returns the scope of the others.
fn exclude(
    hub: &DeliveryHub,
    owner: Owner,
    (partition, from): (TopicIdPartition, Offset),
) -> Scope {
    hub.runtime().mark("mqtt.owner-excluded");
    plant!("excluded-owner-skips-records" => let from = from.plus(1));
    for subscriber in hub.subscribers.borrow().values() {
        if subscriber.owner == owner && subscriber.subscriptions().reads_log() {
            subscriber.lag_from(partition, from);
        }
    }
    Scope::Without(owner)
}

/// Dispatches the `frames` below `end`, which are all that matter there. Returns the offset at which
/// to continue.
pub(crate) fn deliver<'a>(
    hub: &DeliveryHub,
    (partition, frames): (TopicIdPartition, impl Iterator<Item = FrameView<'a>>),
    end: Offset,
    search: (Scope, &mut MatchBudget),
    reader: Reader,
) -> Offset {
    let frames = frames.take_while(|frame| frame.offset < end);
    let mut mapper = RecordMapper::new(&hub.ctx.broker, partition).with_backlog();
    let messages = mapper.messages(frames);
    let dispatched = dispatch((partition, messages), search, reader, hub);
    stats::add(&hub.ctx.stats.dropped_headers, dispatched.dropped_headers);
    dispatched.stopped_at.unwrap_or(end)
}

/// Called when `subscriber` skips the deleted offsets `[from, start)`.
pub(super) fn on_deleted(
    hub: &DeliveryHub,
    subscriber: &Subscriber,
    (partition, from, start): (TopicIdPartition, Offset, Offset),
) {
    presence::on_deleted(hub, subscriber, partition, start);
    let mut session = subscriber.session.borrow_mut();
    session.on_deleted(partition, from..start);
}

/// Reports that the offsets `[from, start)` were deleted before `reader` read them: a client id, a
/// shared subscription, or `None` for the tailer.
pub(crate) fn report_deleted(
    ctx: &MqttContext,
    (partition, from, start): (TopicIdPartition, Offset, Offset),
    reader: Option<&str>,
) {
    let runtime = ctx.broker.runtime();
    runtime.mark("mqtt.deleted-unread");
    stats::add(&ctx.stats.deleted_offsets, start.since(from));
    if ctx.deleted_log.allows(runtime.mono()) {
        let catalog = ctx.broker.catalog();
        let topic = catalog.with_id(partition.topic).map_or("?", |it| &it.name);
        let reader = reader.map_or("the MQTT subscribers of this broker".to_owned(), |id| {
            format!("the MQTT session {:?}", &id[..id.floor_char_boundary(128)])
        });
        warn!(
            runtime,
            topic = topic,
            partition = partition.partition,
            "offsets {from} to {} of {topic}-{} were deleted before {reader} read them; raise \
             retention.ms or retention.bytes",
            start.0 - 1,
            partition.partition
        );
    }
}
