//! The sender's requests to the other cluster, under one definition of the link.

mod metadata;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use highwater_kafka_client::{Client, ClientError, Connection};
use highwater_protocol_admin::links::LinkProblem;
use highwater_protocol_kafka::batch::Codec;
use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{Backoff, interval, warn};
use highwater_types::{Link, LinkDirection, Offset, ProducerIdAndEpoch, TopicId};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};

use self::metadata::{Lookup, RemoteRouting};
use super::admin::{self, ProducerIdError};
use super::arrival::{Arrival, Query};
use super::chunk::Chunk;
use super::destination::IN_FLIGHT_MAX;
use super::lookup;
use super::outcome::{Cause, Failure, Outcome};
use super::pipeline::{Ceiling, Pipeline};
use super::produce::{self, ACK_TIMEOUT, SentBatch};
use super::request_limit::{self, RequestLimits};
use super::sender::{PartitionPair, RemotePartition, Sender};
use crate::context::LinkContext;
use crate::remote::{Remote, RemoteError, RemoteView};

/// The connections to the other cluster. Dropping it cancels all requests.
pub(super) struct Session {
    context: Arc<LinkContext>,
    pub(super) link: Arc<Link>,
    remote: Rc<Remote>,
    /// From the last successful lookup. It connects to no other cluster.
    client: Option<Rc<Client>>,
    codec: Codec,
    /// As far as is known.
    accepted_codecs: &'static [Codec],
    /// The local topics whose records get [`super::headers::rename_publisher`].
    pub(super) renamed: BTreeSet<TopicId>,
    calls: FuturesUnordered<LocalBoxFuture<'static, Event>>,
    brokers: BTreeMap<i32, RemoteBroker>,
    request_limits: RequestLimits,
    request_ceiling: Ceiling,
    metadata: Call,
    /// When metadata was last fetched, and `None` if it must be fetched whatever the sender needs.
    refreshed_at: Option<Duration>,
    producer_id: Call,
    is_creating: bool,
    /// Why the last attempt has not created each of these topics.
    creation_problems: BTreeMap<TopicId, LinkProblem>,
}

#[derive(Default)]
struct RemoteBroker {
    /// `None` while it is being opened.
    connection: Option<Connection>,
    obtained_at: Duration,
    pipeline: Pipeline,
}

/// A request of which one runs at a time, and which is retried until it succeeds.
struct Call {
    is_running: bool,
    not_before: Duration,
    backoff: Backoff,
    failure: Option<String>,
}

/// One Produce request.
pub(super) struct Request {
    broker: i32,
    batches: Vec<SentBatch>,
    /// The bytes before compression.
    len: usize,
    started_at: Duration,
}

/// The completion of a call.
pub(super) enum Event {
    Refreshed(Lookup, Result<(RemoteView, RemoteRouting), RemoteError>),
    Created(BTreeMap<TopicId, LinkProblem>),
    ProducerId(Result<ProducerIdAndEpoch, ProducerIdError>),
    Connected(i32, Result<Connection, ClientError>),
    Encoded(Request, ProduceRequest),
    /// The result of [`request_limit::probe`].
    Probed(i32, Option<usize>),
    Responded(Request, Result<ProduceResponse, ClientError>),
    /// What a remote partition of this topic has of the batches of some local ones.
    LookedUp(String, Vec<(PartitionPair, Query, Arrival)>),
}

impl Session {
    pub(super) fn new(context: &Arc<LinkContext>, link: Arc<Link>) -> Self {
        let LinkDirection::Push { codec, .. } = link.definition.direction else {
            unreachable!("the direction of a link never changes")
        };
        Self {
            context: Arc::clone(context),
            link,
            remote: Rc::new(Remote::new(context)),
            client: None,
            codec: Codec::from_wire(codec.into()).unwrap_or(Codec::None),
            renamed: BTreeSet::new(),
            accepted_codecs: &Codec::ALL,
            calls: FuturesUnordered::new(),
            brokers: BTreeMap::new(),
            request_limits: RequestLimits::default(),
            request_ceiling: Ceiling::default(),
            metadata: Call::new(),
            refreshed_at: None,
            producer_id: Call::new(),
            is_creating: false,
            creation_problems: BTreeMap::new(),
        }
    }

