//! Requests that describe and finalize a rolling upgrade.

use highwater_kafka_client::session::{API_VERSIONS_MAX, api_versions_request};
use highwater_protocol_admin::DescribeUpgrade;
use highwater_protocol_kafka::message::api::LEVEL_FEATURE;
use highwater_types::{ClusterLevel, UpgradeStatus};
use kafka_protocol::messages::UpdateFeaturesRequest;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::protocol::StrBytes;

use super::{Client, ClientError, Right, TIMEOUT};

const UPDATE_FEATURES_MAX: i16 = 1;

impl Client {
    /// The cluster level and the release of each node, as the controller knows them.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn upgrade_status(&mut self) -> Result<UpgradeStatus, ClientError> {
        self.call_admin(None, &DescribeUpgrade {}, "describe the upgrade")
    }

    /// Raises the cluster level to `level`, which cannot be undone. Succeeds if it has that level.
    ///
    /// # Errors
    /// See [`ClientError`]; after a timeout or a lost connection the level may have changed.
    pub fn finalize_upgrade(
        &mut self,
        level: ClusterLevel,
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let update = FeatureUpdateKey::default()
            .with_feature(StrBytes::from_static_str(LEVEL_FEATURE))
            .with_max_version_level(level.0.into());
        let request = UpdateFeaturesRequest::default()
            .with_timeout_ms(TIMEOUT.as_millis() as i32 / 2)
            .with_feature_updates(vec![update])
            .with_validate_only(validate_only);
        self.across_failover(|client| {
            let response = client.call(&request, UPDATE_FEATURES_MAX)?;
            let message = response.error_message.map(|text| text.to_string());
            client.check(
                Right::Cluster("alter"),
                "change the cluster level",
                response.error_code,
                message,
            )
        })
    }

    /// Whether the broker at `addr` has made at least `level` durable, and serves its features.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn has_applied_level(
        &mut self,
        addr: &str,
        level: ClusterLevel,
    ) -> Result<bool, ClientError> {
        let response = self.call_at(addr, &api_versions_request(), API_VERSIONS_MAX)?;
        let mut features = response.finalized_features.iter();
        Ok(features
            .any(|it| &*it.name == LEVEL_FEATURE && it.max_version_level >= i16::from(level.0)))
    }
}
