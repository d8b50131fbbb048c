//! A replica that has lost records is not imported silently, and no lagging one replaces it.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use super::kafka_dir::{SEGMENT, append, batch_of, create, write_log};
use super::replicas::values;
use super::{dump, import};

const ALL: [(i32, &str); 4] = [(0, "a"), (0, "b"), (0, "c"), (0, "d")];

/// A broker that was shut down cleanly with the first `count` records in `t-0`.
fn broker(root: &Path, name: &str, count: usize) -> PathBuf {
    let dir = create(root, name, "c");
    write_log(&dir, "t-0", &ALL[..count]);
    write(&dir, "t-0/leader-epoch-checkpoint", "0\n1\n0 0\n");
    write(
        &dir,
        "recovery-point-offset-checkpoint",
        &format!("0\n1\nt 0 {count}\n"),
    );
    dir
}

fn write(dir: &Path, name: &str, text: &str) {
    fs::write(dir.join(name), text).expect("it is writable");
}

/// Passes the log of `t-0` and the size of one of its batches to `change`.
fn change(dir: &Path, count: usize, change: fn(&mut Vec<u8>, usize)) {
    let path = dir.join("t-0").join(SEGMENT);
    let mut log = fs::read(&path).expect("it was written");
    let size = log.len() / count;
    change(&mut log, size);
    fs::write(path, log).expect("it is writable");
}

fn remove(dir: &Path, name: &str) {
    fs::remove_file(dir.join(name)).expect("it exists");
}

#[test]
fn a_damaged_replica_is_replaced_only_by_a_complete_one() {
    let damages: [(&str, fn(&Path)); 8] = [
        ("crc", |it| {
            change(it, 4, |log, size| log[4 * size - 2] ^= 1)
        }),
        ("torn", |it| {
            change(it, 4, |log, size| log.truncate(4 * size - 1))
        }),
        ("cut", |it| change(it, 4, |log, size| log.truncate(size))),
        ("zeros", |it| change(it, 4, |log, _| log.fill(0))),
        ("base offset", |it| {
            change(it, 4, |log, size| log[3 * size + 5] ^= 1)
        }),
        ("dangling link", |it| {
            remove(&it.join("t-0"), SEGMENT);
            symlink("missing", it.join("t-0").join(SEGMENT)).expect("a link");
        }),
        ("crc without checkpoints", |it| {
            remove(it, "recovery-point-offset-checkpoint");
            change(it, 4, |log, size| log[4 * size - 2] ^= 1);
        }),
        ("length after a crash", |it| {
            remove(it, ".kafka_cleanshutdown");
            change(it, 4, |log, size| log[size + 8] = 0x80);
        }),
    ];
    for (case, damage) in damages {
        // The test's output is shown only if it fails.
        eprintln!("{case}");
        let root = tempfile::tempdir().expect("a temporary directory");
        let out = |name: &str| root.path().join(name);
        let [damaged, lagging, intact] = [("damaged", 4), ("lagging", 3), ("intact", 4)]
            .map(|(name, count)| broker(root.path(), name, count));
        damage(&damaged);
        import(&[&damaged], &out("1"), &[]).assert(1, "Left out:\n  t-0");
        import(&[&damaged, &lagging], &out("2"), &[]).assert(1, "lack its newest records");
        import(&[&lagging, &damaged], &out("3"), &[]).assert(1, "lack its newest records");
        import(&[&lagging, &damaged], &out("4"), &["--salvage"]).assert(0, "t-0: salvaged");
        import(&[&damaged, &lagging, &intact], &out("5"), &[]).assert(0, "another replica");
        assert_eq!(values(&out("5"), "t-0"), ["a", "b", "c", "d"]);
        assert_eq!(dump(&out("5"))[0]["log_end"], 4);
    }
}

#[test]
fn a_flipped_leader_epoch_does_not_decide_among_replicas() {
    for (flipped_count, intact_count) in [(2, 4), (4, 4), (4, 2)] {
        let root = tempfile::tempdir().expect("a temporary directory");
        let flipped = broker(root.path(), "flipped", flipped_count);
        let (intact, out) = (
            broker(root.path(), "intact", intact_count),
            root.path().join("out"),
        );
        change(&flipped, flipped_count, |log, size| {
            let last = log.len() - size;
            log[last + 14] ^= 1;
        });
        import(&[&flipped, &intact], &out, &[]).assert(0, "contradicts leader-epoch-checkpoint");
        assert_eq!(values(&out, "t-0"), ["a", "b", "c", "d"]);
        let has_flipped = dump(&out).iter().any(|line| line["leader_epoch"] == 256);
        assert_eq!(has_flipped, intact_count < flipped_count);
    }
}

#[test]
fn a_gap_that_may_be_harmless_gets_a_note_and_loses_to_a_replica_without_it() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let out = |name: &str| root.path().join(name);
    let [gapped, intact] = ["gapped", "intact"].map(|name| broker(root.path(), name, 4));
    change(&gapped, 4, |log, size| log.truncate(size));
    append(
        &gapped.join("t-0/00000000000000000003.log"),
        &batch_of(3, 0, None, b"d"),
    );
    import(&[&gapped], &out("1"), &[]).assert(0, "t-0: offsets are missing");
    import(&[&gapped, &gapped], &out("2"), &[]).assert(0, "t-0: offsets are missing");
    import(&[&gapped, &intact], &out("3"), &[]).assert(0, "1 partition");
    assert_eq!(values(&out("3"), "t-0"), ["a", "b", "c", "d"]);
    write(&gapped, "cleaner-offset-checkpoint", "");
    import(&[&gapped], &out("4"), &[]).assert(1, "is corrupt");
}

#[test]
fn a_salvaged_log_does_not_reuse_the_offsets_of_its_lost_end() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (dir, out) = (broker(root.path(), "kafka", 4), root.path().join("out"));
    change(&dir, 4, |log, size| log.truncate(size));
    import(&[&dir], &out, &["--salvage"]).assert(0, "t-0: salvaged");
    assert_eq!(values(&out, "t-0"), ["a"]);
    assert_eq!(dump(&out)[0]["log_end"], 4);
}

#[test]
fn deleted_records_reappear_only_with_salvage() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (dir, out) = (broker(root.path(), "kafka", 4), root.path().join("out"));
    write(&dir, "log-start-offset-checkpoint", "0\n1\nt 0 2\nx\n");
    import(&[&dir], &out, &[]).assert(1, "deleted records could reappear");
    import(&[&dir], &out, &["--salvage"]).assert(0, "1 partition");
}
