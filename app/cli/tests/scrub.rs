//! `log scrub` and `log repair` on the data directories of stopped brokers.

use std::fs;
use std::path::Path;

use highwater_log::{
    DataDir, DataDirOptions, Log, LogConfig, OpenOptions, PackStep, SegmentCompression,
    SegmentDigest, SegmentRange,
};
use highwater_metadata::state::Registration;
use highwater_metadata::{
    BrokerState, Metadata, MetadataOptions, NewTopic, StaticSettings, read_state,
};
use highwater_real_runtime::RealDisk;
use highwater_real_runtime::runtime::{RealRuntime, on_core};
use highwater_record::{BatchBuilder, Flags, NewRecord};
use highwater_runtime::Disk;
use highwater_types::{
    BrokerId, LeaderEpoch, Offset, SealedReport, SealedSegment, SegmentNo, TopicId, TopicPartition,
};
use tempfile::TempDir;

use crate::harness::{failure_of, run, stdout_of, text};

const NOW_MS: i64 = 1_000_000;

/// Creates the data directories of two replicas of a partition with four segments. Three segments
/// are sealed and recorded in the metadata.
fn two_replicas() -> (TempDir, String, String) {
    let root = tempfile::tempdir().expect("a directory");
    let (one, two) = (root.path().join("one"), root.path().join("two"));
    fill(&one, None);
    copy_dir(&one, &two);
    let (one, two) = (text(&one), text(&two));
    (root, one, two)
}

/// Like [`two_replicas`], but the first replica's metadata records no sealed segment yet.
fn two_replicas_of_which_one_knows_less() -> (TempDir, String, String) {
    let root = tempfile::tempdir().expect("a directory");
    let (one, two) = (root.path().join("one"), root.path().join("two"));
    fill(&two, Some(&one));
    let (one, two) = (text(&one), text(&two));
    (root, one, two)
}

/// Fills `dir`, and copies it to `before` just before the sealed segments are recorded in the
/// metadata.
fn fill(dir: &Path, before: Option<&Path>) {
    fill_padded(dir, before, b"");
}

/// Like [`fill`], with `padding` after each value.
fn fill_padded(dir: &Path, before: Option<&Path>, padding: &[u8]) {
    let disk = RealDisk::open(dir).expect("a new directory");
    let runtime = RealRuntime::new(disk).expect("random bytes");
    let filled = async {
        let (statics, options) = (StaticSettings::default(), MetadataOptions::default());
        let opened = Metadata::open(runtime.handle(), statics, options).await;
        let metadata = opened.expect("a good directory").0;
        for id in [1, 2] {
            let mut broker = BrokerState::started(BrokerId(id), 1);
            broker.fenced = false;
            let registration = Registration {
                broker,
                clean: true,
                is_unverified: false,
                earlier_incarnations: Vec::new(),
                deletion_inputs: Default::default(),
            };
            metadata.register(&registration).await.expect("space");
        }
        let mut wanted = [NewTopic::named("orders")];
        wanted[0].replication = 2;
        let made = metadata.create_topics(&wanted, false);
        let topic = made
            .await
            .expect("space")
            .0
            .remove(0)
            .expect("a good topic");
        let name = TopicPartition {
            topic: topic.name.clone(),
            partition: 0,
        };
        let config = LogConfig::default();
        let log = Log::create(&runtime, None, &name, topic.id, config, NOW_MS);
        let mut log = log.expect("a new partition");
        for segment in 0..4 {
            for value in ["a", "b", "c"] {
                let value = [format!("{segment}{value}").as_bytes(), padding].concat();
                let mut batch = BatchBuilder::new(Flags::default(), 0, None, 64);
                batch.push(&NewRecord {
                    timestamp: 1,
                    key: None,
                    value: Some(&value),
                    headers: &[],
                });
                let appended = log.append(&mut batch.finish(), LeaderEpoch(0), NOW_MS);
                appended.expect("space");
            }
            if segment < 3 {
                log.roll(NOW_MS).expect("space");
            }
        }
        while let Some(job) = log.begin_sync() {
            log.finish_sync(job.run().await.expect("the disk syncs"));
        }
        let mut sealed = Vec::new();
        for SegmentRange { no, start, end } in log.local().sealed_segments() {
            let mut reading = log
                .local()
                .begin_scrub(&runtime, no)
                .expect("it opens")
                .expect("it is sealed");
            let content = reading.step().await.expect("it is good");
            let SegmentDigest { bytes, crc, .. } = content.expect("it is small");
            sealed.push(SealedSegment {
                no,
                start,
                end,
                bytes,
                crc,
            });
        }
        if let Some(before) = before {
            copy_dir(dir, before);
        }
        let report = SealedReport {
            topic: topic.id,
            partition: 0,
            leader_epoch: topic.partitions[0].leader_epoch,
            start: log.start(),
            segments: sealed,
        };
        let leader = topic.partitions[0].leader.expect("both live");
        let noted = metadata.record_sealed(leader, &[report]).await;
        assert_eq!(noted, Ok(vec![Ok(())]));
        metadata.quorum().stop().await;
    };
    on_core(filled).expect("a core");
}

