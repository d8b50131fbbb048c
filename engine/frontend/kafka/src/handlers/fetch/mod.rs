//! Fetch: reads, long polling and incremental fetch sessions (KIP-227). Kafka: `handleFetchRequest`.
//!
//! [`handle`] resolves the session's partitions, `read` reads them or waits as a delayed fetch, and
//! `response` builds the response. Only consumers are served: followers use the peer protocol.

mod access;
mod partition_reader;
mod read;
mod read_result;
mod response;
mod stored;
mod stream;
mod tiered;
mod unknown;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::{Broker, Catalog, MemoryHolder, PartitionLookupError};
use highwater_partition::{Isolation, Partition};
use highwater_protocol_kafka::message::messages::{FetchRequest, FetchResponse, TopicName};
use highwater_runtime::BatchPermit;
use highwater_types::{BrokerId, LeaderEpoch, Offset, TopicId, plant};

use crate::KafkaFrontend;
use crate::connection_memory::ELEMENT_BYTES;
use crate::context::Context;
use crate::dispatch::Reply;
use crate::error_code::{ResponseError, WireCode};
use crate::fetch_session::{FetchContext, FetchParams, Key, SessionError};
use crate::metrics::CoreCounters;
use crate::throttles::throttle_time_ms;
use access::ReadAccess;
pub(crate) use partition_reader::PartitionReader;
pub(crate) use read_result::{ReadResult, Records};
pub(crate) use tiered::any as any_loaded;
use unknown::UnknownPartitions;

/// Handles Fetch. Responds once `min_bytes` are available, an error occurs, or `max_wait_ms`
/// elapses.
pub(crate) async fn handle(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    mut request: FetchRequest,
) -> Reply {
    let broker = &frontend.broker;
    let runtime = broker.runtime();
    let version = context.version();
    let mut asked = requested_partitions(&request, version);
    let mut unknown = UnknownPartitions::default();
    if asked.len() > UnknownPartitions::SESSION_MAX {
        unknown = Box::pin(UnknownPartitions::take(
            broker,
            context,
            &mut request,
            &mut asked,
        ))
        .await;
    }
    let forgotten = forgotten_partitions(&request, version);
    plant!("session-forgets-by-name" => let forgotten = forgotten_partitions(&request, version.min(12)));
    let (quotas, throttles) = (&*frontend.quotas, context.throttles);
    let allowance = throttles.fetch_allowance(quotas, context.quota_client());
    let session_id_and_epoch = match request.session_epoch {
        // A throttled full fetch creates no session: clients repeat it as a full fetch. Nor does a
        // client that may read none of the partitions take a place in the cache. Epoch 0 asks for a
        // new session, and -1 for none (KIP-227).
        0 if allowance == 0 || !access::may_read_any(broker, context.access, &asked) => {
            (request.session_id, -1)
        }
        epoch => (request.session_id, epoch),
    };
    let fetch_context = {
        let random = runtime.draw("fetch-session");
        let mut sessions = frontend.sessions();
        let fetch_context = sessions.begin(
            context.principal(),
            session_id_and_epoch,
            &asked,
            &forgotten,
            runtime.mono(),
            random,
        );
        frontend.report(sessions.limited.take());
        fetch_context
    };
    let fetch_context = match fetch_context {
        Ok(fetch_context) => fetch_context,
        Err(error) => return reject(broker, context, error),
    };
    if allowance == 0 {
        // The session has taken the request's changes, and records nothing as sent (KIP-219).
        let response = FetchResponse::default()
            .with_session_id(fetch_context.id())
            .with_throttle_time_ms(throttle_time_ms(throttles.mute_time(quotas)));
        return crate::dispatch::encoded(broker, context.header, &response);
    }
    let partitions = match partitions_to_read(frontend, fetch_context, asked) {
        Ok(partitions) => partitions,
        Err(error) => return reject(broker, context, error),
    };
    plant!("session-forgets-epoch" => let partitions = without_session_epochs(partitions, fetch_context));
    if matches!(fetch_context, FetchContext::Incremental { .. }) {
        // The partitions of the session are not in the request.
        context.memory.add(partitions.len() * ELEMENT_BYTES);
    }
    // Each partition also needs a delayed fetch registration and an entry in the response.
    context
        .memory
        .add(partitions.len() * (ELEMENT_BYTES + ELEMENT_BYTES / 2));
    let response_bytes_max = usize::try_from(broker.settings().fetch_bytes_max);
    let response_bytes_max = response_bytes_max.unwrap_or(usize::MAX).min(allowance);
    let is_follower = access::is_follower(&request);
    // The partitions of a session are checked in every request, so a revocation applies at once.
    let is_checked = access::is_checked(context.access, &request);
    let mut targets = resolve_all(&broker.catalog(), partitions);
    if is_checked {
        let mut reader = ReadAccess::new(broker, context.access);
        for target in &mut targets {
            if let Err(error) = reader.check(&target.key, is_follower) {
                target.partition = Err(error);
            }
        }
    }
    let bytes_max = usize::try_from(request.max_bytes)
        .unwrap_or(0)
        .min(response_bytes_max);
    let fetch = Fetch {
        frontend,
        broker,
        counters: context.counters,
        holder: &context.memory.holder,
        peer: context.peer,
        listener: context.listener,
        version,
        targets,
        isolation: match request.isolation_level {
            1 => Isolation::ReadCommitted,
            _ => Isolation::ReadUncommitted,
        },
        // Cap at the response size limit: a larger `min_bytes` could never be satisfied.
        bytes_min: usize::try_from(request.min_bytes)
            .unwrap_or(0)
            .min(bytes_max),
        bytes_max,
        records_max: None,
        rack_brokers: brokers_in_rack(broker, &request.rack_id),
        is_follower,
        permit: RefCell::default(),
    };
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    // The wait ends with the SASL session, so that no later record is returned without a new login.
    let wait = (context.login_end).map_or(wait, |end| wait.min(end.saturating_sub(runtime.mono())));
    let mut found = fetch.read_or_wait(wait).await;
    fetch.lower_log_starts(&mut found);
    if is_checked && !wait.is_zero() {
        // The client chooses how long it waits, and may have lost its Read permission meanwhile.
        let mut reader = ReadAccess::new(broker, context.access);
        for (target, found) in fetch
            .targets
            .iter()
            .zip(&mut found)
            .filter(|(_, found)| found.len > 0)
        {
            if let Err(error) = reader.check(&target.key, is_follower) {
                *found = ReadResult::failed(error);
            }
        }
    }
    // Other connections with the same quota may have used it up during the wait.
    if allowance < usize::MAX && throttles.fetch_allowance(quotas, context.quota_client()) == 0 {
        for found in &mut found {
            (found.records, found.len) = (Records::default(), 0);
        }
    }
    fetch.observe(context, &found);
    match fetch.build_response(fetch_context, found) {
        Ok((mut response, records)) => {
            unknown.add_to(&mut response);
            let len = records.iter().map(Records::len).sum();
            let time = throttles.record_fetch(quotas, len);
            response.throttle_time_ms = throttle_time_ms(time.max(throttles.time.record(frontend)));
            fetch.reply(context.header.correlation_id, &response, records)
        }
        Err(error) => reject(broker, context, error),
    }
}

