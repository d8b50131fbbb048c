//! Manifests: the immutable lists of a remote log's chunks, and how a new version is written.

use highwater_codec::encoded;
use highwater_runtime::ObjectError;
use highwater_types::{
    Extent, Knob, ObjectKind, ObjectName, ObjectWriter, RemoteLog, TopicIdPartition, plant,
};

use crate::{ClusterStore, NewChunk, ObjectId};

/// The chunks of the root become a page once there are this many.
const PAGE_CHUNKS: Knob<usize> = Knob::new("remote.page.chunks", 1_000);

encoded! {
    /// Consecutive extents, at least one. A root lists pages and then chunks; a page lists chunks.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Manifest {
        /// Ordered by offset.
        pub extents: Vec<Extent>,
    }
}

impl ClusterStore {
    /// Reads the root or the page `extent`.
    pub async fn manifest(
        &self,
        partition: TopicIdPartition,
        extent: Extent,
    ) -> Result<Manifest, ObjectError> {
        let id = ObjectId(partition, extent.object);
        let manifest: Manifest = self.read(&id.path()).await?;
        let extents = &manifest.extents;
        // Each page is smaller than the manifest that lists it, so there are no cycles.
        let is_valid = extents.first().is_some_and(|it| it.base == extent.base)
            && extents
                .last()
                .is_some_and(|it| it.end == extent.end && is_chunk(it))
            && extents.iter().all(|it| it.base < it.end)
            && extents.is_sorted_by(|one, next| one.end == next.base);
        if is_valid {
            Ok(manifest)
        } else {
            Err(self.corrupt(id))
        }
    }

    /// The extent of the manifest `object`, to which nothing may refer.
    pub async fn extent_of(
        &self,
        partition: TopicIdPartition,
        object: ObjectName,
    ) -> Result<Extent, ObjectError> {
        let id = ObjectId(partition, object);
        let Manifest { extents } = self.read(&id.path()).await?;
        if extents.is_empty() {
            Err(self.corrupt(id))
        } else {
            Ok(summary(object, &extents))
        }
    }

    /// The manifests and chunks under `root`, including itself, for which `is_wanted` holds. The
    /// chunks are in order. A manifest that is not wanted is not read.
    pub async fn extents(
        &self,
        partition: TopicIdPartition,
        root: Option<Extent>,
        mut is_wanted: impl FnMut(&Extent) -> bool,
    ) -> Result<Vec<Extent>, ObjectError> {
        let (mut found, mut stack) = (Vec::new(), Vec::from_iter(root));
        while let Some(extent) = stack.pop() {
            if is_wanted(&extent) {
                found.push(extent);
                if !is_chunk(&extent) {
                    stack.extend(self.manifest(partition, extent).await?.extents.iter().rev());
                }
            }
        }
        Ok(found)
    }
}

/// Writes the next version of a remote log. The previous version stays valid.
///
/// # Errors
/// After an [`ObjectError`], discard the editor. The objects that it wrote are deleted later.
pub struct LogEditor<'a> {
    store: &'a ClusterStore,
    partition: TopicIdPartition,
    writer: ObjectWriter,
    log: RemoteLog,
    extents: Vec<Extent>,
}

impl<'a> LogEditor<'a> {
    /// Reads the root of `log`, and drops the chunks before its start.
    pub async fn open(
        store: &'a ClusterStore,
        partition: TopicIdPartition,
        writer: ObjectWriter,
        log: RemoteLog,
    ) -> Result<Self, ObjectError> {
        let extents = match log.root {
            Some(root) => store.manifest(partition, root).await?.extents,
            None => Vec::new(),
        };
        let (start, mut editor) = (
            log.start,
            Self {
                store,
                partition,
                writer,
                log,
                extents,
            },
        );
        editor.drop_oldest(|chunk, _| chunk.end <= start).await?;
        Ok(editor)
    }

    /// Begins a version of `log` that has the consecutive `chunks`, which reach its end unless there are none.
    #[must_use]
    pub fn of_chunks(
        store: &'a ClusterStore,
        partition: TopicIdPartition,
        writer: ObjectWriter,
        mut log: RemoteLog,
        chunks: Vec<Extent>,
    ) -> Self {
        log.advance_start(chunks.first().map_or(log.end, |it| it.base));
        log.oldest = chunks.first().copied();
        Self {
            store,
            partition,
            writer,
            log,
            extents: chunks,
        }
    }

