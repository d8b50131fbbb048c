//! Prefetching loads uncached bytes into the page cache before they are read through a view.

// For `posix_fadvise`.
#![cfg(target_os = "linux")]

use std::fs;
use std::os::fd::AsRawFd;

use highwater_real_runtime::{RealDisk, runtime};
use highwater_runtime::DiskBackend;

const LEN: usize = 6 << 20;

/// A file of [`LEN`] bytes, and a way to drop it from the page cache.
struct World {
    dir: tempfile::TempDir,
    content: Vec<u8>,
}

impl World {
    fn new() -> Self {
        // Avoid the system's temporary directory: it may be a tmpfs, whose pages cannot be dropped.
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
        let content: Vec<u8> = (0..LEN as u32).map(|at| (at * 7 / 3) as u8).collect();
        fs::write(dir.path().join("f"), &content).expect("space");
        Self { dir, content }
    }

    fn drop_page_cache(&self) {
        let file = fs::File::open(self.dir.path().join("f")).expect("it is there");
        file.sync_all().expect("a healthy disk");
        // SAFETY: a plain system call on a descriptor that `file` keeps open.
        let reported =
            unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) };
        assert_eq!(reported, 0);
    }
}

#[test]
fn evicted_pages_are_prefetched_and_cached_pages_need_no_wait() {
    let world = World::new();
    let disk = RealDisk::open(world.dir.path()).expect("it is not in use");
    let file = disk.open("f").expect("it is there");
    assert!(file.prefetch(0, LEN).is_none(), "it was just written");
    assert!(file.prefetch(10, 0).is_none());
    drop(file);
    // Each range has its own file: readahead continues in the background, and pages that are mapped
    // or still being read cannot be evicted.
    for (position, len) in [(0, 4096), (1, 1), (4097, 700_000), (2 << 20, 4 << 20)] {
        let world = World::new();
        let disk = RealDisk::open(world.dir.path()).expect("it is not in use");
        world.drop_page_cache();
        let file = disk.open("f").expect("it is there");
        let fetching = file
            .prefetch(position, len)
            .expect("nothing of it is in memory");
        let fetched = runtime::on_core(fetching).expect("an event loop");
        assert_eq!(fetched, Ok(()));
        assert!(file.prefetch(position, len).is_none(), "{position}, {len}");
        let view = file.view(position, len).expect("a healthy disk");
        assert!(view == world.content[position as usize..][..len]);
        drop((view, file));
    }
}

#[test]
fn prefetch_reads_ahead_of_the_requested_range() {
    let world = World::new();
    let disk = RealDisk::open(world.dir.path()).expect("it is not in use");
    world.drop_page_cache();
    let file = disk.open("f").expect("it is there");
    let fetching = file
        .prefetch(0, 1 << 20)
        .expect("nothing of it is in memory");
    runtime::on_core(fetching)
        .expect("an event loop")
        .expect("a healthy disk");
    // Read in order: each step finds its bytes in the page cache, or waits until they are there.
    for at in (0..LEN as u64).step_by(1 << 20) {
        if let Some(fetching) = file.prefetch(at, 1 << 20) {
            runtime::on_core(fetching)
                .expect("an event loop")
                .expect("a healthy disk");
        }
        let view = file.view(at, 1 << 20).expect("a healthy disk");
        assert!(view == world.content[at as usize..][..1 << 20]);
    }
}

#[test]
fn a_reader_may_lag_by_any_distance_while_the_file_outgrows_its_maps() {
    const STEP: usize = 300_000;
    for lag in [0, 1, 3, 4, 20] {
        let dir = tempfile::tempdir().expect("a directory");
        let disk = RealDisk::open(dir.path()).expect("it is not in use");
        let file = disk.create("f").expect("an empty directory");
        // The first mapping is 16 MiB, and the second twice that.
        for step in 0..140_usize {
            file.append(&[&vec![step as u8; STEP]]).expect("space");
            let Some(read) = step.checked_sub(lag) else {
                continue;
            };
            let at = (read * STEP) as u64;
            drop(file.prefetch(at, STEP));
            let view = file.view(at, STEP).expect("a healthy disk");
            assert_eq!([view[0], view[STEP - 1]], [read as u8; 2], "lag {lag}");
        }
    }
}
