//! A user that creates producers and transactional ids, and looks for them without renewing them.

use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::stream;
use highwater_testbed::ClientError;
use kafka_protocol::ResponseError::{PolicyViolation, TransactionalIdNotFound, UnknownProducerId};
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, DescribeTransactionsRequest, InitProducerIdRequest, ProduceRequest,
    TransactionalId,
};
use kafka_protocol::records::Compression;

use super::{NAME, TOPIC};
use crate::client::direct::{DirectClient, record};
use crate::client::producer::{ProduceOptions, result_of};
use crate::client::records::{ProducerSequence, encode_batch};
use crate::client::route::Coordinator;
use crate::client::wire::{Request, only, text, topic};
use crate::cluster::TRANSACTIONS_TOPIC;
use crate::exec;
use crate::history::EPOCH_MS;
use crate::workloads::security::SecurePlan;
use crate::workloads::security::check::Checker;
use crate::workloads::security::clients::connection::{
    Connection, LoginResult, VERSION_WITH_NAMES,
};
use crate::workloads::security::clients::login::Login;
use crate::workloads::security::clients::users::User;

/// Longer than any run with logins.
const TRANSACTION_TIMEOUT_MS: i32 = 600_000;

/// State that a broker has acknowledged.
#[derive(Clone)]
pub struct Entry {
    /// A time before its first request.
    pub requested_at: Duration,
    kind: EntryKind,
}

#[derive(Clone)]
enum EntryKind {
    TransactionalId(String),
    /// With the only request of the producer, and the offset that it got.
    Producer(i64, Box<ProduceRequest>, i64),
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            EntryKind::TransactionalId(id) => write!(f, "transactional id {id}"),
            EntryKind::Producer(id, ..) => write!(f, "producer {id}"),
        }
    }
}

pub struct Holder {
    checker: Rc<Checker>,
    user: User,
    /// Finds leaders, and describes transactional ids.
    observer: DirectClient,
    connection: Option<Connection>,
}

impl Holder {
    pub fn new(checker: &Rc<Checker>, user: User) -> Self {
        Self {
            checker: Rc::clone(checker),
            user,
            observer: DirectClient::new(&checker.run, NAME),
            connection: None,
        }
    }

    /// Creates the transactional id `id`, or aborts its transaction.
    pub async fn add_id(&mut self, id: String) -> Result<Entry, ClientError> {
        let requested_at = exec::now();
        self.init(Some(&id)).await?;
        let kind = EntryKind::TransactionalId(id);
        Ok(Entry { requested_at, kind })
    }

    /// Writes one record with a new idempotent producer.
    pub async fn add_producer(&mut self) -> Result<Entry, ClientError> {
        let producer = self.init(None).await?;
        self.write(producer, None).await
    }

    /// Writes one record in a transaction of the new id `id`. Returns the id and the producer.
    pub async fn open_transaction(&mut self, id: String) -> Result<[Entry; 2], ClientError> {
        let requested_at = exec::now();
        let producer = self.init(Some(&id)).await?;
        let added = AddPartitionsToTxnTopic::default()
            .with_name(topic(TOPIC))
            .with_partitions(vec![0]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(TransactionalId(text(&id)))
            .with_v3_and_below_producer_id(producer.producer_id.into())
            .with_v3_and_below_producer_epoch(producer.producer_epoch)
            .with_v3_and_below_topics(vec![added]);
        let node = self.coordinator(&id).await?;
        // If it has failed, so does the write.
        self.call(node, 3, &request).await?;
        let written = self.write(producer, Some(&id)).await?;
        let kind = EntryKind::TransactionalId(id);
        Ok([Entry { requested_at, kind }, written])
    }

    /// Whether `entry` still exists. After an error, that is unknown.
    pub async fn has(&mut self, entry: &Entry) -> Result<bool, ClientError> {
        let code = match &entry.kind {
            EntryKind::TransactionalId(id) => {
                let request = DescribeTransactionsRequest::default()
                    .with_transactional_ids(vec![TransactionalId(text(id))]);
                let call = (self.observer).call_coordinator((TRANSACTIONS_TOPIC, id), 0, &request);
                only("DescribeTransactions", &call.await?.transaction_states)?.error_code
            }
            EntryKind::Producer(_, request, offset) => match self.produce(request).await? {
                (0, retried) => return Ok(retried == *offset),
                (code, _) => code,
            },
        };
        // Only a producer that the partition does not know needs memory.
        let gone = [TransactionalIdNotFound, UnknownProducerId, PolicyViolation];
        if gone.iter().any(|error| error.code() == code) {
            return Ok(false);
        }
        self.observer.succeeded(code).map(|()| true)
    }

    async fn init(&mut self, id: Option<&str>) -> Result<ProducerSequence, ClientError> {
        let node = match id {
            Some(id) => self.coordinator(id).await?,
            None => self.observer.leader((TOPIC, 0))?.0,
        };
        let request = InitProducerIdRequest::default()
            .with_transactional_id(id.map(|id| TransactionalId(text(id))))
            .with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS);
        let granted = self.call(node, 1, &request).await?;
        self.observer.succeeded(granted.error_code)?;
        Ok(ProducerSequence {
            producer_id: granted.producer_id.0,
            producer_epoch: granted.producer_epoch,
            sequence: 0,
        })
    }

