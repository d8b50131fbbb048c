//! Rejects a startup that would delete records because a setting is missing, for example without the
//! settings file. A value that is given always applies, as in Kafka.

use highwater_broker::RetentionBudget;
use highwater_metadata::Topic;
use highwater_metadata::settings::{Configs, Layers, StaticSettings, UNREAD_SETTING};
use highwater_runtime::{Disk, Runtime};

use crate::NodeError;

/// One line `KEY=VALUE` for each setting of the last startup that may keep more than its default.
const FILE: &str = "retention.properties";

/// The keys of each such setting, in the order of their precedence.
const KEYS: [&[&str]; 4] = [
    &[
        "log.retention.ms",
        "log.retention.minutes",
        "log.retention.hours",
    ],
    &["log.cleanup.policy"],
    &["mqtt.retention.bytes"],
    &[UNREAD_SETTING],
];

/// Checks that `settings` have a value for each setting that [`store`] has recorded.
pub(crate) fn check(disk: &Disk, settings: &StaticSettings, dir: &str) -> Result<(), NodeError> {
    let content = disk.read(FILE).unwrap_or_default();
    let content = String::from_utf8_lossy(&content);
    let missing = Vec::from_iter(KEYS.iter().filter_map(|keys| {
        let (key, value) = content
            .lines()
            .filter_map(|it| it.split_once('='))
            .find(|(key, _)| keys.contains(key))?;
        // A key of lower precedence replaces it only if that is new or has changed.
        let is_new = |key: &&str| {
            settings
                .value(key)
                .is_some_and(|it| !content.contains(&format!("{key}={it}\n")))
        };
        (settings.value(key).is_none() && !keys.iter().any(is_new))
            .then(|| format!("{key}={value}"))
    }));
    if missing.is_empty() {
        return Ok(());
    }
    Err(NodeError::usage(format!(
        "the broker in {dir} last ran with {}, and without that it may delete older records. Start it \
         with its settings, or once with a value that keeps no more than the default.",
        missing.join(" and ")
    )))
}

/// Records `settings` for [`check`]. A full disk must not prevent the startup, so errors are ignored.
pub(crate) async fn store(runtime: &Runtime, settings: &StaticSettings) {
    let disk = runtime.disk();
    let defaults = StaticSettings::default();
    let budget = |it| {
        RetentionBudget::bytes(runtime, &Layers::of_statics(it).broker_settings())
            .unwrap_or(u64::MAX)
    };
    let topic = Topic::with_configs(Configs::new());
    let [own, default] =
        [settings, &defaults].map(|it| Layers::of_statics(it).topic_settings(&topic));
    let keeps_more = [
        own.retention_ms.is_none() || own.retention_ms > default.retention_ms,
        !own.cleanup_policy.delete,
        budget(settings) > budget(&defaults),
        // Its default also depends on the free space.
        settings.value(UNREAD_SETTING).is_some(),
    ];
    let keys = KEYS
        .iter()
        .zip(keeps_more)
        .filter(|(_, it)| *it)
        .flat_map(|(keys, _)| *keys);
    let content =
        String::from_iter(keys.filter_map(|key| Some(format!("{key}={}\n", settings.value(key)?))));
    if disk.read(FILE).unwrap_or_default() != content {
        let _ = disk.publish(FILE, content.into()).await;
    }
}
