//! A small Kafka client: one request at a time, on blocking sockets.
//!
//! Works with any Kafka broker. For each request it uses the highest version that the broker
//! supports and that still identifies topics by name rather than by id.

mod acls;
mod admin;
mod assignor;
mod backups;
mod brokers;
mod cluster;
mod config_batches;
mod connection;
mod consumer_protocol;
mod coordinator;
mod error;
mod failover;
mod fetch;
mod group_list;
mod groups;
mod in_process;
mod links;
mod member;
mod private_api;
mod probe;
mod producer;
mod producer_state;
mod quotas;
mod rebalance;
mod replicas;
mod rights;
mod secrets;
mod share_fetcher;
mod share_groups;
mod share_member;
mod sizes;
mod topics;
mod transactions;
mod upgrade;
mod users;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use highwater_protocol_kafka::message::protocol::Request;

use crate::login::{Login, LoginError};

pub use admin::{Config, ConfigResource};
pub use brokers::{Brokers, Quorum, QuorumMember};
pub use cluster::{ClusterLookup, TopicLookup};
pub use connection::{Connection, ProducePipeline, encode_request};
pub use error::ClientError;
pub use fetch::{FetchLimits, Isolation, OffsetSpec, fetch_request};
pub use group_list::Group;
pub use groups::{GroupDetail, GroupMember, GroupType};
pub use highwater_kafka_client::{Cluster, Partition, Topic};
pub use highwater_protocol_kafka::batch::Fetched;
pub use member::Member;
pub use probe::Overview;
pub use producer::{Acks, Producer, Unacknowledged, produce_request};
pub use producer_state::OpenTransaction;
pub use quotas::QuotaValues;
pub use replicas::{Election, Outcome, Reassignment};
pub use rights::Right;
pub use share_fetcher::{Acquired, ShareFetcher};
pub use share_groups::ShareOffsets;
pub use share_member::ShareMember;
pub use topics::{NewTopic, TopicResults};
pub use transactions::{Transaction, TransactionFilter};

/// The response timeout. Requests that have a timeout field derive it from this value.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout of one connection attempt, after which the next broker is tried.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// The interval between the attempts of [`Client::retry`].
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Connections to the brokers of one cluster.
pub struct Client {
    bootstrap: Vec<String>,
    /// Applies to every connection.
    login: Login,
    /// If set, it replaces the connections.
    in_process: Option<Arc<in_process::InProcess>>,
    /// Brokers discovered from metadata; used when no bootstrap broker responds.
    discovered: Vec<String>,
    connections: BTreeMap<String, Connection>,
    /// Whether the user has been told that a broker throttles this client.
    has_reported_throttle: bool,
}

impl Client {
    /// Connects to the first reachable `host:port` in `bootstrap`.
    ///
    /// # Errors
    /// [`ClientError::Connect`] if none is reachable, [`ClientError::Login`] if the login fails.
    pub fn connect(bootstrap: &[String], login: &Login) -> Result<Self, ClientError> {
        let mut client = Self {
            bootstrap: bootstrap.to_owned(),
            login: login.clone(),
            in_process: None,
            discovered: Vec::new(),
            connections: BTreeMap::new(),
            has_reported_throttle: false,
        };
        client.first_reachable()?;
        Ok(client)
    }

    /// Sends the requests that any broker can handle to `addr`, for as long as it is reachable.
    /// Returns false if they already went there.
    pub fn prefer(&mut self, addr: &str) -> bool {
        let is_new = self.bootstrap.first().is_none_or(|first| first != addr);
        self.bootstrap.retain(|other| other != addr);
        self.bootstrap.insert(0, addr.to_owned());
        is_new
    }

    /// Creates a client of the same cluster, with no connections, for use on another thread.
    #[must_use]
    pub fn sibling(&self) -> Self {
        Self {
            bootstrap: self.bootstrap.clone(),
            login: self.login.clone(),
            in_process: self.in_process.clone(),
            discovered: self.discovered.clone(),
            connections: BTreeMap::new(),
            has_reported_throttle: false,
        }
    }

