//! Small directories that would take unbounded memory or time, or exceed the broker's limits.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use bytes::Bytes;
use highwater_protocol_kafka::batch::{self, Codec, WireBatch, WireRecord};

use super::kafka_dir::{SEGMENT, append, batch_of, create, write_log};
use super::{consume, import};
use crate::harness::{Broker, eventually, run, stdout_of, text};

#[test]
fn special_files_beside_the_partitions_do_not_block_an_import() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let dir = create(root.path(), "kafka", "c");
    write_log(&dir, "t-0", &[(0, "one")]);
    fs::remove_file(dir.join("meta.properties")).expect("it exists");
    symlink("/dev/zero", dir.join("meta.properties")).expect("a link");
    let made = Command::new("mkfifo").arg(dir.join(".lock")).status();
    assert!(made.expect("mkfifo starts").success());
    import(&[&dir], &root.path().join("out"), &[]).assert(0, "1 partition");
}

#[test]
fn a_partition_directory_is_no_log_directory() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let dir = create(root.path(), "kafka", "c");
    write_log(&dir, "t-0", &[(0, "one")]);
    import(&[&dir.join("t-0")], &root.path().join("out"), &[]).assert(2, "of one partition");
}

#[test]
fn the_brokers_limits_on_partitions_apply() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let dir = create(root.path(), "kafka", "c");
    write_log(&dir, "t-10000", &[(0, "one")]);
    import(&[&dir], &root.path().join("1"), &[]).assert(1, "at most 10000 partitions");
    for topic in 0..11 {
        write_log(&dir, &format!("t{topic}-9999"), &[(0, "one")]);
    }
    import(&[&dir], &root.path().join("2"), &[]).assert(1, "more than 100000 partitions");
}

#[test]
fn offsets_that_exceed_the_write_buffer_are_all_imported() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let dir = create(root.path(), "kafka", "c");
    write_log(&dir, "t-0", &[(0, "one")]);
    // Version 0: offset 1, 30,000 bytes of metadata, and the commit time.
    let value = [
        &[0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0x75, 0x30][..],
        &[b'm'; 30_000],
        &[0; 8],
    ]
    .concat();
    for group in 0..300 {
        let key = format!("\0\x01\0\x04g{group:03}\0\x01t\0\0\0\0");
        let batch = batch_of(group, 0, Some(key.as_bytes()), &value);
        append(&dir.join("__consumer_offsets-0").join(SEGMENT), &batch);
    }
    import(&[&dir], &root.path().join("data"), &[]).assert(0, "300 committed offsets");
    let broker = Broker::start(root.path(), &[]);
    eventually("all groups", || {
        let listed = run(&["group", "list", "-b", &broker.addr]).stdout;
        let listed = String::from_utf8_lossy(&listed);
        (0..300).all(|group| listed.contains(&format!("g{group:03}")))
    });
}

/// A directory whose only batch has `count` records of `mib` MiB each.
fn with_large_batch(root: &Path, codec: Codec, count: usize, mib: usize) -> PathBuf {
    let dir = create(root, "kafka", "c");
    let record = WireRecord::new(1, None, Some(Bytes::from(vec![b'x'; mib << 20])));
    let batch = batch::write(&WireBatch::of(vec![record; count]), codec);
    fs::create_dir(dir.join("t-0")).expect("it is writable");
    fs::write(dir.join("t-0").join(SEGMENT), batch).expect("it is writable");
    dir
}

#[test]
fn large_batches_are_imported_in_every_codec() {
    use Codec::{Gzip, Lz4, Snappy, Zstd};
    for (codec, count) in [
        (Codec::None, 70),
        (Gzip, 70),
        (Lz4, 70),
        (Snappy, 70),
        (Zstd, 300),
    ] {
        let root = tempfile::tempdir().expect("a temporary directory");
        let dir = with_large_batch(root.path(), codec, count, 1);
        import(&[&dir], &root.path().join("data"), &[]).assert(0, "1 partition");
        let verified = stdout_of(&["log", "verify", &text(&root.path().join("data"))]);
        let records = |row: &str| row.split_whitespace().nth(3)?.parse::<usize>().ok();
        assert_eq!(verified.lines().filter_map(records).sum::<usize>(), count);
    }
}

#[test]
fn large_records_are_exported_and_a_broker_with_little_memory_serves_them() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let dir = with_large_batch(root.path(), Codec::Zstd, 2, 70);
    import(&[&dir], &root.path().join("data"), &[]).assert(0, "1 partition");
    let [data, out] = ["data", "out"].map(|it| text(&root.path().join(it)));
    stdout_of(&["export", "--data-dir", &data, "--kafka-log-dir", &out]);
    for dir in [&text(&dir), &data, &out] {
        stdout_of(&["log", "verify", dir]);
    }
    let broker = Broker::start(root.path(), &["-c", "memory.limit=67108864"]);
    assert_eq!(consume(&broker.addr, "t", "%o", &[]), ["0", "1"]);
}

#[test]
fn a_record_that_cannot_be_replicated_is_not_called_corrupt() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let dir = with_large_batch(root.path(), Codec::Zstd, 1, 140);
    let imported = import(&[&dir], &root.path().join("data"), &[]);
    imported.assert(1, "the record at offset 0 is intact");
    assert!(!imported.stderr.contains("corrupt"), "{}", imported.stderr);
}
