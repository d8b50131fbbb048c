//! The data directory of a node or a local cluster: the configured one or a temporary one.

use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::{env, fs, process};

use crate::NodeError;

/// A data directory. A temporary one is removed on drop.
pub struct Directory {
    path: PathBuf,
    ephemeral: bool,
}

impl Directory {
    /// Returns `data_dir`, or creates a temporary directory if `ephemeral` is set.
    pub(crate) fn choose(ephemeral: bool, data_dir: &str) -> Result<Self, NodeError> {
        if !ephemeral {
            return Ok(Self {
                path: PathBuf::from(data_dir),
                ephemeral,
            });
        }
        // An earlier process with the same pid may have left its directory behind.
        for attempt in 0.. {
            let name = format!("highwater-{}-{attempt}", process::id());
            let path = env::temp_dir().join(name);
            match fs::DirBuilder::new().mode(0o700).create(&path) {
                Ok(()) => return Ok(Self { path, ephemeral }),
                Err(error) if error.kind() == ErrorKind::AlreadyExists && attempt < 1000 => {}
                Err(error) => {
                    return Err(NodeError::failed(format!(
                        "cannot create temporary directory {}: {error}. Set TMPDIR to a directory \
                         that this user can write to.",
                        path.display()
                    )));
                }
            }
        }
        unreachable!("the loop returns")
    }

    /// The path, as configured or created.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The path as displayed in messages.
    pub fn shown(&self) -> String {
        let kind = if self.ephemeral {
            ", removed on exit"
        } else {
            ""
        };
        format!("{}{kind}", self.path.display())
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if self.ephemeral {
            // Leftovers are left to the system's cleanup of temporary files.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}
