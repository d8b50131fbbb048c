//! The files of an export that Kafka's tools read, and the script that runs those tools.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use highwater_kafka_log::write::{WriteError, restore_file, write_file};
use highwater_metadata::Topic;
use highwater_metadata::settings::{Configs, TOPIC_KEYS};
use highwater_real_runtime::text;

use super::coordinators::{GroupOffsets, OffsetKey};
use super::source::Source;

/// Settings that Kafka lacks.
const OWN_SETTINGS: [&str; 5] = [
    "durability",
    "inflated.batch.bytes.max",
    "retention.budget.enable",
    "segment.compression",
    "segment.compression.delay.ms",
];

/// Settings that need the brokers or the object store of the exported cluster.
const OMITTED_SETTINGS: [&str; 7] = [
    "local.retention.bytes",
    "local.retention.ms",
    "remote.log.copy.disable",
    "remote.log.delete.on.disable",
    "remote.storage.enable",
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
];

/// Writes `topics.txt`: for each topic, one line of arguments for `kafka-topics.sh --create`. No
/// name or value contains white space. The settings that Kafka lacks go to a file of the same form.
pub(super) fn write_topics(
    dir: &Path,
    source: &Source,
    topics: &[Arc<Topic>],
) -> Result<(), WriteError> {
    let (mut text, mut own_text, mut unlimited_count) = (String::new(), String::new(), 0);
    for topic in topics {
        let mut settings = settings_of(source, topic);
        // Without --config the retention in the broker's settings file is unknown, and Kafka's default
        // of seven days could delete records right after the start.
        if !settings.contains_key("retention.ms") {
            settings.insert("retention.ms".to_owned(), "-1".to_owned());
            unlimited_count += 1;
        }
        let (name, partitions) = (&topic.name, topic.partitions.len());
        for (text, is_own) in [(&mut text, false), (&mut own_text, true)] {
            let _ = write!(text, "--topic={name} --partitions={partitions}");
            for (key, value) in settings
                .iter()
                .filter(|it| OWN_SETTINGS.contains(&it.0.as_str()) == is_own)
            {
                let _ = write!(text, " --config={key}={}", value.replace(' ', ""));
            }
            text.push('\n');
        }
    }
    if unlimited_count > 0 {
        source.observer().note(&format!(
            "topics.txt has retention.ms=-1 for {} without that setting, so that Kafka's default \
             deletes no records",
            text::count(unlimited_count, "topic")
        ));
    }
    write_file(&dir.join(restore_file::OWN_SETTINGS), own_text.as_bytes())?;
    write_file(&dir.join(restore_file::TOPICS), text.as_bytes())
}

/// The overrides of `topic` and the dynamic broker defaults, as far as another cluster can use them.
fn settings_of(source: &Source, topic: &Topic) -> Configs {
    let mut settings = topic.configs.clone();
    for key in TOPIC_KEYS {
        if let Some(value) = source.setting(topic, key.name) {
            settings.insert(key.name.to_owned(), value);
        }
    }
    for key in OMITTED_SETTINGS {
        settings.remove(key);
    }
    // An empty policy keeps all records. `kafka-topics.sh` rejects an empty value.
    if settings.get("cleanup.policy").is_some_and(String::is_empty) {
        for (key, value) in [
            ("cleanup.policy", "delete"),
            ("retention.bytes", "-1"),
            ("retention.ms", "-1"),
        ] {
            settings.insert(key.to_owned(), value.to_owned());
        }
    }
    settings
}

/// Writes the files with the offsets and the settings of the groups. Returns the number of groups that
/// have offsets.
pub(super) fn write_groups(
    dir: &Path,
    source: &Source,
    offsets: &GroupOffsets,
) -> Result<usize, WriteError> {
    let ids = write_offsets(&dir.join(restore_file::GROUP_OFFSETS), offsets.iter())?;
    let shared = write_offsets(
        &dir.join(restore_file::SHARE_OFFSETS),
        offsets.share_starts(),
    )?;
    let lines = String::from_iter(ids.iter().map(|id| format!("{id}\n")));
    write_file(&dir.join(restore_file::GROUPS), lines.as_bytes())?;
    let mut lines = String::new();
    for (group, configs) in source
        .state()
        .configured_groups()
        .filter(|it| is_readable_id(it.0))
    {
        // An empty value is the default, and `kafka-configs.sh` rejects it.
        for (key, value) in configs.iter().filter(|(_, value)| !value.is_empty()) {
            let _ = writeln!(lines, "{key}={value} {group}");
        }
    }
    write_file(&dir.join(restore_file::GROUP_SETTINGS), lines.as_bytes())?;
    Ok(ids.len() + shared.len())
}

/// Whether Kafka's tools can read the group id `id`.
pub(super) fn is_readable_id(id: &str) -> bool {
    !id.is_empty() && !id.contains(['\n', '\r', '\0'])
}

/// Writes `offsets` as `--reset-offsets --from-file` reads them, and returns their groups.
fn write_offsets<'a>(
    path: &Path,
    offsets: impl Iterator<Item = (&'a OffsetKey, i64)>,
) -> Result<BTreeSet<&'a str>, WriteError> {
    let (mut csv, mut ids) = (String::new(), BTreeSet::new());
    for ((group, topic, partition), offset) in offsets.filter(|(key, _)| is_readable_id(&key.0)) {
        ids.insert(&**group);
        let quoted = group.replace('"', "\"\"");
        let _ = writeln!(csv, "\"{quoted}\",{topic},{partition},{offset}");
    }
    write_file(path, csv.as_bytes())?;
    Ok(ids)
}

/// Writes the script that loads the export into a Kafka cluster.
pub(super) fn write_script(dir: &Path) -> Result<(), WriteError> {
    let path = dir.join(restore_file::SCRIPT);
    write_file(&path, include_bytes!("restore.sh"))?;
    // On a file system without modes, `bash restore.sh` runs it.
    let _ = fs::set_permissions(path, Permissions::from_mode(0o755));
    Ok(())
}

#[cfg(test)]
mod tests {
    use highwater_metadata::settings::TOPIC_KEYS;

    use super::OWN_SETTINGS;

    #[test]
    fn every_topic_setting_that_kafka_lacks_is_omitted() {
        let own = TOPIC_KEYS
            .iter()
            .filter(|key| key.doc.contains("Specific to Highwater"));
        for key in own {
            assert!(OWN_SETTINGS.contains(&key.name), "{}", key.name);
        }
    }
}