/// Returns the live brokers in the consumer's `rack`. Empty if this broker is in that rack, or
/// the consumer specified no rack.
fn brokers_in_rack(broker: &Broker, rack: &str) -> Vec<BrokerId> {
    if rack.is_empty() || broker.settings().rack.as_deref() == Some(rack) {
        return Vec::new();
    }
    let state = broker.metadata().state();
    let in_rack = state
        .brokers()
        .filter(|broker| !broker.fenced && !broker.leaving && broker.rack.as_deref() == Some(rack));
    in_rack.map(|broker| broker.id).collect()
}

/// Builds the top-level error response for a fetch session error.
fn reject(broker: &Arc<Broker>, context: &Context<'_>, error: SessionError) -> Reply {
    let response = FetchResponse::default().with_error_code(error.code());
    crate::dispatch::encoded(broker, context.header, &response)
}

/// Returns a constructor for the keys of one topic's partitions. The keys share the topic name,
/// because a request may contain one long name and very many partitions.
fn keys(version: i16, topic: &TopicName, id: uuid::Uuid) -> impl Fn(i32) -> Key {
    let (id, name) = if version >= 13 {
        (TopicId::from_uuid(id), None)
    } else {
        (TopicId::NONE, Some(Arc::from(topic.as_str())))
    };
    move |partition| Key {
        id,
        name: name.clone(),
        partition,
    }
}

fn requested_partitions(request: &FetchRequest, version: i16) -> Vec<(Key, FetchParams)> {
    let topics = request.topics.iter();
    topics
        .flat_map(|topic| {
            let key = keys(version, &topic.topic, topic.topic_id);
            topic.partitions.iter().map(move |partition| {
                let requested = FetchParams {
                    fetch_offset: partition.fetch_offset,
                    max_bytes: partition.partition_max_bytes,
                    current_epoch: partition.current_leader_epoch,
                    last_fetched_epoch: partition.last_fetched_epoch,
                };
                (key(partition.partition), requested)
            })
        })
        .collect()
}

fn forgotten_partitions(request: &FetchRequest, version: i16) -> Vec<Key> {
    let topics = request.forgotten_topics_data.iter();
    topics
        .flat_map(|topic| {
            let key = keys(version, &topic.topic, topic.topic_id);
            topic
                .partitions
                .iter()
                .map(move |partition| key(*partition))
        })
        .collect()
}

/// Returns the partitions to read: all in the fetch session or, without a session, those in the
/// request.
fn partitions_to_read(
    frontend: &Arc<KafkaFrontend>,
    fetch_context: FetchContext,
    asked: Vec<(Key, FetchParams)>,
) -> Result<Vec<(Key, FetchParams)>, SessionError> {
    match frontend.sessions().session(fetch_context)? {
        Some(session) => Ok(session
            .partitions()
            .map(|(key, asked)| (key.clone(), *asked))
            .collect()),
        None => Ok(deduplicate(asked)),
    }
}

