//! `highwater restore`: creates the data directory of a new cluster from a backup.

use std::path::PathBuf;

use clap::Args;
use highwater_metadata::StaticSettings;
use highwater_metadata::settings::{ENCRYPTION_KEY, Layers};
use highwater_tools::backup::{RestoreOptions, Restored, restore};
use highwater_types::{BrokerId, LevelRange};
use serde_json::json;

use super::source::StoreArgs;
use crate::command::failure::Failure;
use crate::command::interrupt;
use crate::command::output::{self, Output, count, size};
use crate::command::progress::Progress;

const EXAMPLES: &str = "\
Examples:
  highwater restore s3://bucket/prefix --data-dir /var/lib/highwater
  highwater restore s3://backups -d data --config /etc/highwater/highwater.toml
  highwater restore s3://backups -d data --key-file backup.key -c remote.storage.url=s3://new-tier
  highwater restore file:///mnt/backups --data-dir drill --backup 7 --topic orders --drill

Restores records, dynamic settings, users, ACLs, quotas, groups, MQTT sessions, retained messages and
links, which are paused. The result is one node of a new cluster, which returns to the original
replication factors as others join. Users that were deleted since the backup, old passwords and old ACLs are
valid again. The backup is only read, and no key or credential is stored.

An interrupted restore leaves no usable data directory: run it again. Exit code 6 if an object is
corrupt or missing. See docs/operators/backup.md.";

/// Arguments of `restore`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(in crate::command) struct RestoreArgs {
    /// The backup.storage.url, or else the remote.storage.url, of the cluster that took the backup.
    url: String,
    /// The data directory to create. It must be missing or empty.
    #[arg(short, long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The backup [default: the newest].
    #[arg(long, value_name = "ID")]
    backup: Option<u64>,
    #[command(flatten)]
    store: StoreArgs,
    /// Restore only this topic, the schemas and the internal topics; may be repeated.
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// The node id of the broker that will use the data directory [default: node.id, or 1].
    #[arg(long, value_name = "NUMBER")]
    #[arg(value_parser = clap::value_parser!(u32).range(..=i64::from(i32::MAX)))]
    node_id: Option<u32>,
    /// Turn off MQTT bridges and scheduled backups, to run beside the original cluster.
    #[arg(long)]
    drill: bool,
    /// Start a partition with damaged objects after the last of them, without its older records.
    #[arg(long)]
    salvage: bool,
    /// Do not check first that the records fit on the volume.
    #[arg(long)]
    no_space_check: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

pub(in crate::command) fn run(args: &RestoreArgs) -> Result<(), Failure> {
    highwater_real_runtime::heap::fit_to_conversion();
    interrupt::catch()?;
    let settings = args.store.settings()?;
    let (store, backups) = args.store.open(&args.url, &settings)?;
    let settings = Layers::of_statics(&settings).broker_settings();
    let options = RestoreOptions {
        supported: LevelRange::RELEASED,
        store,
        tier_store: settings.remote.store,
        cluster_id: Some(backups.cluster_id().to_owned()),
        backup: args.backup,
        topics: args.topic.clone(),
        node_id: BrokerId(args.node_id.unwrap_or(settings.node_id)),
        is_drill: args.drill,
        salvages: args.salvage,
        checks_space: !args.no_space_check,
    };
    let restored = restore(&options, &args.data_dir, &Progress::with_lines("restored"));
    let restored = restored.map_err(|error| Failure {
        message: format!("{error} Nothing was restored."),
        ..error.into()
    })?;
    // A drill and a salvage backup are read with a temporary broker.
    if !args.drill && restored.backup.id < highwater_tools::backup::FIRST_SALVAGE_ID {
        highwater_node::mark_secured(
            &args.data_dir,
            &restored.metadata,
            &restored.source_settings,
        )?;
        highwater_node::mark_retention(&args.data_dir, &restored.source_settings)?;
    }
    let Restored {
        cluster_id,
        source_cluster_id,
        backup,
        metadata,
        local_len,
        ..
    } = &restored;
    let topic_count = metadata.topics().filter(|it| !it.internal).count() as u64;
    let tiered_len = metadata.tiers().map(|(_, it)| it.log.stored_len()).sum();
    let json = json!({
        "backup": backup,
        "source_cluster_id": source_cluster_id,
        "cluster_id": cluster_id,
        "topics": topic_count,
        "local_bytes": local_len,
        "tiered_bytes": tiered_len,
    });
    let text = format!(
        "restored backup {} from {} as the new cluster {cluster_id}: {}, {} on disk, {} tiered",
        backup.id,
        super::time(backup.started_ms),
        count(topic_count, "topic"),
        size(*local_len),
        size(tiered_len)
    );
    super::print(args.output, &json, &text)?;
    print_notes(args, &options, &restored);
    Ok(())
}

