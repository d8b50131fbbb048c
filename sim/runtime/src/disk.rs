//! The simulated data directory, as seen by one incarnation of a process.

use std::sync::{Arc, MutexGuard};

use bytes::Bytes;
use highwater_runtime::{
    DirEntry, DirectFile, DiskBackend, DiskError, DiskErrorKind, DiskFuture, File, FileBackend,
    Lock, Volume,
};

use crate::direct::SimDirectFile;
use crate::faults::{DiskOp, Latency};
use crate::inode::Inode;
use crate::namespace::{Dir, Ino};
use crate::rng::{between, chance};
use crate::state::{State, error, failed};

/// An in-memory disk. Clones share it and belong to one incarnation of the process. After `kill` or
/// `power_loss` their calls fail without effect; `reboot` returns the handle of the next
/// incarnation.
#[derive(Clone)]
pub struct SimDisk {
    pub(crate) state: Arc<Lock<State>>,
    pub(crate) latency: Option<Latency>,
    pub(crate) incarnation: u64,
}

/// An open file of a [`SimDisk`].
#[derive(Clone)]
struct SimFile {
    open: Arc<OpenFile>,
}

/// The state shared by the clones of a file handle.
struct OpenFile {
    disk: SimDisk,
    path: String,
    ino: Ino,
    sealed: std::sync::atomic::AtomicBool,
}

impl SimDisk {
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Locks the state; fails if this incarnation is dead.
    pub(crate) fn enter(
        &self,
        op: &'static str,
        path: &str,
    ) -> Result<MutexGuard<'_, State>, DiskError> {
        let state = self.lock();
        state.check_operation(self.incarnation, op, path)?;
        Ok(state)
    }

    /// Locks the state; fails if this incarnation is dead or the disk is read-only.
    fn enter_to_write(
        &self,
        op: &'static str,
        path: &str,
    ) -> Result<MutexGuard<'_, State>, DiskError> {
        let state = self.enter(op, path)?;
        state.writable(op, path)?;
        Ok(state)
    }

    /// Waits for a sync of `path`.
    async fn wait_for_sync(&self, op: DiskOp, path: &str) {
        self.wait(op).await;
        if self.lock().holds_sync(path) {
            std::future::pending::<()>().await;
        }
    }

    /// Waits for the simulated device latency.
    async fn wait(&self, op: DiskOp) {
        if let Some(latency) = &self.latency {
            latency(op).await;
        }
    }

    fn handle(&self, state: &mut State, path: &str, ino: Ino) -> SimFile {
        state
            .files
            .get_mut(&ino)
            .expect("the name points to a file")
            .open += 1;
        let open = OpenFile {
            disk: self.clone(),
            path: path.to_owned(),
            ino,
            sealed: std::sync::atomic::AtomicBool::new(false),
        };
        SimFile {
            open: Arc::new(open),
        }
    }

    async fn publish_at(self, path: String, content: Bytes) -> Result<(), DiskError> {
        let temporary = format!("{path}.{}.tmp", self.lock().fresh_temporary());
        let file = self
            .create(&temporary)
            .map_err(|e| DiskError { op: "publish", ..e })?;
        let written = match file.append(&[&content]) {
            Ok(_) => file.sync().await,
            Err(refused) => Err(refused),
        };
        let renamed = written.and_then(|()| self.rename(&temporary, &path));
        if let Err(refused) = renamed {
            // After a crash this removal fails, and the temporary file stays.
            let _ = self.remove(&temporary);
            return Err(DiskError {
                op: "publish",
                path,
                kind: refused.kind,
            });
        }
        let dir = path.rsplit_once('/').map_or("", |(dir, _)| dir).to_owned();
        self.sync_dir(&dir).await
    }
}

impl DiskBackend for SimDisk {
    fn open(&self, path: &str) -> Result<File, DiskError> {
        let mut state = self.enter("open", path)?;
        let ino = state
            .names
            .find(path)
            .filter(|ino| state.files.contains_key(ino));
        let ino = ino.ok_or_else(|| error("open", path, DiskErrorKind::NotFound))?;
        Ok(File::new(self.handle(&mut state, path, ino)))
    }

    fn open_direct(&self, path: &str) -> Result<DirectFile, DiskError> {
        self.open(path).map(SimDirectFile).map(DirectFile::new)
    }

