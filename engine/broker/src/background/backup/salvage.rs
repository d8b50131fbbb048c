//! Keeps the tiered records that the store has and the metadata lacks, when a cluster with outdated
//! metadata takes over the store (ADR 43).
//!
//! They cannot return to their partitions, which may have assigned their offsets again. A salvage
//! backup refers to them instead, so that they can be restored, and stay until it is deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_metadata::state::SKIPPED_EPOCHS;
use highwater_metadata::{MetadataRecord, MetadataState, PartitionState, Topic};
use highwater_protocol_peer::PeerRejection;
use highwater_remote::{BackupContents, ClusterStore, FIRST_SALVAGE_ID, LogEditor};
use highwater_runtime::{ObjectError, warn};
use highwater_types::{
    BackupSummary, BrokerId, Extent, LeaderEpoch, LogCopy, ObjectKind, ObjectName, ObjectWriter,
    RemoteLog, Tier, TopicId, TopicIdPartition, plant,
};

use crate::background::remote::RemoteError;
use crate::base::context::BrokerContext;
use crate::control::controller::requests::commit_rejection;

/// Writes a salvage backup if one is needed, and repairs the tiers whose manifests are deleted. Returns
/// the topics of the backup that have partitions which the metadata lacks.
pub(super) async fn salvage_tiers(
    ctx: &BrokerContext,
    store: &ClusterStore,
) -> Result<Vec<TopicId>, RemoteError> {
    let state = ctx.metadata.state();
    let mut newer = BTreeMap::new();
    for key in store.partitions().await? {
        if state.topic_by_id(key.topic).is_some() || !state.released_tiers().contains(&key.topic) {
            let tier = state.tier(key).cloned().unwrap_or_default();
            newer.extend(newer_root(store, key, &tier).await?.map(|root| (key, root)));
        }
    }
    let lost = Vec::from_iter(
        newer
            .iter()
            .filter_map(|(key, root)| Some((*key, lost_records(&state, *key, *root)?))),
    );
    plant!("recover-drops-tiered-records" => let lost = lost[..0].to_vec());
    if !lost.is_empty() {
        write_backup(ctx, store, lost).await?;
    }
    for (key, tier) in state.tiers() {
        repair(ctx, store, key, tier, newer.get(&key).copied()).await?;
    }
    let unknown = newer
        .keys()
        .filter(|key| state.partition_by_id(**key).is_none());
    Ok(Vec::from_iter(BTreeSet::from_iter(
        unknown.map(|key| key.topic),
    )))
}

/// Orders the versions of a tier. A recovery or a restore repeats sequence numbers, but skips epochs.
fn version_of(name: &ObjectName) -> Option<(u32, u64)> {
    match name.writer {
        ObjectWriter::Tier {
            leader_epoch,
            sequence,
        } => Some((leader_epoch.0 / SKIPPED_EPOCHS, sequence)),
        ObjectWriter::Backup(_) => None,
    }
}

/// Whether `name` was written for a later version of `tier`.
fn is_ahead(name: &ObjectName, tier: &Tier) -> bool {
    version_of(name) > Some((tier.extended_in.0 / SKIPPED_EPOCHS, tier.sequence))
}

/// The root of the newest version after `tier` whose manifest is intact.
async fn newer_root(
    store: &ClusterStore,
    key: TopicIdPartition,
    tier: &Tier,
) -> Result<Option<Extent>, ObjectError> {
    let mut names = store.names(key).await?;
    names.retain(|name| name.kind == ObjectKind::Manifest && is_ahead(name, tier));
    names.sort_by_key(version_of);
    // A version may have got no further than a page, which ends before the root of the previous one.
    let mut found = Vec::new();
    for (at, version) in names
        .chunk_by(|first, next| version_of(first) == version_of(next))
        .rev()
        .enumerate()
    {
        if at >= 2 && !found.is_empty() {
            break;
        }
        for name in version {
            match store
                .retry(std::time::Duration::ZERO, async || {
                    store.extent_of(key, *name).await
                })
                .await
            {
                Err(error) if error.is_damage() => {}
                extent => found.push(extent?),
            }
        }
    }
    Ok(found
        .into_iter()
        .max_by_key(|extent| (extent.end, version_of(&extent.object))))
}

/// The records under `root` that follow the tier of `key`.
fn lost_records(state: &MetadataState, key: TopicIdPartition, root: Extent) -> Option<LogCopy> {
    let start = state
        .tier(key)
        .map_or(root.base, |tier| tier.log.end.max(root.base));
    let ObjectWriter::Tier { leader_epoch, .. } = root.object.writer else {
        return None;
    };
    (start < root.end).then(|| LogCopy {
        tiered: RemoteLog {
            start,
            end: root.end,
            root: Some(root),
            ..RemoteLog::default()
        },
        log: RemoteLog {
            start: root.end,
            end: root.end,
            ..RemoteLog::default()
        },
        leader_epoch,
        ..LogCopy::default()
    })
}