/// Deletes the records before `offset`, and the segments that hold only such records.
fn delete_before(dir: &str, offset: Offset) {
    with_log(dir, async |_, _, mut log| {
        log.delete_before(offset).expect("it is in the log");
        for now_ms in [NOW_MS, 2 * NOW_MS, 3 * NOW_MS] {
            log.apply_retention(log.start(), log.end(), now_ms);
            while let Some(job) = log.begin_sync() {
                log.finish_sync(job.run().await.expect("the disk syncs"));
            }
        }
    });
}

/// Publishes a checkpoint of the durable data, as a running broker does.
fn publish_checkpoint(dir: &str) {
    let entries = fs::read_dir(dir).expect("it is there");
    let name = |entry: std::io::Result<fs::DirEntry>| {
        let name = entry.expect("it can be read").file_name();
        name.into_string().expect("text")
    };
    let ignored: Vec<String> = entries.map(name).collect();
    with_log(dir, async |runtime, topic, mut log| {
        while let Some(job) = log.begin_sync() {
            log.finish_sync(job.run().await.expect("the disk syncs"));
        }
        let options = DataDirOptions {
            node_id: BrokerId(1),
            supported: highwater_types::LevelRange::RELEASED,
            ignored,
        };
        let opened = DataDir::open(runtime, options).await;
        let logs = [(topic, 0, log.checkpoint())];
        let published = opened.expect("a directory").publish_checkpoint(logs).await;
        published.expect("space");
    });
}

/// Opens the log in `dir` and runs `change` on it.
fn with_log(dir: &str, change: impl AsyncFnOnce(&RealRuntime, TopicId, Log)) {
    let disk = RealDisk::open(Path::new(dir)).expect("it is not in use");
    let state = read_state(&Disk::new(disk.clone()))
        .expect("it reads")
        .expect("it is there");
    let runtime = RealRuntime::new(disk).expect("random bytes");
    let topic = state.topics().next().expect("there is one");
    let name = TopicPartition {
        topic: topic.name.clone(),
        partition: 0,
    };
    let options = OpenOptions {
        topic_id: topic.id,
        config: LogConfig::default(),
        clean: false,
        checkpoint: None,
        page_cache_trusted: true,
    };
    let changed = async {
        let opened = Log::open(&runtime, None, &name, options, NOW_MS);
        change(&runtime, topic.id, opened.expect("a good log").0).await;
    };
    on_core(changed).expect("a core");
}

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir(to).expect("a new directory");
    for entry in fs::read_dir(from).expect("a directory") {
        let entry = entry.expect("an entry");
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("space");
        }
    }
}

/// Returns the path and content of every file under `dir`, except the lock file.
fn content(dir: &str) -> Vec<(String, Vec<u8>)> {
    let mut all = Vec::new();
    let mut dirs = vec![Path::new(dir).to_owned()];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).expect("a directory") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                dirs.push(path);
            } else if !path.ends_with("LOCK") {
                all.push((text(&path), fs::read(&path).expect("it reads")));
            }
        }
    }
    all.sort();
    all
}

fn flip(dir: &str, no: SegmentNo, at: usize) {
    let path = format!("{dir}/orders-0/{no}.msg");
    let mut bytes = fs::read(&path).expect("it is there");
    bytes[at] ^= 4;
    fs::write(path, bytes).expect("space");
}

#[test]
fn scrub_reports_corrupt_segments_and_repair_restores_them() {
    let (_root, one, two) = two_replicas();
    let healthy = content(&one);
    let good = stdout_of(&["log", "scrub", &one]);
    assert_eq!(good.matches(" good\n").count(), 3, "{good}");
    // Corrupt a record and a header, and delete a whole file.
    flip(&one, SegmentNo(0), 200);
    flip(&one, SegmentNo(1), 30);
    fs::remove_file(format!("{one}/orders-0/2.msg")).expect("it is there");
    let damaged = content(&one);
    let (code, message) = failure_of(&["log", "scrub", &one]);
    assert_eq!(code, Some(6), "{message}");
    for no in 0..3 {
        assert!(
            message.contains(&format!("orders-0/{no}.msg: corrupt from")),
            "{message}"
        );
    }
    assert_eq!(content(&one), damaged, "scrub changes nothing");

    let repaired = stdout_of(&["log", "repair", &one, "--from", &two]);
    assert_eq!(repaired.matches(" copied\n").count(), 3, "{repaired}");
    assert_eq!(content(&one), healthy);
    let again = stdout_of(&["log", "repair", &one, "--from", &two]);
    assert_eq!(
        again,
        "3 sealed segments checked, no corruption found. Use `highwater log verify` to also check the last segment of each partition.\n"
    );
}

