//! Reads the topic into the state, and appends to it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::Broker;
use highwater_broker::access::{self, BrowseError, ReadFailure, Records, Router};
use highwater_metadata::NewTopic;
use highwater_protocol_peer::{AppendAt, PeerRejection};
use highwater_record::{BatchBuilder, Flags, NewRecord};
use highwater_runtime::task::{Semaphore, timeout, yield_now};
use highwater_runtime::{Charge, Table};
use highwater_types::{
    BrokerId, ClusterLevel, Growth, LeaderEpoch, MemoryKind, Offset, Principal, SCHEMAS_TOPIC,
    TopicIdPartition,
};

use crate::error::{Code, Error, Result};
use crate::record::Record;
use crate::state::State;

/// The size of one read.
const READ_BYTES: u32 = 256 << 10;

/// How long the leader may take to respond to one request.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// The largest schema fits, with the escapes of JSON.
const MESSAGE_BYTES_MAX: &str = "8388608";

/// How far a log was read. Within one leader epoch, committed records are never replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    partition: TopicIdPartition,
    epoch: LeaderEpoch,
    end: Offset,
}

impl Position {
    /// The same log, read up to `end`.
    fn at(self, end: Offset) -> Self {
        Self { end, ..self }
    }
}

/// One broker's view of the topic.
pub(crate) struct Topic {
    broker: Arc<Broker>,
    router: Rc<Router>,
    /// The result of applying the records below `position`.
    state: RefCell<Arc<State>>,
    /// `None` while there is no topic.
    position: Cell<Option<Position>>,
    reading: Semaphore,
    table: Table,
    charge: RefCell<Charge>,
}

impl Topic {
    pub(crate) fn new(broker: &Arc<Broker>) -> Self {
        let table = Table::new(MemoryKind::Schemas, broker.limit_monitor());
        Self {
            broker: Arc::clone(broker),
            router: Router::new(Arc::clone(broker)),
            state: RefCell::default(),
            position: Cell::new(None),
            reading: Semaphore::new(1),
            charge: RefCell::new(table.charge(&Principal::cluster(), 0)),
            table,
        }
    }

    /// The state as last read. While the result is held, the next change copies the state.
    pub(crate) fn state(&self) -> Arc<State> {
        Arc::clone(&self.state.borrow())
    }

    /// Where [`Topic::state`] ends.
    pub(crate) fn position(&self) -> Option<Position> {
        self.position.get()
    }

    /// The leader, if it is another broker.
    pub(crate) fn remote_leader(&self) -> Option<BrokerId> {
        let metadata = self.broker.metadata();
        let leader = metadata.state().topic(SCHEMAS_TOPIC)?.partitions[0].leader;
        leader.filter(|leader| *leader != metadata.broker())
    }

    /// The start of the log under its current leader; `None` if there is no topic.
    fn start(&self) -> Option<Position> {
        let metadata = self.broker.metadata().state();
        let topic = metadata.topic(SCHEMAS_TOPIC)?;
        Some(Position {
            partition: TopicIdPartition::new(topic.id, 0),
            epoch: topic.partitions[0].leader_epoch,
            end: Offset::ZERO,
        })
    }

    /// Reads all that was committed before this call. If `needs_index`, also parses the new schemas.
    ///
    /// # Errors
    /// [`Code::Unavailable`]. The state is then whole, but may be old.
    pub(crate) async fn catch_up(&self, needs_index: bool) -> Result<()> {
        let start = self.start();
        let end = match start {
            // Another broker may have created the topic.
            None if self.broker.lease_expired() => {
                let why = "this broker has no contact with the controller";
                return Err(unavailable(why));
            }
            None => None,
            Some(start) => {
                let end = self.router.committed_end(start.partition);
                let end = timeout(self.broker.runtime(), LEADER_TIMEOUT, end).await;
                Some(start.at(end.flatten().ok_or_else(no_leader)?))
            }
        };
        let _turn = self.reading.acquire().await;
        if self.start() != start {
            return Err(no_leader());
        }
        match end {
            Some(end) if self.read_on(end).await? => {}
            Some(end) => self.read_again(end).await?,
            None => self.replace(Arc::default(), None),
        }
        while needs_index && !self.state.borrow().is_indexed() {
            Arc::make_mut(&mut self.state.borrow_mut()).index_next();
            yield_now().await;
        }
        Ok(())
    }

    /// Applies the records up to `target`. Returns false if the state cannot be continued: it is of another
    /// log, or an offset is missing, where compaction may have removed a tombstone.
    async fn read_on(&self, target: Position) -> Result<bool> {
        let is_same_log = |position: &Position| position.at(target.end) == target;
        let Some(mut position) = self.position.get().filter(is_same_log) else {
            return Ok(false);
        };
        while position.end < target.end {
            let records = self.read(position).await?;
            let offsets = records.frames().map(|frame| frame.offset.0);
            if !offsets.eq(position.end.0..records.end().0) {
                return Ok(false);
            }
            let mut state = self.state.take();
            apply(Arc::make_mut(&mut state), &records);
            position.end = records.end();
            self.replace(state, Some(position));
            yield_now().await;
        }
        Ok(true)
    }

    /// Builds a new state from the whole log.
    async fn read_again(&self, target: Position) -> Result<()> {
        let mut state = State::default();
        let mut position = target.at(Offset::ZERO);
        while position.end < target.end {
            let records = self.read(position).await?;
            apply(&mut state, &records);
            position.end = records.end();
            yield_now().await;
        }
        self.replace(Arc::new(state), Some(position));
        Ok(())
    }

