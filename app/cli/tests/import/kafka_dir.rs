//! Writes small Kafka data directories.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use highwater_protocol_kafka::batch::{self, Codec, WireBatch, WireRecord};

pub const SEGMENT: &str = "00000000000000000000.log";

/// Creates the directory `name` in `root`, as a broker of `cluster` leaves it after a clean stop.
pub fn create(root: &Path, name: &str, cluster: &str) -> PathBuf {
    let dir = root.join(name);
    fs::create_dir(&dir).expect("it is writable");
    let meta = format!("version=1\ncluster.id={cluster}\nnode.id=1\n");
    fs::write(dir.join("meta.properties"), meta).expect("it is writable");
    fs::write(dir.join(".kafka_cleanshutdown"), "").expect("it is writable");
    dir
}

/// Writes a partition with one batch for each leader epoch and value in `records`.
pub fn write_log(dir: &Path, partition: &str, records: &[(i32, &str)]) {
    for (offset, (epoch, value)) in (0..).zip(records) {
        let batch = batch_of(offset, *epoch, None, value.as_bytes());
        append(&dir.join(partition).join(SEGMENT), &batch);
    }
}

/// Overwrites `value` in a partition, so that the checksum of its batch does not match.
pub fn corrupt(dir: &Path, partition: &str, value: &str) {
    let path = dir.join(partition).join(SEGMENT);
    let mut log = fs::read(&path).expect("it was written");
    let at = log
        .windows(value.len())
        .position(|it| it == value.as_bytes());
    log[at.expect("the log has the value")] ^= 1;
    fs::write(path, log).expect("it is writable");
}

/// A batch of one record from 1970.
pub fn batch_of(offset: i64, epoch: i32, key: Option<&[u8]>, value: &[u8]) -> WireBatch {
    let (key, value) = (key.map(Bytes::copy_from_slice), value.to_vec());
    let mut batch = WireBatch::of(vec![WireRecord::new(1, key, Some(value.into()))]);
    (batch.header.base_offset, batch.records[0].offset) = (offset, offset);
    batch.header.leader_epoch = epoch;
    batch
}

/// Appends `batch` to the file at `path`, which is created with its directory if it is missing.
pub fn append(path: &Path, batch: &WireBatch) {
    fs::create_dir_all(path.parent().expect("it has one")).expect("it is writable");
    let file = OpenOptions::new().create(true).append(true).open(path);
    let written = file.and_then(|mut it| it.write_all(&batch::write(batch, Codec::None)));
    written.expect("it is writable");
}
