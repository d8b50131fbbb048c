//! A small Kafka client for the command line: one request at a time, on blocking sockets.
//!
//! It works with any Kafka broker. It speaks the newest version of each request that the broker
//! knows and that still names topics, not their ids.

mod admin;
mod brokers;
mod cluster;
mod connection;
mod error;
mod fetch;
mod groups;
mod producer;
mod replicas;

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::protocol::Request;

pub use admin::{Config, NewTopic, Owner};
#[cfg(test)]
pub use brokers::QuorumMember;
pub use brokers::{Brokers, Quorum};
pub use cluster::{Cluster, Partition, Topic};
pub use connection::Connection;
pub use error::ClientError;
pub use fetch::{Fetched, OffsetSpec};
pub use groups::{Group, GroupDetail, GroupMember};
pub use producer::{Acks, Producer};
pub use replicas::{Election, Move, Outcome};

/// How long each answer may take. Requests that carry a time limit give the broker the same time.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// How long a connection attempt may take: among several brokers the next one is tried then.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// Connections to the brokers of one cluster.
pub struct Client {
    bootstrap: Vec<String>,
    /// Brokers that the cluster named: they are asked when no bootstrap broker answers any more.
    named: Vec<String>,
    connections: BTreeMap<String, Connection>,
}

impl Client {
    /// Connects to the first of `bootstrap`, each `host:port`, that answers.
    ///
    /// # Errors
    /// [`ClientError::Connect`] when nobody answers at any of them.
    pub fn connect(bootstrap: &[String]) -> Result<Self, ClientError> {
        let mut client = Self {
            bootstrap: bootstrap.to_owned(),
            named: Vec::new(),
            connections: BTreeMap::new(),
        };
        client.first_that_answers()?;
        Ok(client)
    }

    /// The address of the first broker that answers. One that is connected already is not asked
    /// again.
    fn first_that_answers(&mut self) -> Result<String, ClientError> {
        let mut refusals = Vec::new();
        let bootstrap = self.bootstrap.iter();
        let named = self.named.iter();
        let named = named.filter(|addr| !self.bootstrap.contains(addr));
        for addr in bootstrap.chain(named).cloned().collect::<Vec<_>>() {
            match self.connection(&addr) {
                Ok(_) => return Ok(addr),
                Err(error) => refusals.push(error),
            }
            // A broker that does not answer is asked last from now on.
            let (answer, silent) = self.bootstrap.drain(..).partition(|other| *other != addr);
            self.bootstrap = answer;
            self.bootstrap.extend::<Vec<String>>(silent);
        }
        // A single address keeps its own error. Among several, the error of a broker that accepted
        // the connection says most; else the message names all addresses.
        let (count, last) = (refusals.len(), refusals.pop());
        let mut refusals = refusals.into_iter().chain(last);
        let is_there = |error: &ClientError| !matches!(error, ClientError::Connect { .. });
        if let Some(error) = refusals.find(|error| count == 1 || is_there(error)) {
            return Err(error);
        }
        Err(ClientError::Connect {
            addr: self.bootstrap.join(" or "),
            why: "nobody answers at any of these".to_owned(),
        })
    }

    /// Asks the first broker that answers.
    fn ask<Q: Request>(
        &mut self,
        request: &Q,
        version_max: i16,
    ) -> Result<Q::Response, ClientError> {
        let bootstrap = self.first_that_answers()?;
        self.ask_at(&bootstrap, request, version_max)
    }

    /// Asks the broker at `addr`. A connection that failed is not used again.
    fn ask_at<Q: Request>(
        &mut self,
        addr: &str,
        request: &Q,
        version_max: i16,
    ) -> Result<Q::Response, ClientError> {
        let answer = self.connection(addr)?.ask(request, version_max);
        if answer.is_err() {
            self.connections.remove(addr);
        }
        answer
    }

    fn connection(&mut self, addr: &str) -> Result<&mut Connection, ClientError> {
        if !self.connections.contains_key(addr) {
            self.connections
                .insert(addr.to_owned(), Connection::open(addr)?);
        }
        Ok(self.connections.get_mut(addr).expect("inserted above"))
    }
}
