//! Handles the requests that read the records of a range of time. Their client sorts the records.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use highwater_broker::access::{
    BrowseError, RESPONSE_TIMEOUT, ReadFailure, Router, await_quota, next_in_time,
};
use highwater_broker::{Broker, ClientQuotas, Security};
use highwater_frontend_mqtt::{MqttFrontend, StoredMessages};
use highwater_metadata::acl::{Identity, Operation, ResourceType};
use highwater_metadata::quotas::QuotaKey;
use highwater_protocol_admin::history::{
    HistoryEntry, HistoryPage, HistoryQuery, HistoryRange, HistoryReply, HistorySource, ReadHistory,
};
use highwater_protocol_peer::{SeekQuery, SeekTarget};
use highwater_record::HeadersBuilder;
use highwater_runtime::task::{Semaphore, yield_now};
use highwater_types::{Offset, TopicIdPartition};

use crate::browser::{authorize, find_topic};

/// The largest page, apart from its last record.
const PAGE_BYTES_MAX: u32 = 1 << 20;

/// The size of one read of a Kafka topic.
const READ_BYTES: u32 = 128 << 10;

/// A page ends after this time, however few records were found.
const PAGE_TIME_MAX: Duration = Duration::from_millis(500);

/// How many pages are read at once, which bounds their memory. Users take turns.
const PAGES_MAX: usize = 8;

/// How many partitions a plan looks up at once.
const CONCURRENT_LOOKUPS: usize = 16;

/// The number of keys of one query. Each record is compared with all of them.
const KEYS_MAX: usize = 64;

/// Serves the queries of all users of one broker.
pub(crate) struct History {
    broker: Arc<Broker>,
    security: Arc<Security>,
    quotas: Arc<ClientQuotas>,
    mqtt: Arc<MqttFrontend>,
    pages: Semaphore,
}