#[test]
fn a_segment_that_is_also_corrupt_in_the_source_is_left_unchanged() {
    let (_root, one, two) = two_replicas();
    for dir in [&one, &two] {
        flip(dir, SegmentNo(1), 200);
    }
    flip(&one, SegmentNo(0), 200);
    let before = content(&one);
    let (code, message) = failure_of(&["log", "repair", &one, "--from", &two]);
    assert_eq!(code, Some(6), "{message}");
    assert!(message.contains("orders-0/1.msg") && !message.contains("orders-0/0.msg"));
    let after = content(&one);
    let changed = before.iter().zip(&after).filter(|(old, new)| old != new);
    let changed: Vec<_> = changed.map(|(old, _)| old.0.clone()).collect();
    assert_eq!(changed, [format!("{one}/orders-0/0.msg")]);
}

#[test]
fn a_segment_with_a_frame_of_a_later_release_is_not_repaired() {
    for at in [0, highwater_record::SegmentHeader::LEN] {
        let (_root, one, two) = two_replicas();
        let path = format!("{one}/orders-0/1.msg");
        let old = fs::read(&path).expect("it exists");
        let newer = highwater_record::testing::with_next_version(&old[at..]);
        fs::write(&path, [&old[..at], &newer].concat()).expect("it is writable");
        let before = content(&one);
        for args in [
            &["log", "scrub", &one][..],
            &["log", "repair", &one, "--from", &two],
        ] {
            let (_, message) = failure_of(args);
            assert!(
                message.contains("1.msg\": its format is unknown"),
                "{message}"
            );
        }
        assert_eq!(content(&one), before);
    }
}

#[test]
fn repair_rejects_a_directory_that_a_broker_has_locked() {
    let (_root, one, two) = two_replicas();
    flip(&one, SegmentNo(1), 200);
    let before = content(&one);
    let lock = RealDisk::open(Path::new(&one)).expect("it is not in use");
    let (code, message) = failure_of(&["log", "repair", &one, "--from", &two]);
    assert_eq!(code, Some(1));
    assert!(message.contains("a broker is running on"), "{message}");
    assert_eq!(content(&one), before);
    drop(lock);
    let repaired = run(&["log", "repair", &one, "--from", &two]);
    assert!(repaired.status.success());
    let same = failure_of(&["log", "repair", &one, "--from", &one]);
    assert_eq!(same.0, Some(2), "{}", same.1);
    let none = failure_of(&["log", "scrub", &format!("{one}/orders-0")]);
    assert!(none.1.contains("contains no metadata"), "{}", none.1);
}

#[test]
fn a_missing_first_segment_is_reported_and_restored() {
    let (_root, one, two) = two_replicas();
    let healthy = content(&one);
    fs::remove_file(format!("{one}/orders-0/0.msg")).expect("it is there");
    let (code, message) = failure_of(&["log", "scrub", &one]);
    assert_eq!(code, Some(6), "{message}");
    let missing =
        "orders-0/0.msg: corrupt from offset 0 on, byte 0: records are missing up to offset 3";
    assert!(message.contains(missing), "{message}");
    for dir in [one.clone(), format!("{one}/orders-0")] {
        let (code, message) = failure_of(&["log", "verify", &dir]);
        assert_eq!(code, Some(6), "{message}");
        assert!(
            message.contains("the records [0, 3) are missing"),
            "{message}"
        );
    }
    for (left, right, place) in [(&one, &two, "first"), (&two, &one, "second")] {
        let (code, message) = failure_of(&["log", "diff", left, right]);
        assert_eq!(code, Some(6), "{message}");
        let missing = format!("orders-0: offset 0: missing in the {place} directory");
        assert!(message.contains(&missing), "{message}");
    }
    let repaired = stdout_of(&["log", "repair", &one, "--from", &two]);
    assert_eq!(repaired.matches(" copied\n").count(), 1, "{repaired}");
    assert_eq!(content(&one), healthy);
}

#[test]
fn a_missing_partition_directory_is_reported_and_restored() {
    let (_root, one, two) = two_replicas();
    publish_checkpoint(&one);
    fs::remove_dir_all(format!("{one}/orders-0")).expect("it is there");
    let (code, message) = failure_of(&["log", "scrub", &one]);
    assert_eq!(code, Some(6), "{message}");
    assert!(message.contains("orders-0/0.msg"), "{message}");
    let compared = stdout_of(&["log", "diff", &one, &two]);
    assert!(
        compared.contains("only in the second directory"),
        "{compared}"
    );
    let (_, message) = failure_of(&["log", "repair", &one, "--from", &two]);
    // The metadata does not record the active segment, so repair cannot restore it. After startup,
    // the broker fetches those records from the other replicas.
    assert!(message.contains("are missing"), "{message}");
    let sealed = Path::new(&one).join("orders-0/0.msg");
    assert!(sealed.exists(), "{message}");
}