    /// Why the other cluster as a whole cannot be used.
    pub(super) fn failure(&self) -> Option<&String> {
        let calls = [&self.metadata, &self.producer_id];
        calls.into_iter().find_map(|call| call.failure.as_ref())
    }

    /// Whether a quota of the other cluster delays the requests for several seconds.
    pub(super) fn is_throttled(&self) -> bool {
        self.client
            .as_ref()
            .is_some_and(|client| client.is_throttled())
    }

    /// The bytes of records that fill all pipelines, and the same again in the queues behind them.
    pub(super) fn bytes_useful(&self) -> usize {
        let allowance = self.context.rate_allowance().1;
        let pipelines = self.brokers.values().map(|broker| &broker.pipeline);
        let total: usize = pipelines.map(|pipeline| pipeline.request_len_max).sum();
        let request_len = total
            .min(allowance)
            .max(Pipeline::default().request_len_max);
        // A single partition gets half of the bytes.
        2 * 2 * IN_FLIGHT_MAX * request_len
    }

    pub(super) fn poll_event(&mut self, cx: &mut Context<'_>) -> Option<Event> {
        match self.calls.poll_next_unpin(cx) {
            Poll::Ready(event) => event,
            Poll::Pending => None,
        }
    }

    /// Starts the calls that `sender` needs. `names` has the local topics. Returns when to call this
    /// again, if no event comes first.
    pub(super) fn start_calls(
        &mut self,
        sender: &mut Sender,
        names: &BTreeMap<TopicId, String>,
        now: Duration,
    ) -> Option<Duration> {
        let mut times = Vec::new();
        for id in sender.poll(now) {
            match self.brokers.get(&id) {
                Some(RemoteBroker {
                    connection: None, ..
                }) => {}
                Some(broker) if broker.is_usable(now) => times.extend(self.send(id, sender, now)),
                Some(broker) if !broker.pipeline.is_idle() => {}
                _ => self.connect(id, sender, now),
            }
        }
        if !sender.needs_producer() {
            // Retention may have deleted the records that waited for one, so no retry would end it.
            self.producer_id.failure = None;
        }
        if sender.needs_producer() && !self.producer_id.is_running {
            times.push(self.producer_id.not_before);
            if now >= self.producer_id.not_before {
                self.producer_id.is_running = true;
                let remote = Rc::clone(&self.remote);
                self.spawn(async move { Event::ProducerId(admin::init_producer(&remote).await) });
            }
        }
        times.extend(self.refresh(sender, names, now));
        times.extend(sender.next_retry());
        times.into_iter().filter(|at| *at > now).min()
    }

    pub(super) fn handle(&mut self, event: Event, sender: &mut Sender, now: Duration) {
        match event {
            Event::Refreshed(topics, result) => self.on_refreshed(topics, result, sender, now),
            Event::Created(problems) => {
                self.is_creating = false;
                self.creation_problems.extend(problems);
                sender.request_metadata(now);
            }
            Event::ProducerId(Ok(producer)) => {
                self.producer_id = Call::new();
                sender.set_producer(producer, now);
            }
            Event::ProducerId(Err(error)) => self.producer_id.fail(error.to_string(), now),
            Event::Connected(id, Ok(connection)) => {
                let broker = self.broker(id);
                broker.connection = Some(connection);
                broker.obtained_at = now;
            }
            Event::Connected(id, Err(error)) => {
                self.brokers.remove(&id);
                sender.fail_broker(id, &produce::unreachable(&error), now);
            }
            Event::Probed(id, refused_len) => self.request_limits.on_probed(id, refused_len, now),
            Event::Encoded(request, encoded) => self.on_encoded(request, &encoded),
            Event::Responded(request, result) => self.on_responded(request, result, sender, now),
            Event::LookedUp(topic, results) => {
                for (pair, query, arrival) in results {
                    let count = sender.complete_lookup(pair, query.id, &arrival, now);
                    if count > 0 {
                        (self.context.status).count_possible_repeats(&topic, count, arrival.why());
                    }
                }
            }
        }
    }