async fn write_backup(
    ctx: &BrokerContext,
    store: &ClusterStore,
    partitions: Vec<(TopicIdPartition, LogCopy)>,
) -> Result<(), ObjectError> {
    let runtime = &ctx.runtime;
    let metadata = metadata_for(&ctx.metadata.state(), &partitions);
    let contents = BackupContents {
        metadata: metadata.to_snapshot(),
        partitions,
    };
    let id = store
        .backup_ids()
        .await?
        .iter()
        .fold(FIRST_SALVAGE_ID, |next, id| next.max(id.saturating_add(1)));
    let summary = BackupSummary {
        id,
        started_ms: runtime.wall_ms(),
        finished_ms: runtime.wall_ms(),
        is_scheduled: false,
        topic_count: metadata.topic_count() as u64,
        stored_len: contents
            .partitions
            .iter()
            .map(|(_, copy)| copy.tiered.stored_len())
            .sum(),
        uploaded_len: 0,
        // No running backup has the id 0, so the collector deletes this object after the summary.
        contents: store.write_backup_contents(0, &contents).await?,
    };
    store.write_backup_summary(&summary).await?;
    runtime.mark("remote.salvaged");
    for (key, LogCopy { tiered, .. }) in &contents.partitions {
        warn!(
            runtime,
            "the object store has the offsets {} to {} of {}, which this cluster may have lost. They are \
             kept until backup {id} is deleted. To read them: highwater restore URL --cluster-id={} \
             --backup {id} --data-dir DIR",
            tiered.start,
            tiered.end.0 - 1,
            metadata.partition_name(*key),
            store.cluster_id()
        );
    }
    Ok(())
}

/// A cluster that has only the topics of `partitions`, without retention.
fn metadata_for(
    state: &MetadataState,
    partitions: &[(TopicIdPartition, LogCopy)],
) -> MetadataState {
    let configs = [
        ("remote.storage.enable", "true"),
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
    ];
    let mut records = vec![MetadataRecord::Cluster {
        id: state.cluster_id().to_string().into(),
    }];
    records.extend(
        state
            .records()
            .into_iter()
            .filter(|record| matches!(record, MetadataRecord::LevelChanged { .. })),
    );
    for copies in partitions.chunk_by(|first, next| first.0.topic == next.0.topic) {
        let (last, _) = copies[copies.len() - 1];
        let partition = PartitionState {
            leader_epoch: copies
                .iter()
                .map(|(_, copy)| copy.leader_epoch)
                .fold(LeaderEpoch(0), Ord::max),
            ..PartitionState::new(vec![BrokerId(1)], &[])
        };
        let topic = Topic {
            name: state
                .topic_by_id(last.topic)
                .map_or(format!("unknown-{}", last.topic).into(), |topic| {
                    Arc::clone(&topic.name)
                }),
            id: last.topic,
            partitions: vec![partition; last.partition as usize + 1],
            ..Topic::with_configs(
                configs
                    .map(|(key, value)| (key.to_owned(), value.to_owned()))
                    .into(),
            )
        };
        records.push(MetadataRecord::TopicCreated {
            topic: topic.into(),
        });
    }
    let mut metadata = MetadataState::default();
    for record in &records {
        metadata
            .apply(record)
            .expect("the topics have distinct ids and names");
    }
    metadata
}

/// If the previous owner has deleted the root of `tier`, writes one with the chunks that `newer` still lists.
async fn repair(
    ctx: &BrokerContext,
    store: &ClusterStore,
    key: TopicIdPartition,
    tier: &Tier,
    newer: Option<Extent>,
) -> Result<(), RemoteError> {
    // Without a newer version, the store may be the wrong one.
    let Some(root) = tier.log.root.filter(|_| newer.is_some()) else {
        return Ok(());
    };
    let names = BTreeSet::from_iter(store.names(key).await?);
    let state = ctx.metadata.state();
    let Some(partition) = state
        .partition_by_id(key)
        .filter(|_| !names.contains(&root.object))
    else {
        return Ok(());
    };
    let log = &tier.log;
    let mut chunks = store
        .extents(key, newer, |extent| {
            extent.end > log.start && extent.base < log.end
        })
        .await?;
    chunks.retain(|extent| extent.object.kind == ObjectKind::Chunk);
    if chunks.last().is_some_and(|chunk| chunk.end != log.end) {
        return Ok(());
    }
    let leader_epoch = partition.leader_epoch;
    let sequence = tier.sequence + 1;
    let editor = LogEditor::of_chunks(
        store,
        key,
        ObjectWriter::Tier {
            leader_epoch,
            sequence,
        },
        log.clone(),
        chunks,
    );
    let repaired = Tier {
        sequence,
        extended_in: tier.extended_in,
        log: editor.finish().await?,
    };
    let committed = ctx.metadata.commit_tier(key, leader_epoch, repaired).await;
    if !committed.map_err(commit_rejection)? {
        return Err(PeerRejection::unavailable("the partition has changed").into());
    }
    ctx.runtime.mark("tier.repaired");
    Ok(())
}
