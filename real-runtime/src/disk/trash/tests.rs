//! Tests of the trash on a real file system.

use highwater_runtime::DiskBackend;

use super::*;
use crate::RealDisk;

const LEN: u64 = 3 * STEP_BYTES + 5;

/// Unlinks a file that `user` has opened, and returns its length after [`Pass::shorten`], and
/// whether this machine allows shortening.
fn len_after_shortening<T>(user: impl FnOnce(&Path) -> T) -> (u64, bool) {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("segment");
    let file = File::create(&path).expect("a new name");
    file.set_len(LEN).expect("it is writable");
    let trash = Trash::open(dir.path());
    let mut pass = Pass::new(&trash.shared);
    let is_allowed = matches!(is_in_use(&file), Ok(false)) && pass.pace() != Pace::WholeFiles;
    let _user = user(&path);
    fs::remove_file(&path).expect("it exists");
    let _ = pass.shorten(&file, &mut Removal::of(&path));
    (file.metadata().expect("it is open").len(), is_allowed)
}

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).expect("it exists").flatten();
    entries
        .map(|it| it.file_name().display().to_string())
        .collect()
}

#[test]
fn an_unused_file_is_shortened_to_less_than_a_step() {
    let (len, is_allowed) = len_after_shortening(|_| ());
    assert_eq!(len, if is_allowed { 5 } else { LEN });
}

#[test]
fn a_file_that_is_open_mapped_or_linked_elsewhere_is_not_shortened() {
    let open = |path: &Path| File::open(path).expect("it exists");
    let map = |path: &Path| {
        map::Map::new(&open(path), LEN, true)
            .expect("a map")
            .view(0, 1)
    };
    let link = |path: &Path| fs::hard_link(path, path.with_extension("copy")).expect("a new name");
    assert_eq!(len_after_shortening(open).0, LEN);
    assert_eq!(len_after_shortening(map).0, LEN);
    assert_eq!(len_after_shortening(link).0, LEN);
}

#[test]
fn removed_files_are_hidden_and_gone_once_the_disk_is_closed_while_views_stay_readable() {
    let dir = tempfile::tempdir().expect("a directory");
    let disk = RealDisk::open(dir.path()).expect("it is not locked");
    disk.create_dir("orders-0").expect("a new name");
    let views = ["orders-0/0.msg", "orders-0/1.msg"].map(|path| {
        let file = disk.create(path).expect("a new name");
        file.append(&[&vec![7; LEN as usize]])
            .expect("the disk has space");
        file.view(LEN - 1, 1).expect("it is cached")
    });
    disk.remove("orders-0/0.msg").expect("it exists");
    disk.remove_dir("orders-0").expect("it exists");
    assert_eq!(disk.list(""), Ok(Vec::new()));
    drop(disk);
    assert_eq!(names(dir.path()), [""; 0]);
    assert_eq!(views.map(|it| it[0]), [7, 7]);
}

#[test]
fn the_trash_of_a_killed_process_is_freed_but_no_file_that_it_only_links_to() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = |name| dir.path().join(name);
    File::create(path("live"))
        .and_then(|it| it.set_len(LEN))
        .expect("a new name");
    fs::hard_link(path("live"), path("~trash-3")).expect("a new name");
    fs::create_dir(path("~trash-7")).expect("a new name");
    std::os::unix::fs::symlink(path("live"), path("~trash-7/0.msg")).expect("a new name");
    let trash = Trash::open(dir.path());
    trash.shared.run();
    assert_eq!(names(dir.path()), ["live"]);
    assert_eq!(fs::metadata(path("live")).expect("it exists").len(), LEN);
    assert_eq!(trash.next_path(), path("~trash-8"));
}

#[test]
fn only_directories_of_small_files_are_removed_without_pauses() {
    let root = tempfile::tempdir().expect("a directory");
    let entry = |no: usize| {
        let path = root.path().join(no.to_string());
        fs::create_dir(&path).expect("a new name");
        let file = File::create(path.join("0.msg")).expect("a new name");
        let len = if no == 11 { FILE_BYTES_MIN } else { 100 };
        file.set_len(len).expect("it is writable");
        Entry {
            path,
            removal: Removal::Durable,
            since: Instant::now(),
            has_failed: false,
        }
    };
    remove_small_dirs(&(0..2 * SMALL_DIR_THREADS + 1).map(entry).collect());
    assert_eq!(names(root.path()), ["11"]);
}

#[test]
fn pauses_end_when_writers_are_faster_and_steps_when_the_disk_is_nearly_full() {
    let pace = |free: u64, before: u64, added_count| {
        Pace::of(
            Volume {
                free_bytes: free << 20,
                ..Volume::UNLIMITED
            },
            before << 20,
            added_count,
        )
    };
    assert_eq!(pace(50_000, 50_500, 100), Pace::StepsWithPauses);
    assert_eq!(pace(50_000, 50_500, 2_000), Pace::Steps);
    assert_eq!(pace(50_000, 52_000, 0), Pace::Steps);
    assert_eq!(pace(1_100, 100, 0), Pace::WholeFiles);
}

#[test]
fn an_entry_that_cannot_be_freed_is_retried() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (trash, parent) = (Trash::open(root.path()), root.path().join("parent"));
    // A path through a file fails for every user.
    fs::write(&parent, "").expect("it is writable");
    trash.push(parent.join("file"), Removal::Durable);
    trash.shared.run();
    assert_eq!(trash.shared.lock().failed.len(), 1);

    fs::remove_file(&parent).expect("it exists");
    fs::create_dir(&parent).expect("a new name");
    fs::write(parent.join("file"), "").expect("it is writable");
    assert!(trash.retry_failed());
    trash.shared.run();
    assert!(!trash.retry_failed() && !parent.join("file").exists());
}