#[test]
fn deliberately_deleted_records_are_not_corruption() {
    let (_root, one, two) = two_replicas();
    delete_before(&one, Offset(4));
    let first = format!("{one}/orders-0/0.msg");
    assert!(!Path::new(&first).exists(), "retention leaves {first}");
    let before = content(&one);
    stdout_of(&["log", "scrub", &one]);
    stdout_of(&["log", "verify", &one]);
    stdout_of(&["log", "diff", &one, &two]);
    stdout_of(&["log", "diff", &two, &one]);
    stdout_of(&["log", "repair", &one, "--from", &two]);
    assert_eq!(content(&one), before);
}

#[test]
fn repair_uses_the_sources_metadata_for_segments_that_its_own_lacks() {
    let (_root, one, two) = two_replicas_of_which_one_knows_less();
    let healthy = content(&one);
    fs::remove_file(format!("{one}/orders-0/0.msg")).expect("it is there");
    flip(&one, SegmentNo(1), 200);
    flip(&one, SegmentNo(2), 30);
    let (code, message) = failure_of(&["log", "scrub", &one]);
    assert_eq!(code, Some(6), "{message}");
    assert!(
        message.contains("orders-0: the records [0, 3) are missing"),
        "{message}"
    );
    let repaired = stdout_of(&["log", "repair", &one, "--from", &two]);
    assert_eq!(repaired.matches(" copied\n").count(), 3, "{repaired}");
    assert_eq!(content(&one), healthy);
}

#[test]
fn a_segment_recorded_in_neither_directory_is_left_to_the_broker() {
    let (root, one, _) = two_replicas_of_which_one_knows_less();
    let other = root.path().join("other");
    copy_dir(Path::new(&one), &other);
    flip(&one, SegmentNo(1), 200);
    let before = content(&one);
    let (code, message) = failure_of(&["log", "repair", &one, "--from", &text(&other)]);
    assert_eq!(code, Some(6), "{message}");
    assert!(message.contains("Start the broker"), "{message}");
    assert!(!message.contains("Try another"), "{message}");
    assert_eq!(content(&one), before);
}

/// Packs the sealed segments in `dir`.
fn pack(dir: &str) {
    with_log(dir, async |runtime, _, mut log| {
        let mut config = LogConfig::default();
        config.packing.compression = SegmentCompression::Zstd;
        log.reconfigure(config);
        while let Some(job) = log.begin_sync() {
            log.finish_sync(job.run().await.expect("the disk syncs"));
        }
        while let Some(mut packer) = log.begin_packing(log.end(), NOW_MS).expect("it opens") {
            assert_eq!(packer.step(), Ok(PackStep::Done));
            log.create_packed_file(&mut packer).expect("space");
            packer.write(runtime).await.expect("space");
            let new = packer.finish().await.expect("the disk syncs");
            log.swap_packed(new).expect("nothing changed");
        }
    });
}

#[test]
fn packed_segments_are_dumped_compared_verified_and_repaired() {
    let root = tempfile::tempdir().expect("a directory");
    let (one, two) = (root.path().join("one"), root.path().join("two"));
    fill_padded(&one, None, &[b'k'; 500]);
    copy_dir(&one, &two);
    let (file, one, two) = (one.join("orders-0/1.msg"), text(&one), text(&two));
    let dump = |dir: &str| stdout_of(&["log", "dump", dir, "-o", "json"]);
    pack(&one);
    assert_eq!(dump(&one), dump(&two));
    assert!(stdout_of(&["log", "dump", &one]).contains("packed into"));
    stdout_of(&["log", "diff", &one, &two]);
    pack(&two);

    let good = fs::read(&file).expect("it exists");
    for (at, what) in [(210, "compressed block"), (good.len() - 9, "block table")] {
        let mut bad = good.clone();
        bad[at] ^= 1;
        fs::write(&file, bad).expect("space");
        for command in ["verify", "scrub"] {
            let output = run(&["log", command, &one]);
            let message = String::from_utf8_lossy(&output.stderr);
            assert!(message.contains(what), "{command}: {message}");
            assert!(!message.contains("2.msg"), "{command}: {message}");
            assert_eq!(output.status.code(), Some(6));
        }
        stdout_of(&["log", "repair", &one, "--from", &two]);
        stdout_of(&["log", "verify", &one]);
    }
}
