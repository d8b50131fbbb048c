//! Fetches the partitions that one source broker leads.
//!
//! The batch headers of a response give the next fetch offsets, so the next request is sent while the
//! appender still converts the batches.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use highwater_kafka_client::{ClientError, Connection};
use highwater_protocol_admin::links::LinkProblem;
use highwater_protocol_kafka::batch::Aborted;
use highwater_protocol_kafka::batch::mirror::{Converter, spans};
use highwater_runtime::task::timeout;
use highwater_runtime::{Backoff, Gauge, interval};
use highwater_types::{LeaderEpoch, Offset, TopicId, TopicIdPartition, plant};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::{FetchRequest, FetchResponse};

use super::cursor::{Accepted, Query, SourceOffsets};
use super::fetch_session::{FetchSession, Requested, TOPIC_ID_VERSION};
use super::fetch_size::FetchSize;
use super::last_record::LastRecord;
use super::partition::{PulledPartition, Queued, State};
use super::suspects::Suspects;
use super::{Pull, problems};

/// How long the source may hold a fetch. A partition that is added meanwhile waits for it.
pub(super) const FETCH_WAIT: Duration = Duration::from_secs(1);
/// The first Fetch version that can return zstd batches.
const VERSION_MIN: i16 = 10;
const READ_COMMITTED: i8 = 1;

/// Fetches from `broker` until the future is dropped.
pub(super) async fn run(pull: &Pull, broker: i32) {
    let mut fetcher = Fetcher {
        pull,
        broker,
        connection: None,
        session: FetchSession::default(),
        size: FetchSize::default(),
        held: Rc::default(),
        record_suspects: Suspects::default(),
        fetch_suspects: Suspects::default(),
    };
    let (runtime, mut backoff, mut pace) = (pull.runtime(), Backoff::OUTAGE, Backoff::FAILOVER);
    loop {
        fetcher.await_capacity().await;
        let fetchable = pull.fetchable.notified();
        let (round, started_at) = (fetcher.plan(), runtime.mono());
        if !round.last_records.is_empty() {
            fetcher.read_last_records(round.last_records).await;
            continue;
        }
        if round.fetches.is_empty() && !round.has_lookups() {
            timeout(runtime, round.wait.max(interval::RETRY), fetchable).await;
            continue;
        }
        match fetcher.send(round).await {
            Ok(has_advanced) => {
                pull.report(Some(broker), None);
                backoff = Backoff::OUTAGE;
                // A broker that responds at once with nothing usable must not cause a busy loop.
                if has_advanced || runtime.mono() >= started_at + interval::RETRY {
                    pace = Backoff::FAILOVER;
                } else {
                    pace.wait(runtime).await;
                }
            }
            Err(error) => {
                fetcher.on_failure(&error);
                backoff.wait(runtime).await;
            }
        }
    }
}

/// Counts the records of a Fetch response, whose buffer stays in memory until all are appended.
pub(super) struct ResponseMemory {
    len: usize,
    gauge: Gauge,
    /// The sums of its fetcher and of its link.
    held: [Rc<Cell<usize>>; 2],
}

impl Drop for ResponseMemory {
    fn drop(&mut self) {
        self.gauge.sub(self.len);
        for held in &self.held {
            held.set(held.get() - self.len);
        }
    }
}

pub(super) struct Fetcher<'a> {
    pub(super) pull: &'a Pull,
    pub(super) broker: i32,
    /// The connection on which the partitions are validated.
    connection: Option<Connection>,
    session: FetchSession,
    size: FetchSize,
    /// The bytes of the responses that are not appended yet.
    held: Rc<Cell<usize>>,
    record_suspects: Suspects,
    fetch_suspects: Suspects,
}

