//! The directory of `highwater secure`, and how files are written to it.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, fchown, symlink};
use std::path::{self, Path, PathBuf};

use highwater_client::login::reason;

use crate::command::failure::Failure;

/// A file to write.
pub(super) struct NewFile {
    pub(super) name: String,
    /// What the file is for, as shown to the user.
    pub(super) purpose: &'static str,
    content: String,
    mode: u32,
}

impl NewFile {
    /// A file that everyone may read.
    pub(super) fn public(name: &str, purpose: &'static str, content: String) -> Self {
        Self {
            name: name.to_owned(),
            purpose,
            content,
            mode: 0o644,
        }
    }

    /// A file that only its owner can read, from its creation on.
    pub(super) fn secret(name: &str, purpose: &'static str, content: String) -> Self {
        Self {
            mode: 0o600,
            ..Self::public(name, purpose, content)
        }
    }

    /// Fails if `path` exists, even as a symbolic link.
    fn open(&self, path: &Path) -> io::Result<File> {
        let mut options = OpenOptions::new();
        options.write(true).create_new(true).mode(self.mode);
        options.open(path)
    }

    fn write(&self, mut file: &File) -> io::Result<()> {
        file.write_all(self.content.as_bytes())?;
        file.sync_all()
    }
}

/// A directory whose absolute path can be written into settings files. It may not exist yet.
pub(super) struct Directory(PathBuf);

impl Directory {
    pub(super) fn new(path: &Path) -> Result<Self, Failure> {
        let absolute = path::absolute(path).map_err(|error| failed("resolve", path, &error))?;
        if absolute
            .to_str()
            .is_none_or(|text| text.contains(char::is_control))
        {
            return Err(Failure::usage(format!(
                "cannot use {absolute:?} in settings files. Choose a path that is UTF-8 and has no \
                 control characters."
            )));
        }
        Ok(Self(absolute))
    }

    /// The absolute path of the file `name`.
    pub(super) fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.join(name).symlink_metadata().is_ok()
    }

    pub(super) fn read(&self, name: &str) -> Result<String, Failure> {
        let path = self.0.join(name);
        fs::read_to_string(&path).map_err(|error| failed("read", &path, &error))
    }

    /// Creates the directory and all of `files`. After an error, none of the files is left.
    pub(super) fn create(&self, files: &[NewFile]) -> Result<(), Failure> {
        if let Some(file) = files.iter().find(|file| self.has(&file.name)) {
            return Err(Failure::failed(format!(
                "{} already exists, so nothing was written. Choose another directory, or remove \
                 the earlier files if nothing uses them.",
                self.path(&file.name)
            )));
        }
        let made = DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.0);
        made.map_err(|error| failed("create", &self.0, &error))?;
        let mut created = Vec::new();
        let written = files.iter().try_for_each(|file| {
            let path = self.0.join(&file.name);
            let opened = file.open(&path).inspect(|_| created.push(path.clone()));
            let written = opened.and_then(|opened| file.write(&opened));
            written.map_err(|error| failed("write", &path, &error))
        });
        written.and_then(|()| self.sync()).inspect_err(|_| {
            for path in created {
                let _ = fs::remove_file(path);
            }
        })
    }

    /// Creates the subdirectory `name` with symbolic links to files of this directory. `links` are
    /// pairs of a link's name and its target.
    pub(super) fn create_links(&self, name: &str, links: &[(&str, &str)]) -> Result<(), Failure> {
        let dir = Self(self.0.join(name));
        dir.create(&[])?;
        for (link, target) in links {
            let path = dir.0.join(link);
            let linked = symlink(Path::new("..").join(target), &path);
            linked.map_err(|error| failed("create", &path, &error))?;
        }
        dir.sync().and_then(|()| self.sync())
    }

    /// The names of the directory's entries.
    pub(super) fn names(&self) -> Result<Vec<String>, Failure> {
        let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().display().to_string());
        let names = fs::read_dir(&self.0).and_then(|entries| entries.map(name).collect());
        names.map_err(|error| failed("read", &self.0, &error))
    }

    /// Replaces an existing file atomically. It keeps its owner and permissions, so that a broker
    /// that runs as another user can still read it.
    pub(super) fn replace(&self, file: &NewFile) -> Result<(), Failure> {
        let path = self.0.join(&file.name);
        let temporary = self
            .0
            .join(format!(".{}.{}", file.name, std::process::id()));
        let replace = || {
            let (old, new) = (fs::metadata(&path)?, file.open(&temporary)?);
            fchown(&new, Some(old.uid()), Some(old.gid()))?;
            new.set_permissions(old.permissions())?;
            file.write(&new)?;
            fs::rename(&temporary, &path)
        };
        replace().map_err(|error| {
            let _ = fs::remove_file(&temporary);
            failed("replace", &path, &error)
        })?;
        self.sync()
    }

    fn sync(&self) -> Result<(), Failure> {
        let synced = File::open(&self.0).and_then(|dir| dir.sync_all());
        synced.map_err(|error| failed("fsync", &self.0, &error))
    }
}

fn failed(verb: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::failed(format!(
        "cannot {verb} {}: {}. Check the path and its permissions.",
        path.display(),
        reason(error)
    ))
}