    fn create(&self, path: &str) -> Result<File, DiskError> {
        let mut state = self.enter_to_write("create", path)?;
        let (dir, name) = state
            .names
            .parent(path)
            .ok_or_else(|| error("create", path, DiskErrorKind::NotFound))?;
        if state.names.find(path).is_some() {
            return Err(error("create", path, DiskErrorKind::Exists));
        }
        let ino = state.fresh_ino();
        state.files.insert(ino, Inode::linked());
        state.names.link(dir, name, ino);
        state.report("create", path, 0, 0, true);
        Ok(File::new(self.handle(&mut state, path, ino)))
    }

    fn create_dir(&self, path: &str) -> Result<(), DiskError> {
        let mut state = self.enter_to_write("create_dir", path)?;
        if let Some(ino) = state.names.find(path) {
            return if state.names.dirs.contains_key(&ino) {
                Ok(())
            } else {
                Err(error("create_dir", path, DiskErrorKind::Exists))
            };
        }
        let (dir, name) = state
            .names
            .parent(path)
            .ok_or_else(|| error("create_dir", path, DiskErrorKind::NotFound))?;
        let ino = state.fresh_ino();
        state.names.dirs.insert(ino, Dir::default());
        state.names.link(dir, name, ino);
        state.report("create_dir", path, 0, 0, true);
        Ok(())
    }

    fn list(&self, path: &str) -> Result<Vec<DirEntry>, DiskError> {
        let state = self.enter("list", path)?;
        let dir = state
            .names
            .find(path)
            .and_then(|ino| state.names.dirs.get(&ino));
        let dir = dir.ok_or_else(|| error("list", path, DiskErrorKind::NotFound))?;
        let entry = |(name, ino): (&Arc<str>, &Ino)| {
            let file = state.files.get(ino);
            DirEntry {
                name: name.to_string(),
                is_dir: file.is_none(),
                len: file.map_or(0, Inode::len),
            }
        };
        Ok(dir.cache.iter().map(entry).collect())
    }

    fn read(&self, path: &str) -> Result<Bytes, DiskError> {
        let file = self.open(path).map_err(|e| DiskError { op: "read", ..e })?;
        let mut content = vec![0; file.len() as usize];
        file.read_at(0, &mut content)?;
        Ok(content.into())
    }

    fn remove(&self, path: &str) -> Result<(), DiskError> {
        let mut state = self.enter_to_write("remove", path)?;
        let ino = state
            .names
            .find(path)
            .filter(|ino| state.files.contains_key(ino));
        let ino = ino.ok_or_else(|| error("remove", path, DiskErrorKind::NotFound))?;
        let (dir, name) = state
            .names
            .parent(path)
            .expect("an existing entry has a parent");
        state.names.unlink(dir, name);
        state.files.get_mut(&ino).expect("found above").links -= 1;
        state.shrank();
        state.report("remove", path, 0, 0, true);
        Ok(())
    }

    fn remove_dir(&self, path: &str) -> Result<(), DiskError> {
        let mut state = self.enter_to_write("remove_dir", path)?;
        let ino = state
            .names
            .find(path)
            .filter(|ino| state.names.dirs.contains_key(ino));
        let ino = ino.ok_or_else(|| error("remove_dir", path, DiskErrorKind::NotFound))?;
        let parent = state.names.parent(path);
        let (dir, name) =
            parent.ok_or_else(|| failed("remove_dir", path, "cannot remove the root"))?;
        let mut todo = vec![ino];
        while let Some(dir) = todo.pop() {
            let names = state.names.dirs[&dir].cache.clone();
            for (name, child) in names {
                state.names.unlink(dir, &name);
                if state.names.dirs.contains_key(&child) {
                    todo.push(child);
                }
            }
        }
        state.names.unlink(dir, name);
        state.recount_links();
        state.report("remove_dir", path, 0, 0, true);
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let mut state = self.enter_to_write("rename", from)?;
        let not_found = |path: &str| error("rename", path, DiskErrorKind::NotFound);
        let ino = state.names.find(from).ok_or_else(|| not_found(from))?;
        let (from_dir, from_name) = state.names.parent(from).ok_or_else(|| not_found(from))?;
        let (to_dir, to_name) = state.names.parent(to).ok_or_else(|| not_found(to))?;
        if from == to {
            return Ok(());
        }
        if let Some(taken) = state.names.find(to)
            && (state.names.dirs.contains_key(&taken) || state.names.dirs.contains_key(&ino))
        {
            return Err(error("rename", to, DiskErrorKind::Exists));
        }
        if to
            .strip_prefix(from)
            .is_some_and(|rest| rest.starts_with('/'))
        {
            return Err(failed(
                "rename",
                from,
                "cannot move a directory into itself",
            ));
        }
        state.names.unlink(from_dir, from_name);
        if let Some(replaced) = state.names.link(to_dir, to_name, ino) {
            state
                .files
                .get_mut(&replaced)
                .expect("directories are not replaced")
                .links -= 1;
        }
        state.shrank();
        state.report("rename", to, 0, 0, true);
        Ok(())
    }