/// What the partitions want to request now.
#[derive(Default)]
struct Round {
    epoch_ends: Vec<Requested<LeaderEpoch>>,
    log_starts: Vec<Requested<()>>,
    last_records: Vec<Rc<PulledPartition>>,
    records: Vec<Requested<LastRecord>>,
    fetches: Vec<Requested<Offset>>,
    /// Zero if a partition needs a response, and short if one is about to join the next request.
    wait: Duration,
}

impl Round {
    fn has_lookups(&self) -> bool {
        !self.epoch_ends.is_empty() || !self.log_starts.is_empty() || !self.records.is_empty()
    }
}

impl Fetcher<'_> {
    /// A third of this fetcher's part of the window: one response is read, one waits, and one is being
    /// converted.
    fn response_bytes_max(&self) -> usize {
        self.pull.context.window_bytes() / (3 * self.pull.source.fetcher_count.get().max(1))
    }

    /// Waits for memory and for the rate limit. A batch beyond the window holds back all fetchers.
    async fn await_capacity(&self) {
        let has_memory = || {
            self.held.get() <= self.response_bytes_max()
                && self.pull.held.get() <= self.pull.context.window_bytes()
        };
        // Nothing notifies when the window grows, or another fetcher drops a response.
        while !has_memory() {
            let freed = self.pull.fetchable.notified();
            timeout(self.pull.runtime(), interval::TICK, freed).await;
        }
        while let (delay, _) = self.pull.context.rate_allowance()
            && !delay.is_zero()
        {
            self.pull.runtime().mark("link.pull-rate-limited");
            self.pull
                .runtime()
                .sleep(delay.min(interval::SLOW_TICK))
                .await;
        }
    }

    fn plan(&self) -> Round {
        let now = self.pull.runtime().mono();
        let mut round = Round {
            wait: FETCH_WAIT,
            ..Round::default()
        };
        for (&key, partition) in &*self.pull.partitions.borrow() {
            let mut state = partition.state.borrow_mut();
            let Some(leader) = state
                .cursor
                .leader()
                .filter(|leader| leader.broker == self.broker)
            else {
                continue;
            };
            let topic = partition.replica.name().topic.clone();
            match state.next_query(now) {
                Some(Query::EpochEnd(value)) => round.epoch_ends.push(Requested {
                    key,
                    topic,
                    leader,
                    value,
                }),
                Some(Query::LogStart) => round.log_starts.push(Requested {
                    key,
                    topic,
                    leader,
                    value: (),
                }),
                Some(Query::LastRecord) => {
                    if partition.replica.offsets().high_watermark >= state.cursor.end() {
                        round.last_records.push(Rc::clone(partition));
                    } else {
                        round.wait = round.wait.min(interval::POLL);
                    }
                }
                Some(Query::Record(value)) => round.records.push(Requested {
                    key,
                    topic,
                    leader,
                    value,
                }),
                Some(Query::Fetch(value)) => {
                    round.fetches.push(Requested {
                        key,
                        topic,
                        leader,
                        value,
                    });
                    if state.cursor.source().is_none() {
                        round.wait = Duration::ZERO;
                    }
                }
                None if state.is_paused_for_long(now) => {}
                None => round.wait = round.wait.min(interval::POLL),
            }
        }
        round
    }

    /// Returns whether any records were accepted or compared.
    async fn send(&mut self, mut round: Round) -> Result<bool, ClientError> {
        let client = self.pull.source.client.borrow().clone();
        let client = client.expect("the router sets it before it starts a fetcher");
        let connection = client.connection(self.broker).await?;
        let previous = self.connection.replace(connection.clone());
        if previous.is_some_and(|previous| !previous.is_same(&connection)) {
            // No request has failed if the broker restarted between two.
            self.session.reset();
            self.for_each_partition(|state| state.cursor.revalidate());
            return Ok(false);
        }
        if !round.epoch_ends.is_empty() {
            self.find_epoch_ends(&connection, &round.epoch_ends).await?;
        }
        if !round.log_starts.is_empty() {
            self.find_log_starts(&connection, &round.log_starts).await?;
        }
        let mut has_compared = false;
        if !round.records.is_empty() {
            self.record_suspects.select(&mut round.records);
            let keys = Vec::from_iter(round.records.iter().map(|partition| partition.key));
            let result = self.compare_records(&connection, &round.records).await;
            if let Some(problem) = too_large(&result) {
                let cause = self.record_suspects.split(&keys);
                self.reject_size(cause, problem);
                return Ok(true);
            }
            has_compared = result?;
        }
        if round.fetches.is_empty() {
            return Ok(has_compared);
        }
        let has_suspects = self.fetch_suspects.select(&mut round.fetches);
        if has_suspects {
            round.wait = Duration::ZERO;
        }
        if round.wait.is_zero() {
            self.session.reset();
        } else if round.has_lookups() {
            round.wait = Duration::ZERO;
        }
        let keys = Vec::from_iter(round.fetches.iter().map(|partition| partition.key));
        let result = self.fetch(&connection, round.fetches, round.wait).await;
        if let Some(problem) = too_large(&result) {
            let cause = self.fetch_suspects.split(&keys);
            self.reject_size(cause, problem);
            return Ok(true);
        }
        Ok(result? || has_compared || has_suspects)
    }

    fn reject_size(&self, key: Option<TopicIdPartition>, problem: LinkProblem) {
        let partitions = self.pull.partitions.borrow();
        if let Some(partition) = key.and_then(|key| partitions.get(&key)) {
            let now = self.pull.runtime().mono();
            partition.state.borrow_mut().reject_size(problem, now);
        }
    }

    async fn fetch(
        &mut self,
        connection: &Connection,
        partitions: Vec<Requested<Offset>>,
        wait: Duration,
    ) -> Result<bool, ClientError> {
        let version = Self::fetch_version(connection, &partitions)?;
        let request = self.session.request(partitions, version);
        let (response, memory) = self.send_fetch(connection, request, version, wait).await?;
        Ok(self.on_response(response, version, &memory))
    }

    pub(super) fn fetch_version<T>(
        connection: &Connection,
        partitions: &[Requested<T>],
    ) -> Result<i16, ClientError> {
        let lacks_ids = partitions
            .iter()
            .any(|partition| partition.leader.topic_id.is_nil());
        connection.version::<FetchRequest>(VERSION_MIN..=TOPIC_ID_VERSION - i16::from(lacks_ids))
    }

    /// Sends `request` within the limits on memory and rate, and counts its response.
    pub(super) async fn send_fetch(
        &mut self,
        connection: &Connection,
        request: FetchRequest,
        version: i16,
        wait: Duration,
    ) -> Result<(FetchResponse, Rc<ResponseMemory>), ClientError> {
        let (context, runtime) = (&self.pull.context, self.pull.runtime());
        let limit = self.response_bytes_max().min(context.rate_allowance().1);
        let request = request
            .with_isolation_level(READ_COMMITTED)
            .with_min_bytes(1)
            .with_max_bytes(self.size.bytes().min(limit).max(1) as i32)
            .with_max_wait_ms(wait.as_millis() as i32);
        let sent_at = runtime.mono();
        let response = connection.send(&request, version, wait).await?;
        let partitions = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions);
        let len = partitions
            .filter_map(|data| data.records.as_ref())
            .map(Bytes::len)
            .sum();
        context.record_transfer(len);
        self.size.on_response(len, runtime.mono() - sent_at);
        context.memory.add(len);
        let held = [&self.held, &self.pull.held].map(Rc::clone);
        for sum in &held {
            sum.set(sum.get() + len);
        }
        let memory = Rc::new(ResponseMemory {
            len,
            gauge: context.memory.clone(),
            held,
        });
        Ok((response, memory))
    }

    /// The id that `topic`, from a response in `version`, has in this cluster.
    pub(super) fn local_id(&self, topic: &FetchableTopicResponse, version: i16) -> Option<TopicId> {
        if version >= TOPIC_ID_VERSION {
            return self
                .pull
                .source
                .local_ids
                .borrow()
                .get(&topic.topic_id)
                .copied();
        }
        Some(self.pull.context.broker.catalog().named(&topic.topic)?.id)
    }

    fn on_response(
        &mut self,
        response: FetchResponse,
        version: i16,
        memory: &Rc<ResponseMemory>,
    ) -> bool {
        let (pull, mut has_advanced) = (self.pull, false);
        let is_incremental = self
            .session
            .on_response(response.error_code, response.session_id);
        let error = ResponseError::try_from_code(response.error_code);
        let is_fetch = |query| matches!(query, Query::Fetch(_));
        for topic in response.responses.into_iter().filter(|_| error.is_none()) {
            let id = self.local_id(&topic, version);
            for data in topic.partitions {
                let Some(partition) =
                    id.and_then(|id| self.waiting(id, data.partition_index, is_fetch))
                else {
                    continue;
                };
                if self.on_partition(&partition, data, memory) {
                    self.session.on_served(partition.key());
                    pull.appender.add(&partition);
                    has_advanced = true;
                }
                self.after_response(&partition);
            }
        }
        // After an error of the session, the next request is a full one.
        let error = error.filter(|error| {
            use ResponseError::{
                FetchSessionIdNotFound, FetchSessionTopicIdError, InvalidFetchSessionEpoch,
            };
            !matches!(
                error,
                FetchSessionIdNotFound | FetchSessionTopicIdError | InvalidFetchSessionEpoch
            )
        });
        let now = pull.runtime().mono();
        for partition in pull.partitions.borrow().values() {
            let mut state = partition.state.borrow_mut();
            match (state.cursor.pending_at(self.broker), error) {
                (Some(Query::Fetch(_)), Some(error)) => {
                    self.fail(&mut state, problems::rejected(error))
                }
                (Some(Query::Fetch(_)), None) if is_incremental => {
                    state.cursor.on_unchanged(pull.tracking(partition));
                    state.on_contact(now);
                    if state.cursor.unstored().is_some() {
                        pull.progress_changed.notify_all();
                    }
                }
                _ => {}
            }
        }
        has_advanced
    }

    /// Returns whether anything was queued.
    fn on_partition(
        &self,
        partition: &PulledPartition,
        data: PartitionData,
        memory: &Rc<ResponseMemory>,
    ) -> bool {
        let (state, tracking) = (
            &mut *partition.state.borrow_mut(),
            self.pull.tracking(partition),
        );
        let (runtime, records) = (
            self.pull.runtime(),
            data.records.clone().unwrap_or_default(),
        );
        let source = match (
            ResponseError::try_from_code(data.error_code),
            source_offsets(&data),
        ) {
            (None, Some(source)) => source,
            (Some(ResponseError::OffsetOutOfRange), _) => {
                state.cursor.on_out_of_range();
                return false;
            }
            (error, _) => {
                self.fail(
                    state,
                    error.map_or_else(problems::invalid_offsets, problems::rejected),
                );
                return false;
            }
        };
        let (position, missed_count) = (state.cursor.fetched_end(), state.cursor.missed_count());
        let accepted = state.cursor.on_fetched(source, spans(&records), tracking);
        state.on_contact(runtime.mono());
        let Accepted { deleted, fetched } = accepted.unwrap_or_else(|error| {
            runtime.mark("link.pull-bad-batch");
            state.reject_batch(position, &error, runtime.mono());
            Accepted::default()
        });
        if state.cursor.missed_count() > missed_count {
            runtime.mark("link.pull-missed");
        }
        let mut queue = |converter, wire_len| {
            let memory = Rc::clone(memory);
            state.queue.push_back(Queued {
                converter,
                wire_len,
                memory,
            });
        };
        if !deleted.is_empty() {
            runtime.mark("link.pull-below-source-start");
            queue(Converter::new(Bytes::new(), Vec::new(), deleted.clone()), 0);
        }
        if !fetched.is_empty() {
            let aborted = aborted_transactions(&data);
            if !aborted.is_empty() {
                runtime.mark("link.pull-aborted-dropped");
            }
            plant!("mirror-copies-aborted" => let aborted = Vec::new());
            let batches = spans(&records).map_while(Result::ok);
            let batches = batches.take_while(|span| span.offsets.end <= fetched.end);
            let len = batches.map(|span| span.wire_len).sum();
            queue(
                Converter::new(records.slice(..len), aborted, fetched.clone()),
                len,
            );
        }
        !deleted.is_empty() || !fetched.is_empty()
    }

    /// The partition `index` of the local `topic`, if it waits for this broker's response to a query
    /// for which `is_asked` holds. So a repeated, outdated or unrequested entry is ignored.
    pub(super) fn waiting(
        &self,
        topic: TopicId,
        index: i32,
        is_asked: fn(Query) -> bool,
    ) -> Option<Rc<PulledPartition>> {
        let key = TopicIdPartition::new(topic, u32::try_from(index).ok()?);
        let partition = Rc::clone(self.pull.partitions.borrow().get(&key)?);
        let query = partition.state.borrow().cursor.pending_at(self.broker)?;
        is_asked(query).then_some(partition)
    }

    /// Wakes the tasks that must act on what the cursor of `partition` has decided.
    pub(super) fn after_response(&self, partition: &PulledPartition) {
        let cursor = &partition.state.borrow().cursor;
        if cursor.unstored().is_some() {
            self.pull.progress_changed.notify_all();
        }
        if cursor.stopped().is_some() {
            self.pull.runtime().mark("link.pull-truncated");
            // The metadata shows whether the topic was created again.
            self.pull.source.request_metadata();
        }
    }

    pub(super) fn fail(&self, state: &mut State, problem: LinkProblem) {
        state.fail(problem, self.pull.runtime().mono());
        self.pull.source.request_metadata();
    }

    fn on_failure(&mut self, error: &ClientError) {
        self.pull.report(Some(self.broker), Some(error));
        self.session.reset();
        self.size = FetchSize::default();
        let problem = LinkProblem::passing(format!(
            "the requests to the source's broker {} fail",
            self.broker
        ));
        self.for_each_partition(|state| self.fail(state, problem.clone()));
    }

    /// Visits the partitions that this fetcher's broker leads.
    fn for_each_partition(&self, visit: impl Fn(&mut State)) {
        for partition in self.pull.partitions.borrow().values() {
            let mut state = partition.state.borrow_mut();
            if state
                .cursor
                .leader()
                .is_some_and(|leader| leader.broker == self.broker)
            {
                visit(&mut state);
            }
        }
    }
}

/// The problem of a response that would not fit in memory even if the link held nothing else.
fn too_large(result: &Result<bool, ClientError>) -> Option<LinkProblem> {
    match *result {
        Err(ClientError::TooLarge { len, max, .. }) if len > max => {
            Some(problems::too_large(len, max))
        }
        _ => None,
    }
}

pub(super) fn aborted_transactions(data: &PartitionData) -> Vec<Aborted> {
    let transactions = data.aborted_transactions.iter().flatten();
    Vec::from_iter(transactions.map(|transaction| Aborted {
        producer_id: transaction.producer_id.0,
        first_offset: transaction.first_offset,
    }))
}

pub(super) fn source_offsets(data: &PartitionData) -> Option<SourceOffsets> {
    let high_watermark = Offset::from_wire(data.high_watermark)?;
    Some(SourceOffsets {
        start: Offset::from_wire(data.log_start_offset),
        last_stable: Offset::from_wire(data.last_stable_offset)?.min(high_watermark),
        high_watermark,
    })
}
