//! A client's broker connections and its cache of leaders and coordinators.
//!
//! In a cluster, Metadata requests go to any broker. A response with an older leader epoch than the
//! cached one is stale and is ignored (KIP-320).

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_kafka::message::protocol::StrBytes;
use highwater_sim_runtime::{SimRng, stream};
use highwater_testbed::{ClientError, KafkaConnection};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{FindCoordinatorRequest, MetadataRequest, TopicName};
use rand_chacha::rand_core::Rng;

use super::limits::{self, Item};
use super::sent;
use super::wire::Request;
use crate::cluster::process::PORT;
use crate::exec;
use crate::history::TopicPartition;
use crate::run::Run;

/// The minimum interval between metadata refreshes.
const METADATA_BACKOFF: Duration = Duration::from_millis(40);

/// A partition's leader, as a client knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Leader {
    pub broker: u8,
    /// -1 where it is not known.
    pub epoch: i32,
}

/// The coordinator of a group or of a transactional id.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Coordinator {
    Group(&'static str),
    Transaction(&'static str),
}

impl Coordinator {
    /// The group or the transactional id. No group has the name of a transactional id.
    pub fn key(self) -> &'static str {
        match self {
            Self::Group(key) | Self::Transaction(key) => key,
        }
    }
}

/// One client's connections and metadata cache.
pub(crate) struct Router {
    run: Rc<Run>,
    name: String,
    rng: SimRng,
    clients: BTreeMap<u8, KafkaConnection>,
    /// Separate connections for Metadata and FindCoordinator, because those in `clients` may have
    /// requests in flight.
    metadata_clients: BTreeMap<u8, KafkaConnection>,
    leaders: BTreeMap<TopicPartition, Leader>,
    /// The newest leader epoch that the client has learned.
    epochs: BTreeMap<TopicPartition, i32>,
    coordinators: BTreeMap<&'static str, u8>,
    refreshed_at: Duration,
    /// The broker that receives all writes and forwards them to the leaders.
    forwarder: Option<u8>,
    /// The broker that receives all requests, whatever the metadata says.
    pinned: Option<u8>,
    response_timeout: Duration,
    /// When each request in flight was sent and what it asks for, by broker and correlation id.
    sent_at: BTreeMap<(u8, i32), (Duration, Item)>,
    /// The broker and send time of the last request that got a response, and of the last call that
    /// got none.
    answered: (u8, Duration),
    unanswered: Option<(u8, Duration)>,
}

impl Router {
    pub fn new(run: &Rc<Run>, name: &str) -> Self {
        Self {
            run: Rc::clone(run),
            name: name.to_owned(),
            rng: stream(run.plan.seed, &format!("route.{name}")),
            clients: BTreeMap::new(),
            metadata_clients: BTreeMap::new(),
            leaders: BTreeMap::new(),
            epochs: BTreeMap::new(),
            coordinators: BTreeMap::new(),
            refreshed_at: Duration::ZERO,
            forwarder: None,
            pinned: None,
            response_timeout: run.timeouts().1,
            sent_at: BTreeMap::new(),
            answered: (0, Duration::ZERO),
            unanswered: None,
        }
    }

    /// Sends all further calls to `broker`, as a client with stale metadata does.
    pub fn pin(&mut self, broker: u8) {
        self.pinned = Some(broker);
    }

    /// Changes how long the client waits for each response.
    pub fn set_response_timeout(&mut self, timeout: Duration) {
        self.response_timeout = timeout;
    }

    /// The broker that sent the last response, and the time at which its request was sent.
    pub fn last_answered(&self) -> (u8, Duration) {
        self.answered
    }

    /// The broker that may have received a call made at or after `since`, and did not respond.
    pub fn unanswered_since(&self, since: Duration) -> Option<u8> {
        let (broker, sent) = self.unanswered?;
        (sent >= since).then_some(broker)
    }

    /// Returns the leader of `partition`, refreshing the metadata if it is unknown.
    ///
    /// # Errors
    /// [`ClientError::NoLeader`] if there is no known leader, or the error of the Metadata request.
    pub async fn leader(&mut self, partition: TopicPartition) -> Result<Leader, ClientError> {
        if self.run.cluster.is_single_node() || self.pinned.is_some() {
            return Ok(Leader {
                broker: self.pinned.unwrap_or(1),
                epoch: -1,
            });
        }
        if !self.leaders.contains_key(&partition)
            && exec::now() >= self.refreshed_at + METADATA_BACKOFF
        {
            self.refresh_metadata(partition).await?;
            self.refreshed_at = exec::now();
        }
        self.leaders
            .get(&partition)
            .copied()
            .ok_or(ClientError::NoLeader)
    }

