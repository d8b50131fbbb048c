//! Tells a data directory from its copies.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

use sha2::{Digest, Sha256};

/// A copy of the files has another inode and birth time. A snapshot of the volume keeps both, but has
/// another path or machine. Device numbers and host names change without a move, so they are left out.
pub(super) fn of(dir: &Path) -> u64 {
    let mut hash = Sha256::new();
    if let Ok(facts) = fs::metadata(dir) {
        let born = facts.created().unwrap_or(UNIX_EPOCH);
        let born = born.duration_since(UNIX_EPOCH).unwrap_or_default();
        hash.update(facts.ino().to_be_bytes());
        hash.update(born.as_nanos().to_be_bytes());
    }
    hash.update(
        fs::canonicalize(dir)
            .unwrap_or_default()
            .as_os_str()
            .as_bytes(),
    );
    hash.update(fs::read("/etc/machine-id").unwrap_or_default());
    u64::from_be_bytes(*hash.finalize().first_chunk().expect("it has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_directory_or_path_is_another_location() {
        let root = tempfile::tempdir().unwrap();
        let [dir, link, renamed] = ["a", "b", "c"].map(|name| root.path().join(name));
        fs::create_dir(&dir).unwrap();
        let first = of(&dir);
        fs::write(dir.join("file"), "x").unwrap();
        std::os::unix::fs::symlink(&dir, &link).unwrap();
        assert_eq!([of(&dir), of(&link)], [first; 2]);
        fs::rename(&dir, &renamed).unwrap();
        fs::create_dir(&dir).unwrap();
        assert!(of(&renamed) != first && of(&dir) != first);
    }
}