    /// Starts the lookups that `sender` has begun at the connected broker `id`, one for each remote partition.
    fn start_lookups(&mut self, id: i32, sender: &mut Sender) {
        let mut partitions = BTreeMap::<_, Vec<_>>::new();
        for (pair, query) in sender.lookups.drain(..) {
            let queries = partitions.entry(pair.remote).or_default();
            queries.push((pair, query));
        }
        for (RemotePartition { topic, index }, queries) in partitions {
            let connection = self.broker(id).connection.clone().expect("it is connected");
            let (context, topic) = (
                Arc::clone(&self.context),
                sender.remote_names.name(topic).to_owned(),
            );
            self.spawn(async move {
                let results = lookup::run(&context, &connection, (&topic, index), queries).await;
                Event::LookedUp(topic, results)
            });
        }
    }

    fn spawn(&mut self, call: impl Future<Output = Event> + 'static) {
        self.calls.push(Box::pin(call));
    }

    fn broker(&mut self, id: i32) -> &mut RemoteBroker {
        let broker = self.brokers.get_mut(&id);
        broker.expect("a broker stays while it has calls")
    }

    /// Gets the connection to the broker `id` from the client, which replaces a closed or idle one.
    fn connect(&mut self, id: i32, sender: &mut Sender, now: Duration) {
        let Some(client) = self.client.clone() else {
            if let Some(failure) = &self.metadata.failure {
                let failure = Failure {
                    problem: LinkProblem::passing(failure),
                    is_unreachable: true,
                };
                sender.fail_broker(id, &failure, now);
            }
            return;
        };
        let broker = self.brokers.entry(id).or_default();
        if broker.connection.take().is_some_and(|old| old.is_closed()) {
            broker.pipeline = Pipeline::default();
        }
        self.spawn(async move { Event::Connected(id, client.connection(id).await) });
    }

    /// Starts the next request to the connected broker `id`, or returns when that is allowed.
    fn send(&mut self, id: i32, sender: &mut Sender, now: Duration) -> Option<Duration> {
        let pipeline = self.broker(id).pipeline;
        let (delay, allowance) = self.context.rate_allowance();
        if !pipeline.has_room() || !delay.is_zero() {
            return Some(now + delay);
        }
        let len_max =
            (pipeline.request_len_max.min(allowance)).min(self.request_ceiling.len_max(now));
        sender.wall_ms = self.context.runtime().wall_ms();
        let (attempts, is_partial) = sender.next_request(id, len_max, now);
        self.start_lookups(id, sender);
        if attempts.is_empty() {
            return None;
        }
        let chunks = attempts.iter().flat_map(|(_, attempt)| &attempt.chunks);
        let len = chunks.map(Chunk::len).sum();
        let attempts = Vec::from_iter(attempts.into_iter().map(|(pair, attempt)| {
            (
                pair,
                sender.remote_names.name(pair.remote.topic).to_owned(),
                attempt,
            )
        }));
        self.broker(id).pipeline.on_encoding(len, is_partial);
        self.refresh_if_old(sender, now);
        let (codec, renamed) = (self.codec, self.renamed.clone());
        let codecs = self.accepted_codecs;
        let encode = move || produce::encode(attempts, &renamed, codec, codecs);
        let encoded = self.context.runtime().compute(encode);
        self.spawn(async move {
            let (encoded, batches) = encoded.await;
            let request = Request {
                broker: id,
                batches,
                len,
                started_at: now,
            };
            Event::Encoded(request, encoded)
        });
        None
    }

    fn on_encoded(&mut self, request: Request, encoded: &ProduceRequest) {
        self.context.record_transfer(request.wire_len());
        let broker = self.broker(request.broker);
        broker.pipeline.on_sent();
        let connection = broker.connection.as_ref().expect("it was connected");
        let version = connection.version::<ProduceRequest>(produce::VERSIONS);
        let response = version.map(|version| connection.send(encoded, version, ACK_TIMEOUT));
        self.spawn(async move {
            let result = async { response?.await }.await;
            Event::Responded(request, result)
        });
    }

