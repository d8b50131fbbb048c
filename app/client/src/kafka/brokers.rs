//! Requests that describe or unregister brokers, and describe the metadata quorum.

use std::collections::BTreeMap;

use highwater_kafka_client::broker_address;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::describe_quorum_response::ReplicaState;
use kafka_protocol::messages::{
    BrokerId, DescribeClusterRequest, DescribeQuorumRequest, DescribeQuorumResponse, TopicName,
    UnregisterBrokerRequest,
};
use kafka_protocol::protocol::StrBytes;
use serde::Serialize;

use super::{Client, ClientError, Connection, Right};

const DESCRIBE_CLUSTER_MAX: i16 = 2;
const DESCRIBE_QUORUM_MAX: i16 = 2;
const UNREGISTER_BROKER_MAX: i16 = 0;

/// Kafka's name for the metadata log.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// The brokers of a cluster.
#[derive(Clone, Debug)]
pub struct Brokers {
    /// The cluster id.
    pub cluster_id: String,
    /// The brokers by id, including fenced ones if the queried broker lists them.
    pub brokers: BTreeMap<i32, Broker>,
}

/// One broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// The advertised address.
    pub addr: String,
    /// The rack, if configured.
    pub rack: Option<String>,
    /// Whether the broker is fenced: it sends no heartbeats, or has not caught up yet.
    pub is_fenced: bool,
}

/// The state of the metadata quorum.
#[derive(Clone, Debug)]
pub struct Quorum {
    /// The controller; -1 while there is none.
    pub leader: i32,
    /// The members, by id.
    pub members: BTreeMap<i32, QuorumMember>,
}

/// One member of the quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct QuorumMember {
    /// Whether the member is a voter; a learner only replicates.
    #[serde(rename = "voter")]
    pub is_voter: bool,
    /// The member's lag behind the highest log end offset, as known to the leader; `None` without a
    /// leader.
    pub lag: Option<i64>,
}

impl Client {
    /// Removes a decommissioned broker from the cluster and the quorum.
    ///
    /// # Errors
    /// See [`ClientError`]. The request is rejected while the broker is alive or hosts replicas.
    pub fn remove_broker(&mut self, id: i32) -> Result<(), ClientError> {
        let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(id));
        // The controller makes one membership change at a time, and rejects another with a
        // retriable error. A request without a response is not repeated: it may have taken effect.
        self.retry(|client| {
            let response = match client.call(&request, UNREGISTER_BROKER_MAX) {
                Ok(response) => response,
                Err(unanswered) => return Ok(Err(unanswered)),
            };
            let message = response.error_message.map(|text| text.to_string());
            let right = Right::Cluster("alter");
            client.check(right, "remove the broker", response.error_code, message)?;
            Ok(Ok(()))
        })?
    }

    /// Lists the brokers, including fenced ones.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn brokers(&mut self) -> Result<Brokers, ClientError> {
        let request = DescribeClusterRequest::default().with_include_fenced_brokers(true);
        let response = match self.call(&request, DESCRIBE_CLUSTER_MAX) {
            // An older broker's request version has no `include_fenced_brokers`, so it lists only
            // live brokers.
            Err(ClientError::Malformed { .. }) => {
                self.call(&DescribeClusterRequest::default(), DESCRIBE_CLUSTER_MAX)?
            }
            response => response?,
        };
        let message = response.error_message.map(|text| text.to_string());
        self.check(
            Right::Cluster("describe"),
            "describe the cluster",
            response.error_code,
            message,
        )?;
        let brokers = response.brokers.into_iter().map(|broker| {
            let known = Broker {
                addr: broker_address(&broker.host, broker.port),
                rack: broker.rack.map(|rack| rack.to_string()),
                is_fenced: broker.is_fenced,
            };
            (*broker.broker_id, known)
        });
        Ok(Brokers {
            cluster_id: response.cluster_id.to_string(),
            brokers: brokers.collect(),
        })
    }

    /// Describes the quorum, as seen by its leader.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn quorum(&mut self) -> Result<Quorum, ClientError> {
        Quorum::read(&self.call(&Quorum::request(), DESCRIBE_QUORUM_MAX)?)
            .map_err(|error| self.needs(Right::Cluster("describe"), error))
    }
}

impl Connection {
    /// Like [`Client::quorum`], but queries this connection's broker.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn quorum(&mut self) -> Result<Quorum, ClientError> {
        Quorum::read(&self.call(&Quorum::request(), DESCRIBE_QUORUM_MAX)?)
    }
}

impl Quorum {
    fn request() -> DescribeQuorumRequest {
        let topic = TopicData::default()
            .with_topic_name(TopicName(StrBytes::from_static_str(METADATA_TOPIC)))
            .with_partitions(vec![PartitionData::default()]);
        DescribeQuorumRequest::default().with_topics(vec![topic])
    }

    fn read(response: &DescribeQuorumResponse) -> Result<Self, ClientError> {
        let what = "describe the quorum";
        let message = response.error_message.as_ref().map(|text| text.to_string());
        ClientError::check(what, response.error_code, message)?;
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let partition = partitions.next().cloned().unwrap_or_default();
        ClientError::check(what, partition.error_code, None)?;
        let (voters, others) = (&partition.current_voters, &partition.observers);
        let end = voters.iter().map(|voter| voter.log_end_offset).max();
        let member = |state: &ReplicaState, is_voter| {
            let lag = end.filter(|_| *partition.leader_id >= 0);
            let lag = lag.map(|end| (end - state.log_end_offset).max(0));
            (*state.replica_id, QuorumMember { is_voter, lag })
        };
        let voters = voters.iter().map(|state| member(state, true));
        let others = others.iter().map(|state| member(state, false));
        Ok(Self {
            leader: *partition.leader_id,
            members: voters.chain(others).collect(),
        })
    }
}
