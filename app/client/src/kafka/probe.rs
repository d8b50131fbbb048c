//! Read-only requests that ask one particular broker who it is and what it knows.

use highwater_protocol_admin::health::DescribeHealth;
use highwater_protocol_peer::Response;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    BrokerId, DescribeConfigsRequest, FindCoordinatorRequest, ListOffsetsRequest, MetadataRequest,
    TopicName,
};
use kafka_protocol::protocol::StrBytes;

use super::admin::DESCRIBE_CONFIGS_MAX;
use super::cluster::METADATA_MAX;
use super::coordinator::FIND_COORDINATOR_MAX;
use super::fetch::LIST_OFFSETS_MAX;
use super::{ClientError, Cluster, Connection};

/// The resource type of a broker in DescribeConfigs.
const BROKER_RESOURCE: i8 = 4;

/// A Metadata response.
pub struct Overview {
    /// The cluster id; empty if the broker has none.
    pub cluster_id: String,
    /// The broker that accepts admin requests; -1 if there is none.
    pub controller: i32,
    /// The brokers and the requested topics.
    pub cluster: Cluster,
}

impl Connection {
    /// Fetches the brokers, and all topics if `with_topics` is set.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn overview(&mut self, with_topics: bool) -> Result<Overview, ClientError> {
        let request = MetadataRequest::default().with_topics((!with_topics).then(Vec::new));
        let response = self.call(&request, METADATA_MAX)?;
        Ok(Overview {
            cluster: Cluster::read(&response),
            cluster_id: response.cluster_id.unwrap_or_default().to_string(),
            controller: *response.controller_id,
        })
    }

    /// Asks for the health of the cluster. Apache Kafka closes the connection.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn health(&mut self) -> Result<Response<DescribeHealth>, ClientError> {
        self.call_admin(&DescribeHealth {})
    }

    /// Returns which of `ids` this broker is; `None` if the ACLs hide it or it is none of them.
    ///
    /// No response names its sender, but a broker describes only its own settings.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn node_id(&mut self, ids: &[i32]) -> Result<Option<i32>, ClientError> {
        let keys = ["node.id", "broker.id"].map(StrBytes::from_static_str);
        let resource = |id: &i32| {
            DescribeConfigsResource::default()
                .with_resource_type(BROKER_RESOURCE)
                .with_resource_name(StrBytes::from_string(id.to_string()))
                .with_configuration_keys(Some(keys.to_vec()))
        };
        let request =
            DescribeConfigsRequest::default().with_resources(ids.iter().map(resource).collect());
        let response = self.call(&request, DESCRIBE_CONFIGS_MAX)?;
        let configs = response.results.iter().flat_map(|result| &result.configs);
        let mut values = configs.filter_map(|config| config.value.as_ref()?.parse().ok());
        Ok(values.find(|id| ids.contains(id)))
    }

    /// Sends a request that only the leader of the partition serves.
    ///
    /// # Errors
    /// [`ClientError::Rejected`] if this broker is not the leader. Others: see [`ClientError`].
    pub fn check_leader(&mut self, topic: &str, partition: i32) -> Result<(), ClientError> {
        let latest = ListOffsetsPartition::default()
            .with_partition_index(partition)
            .with_timestamp(-1);
        let wanted = ListOffsetsTopic::default()
            .with_name(TopicName(StrBytes::from_string(topic.to_owned())))
            .with_partitions(vec![latest]);
        let request = ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_topics(vec![wanted]);
        let response = self.call(&request, LIST_OFFSETS_MAX)?;
        for found in response.topics.iter().flat_map(|topic| &topic.partitions) {
            let what = format!("look up an offset in {topic}-{partition}");
            ClientError::check(what, found.error_code, None)?;
        }
        Ok(())
    }

    /// Returns the id of the coordinator of `group`. The broker creates `__consumer_offsets` if it
    /// is missing.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn group_coordinator(&mut self, group: &str) -> Result<i32, ClientError> {
        let request =
            FindCoordinatorRequest::default().with_key(StrBytes::from_string(group.to_owned()));
        let response = self.call(&request, FIND_COORDINATOR_MAX)?;
        ClientError::check("find a group coordinator", response.error_code, None)?;
        Ok(*response.node_id)
    }
}