    async fn refresh_metadata(&mut self, wanted: TopicPartition) -> Result<(), ClientError> {
        let mut partitions = self.run.partitions();
        if wanted == TopicPartition::RECREATED {
            partitions = vec![wanted];
        }
        let mut names: Vec<String> = partitions
            .iter()
            .map(|partition| partition.topic_name())
            .collect();
        names.dedup();
        let topics = names.into_iter().map(|name| {
            let name = TopicName(StrBytes::from_string(name));
            MetadataRequestTopic::default().with_name(Some(name))
        });
        let request = MetadataRequest::default()
            .with_topics(Some(topics.collect()))
            .with_allow_auto_topic_creation(false);
        let version = self.version::<MetadataRequest>(9);
        let response = self.call_metadata_broker(version, &request).await?;
        for topic in &response.topics {
            for part in &topic.partitions {
                let is_meant = |partition: &&TopicPartition| {
                    let name = topic.name.as_ref().map(|name| name.as_str());
                    partition.partition == part.partition_index
                        && name == Some(&*partition.topic_name())
                };
                let Some(partition) = partitions.iter().find(is_meant).copied() else {
                    continue;
                };
                let known = self.epochs.entry(partition).or_insert(-1);
                // The epochs of a recreated topic start over.
                let is_old = part.leader_epoch < *known && partition != TopicPartition::RECREATED;
                let Ok(leader) = u8::try_from(part.leader_id.0) else {
                    continue;
                };
                if is_old || part.error_code != 0 {
                    continue;
                }
                *known = part.leader_epoch;
                let leader = Leader {
                    broker: leader,
                    epoch: part.leader_epoch,
                };
                self.leaders.insert(partition, leader);
            }
        }
        if !self.leaders.contains_key(&wanted) {
            // This broker does not know the leader: try another one next time.
            self.metadata_clients.clear();
        }
        Ok(())
    }

