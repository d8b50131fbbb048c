//! `highwater export`. The results are read back with `log dump`, which uses the reader of Kafka's
//! directories; `tests/migration` loads exports into a real Kafka.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};

use highwater_log::stored_node_id;
use highwater_record::{CrcSeed, SegmentHeader, StoredBatch};
use highwater_types::Position;
use serde_json::{Value, json};

use crate::harness::txn_producer::TxnProducer;
use crate::harness::{Broker, eventually, failure_of, run_with_input, stdout_of, succeeded, text};

/// Kafka never issues a producer id with this bit.
const EXPORTED_ID_BIT: i64 = 1 << 46;

/// A directory for brokers and their export.
struct Fixture {
    dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        Self { dir }
    }

    /// A stopped broker whose topic `t` has the records `a` and `b`.
    fn with_records() -> Self {
        let fixture = Self::new();
        let broker = fixture.start(&[]);
        command(&broker, "topic create t");
        produce(&broker, "t", "a");
        produce(&broker, "t", "b");
        broker.stop();
        fixture
    }

    fn start(&self, more: &[&str]) -> Broker {
        let small = [
            "-coffsets.topic.num.partitions=1",
            "-ctransaction.state.log.num.partitions=1",
            "-clog.cleaner.backoff.ms=50",
        ];
        Broker::start(self.dir.path(), &[&small, more].concat())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The data directories of a cluster, by broker id.
    fn nodes(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.path("data")).expect("the directory exists");
        let dirs = entries.map(|entry| entry.expect("an entry").path());
        let id = |dir: &Path| {
            stored_node_id(
                &fs::read(dir.join("highwater.meta")).ok()?,
                highwater_types::LevelRange::RELEASED,
            )
            .ok()
        };
        let by_id: BTreeMap<_, _> = dirs.filter_map(|dir| Some((id(&dir)?, dir))).collect();
        by_id.into_values().collect()
    }

    /// Exports `dirs` to `out`. Returns the exit code and standard error.
    fn export_of(&self, dirs: &[PathBuf], more: &[&str]) -> (Option<i32>, String) {
        let dirs = dirs.iter().map(|dir| format!("--data-dir={}", text(dir)));
        let mut paths: Vec<String> = dirs.collect();
        paths.push(format!("--kafka-log-dir={}", text(&self.path("out"))));
        let mut args = vec!["export"];
        args.extend(paths.iter().map(String::as_str));
        failure_of(&[&args, more].concat())
    }

    fn export(&self, more: &[&str]) {
        let (code, message) = self.export_of(&[self.path("data")], more);
        assert_eq!(code, Some(0), "{message}");
    }

    /// Asserts that the export fails and leaves nothing behind. Returns standard error.
    fn failure(&self, code: i32, more: &[&str]) -> String {
        let (found, message) = self.export_of(&[self.path("data")], more);
        assert_eq!(found, Some(code), "{message}");
        assert!(!self.path("out").exists());
        message
    }

    /// The lines of `log dump` of one kind.
    fn dump(&self, name: &str, kind: &str) -> Vec<Value> {
        let lines = stdout_of(&["log", "dump", "-o", "json", &text(&self.path(name))]);
        let parse = |line| serde_json::from_str::<Value>(line).expect("it is JSON");
        let lines = lines.lines().map(parse);
        lines.filter(|line| line["kind"] == kind).collect()
    }

    fn exported(&self, kind: &str, field: &str) -> Vec<Value> {
        let lines = self.dump("out", kind);
        lines.iter().map(|line| line[field].clone()).collect()
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect("the file exists")
    }
}

fn command(broker: &Broker, line: &str) -> String {
    let args: Vec<_> = line.split(' ').chain(["-b", &broker.addr]).collect();
    stdout_of(&args)
}

fn produce(broker: &Broker, line: &str, input: &str) {
    let mut args = vec!["produce", "-b", &broker.addr];
    args.extend(line.split(' '));
    succeeded(&args, run_with_input(&args, input));
}

/// The contents of all files below `dir`.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("the directory exists") {
        let path = entry.expect("an entry").path();
        match fs::read(&path) {
            Ok(content) => drop(all.insert(path, content)),
            Err(_) => all.extend(files(&path)),
        }
    }
    all
}

