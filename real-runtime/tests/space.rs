//! Disk space that is preallocated for a growing file.

use std::fs;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;

use highwater_real_runtime::RealDisk;
use highwater_runtime::{Disk, File};

const RESERVED: i64 = 8 << 20;

#[test]
fn sealing_releases_space_that_a_killed_process_preallocated() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let path = dir.path().join("f");
    fs::write(&path, "some bytes").expect("space");
    let file = fs::File::options().write(true).open(&path);
    let file = file.expect("it is there");
    // SAFETY: a plain system call on a descriptor that `file` keeps open.
    let reported =
        unsafe { libc::fallocate(file.as_raw_fd(), libc::FALLOC_FL_KEEP_SIZE, 0, RESERVED) };
    assert_eq!(reported, 0, "a file system that reserves space");
    let taken = || fs::metadata(&path).expect("it is there").blocks() * 512;
    assert!(taken() >= RESERVED.unsigned_abs());

    let disk = RealDisk::open(dir.path()).expect("it is not in use");
    let file = disk.open("f").expect("it is there");
    file.seal().expect("a healthy disk");
    assert!(taken() < 1 << 20, "{} bytes are taken", taken());
    assert_eq!(file.len(), 10);
}
