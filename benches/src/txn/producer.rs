//! A transactional producer that uses transaction version 2, as Kafka's Java client 4.x does.
//!
//! Produce v12 adds the partition to the transaction implicitly, and EndTxn v5 returns the producer
//! epoch of the next transaction. Source: KIP-890.

use bytes::Bytes;
use highwater_client::kafka::{Acks, Connection, produce_request};
use highwater_client::load::batch;
use kafka_protocol::messages::{
    ApiVersionsRequest, EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, ProducerId,
    TransactionalId,
};
use kafka_protocol::protocol::StrBytes;

use crate::LoadError;
use crate::client::{connect, resolve, retry};
use crate::topic::Topic;

/// The Java client's default `transaction.timeout.ms`.
const TRANSACTION_TIMEOUT_MS: i32 = 60_000;

/// A producer with one transactional id, which writes to one partition.
pub(super) struct Producer {
    id: TransactionalId,
    producer_id: ProducerId,
    epoch: i16,
    topic: String,
    partition: i32,
    leader: Connection,
    coordinator: Connection,
}

/// Checks that the cluster has finalized `transaction.version` 2 or later.
pub(super) fn check_version(bootstrap: &str) -> Result<(), LoadError> {
    let request = ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("highwater-load"))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
    let response = connect(resolve(bootstrap)?)?.call_in_version(&request, 3)?;
    let mut features = response.finalized_features.iter();
    if features.any(|one| one.name.as_str() == "transaction.version" && one.max_version_level >= 2)
    {
        return Ok(());
    }
    let what = "this workload needs a broker with transaction.version 2 (KIP-890)";
    Err(LoadError::Usage(what.to_owned()))
}

impl Producer {
    /// Finds the coordinator of `id` and obtains a producer id from it.
    pub(super) fn init(id: String, topic: &Topic, partition: i32) -> Result<Self, LoadError> {
        let id = TransactionalId(StrBytes::from_string(id));
        let mut leader = connect(topic.leader(partition))?;
        let find = FindCoordinatorRequest::default()
            .with_key_type(1)
            .with_key(id.0.clone());
        let init = InitProducerIdRequest::default()
            .with_transactional_id(Some(id.clone()))
            .with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS);
        let (found, _) = retry("find the coordinator", || {
            let found = leader.call_in_version(&find, 3)?;
            Ok((found.error_code, found))
        })?;
        let address = resolve(&format!("{}:{}", found.host, found.port))?;
        let mut coordinator = connect(address)?;
        let (granted, _) = retry("get a producer id", || {
            let granted = coordinator.call_in_version(&init, 5)?;
            Ok((granted.error_code, granted))
        })?;
        Ok(Self {
            id,
            producer_id: granted.producer_id,
            epoch: granted.producer_epoch,
            topic: topic.metadata.name.clone(),
            partition,
            leader,
            coordinator,
        })
    }

    /// Writes `values` as one batch and commits them. Returns the number of retried requests.
    pub(super) fn commit(&mut self, values: impl Iterator<Item = Bytes>) -> Result<u64, LoadError> {
        let mut batch = batch::encode(values.map(|value| (None, value)));
        // Every transaction has a new epoch, so its sequence numbers start at 0.
        batch::set_transactional(&mut batch, *self.producer_id, self.epoch);
        let produce = produce_request(&self.topic, Acks::All, [(self.partition, batch.freeze())])
            .with_transactional_id(Some(self.id.clone()));
        let ((), produce_retries) = retry("produce", || {
            let response = self.leader.call_in_version(&produce, 12)?;
            let topics = response.responses.iter();
            let found = topics.flat_map(|one| &one.partition_responses).next();
            let found = found.ok_or(LoadError::Malformed {
                during: "produce",
                at: 0,
            })?;
            Ok((found.error_code, ()))
        })?;
        let end = EndTxnRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(self.producer_id)
            .with_producer_epoch(self.epoch)
            .with_committed(true);
        let (ended, end_retries) = retry("commit", || {
            let ended = self.coordinator.call_in_version(&end, 5)?;
            Ok((ended.error_code, ended))
        })?;
        (self.producer_id, self.epoch) = (ended.producer_id, ended.producer_epoch);
        Ok(produce_retries + end_retries)
    }
}