    /// The result ends after `position`.
    async fn read(&self, position: Position) -> Result<Records> {
        let Position { partition, end, .. } = position;
        let read = self
            .router
            .read_from_leader(partition, end, READ_BYTES, Duration::ZERO);
        match timeout(self.broker.runtime(), LEADER_TIMEOUT, read).await {
            Some(Ok(records)) if records.end() > end => Ok(records),
            Some(Err(ReadFailure::OutOfRange { start, .. })) if start > end => {
                Ok(Records::none_before(start))
            }
            _ => Err(no_leader()),
        }
    }

    fn replace(&self, state: Arc<State>, position: Option<Position>) {
        self.charge.borrow_mut().resize(state.len);
        self.state.replace(state);
        self.position.set(position);
    }

    /// Checks that a change that adds `added_len` bytes to the state may be appended.
    pub(crate) fn check_writable(&self, added_len: usize) -> Result<()> {
        let refuse = |why: String| Err(Code::NotPermitted.because(why));
        let metadata = self.broker.metadata().state();
        if self.broker.level() < ClusterLevel::SCHEMAS {
            return refuse("The registry accepts changes from cluster level 3 on. See `highwater cluster upgrade`.".to_owned());
        }
        let topic = metadata.topic(SCHEMAS_TOPIC);
        if topic.map_or(metadata.is_reserved_for_link(SCHEMAS_TOPIC), |topic| {
            metadata.links().mirror(topic.id).is_some()
        }) {
            return refuse(format!(
                "The registry only reads, because a link mirrors the topic {SCHEMAS_TOPIC} from another cluster. Make the \
                 change there, or see `highwater link promote`."
            ));
        }
        if let Some(topic) = topic {
            let policy = self.broker.metadata().topic_settings(topic).cleanup_policy;
            if policy.delete || topic.partitions.len() > 1 {
                return refuse(format!(
                    "The topic {SCHEMAS_TOPIC} must have one partition and cleanup.policy=compact, or schemas would be lost. \
                     Change it with `highwater topic alter`, or delete it if it has no schemas."
                ));
            }
        }
        let owner = Principal::cluster();
        if let Err(exceeded) = self.table.admit(&owner, added_len, Growth::New) {
            self.broker.limit_monitor().report(&exceeded);
            return refuse(format!(
                "The registry is full: {exceeded}. Delete schemas permanently, or raise that limit."
            ));
        }
        Ok(())
    }

    /// Creates the topic. The caller then finds it in the metadata, or [`Topic::creation_error`].
    pub(crate) async fn create(&self) {
        let configs = [
            ("cleanup.policy", "compact"),
            ("max.message.bytes", MESSAGE_BYTES_MAX),
            ("unclean.leader.election.enable", "false"),
            ("durability", "fsync"),
        ];
        let topic = NewTopic {
            partitions: 1,
            configs: configs
                .map(|(key, value)| (key.to_owned(), Some(value.to_owned())))
                .into(),
            ..NewTopic::named(SCHEMAS_TOPIC)
        };
        access::create_topics(&self.broker, &[topic]).await;
    }

    /// Why there is no topic after [`Topic::create`].
    pub(crate) fn creation_error(&self) -> Error {
        let mut why = format!("the topic {SCHEMAS_TOPIC} could not be created");
        let rejected = access::rejected_topics(&self.broker);
        if let Some((_, reason)) = rejected.iter().find(|(name, _)| name == SCHEMAS_TOPIC) {
            why = format!("{why}: {reason}");
        }
        unavailable(&why)
    }

    /// Appends `records` as one batch at `position`, and waits until they are committed.
    ///
    /// # Errors
    /// [`Code::Unavailable`] if nothing was appended, also because the log ends elsewhere.
    pub(crate) async fn append(&self, position: Position, records: &[Record]) -> Result<()> {
        let mut batch = BatchBuilder::new(Flags(0), 0, None, 0);
        let timestamp = self.broker.runtime().wall_ms();
        for record in records {
            batch.push(&NewRecord {
                timestamp,
                key: Some(&record.key),
                value: record.value.as_deref(),
                headers: &[],
            });
        }
        let request = AppendAt {
            partition: position.partition,
            offset: position.end,
            batch: access::encode_batch(position.partition, &mut batch.finish()),
        };
        match self.router.write_once(position.partition, request).await {
            Ok(Ok(Some(Ok(_)))) => Ok(()),
            Ok(Ok(None)) => Err(unavailable(
                "another writer has changed the topic meanwhile",
            )),
            Ok(Ok(Some(Err(why)))) | Err(BrowseError::OutcomeUnknown(why)) => {
                Err(outcome_unknown(&why))
            }
            Ok(Err(PeerRejection::Impossible(why))) => {
                Err(Code::NotPermitted.because(format!("The change was rejected: {why}.")))
            }
            Ok(Err(rejection)) => Err(unavailable(&rejection.to_string())),
            Err(_) => Err(no_leader()),
        }
    }
}

fn apply(state: &mut State, records: &Records) {
    for frame in records.frames() {
        state.apply(frame.offset.0, frame.key.unwrap_or_default(), frame.value);
    }
}

pub(crate) fn unavailable(why: &str) -> Error {
    Code::Unavailable.because(format!("The registry is not available: {why}. Try again."))
}

pub(crate) fn outcome_unknown(why: &str) -> Error {
    let message = format!("The change may or may not be stored: {why}. Repeat the request.");
    Code::OutcomeUnknown.because(message)
}

fn no_leader() -> Error {
    let why = format!("the leader of the topic {SCHEMAS_TOPIC} does not respond");
    unavailable(&why)
}
