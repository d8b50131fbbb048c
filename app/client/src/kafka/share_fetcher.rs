//! Acquires and accepts the records of one topic for a member of a share group. Source: KIP-932.

use std::collections::BTreeMap;
use std::mem;

use highwater_protocol_kafka::batch::{self, Fetched, WireRecord};
use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::share_fetch_response::PartitionData;
use kafka_protocol::messages::{
    GroupId, ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::fetch::by_leader;
use super::{Client, ClientError, Cluster, ClusterLookup, Right, Topic};

/// Of ShareFetch and ShareAcknowledge.
const VERSION_MAX: i16 = 2;
/// The acquire mode that takes only a part of a batch if necessary (KIP-1206). Otherwise records
/// that the caller does not want would use up their delivery attempts.
const RECORD_LIMIT: i8 = 1;
const ACCEPT: i8 = 1;
const CLOSE_EPOCH: i32 = -1;
/// How long a round over all leaders waits if none has records.
const WAIT_MS: usize = 500;

/// The share sessions of one member. It fetches from the leaders in turn.
pub struct ShareFetcher {
    client: Client,
    group: GroupId,
    member: StrBytes,
    topic_id: Uuid,
    /// By the leader's address. A session is removed when a request in it fails.
    sessions: BTreeMap<String, Session>,
    /// The leader of the latest fetch.
    leader: String,
    /// The number of consecutive fetches without records.
    empty_count: usize,
    /// The error of a partition, in a response that had records of another one.
    deferred: Option<ClientError>,
}

#[derive(Default)]
struct Session {
    /// The epoch of the next request; 0 opens the session.
    epoch: i32,
    partitions: Vec<i32>,
}

/// The records of one partition that a member has acquired.
pub struct Acquired {
    /// The partition.
    pub partition: i32,
    /// The application records, in offset order.
    pub records: Vec<WireRecord>,
    /// The first and last offsets, which may include offsets without such a record.
    ranges: Vec<(i64, i64)>,
}

impl ShareFetcher {
    pub(super) fn new(client: Client, group: GroupId, member: StrBytes, topic_id: Uuid) -> Self {
        Self {
            client,
            group,
            member,
            topic_id,
            sessions: BTreeMap::new(),
            leader: String::new(),
            empty_count: 0,
            deferred: None,
        }
    }

    /// Acquires up to `count_max` records from the next leader of `partitions`.
    ///
    /// # Errors
    /// See [`ClientError`]. After a transient error, repeat the call with new metadata.
    pub fn fetch(
        &mut self,
        cluster: &Cluster,
        topic: &Topic,
        partitions: &[i32],
        count_max: u16,
    ) -> Result<Vec<Acquired>, ClientError> {
        self.deferred.take().map_or(Ok(()), Err)?;
        let leaders = by_leader(cluster, topic, partitions)?;
        // A broker closes a session with its connection.
        self.sessions.retain(|addr, _| leaders.contains_key(addr));
        self.client
            .connections
            .retain(|addr, _| self.sessions.contains_key(addr));
        let next = leaders.iter().find(|(addr, _)| **addr > self.leader);
        let Some((leader, led)) = next.or(leaders.first_key_value()) else {
            return Ok(Vec::new());
        };
        self.leader.clone_from(leader);
        // An idle leader must not delay the records of the others.
        let is_idle = self.empty_count + 1 >= leaders.len();
        let wait_ms = if is_idle { WAIT_MS / leaders.len() } else { 0 };
        let response = self.send_fetch(&topic.name, led, count_max, wait_ms as i32);
        let response = response.map_err(|error| cluster.at_leader(topic, led[0], error))?;
        let mut all = Vec::new();
        for found in response.responses.iter().flat_map(|it| &it.partitions) {
            match self
                .client
                .check_fetch(&topic.name, found.partition_index, found.error_code)
            {
                Ok(()) if found.acquired_records.is_empty() => {}
                Ok(()) => all.push(Acquired::decode(found, leader, &topic.name)?),
                Err(error) => self.deferred = Some(error),
            }
        }
        if all.is_empty() {
            self.empty_count += 1;
            self.deferred.take().map_or(Ok(()), Err)?;
        } else {
            self.empty_count = 0;
        }
        Ok(all)
    }

    /// Accepts `acquired`, which is from the latest fetch.
    ///
    /// # Errors
    /// See [`ClientError`]. Do not retry: the records may be delivered again.
    pub fn accept(&mut self, acquired: &[Acquired]) -> Result<(), ClientError> {
        let batch = |&(first, last): &(i64, i64)| {
            AcknowledgementBatch::default()
                .with_first_offset(first)
                .with_last_offset(last)
                .with_acknowledge_types(vec![ACCEPT])
        };
        let partitions = acquired
            .iter()
            .filter(|it| !it.ranges.is_empty())
            .map(|it| {
                AcknowledgePartition::default()
                    .with_partition_index(it.partition)
                    .with_acknowledgement_batches(it.ranges.iter().map(batch).collect())
            });
        let topic = AcknowledgeTopic::default()
            .with_topic_id(self.topic_id)
            .with_partitions(partitions.collect());
        if topic.partitions.is_empty() {
            return Ok(());
        }
        let session = self.sessions.remove(&self.leader).unwrap_or_default();
        let request = self.acknowledge_request(session.epoch, vec![topic]);
        let response = self.client.call_at(&self.leader, &request, VERSION_MAX)?;
        let what = "accept the last records";
        ClientError::check(what, response.error_code, None)?;
        self.continue_session(session);
        for found in response.responses.iter().flat_map(|it| &it.partitions) {
            let message = found.error_message.as_deref().map(str::to_owned);
            ClientError::check(what, found.error_code, message)?;
        }
        Ok(())
    }

    /// Closes the sessions, which releases the records that were not accepted.
    pub fn close(mut self) {
        let request = self.acknowledge_request(CLOSE_EPOCH, Vec::new());
        for addr in self.sessions.keys() {
            // If this fails, closing the connection has the same effect.
            let _ = self.client.call_at(addr, &request, VERSION_MAX);
        }
    }

    fn send_fetch(
        &mut self,
        topic: &str,
        partitions: &[i32],
        count_max: u16,
        wait_ms: i32,
    ) -> Result<ShareFetchResponse, ClientError> {
        let mut session = self.sessions.remove(&self.leader).unwrap_or_default();
        let mut dropped = mem::replace(&mut session.partitions, partitions.to_vec());
        dropped.retain(|index| !partitions.contains(index));
        let forgotten = (!dropped.is_empty()).then(|| {
            ForgottenTopic::default()
                .with_topic_id(self.topic_id)
                .with_partitions(dropped)
        });
        let partition = |index: &i32| FetchPartition::default().with_partition_index(*index);
        let wanted = FetchTopic::default()
            .with_topic_id(self.topic_id)
            .with_partitions(partitions.iter().map(partition).collect());
        let request = ShareFetchRequest::default()
            .with_group_id(Some(self.group.clone()))
            .with_member_id(Some(self.member.clone()))
            .with_share_session_epoch(session.epoch)
            .with_max_wait_ms(wait_ms)
            .with_min_bytes(1)
            .with_max_bytes(4 << 20)
            .with_max_records(count_max.into())
            .with_batch_size(count_max.into())
            .with_share_acquire_mode(RECORD_LIMIT)
            .with_topics(vec![wanted])
            .with_forgotten_topics_data(Vec::from_iter(forgotten));
        let response = self.client.call_at(&self.leader, &request, VERSION_MAX)?;
        self.client
            .throttle(&self.leader, response.throttle_time_ms);
        let right = Right::to_consume(&self.group, topic, response.error_code);
        let message = response.error_message.as_deref().map(str::to_owned);
        self.client.check(
            right,
            format!("fetch {topic:?}"),
            response.error_code,
            message,
        )?;
        self.continue_session(session);
        Ok(response)
    }

    fn continue_session(&mut self, mut session: Session) {
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        self.sessions.insert(self.leader.clone(), session);
    }

    fn acknowledge_request(
        &self,
        epoch: i32,
        topics: Vec<AcknowledgeTopic>,
    ) -> ShareAcknowledgeRequest {
        ShareAcknowledgeRequest::default()
            .with_group_id(Some(self.group.clone()))
            .with_member_id(Some(self.member.clone()))
            .with_share_session_epoch(epoch)
            .with_topics(topics)
    }
}

impl Acquired {
    /// Keeps the first `count` records, so that no later one is accepted.
    pub fn truncate(&mut self, count: usize) {
        if let Some(end) = self.records.get(count).map(|it| it.offset) {
            self.records.truncate(count);
            self.ranges.retain(|(first, _)| *first < end);
            for (_, last) in &mut self.ranges {
                *last = (*last).min(end - 1);
            }
        }
    }

    /// A response has whole batches, so it may include the records of other members.
    fn decode(found: &PartitionData, leader: &str, topic: &str) -> Result<Self, ClientError> {
        let partition = found.partition_index;
        let bytes = found.records.clone().unwrap_or_default();
        let batches = batch::read(&bytes).map_err(|error| ClientError::Corrupt {
            addr: leader.to_owned(),
            why: format!("{topic}-{partition}: {error}"),
        })?;
        let ranges = found.acquired_records.iter();
        let ranges: Vec<_> = ranges.map(|it| (it.first_offset, it.last_offset)).collect();
        let mut records = Fetched::new(partition, 0, 0)
            .with_batches(batches, Vec::new())
            .records;
        records.retain(|it| {
            ranges
                .iter()
                .any(|(first, last)| (*first..=*last).contains(&it.offset))
        });
        Ok(Self {
            partition,
            records,
            ranges,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncate_excludes_every_offset_from_the_first_dropped_record() {
        let record = |offset| WireRecord {
            offset,
            ..WireRecord::new(0, None, None)
        };
        let mut acquired = Acquired {
            partition: 0,
            records: [1, 4, 6].map(record).into(),
            ranges: vec![(1, 1), (4, 7)],
        };
        for (count, ranges) in [
            (3, &[(1, 1), (4, 7)][..]),
            (2, &[(1, 1), (4, 5)]),
            (1, &[(1, 1)]),
            (0, &[]),
        ] {
            acquired.truncate(count);
            assert_eq!((acquired.records.len(), &*acquired.ranges), (count, ranges));
        }
    }
}
