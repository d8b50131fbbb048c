//! Makes an import, an export or a restore atomic, also across a kill or a power loss.
//!
//! The result is written in a subdirectory of `OUT`, because `OUT` may be a mount point, which
//! cannot be renamed. Its entries are then moved up, [`Layout::commit_file`] last. The result is
//! unusable without that file, so that rename is the commit.

use highwater_real_runtime::disk::make_private;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::path::{Component, Path, PathBuf};

use crate::ToolError;

/// In the staging directory: the names that may have been moved up, one per line.
const MOVED: &str = "moved";

/// The names that a command uses.
pub(super) struct Layout {
    /// The command, for messages.
    pub(super) command: &'static str,
    /// What the command reads, for messages.
    pub(super) source: &'static str,
    /// The option that names the target.
    pub(super) option: &'static str,
    /// The subdirectory of the target in which the result is written.
    pub(super) staging: &'static str,
    /// The file that is moved last.
    pub(super) commit_file: &'static str,
}

/// The locked target of a command. Dropping it removes a result that was not committed.
pub(super) struct Staging {
    layout: &'static Layout,
    out: PathBuf,
    path: PathBuf,
    /// Excludes brokers and other commands, which lock the same directory.
    lock: File,
    is_out_new: bool,
}

impl Staging {
    /// Creates and locks `out`, and removes what an interrupted run left in it.
    ///
    /// # Errors
    /// `out` is in use, has other files, or is inside one of `sources`. Nothing was changed.
    pub(super) fn create(
        layout: &'static Layout,
        out: &Path,
        sources: &[PathBuf],
    ) -> Result<Self, ToolError> {
        let (command, option) = (layout.command, layout.option);
        let shown = out.display();
        let failed = |error| ToolError::failed(format!("cannot write {shown}: {error}."));
        let out = resolve(out).map_err(failed)?;
        for source in sources {
            if out.starts_with(resolve(source).map_err(failed)?) {
                return Err(ToolError::usage(format!(
                    "{shown} is inside {} {}, which an {command} must not change. \
                     Specify another {option}.",
                    layout.source,
                    source.display()
                )));
            }
        }
        let is_out_new = !out.exists();
        create_durably(&out).map_err(failed)?;
        let lock = File::open(&out).map_err(failed)?;
        // Other errors come from file systems that cannot lock a directory.
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            return Err(ToolError::failed(format!(
                "a broker or another {command} is using {shown}. Specify another {option}."
            )));
        }
        let path = out.join(layout.staging);
        let mut allowed = moved_names(&path).map_err(failed)?;
        allowed.extend([layout.staging, "lost+found"].map(String::from));
        allowed.sort_unstable();
        let names = names_in(&out).map_err(failed)?;
        if let Some(found) = names.iter().find(|it| allowed.binary_search(it).is_err()) {
            return Err(ToolError::usage(format!(
                "{shown} is not empty: it contains {found:?}. Specify a new or empty directory as \
                 {option}."
            )));
        }
        make_private(&out);
        remove_uncommitted(&out, layout).map_err(failed)?;
        create_durably(&path).map_err(failed)?;
        Ok(Self {
            layout,
            out,
            path,
            lock,
            is_out_new,
        })
    }

    /// The empty directory in which to write the result.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Publishes the staged result, all of which must be durable and closed.
    pub(super) fn commit(self) -> Result<(), ToolError> {
        let failed =
            |error| ToolError::failed(format!("cannot write {}: {error}.", self.out.display()));
        self.move_entries().map_err(failed)?;
        self.move_up(self.layout.commit_file).map_err(failed)?;
        self.lock.sync_all().map_err(failed)?;
        fs::remove_dir_all(&self.path).map_err(failed)
    }

    fn move_entries(&self) -> io::Result<()> {
        let mut names = names_in(&self.path)?;
        names.retain(|name| name != self.layout.commit_file && name != "LOCK");
        let mut list = File::create(self.path.join(MOVED))?;
        list.write_all(names.join("\n").as_bytes())?;
        list.sync_all()?;
        let staging = File::open(&self.path)?;
        staging.sync_all()?;
        names.iter().try_for_each(|name| self.move_up(name))?;
        self.lock.sync_all()?;
        staging.sync_all()
    }

    fn move_up(&self, name: &str) -> io::Result<()> {
        fs::rename(self.path.join(name), self.out.join(name))
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // After an error here, the next run removes the rest.
        if !self.out.join(self.layout.commit_file).exists()
            && remove_uncommitted(&self.out, self.layout).is_ok()
            && self.is_out_new
        {
            let _ = fs::remove_dir(&self.out);
        }
    }
}