/// The only segment of the partition directory `dir`, and the positions at which its batches end.
fn segment(dir: &Path) -> (PathBuf, Vec<usize>) {
    let mut all = files(dir);
    all.retain(|path, _| path.extension().is_some_and(|it| it == "msg"));
    assert_eq!(all.len(), 1);
    let (path, bytes) = all.pop_first().expect("a segment");
    let header = SegmentHeader::decode(&bytes)
        .expect("valid")
        .expect("whole");
    let seed = CrcSeed::new(header.topic_id, header.partition);
    let (mut at, mut ends) = (SegmentHeader::LEN, Vec::new());
    while let Some(batch) = StoredBatch::parse(&bytes[at..], Position(0), seed).expect("valid") {
        at += batch.bytes.len();
        ends.push(at);
    }
    (path, ends)
}

fn truncate(path: &Path, len: usize) {
    let file = OpenOptions::new().write(true).open(path).expect("a file");
    file.set_len(len as u64).expect("truncated");
}

/// Makes `dir` look like the directory of a broker that crashed before its first checkpoint.
fn forget_checkpoints(dir: &Path) {
    for name in ["clean-shutdown", "checkpoint", "checkpoint.previous"] {
        let _ = fs::remove_file(dir.join(name));
    }
}

#[test]
fn an_export_has_the_records_and_aborted_transactions_of_its_source() {
    let fixture = Fixture::new();
    let broker = fixture.start(&[]);
    command(&broker, "topic create t -p 2");
    produce(&broker, "t -p 0 -z zstd -H h=1", "a\nb\nc");
    produce(&broker, "t -p 1", "d");
    command(&broker, "topic delete-records t -p 0 --before 1 --yes");
    let mut producer = TxnProducer::init(&broker.addr, "p", "t");
    for commit in [false, true] {
        producer.send(0, "x");
        assert_eq!(producer.end(commit), 0);
    }
    let compacted = "topic create c --compact -c segment.ms=100 -c min.cleanable.dirty.ratio=0";
    command(&broker, compacted);
    produce(&broker, "c -K =", "a=0\nb=1\na=2");
    eventually("compaction and the commit marker", || {
        command(&broker, "consume c --offset start -e") == "1\n2\n"
            && command(&broker, "consume t -p 0 --offset start -e --committed") == "b\nc\nx\n"
    });
    broker.stop();
    let before = files(&fixture.path("data"));

    fixture.export(&[]);
    assert!(files(&fixture.path("data")) == before, "the source changed");
    for kind in ["partition", "record"] {
        let mut expected = fixture.dump("data", kind);
        expected.retain(|line| line["topic"] == "c" || line["topic"] == "t");
        let aborted = expected
            .iter_mut()
            .filter_map(|line| line.get_mut("aborted")?.as_array_mut());
        for transaction in aborted.flatten() {
            transaction[0] = (transaction[0].as_i64().unwrap() | EXPORTED_ID_BIT).into();
        }
        assert_eq!(fixture.dump("out", kind), expected);
    }
    assert_eq!(fixture.exported("partition", "log_start"), [0, 1, 0]);
    assert!(
        fixture
            .exported("batch", "compression")
            .contains(&json!("zstd"))
    );
    assert_eq!(fixture.dump("out", "fault"), Vec::<Value>::new());
}

#[test]
fn packed_segments_are_exported() {
    let fixture = Fixture::new();
    let broker = fixture.start(&[]);
    command(
        &broker,
        "topic create t -c segment.ms=100 -c segment.compression.delay.ms=0",
    );
    // Few records, because packing gets little CPU time on a busy machine.
    let values: Vec<String> = (0..20).map(|number| format!("{number:0>1000}")).collect();
    produce(&broker, "t -z zstd", &values.join("\n"));
    eventually("the first segment is packed", || {
        let bytes = fs::read(fixture.path("data/t-0/0.msg"));
        bytes.is_ok_and(|bytes| highwater_log::is_packed(&bytes))
    });
    broker.stop();

    fixture.export(&[]);
    assert_eq!(fixture.exported("record", "offset").len(), values.len());
    assert!(fixture.dump("out", "record") == fixture.dump("data", "record"));
}

#[test]
fn an_open_transaction_is_aborted() {
    let fixture = Fixture::new();
    let broker = fixture.start(&[]);
    command(&broker, "topic create t");
    let mut producer = TxnProducer::init(&broker.addr, "p", "t");
    producer.send(0, "x");
    broker.kill_when_flushed(&fixture.path("data"));

    fixture.export(&[]);
    let aborted = json!([[producer.producer_id | EXPORTED_ID_BIT, 0, 1]]);
    assert_eq!(fixture.exported("partition", "aborted"), [aborted]);
    assert_eq!(fixture.exported("partition", "last_stable"), [2]);
}

