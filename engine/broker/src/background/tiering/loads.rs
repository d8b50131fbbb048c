//! The bounded cache of what was read from the object store, and the loads that fill it.
//!
//! A load is a task of its own, so it finishes if its reader stops waiting. Readers share it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_remote::{ChunkTable, ClusterStore, Manifest, ObjectId};
use highwater_runtime::task::{LocalBoxFuture, Notify, Permit, Semaphore, oneshot};
use highwater_runtime::{Lock, LruCache, MemoryAccount, ObjectError, Runtime, interval};
use highwater_types::{Knob, MemoryKind, Principal};

use crate::background::remote::{Activity, RemoteError, RemoteStore, StoreRole};
use crate::base::context::BrokerContext;

/// A larger unpacked block is kept only until the next one, so that it does not evict the others.
pub(super) const LARGE_BLOCK_BYTES: usize = 2 << 20;
/// The memory of an entry, without its value.
const ENTRY_BYTES: usize = 384;
/// How many loads download, and how many unpack, at once. Principals take turns.
const DOWNLOADS_MAX: Knob<usize> = Knob::new("tier.downloads", 8);
const UNPACKS_MAX: usize = 2;
/// A principal with this many unfinished loads waits before it starts another.
const LOADS_PER_PRINCIPAL_MAX: Knob<usize> = Knob::new("tier.principal.loads", 32);

/// Completes when a read should be tried again. Dropping it does not cancel the load.
pub type Loading = LocalBoxFuture<'static, ()>;

/// Why a read from the tier has no result.
pub enum Miss {
    /// Wait, and read again.
    Loading(Loading),
    /// The store is unavailable, or an object is missing or corrupt; the log says which. The client
    /// must retry, and must not skip the records.
    Failed,
}

/// A part of an object. Sections are identified by their position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Table,
    Stored(u32),
    Plain(u32),
}

#[derive(Clone)]
pub(super) enum Value {
    Manifest(Arc<Manifest>),
    Table(Arc<ChunkTable>),
    Bytes(Bytes),
}

type Key = (ObjectId, Part);

/// Shared by all cores.
pub(super) struct Loads {
    runtime: Runtime,
    store: Arc<RemoteStore>,
    /// One for each kind of [`Part`]. An error is the time at which the load failed.
    caches: [LruCache<Key, Result<Value, Duration>>; 3],
    /// The capacity for downloaded sections.
    pub(super) stored_bytes_max: usize,
    large_block: LruCache<Key, Result<Value, Duration>>,
    pub(super) memory: MemoryAccount,
    downloads: Semaphore,
    /// For sections that are larger than their cache, where each evicts the previous one.
    oversized_downloads: Semaphore,
    unpacks: Semaphore,
    running: Lock<Running>,
    /// Notified when a principal that was at its limit of loads may start another.
    below_limit: Notify,
}

#[derive(Default)]
struct Running {
    /// Dropping a sender wakes its reader.
    waiters: BTreeMap<Key, Vec<oneshot::Sender<()>>>,
    counts: BTreeMap<Option<Principal>, usize>,
}

impl Loads {
    pub(super) fn new(ctx: &BrokerContext, store: &Arc<RemoteStore>) -> Arc<Self> {
        // For manifests and tables, for downloaded sections, and for unpacked blocks.
        let memory = ctx.limit_monitor.memory();
        let sizes =
            [2, 6, 3].map(|share| memory.budget().size_max(MemoryKind::TieredCache) / 11 * share);
        let cache = |bytes| LruCache::new(bytes).with_gauge(memory.gauge(MemoryKind::TieredCache));
        Arc::new(Self {
            runtime: ctx.runtime.clone(),
            store: Arc::clone(store),
            caches: sizes.map(cache),
            stored_bytes_max: sizes[1],
            large_block: cache(0),
            memory: memory.clone(),
            oversized_downloads: Semaphore::new(1),
            downloads: Semaphore::new(DOWNLOADS_MAX.get()),
            unpacks: Semaphore::new(UNPACKS_MAX),
            running: Lock::default(),
            below_limit: Notify::default(),
        })
    }

    /// Returns the cached value, or `None` if the caller must start a load.
    pub(super) fn get(&self, id: ObjectId, part: Part) -> Result<Option<Value>, Miss> {
        let mut running = self.running.lock();
        match self
            .large_block
            .get((id, part))
            .or_else(|| self.cache(part).get((id, part)))
        {
            Some(Ok(value)) => Ok(Some(value)),
            Some(Err(at)) if self.runtime.mono() < at + interval::OBJECT_STORE => Err(Miss::Failed),
            _ => running
                .waiters
                .get_mut(&(id, part))
                .map_or(Ok(None), |waiters| Err(wait(waiters))),
        }
    }