    /// Sends `request` to any broker over a metadata connection.
    async fn call_metadata_broker<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let broker = self.any_broker();
        if !self.metadata_clients.contains_key(&broker) {
            let guide = connect(&self.run, broker, PORT, &self.name);
            self.metadata_clients.insert(broker, guide.await?);
        }
        let guide = self
            .metadata_clients
            .get_mut(&broker)
            .expect("inserted above");
        sent::kafka(&self.run.marks, version, request);
        let response = guide.call(version, request, self.response_timeout).await;
        if response.is_err() {
            self.metadata_clients.remove(&broker);
        }
        response
    }

    /// Picks a random broker, preferring one that already has a metadata connection.
    fn any_broker(&mut self) -> u8 {
        let count = self.run.cluster.nodes().len() as u64;
        if count == 1 || self.pinned.is_some() {
            return self.pinned.unwrap_or(1);
        }
        let draw = self.rng.next_u64();
        match self.metadata_clients.keys().next() {
            Some(known) if draw % 4 > 0 => *known,
            _ => (draw / 4 % count) as u8 + 1,
        }
    }

    /// The broker that forwards this client's writes. It stays the same until it fails.
    pub fn forwarder(&mut self) -> u8 {
        let count = self.run.cluster.nodes().len() as u64;
        let rng = &mut self.rng;
        *self
            .forwarder
            .get_or_insert_with(|| (rng.next_u64() % count) as u8 + 1)
    }

    /// See [`Run::version`].
    pub fn version<R: Request>(&self, usual: i16) -> i16 {
        self.run.version::<R>(usual)
    }

    /// Adds a line from this client to the trace.
    pub fn log(&self, what: String) {
        self.run.log(&self.name, what);
    }

    /// Invalidates the cached leader of `partition` if the error `code` indicates a leader change.
    pub fn on_partition_error(&mut self, partition: TopicPartition, code: i16) {
        // UNKNOWN_TOPIC_OR_PARTITION, LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER,
        // KAFKA_STORAGE_ERROR, FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH, UNKNOWN_TOPIC_ID.
        if [3, 5, 6, 56, 74, 75, 100].contains(&code) {
            self.leaders.remove(&partition);
            // The broker that returned this leader may have stale metadata. Try any broker next, as
            // real clients do.
            self.metadata_clients.clear();
            self.forwarder = None;
        }
    }

    /// Invalidates the cached coordinator of `group` if the error `code` indicates that it moved.
    pub fn on_coordinator_error(&mut self, group: &'static str, code: i16) {
        // COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR.
        if [15, 16].contains(&code) {
            self.coordinators.remove(group);
        }
    }

    /// Drops the connection to `broker` and all cache entries that point to it.
    pub fn disconnect(&mut self, broker: u8) {
        self.clients.remove(&broker);
        self.forwarder = self.forwarder.filter(|listener| *listener != broker);
        self.leaders.retain(|_, leader| leader.broker != broker);
        self.coordinators.retain(|_, other| *other != broker);
    }

    async fn client(&mut self, broker: u8) -> Result<&mut KafkaConnection, ClientError> {
        if !self.clients.contains_key(&broker) {
            match connect(&self.run, broker, PORT, &self.name).await {
                Ok(client) => drop(self.clients.insert(broker, client)),
                Err(error) => {
                    self.disconnect(broker);
                    return Err(error);
                }
            }
        }
        Ok(self.clients.get_mut(&broker).expect("inserted above"))
    }

    /// Sends a request to `broker` and returns its correlation id.
    ///
    /// # Errors
    /// See [`ClientError`]. The connection is dropped.
    pub async fn send<R: Request>(
        &mut self,
        broker: u8,
        version: i16,
        request: &R,
    ) -> Result<i32, ClientError> {
        let limit = self.run.timeouts().1;
        let client = self.client(broker).await?;
        let began = exec::now();
        let sent = client.send(version, request, limit).await;
        if let Ok(correlation) = sent {
            self.sent_at
                .insert((broker, correlation), (began, Item::of(&self.run, request)));
            sent::kafka(&self.run.marks, version, request);
        } else {
            self.disconnect(broker);
        }
        sent
    }

    /// Receives the next response from `broker`, whose correlation id must be `correlation`.
    ///
    /// # Errors
    /// See [`ClientError`]. The connection is dropped.
    pub async fn receive<R: Request>(
        &mut self,
        broker: u8,
        version: i16,
        correlation: i32,
    ) -> Result<R::Response, ClientError> {
        let limit = self.response_timeout;
        let client = self.clients.get_mut(&broker).ok_or(ClientError::Closed)?;
        let mut response = client.receive::<R>(version, correlation, limit).await;
        let (sent, item) = self
            .sent_at
            .remove(&(broker, correlation))
            .unwrap_or_default();
        match &mut response {
            Ok(response) => {
                self.answered = (broker, sent);
                limits::judge::<R>(&self.run, (broker, sent, item), response);
            }
            Err(_) => self.disconnect(broker),
        }
        response
    }

    /// Sends `request` to `broker` and returns the response.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn call<R: Request>(
        &mut self,
        broker: u8,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.client(broker).await?;
        let earlier = self.unanswered.replace((broker, exec::now()));
        let correlation = self.send(broker, version, request).await?;
        let response = self.receive::<R>(broker, version, correlation).await?;
        self.unanswered = earlier;
        Ok(response)
    }

    /// Sends `request` to any broker and returns the response.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn call_any<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let broker = self.any_broker();
        self.call(broker, version, request).await
    }

    /// Sends `request` to the leader of `partition`. Returns the broker's number and the response.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn call_leader<R: Request>(
        &mut self,
        partition: TopicPartition,
        version: i16,
        request: &R,
    ) -> Result<(u8, R::Response), ClientError> {
        let broker = self.leader(partition).await?.broker;
        let response = self.call(broker, version, request).await?;
        Ok((broker, response))
    }

    /// Sends `request` to the coordinator of `group` and returns the response.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn call_coordinator<R: Request>(
        &mut self,
        group: &'static str,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.call_to(Coordinator::Group(group), version, request)
            .await
    }

    /// Sends `request` to the coordinator `to` and returns the response.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn call_to<R: Request>(
        &mut self,
        to: Coordinator,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let broker = self.coordinator(to).await?;
        self.call(broker, version, request).await
    }

    /// Returns the coordinator `of`, and looks it up if it is unknown.
    ///
    /// # Errors
    /// [`ClientError::NoLeader`] if there is none, or the error of the FindCoordinator request.
    pub async fn coordinator(&mut self, of: Coordinator) -> Result<u8, ClientError> {
        match (of, self.pinned.as_ref().or(self.coordinators.get(of.key()))) {
            (Coordinator::Group(_), _) if self.run.cluster.is_single_node() => Ok(1),
            (_, Some(broker)) => Ok(*broker),
            (_, None) => self.find_coordinator(of).await,
        }
    }

    /// Sends FindCoordinator, whether or not the coordinator `of` is known.
    pub async fn find_coordinator(&mut self, of: Coordinator) -> Result<u8, ClientError> {
        let version = self.version::<FindCoordinatorRequest>(3);
        let key = StrBytes::from_static_str(of.key());
        let request = FindCoordinatorRequest::default()
            .with_key_type(matches!(of, Coordinator::Transaction(_)).into());
        // From version 4 on, a request has a list of keys (KIP-699).
        let request = match version {
            4.. => request.with_coordinator_keys(vec![key]),
            _ => request.with_key(key),
        };
        let mut found = self.call_metadata_broker(version, &request).await?;
        if version >= 4 {
            let omitted = || ClientError::Malformed("FindCoordinator omits the key".to_owned());
            let listed = found.coordinators.first().ok_or_else(omitted)?;
            (found.node_id, found.error_code) = (listed.node_id, listed.error_code);
        }
        match u8::try_from(found.node_id.0) {
            Ok(broker) if found.error_code == 0 => {
                self.coordinators.insert(of.key(), broker);
                Ok(broker)
            }
            _ => Err(ClientError::NoLeader),
        }
    }
}

/// Opens a connection to `port` of `broker`, with the client id `name`.
pub(crate) async fn connect(
    run: &Run,
    broker: u8,
    port: u16,
    name: &str,
) -> Result<KafkaConnection, ClientError> {
    let address = format!("10.0.0.{broker}:{port}");
    KafkaConnection::connect(&run.connector, &address, name, run.timeouts().0).await
}