/// The records of a query that its user may read.
enum Selection<'a> {
    Mqtt(StoredMessages<'a>),
    Kafka(Vec<TopicIdPartition>, &'a [Bytes]),
}

/// A page that is being filled.
struct Page {
    times: Range<i64>,
    /// `None` if only the timestamps are wanted.
    entries: Option<Vec<u8>>,
    lowest_ms: Option<i64>,
    len: usize,
    len_max: usize,
}

impl Page {
    fn add(&mut self, entry: HistoryEntry<'_>) -> ControlFlow<()> {
        if self.times.contains(&entry.timestamp) {
            self.lowest_ms = Some(entry.timestamp.min(self.lowest_ms.unwrap_or(i64::MAX)));
            self.len += entry.encoded_len();
            self.entries.iter_mut().for_each(|out| entry.put(out));
        }
        if self.is_full() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    fn is_full(&self) -> bool {
        self.len >= self.len_max
    }
}

impl History {
    pub(crate) fn new(
        broker: &Arc<Broker>,
        security: &Arc<Security>,
        quotas: &Arc<ClientQuotas>,
        mqtt: &Arc<MqttFrontend>,
    ) -> Self {
        Self {
            broker: Arc::clone(broker),
            security: Arc::clone(security),
            quotas: Arc::clone(quotas),
            mqtt: Arc::clone(mqtt),
            pages: Semaphore::new(PAGES_MAX),
        }
    }

    /// Each range ends at the last stable offset, because a later record can have an earlier time.
    pub(crate) async fn plan(
        &self,
        who: &Identity,
        query: &HistoryQuery,
    ) -> Result<Vec<HistoryRange>, BrowseError> {
        if self.broker.lease_expired() {
            let why = "this broker has no contact with the controller";
            return Err(BrowseError::Unavailable(why.to_owned()));
        }
        let (selection, times) = self.select(who, query)?;
        let router = &Router::shared(Arc::clone(&self.broker));
        let target = match times.start {
            ..=0 => SeekTarget::Offset(Offset::ZERO),
            since_ms => SeekTarget::Time(since_ms),
        };
        let look_up = async |partition: TopicIdPartition| {
            let end = router.committed_end(partition).await?;
            let seek = SeekQuery {
                topic: partition.topic,
                partitions: vec![(partition.partition, target)],
                is_backward: false,
                wait_ms: 0,
            };
            let found = router.call_leader(partition, seek, RESPONSE_TIMEOUT).await;
            let from = found.ok()?.pop()??.offset;
            Some(HistoryRange {
                partition,
                from,
                end,
                planned_end: end,
            })
        };
        let lookups = stream::iter(selection.partitions()).map(async |partition| {
            let range = look_up(partition).await;
            range.ok_or_else(|| self.unavailable(who, partition))
        });
        let mut ranges: Vec<_> = lookups.buffered(CONCURRENT_LOOKUPS).try_collect().await?;
        ranges.retain(|range| range.from < range.end);
        Ok(ranges)
    }

    /// Only the leader reads, so no records pass between brokers.
    pub(crate) async fn read(
        &self,
        who: &Identity,
        request: &ReadHistory,
    ) -> Result<HistoryReply, BrowseError> {
        let (selection, times) = self.select(who, &request.query)?;
        let (broker, partition) = (&self.broker, request.range.partition);
        let leader = broker
            .metadata()
            .state()
            .partition_by_id(partition)
            .map(|state| state.leader);
        let Some(leader) = leader.filter(|_| selection.partitions().contains(&partition)) else {
            let why = "A topic was deleted while it was read.";
            return Err(BrowseError::NotFound(why.to_owned()));
        };
        let leader = leader.ok_or_else(|| self.unavailable(who, partition))?;
        if leader != broker.metadata().broker() {
            return Ok(HistoryReply::Leader(leader));
        }
        let quotas = (broker.runtime(), &*self.quotas);
        let mut throttle = match await_quota(quotas, QuotaKey::ConsumerByteRate, who).await {
            Err(BrowseError::Throttled(pause)) => {
                return Ok(HistoryReply::Throttled(pause.as_millis() as u32));
            }
            throttle => throttle?,
        };
        let _permit = self.pages.acquire_for(who.owner()).await;
        let mut page = Page {
            times,
            entries: request.has_entries.then(Vec::new),
            lowest_ms: None,
            len: 0,
            len_max: request.bytes_max.clamp(1, PAGE_BYTES_MAX) as usize,
        };
        let filled = self.fill(&mut page, &selection, request.range).await;
        throttle.record(quotas.1, page.len);
        match filled {
            Ok(_) if self.is_superseded(request.range) => Err(BrowseError::NotFound(
                "The topic was compacted while it was read, so keys may be missing. Try again."
                    .to_owned(),
            )),
            Ok(next) => Ok(HistoryReply::Page(HistoryPage {
                next,
                lowest_ms: page.lowest_ms,
                entries: page.entries.unwrap_or_default().into(),
            })),
            Err(ReadFailure::OutOfRange { start, .. }) if request.range.from < start => {
                Ok(HistoryReply::Deleted(start))
            }
            Err(_) => Err(self.unavailable(who, partition)),
        }
    }

    /// Whether compaction may have removed a record in favour of one after the plan, so that the result
    /// would have neither. It uses no record above the last stable offset.
    fn is_superseded(&self, range: HistoryRange) -> bool {
        let replica = self.broker.catalog().with_key(range.partition).cloned();
        replica.is_some_and(|replica| {
            let basis = replica.with_log(|log| log.pending_compaction().end());
            basis.min(replica.offsets().last_stable) > range.planned_end
        })
    }

    /// Checks the rights of `who`. Returns the timestamps too, which those may narrow.
    fn select<'a>(
        &'a self,
        who: &'a Identity,
        query: &'a HistoryQuery,
    ) -> Result<(Selection<'a>, Range<i64>), BrowseError> {
        match &query.source {
            HistorySource::Mqtt(filters) => {
                let messages = self.mqtt.stored_messages(who, filters)?;
                let since_ms = query.since_ms.max(messages.start_ms().unwrap_or(i64::MIN));
                Ok((Selection::Mqtt(messages), since_ms..query.until_ms))
            }
            HistorySource::Kafka { keys, .. } if keys.len() > KEYS_MAX => Err(
                BrowseError::Invalid(format!("Give at most {KEYS_MAX} keys.")),
            ),
            HistorySource::Kafka { topic: name, keys } => {
                let resource = (ResourceType::Topic, &**name);
                authorize(&self.security, who, Operation::Read, resource)?;
                let topic = find_topic(&self.broker.metadata().state(), name)?;
                let partitions = (0..topic.partitions.len() as u32)
                    .map(|index| TopicIdPartition::new(topic.id, index));
                let selection = Selection::Kafka(partitions.collect(), keys);
                Ok((selection, query.since_ms..query.until_ms))
            }
        }
    }

    /// Returns the offset at which the next page begins.
    async fn fill(
        &self,
        page: &mut Page,
        selection: &Selection<'_>,
        range: HistoryRange,
    ) -> Result<Offset, ReadFailure> {
        let (broker, partition) = (&self.broker, range.partition);
        let replica = broker.catalog().with_key(partition).cloned();
        let replica = replica.ok_or(ReadFailure::Unavailable)?;
        let (router, runtime) = (Router::shared(Arc::clone(broker)), broker.runtime());
        let deadline = runtime.mono() + PAGE_TIME_MAX;
        // The offsets that may be in the range of time.
        let mut run = range.from..range.from;
        while run.start < range.end
            && !page.is_full()
            && (runtime.mono() < deadline || run.start == range.from)
        {
            if run.is_empty() {
                run =
                    next_in_time(broker, &replica, run.start..range.end, page.times.clone()).await;
                continue;
            }
            let next = selection.read(&router, partition, &run, page).await?;
            // A new leader may not serve the whole range yet.
            if next <= run.start {
                return Err(ReadFailure::Unavailable);
            }
            run.start = next;
            yield_now().await;
        }
        Ok(run.start)
    }

    /// The clause is for a client that retries.
    fn unavailable(&self, who: &Identity, partition: TopicIdPartition) -> BrowseError {
        let (state, authorizer) = (self.broker.metadata().state(), self.security.authorizer());
        let name = state.topic_by_id(partition.topic).map(|topic| &*topic.name);
        let sees = |name: &&str| {
            let decision =
                authorizer.authorize(who, Operation::Describe, ResourceType::Topic, name);
            decision.is_allowed()
        };
        let name = name.filter(sees).unwrap_or("a topic");
        let index = partition.partition;
        BrowseError::Unavailable(format!("partition {index} of {name} is not available"))
    }
}

impl Selection<'_> {
    fn partitions(&self) -> Vec<TopicIdPartition> {
        match self {
            Self::Mqtt(messages) => messages.partitions(),
            Self::Kafka(partitions, _) => partitions.clone(),
        }
    }

    /// Adds the records of the first part of `offsets` to `page`. Returns the offset at which to continue.
    async fn read(
        &self,
        router: &Router,
        partition: TopicIdPartition,
        offsets: &Range<Offset>,
        page: &mut Page,
    ) -> Result<Offset, ReadFailure> {
        let keys = match self {
            Self::Mqtt(messages) => {
                let visit = &mut |entry: HistoryEntry<'_>| page.add(entry);
                return messages.read(router, partition, offsets, visit).await;
            }
            Self::Kafka(_, keys) => keys,
        };
        let read = router.read(partition, offsets.start, READ_BYTES, Duration::ZERO);
        let records = read.await?;
        let mut builder = HeadersBuilder::default();
        let frames = records.frames();
        for frame in frames.take_while(|frame| frame.offset < offsets.end) {
            if !keys.is_empty() && !keys.iter().any(|key| frame.key == Some(key)) {
                continue;
            }
            let entry = HistoryEntry {
                offset: frame.offset,
                timestamp: frame.timestamp,
                name: frame.key,
                value: frame.value,
                headers: frame.mqtt().map_or(frame.headers, |fields| {
                    fields.to_headers(frame.headers, &mut builder)
                }),
            };
            if page.add(entry).is_break() {
                return Ok(frame.offset.plus(1));
            }
        }
        Ok(records.end().min(offsets.end))
    }
}