    fn sync_dir(&self, path: &str) -> DiskFuture {
        let (disk, path) = (self.clone(), path.to_owned());
        let called = self.enter("sync_dir", &path).and_then(|mut state| {
            let ticket = state
                .names
                .find(&path)
                .and_then(|ino| state.names.ticket(ino));
            let ticket = ticket.ok_or_else(|| error("sync_dir", &path, DiskErrorKind::NotFound))?;
            let rate = state.faults.sync_dir_fail_permille;
            let fails = state.sync_dir_fails_next > 0 || chance(&mut state.fault_rng, rate);
            state.sync_dir_fails_next = state.sync_dir_fails_next.saturating_sub(1);
            Ok((ticket, fails))
        });
        Box::pin(async move {
            let (ticket, fails) = called?;
            disk.wait_for_sync(DiskOp::SyncDir, &path).await;
            let mut state = disk.enter("sync_dir", &path)?;
            state.report("sync_dir", &path, 0, 0, !fails);
            if fails {
                state.counts.syncs_failed += 1;
                let state = &mut *state;
                state.names.sync_failed(&ticket, &mut state.fault_rng);
                return Err(failed("sync_dir", &path, "input/output error (simulated)"));
            }
            if !state.faults.phantom_sync_dir {
                state.names.synced(ticket);
                state.dir_synced();
            }
            Ok(())
        })
    }

    fn publish(&self, path: &str, content: Bytes) -> DiskFuture {
        Box::pin(self.clone().publish_at(path.to_owned(), content))
    }

    fn measure(&self) -> Result<Volume, DiskError> {
        let mut state = self.enter("measure", "")?;
        Ok(Volume {
            free_bytes: state.free(),
            total_bytes: state.faults.volume_bytes,
            ..Volume::UNLIMITED
        })
    }

    fn boot(&self) -> Option<u64> {
        Some(self.lock().boots)
    }

    fn location(&self) -> u64 {
        self.lock().location
    }
}

impl SimFile {
    fn enter(&self, op: &'static str) -> Result<MutexGuard<'_, State>, DiskError> {
        self.open.disk.enter(op, &self.open.path)
    }

    fn fail(&self, op: &'static str, why: &str) -> DiskError {
        failed(op, &self.open.path, why)
    }

    /// Returns the error for a read of an unreadable sector.
    fn unreadable(&self, state: &mut State, op: &'static str) -> DiskError {
        state.counts.reads_failed += 1;
        self.fail(op, "input/output error (simulated): unreadable sector")
    }

    /// Whether this read fails.
    fn read_fails(state: &mut State) -> bool {
        let rate = state.faults.read_fail_permille;
        let fails = state.read_fails_next > 0 || chance(&mut state.fault_rng, rate);
        state.read_fails_next = state.read_fails_next.saturating_sub(1);
        state.counts.reads_failed += u64::from(fails);
        fails
    }
}

/// Returns the inode of an open handle.
fn inode(state: &mut State, ino: Ino) -> &mut Inode {
    state
        .files
        .get_mut(&ino)
        .expect("an open file is never collected")
}

impl FileBackend for SimFile {
    fn len(&self) -> u64 {
        self.enter("len")
            .map_or(0, |mut state| inode(&mut state, self.open.ino).len())
    }

    fn append(&self, parts: &[&[u8]]) -> Result<u64, DiskError> {
        let path = &self.open.path;
        let mut guard = self.enter("append")?;
        let state = &mut *guard;
        state.writable("append", path)?;
        if self.open.sealed.load(std::sync::atomic::Ordering::Relaxed) {
            state
                .violations
                .push(format!("an append to {path:?}, which was sealed"));
        }
        let bytes: u64 = parts.iter().map(|part| part.len() as u64).sum();
        let at = inode(state, self.open.ino).len();
        if bytes > state.free() {
            state.counts.rejected_full += 1;
            state.report("append", path, at, bytes, false);
            return Err(error("append", path, DiskErrorKind::Full));
        }
        let rate = state.faults.append_fail_permille;
        if state.append_fails_next > 0 || chance(&mut state.fault_rng, rate) {
            state.append_fails_next = state.append_fails_next.saturating_sub(1);
            state.counts.appends_failed += 1;
            let whole: Vec<u8> = parts.concat();
            let written = between(&mut state.fault_rng, 0, bytes) as usize;
            inode(state, self.open.ino).append(&whole[..written]);
            state.grew(written as u64);
            state.report("append", path, at, bytes, false);
            return Err(self.fail("append", "input/output error (simulated)"));
        }
        for part in parts {
            inode(state, self.open.ino).append(part);
        }
        state.grew(bytes);
        let (rate, tear) = (state.faults.write_back_permille, state.faults.tear);
        if chance(&mut state.write_back_rng, rate) {
            let file = state.files.get_mut(&self.open.ino).expect("open");
            file.write_back_some(tear, &mut state.write_back_rng);
        }
        state.report("append", path, at, bytes, true);
        Ok(at)
    }