#[test]
fn a_commit_that_was_decided_before_a_crash_gets_its_marker() {
    let fixture = Fixture::new();
    let broker = fixture.start(&[]);
    command(&broker, "topic create t");
    let mut producer = TxnProducer::init(&broker.addr, "p", "t");
    producer.send(0, "x");
    assert_eq!(producer.end(true), 0);
    eventually("the end of the transaction", || {
        command(&broker, "txn describe p").contains("CompleteCommit")
    });
    broker.stop();
    // Remove the marker and the CompleteCommit record.
    for partition in ["data/t-0", "data/__transaction_state-0"] {
        let (path, ends) = segment(&fixture.path(partition));
        truncate(&path, ends[ends.len() - 2]);
    }
    forget_checkpoints(&fixture.path("data"));

    fixture.export(&[]);
    assert_eq!(fixture.exported("partition", "aborted"), [json!([])]);
    assert_eq!(fixture.exported("partition", "last_stable"), [2]);
}

#[test]
fn settings_and_offsets_of_the_selected_topics_are_written_for_kafkas_tools() {
    let fixture = Fixture::new();
    let broker = fixture.start(&[]);
    command(&broker, "config set message.max.bytes=5000");
    command(&broker, "topic create t -p 2 -c durability=replicated");
    for topic in ["kept -c retention.ms=1h", "other"] {
        command(&broker, &format!("topic create {topic}"));
    }
    produce(&broker, "t -p 1", "a\nb");
    for reset in ["g --topic t -p 1", "g --topic other", "old --topic kept"] {
        command(&broker, &format!("group reset {reset} --to end"));
    }
    command(&broker, "group delete old --yes");
    broker.stop();

    assert!(
        fixture
            .failure(1, &["--topic=u"])
            .contains("does not exist")
    );
    let internal = fixture.failure(1, &["--topic=__consumer_offsets"]);
    assert!(internal.contains("is internal"));
    fixture.export(&["--topic=t", "--topic=kept"]);
    assert_eq!(
        fixture.read("out/topics.txt"),
        "--topic=kept --partitions=1 --config=max.message.bytes=5000 --config=retention.ms=3600000\n\
         --topic=t --partitions=2 --config=max.message.bytes=5000 --config=retention.ms=-1\n"
    );
    assert_eq!(fixture.read("out/group-offsets.csv"), "\"g\",t,1,2\n");
    assert_eq!(fixture.read("out/groups.txt"), "g\n");
}

#[test]
fn state_that_is_not_exported_is_listed_and_needs_force() {
    let fixture = Fixture::with_records();
    let broker = fixture.start(&[]);
    command(&broker, "quota set client:meter --produce 1MB");
    broker.stop();
    let message = fixture.failure(1, &[]);
    assert!(
        message.contains("quotas: ") && message.contains("meter"),
        "{message}"
    );
    fixture.export(&["--force"]);
}

#[test]
fn exported_producer_ids_are_beyond_those_that_kafka_issues() {
    let fixture = Fixture::new();
    let broker = fixture.start(&[]);
    command(&broker, "topic create t");
    produce(&broker, "t", "a");
    broker.stop();
    fixture.export(&[]);
    let ids = fixture.exported("batch", "producer_id");
    assert!(ids[0].as_i64().unwrap() >= EXPORTED_ID_BIT, "{ids:?}");
}

#[test]
fn a_running_broker_is_rejected() {
    let fixture = Fixture::new();
    let _broker = fixture.start(&[]);
    assert!(fixture.failure(1, &[]).contains("a broker is running"));
}

#[test]
fn corrupt_and_missing_records_are_reported_and_nothing_is_written() {
    let fixture = Fixture::with_records();
    let (path, ends) = segment(&fixture.path("data/t-0"));
    let mut bytes = fs::read(&path).expect("the segment");
    bytes[ends[1] - 1] ^= 1;
    fs::write(&path, bytes).expect("written");
    let message = fixture.failure(6, &[]);
    assert!(message.contains(&text(&path)) && message.contains(&format!("byte {}", ends[0])));

    truncate(&path, ends[0]);
    assert!(fixture.failure(6, &[]).contains("[1, 2) are missing"));
    fs::remove_dir_all(fixture.path("data/t-0")).expect("removed");
    assert!(fixture.failure(6, &[]).contains("[0, 2) are missing"));
}

