//! Changes to the inspector's own topic: partitions, settings, leaders and transaction markers.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_metadata::state::Topic;
use highwater_sim_runtime::chance;
use highwater_testbed::ClientError;
use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    AlterConfigsRequest, CreatePartitionsRequest, DescribeConfigsRequest, ElectLeadersRequest,
    InitProducerIdRequest, ProducerId, WriteTxnMarkersRequest,
};

use super::{Inspected, Inspector, NAME};
use crate::client::admin::{TOPIC, TOPIC_ALREADY_EXISTS, create};
use crate::client::wire::{only, text, topic};
use crate::cluster::Status;
use crate::cluster::process::setting;
use crate::exec;
use crate::exemption::Exemption;
use crate::history::RECOVERY_TIME;

const INVALID_PARTITIONS: i16 = 37;
const INVALID_PRODUCER_EPOCH: i16 = 47;
const TRANSACTION_COORDINATOR_FENCED: i16 = 52;
const PREFERRED_LEADER_NOT_AVAILABLE: i16 = 80;
const ELECTION_NOT_NEEDED: i16 = 84;

/// The topic grows to this many partitions.
const PARTITIONS_MAX: usize = 3;

/// The setting that the inspector changes. Its values are days, so they have no effect in a run.
const SETTING: &str = "retention.ms";

/// What the inspector has asked of its topic.
#[derive(Default)]
pub(super) struct OwnTopic {
    /// The largest partition count in a request without `validate_only`.
    requested_partitions: usize,
    /// The number of AlterConfigs requests so far.
    alterations: u64,
    /// The values of [`SETTING`] in requests without a successful response, which may still take
    /// effect.
    pending_values: BTreeSet<String>,
}

impl Inspector {
    /// The topic in the newest metadata.
    fn current_topic(&self) -> Option<Arc<Topic>> {
        self.run.cluster.latest_metadata()?.topic(NAME).cloned()
    }

    /// Whether the simulator may not see a change that `broker` has confirmed. That broker has stopped
    /// since, or it has forwarded the request to a controller that is still starting.
    pub(super) fn may_be_unobserved(&self, broker: u8) -> bool {
        let cluster = &self.run.cluster;
        let is_starting = |node: u8| cluster.node(node).status() == Status::Starting;
        let is_unseen = cluster.node(broker).broker().is_none_or(|broker| {
            let controller = broker.metadata().quorum().status().leader;
            controller.is_some_and(|id| is_starting(id.0 as u8))
        });
        (self.run.exemptions).excuses(Exemption::ChangeNotSeen, is_unseen)
    }

    /// Returns the topic, and tries to create it if it does not exist.
    async fn own_topic(&mut self) -> Result<Option<Arc<Topic>>, ClientError> {
        if self.current_topic().is_none() {
            let shape = (1, self.run.replication());
            let configs = [("durability", "fsync".to_owned())];
            let code = create(&mut self.route, NAME, shape, &configs).await?;
            self.has_code("CreateTopics", code, &[0, TOPIC_ALREADY_EXISTS]);
        }
        Ok(self.current_topic())
    }

    pub(super) async fn create_partitions(&mut self) -> Inspected {
        let Some(before) = self.own_topic().await? else {
            return Ok(());
        };
        let count = before.partitions.len() + 1;
        let validate_only = count > PARTITIONS_MAX || chance(&mut self.rng, 500);
        // An earlier request that got no response, or a duplicate of this one, may have added the partition.
        let may_exist =
            self.topic.requested_partitions >= count || self.run.plan.duplicates_forwards();
        let expected: &[i16] = if may_exist {
            &[0, INVALID_PARTITIONS]
        } else {
            &[0]
        };
        if !validate_only {
            self.topic.requested_partitions = count;
        }
        let wanted = CreatePartitionsTopic::default()
            .with_name(topic(NAME))
            .with_count(count as i32)
            .with_assignments(None);
        let request = CreatePartitionsRequest::default()
            .with_topics(vec![wanted])
            .with_timeout_ms(3_000)
            .with_validate_only(validate_only);
        let broker = self.any_broker();
        let response = self.call(broker, &request).await?;
        let code = only("CreatePartitions", &response.results)?.error_code;
        let is_added = self.has_code("CreatePartitions", code, expected) && !validate_only;
        let actual = self.current_topic().map_or(0, |one| one.partitions.len());
        let allowed = count - usize::from(!is_added)..=self.topic.requested_partitions.max(1);
        self.expect(allowed.contains(&actual) || self.may_be_unobserved(broker), || {
            format!(
                "topic {NAME} has {actual} partitions after CreatePartitions with count {count} \
                 and validate_only={validate_only} returned error {code}"
            )
        });
        Ok(())
    }

