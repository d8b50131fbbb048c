//! The simulated index store: an ordered map in files of a [`SimDisk`]. A crash keeps a prefix of
//! the unsynced writes.
//!
//! Writes are buffered in memory until a sync or a randomly chosen later write flushes them. So a
//! kill also loses some, as with RocksDB without its WAL.
//!
//! Each open starts a new file. Reusing the old one would overwrite bytes that a crash discarded,
//! and a second crash could resurrect them. A file is a magic number followed by frames; integers
//! are big-endian. The first frame is a snapshot of the map at open, and each later frame is a
//! batch:
//!
//! ```text
//! "HWSIMKV2" | ( len u32 | hash u64 of body | body )+      body = operations
//! operation  = kind u8 (0 put, 1 delete, 2 delete range) | a_len u32 | a | b_len u32 | b
//! ```
//!
//! `open` loads the newest file whose first frame is intact. Older files are removed once the new
//! file is synced.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, MutexGuard};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{DiskBackend, DiskErrorKind, File, KvBackend, KvError, KvOp, Lock};

use crate::disk::SimDisk;
use crate::rng::chance;

const MAGIC: &[u8; 8] = b"HWSIMKV2";
const FRAME_BYTES: usize = 12;

/// An in-memory index store backed by a log file. Clones share it.
#[derive(Clone)]
pub struct SimKv {
    disk: SimDisk,
    file: File,
    dir: String,
    store: Arc<Lock<Store>>,
}

struct Store {
    map: BTreeMap<Bytes, Bytes>,
    /// Frames that the file does not hold yet.
    pending: BytesMut,
    /// Files from earlier opens, removed when the current file is synced.
    older: Vec<String>,
    /// The first failure. All later writes are rejected with it.
    broken: Option<KvError>,
}

impl SimKv {
    /// Opens the store in the given directory, creating it if necessary.
    ///
    /// # Errors
    /// [`KvError::Corrupt`] if the store must be destroyed; [`KvError::Disk`] on an I/O error.
    pub fn open(disk: &SimDisk, dir: &str) -> Result<Self, KvError> {
        if disk.lock().corrupt_kv.contains(dir) {
            return Err(corrupt(dir, "injected corruption"));
        }
        disk.create_dir(dir).map_err(KvError::Disk)?;
        let numbers = numbers(disk, dir)?;
        let mut map = BTreeMap::new();
        for number in numbers.iter().rev() {
            let content = read(disk, &path(dir, *number))?;
            let torn = |(got, magic): (&u8, &u8)| *got == 0 && *magic != 0;
            if content.len() < MAGIC.len() || content.iter().zip(MAGIC).any(torn) {
                // The file was never synced, so none of its writes had to survive.
                continue;
            }
            if &content[..MAGIC.len()] != MAGIC {
                return Err(corrupt(dir, "bad magic number"));
            }
            if let Some(found) = replay(&content[MAGIC.len()..]) {
                map = found;
                break;
            }
        }
        let next = numbers.last().map_or(1, |last| last + 1);
        let file = disk.create(&path(dir, next)).map_err(KvError::Disk)?;
        let mut pending = BytesMut::from(&MAGIC[..]);
        let all: Vec<KvOp> = map
            .iter()
            .map(|(key, value): (&Bytes, &Bytes)| KvOp::Put {
                key: key.clone(),
                value: value.clone(),
            })
            .collect();
        put_frame(&mut pending, &all);
        let store = Store {
            map,
            pending,
            older: numbers.iter().map(|number| path(dir, *number)).collect(),
            broken: None,
        };
        Ok(Self {
            disk: disk.clone(),
            file,
            dir: dir.to_owned(),
            store: Arc::new(Lock::new(store)),
        })
    }

    /// Removes the store in the given directory, if there is one.
    ///
    /// # Errors
    /// [`KvError::Disk`] on an I/O error.
    pub fn destroy(disk: &SimDisk, dir: &str) -> Result<(), KvError> {
        match disk.remove_dir(dir) {
            Ok(()) => {}
            Err(missing) if missing.kind == DiskErrorKind::NotFound => {}
            Err(refused) => return Err(KvError::Disk(refused)),
        }
        disk.lock().corrupt_kv.remove(dir);
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Store> {
        self.store.lock()
    }

    /// Fails if this incarnation is dead.
    fn alive(&self) -> Result<(), KvError> {
        self.disk.enter("kv", "").map(drop).map_err(KvError::Disk)
    }
}

impl Store {
    /// Appends the pending frames to the file. After a failure the store rejects all writes.
    fn flush(&mut self, file: &File) -> Result<(), KvError> {
        if let Some(error) = &self.broken {
            return Err(error.clone());
        }
        if self.pending.is_empty() {
            return Ok(());
        }
        let moved = file.append(&[&self.pending]).map_err(KvError::Disk);
        self.pending.clear();
        moved
            .map(drop)
            .inspect_err(|error| self.broken = Some(error.clone()))
    }
}

impl KvBackend for SimKv {
    fn write(&self, batch: &[KvOp]) -> Result<(), KvError> {
        let flush = {
            let mut state = self.disk.enter("kv write", "").map_err(KvError::Disk)?;
            chance(&mut state.kv_rng, 250)
        };
        let mut store = self.lock();
        if let Some(error) = &store.broken {
            return Err(error.clone());
        }
        put_frame(&mut store.pending, batch);
        for op in batch {
            apply(&mut store.map, op);
        }
        if flush {
            store.flush(&self.file)
        } else {
            Ok(())
        }
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        self.alive()?;
        Ok(self.lock().map.get(key).cloned())
    }