    fn read_at(&self, position: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        let mut state = self.enter("read")?;
        if Self::read_fails(&mut state) {
            return Err(self.fail("read", "input/output error (simulated)"));
        }
        let file = inode(&mut state, self.open.ino);
        let start = position.min(file.len());
        let end = file.len().min(start + into.len() as u64);
        let Some(bytes) = file.read(start, end) else {
            return Err(self.unreadable(&mut state, "read"));
        };
        into[..bytes.len()].copy_from_slice(&bytes);
        Ok(bytes.len())
    }

    fn view(&self, position: u64, len: usize) -> Result<Bytes, DiskError> {
        let mut state = self.enter("view")?;
        if Self::read_fails(&mut state) {
            return Err(self.fail("view", "input/output error (simulated)"));
        }
        let id = state.fresh_view();
        let file = inode(&mut state, self.open.ino);
        let end = position + len as u64;
        if end > file.len() {
            let why = format!(
                "a view of [{position}, {end}) in a file of {} bytes",
                file.len()
            );
            state
                .violations
                .push(format!("{:?}: {why}", self.open.path));
            return Err(self.fail("view", &why));
        }
        if len == 0 {
            return Ok(Bytes::new());
        }
        let Some(bytes) = file.read(position, end) else {
            return Err(self.unreadable(&mut state, "view"));
        };
        let file = inode(&mut state, self.open.ino);
        file.views.insert(id, (position, end));
        drop(state);
        Ok(Bytes::from_owner(View {
            bytes,
            id,
            open: self.open.clone(),
        }))
    }

    fn rewrite(&self, position: u64, bytes: &[u8]) -> Result<(), DiskError> {
        let path = &self.open.path;
        let mut guard = self.enter("rewrite")?;
        let state = &mut *guard;
        state.writable("rewrite", path)?;
        let rate = state.faults.append_fail_permille;
        if chance(&mut state.fault_rng, rate) {
            state.counts.appends_failed += 1;
            state.report("rewrite", path, position, bytes.len() as u64, false);
            return Err(self.fail("rewrite", "input/output error (simulated)"));
        }
        if !inode(state, self.open.ino).rewrite(position, bytes) {
            let violation = format!("a rewrite of {path:?} at {position} with different bytes");
            state.violations.push(violation);
        }
        state.report("rewrite", path, position, bytes.len() as u64, true);
        Ok(())
    }

    fn write_at(&self, position: u64, bytes: &[u8]) -> Result<(), DiskError> {
        let (path, len) = (&self.open.path, bytes.len() as u64);
        let state = &mut *self.enter("write")?;
        state.writable("write", path)?;
        let added = (position + len).saturating_sub(inode(state, self.open.ino).len());
        if added > state.free() {
            state.counts.rejected_full += 1;
            state.report("write", path, position, len, false);
            return Err(error("write", path, DiskErrorKind::Full));
        }
        let rate = state.faults.append_fail_permille;
        if state.append_fails_next > 0 || chance(&mut state.fault_rng, rate) {
            state.append_fails_next = state.append_fails_next.saturating_sub(1);
            state.counts.appends_failed += 1;
            let written = between(&mut state.fault_rng, 0, len) as usize;
            inode(state, self.open.ino).write_at(position, &bytes[..written]);
            state.shrank();
            state.report("write", path, position, len, false);
            return Err(self.fail("write", "input/output error (simulated)"));
        }
        inode(state, self.open.ino).write_at(position, bytes);
        state.grew(added);
        state.report("write", path, position, len, true);
        Ok(())
    }

