//! Rejects a startup that would delete records because a setting is missing, for example without the
//! settings file. A value that is given always applies, as in Kafka.

use std::io;
use std::path::Path;

use highwater_broker::RetentionBudget;
use highwater_metadata::settings::{
    BRIDGES_SETTING as BRIDGES, BUDGET_SETTING, Configs, Layers, StaticSettings, UNREAD_SETTING,
    keeps_more,
};
use highwater_runtime::{Disk, Runtime};

use crate::NodeError;

/// One line `KEY=VALUE` for each setting of the last startup that may keep more than its default.
const FILE: &str = "retention.properties";

/// The keys of each such setting, in the order of their precedence.
const KEYS: &[&[&str]] = &[
    &[
        "log.retention.ms",
        "log.retention.minutes",
        "log.retention.hours",
    ],
    &["log.cleanup.policy"],
    &["log.cleaner.delete.retention.ms"],
    &["offsets.retention.minutes"],
    &["audit.topic.retention.bytes"],
    &["audit.topic.retention.ms"],
    &["backup.retention.count"],
    &[BUDGET_SETTING],
    &[UNREAD_SETTING],
    &[BRIDGES],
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
        "the broker in {dir} last ran with {}, and without that it may delete older data. Start it \
         with its settings, or once with a value that keeps no more than the default, which may \
         be empty.",
        missing.join(" and ")
    )))
}

/// Records `settings` for [`check`]. A full disk must not prevent the startup, so errors are ignored.
pub(crate) async fn store(runtime: &Runtime, settings: &StaticSettings) {
    let disk = runtime.disk();
    let budget = |of| {
        RetentionBudget::bytes(runtime, &Layers::of_statics(of).broker_settings())
            .unwrap_or(u64::MAX)
    };
    let defaults = StaticSettings::default();
    let mut given = settings.deleting();
    if budget(settings) <= budget(&defaults) {
        given.remove(BUDGET_SETTING);
    }
    let content = content_for(&given);
    if disk.read(FILE).unwrap_or_default() != content {
        let _ = disk.publish(FILE, content.into()).await;
    }
}

/// Makes the data directory `dir`, which no broker has opened yet, need the settings by which the original
/// brokers, with `source_settings`, kept more than the defaults.
///
/// # Errors
/// The file cannot be written.
pub fn mark_retention(dir: &Path, source_settings: &[Configs]) -> io::Result<()> {
    match String::from_iter(source_settings.iter().map(content_for)) {
        content if content.is_empty() => Ok(()),
        content => std::fs::write(dir.join(FILE), content),
    }
}

/// The lines of [`FILE`] for the settings that are `given`.
fn content_for(given: &Configs) -> String {
    let may_keep_more = |keys: &&&[&str]| match keys[0] {
        // The defaults of the first two depend on the volume.
        BUDGET_SETTING | UNREAD_SETTING | BRIDGES => true,
        key => keeps_more(given, key),
    };
    let keys = KEYS.iter().filter(may_keep_more).flat_map(|keys| *keys);
    String::from_iter(keys.filter_map(|key| Some(format!("{key}={}\n", given.get(*key)?))))
}
