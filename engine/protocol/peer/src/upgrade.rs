//! The admin request for rolling upgrades. Kafka's UpdateFeatures finalizes one.

use highwater_types::UpgradeStatus;

crate::message! {
    /// Requests the cluster level and the release of each node, as the controller knows them.
    key 450, version 1: DescribeUpgrade {} -> UpgradeStatus;
}
