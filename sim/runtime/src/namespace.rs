//! Simulated directories: their cached and durable entries, and which of them survive a power loss.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::rng::{SimRng, between, chance};

/// The inode number of a file or directory.
pub(crate) type Ino = u64;

/// The entries of a directory. Names are reference-counted because every directory sync clones the
/// map.
type Names = BTreeMap<Arc<str>, Ino>;

/// The data directory.
pub(crate) const ROOT: Ino = 0;

/// One directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Dir {
    /// The entries in the page cache.
    pub cache: Names,
    /// The entries that survive a power loss.
    durable: Names,
    version: u64,
    durable_version: u64,
}

/// The entries that a directory sync must make durable, captured when it is called.
#[derive(Clone, Debug)]
pub(crate) struct DirTicket {
    dir: Ino,
    names: Names,
    version: u64,
}

/// All directories of a disk.
#[derive(Clone, Debug)]
pub(crate) struct Namespace {
    pub dirs: BTreeMap<Ino, Dir>,
}

impl Namespace {
    /// Creates a namespace with an empty data directory.
    pub fn new() -> Self {
        Self {
            dirs: BTreeMap::from([(ROOT, Dir::default())]),
        }
    }

    /// Resolves `path` to an inode number, using the cached entries.
    pub fn find(&self, path: &str) -> Option<Ino> {
        if path.is_empty() {
            return Some(ROOT);
        }
        path.split('/').try_fold(ROOT, |dir, name| {
            self.dirs.get(&dir)?.cache.get(name).copied()
        })
    }

    /// The durable entries of the directory at `path`, if it is durably linked itself.
    pub fn durable_entries(&self, path: &str) -> Option<&Names> {
        let root = &self.dirs.get(&ROOT)?.durable;
        path.split('/').try_fold(root, |names, name| {
            Some(&self.dirs.get(names.get(name)?)?.durable)
        })
    }