#[test]
fn a_torn_tail_after_a_crash_is_left_out() {
    let fixture = Fixture::with_records();
    let (path, ends) = segment(&fixture.path("data/t-0"));
    truncate(&path, ends[1] - 1);
    forget_checkpoints(&fixture.path("data"));

    let (code, message) = fixture.export_of(&[fixture.path("data")], &[]);
    assert_eq!(code, Some(0), "{message}");
    assert!(message.contains("t-0: left out an incomplete batch from offset 1 on"));
    assert_eq!(fixture.exported("record", "offset"), [0]);
}

#[test]
fn an_interrupted_export_is_replaced_but_a_complete_one_is_not() {
    let fixture = Fixture::with_records();
    fs::create_dir_all(fixture.path("out/export.tmp/old-0")).expect("created");
    fixture.export(&[]);
    assert_eq!(fixture.exported("partition", "topic"), ["t"]);
    assert!(!fixture.path("out/export.tmp").exists());

    fs::write(fixture.path("out/mine"), "mine").expect("written");
    let (code, message) = fixture.export_of(&[fixture.path("data")], &[]);
    assert!(
        code == Some(2) && message.contains("is not empty"),
        "{message}"
    );
    assert_eq!(fixture.read("out/mine"), "mine");
}

#[test]
fn a_cluster_needs_its_in_sync_replicas_and_the_longest_log_wins_after_a_crash() {
    let fixture = Fixture::new();
    // A journal could hold the records that this test removes.
    let broker = fixture.start(&[
        "--nodes=3",
        "-cjournal.bytes=0",
        "-cbroker.session.timeout.ms=30000",
    ]);
    command(&broker, "topic create t --replicas 3");
    produce(&broker, "t", "a");
    produce(&broker, "t", "b");
    broker.kill();
    let nodes = fixture.nodes();
    for node in [&nodes[0], &nodes[2]] {
        let (path, ends) = segment(&node.join("t-0"));
        truncate(&path, ends[0]);
        forget_checkpoints(node);
    }

    let (code, message) = fixture.export_of(&nodes[..1], &[]);
    assert!(
        code == Some(1) && message.contains("may have newer records of t-0"),
        "{message}"
    );
    for (dirs, more, end) in [
        (&nodes[..1], &["--allow-missing-replicas"][..], 1),
        (&nodes, &[], 2),
    ] {
        let (code, message) = fixture.export_of(dirs, more);
        assert_eq!(code, Some(0), "{message}");
        assert_eq!(fixture.exported("partition", "log_end"), [end]);
        fs::remove_dir_all(fixture.path("out")).expect("removed");
    }

    // After a clean shutdown, a record that an in-sync replica lacks was never committed.
    for node in &nodes {
        // The marker would vouch for a checkpoint from before the last appends.
        forget_checkpoints(node);
        fs::write(node.join("clean-shutdown"), "").expect("written");
    }
    let (code, message) = fixture.export_of(&nodes, &[]);
    assert!(
        code == Some(0) && message.contains("uncommitted records from offset 1"),
        "{message}"
    );
    assert_eq!(fixture.exported("partition", "log_end"), [1]);
}

#[test]
fn an_import_of_an_export_keeps_topic_settings_and_group_offsets() {
    let (fixture, consume) = (Fixture::new(), "consume c -g a,\"b --offset start -e");
    let start = || fixture.start(&["-cgroup.initial.rebalance.delay.ms=0"]);
    let broker = start();
    command(
        &broker,
        "topic create c -p 2 -c cleanup.policy=compact,delete -c retention.ms=30d -c segment.compression=zstd",
    );
    produce(&broker, "c -K =", "a=0");
    assert_eq!(command(&broker, consume), "0\n");
    produce(&broker, "c -K =", "b=1");
    broker.stop();
    fixture.export(&[]);
    let topics = fixture.read("out/topics.txt");
    assert!(topics.contains("compact"), "{topics}");

    let [data, out] = ["data", "out"].map(|it| text(&fixture.path(it)));
    fs::remove_dir_all(&data).expect("it exists");
    stdout_of(&["import", "--kafka-log-dir", &out, "-d", &data]);
    fs::remove_dir_all(&out).expect("it exists");
    fixture.export(&[]);
    assert_eq!(fixture.read("out/topics.txt"), topics);
    assert!(
        fixture
            .read("out/highwater-settings.txt")
            .contains("segment.compression=zstd")
    );
    assert_eq!(command(&start(), consume), "1\n");

    fs::write(fixture.path("out/group-offsets.csv"), "\"g\",c,0").expect("it is writable");
    let (_, message) = failure_of(&["import", "--kafka-log-dir", &out, "-d", &format!("{data}2")]);
    assert!(message.contains("group-offsets.csv: line 1"), "{message}");
}
