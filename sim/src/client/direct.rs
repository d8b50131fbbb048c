//! A client for topics, groups and transactional ids that are not in the plan.
//!
//! It finds leaders in the newest metadata of the cluster, and discards the responses of deposed
//! ones, so its callers never see stale state.

use std::rc::Rc;

use bytes::Bytes;
use highwater_testbed::ClientError;
use kafka_protocol::messages::TransactionalId;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::records::Compression;

use super::producer::{ProduceOptions, new_id, result_of};
use super::records::{ProducerSequence, decode, encode_batch};
use super::request::fetch_topic;
use super::route::{Coordinator, Router};
use super::wire;
use crate::client::wire::Request;
use crate::cluster::OFFSETS_TOPIC;
use crate::history::ReadRecord;
use crate::run::Run;

pub(crate) struct DirectClient {
    pub run: Rc<Run>,
    pub route: Router,
}

impl DirectClient {
    pub fn new(run: &Rc<Run>, name: &str) -> Self {
        Self {
            run: Rc::clone(run),
            route: Router::new(run, name),
        }
    }

    /// The leader of a partition, and its epoch.
    pub fn leader(&self, (topic, index): (&str, i32)) -> Result<(u8, u32), ClientError> {
        let state = self.run.cluster.partition(topic, index);
        let leader = state.and_then(|state| Some((state.leader?.0 as u8, state.leader_epoch.0)));
        leader.ok_or(ClientError::NoLeader)
    }

    async fn call_leader<R: Request>(
        &mut self,
        partition: (&str, i32),
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let leader = self.leader(partition)?;
        let response = self.route.call(leader.0, version, request).await?;
        (self.leader(partition)? == leader)
            .then_some(response)
            .ok_or(ClientError::NoLeader)
    }

    /// Sends `request` to the coordinator of `key` on the internal `topic`.
    pub async fn call_coordinator<R: Request>(
        &mut self,
        (topic, key): (&str, &str),
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        if let Some(index) = self.run.cluster.partition_of_key(topic, key) {
            return self.call_leader((topic, index), version, request).await;
        }
        // The first FindCoordinator request creates the topic.
        let any = match topic {
            OFFSETS_TOPIC => Coordinator::Group("any-group"),
            _ => Coordinator::Transaction("any-transaction"),
        };
        self.route.find_coordinator(any).await?;
        Err(ClientError::NoLeader)
    }

    /// Gets a new producer id.
    pub async fn init_idempotence(&mut self) -> Result<ProducerSequence, ClientError> {
        new_id(&self.run, &mut self.route, 1, None).await
    }

    /// Writes `records` as one batch with acks=all, and returns its offset.
    pub async fn produce(
        &mut self,
        partition: (&str, i32),
        records: &[ReadRecord],
        producer: ProducerSequence,
        transaction: Option<TransactionalId>,
    ) -> Result<i64, ClientError> {
        let batch = encode_batch(
            records.iter().cloned(),
            producer,
            transaction.is_some(),
            Compression::None,
        );
        let options = ProduceOptions {
            transactional_id: transaction,
            ..ProduceOptions::default()
        };
        let request = options.request([(partition.0.to_owned(), partition.1, batch)]);
        let response = self
            .call_leader(partition, options.version, &request)
            .await?;
        let part = result_of(&response, partition.0, partition.1)?;
        self.succeeded(part.error_code).map(|()| part.base_offset)
    }

    /// Fetches from `offset` without waiting.
    pub async fn fetch(
        &mut self,
        partition: (&str, i32),
        offset: i64,
    ) -> Result<PartitionData, ClientError> {
        let mut request = fetch_topic(partition.0, offset, 1 << 16, 0);
        let part = &mut request.topics[0].partitions[0];
        part.partition = partition.1;
        part.current_leader_epoch = self.leader(partition)?.1 as i32;
        let response = self.call_leader(partition, 11, &request).await?;
        self.succeeded(response.error_code)?;
        wire::only(
            "Fetch",
            response.responses.iter().flat_map(|it| &it.partitions),
        )
        .cloned()
    }

    /// Reads from `offset` to the high watermark, and advances `offset`.
    pub async fn read(
        &mut self,
        partition: (&str, i32),
        offset: &mut i64,
    ) -> Result<Vec<ReadRecord>, ClientError> {
        let (mut records, mut next) = (Vec::new(), *offset);
        loop {
            let part = self.fetch(partition, next).await?;
            self.succeeded(part.error_code)?;
            let fetched =
                decode(part.records.unwrap_or_default()).map_err(ClientError::Malformed)?;
            if next < part.high_watermark {
                next = fetched.last().ok_or(ClientError::TimedOut)?.offset + 1;
            }
            records.extend(fetched);
            if next >= part.high_watermark {
                *offset = next;
                return Ok(records);
            }
        }
    }

    /// Turns an error `code` into an error after which the caller retries.
    pub fn succeeded(&self, code: i16) -> Result<(), ClientError> {
        if code == 0 {
            return Ok(());
        }
        self.route.log(format!("request rejected, error {code}"));
        Err(ClientError::NoLeader)
    }
}

pub(crate) fn record(key: &str, value: Option<&str>, timestamp: i64) -> ReadRecord {
    let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    ReadRecord {
        offset: 0,
        key: Some(bytes(key)),
        value: value.map(bytes),
        timestamp,
        headers: Vec::new(),
    }
}

/// The partition count of `topic` in the newest metadata.
pub(crate) fn partition_count(run: &Run, topic: &str) -> i32 {
    let state = run.cluster.latest_metadata();
    let count = state.and_then(|state| Some(state.topic(topic)?.partitions.len()));
    count.expect("the topic was created before the clients started") as i32
}
