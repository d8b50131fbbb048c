//! The settings registry: the supported keys, their validation, and their effective values.

mod address;
mod audit_topic;
mod broker_keys;
mod compat_keys;
mod coordinators;
mod dead_letters;
mod describe;
mod documentation;
mod durability;
mod error;
#[cfg(test)]
mod golden;
mod group_keys;
mod http_keys;
mod kafka_only;
mod key;
mod kind;
mod layers;
mod level_keys;
mod listener;
mod listener_keys;
mod listener_settings;
mod majority;
mod memory_budget;
mod memory_keys;
mod metrics_keys;
mod nearest;
mod networks;
mod nodes;
mod offset_reset;
mod origin;
mod principal_mapping;
mod quota_keys;
mod registry;
mod remote_keys;
mod security_keys;
mod share_keys;
mod statics;
#[cfg(test)]
mod tests;
mod topic_keys;
mod value;
mod view;

pub use address::{ADDRESSES_MAX, Address, NamedAddress, parse as parse_listeners};
pub use coordinators::{InternalTopicSettings, TransactionSettings};
pub use dead_letters::{DEAD_LETTER_TOPIC_KEY, DeadLetterConfig, DeadLetterSettings};
pub use describe::SettingDescription;
pub use documentation::configuration_page;
pub use durability::Durability;
pub use error::{BadValue, SettingError};
pub use group_keys::{ConsumerGroupSettings, GroupSettings};
pub use http_keys::{ConsoleMode, HttpSettings};
pub use key::{Key, SettingsLimits, Support, Synonym, Update};
pub use kind::{Kind, ValueType};
pub use layers::{Layers, Source, SourcedValue};
pub use listener::{
    ClientAuth, Interface, Listener, MqttLogin, OpenSslSettings, Protocol, SecurityProtocol,
    TlsSettings,
};
pub use listener_keys::LISTENER_KEYS;
pub use listener_settings::{ListenerError, ListenerSettings};
pub use majority::{
    AUTHORIZER_SETTING, BRIDGES_SETTING, BUDGET_SETTING, INITIAL_USERS_SETTING, MajorityDefaults,
    UNREAD_SETTING, keeps_more,
};
pub use memory_budget::Machine;
pub use memory_keys::MemorySettings;
pub use memory_keys::TESTING_STEPS_ARE_UPTIME;
pub(crate) use memory_keys::is_replaced_by_memory_limit;
pub use metrics_keys::{MetricsDetail, MetricsSettings};
pub use nearest::{is_misspelling, nearest};
pub use networks::Networks;
pub use nodes::{ClusterNode, parse as parse_nodes};
pub use offset_reset::ShareOffsetReset;
pub use origin::{HostNames, OriginPolicy, is_loopback_host, is_same_origin};
pub use principal_mapping::PrincipalMapping;
pub use quota_keys::{QuotaSettings, ThrottledReplicas};
pub use registry::{
    broker_key, broker_keys, effective_broker_keys, group_key, group_keys, privileged_key,
    topic_key, topic_keys,
};
pub use remote_keys::{
    BACKUP_STORE_KEYS, ENCRYPTION_KEY, ENCRYPTION_REQUIRED, RemoteSettings, StoreKeys,
    TIER_STORE_KEYS, TierSettings,
};
pub use security_keys::{LoginHookSettings, SecuritySettings};
pub use share_keys::{ShareGroupConfig, ShareGroupSettings};
pub use statics::{Configs, StaticSettings};
pub(crate) use topic_keys::LONG_MAX;
pub use topic_keys::TOPIC_KEYS;
pub use value::{BrokerConfigs, SettingValue, is_secret_key, shown_configs, shown_key};
pub use view::{
    BrokerSettings, CleanerSettings, CleanupPolicy, Compression, MqttSettings, TimestampType,
    TopicSettings,
};