    fn floor(&self, low: &[u8], key: &[u8]) -> Result<Option<(Bytes, Bytes)>, KvError> {
        self.alive()?;
        if low > key {
            return Ok(None);
        }
        let store = self.lock();
        let range = (Bound::Included(low), Bound::Included(key));
        Ok(store
            .map
            .range::<[u8], _>(range)
            .next_back()
            .map(|(k, v)| (k.clone(), v.clone())))
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(Bytes, Bytes)>, KvError> {
        self.alive()?;
        if from >= to {
            return Ok(Vec::new());
        }
        let store = self.lock();
        let range = (Bound::Included(from), Bound::Excluded(to));
        let entries = store.map.range::<[u8], _>(range).take(limit);
        Ok(entries.map(|(k, v)| (k.clone(), v.clone())).collect())
    }

    fn sync(&self) -> LocalBoxFuture<'static, Result<(), KvError>> {
        let kv = self.clone();
        let flushed = self.lock().flush(&self.file);
        let synced = self.file.sync();
        let dir = self.dir.clone();
        Box::pin(async move {
            let parent = dir.rsplit_once('/').map_or("", |(parent, _)| parent);
            let durable = async {
                flushed?;
                synced.await.map_err(KvError::Disk)?;
                kv.disk.sync_dir(&dir).await.map_err(KvError::Disk)?;
                kv.disk.sync_dir(parent).await.map_err(KvError::Disk)
            };
            let done = durable.await;
            if done.is_ok() {
                for old in std::mem::take(&mut kv.lock().older) {
                    // A leftover file is harmless: `open` prefers the newer one.
                    let _ = kv.disk.remove(&old);
                }
            }
            done.inspect_err(|error| kv.lock().broken = Some(error.clone()))
        })
    }
}

fn corrupt(dir: &str, why: &str) -> KvError {
    KvError::Corrupt {
        dir: dir.to_owned(),
        why: why.to_owned(),
    }
}

fn apply(map: &mut BTreeMap<Bytes, Bytes>, op: &KvOp) {
    match op {
        KvOp::Put { key, value } => {
            map.insert(key.clone(), value.clone());
        }
        KvOp::Delete { key } => {
            map.remove(key);
        }
        KvOp::DeleteRange { from, to } => {
            map.retain(|key, _| key < from || key >= to);
        }
    }
}

fn encode(batch: &[KvOp]) -> BytesMut {
    let mut body = BytesMut::new();
    let empty = Bytes::new();
    for op in batch {
        let (kind, a, b) = match op {
            KvOp::Put { key, value } => (0, key, value),
            KvOp::Delete { key } => (1, key, &empty),
            KvOp::DeleteRange { from, to } => (2, from, to),
        };
        body.put_u8(kind);
        for part in [a, b] {
            body.put_u32(part.len() as u32);
            body.put_slice(part);
        }
    }
    body
}

fn decode(mut body: Bytes) -> Option<Vec<KvOp>> {
    let mut ops = Vec::new();
    while !body.is_empty() {
        let kind = body.get_u8();
        let mut part = || {
            let len = body.try_get_u32().ok()? as usize;
            (len <= body.len()).then(|| body.split_to(len))
        };
        let (a, b) = (part()?, part()?);
        ops.push(match kind {
            0 => KvOp::Put { key: a, value: b },
            1 => KvOp::Delete { key: a },
            2 => KvOp::DeleteRange { from: a, to: b },
            _ => return None,
        });
    }
    Some(ops)
}

/// Returns the sorted numbers of the store's files.
fn numbers(disk: &SimDisk, dir: &str) -> Result<Vec<u64>, KvError> {
    let entries = disk.list(dir).map_err(KvError::Disk)?;
    let number = |name: &str| {
        name.strip_prefix("kv.")?
            .strip_suffix(".log")?
            .parse::<u64>()
            .ok()
    };
    let mut numbers: Vec<u64> = entries.iter().filter_map(|e| number(&e.name)).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

fn path(dir: &str, number: u64) -> String {
    format!("{dir}/kv.{number}.log")
}

fn read(disk: &SimDisk, path: &str) -> Result<Vec<u8>, KvError> {
    let file = disk.open(path).map_err(KvError::Disk)?;
    let mut content = vec![0; file.len() as usize];
    file.read_at(0, &mut content).map_err(KvError::Disk)?;
    Ok(content)
}

fn put_frame(out: &mut BytesMut, batch: &[KvOp]) {
    let body = encode(batch);
    out.put_u32(body.len() as u32);
    out.put_u64(hash(&body));
    out.put_slice(&body);
}

/// Replays the frames up to the first torn one. Returns `None` if the first frame is torn.
fn replay(frames: &[u8]) -> Option<BTreeMap<Bytes, Bytes>> {
    let mut map = None;
    let mut at = 0;
    while frames.len() - at >= FRAME_BYTES {
        let mut head = &frames[at..at + FRAME_BYTES];
        let (len, expected) = (head.get_u32() as usize, head.get_u64());
        let start = at + FRAME_BYTES;
        if len > frames.len() - start || hash(&frames[start..start + len]) != expected {
            break;
        }
        let Some(ops) = decode(Bytes::copy_from_slice(&frames[start..start + len])) else {
            break;
        };
        let map = map.get_or_insert_with(BTreeMap::new);
        for op in &ops {
            apply(map, op);
        }
        at = start + len;
    }
    map
}

/// FNV-1a, which is enough to detect torn writes.
fn hash(body: &[u8]) -> u64 {
    body.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

impl std::fmt::Debug for SimKv {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimKv")
            .field("file", &self.file)
            .finish_non_exhaustive()
    }
}