    fn on_responded(
        &mut self,
        request: Request,
        result: Result<ProduceResponse, ClientError>,
        sender: &mut Sender,
        now: Duration,
    ) {
        let pipeline = &mut self.broker(request.broker).pipeline;
        pipeline.on_completed(request.len, now.saturating_sub(request.started_at));
        let response = match result {
            Ok(response) => response,
            Err(error) => return self.on_lost(&request, &error, sender, now),
        };
        (self.request_limits).on_response(request.broker, request.largest_batch_len());
        self.request_ceiling.on_response(request.wire_len());
        let partitions = BTreeMap::from_iter(response.responses.iter().flat_map(|topic| {
            let partitions = topic.partition_responses.iter();
            partitions.map(|partition| ((topic.name.as_str(), partition.index), partition))
        }));
        for batch in &request.batches {
            let key = (batch.topic.as_str(), batch.pair.remote.index.cast_signed());
            let partition = partitions.get(&key).copied();
            if partition.is_some_and(|response| produce::rejects_codec(batch, response)) {
                // The codecs are numbered by age, and a server that lacks one lacks the younger ones.
                let count = self.accepted_codecs.len().min(batch.codec.wire() as usize);
                self.accepted_codecs = &Codec::ALL[..count];
                self.replace_codec(batch.codec);
            }
            if partition.is_some_and(produce::rejects_publisher) {
                self.renamed.insert(batch.pair.source.topic);
            }
            let outcome = produce::outcome(batch, partition);
            if outcome == Outcome::Acknowledged {
                self.context.status.count_copied(0, batch.wire_len as u64);
                if let Some(offset) = partition.and_then(|it| Offset::from_wire(it.base_offset)) {
                    sender.on_appended(batch.pair, batch.attempt, offset);
                }
            }
            sender.complete(batch.pair, batch.attempt, outcome, now);
        }
    }

    fn on_lost(
        &mut self,
        request: &Request,
        error: &ClientError,
        sender: &mut Sender,
        now: Duration,
    ) {
        self.context.runtime().mark("link.push-outcome-unknown");
        let (id, len) = (request.broker, request.largest_batch_len());
        let is_closed = matches!(error, ClientError::Lost { .. });
        for batch in &request.batches {
            let outcome = if is_closed && self.request_limits.refuses(id, batch.wire_len, now) {
                Outcome::Rejected {
                    reason: request_limit::REASON.to_owned(),
                    cause: Cause::Size,
                }
            } else {
                Outcome::Unknown(produce::unreachable(error))
            };
            sender.complete(batch.pair, batch.attempt, outcome, now);
        }
        if is_closed {
            (self.request_ceiling).on_closed(request.len, request.wire_len(), now);
        }
        if is_closed && self.request_limits.on_lost(id, len, now) {
            let probe = request_limit::probe(Arc::clone(&self.context), id, len);
            self.spawn(async move { Event::Probed(id, probe.await) });
        }
    }

    fn replace_codec(&mut self, rejected: Codec) {
        if rejected == self.codec {
            self.codec = produce::fallback_codec(rejected);
            warn!(
                self.context.runtime(),
                "link {}: the other cluster does not accept the compression {rejected}; using {}",
                self.context.name,
                self.codec
            );
        }
    }
}

impl Request {
    fn wire_len(&self) -> usize {
        self.batches.iter().map(|batch| batch.wire_len).sum()
    }

    fn largest_batch_len(&self) -> usize {
        self.batches
            .iter()
            .map(|batch| batch.wire_len)
            .max()
            .unwrap_or(0)
    }
}

impl RemoteBroker {
    /// Whether the next request can use `connection`. One without requests may have been idle too long.
    fn is_usable(&self, now: Duration) -> bool {
        let connection = self.connection.as_ref();
        connection.is_some_and(|connection| !connection.is_closed())
            && (!self.pipeline.is_idle() || now < self.obtained_at + interval::SLOW_TICK)
    }
}

impl Call {
    fn new() -> Self {
        Self {
            is_running: false,
            not_before: Duration::ZERO,
            backoff: Backoff::OUTAGE,
            failure: None,
        }
    }

    fn fail(&mut self, failure: String, now: Duration) {
        self.is_running = false;
        self.not_before = now + self.backoff.next_delay();
        self.failure = Some(failure);
    }
}