/// Removes the staging directory of `out`, and the entries that were moved out of it.
fn remove_uncommitted(out: &Path, layout: &Layout) -> io::Result<()> {
    let remove = |name: &str| {
        let path = out.join(name);
        match fs::symlink_metadata(&path) {
            Ok(found) if found.is_dir() => fs::remove_dir_all(&path),
            Ok(_) => fs::remove_file(&path),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    };
    let moved = moved_names(&out.join(layout.staging))?;
    for name in names_in(out)? {
        if moved.binary_search(&name).is_ok() {
            remove(&name)?;
        }
    }
    // The list must outlive the entries that it names.
    File::open(out)?.sync_all()?;
    remove(layout.staging)
}

/// The sorted names in the list of moved entries.
fn moved_names(staging: &Path) -> io::Result<Vec<String>> {
    match fs::read(staging.join(MOVED)) {
        Ok(list) => {
            let list = String::from_utf8_lossy(&list);
            let mut names: Vec<String> = list.lines().map(String::from).collect();
            names.sort_unstable();
            Ok(names)
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

fn names_in(dir: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    Ok(names)
}

/// Creates the directory at the absolute `path` and its parents, with durable entries.
fn create_durably(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|_| !path.exists()) else {
        return Ok(());
    };
    create_durably(parent)?;
    fs::create_dir(path)?;
    File::open(parent)?.sync_all()
}

/// The absolute form of `path` without symbolic links. Its last components need not exist.
fn resolve(path: &Path) -> io::Result<PathBuf> {
    let mut resolved = PathBuf::new();
    for component in std::path::absolute(path)?.components() {
        match component {
            Component::ParentDir => _ = resolved.pop(),
            component => resolved.push(component),
        }
        if resolved.exists() {
            resolved = resolved.canonicalize()?;
        }
    }
    Ok(resolved)
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAGING: &str = "test.tmp";
    const META: &str = "meta";
    const LAYOUT: Layout = Layout {
        command: "test",
        source: "source",
        option: "--out",
        staging: STAGING,
        commit_file: META,
    };

    #[test]
    fn a_rerun_removes_the_entries_that_were_moved_before_a_crash() {
        let out = tempfile::tempdir().expect("a temporary directory");
        let staging = Staging::create(&LAYOUT, out.path(), &[]).expect("it is empty");
        fs::create_dir(staging.path().join("t-0")).expect("it is writable");
        for name in [META, "checkpoint", "t-0/0.msg"] {
            fs::write(staging.path().join(name), "").expect("it is writable");
        }
        staging.move_entries().expect("it is writable");
        staging.lock.unlock().expect("it is locked");
        std::mem::forget(staging);
        assert!(out.path().join("t-0").exists() && !out.path().join(META).exists());

        fs::write(out.path().join("notes"), "").expect("it is writable");
        assert!(Staging::create(&LAYOUT, out.path(), &[]).is_err());
        fs::remove_file(out.path().join("notes")).expect("it was kept");
        let staging = Staging::create(&LAYOUT, out.path(), &[]).expect("it has only leftovers");
        assert_eq!(names_in(out.path()).expect("it exists"), [STAGING]);
        assert!(names_in(staging.path()).expect("it exists").is_empty());
    }
}