    /// Returns the parent directory and the last component of `path`.
    pub fn parent<'a>(&self, path: &'a str) -> Option<(Ino, &'a str)> {
        let (dir, name) = path.rsplit_once('/').unwrap_or(("", path));
        let dir = self.find(dir)?;
        (self.dirs.contains_key(&dir) && !name.is_empty()).then_some((dir, name))
    }

    /// Points `name` in `dir` to `ino`; returns what it pointed to before.
    pub fn link(&mut self, dir: Ino, name: &str, ino: Ino) -> Option<Ino> {
        let dir = self.dirs.get_mut(&dir).expect("the directory exists");
        dir.version += 1;
        dir.cache.insert(name.into(), ino)
    }

    /// Removes `name` from `dir`; returns what it pointed to.
    pub fn unlink(&mut self, dir: Ino, name: &str) -> Option<Ino> {
        let dir = self.dirs.get_mut(&dir).expect("the directory exists");
        dir.version += 1;
        dir.cache.remove(name)
    }

    /// Captures what a sync of `dir` called now must make durable.
    pub fn ticket(&self, dir: Ino) -> Option<DirTicket> {
        let found = self.dirs.get(&dir)?;
        Some(DirTicket {
            dir,
            names: found.cache.clone(),
            version: found.version,
        })
    }

    /// Completes a successful directory sync. If a file was renamed out of the directory, its new
    /// entry becomes durable together with the removal of the old one, as in a journaling file
    /// system.
    pub fn synced(&mut self, ticket: DirTicket) {
        let Some(dir) = self.dirs.get_mut(&ticket.dir) else {
            return;
        };
        if dir.durable_version >= ticket.version {
            return;
        }
        dir.durable_version = ticket.version;
        let before = std::mem::replace(&mut dir.durable, ticket.names);
        let gone = before
            .iter()
            .filter(|(name, ino)| dir.durable.get(*name) != Some(ino));
        let gone: BTreeSet<Ino> = gone.map(|(_, ino)| *ino).collect();
        // Usually no name was removed, or only names of deleted files.
        if gone.iter().any(|ino| self.is_cached(*ino)) {
            self.relink_moved(&gone);
        }
    }

    /// Whether a name in the page cache points to `ino`.
    fn is_cached(&self, ino: Ino) -> bool {
        let mut names = self.dirs.values().flat_map(|dir| dir.cache.values());
        names.any(|other| *other == ino)
    }

    /// Completes a failed directory sync: each changed entry becomes durable at random.
    pub fn sync_failed(&mut self, ticket: &DirTicket, rng: &mut SimRng) {
        let before = self.durably_linked();
        let Some(dir) = self.dirs.get_mut(&ticket.dir) else {
            return;
        };
        if dir.durable_version < ticket.version {
            mix(&mut dir.durable, &ticket.names, 500, rng);
        }
        self.relink_moved(&before);
    }

    /// Simulates a power loss: each changed entry survives at random. Returns whether any change
    /// was lost, and the extra entries of files that now have more than one. The caller gives each
    /// of those a copy of the file.
    pub fn lose_power(&mut self, keep: u32, rng: &mut SimRng) -> (bool, Vec<(Ino, Arc<str>)>) {
        let before = self.durably_linked();
        let mut lost = false;
        for dir in self.dirs.values_mut() {
            mix(&mut dir.durable, &dir.cache, keep, rng);
            lost |= dir.durable != dir.cache;
        }
        self.relink_moved(&before);
        let doubled = self.extra_links(rng);
        for dir in self.dirs.values_mut() {
            dir.cache.clone_from(&dir.durable);
            dir.durable_version = dir.version;
        }
        (lost, doubled)
    }

    /// Returns all entries of each file except the first. A directory with several entries keeps a
    /// random one.
    fn extra_links(&mut self, rng: &mut SimRng) -> Vec<(Ino, Arc<str>)> {
        let mut places: BTreeMap<Ino, Vec<(Ino, Arc<str>)>> = BTreeMap::new();
        for (dir, names) in &self.dirs {
            for (name, ino) in &names.durable {
                places.entry(*ino).or_default().push((*dir, name.clone()));
            }
        }
        let mut doubled = Vec::new();
        for (ino, mut names) in places {
            if names.len() < 2 {
                continue;
            }
            if self.dirs.contains_key(&ino) {
                let kept = between(rng, 0, names.len() as u64 - 1) as usize;
                names.swap_remove(kept);
                for (dir, name) in names {
                    self.dirs
                        .get_mut(&dir)
                        .expect("listed above")
                        .durable
                        .remove(&name);
                }
            } else {
                doubled.extend(names.drain(1..));
            }
        }
        doubled
    }

    /// Points a surviving entry to another inode, both in the page cache and on disk.
    pub fn redirect(&mut self, dir: Ino, name: &str, ino: Ino) {
        let dir = self.dirs.get_mut(&dir).expect("the directory exists");
        dir.cache.insert(name.into(), ino);
        dir.durable.insert(name.into(), ino);
    }

    fn durably_linked(&self) -> BTreeSet<Ino> {
        self.dirs
            .values()
            .flat_map(|dir| dir.durable.values().copied())
            .collect()
    }

    /// Makes the cached entry of a file durable if the file has just lost its last durable entry,
    /// so that a rename never loses a file.
    fn relink_moved(&mut self, before: &BTreeSet<Ino>) {
        let after = self.durably_linked();
        let cut: BTreeSet<Ino> = before.difference(&after).copied().collect();
        if cut.is_empty() {
            return;
        }
        for dir in self.dirs.values_mut() {
            for (name, ino) in &dir.cache {
                if cut.contains(ino) {
                    dir.durable.insert(name.clone(), *ino);
                }
            }
        }
    }

    /// Returns every inode that is reachable from the root through cached or durable entries.
    pub fn reachable(&self) -> BTreeSet<Ino> {
        let (mut seen, mut todo) = (BTreeSet::from([ROOT]), vec![ROOT]);
        while let Some(ino) = todo.pop() {
            let Some(dir) = self.dirs.get(&ino) else {
                continue;
            };
            for next in dir.cache.values().chain(dir.durable.values()) {
                if seen.insert(*next) {
                    todo.push(*next);
                }
            }
        }
        seen
    }
}

/// Applies each difference between `old` and `new` to `old`, with a probability of `keep` per
/// mille.
fn mix(old: &mut Names, new: &Names, keep: u32, rng: &mut SimRng) {
    let names: BTreeSet<Arc<str>> = old.keys().chain(new.keys()).cloned().collect();
    for name in names {
        if old.get(&name) == new.get(&name) || !chance(rng, keep) {
            continue;
        }
        match new.get(&name) {
            Some(ino) => old.insert(name, *ino),
            None => old.remove(&name),
        };
    }
}
