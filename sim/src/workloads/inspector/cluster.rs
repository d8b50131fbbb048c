//! Inspections of the cluster as a whole: its APIs, brokers, quorum, topics and reassignments.

use std::collections::BTreeSet;

use highwater_protocol_kafka::message::api::APIS;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::{
    AddRaftVoterRequest, ApiVersionsRequest, BrokerId, DescribeClusterRequest,
    DescribeQuorumRequest, ListConfigResourcesRequest, ListPartitionReassignmentsRequest,
    RemoveRaftVoterRequest, UnregisterBrokerRequest,
};

use super::{Inspected, Inspector, NAME};
use crate::client::admin::TOPIC;
use crate::client::wire::{only, text, topic};

const INVALID_REQUEST: i16 = 42;
const BROKER_ID_NOT_REGISTERED: i16 = 102;
const VOTER_NOT_FOUND: i16 = 127;

/// A node id that no cluster has.
const UNKNOWN_NODE: i32 = 99;

impl Inspector {
    pub(super) async fn api_versions(&mut self) -> Inspected {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(text(NAME))
            .with_client_software_version(text("1"));
        let broker = self.any_broker();
        let response = self.call(broker, &request).await?;
        if self.has_code("ApiVersions", response.error_code, &[0]) {
            let listed = response.api_keys.iter();
            let listed = Vec::from_iter(listed.map(|api| (api.api_key, api.max_version)));
            let served = Vec::from_iter(APIS.iter().map(|api| (api.key as i16, api.served_max)));
            self.expect_equal("ApiVersions, keys and newest versions", listed, served);
        }
        Ok(())
    }

    pub(super) async fn describe_cluster(&mut self) -> Inspected {
        let request = DescribeClusterRequest::default().with_include_fenced_brokers(true);
        let broker = self.any_broker();
        let Some((response, state)) = self.call_with_metadata(broker, &request).await? else {
            return Ok(());
        };
        if !self.has_code("DescribeCluster", response.error_code, &[0]) {
            return Ok(());
        }
        let what = format!("DescribeCluster on broker {broker}");
        let cluster_id = (
            response.cluster_id.to_string(),
            state.cluster_id().to_string(),
        );
        self.expect_equal(&format!("{what}, cluster id"), cluster_id.0, cluster_id.1);
        let listed = response.brokers.iter();
        let listed = listed.map(|one| (one.broker_id.0 as u8, one.is_fenced));
        // A broker that responds lists itself as live.
        let others = state.brokers().map(|one| (one.id.0 as u8, one.fenced));
        let known = others
            .filter(|(id, _)| *id != broker)
            .chain([(broker, false)]);
        let what = format!("{what}, brokers and whether they are fenced");
        self.expect_equal(&what, BTreeSet::from_iter(listed), known.collect());
        Ok(())
    }

    pub(super) async fn describe_quorum(&mut self) -> Inspected {
        let log = TopicData::default()
            .with_topic_name(topic("__cluster_metadata"))
            .with_partitions(vec![PartitionData::default()]);
        let request = DescribeQuorumRequest::default().with_topics(vec![log]);
        let broker = self.any_broker();
        let response = self.call(broker, &request).await?;
        if !self.has_code("DescribeQuorum", response.error_code, &[0]) {
            return Ok(());
        }
        let parts = response.topics.iter().flat_map(|topic| &topic.partitions);
        let quorum = only("DescribeQuorum", parts)?;
        let (leader, epoch) = (quorum.leader_id.0, quorum.leader_epoch);
        if self.has_code("DescribeQuorum", quorum.error_code, &[0]) && leader >= 0 {
            let first = *self.quorum_leaders.entry(epoch).or_insert(leader);
            let what = format!("DescribeQuorum, leader of epoch {epoch}");
            self.expect_equal(&what, leader, first);
        }
        Ok(())
    }

    /// Asks to add, remove or unregister a node that does not exist, which must be rejected.
    pub(super) async fn change_unknown_node(&mut self) -> Inspected {
        let broker = self.any_broker();
        let add = AddRaftVoterRequest::default().with_voter_id(UNKNOWN_NODE);
        let code = self.call(broker, &add).await?.error_code;
        self.has_code("AddRaftVoter", code, &[INVALID_REQUEST]);
        let remove = RemoveRaftVoterRequest::default().with_voter_id(UNKNOWN_NODE);
        let code = self.call(broker, &remove).await?.error_code;
        self.has_code("RemoveRaftVoter", code, &[VOTER_NOT_FOUND]);
        let unregister = UnregisterBrokerRequest::default().with_broker_id(BrokerId(UNKNOWN_NODE));
        let code = self.call(broker, &unregister).await?.error_code;
        self.has_code("UnregisterBroker", code, &[BROKER_ID_NOT_REGISTERED]);
        Ok(())
    }

    pub(super) async fn list_config_resources(&mut self) -> Inspected {
        let request = ListConfigResourcesRequest::default().with_resource_types(vec![TOPIC]);
        let broker = self.any_broker();
        if let Some((response, state)) = self.call_with_metadata(broker, &request).await?
            && self.has_code("ListConfigResources", response.error_code, &[0])
        {
            let listed = response.config_resources.iter();
            let listed = BTreeSet::from_iter(listed.map(|one| one.resource_name.as_str()));
            let what = format!("ListConfigResources on broker {broker}, topics");
            self.expect_equal(
                &what,
                listed,
                state.topics().map(|one| &*one.name).collect(),
            );
        }
        Ok(())
    }

    pub(super) async fn list_reassignments(&mut self) -> Inspected {
        // Any other broker would forward the request.
        let Some(broker) = self.run.cluster.controller() else {
            return Ok(());
        };
        let request = ListPartitionReassignmentsRequest::default().with_topics(None);
        let Some((response, state)) = self.call_with_metadata(broker, &request).await? else {
            return Ok(());
        };
        if !self.has_code("ListPartitionReassignments", response.error_code, &[0])
            || self.has_changed(self.run.cluster.controller() != Some(broker))
        {
            return Ok(());
        }
        let listed = response.topics.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|one| format!("{}-{}", topic.name.as_str(), one.partition_index))
        });
        let moving = state.topics().flat_map(|topic| {
            let all = topic.partitions.iter().enumerate();
            let moving = all.filter(|(_, one)| one.adding.len() + one.removing.len() > 0);
            moving.map(|(index, _)| format!("{}-{index}", topic.name))
        });
        let what = format!("ListPartitionReassignments on broker {broker}");
        self.expect_equal(&what, BTreeSet::from_iter(listed), moving.collect());
        Ok(())
    }
}
