//! The object store in a plan.

use std::time::Duration;

use highwater_metadata::settings::{BACKUP_STORE_KEYS, ENCRYPTION_KEY, SettingValue};
use highwater_recovery::RestoreOptions;
use highwater_runtime::ObjectsConfig;
use highwater_types::BrokerId;
use serde::{Deserialize, Serialize};

use super::Plan;
use super::topic::TopicPlan;
use crate::keys::{Within, ms};
use crate::plan::release::TOOL_LEVELS;

/// What a run does with the object store, and how that fails.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct RemotePlan {
    /// Whether the topics that are not compacted are tiered.
    #[serde(default)]
    pub tiering: bool,
    /// The maximum pause of an operator who creates and deletes backups.
    #[serde(rename = "backups")]
    pub backup_pause_max: Option<Duration>,
    /// When an operator stops the uploads of `t0` for a while, after the start of the clients.
    #[serde(rename = "stop_uploads_at")]
    pub uploads_stop_at: Option<Duration>,
    /// Whether the operator then turns tiering off, instead of resuming the uploads.
    #[serde(default)]
    pub disable_tiering: bool,
    /// The maximum duration of a request.
    #[serde(default = "ms::<20>")]
    pub latency: Duration,
    /// The share of requests that fail. Half of the failed writes take effect later.
    #[serde(default, with = "Within::<0, 1_000>")]
    pub fail_permille: u32,
    /// The share of reads that return a wrong byte.
    #[serde(default, with = "Within::<0, 1_000>")]
    pub corrupt_permille: u32,
    /// The duration of an outage.
    pub outage: Option<Duration>,
    /// When it begins, after the start of the clients.
    #[serde(default)]
    pub outage_at: Duration,
}

/// The value of `remote.storage.url`.
pub(crate) const URL: &str = "s3://bucket";

pub(crate) fn store_config() -> ObjectsConfig {
    ObjectsConfig {
        url: URL.to_owned(),
        ..ObjectsConfig::default()
    }
}

impl Plan {
    /// How an operator restores the newest backup on broker 1.
    pub(crate) fn restore_options(&self) -> RestoreOptions {
        RestoreOptions {
            store: self.backup_store(),
            tier_store: self.seed.is_multiple_of(2).then(store_config),
            cluster_id: None,
            backup: None,
            topics: Vec::new(),
            node_id: BrokerId(1),
            is_drill: false,
            salvages: false,
            checks_space: true,
            supported: TOOL_LEVELS,
        }
    }

    /// The store to which the brokers write backups.
    pub(crate) fn backup_store(&self) -> ObjectsConfig {
        let value = |key: &str| Some(SettingValue::of(key, self.settings.get(key)?.clone()));
        ObjectsConfig {
            encryption_key: value(ENCRYPTION_KEY).and_then(|it| it.secret().cloned()),
            ..BACKUP_STORE_KEYS.read(value).unwrap_or_else(store_config)
        }
    }

    /// The setting for a new topic that is not compacted, if the plan has tiering.
    pub(crate) fn tiering_setting(&self) -> Option<(&'static str, String)> {
        self.remote?
            .tiering
            .then(|| ("remote.storage.enable", "true".to_owned()))
    }

    /// Whether an operator turns off the tiering of the topic with this index.
    pub(crate) fn disables_tiering(&self, topic: u16) -> bool {
        topic == 0
            && self
                .remote
                .is_some_and(|it| it.uploads_stop_at.is_some() && it.disable_tiering)
    }

    /// Whether `topic` is created with tiering.
    pub(crate) fn is_tiered(&self, topic: &TopicPlan) -> bool {
        self.remote.is_some_and(|it| it.tiering) && topic.compaction.is_none()
    }
}
