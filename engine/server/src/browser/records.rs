//! Reads and writes the records of a Kafka topic at the leaders of its partitions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::access::{ReadFailure, await_quota};
use highwater_metadata::acl::{Identity, Operation, ResourceType};
use highwater_metadata::quotas::QuotaKey;
use highwater_metadata::{MetadataState, Topic};
use highwater_protocol_admin::CheckRecords;
use highwater_protocol_peer::{Response, SeekQuery, SeekResult, SeekTarget};
use highwater_record::partition_for_key;
use highwater_runtime::task::{timeout, yield_now};
use highwater_types::{BrokerId, Offset, TopicIdPartition};

use super::cursor::Cursor;
use super::scan::Scan;
use super::{
    BrowseError, Browser, DecodedSearch, RecordPage, RecordQuery, Seek, SingleRecord, Written,
    check_limit,
};

/// How long a leader may take to report its positions. It is also the longest wait at the leaders,
/// after which they are looked up again.
pub(super) const SEEK_TIMEOUT: Duration = Duration::from_secs(1);

/// How long one read may take. A batch can have tens of megabytes.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// A round starts no read after this time.
const SCAN_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause after a wait, so that a filter that matches nothing does not scan each batch singly.
const ROUND_PAUSE: Duration = Duration::from_millis(20);

const WAIT_MAX: Duration = Duration::from_secs(10);

impl Browser {
    /// Reads committed records. Needs READ on the topic.
    pub async fn read(
        &self,
        who: &Identity,
        query: RecordQuery,
    ) -> Result<RecordPage, BrowseError> {
        self.read_searching(who, query, None).await
    }

    /// Like [`Browser::read`]. The filter also selects the records for which `decoded` is true.
    pub async fn read_searching(
        &self,
        who: &Identity,
        query: RecordQuery,
        decoded: Option<DecodedSearch>,
    ) -> Result<RecordPage, BrowseError> {
        let (broker, quotas) = (&self.server.broker, &*self.server.quotas);
        let (runtime, resource) = (broker.runtime(), (ResourceType::Topic, &*query.topic));
        self.authorize(who, Operation::Read, resource)?;
        let mut scan = new_scan(&query, &broker.metadata().state(), runtime.wall_ms())?;
        scan.filter.decoded = decoded;
        let throttle = await_quota((runtime, quotas), QuotaKey::ConsumerByteRate, who);
        let mut throttle = throttle.await?;
        let deadline = runtime.mono() + query.wait;
        let first = match query.seek {
            Seek::End => Some(SeekTarget::End),
            Seek::Latest | Seek::Before(_) => Some(SeekTarget::Offset(Offset::ZERO)),
            _ => None,
        };
        let mut is_done = self.scan_round(who, &mut scan, first).await;
        while !is_done && runtime.mono() < deadline {
            // The caller learns of an unavailable partition after one wait.
            let has_unavailable = scan.has_unavailable();
            let wait = deadline.saturating_sub(runtime.mono()).min(SEEK_TIMEOUT);
            let seeks = Seeks::new(&scan, &broker.metadata().state(), None, Some(wait));
            self.router.call_each(seeks.calls, wait, true).await;
            runtime.sleep(ROUND_PAUSE).await;
            // The right may have been revoked during the wait.
            self.authorize(who, Operation::Read, resource)?;
            is_done = self.scan_round(who, &mut scan, None).await || has_unavailable;
        }
        throttle.record(quotas, scan.response_bytes);
        // As text, and then as JSON.
        let (memory, len) = (broker.limit_monitor().memory(), scan.response_bytes);
        let _permit = memory.admit_batch(runtime, Some(who.owner()), len, 2).await;
        Ok(scan.finish(&broker.metadata().state(), runtime.wall_ms()))
    }

    /// Writes `record` as a Kafka producer with acks=all does. Without `partition`, the key chooses
    /// it as in Kafka's Java client. Needs WRITE on the topic, which must exist.
    pub async fn produce(
        &self,
        who: &Identity,
        topic: &str,
        partition: Option<u32>,
        record: SingleRecord,
    ) -> Result<Written, BrowseError> {
        self.authorize(who, Operation::Write, (ResourceType::Topic, topic))?;
        let found = find_topic(&self.server.broker.metadata().state(), topic)?;
        let partition = match (partition, &record.key) {
            (Some(partition), _) => check_partition(&found, partition)?,
            (None, Some(key)) => partition_for_key(key, found.partitions.len()),
            (None, None) => {
                let count = self.keyless_count.replace(self.keyless_count.get() + 1);
                keyless_partition(&found, count)
            }
        };
        let (kafka, key) = (
            &self.server.kafka,
            TopicIdPartition::new(found.id, partition),
        );
        let check = CheckRecords {
            topic: topic.to_owned(),
            records: vec![(record.key.clone(), record.value.is_some())],
        };
        let written = kafka.produce_single(&self.router, who, key, record).await;
        self.audit(
            who,
            "Produce",
            ("topic", topic),
            written.as_ref().map(|it| (partition, *it)),
        );
        let offset = written?;
        let mut check = self.router.call_local(check).await.unwrap_or_default();
        let sees = |it: &str| self.allows(who, Operation::Describe, (ResourceType::Topic, it));
        check.mapped_topic.take_if(|it| !sees(it));
        Ok(Written {
            topic: Some(topic.to_owned()),
            partition,
            offset: offset.0,
            warning: check.warning(),
        })
    }
}