    /// Returns the address of the first reachable broker. An existing connection is reused without
    /// being checked.
    fn first_reachable(&mut self) -> Result<String, ClientError> {
        if self.in_process.is_some() {
            return Ok(in_process::LOCAL_ADDRESS.to_owned());
        }
        let mut refusals = Vec::new();
        let bootstrap = self.bootstrap.iter();
        let named = self.discovered.iter();
        let named = named.filter(|addr| !self.bootstrap.contains(addr));
        for addr in bootstrap.chain(named).cloned().collect::<Vec<_>>() {
            match self.connection(&addr) {
                Ok(_) => return Ok(addr),
                // The other brokers have the same users.
                Err(error @ ClientError::Login(LoginError::Rejected { .. })) => return Err(error),
                Err(error) => refusals.push(error),
            }
            // Move the unreachable broker to the end of the list.
            let (response, silent) = self.bootstrap.drain(..).partition(|other| *other != addr);
            self.bootstrap = response;
            self.bootstrap.extend::<Vec<String>>(silent);
        }
        // With a single address, return its error. With several, prefer the error of a broker that
        // accepted the connection, which is the most informative; otherwise list all addresses.
        let (count, last) = (refusals.len(), refusals.pop());
        let mut refusals = refusals.into_iter().chain(last);
        let is_there = |error: &ClientError| !matches!(error, ClientError::Connect { .. });
        if let Some(error) = refusals.find(|error| count == 1 || is_there(error)) {
            return Err(error);
        }
        Err(ClientError::Connect {
            addr: self.bootstrap.join(" or "),
            why: "none of these addresses is reachable".to_owned(),
        })
    }

    /// Repeats `attempt` for up to [`TIMEOUT`] while it fails with a retriable error, as during a
    /// leader election or while a coordinator is loading.
    fn retry<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Self) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let began = Instant::now();
        let limit = self.retry_timeout();
        loop {
            match attempt(self) {
                Err(error) if error.is_retriable() && began.elapsed() < limit => {
                    thread::sleep(RETRY_PAUSE);
                }
                result => return result,
            }
        }
    }

    fn retry_timeout(&self) -> Duration {
        match self.in_process {
            Some(_) => in_process::RETRY_TIMEOUT,
            None => TIMEOUT,
        }
    }

    /// Sends `request` to the first reachable broker.
    fn call<Q: Request + 'static>(
        &mut self,
        request: &Q,
        version_max: i16,
    ) -> Result<Q::Response, ClientError> {
        let bootstrap = self.first_reachable()?;
        self.call_at(&bootstrap, request, version_max)
    }

    /// Sends `request` to the broker at `addr`. A failed connection is discarded.
    fn call_at<Q: Request + 'static>(
        &mut self,
        addr: &str,
        request: &Q,
        version_max: i16,
    ) -> Result<Q::Response, ClientError> {
        if let Some(transport) = &self.in_process {
            return transport.call(addr, request, version_max);
        }
        let response = self.connection(addr)?.call(request, version_max);
        if response.is_err() {
            self.connections.remove(addr);
        }
        response
    }

    /// Honors the `throttle_time_ms` of a response from `addr`, and reports the first one.
    fn throttle(&mut self, addr: &str, throttle_time_ms: i32) {
        let connection = self.connections.get_mut(addr);
        let (Some(connection), 1..) = (connection, throttle_time_ms) else {
            return;
        };
        let pause = Duration::from_millis(throttle_time_ms.unsigned_abs().into());
        connection.throttle(pause);
        if !std::mem::replace(&mut self.has_reported_throttle, true) {
            // Ignore write errors: there is nowhere else to report them.
            let _ = writeln!(
                io::stderr(),
                "The broker at {addr} throttles this client, which exceeds its quota: the next \
                 request waits {pause:?}. `highwater quota list` shows the quotas."
            );
        }
    }

    fn connection(&mut self, addr: &str) -> Result<&mut Connection, ClientError> {
        if !self.connections.contains_key(addr) {
            self.connections
                .insert(addr.to_owned(), Connection::open(addr, &self.login)?);
        }
        Ok(self.connections.get_mut(addr).expect("inserted above"))
    }
}
