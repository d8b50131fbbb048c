//! A tenant's requests other than Produce and Fetch. Each returns whether it succeeded.

use highwater_metadata::acl::Operation;
use highwater_sim_runtime::chance;
use highwater_testbed::ClientError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    CreateDelegationTokenRequest, DeleteAclsRequest, DescribeClusterRequest,
    DescribeDelegationTokenRequest, ExpireDelegationTokenRequest, FindCoordinatorRequest,
    MetadataRequest, RenewDelegationTokenRequest,
};
use rand_chacha::rand_core::Rng;

use super::KafkaTenant;
use crate::client::admin::{TOPIC, alter_request};
use crate::client::wire::{only, text, topic};
use crate::exec;
use crate::workloads::security::clients::acls::Resource;
use crate::workloads::security::clients::connection::Connection;
use crate::workloads::security::clients::{GROUP, KAFKA_TOPIC, admin};

const DELEGATION_TOKEN_AUTH_DISABLED: i16 = 61;

impl KafkaTenant {
    pub(super) async fn metadata(
        &mut self,
        connection: &mut Connection,
    ) -> Result<bool, ClientError> {
        let wanted = MetadataRequestTopic::default().with_name(Some(topic(KAFKA_TOPIC)));
        let request = MetadataRequest::default().with_topics(Some(vec![wanted]));
        let window = self.checker.window(connection.node);
        let response = connection.call(&request).await?;
        for broker in &response.brokers {
            connection.check_address("Metadata", broker.node_id.0, &broker.host, broker.port);
        }
        let what = format!("Metadata on broker {}", connection.node);
        let describe = (Operation::Describe, Resource::Topic(KAFKA_TOPIC));
        let code = only("Metadata", &response.topics)?.error_code;
        Ok(self.check_code(&what, &window, describe, code))
    }

    pub(super) async fn describe_cluster(
        &mut self,
        connection: &mut Connection,
    ) -> Result<bool, ClientError> {
        let response = connection.call(&DescribeClusterRequest::default()).await?;
        for it in &response.brokers {
            connection.check_address("DescribeCluster", it.broker_id.0, &it.host, it.port);
        }
        Ok(response.error_code == 0)
    }

    pub(super) async fn find_coordinator(
        &mut self,
        connection: &mut Connection,
    ) -> Result<bool, ClientError> {
        let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![text(GROUP)]);
        let window = self.checker.window(connection.node);
        let response = connection.call(&request).await?;
        let found = only("FindCoordinator", &response.coordinators)?;
        if found.error_code == 0 {
            connection.check_address("FindCoordinator", found.node_id.0, &found.host, found.port);
        }
        let what = format!("FindCoordinator on broker {}", connection.node);
        let describe = (Operation::Describe, Resource::Group(GROUP));
        Ok(self.check_code(&what, &window, describe, found.error_code))
    }

    /// Sends a request that the broker forwards, and that changes nothing that is checked.
    pub(super) async fn send_to_controller(
        &mut self,
        connection: &mut Connection,
    ) -> Result<bool, ClientError> {
        let (window, node) = (self.checker.window_on_all(), connection.node);
        let (api, needs, code) = if chance(&mut self.rng, 500) {
            let filter = admin::filter(0).with_principal_filter(Some(text("User:absent")));
            let request = DeleteAclsRequest::default().with_filters(vec![filter]);
            let response = connection.call(&request).await?;
            let code = only("DeleteAcls", &response.filter_results)?.error_code;
            ("DeleteAcls", (Operation::Alter, Resource::Cluster), code)
        } else {
            let request = alter_request(TOPIC, KAFKA_TOPIC, &[("retention.ms", Some("-1"))]);
            let (api, response) = ("IncrementalAlterConfigs", connection.call(&request).await?);
            let needs = (Operation::AlterConfigs, Resource::Topic(KAFKA_TOPIC));
            (api, needs, only(api, &response.responses)?.error_code)
        };
        Ok(self.check_code(
            &format!("{api} through broker {node}"),
            &window,
            needs,
            code,
        ))
    }

    pub(super) async fn ask_for_token(
        &mut self,
        connection: &mut Connection,
    ) -> Result<bool, ClientError> {
        let code = match self.rng.next_u64() % 4 {
            0 => {
                connection
                    .call(&CreateDelegationTokenRequest::default())
                    .await?
                    .error_code
            }
            1 => {
                connection
                    .call(&RenewDelegationTokenRequest::default())
                    .await?
                    .error_code
            }
            2 => {
                connection
                    .call(&ExpireDelegationTokenRequest::default())
                    .await?
                    .error_code
            }
            _ => {
                connection
                    .call(&DescribeDelegationTokenRequest::default())
                    .await?
                    .error_code
            }
        };
        if code != DELEGATION_TOKEN_AUTH_DISABLED {
            let property = "error codes: delegation tokens are disabled";
            let detail = format!("broker {} returned error {code}", connection.node);
            self.checker.fail(property, detail, exec::now());
        }
        Ok(false)
    }
}
