//! Keeps the other users of the machine out of a data directory, which holds all records and
//! password hashes.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::{META_FILE, lock};

/// The mode of the directories that a broker creates.
pub const PRIVATE_MODE: u32 = 0o700;
const GROUP_AND_OTHERS: u32 = 0o077;
const STICKY: u32 = 0o1000;

/// Removes the permissions of the group and of others from the directory `dir`. A failure is only
/// logged, because a container's volume often belongs to root and is writable through its group.
pub fn make_private(dir: &Path) {
    let restrict = || {
        let mode = fs::metadata(dir)?.permissions().mode();
        if mode & GROUP_AND_OTHERS == 0 {
            return Ok(());
        }
        if mode & STICKY != 0 {
            return Err(io::Error::other("it is a shared directory, like /tmp"));
        }
        fs::set_permissions(dir, Permissions::from_mode(mode & !GROUP_AND_OTHERS))
    };
    if let Err(error) = restrict() {
        tracing::warn!(
            "other users can access {}, and its mode cannot be changed to 700: {error}. Use a \
             subdirectory of it, or make this user its owner",
            dir.display()
        );
    }
}

/// Whether `dir` is a data directory or is empty. Any other may have been named by mistake, and must
/// keep its permissions.
pub(super) fn is_dedicated(dir: &Path) -> bool {
    let is_expected = |it: fs::DirEntry| {
        let name = it.file_name();
        name == lock::NAME || name == "lost+found" || name.as_encoded_bytes().starts_with(b".")
    };
    dir.join(META_FILE).exists()
        || fs::read_dir(dir).is_ok_and(|mut all| all.all(|it| it.is_ok_and(is_expected)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RealDisk;

    #[test]
    fn a_shared_directory_or_one_with_other_files_keeps_its_mode() {
        for (before, file, after) in [
            (0o755, "lost+found", 0o700),
            (0o755, "notes", 0o755),
            (0o1777, "lost+found", 0o1777),
        ] {
            let dir = tempfile::tempdir().expect("a directory");
            fs::write(dir.path().join(file), "").expect("it is writable");
            fs::set_permissions(&dir, Permissions::from_mode(before)).expect("it is ours");
            let _disk = RealDisk::open(dir.path()).expect("it is not locked");
            let mode = fs::metadata(&dir).expect("it exists").permissions().mode();
            assert_eq!(mode & 0o1777, after, "{before:o} with {file}");
        }
    }
}