/// Removes duplicate partitions, as a session does: each entry costs a read and a delayed fetch
/// registration.
fn deduplicate(mut requested: Vec<(Key, FetchParams)>) -> Vec<(Key, FetchParams)> {
    if requested.len() > 1 {
        let mut seen = BTreeSet::new();
        let is_first: Vec<bool> = requested.iter().map(|(key, _)| seen.insert(key)).collect();
        let mut is_first = is_first.into_iter();
        requested.retain(|_| is_first.next() == Some(true));
    }
    requested
}

/// One partition to read.
struct FetchTarget {
    key: Key,
    params: FetchParams,
    partition: Result<Arc<Partition>, ResponseError>,
}

/// Looks up the partitions to read. As in Kafka, those that do not exist come last.
fn resolve_all(catalog: &Catalog, partitions: Vec<(Key, FetchParams)>) -> Vec<FetchTarget> {
    let resolve = |(key, asked)| FetchTarget::resolve(catalog, key, asked);
    let mut targets: Vec<_> = partitions.into_iter().map(resolve).collect();
    if targets.iter().any(FetchTarget::is_unknown) {
        targets.sort_by_key(FetchTarget::is_unknown);
    }
    targets
}

impl FetchTarget {
    fn resolve(catalog: &Catalog, key: Key, asked: FetchParams) -> Self {
        let topic = match &key.name {
            Some(name) => catalog
                .named(name)
                .ok_or(PartitionLookupError::UnknownTopicOrPartition),
            None => catalog
                .with_id(key.id)
                .ok_or(PartitionLookupError::UnknownTopicId),
        };
        let partition = topic.and_then(|topic| topic.partition(key.partition));
        Self {
            key,
            params: asked,
            partition: partition.map_err(|error| error.wire()),
        }
    }

    fn is_unknown(&self) -> bool {
        use ResponseError::{UnknownTopicId, UnknownTopicOrPartition};
        matches!(
            self.partition,
            Err(UnknownTopicId | UnknownTopicOrPartition)
        )
    }

    /// Whether the client's last fetched epoch is newer than this broker's leader epoch.
    fn client_has_newer_epoch(&self) -> bool {
        let last = LeaderEpoch::from_wire(self.params.last_fetched_epoch);
        let replica = self.partition.as_ref();
        last.is_some_and(|last| replica.is_ok_and(|partition| partition.epoch() < last))
    }

    /// Schedules an early scrub of the segment at the fetch offset, after stored bytes could not be
    /// served.
    fn request_scrub(&self) {
        let from = Offset::from_wire(self.params.fetch_offset);
        if let (Ok(partition), Some(from)) = (&self.partition, from) {
            partition.suspect_at(from);
        }
    }

    /// Returns the error code for corrupt records. With other replicas, the records are repaired
    /// from them, so the error is retriable (KAFKA_STORAGE_ERROR). Otherwise it is CORRUPT_MESSAGE,
    /// so that the client reports the loss instead of retrying forever.
    fn corruption_error(&self) -> ResponseError {
        match &self.partition {
            Ok(partition) if partition.membership().has_other_replicas => {
                ResponseError::KafkaStorageError
            }
            _ => ResponseError::CorruptMessage,
        }
    }

    /// Names the partition in log messages.
    fn label(&self) -> String {
        // From Fetch v13 on, the request has only the topic id.
        let topic = match &self.partition {
            Ok(partition) => partition.name().topic.to_string(),
            Err(_) => self.key.wire_name().to_owned(),
        };
        format!("{topic} partition {}", self.key.partition)
    }
}

/// One Fetch request, with its partitions resolved.
struct Fetch<'a> {
    frontend: &'a KafkaFrontend,
    broker: &'a Arc<Broker>,
    counters: &'a CoreCounters,
    holder: &'a Arc<MemoryHolder>,
    peer: SocketAddr,
    listener: &'a str,
    version: i16,
    targets: Vec<FetchTarget>,
    isolation: Isolation,
    bytes_min: usize,
    bytes_max: usize,
    /// See [`PartitionReader::records_max`].
    records_max: Option<u64>,
    /// The live brokers in the consumer's rack; empty if this broker is in that rack.
    rack_brokers: Vec<BrokerId>,
    /// The request has a replica id. It gets NOT_LEADER_OR_FOLLOWER, because Highwater's followers
    /// do not use Kafka's Fetch.
    is_follower: bool,
    /// For a first batch that exceeds the room for responses, until the response is counted.
    permit: RefCell<BatchPermit>,
}

/// Planted bug: an incremental fetch loses the leader epochs that its session stores.
#[cfg(debug_assertions)]
fn without_session_epochs(
    mut partitions: Vec<(Key, FetchParams)>,
    fetch_context: FetchContext,
) -> Vec<(Key, FetchParams)> {
    if matches!(fetch_context, FetchContext::Incremental { .. }) {
        for (_, params) in &mut partitions {
            params.current_epoch = -1;
        }
    }
    partitions
}
