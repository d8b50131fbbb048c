//! Small directories that would take unbounded memory or time, or exceed the broker's limits.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use super::import;
use super::kafka_dir::{SEGMENT, append, batch_of, create, write_log};
use crate::harness::{Broker, eventually, run};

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