    fn prefetch(&self, position: u64, len: usize) -> Option<DiskFuture> {
        let open = self.open.clone();
        // A dead process need not wait: its next read fails.
        let mut guard = self.enter("prefetch").ok()?;
        let state = &mut *guard;
        let end = inode(state, open.ino).len().min(position + len as u64);
        let len = end.saturating_sub(position) as usize;
        let rate = state.faults.cold_permille;
        if len == 0 || !chance(&mut state.cold_rng, rate) {
            return None;
        }
        state.counts.fetches += 1;
        let is_unreadable = inode(state, open.ino)
            .unreadable
            .within(position, end)
            .next()
            .is_some();
        let fails = Self::read_fails(state) || is_unreadable;
        Some(Box::pin(async move {
            let bytes = len as u64;
            open.disk.wait(DiskOp::Fetch { bytes }).await;
            let state = open.disk.enter("prefetch", &open.path)?;
            state.report("prefetch", &open.path, position, bytes, !fails);
            if fails {
                let why = "input/output error (simulated)";
                return Err(failed("prefetch", &open.path, why));
            }
            Ok(())
        }))
    }

    fn truncate(&self, len: u64) -> Result<(), DiskError> {
        let path = &self.open.path;
        let mut state = self.enter("truncate")?;
        state.writable("truncate", path)?;
        let file = inode(&mut state, self.open.ino);
        if len > file.len() {
            return Err(self.fail("truncate", "the length is past the end of the file"));
        }
        let cut = len..file.len();
        let seen = file
            .views
            .values()
            .find(|(_, end)| *end > cut.start && !cut.is_empty())
            .copied();
        file.truncate(len);
        if let Some((start, end)) = seen {
            let violation =
                format!("{path:?} truncated to {len} bytes under a view of [{start}, {end})");
            state.violations.push(violation);
        }
        state.shrank();
        state.report("truncate", path, len, 0, true);
        Ok(())
    }

    fn sync(&self) -> DiskFuture {
        let open = self.open.clone();
        let called = self.enter("sync").map(|mut guard| {
            let state = &mut *guard;
            state.counts.syncs += 1;
            let rate = state.faults.sync_fail_permille;
            let fails = state.sync_fails_next > 0 || chance(&mut state.fault_rng, rate);
            state.sync_fails_next = state.sync_fails_next.saturating_sub(1);
            let is_full = state.sync_fulls_next > 0;
            state.sync_fulls_next = state.sync_fulls_next.saturating_sub(1);
            (inode(state, open.ino).ticket(), fails, is_full)
        });
        Box::pin(async move {
            let (ticket, fails, is_full) = called?;
            let fails = fails || is_full;
            let op = DiskOp::Sync {
                bytes: ticket.bytes(),
            };
            open.disk.wait_for_sync(op, &open.path).await;
            let mut guard = open.disk.enter("sync", &open.path)?;
            let state = &mut *guard;
            state.report("sync", &open.path, 0, ticket.bytes(), !fails);
            let file = state
                .files
                .get_mut(&open.ino)
                .expect("an open file is never collected");
            if fails {
                state.counts.syncs_failed += 1;
                file.sync_failed(&ticket, state.faults.cache_reverts, &mut state.fault_rng);
                if state.faults.silent_sync_failure {
                    return Ok(());
                }
                if is_full {
                    return Err(error("sync", &open.path, DiskErrorKind::Full));
                }
                return Err(failed("sync", &open.path, "input/output error (simulated)"));
            }
            if !state.faults.phantom_sync {
                file.synced(&ticket);
            }
            Ok(())
        })
    }

    fn seal(&self) -> Result<(), DiskError> {
        drop(self.enter("seal")?);
        self.open
            .sealed
            .store(true, std::sync::atomic::Ordering::Relaxed);
        Ok(())
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        let mut state = self.disk.lock();
        if state
            .check_operation(self.disk.incarnation, "close", &self.path)
            .is_err()
        {
            return;
        }
        let file = inode(&mut state, self.ino);
        file.open -= 1;
        if file.open == 0 && file.links == 0 {
            state.shrank();
        }
    }
}

/// A live view of a file range. It holds a copy; the range must not change while the view exists.
struct View {
    bytes: Vec<u8>,
    id: u64,
    open: Arc<OpenFile>,
}

impl AsRef<[u8]> for View {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for View {
    fn drop(&mut self) {
        let mut state = self.open.disk.lock();
        if state
            .check_operation(self.open.disk.incarnation, "close", "")
            .is_ok()
        {
            inode(&mut state, self.open.ino).views.remove(&self.id);
        }
    }
}

impl std::fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimDisk")
            .field("incarnation", &self.incarnation)
            .finish_non_exhaustive()
    }
}

impl std::fmt::Debug for SimFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimFile")
            .field("path", &self.open.path)
            .finish_non_exhaustive()
    }
}