    /// Starts to load `parts`, at least one. `load` returns a value for each, or `None` for one that
    /// is corrupt.
    pub(super) fn start(
        self: &Arc<Self>,
        (id, parts): (ObjectId, Vec<Part>),
        reader: Option<&Principal>,
        load: impl AsyncFnOnce(&ClusterStore) -> Result<Vec<Option<Value>>, ObjectError> + 'static,
    ) -> Miss {
        let (this, reader, mut running) = (Arc::clone(self), reader.cloned(), self.running.lock());
        let count = running.counts.entry(reader.clone()).or_default();
        if *count >= LOADS_PER_PRINCIPAL_MAX.get() {
            return Miss::Loading(Box::pin(self.below_limit.notified()));
        }
        *count += 1;
        for part in &parts[1..] {
            running.waiters.entry((id, *part)).or_default();
        }
        let miss = wait(running.waiters.entry((id, parts[0])).or_default());
        drop(running);
        self.runtime.spawn("tier-load", async move {
            let permits = if matches!(parts[0], Part::Plain(_)) {
                &this.unpacks
            } else {
                &this.downloads
            };
            let _permit = match &reader {
                Some(reader) => permits.acquire_for(reader).await,
                None => permits.acquire().await,
            };
            let mut values = Vec::new();
            let loaded = async {
                let store = this.store.open(StoreRole::Tier)?;
                values = load(&store).await?;
                if values.iter().all(Option::is_some) {
                    Ok(())
                } else {
                    Err(RemoteError::from(store.corrupt(id)))
                }
            };
            if let Err(error) = loaded.await {
                this.runtime.mark("tier.read-failed");
                this.store.report_for(Activity::Read, id.0, error);
            }
            values.resize(parts.len(), None);
            this.finish(id, parts.into_iter().zip(values), reader);
        });
        miss
    }

    /// Waits until a section of `len` bytes may be downloaded. A download holds no memory permit, so that
    /// a slow store delays only its readers.
    pub(super) async fn admit_download(
        &self,
        reader: Option<&Principal>,
        len: usize,
    ) -> Option<Permit> {
        if len <= self.stored_bytes_max {
            return None;
        }
        let turn = self.oversized_downloads.acquire().await;
        drop(self.memory.admit_batch(&self.runtime, reader, len, 1).await);
        Some(turn)
    }

    pub(super) fn release_idle(&self) {
        self.caches.iter().for_each(LruCache::release_idle);
        self.large_block.release_idle();
    }

    fn finish(
        &self,
        id: ObjectId,
        values: impl Iterator<Item = (Part, Option<Value>)>,
        reader: Option<Principal>,
    ) {
        let (mut running, now) = (self.running.lock(), self.runtime.mono());
        for (part, value) in values {
            let len = match &value {
                Some(Value::Manifest(it)) => size_of_val(&it.extents[..]),
                Some(Value::Table(it)) => size_of_val(&it.blocks[..]) + size_of_val(&it.aborts[..]),
                Some(Value::Bytes(it)) => it.len(),
                None => 0,
            };
            if matches!(part, Part::Stored(_)) {
                self.store.counters.downloaded_bytes.add(len as u64);
            }
            let is_large = matches!(part, Part::Plain(_)) && len > LARGE_BLOCK_BYTES;
            let cache = if is_large {
                &self.large_block
            } else {
                self.cache(part)
            };
            cache.insert((id, part), value.ok_or(now), ENTRY_BYTES + len);
            running.waiters.remove(&(id, part));
        }
        let count = running.counts.remove(&reader).unwrap_or(0);
        if count >= LOADS_PER_PRINCIPAL_MAX.get() {
            self.below_limit.notify_all();
        }
        if count > 1 {
            running.counts.insert(reader, count - 1);
        }
    }

    fn cache(&self, part: Part) -> &LruCache<Key, Result<Value, Duration>> {
        &self.caches[match part {
            Part::Table => 0,
            Part::Stored(_) => 1,
            Part::Plain(_) => 2,
        }]
    }
}

fn wait(waiters: &mut Vec<oneshot::Sender<()>>) -> Miss {
    if waiters.len() == waiters.capacity() {
        waiters.retain(|waiter| !waiter.is_canceled());
    }
    let (sender, finished) = oneshot::channel();
    waiters.push(sender);
    Miss::Loading(Box::pin(async { _ = finished.await }))
}
