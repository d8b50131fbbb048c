//! Reads the records of tiered topics that are only in the object store.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use highwater_log::compressed_batches;
use highwater_metadata::Topic;
use highwater_real_runtime::runtime::on_core;
use highwater_record::{CrcSeed, StoredBatch};
use highwater_remote::ClusterStore;
use highwater_runtime::ObjectError;
use highwater_types::{Extent, ObjectKind, Offset, Position, TopicIdPartition};

use super::log_files::{LogFiles, Visited, Visitor};
use super::source::Source;
use crate::{Observer, ToolError, ToolErrorKind, backup};

/// For how long requests are repeated: briefly at first, because the endpoint may be wrong.
const FIRST_RETRY_LIMIT: Duration = Duration::from_secs(3);
const RETRY_LIMIT: Duration = Duration::from_secs(60);

/// The tiers that have records below the local logs.
#[derive(Default)]
pub(super) struct Tiers {
    readable: BTreeMap<TopicIdPartition, Tier>,
    /// The names of the other partitions, by the reason why they cannot be read.
    pub(super) unreadable: BTreeMap<String, Vec<String>>,
}

/// The part of one tier that precedes the local log.
pub(super) struct Tier {
    store: ClusterStore,
    key: TopicIdPartition,
    offsets: Range<Offset>,
    chunks: Vec<Extent>,
}

impl Tiers {
    /// Reads the manifests of `topics`, whose local logs are `logs`.
    pub(super) fn open(source: &Source, topics: &[Arc<Topic>], logs: &[Vec<LogFiles>]) -> Self {
        let (mut tiers, mut store) = (Self::default(), None);
        for (topic, logs) in topics.iter().zip(logs) {
            for (index, log) in (0..).zip(logs) {
                let key = TopicIdPartition::new(topic.id, index);
                let tier = source.state().tier(key).map(|tier| &tier.log);
                let Some(tier) = tier.filter(|it| !it.is_empty() && it.start < log.start()) else {
                    continue;
                };
                let opened = store.get_or_insert_with(|| open_store(source)).clone();
                match opened
                    .and_then(|store| Tier::open(store, key, tier.root, tier.start..log.start()))
                {
                    Ok(tier) => drop(tiers.readable.insert(key, tier)),
                    Err(why) => tiers
                        .unreadable
                        .entry(why)
                        .or_default()
                        .push(log.name().to_owned()),
                }
            }
        }
        tiers
    }

    pub(super) fn get(&self, key: TopicIdPartition) -> Option<&Tier> {
        self.readable.get(&key)
    }

    /// The bytes to download.
    pub(super) fn stored_len(&self) -> u64 {
        self.readable.values().map(Tier::stored_len).sum()
    }
}

fn open_store(source: &Source) -> Result<ClusterStore, String> {
    let config = source.layers().remote_settings().store;
    let config =
        config.ok_or("remote.storage.url is unknown. Add --config with the broker's settings")?;
    let runtime = backup::runtime_without_disk().map_err(|error| error.message)?;
    let store = ClusterStore::open(&runtime, &config, source.state().cluster_id());
    let store = store.map_err(|error| error.to_string())?;
    run(&store, FIRST_RETRY_LIMIT, async || {
        store.token_names().await
    })
    .map_err(|error| error.message)?;
    Ok(store)
}

impl Tier {
    fn open(
        store: ClusterStore,
        key: TopicIdPartition,
        root: Option<Extent>,
        offsets: Range<Offset>,
    ) -> Result<Self, String> {
        let overlaps = |it: &Extent| it.end > offsets.start && it.base < offsets.end;
        let extents = run(&store, RETRY_LIMIT, async || {
            store.extents(key, root, overlaps).await
        });
        let mut chunks = extents.map_err(|error| error.message)?;
        chunks.retain(|it| it.object.kind == ObjectKind::Chunk && overlaps(it));
        Ok(Self {
            store,
            key,
            offsets,
            chunks,
        })
    }

    /// The log start offset.
    pub(super) fn start(&self) -> Offset {
        self.offsets.start
    }

    pub(super) fn stored_len(&self) -> u64 {
        self.chunks.iter().map(|chunk| chunk.stored_len).sum()
    }

    /// Like [`LogFiles::scan`]. Each chunk starts a segment.
    pub(super) fn scan(
        &self,
        observer: &dyn Observer,
        visit: &mut Visitor<'_>,
    ) -> Result<(), ToolError> {
        let (store, seed) = (
            &self.store,
            CrcSeed::new(self.key.topic, self.key.partition),
        );
        let mut next = self.offsets.start;
        for extent in &self.chunks {
            if observer.is_interrupted() {
                return Err(ToolError::failed("interrupted."));
            }
            let chunk = run(store, RETRY_LIMIT, async || {
                store.read_chunk(self.key, *extent).await
            });
            let chunk = chunk.map_err(|mut error| {
                if error.kind == ToolErrorKind::Corrupt {
                    error.message += &format!(
                        " It has the offsets [{}, {}) of partition {}. Put back a copy, or start the \
                         broker and use `highwater topic delete-records` up to their end.",
                        extent.base, extent.end, self.key.partition
                    );
                }
                error
            })?;
            let (corrupt, mut is_first) = (|| failure(&store.corrupt(chunk.id)), true);
            for (block, stored) in &chunk.blocks {
                let plain = block.unpack(stored).ok_or_else(corrupt)?;
                let compressed = compressed_batches(stored, plain.len());
                let mut rest = &plain[..];
                while !rest.is_empty() {
                    let batch = StoredBatch::parse(rest, Position(0), seed).ok().flatten();
                    let batch = batch.filter(|it| it.verify().is_ok()).ok_or_else(corrupt)?;
                    rest = &rest[batch.bytes.len()..];
                    let (base, end) = (batch.head.base_offset(), batch.head.end_offset());
                    // The local log has the batch with its start offset.
                    if base <= next && next < end {
                        if end <= self.offsets.end {
                            visit(Visited {
                                stored: &batch,
                                starts_segment: std::mem::take(&mut is_first),
                                compressed: &compressed,
                            })?;
                        }
                        next = end;
                    }
                }
            }
        }
        if next < self.offsets.end {
            let message = format!("the tier lacks the records [{next}, {}).", self.offsets.end);
            return Err(ToolError {
                kind: ToolErrorKind::Corrupt,
                message,
            });
        }
        Ok(())
    }
}

fn run<T>(
    store: &ClusterStore,
    limit: Duration,
    request: impl AsyncFn() -> Result<T, ObjectError>,
) -> Result<T, ToolError> {
    on_core(store.retry(limit, request))?.map_err(|error| failure(&error))
}

fn failure(error: &ObjectError) -> ToolError {
    let kind = if error.is_damage() {
        ToolErrorKind::Corrupt
    } else {
        ToolErrorKind::Failed
    };
    ToolError {
        kind,
        message: format!("{error}."),
    }
}
