//! A Kafka client on the runtime's traits.
//!
//! SKELETON: the signatures are fixed, the bodies are not written yet.
#![allow(missing_docs, unused, clippy::all)]

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{Gauge, Net, NetFuture, Reader, Runtime, Writer};
use highwater_types::{LinkLogin, LinkTls};
use kafka_protocol::protocol::Request;
use uuid::Uuid;

/// Opens connections to other systems. The program supplies TLS.
pub trait Dialer: Send + Sync + 'static {
    fn dial<'a>(
        &'a self,
        address: &'a str,
        tls: Option<&'a LinkTls>,
        limit: Duration,
    ) -> NetFuture<'a, (Reader, Writer)>;
}

impl Dialer for Net {
    fn dial<'a>(
        &'a self,
        address: &'a str,
        tls: Option<&'a LinkTls>,
        limit: Duration,
    ) -> NetFuture<'a, (Reader, Writer)> {
        self.connect(address, limit)
    }
}

pub struct ClientOptions {
    pub bootstrap: Vec<String>,
    pub login: LinkLogin,
    pub client_id: String,
    /// Counts a response while it is read. The caller counts what it keeps.
    pub memory: Gauge,
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum ClientError {
    #[error("{0}")]
    Skeleton(String),
}

impl ClientError {
    /// False if only an operator can help: a rejected login or certificate, a missing API, a peer that is not Kafka.
    pub fn is_transient(&self) -> bool {
        true
    }
}

#[derive(Clone, Debug, Default)]
pub struct Cluster {
    pub id: Option<String>,
    pub controller: i32,
    pub brokers: BTreeMap<i32, String>,
    pub topics: BTreeMap<String, Topic>,
}

#[derive(Clone, Debug)]
pub struct Topic {
    pub name: String,
    /// Nil if the broker has no topic ids.
    pub id: Uuid,
    pub internal: bool,
    /// Kafka's error code for the topic.
    pub error: i16,
    /// Sorted; the async client guarantees that the indexes are exactly 0..len.
    pub partitions: Vec<Partition>,
}

#[derive(Clone, Debug)]
pub struct Partition {
    pub index: i32,
    /// -1 without a leader.
    pub leader: i32,
    /// -1 if unknown.
    pub leader_epoch: i32,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
}

/// The connections of one core to one cluster.
pub struct Client;

impl Client {
    pub fn new(runtime: &Runtime, dialer: Arc<dyn Dialer>, options: ClientOptions) -> Rc<Self> {
        Rc::new(Self)
    }
    /// Metadata of `topics`, or of all, from any broker. Learns the brokers' addresses. `creates` is `allow_auto_topic_creation`.
    pub fn metadata<'a>(
        &'a self,
        topics: Option<&'a [String]>,
        creates: bool,
    ) -> LocalBoxFuture<'a, Result<Cluster, ClientError>> {
        Box::pin(std::future::pending())
    }
    /// The open connection to `broker`, or a new one. Concurrent callers share one attempt.
    pub fn connection(&self, broker: i32) -> LocalBoxFuture<'_, Result<Connection, ClientError>> {
        Box::pin(std::future::pending())
    }
    /// A connection to any broker, which no long request of `connection` blocks.
    pub fn any_connection(&self) -> LocalBoxFuture<'_, Result<Connection, ClientError>> {
        Box::pin(std::future::pending())
    }
}

/// A handle to one authenticated connection. Clones share it.
#[derive(Clone)]
pub struct Connection;

impl Connection {
    /// The highest of `versions` that the broker supports and whose response the guard knows.
    pub fn version<Q: Request>(&self, versions: RangeInclusive<i16>) -> Result<i16, ClientError> {
        Ok(0)
    }
    /// Queues `request` now, so requests keep their order and are pipelined. `wait` is how long the broker may hold it.
    /// The connection fails if no byte moves for `wait` plus a fixed margin, so a slow link does not time out.
    /// After an error the connection is closed, and it is unknown whether the request was executed.
    pub fn send<Q: Request + 'static>(
        &self,
        request: &Q,
        version: i16,
        wait: Duration,
    ) -> LocalBoxFuture<'static, Result<Q::Response, ClientError>> {
        Box::pin(std::future::pending())
    }
    /// `version` and `send`.
    pub fn call<Q: Request + 'static>(
        &self,
        request: &Q,
        versions: RangeInclusive<i16>,
    ) -> LocalBoxFuture<'static, Result<Q::Response, ClientError>> {
        Box::pin(std::future::pending())
    }
    pub fn is_closed(&self) -> bool {
        true
    }
}