impl Browser {
    /// Scans what is committed now, from `first` or else from the cursor. Returns the result of
    /// [`Scan::end_round`].
    async fn scan_round(&self, who: &Identity, scan: &mut Scan, first: Option<SeekTarget>) -> bool {
        let broker = &self.server.broker;
        let seeks = Seeks::new(scan, &broker.metadata().state(), first, None);
        // A lookup by time may have to download records.
        let is_tiered = broker
            .catalog()
            .with_id(scan.cursor.topic)
            .is_some_and(|it| it.settings.tiering.is_some());
        let limit = if is_tiered {
            READ_TIMEOUT
        } else {
            SEEK_TIMEOUT
        };
        let replies = self.router.call_each(seeks.calls, limit, false).await;
        scan.start(ranges(scan, seeks.slots, replies));
        let _permit = self.scans.acquire_for(who.owner()).await;
        let runtime = broker.runtime();
        let deadline = runtime.mono() + SCAN_TIMEOUT;
        while let Some((slot, from, bytes_max)) = scan.next_read(runtime.mono() >= deadline) {
            let key = TopicIdPartition::new(scan.cursor.topic, scan.cursor.partition_at(slot));
            let read = (self.router).read_from_leader(key, from, bytes_max, Duration::ZERO);
            let result = timeout(runtime, READ_TIMEOUT, read).await;
            scan.on_read(slot, result.unwrap_or(Err(ReadFailure::Unavailable)));
            yield_now().await;
        }
        scan.end_round()
    }
}

/// One [`SeekQuery`] for each leader.
struct Seeks {
    calls: Vec<(BrokerId, SeekQuery)>,
    /// The cursor's slots of the partitions in each call.
    slots: Vec<Vec<usize>>,
}

impl Seeks {
    /// `first` replaces the cursor. With `wait`, leaves out the partitions that were unavailable.
    fn new(
        scan: &Scan,
        state: &MetadataState,
        first: Option<SeekTarget>,
        wait: Option<Duration>,
    ) -> Self {
        let (cursor, mut by_leader) = (&scan.cursor, BTreeMap::<_, Vec<_>>::new());
        for slot in 0..cursor.positions.len() {
            let partition = state.partition_by_id(TopicIdPartition::new(
                cursor.topic,
                cursor.partition_at(slot),
            ));
            if let Some(leader) = partition.and_then(|it| it.leader)
                && (wait.is_none() || scan.is_available(slot))
            {
                by_leader.entry(leader).or_default().push(slot);
            }
        }
        let call = |(leader, slots): (&BrokerId, &Vec<usize>)| {
            let target = |slot| first.unwrap_or(cursor.target_at(slot));
            let partitions = slots
                .iter()
                .map(|it| (cursor.partition_at(*it), target(*it)));
            let query = SeekQuery {
                topic: cursor.topic,
                partitions: partitions.collect(),
                is_backward: scan.is_backward(),
                wait_ms: wait.map_or(0, |it| it.as_millis() as u32 + 1),
            };
            (*leader, query)
        };
        Self {
            calls: by_leader.iter().map(call).collect(),
            slots: by_leader.into_values().collect(),
        }
    }
}

/// The result for each slot of the cursor, from the `replies` to the calls for `slots`.
fn ranges(
    scan: &Scan,
    slots: Vec<Vec<usize>>,
    replies: Vec<Option<Response<SeekQuery>>>,
) -> Vec<Option<SeekResult>> {
    let mut ranges = vec![None; scan.cursor.positions.len()];
    for (slots, reply) in slots.into_iter().zip(replies) {
        if let Some(Ok(results)) = reply {
            (slots.into_iter().zip(results)).for_each(|(slot, result)| ranges[slot] = result);
        }
    }
    ranges
}

fn new_scan(query: &RecordQuery, state: &MetadataState, now_ms: i64) -> Result<Scan, BrowseError> {
    check_limit(query.limit)?;
    if query.wait > WAIT_MAX {
        let why = format!("The wait must be at most {} ms.", WAIT_MAX.as_millis());
        return Err(BrowseError::Invalid(why));
    }
    let topic = find_topic(state, &query.topic)?;
    Ok(Scan::new(query, Cursor::of(query, &topic, now_ms)?))
}

pub(crate) fn find_topic(state: &MetadataState, name: &str) -> Result<Arc<Topic>, BrowseError> {
    let missing = || BrowseError::NotFound(format!("The topic {name} does not exist."));
    state.topic(name).cloned().ok_or_else(missing)
}

/// Returns `partition` if `topic` has it.
pub(super) fn check_partition(topic: &Topic, partition: u32) -> Result<u32, BrowseError> {
    let (name, last) = (&topic.name, topic.partitions.len() - 1);
    let missing = || BrowseError::NotFound(format!("The partitions of {name} are 0 to {last}."));
    (partition as usize <= last)
        .then_some(partition)
        .ok_or_else(missing)
}

/// The partition for the record without a key after `count` others: one with a leader, if possible.
fn keyless_partition(topic: &Topic, count: usize) -> u32 {
    let len = topic.partitions.len();
    let mut candidates = (count..count + len).map(|it| it % len);
    let led = candidates.find(|it| topic.partitions[*it].leader.is_some());
    led.unwrap_or(0) as u32
}