    pub(super) async fn alter_and_describe_configs(&mut self) -> Inspected {
        if self.own_topic().await?.is_none() {
            return Ok(());
        }
        self.topic.alterations += 1;
        let value = (self.topic.alterations * 86_400_000).to_string();
        self.topic.pending_values.insert(value.clone());
        // AlterConfigs replaces all settings of the topic.
        let configs = [(SETTING, &*value), ("durability", "fsync")].map(|(key, value)| {
            let config = AlterableConfig::default().with_name(text(key));
            config.with_value(Some(text(value)))
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text(NAME))
            .with_configs(configs.into());
        let request = AlterConfigsRequest::default().with_resources(vec![resource]);
        let broker = self.any_broker();
        let response = self.call(broker, &request).await?;
        let code = only("AlterConfigs", &response.responses)?.error_code;
        if self.has_code("AlterConfigs", code, &[0]) {
            let actual = self
                .current_topic()
                .and_then(|one| one.configs.get(SETTING).cloned());
            let actual = actual.unwrap_or_default();
            self.expect(
                self.topic.pending_values.contains(&actual) || self.may_be_unobserved(broker),
                || format!("{SETTING} of topic {NAME} is \"{actual}\" after it was set to {value}"),
            );
            self.topic.pending_values.remove(&value);
        }
        self.describe_configs().await
    }

    async fn describe_configs(&mut self) -> Inspected {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text(NAME))
            .with_configuration_keys(Some(vec![text(SETTING)]));
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        let broker = self.any_broker();
        let Some((response, state)) = self.call_with_metadata(broker, &request).await? else {
            return Ok(());
        };
        let result = only("DescribeConfigs", &response.results)?;
        if self.has_code("DescribeConfigs", result.error_code, &[0])
            && let Some(actual) = state.topic(NAME).and_then(|one| one.configs.get(SETTING))
        {
            let listed = only("DescribeConfigs", &result.configs)?.value.as_deref();
            let what = format!("DescribeConfigs on broker {broker}, {SETTING} of topic {NAME}");
            self.expect_equal(&what, listed.unwrap_or_default(), actual);
        }
        Ok(())
    }

    /// Elects the preferred leader of partition 0.
    pub(super) async fn elect_leader(&mut self) -> Inspected {
        let Some(before) = self.own_topic().await? else {
            return Ok(());
        };
        let wanted = TopicPartitions::default()
            .with_topic(topic(NAME))
            .with_partitions(vec![0]);
        let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![wanted]));
        let (broker, sent) = (self.any_broker(), exec::now());
        let response = self.call(broker, &request).await?;
        if !self.has_code("ElectLeaders", response.error_code, &[0]) {
            return Ok(());
        }
        let topics = response.replica_election_results.iter();
        let code = only("ElectLeaders", topics.flat_map(|one| &one.partition_result))?.error_code;
        let expected = [0, ELECTION_NOT_NEEDED, PREFERRED_LEADER_NOT_AVAILABLE];
        self.has_code("ElectLeaders", code, &expected);
        let after = self.current_topic().unwrap_or_else(|| Arc::clone(&before));
        let (before, after) = (&before.partitions[0], &after.partitions[0]);
        let has_new_epoch = after.leader_epoch > before.leader_epoch;
        let is_preferred = after.leader == after.replicas.first().copied();
        let disturbed = self.run.faults.last_active(&self.run.cluster, |_| true);
        let may_be_stale = disturbed.is_some_and(|at| sent <= at + RECOVERY_TIME);
        let holds = match code {
            0 => has_new_epoch,
            ELECTION_NOT_NEEDED => is_preferred || has_new_epoch || self.has_changed(may_be_stale),
            _ => true,
        };
        self.expect(holds, || {
            let epoch = after.leader_epoch.0;
            format!("ElectLeaders returned error {code}, but {NAME}-0 is still in epoch {epoch}")
        });
        Ok(())
    }

    /// Aborts a new producer's transaction, as an operator does with a hanging one (KIP-664). The
    /// marker must fence the older epochs of that producer and of its coordinator.
    pub(super) async fn write_markers(&mut self) -> Inspected {
        let own = self.own_topic().await?;
        let Some(leader) = own.and_then(|one| one.partitions[0].leader) else {
            return Ok(());
        };
        let broker = leader.0 as u8;
        let init = InitProducerIdRequest::default().with_transactional_id(None);
        let granted = self.call(broker, &init).await?;
        if self.has_code("InitProducerId", granted.error_code, &[0]) {
            let code = self.write_marker(broker, granted.producer_id, 1, 1).await?;
            if self.has_code("WriteTxnMarkers", code, &[0]) {
                let code = self.write_marker(broker, granted.producer_id, 0, 1).await?;
                self.has_code("WriteTxnMarkers", code, &[INVALID_PRODUCER_EPOCH]);
                if setting(&self.run.plan, "producer.id.expiration.ms") < 60_000 {
                    // The producer's state may expire before the next marker arrives.
                    return Ok(());
                }
                let code = self.write_marker(broker, granted.producer_id, 1, 0).await?;
                self.has_code("WriteTxnMarkers", code, &[TRANSACTION_COORDINATOR_FENCED]);
            }
        }
        Ok(())
    }

    async fn write_marker(
        &mut self,
        broker: u8,
        id: ProducerId,
        epoch: i16,
        coordinator_epoch: i32,
    ) -> Result<i16, ClientError> {
        let partition = WritableTxnMarkerTopic::default()
            .with_name(topic(NAME))
            .with_partition_indexes(vec![0]);
        let marker = WritableTxnMarker::default()
            .with_producer_id(id)
            .with_producer_epoch(epoch)
            .with_coordinator_epoch(coordinator_epoch)
            .with_topics(vec![partition]);
        let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
        let response = self.call(broker, &request).await?;
        let topics = response.markers.iter().flat_map(|marker| &marker.topics);
        Ok(only("WriteTxnMarkers", topics.flat_map(|one| &one.partitions))?.error_code)
    }
}