    /// The id for the next chunk.
    #[must_use]
    pub fn new_chunk_id(&self) -> ObjectId {
        ObjectId(
            self.partition,
            self.store.new_name(self.writer, ObjectKind::Chunk),
        )
    }

    /// Drops the oldest chunk while `is_due` holds for it and the size of the later chunks.
    pub async fn drop_oldest(
        &mut self,
        is_due: impl Fn(&Extent, u64) -> bool,
    ) -> Result<(), ObjectError> {
        let mut size = total(&self.extents, |it| it.size);
        if self
            .log
            .oldest
            .is_none_or(|it| !is_due(&it, size.saturating_sub(it.size)))
        {
            return Ok(());
        }
        while let Some(&first) = self.extents.first() {
            // A deleted page is not read, because its damage may be the reason for the deletion.
            let chunks = if is_chunk(&first) || first.end <= self.log.start {
                vec![first]
            } else {
                self.store.manifest(self.partition, first).await?.extents
            };
            let mut kept = &chunks[..];
            while let [chunk, rest @ ..] = kept
                && is_due(chunk, size.saturating_sub(chunk.size))
            {
                self.log.advance_start(chunk.end);
                plant!("tier-deletes-before-commit" => drop(self.store.delete(ObjectId(self.partition, chunk.object))));
                (kept, size) = (rest, size.saturating_sub(chunk.size));
            }
            self.log.oldest = kept.first().copied();
            if !kept.is_empty() {
                if kept.len() < chunks.len() {
                    self.extents[0] = self.write(kept.to_vec()).await?;
                }
                break;
            }
            self.extents.remove(0);
        }
        Ok(())
    }

    /// Uploads `chunk`, which continues the log.
    pub async fn append(
        &mut self,
        NewChunk {
            extent,
            parts,
            epochs,
        }: NewChunk,
    ) -> Result<(), ObjectError> {
        let (store, end) = (self.store, self.log.end);
        assert_eq!(extent.base, end, "the chunk does not continue the log");
        store
            .write_chunk(ObjectId(self.partition, extent.object), parts)
            .await?;
        let page_count = self.extents.partition_point(|it| !is_chunk(it));
        if self.extents.len() - page_count >= PAGE_CHUNKS.get() {
            let chunks = self.extents.split_off(page_count);
            let page = self.write(chunks).await?;
            self.extents.push(page);
        }
        self.extents.push(extent);
        self.log.end = extent.end;
        self.log.oldest.get_or_insert(extent);
        for (epoch, base) in epochs {
            self.log.observe_epoch(epoch, base);
        }
        Ok(())
    }

    /// Writes the root, and returns the new version.
    pub async fn finish(mut self) -> Result<RemoteLog, ObjectError> {
        let extents = std::mem::take(&mut self.extents);
        self.log.root = if extents.is_empty() {
            None
        } else {
            Some(self.write(extents).await?)
        };
        Ok(self.log)
    }

    async fn write(&self, extents: Vec<Extent>) -> Result<Extent, ObjectError> {
        let extent = summary(
            self.store.new_name(self.writer, ObjectKind::Manifest),
            &extents,
        );
        let path = ObjectId(self.partition, extent.object).path();
        self.store.write(&path, &Manifest { extents }).await?;
        Ok(extent)
    }
}

fn summary(object: ObjectName, extents: &[Extent]) -> Extent {
    Extent {
        object,
        base: extents[0].base,
        end: extents[extents.len() - 1].end,
        max_timestamp: extents.iter().map(|it| it.max_timestamp).fold(-1, i64::max),
        size: total(extents, |it| it.size),
        stored_len: total(extents, |it| it.stored_len),
        table_len: 0,
    }
}

pub(crate) fn is_chunk(extent: &Extent) -> bool {
    extent.object.kind == ObjectKind::Chunk
}

fn total(extents: &[Extent], of: fn(&Extent) -> u64) -> u64 {
    extents.iter().map(of).fold(0, u64::saturating_add)
}