/// Says what the broker will do once it starts, and how to start it.
fn print_notes(args: &RestoreArgs, options: &RestoreOptions, restored: &Restored) {
    for (partition, start) in &restored.salvaged {
        output::note(&format!(
            "warning: {partition} was restored without its records before offset {start}."
        ));
    }
    let statics = StaticSettings::default();
    let settings = restored
        .metadata
        .layers(options.node_id, &statics)
        .broker_settings();
    if restored.is_standalone && options.tier_store.is_none() {
        if !args.drill && restored.metadata.topics().any(|it| it.is_tiered()) {
            output::note(
                "note: the tiered records are on disk. The broker uploads them once remote.storage.url \
                 and its credentials, which no backup has, name a working store.",
            );
        }
    } else if let Some(store) = &settings.remote.store {
        output::note(&format!(
            "note: remote.storage.url, its endpoint and its region are now dynamic settings, which override the settings file. The \
             new cluster's tiered records are below {}/{}.",
            store.url.trim_end_matches('/'),
            restored.cluster_id
        ));
    }
    let stores = [&settings.remote.store, &settings.remote.standalone];
    if stores
        .into_iter()
        .flatten()
        .any(|it| it.url.starts_with("s3:"))
    {
        output::note(
            "note: no credentials were stored. Start the broker with the settings file, variables or \
             role that this command had.",
        );
    }
    if options.store.encryption_key.is_some() {
        output::note(&format!(
            "note: the key was not stored. The broker takes no backups until it has {ENCRYPTION_KEY}."
        ));
    }
    if settings.remote.backup_interval_ms.is_some() {
        output::note("note: backup.interval.ms is set, so the broker begins with a full backup.");
    }
    if !settings.mqtt_bridges.is_empty() {
        output::note(
            "warning: the broker will connect its MQTT bridges, and may forward messages again. If \
             the original cluster is running, restore with --drill instead.",
        );
    }
    for link in restored.metadata.links().iter() {
        output::note(&format!(
            "note: the link {0} is paused. Once the original cluster no longer runs it, use `highwater \
             link resume {0}`.",
            link.definition.name
        ));
    }
    if !restored.expiring_topics.is_empty() {
        output::note(&format!(
            "note: the time since the backup does not count for retention.ms, so the records in these \
             topics keep the age that they had: {}. The broker logs when it will delete them, and how to \
             do so earlier.",
            restored.expiring_topics.join(", ")
        ));
    }
    if restored.backup.id >= highwater_tools::backup::FIRST_SALVAGE_ID {
        return output::note(&format!(
            "Read it with: highwater start --data-dir {} --node-id {} --kafka 127.0.0.1:19092",
            args.data_dir.display(),
            options.node_id
        ));
    }
    output::note(
        "warning: users that were deleted since the backup, old passwords and old ACLs are valid \
         again. Repeat those changes before clients can connect.",
    );
    output::note(&format!(
        "Start the broker with: highwater start --data-dir {} --node-id {} --config FILE\n\
         FILE is the original settings file, if there was one: a backup does not have its listeners, \
         security and retention settings.\n\
         Each partition has one replica. The original replication factors return as brokers join: \
         see `highwater cluster status`.\n\
         Restart all clients.",
        args.data_dir.display(),
        options.node_id
    ));
}