    async fn write(
        &mut self,
        producer: ProducerSequence,
        id: Option<&str>,
    ) -> Result<Entry, ClientError> {
        let requested_at = exec::now();
        let now_ms = EPOCH_MS + requested_at.as_millis() as i64;
        let records = [record("key", None, now_ms)].into_iter();
        let batch = encode_batch(records, producer, id.is_some(), Compression::None);
        let options = ProduceOptions {
            transactional_id: id.map(|id| TransactionalId(text(id))),
            ..ProduceOptions::default()
        };
        let request = options.request([(TOPIC.to_owned(), 0, batch)]);
        let (code, offset) = self.produce(&request).await?;
        self.observer.succeeded(code)?;
        let kind = EntryKind::Producer(producer.producer_id, Box::new(request), offset);
        Ok(Entry { requested_at, kind })
    }

    /// Returns the error code and the offset, unless the leader was deposed meanwhile.
    async fn produce(&mut self, request: &ProduceRequest) -> Result<(i16, i64), ClientError> {
        let leader = self.observer.leader((TOPIC, 0))?;
        // From version 12 on, a Produce request adds its partition to the transaction (KIP-890).
        let response = self.call(leader.0, VERSION_WITH_NAMES - 1, request).await?;
        if self.observer.leader((TOPIC, 0))? != leader {
            return Err(ClientError::NoLeader);
        }
        let part = result_of(&response, TOPIC, 0)?;
        Ok((part.error_code, part.base_offset))
    }

    async fn coordinator(&mut self, id: &str) -> Result<u8, ClientError> {
        let cluster = &self.checker.run.cluster;
        if let Some(index) = cluster.partition_of_key(TRANSACTIONS_TOPIC, id) {
            return Ok(self.observer.leader((TRANSACTIONS_TOPIC, index))?.0);
        }
        // The first FindCoordinator request creates the topic.
        let any = Coordinator::Transaction("any-transaction");
        self.observer.route.find_coordinator(any).await?;
        Err(ClientError::NoLeader)
    }

    async fn call<R: Request>(
        &mut self,
        node: u8,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let plan = self.checker.run.plan.get::<SecurePlan>();
        let lifetime = plan.and_then(|it| it.reauthentication);
        let is_fresh = |at: Duration| lifetime.is_none_or(|it| exec::now() < at + it / 2);
        let mut connection = match self.connection.take() {
            Some(it) if it.node == node && it.logged_in_at.is_some_and(is_fresh) => it,
            _ => self.log_in(node).await?,
        };
        let response = connection.call_in(version, request).await?;
        self.connection = Some(connection);
        Ok(response)
    }

    async fn log_in(&self, node: u8) -> Result<Connection, ClientError> {
        let (checker, user) = (&self.checker, self.user);
        let mut connection = Connection::open(checker, node, user.name()).await?;
        let rng = &mut stream(checker.run.plan.seed, NAME);
        let login = Login::new(checker, rng, node, user, false);
        if let LoginResult::Rejected(login) = connection.log_in(login).await? {
            login.on_rejected(checker);
            return Err(ClientError::Closed);
        }
        Ok(connection)
    }
}
