//! Files behave the same whether or not they were closed in between.

use highwater_runtime::{DiskBackend, DiskErrorKind, FileBackend};
use tempfile::TempDir;

use super::*;
use crate::disk::lock::DirectoryLock;
use crate::disk::{RealDisk, RealFile};

const OPEN_MAX: usize = 2;

fn disk() -> (TempDir, RealDisk) {
    let dir = tempfile::tempdir().expect("a directory");
    let lock = DirectoryLock::take(dir.path()).expect("the directory is not locked");
    let disk = RealDisk::over(dir.path(), Some(lock), DescriptorCache::new(OPEN_MAX));
    (dir, disk)
}

/// Creates a file that contains its own path.
fn create(disk: &RealDisk, path: &str) -> RealFile {
    let file = disk.create_file(path).expect("a new name");
    file.append(&[path.as_bytes()]).expect("the disk has space");
    file
}

/// Opens enough files to close all earlier ones.
fn close_all(disk: &RealDisk) {
    let files: Vec<_> = (0..8).map(|n| create(disk, &format!("x{n}"))).collect();
    drop(files);
    (0..8).for_each(|n| disk.remove(&format!("x{n}")).expect("it exists"));
}

fn content(file: &RealFile) -> Result<String, DiskErrorKind> {
    let view = file.view(0, usize::try_from(file.len()).expect("a small file"));
    let view = view.map_err(|error| error.kind)?;
    Ok(String::from_utf8_lossy(&view).into_owned())
}

#[test]
#[cfg(target_os = "linux")]
fn many_files_share_few_descriptors_and_maps() {
    let (dir, disk) = disk();
    let files: Vec<_> = (0..50).map(|n| create(&disk, &format!("f{n}"))).collect();
    for (n, file) in files.iter().enumerate() {
        file.append(&[b"+"]).expect("the disk has space");
        assert_eq!(content(file), Ok(format!("f{n}+")));
    }
    let prefix = format!("{}/f", dir.path().display());
    let links = std::fs::read_dir("/proc/self/fd").expect("Linux");
    let links = links.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
    let open = links.filter(|link| link.to_string_lossy().starts_with(&prefix));
    assert_eq!(open.count(), OPEN_MAX);
    let maps = std::fs::read_to_string("/proc/self/maps").expect("Linux");
    assert_eq!(maps.matches(&prefix).count(), OPEN_MAX);
}

#[test]
#[cfg(target_os = "linux")]
fn a_large_map_is_removed_once_it_is_idle_and_has_no_view() {
    let dir = tempfile::tempdir().expect("a directory");
    let lock = DirectoryLock::take(dir.path()).expect("the directory is not locked");
    let cache = DescriptorCache::new(OPEN_MAX);
    let disk = RealDisk::over(dir.path(), Some(lock), Arc::clone(&cache));
    let (small, large) = (create(&disk, "small"), create(&disk, "large"));
    large
        .append(&[&vec![b'x'; 2 << 20]])
        .expect("the disk has space");
    let map_count = |name: &str| {
        let maps = std::fs::read_to_string("/proc/self/maps").expect("Linux");
        maps.matches(&format!("{}/{name}", dir.path().display()))
            .count()
    };
    let (expected, view) = (content(&large), large.view(0, 5).expect("it is readable"));
    content(&small).expect("it is readable");
    cache.release_idle_maps();
    cache.release_idle_maps();
    assert_eq!(&view[..], b"large");
    drop(view);
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
    while map_count("large") > 0 {
        assert!(std::time::Instant::now() < deadline, "it stays mapped");
        std::thread::yield_now();
    }
    assert_eq!(map_count("small"), 1);
    assert_eq!(content(&large), expected);
}

#[test]
fn a_closed_file_stays_readable_when_it_is_removed_renamed_or_replaced() {
    let (_dir, disk) = disk();
    let names = ["removed", "renamed", "replaced"];
    let files = names.map(|name| create(&disk, name));
    close_all(&disk);
    disk.remove("removed").expect("it exists");
    disk.rename("renamed", "replaced").expect("it exists");
    close_all(&disk);
    assert_eq!(
        files.each_ref().map(content),
        names.map(|name| Ok(name.to_owned()))
    );
}

#[test]
fn a_closed_file_of_a_removed_directory_is_not_confused_with_its_successor() {
    let (_dir, disk) = disk();
    disk.create_dir("d").expect("a new name");
    let old = create(&disk, "d/f");
    close_all(&disk);
    disk.remove_dir("d").expect("it exists");
    disk.create_dir("d").expect("a new name");
    let new = create(&disk, "d/f");
    assert_eq!(content(&old), Err(DiskErrorKind::NotFound));
    assert_eq!(content(&new), Ok("d/f".to_owned()));
}

#[test]
#[cfg(target_os = "linux")]
fn an_fsync_that_fails_before_closing_is_reported_by_the_next_sync() {
    // `/dev/null` cannot be synced.
    let file = File::open("/dev/null").expect("Linux");
    let cache = DescriptorCache::new(0);
    let descriptor = Descriptor::new(&cache, (file, (0, 0)), PathBuf::new(), None);
    descriptor.write(|_| Ok(())).expect("it is open");
    cache.evict();
    // From here on, the fsync itself succeeds.
    let healthy = Arc::new(tempfile::tempfile().expect("a file"));
    assert!(descriptor.lock().file.replace(healthy).is_some());
    assert!(descriptor.sync().is_err());
}

#[test]
fn a_failed_writeback_is_reported_by_the_next_sync_unless_the_call_is_unavailable() {
    for (code, is_reported) in [(libc::EIO, true), (libc::ENOSYS, false)] {
        let (dir, _disk) = disk();
        let trust = dir.path().join("trust");
        let file = File::create(&trust).expect("a file");
        let cache = DescriptorCache::new(1);
        let descriptor =
            Descriptor::new(&cache, (file, (0, 0)), PathBuf::new(), Some(trust.clone()));
        descriptor.writeback_failed(io::Error::from_raw_os_error(code));
        assert_eq!(trust.exists(), !is_reported, "error {code}");
        assert_eq!(descriptor.sync().is_err(), is_reported, "error {code}");
    }
}
