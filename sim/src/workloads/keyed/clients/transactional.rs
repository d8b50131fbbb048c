//! A transactional producer, in both versions of the protocol (KIP-98, KIP-360, KIP-890).
//!
//! In version 1, consecutive transactions share a producer epoch, so a broker cannot tell that a
//! delayed request belongs to an earlier one. This producer therefore gets a new epoch after a
//! transaction in which a request may still be under way.

use std::ops::Range;
use std::time::Duration;

use highwater_testbed::ClientError;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, EndTxnRequest,
    GroupId, InitProducerIdRequest, ProducerId, TopicName, TransactionalId, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::{Interrupted, KeyedProducer, below};
use crate::client::is_retriable;
use crate::client::limits::LIMITED;
use crate::client::route::Coordinator;
use crate::client::wire::Request;
use crate::exec;
use crate::history::TopicPartition;
use crate::workloads::keyed::history::{EpochGrant, ProducerEpoch, Transaction, TransactionState};
use crate::workloads::keyed::plan::{TRANSACTIONAL_IDS, TransactionVersion};

/// The API versions of one producer.
#[derive(Clone, Copy, Default)]
struct ApiVersions {
    init: i16,
    add: i16,
    offset_commit: i16,
    end: i16,
}

/// One producer with a transactional id.
pub(crate) struct TransactionalProducer {
    /// The producer of the records.
    pub producer: KeyedProducer,
    /// The index in [`TRANSACTIONAL_IDS`].
    id: usize,
    timeout: Duration,
    protocol: TransactionVersion,
    versions: ApiVersions,
    /// The partitions that AddPartitionsToTxn has added to the current transaction.
    added: Vec<TopicPartition>,
    /// Whether the next transaction needs a new epoch from InitProducerId.
    needs_epoch: bool,
    /// Whether an attempt of the latest request may have taken effect despite its failure.
    is_ambiguous: bool,
}

impl TransactionalProducer {
    /// Creates a producer with the transactional id number `id`. Call
    /// [`TransactionalProducer::restart`] next.
    pub fn new(mut producer: KeyedProducer, id: usize, timeout: Duration) -> Self {
        producer.client.options.transactional_id =
            Some(TransactionalId(TRANSACTIONAL_IDS[id].0.into()));
        Self {
            producer,
            id,
            timeout,
            protocol: TransactionVersion::V2,
            versions: ApiVersions::default(),
            added: Vec::new(),
            needs_epoch: true,
            is_ambiguous: false,
        }
    }

    /// Forgets all state, as a new process does, and draws the API versions of `protocol`.
    pub fn restart(&mut self, protocol: TransactionVersion) {
        let rng = &mut self.producer.rng;
        let mut any = |range: Range<i16>| range.start + below(rng, range.len() as u64) as i16;
        let (produce, init, offset_commit, end) = match protocol {
            TransactionVersion::V1 => (any(7..12), any(0..5), any(0..5), any(0..5)),
            TransactionVersion::V2 => (12, any(4..6), 5, 5),
        };
        self.versions = ApiVersions {
            init,
            add: any(0..4),
            offset_commit,
            end,
        };
        (self.protocol, self.needs_epoch) = (protocol, true);
        (
            self.producer.client.options.version,
            self.producer.transaction,
        ) = (produce, None);
        self.producer.client.set_id(None);
    }

    /// The version of the transaction protocol.
    pub fn protocol(&self) -> TransactionVersion {
        self.protocol
    }

    /// The consumer group whose offsets this producer commits.
    pub fn group(&self) -> &'static str {
        TRANSACTIONAL_IDS[self.id].1
    }

    /// Makes the next transaction begin with InitProducerId, which aborts an open one.
    pub fn request_new_epoch(&mut self) {
        self.needs_epoch = true;
    }

    /// Whether the next transaction begins with InitProducerId.
    pub fn needs_epoch(&self) -> bool {
        self.needs_epoch
    }

    /// Begins a transaction, with a new epoch if one is needed.
    ///
    /// # Errors
    /// [`Interrupted::Rejected`] if the producer is fenced: the application must restart.
    pub async fn begin(&mut self) -> Result<(), Interrupted> {
        self.producer.transaction = None;
        if self.needs_epoch {
            self.init().await?;
        }
        let producer = self.epoch();
        let mut history = self.producer.run.history.borrow_mut();
        let history = history.keyed_mut();
        let number = history.transactions.len();
        history.transactions.push(Transaction {
            id: self.id,
            producer,
            state: TransactionState::Open,
            commit_sent: None,
            input: None,
        });
        self.producer.transaction = Some(number);
        self.added.clear();
        self.producer
            .log(format!("begins transaction {number} as {producer:?}"));
        Ok(())
    }

    async fn init(&mut self) -> Result<(), Interrupted> {
        // From version 3 on, a producer can get a new epoch without fencing its successor.
        let current = self
            .producer
            .client
            .id()
            .filter(|_| self.versions.init >= 3);
        let (id, epoch) = current.unwrap_or((-1, -1));
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(self.transactional_id()))
            .with_transaction_timeout_ms(self.timeout.as_millis() as i32)
            .with_producer_id(ProducerId(id))
            .with_producer_epoch(epoch);
        let to = self.coordinator();
        let response = self.call(to, self.versions.init, &request, |one| one.error_code);
        let response = response.await?;
        let producer = (response.producer_id.0, response.producer_epoch);
        self.producer.client.set_id(Some(producer));
        self.needs_epoch = false;
        let mut history = self.producer.run.history.borrow_mut();
        let history = history.keyed_mut();
        history.grants.push(EpochGrant {
            writer: self.producer.client.number,
            producer,
            at: exec::now(),
        });
        Ok(())
    }

    /// Sends the queued batches until all are acknowledged.
    pub async fn flush(&mut self) -> Result<(), Interrupted> {
        let mut new = self.producer.client.queued_partitions();
        new.retain(|partition| !self.added.contains(partition));
        if self.protocol == TransactionVersion::V1 && !new.is_empty() {
            let (id, epoch) = self.epoch();
            let topics = new.chunk_by(|a, b| a.topic == b.topic).map(|partitions| {
                AddPartitionsToTxnTopic::default()
                    .with_name(topic_name(partitions[0]))
                    .with_partitions(
                        partitions
                            .iter()
                            .map(|partition| partition.partition)
                            .collect(),
                    )
            });
            let request = AddPartitionsToTxnRequest::default()
                .with_v3_and_below_transactional_id(self.transactional_id())
                .with_v3_and_below_producer_id(ProducerId(id))
                .with_v3_and_below_producer_epoch(epoch)
                .with_v3_and_below_topics(topics.collect());
            let to = self.coordinator();
            self.call(to, self.versions.add, &request, add_partitions_error)
                .await?;
            self.added.extend(new);
        }
        self.producer.flush().await
    }

    /// Adds the end of `consumed` to the transaction, as the group's offset for `partition`.
    pub async fn send_offset(
        &mut self,
        partition: TopicPartition,
        consumed: Range<i64>,
    ) -> Result<(), Interrupted> {
        let (id, epoch) = self.epoch();
        let group = GroupId(StrBytes::from_static_str(self.group()));
        if self.protocol == TransactionVersion::V1 {
            let request = AddOffsetsToTxnRequest::default()
                .with_transactional_id(self.transactional_id())
                .with_producer_id(ProducerId(id))
                .with_producer_epoch(epoch)
                .with_group_id(group.clone());
            let to = self.coordinator();
            self.call(to, self.versions.add, &request, |one| one.error_code)
                .await?;
        }
        let part = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(partition.partition)
            .with_committed_offset(consumed.end);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(topic_name(partition))
            .with_partitions(vec![part]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(self.transactional_id())
            .with_group_id(group)
            .with_producer_id(ProducerId(id))
            .with_producer_epoch(epoch)
            .with_topics(vec![topic]);
        self.update(|transaction| transaction.input = Some(consumed));
        let (to, version) = (
            Coordinator::Group(self.group()),
            self.versions.offset_commit,
        );
        let response = self.call(to, version, &request, offset_commit_error);
        response.await.map(drop)
    }

    /// Builds the EndTxn request of the current transaction.
    pub(super) fn end_request(&self, commits: bool) -> EndTxnRequest {
        let (id, epoch) = self.epoch();
        EndTxnRequest::default()
            .with_transactional_id(self.transactional_id())
            .with_producer_id(ProducerId(id))
            .with_producer_epoch(epoch)
            .with_committed(commits)
    }

    /// Commits or aborts the transaction. A commit requires that all its requests succeeded.
    pub async fn end(&mut self, commits: bool) -> Result<(), Interrupted> {
        assert!(!(commits && self.producer.client.has_queued()));
        self.update(|transaction| {
            if commits {
                transaction.state = TransactionState::Unknown;
                transaction.commit_sent = Some(exec::now());
            } else {
                transaction.state = TransactionState::Aborted
            }
        });
        let (to, request) = (self.coordinator(), self.end_request(commits));
        let result = self.call(to, self.versions.end, &request, |one| one.error_code);
        let result = result.await;
        let state = match &result {
            Ok(_) if commits => TransactionState::Committed,
            Err(_) if commits && self.is_ambiguous => TransactionState::Unknown,
            _ => TransactionState::Aborted,
        };
        self.update(|transaction| transaction.state = state);
        self.needs_epoch |= result.is_err();
        let response = result?;
        match self.protocol {
            // The sequence numbers of the unacknowledged batches may or may not be taken.
            TransactionVersion::V1 => self.needs_epoch |= self.producer.client.has_queued(),
            TransactionVersion::V2 => {
                let next = (response.producer_id.0, response.producer_epoch);
                self.producer.client.set_id(Some(next));
            }
        }
        Ok(())
    }

    /// Sends the EndTxn `request` of an earlier transaction once, as if the network had delayed it.
    pub(super) async fn replay_end(&mut self, request: &EndTxnRequest) {
        let (to, version) = (self.coordinator(), self.versions.end);
        let response = self
            .producer
            .client
            .route
            .call_to(to, version, request)
            .await;
        let code = response.map(|response| response.error_code);
        self.producer.log(format!("late EndTxn: {code:?}"));
        self.producer.run.marks.add("workload.late-end-txn");
    }

    /// Sends `request` until it succeeds or is rejected. `error` finds a response's error code.
    async fn call<R: Request>(
        &mut self,
        to: Coordinator,
        version: i16,
        request: &R,
        error: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, Interrupted> {
        let api = std::any::type_name::<R>().rsplit(':').next();
        let api = api.unwrap_or_default().trim_end_matches("Request");
        self.is_ambiguous = false;
        loop {
            let producer = &mut self.producer;
            let may_be_late = match producer.client.route.call_to(to, version, request).await {
                Ok(response) => {
                    let code = error(&response);
                    producer.log(format!("{api} v{version}: error {code}"));
                    producer.client.route.on_coordinator_error(to.key(), code);
                    match ResponseError::try_from_code(code) {
                        None => return Ok(response),
                        Some(ResponseError::ConcurrentTransactions | LIMITED) => {}
                        _ if is_retriable(code) => self.is_ambiguous = true,
                        Some(error) => {
                            if !producer.client.is_fenced_by(error) {
                                producer.unexpected(api, code);
                            }
                            return Err(Interrupted::Rejected(code));
                        }
                    }
                    code == ResponseError::RequestTimedOut.code()
                }
                Err(error) => {
                    producer.run.log_error(&producer.client.name, &error);
                    error != ClientError::NoLeader
                }
            };
            self.is_ambiguous |= may_be_late;
            self.needs_epoch |= may_be_late && self.protocol == TransactionVersion::V1;
            producer.back_off().await?;
        }
    }

    /// Changes the current transaction in the history.
    fn update(&self, change: impl FnOnce(&mut Transaction)) {
        let number = self.producer.transaction.expect("a transaction has begun");
        let mut history = self.producer.run.history.borrow_mut();
        let history = history.keyed_mut();
        change(&mut history.transactions[number]);
    }

    fn epoch(&self) -> ProducerEpoch {
        self.producer
            .client
            .id()
            .expect("the producer is initialized")
    }

    fn coordinator(&self) -> Coordinator {
        Coordinator::Transaction(TRANSACTIONAL_IDS[self.id].0)
    }

    fn transactional_id(&self) -> TransactionalId {
        TransactionalId(StrBytes::from_static_str(TRANSACTIONAL_IDS[self.id].0))
    }
}

fn topic_name(partition: TopicPartition) -> TopicName {
    TopicName(StrBytes::from_string(partition.topic_name()))
}

/// The error of the partition that made the request fail; -1 if the response has no partition.
fn add_partitions_error(response: &AddPartitionsToTxnResponse) -> i16 {
    let topics = response.results_by_topic_v3_and_below.iter();
    let parts = topics.flat_map(|topic| &topic.results_by_partition);
    let codes = parts.map(|part| part.partition_error_code);
    let cause = codes.max_by_key(|code| {
        (
            *code != 0,
            *code != ResponseError::OperationNotAttempted.code(),
        )
    });
    cause.unwrap_or(-1)
}

/// The error of the only partition; -1 if the response has none.
fn offset_commit_error(response: &TxnOffsetCommitResponse) -> i16 {
    let mut parts = response.topics.iter().flat_map(|topic| &topic.partitions);
    parts.next().map_or(-1, |part| part.error_code)
}
