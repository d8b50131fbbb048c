//! The choice among the replicas of several brokers, and what Kafka's internal topics decide.

use std::fs;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_protocol_kafka::batch::attribute;

use super::kafka_dir::{SEGMENT, append, batch_of, corrupt, create, write_log};
use super::{consume, dump, import, partition_of};
use crate::harness::{Broker, eventually, run_with_input};

/// The values in a partition of the data directory `out`.
pub fn values(out: &Path, partition: &str) -> Vec<String> {
    let mut lines = dump(out);
    lines.retain(|line| line["kind"] == "record" && partition_of(line) == partition);
    let values = lines.iter().filter_map(|line| line["value"].as_str());
    let values = values.map(|it| BASE64_STANDARD.decode(it).expect("it is base64"));
    values.flat_map(String::from_utf8).collect()
}

fn set_topic_id(dir: &Path, partition: &str, id: &str) {
    let text = format!("version: 0\ntopic_id: {id}");
    fs::write(dir.join(partition).join("partition.metadata"), text).expect("it is writable");
}

#[test]
fn the_most_complete_replica_is_imported() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let [a, b] = ["a", "b"].map(|name| create(root.path(), name, "c"));
    let all = [(0, "one"), (0, "two"), (0, "three")];
    write_log(&a, "longer-0", &all[..1]);
    write_log(&b, "longer-0", &all);
    write_log(&a, "diverged-0", &all);
    write_log(&b, "diverged-0", &[(0, "one"), (1, "new")]);
    write_log(&a, "corrupt-0", &all);
    write_log(&b, "corrupt-0", &all);
    corrupt(&a, "corrupt-0", "two");
    write_log(&a, "spread-0", &all[..1]);
    write_log(&b, "spread-1", &all[1..2]);
    for (sources, out) in [([&*a, &*b], "ab"), ([&*b, &*a], "ba")] {
        let out = root.path().join(out);
        import(&sources, &out, &[]).assert(0, "5 partitions of 4 topics");
        assert_eq!(values(&out, "longer-0"), ["one", "two", "three"]);
        assert_eq!(values(&out, "diverged-0"), ["one", "new"]);
        assert_eq!(values(&out, "corrupt-0"), ["one", "two", "three"]);
        assert_eq!(values(&out, "spread-1"), ["two"]);
    }
}

#[test]
fn a_corrupt_replica_is_not_replaced_by_a_shorter_one_and_its_offsets_are_not_reused() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let [a, b] = ["a", "b"].map(|name| create(root.path(), name, "c"));
    let all = [(0, "one"), (0, "two"), (0, "three")];
    write_log(&a, "t-0", &all);
    write_log(&b, "t-0", &all[..1]);
    write_log(&b, "t-1", &all[..1]);
    corrupt(&a, "t-0", "two");
    let salvaged = root.path().join("salvaged");
    import(&[&a, &b], &salvaged, &["--salvage"]).assert(0, "t-0: salvaged");
    assert_eq!(values(&salvaged, "t-0"), ["one", "three"]);

    import(&[&a, &b], &root.path().join("data"), &[]).assert(1, "lack its newest records");
    let broker = Broker::start(root.path(), &[]);
    run_with_input(&["produce", "t", "-p", "0", "-b", &broker.addr], "new\n");
    assert_eq!(
        consume(&broker.addr, "t", "%p %o %v", &[]),
        ["0 3 new", "1 0 one"]
    );
}

#[test]
fn directories_that_contradict_each_other_are_rejected() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let [a, b] = ["a", "b"].map(|name| create(root.path(), name, "c"));
    let (other, out) = (create(root.path(), "other", "d"), root.path().join("out"));
    for (dir, id) in [
        (&a, "BBBBBBBBBBBBBBBBBBBBBA"),
        (&b, "CCCCCCCCCCCCCCCCCCCCCA"),
    ] {
        write_log(dir, "t-0", &[(0, "one")]);
        set_topic_id(dir, "t-0", id);
    }
    import(&[&a, &other], &out, &[]).assert(2, "Import one cluster at a time");
    import(&[&a, &b], &out, &["--salvage"]).assert(1, "has another topic id");
    assert!(!out.join("t-0").exists());
}

#[test]
fn a_metadata_snapshot_and_the_log_after_it_describe_the_topics() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let [a, b] = ["a", "b"].map(|name| create(root.path(), name, "c"));
    let id = [0xff; 16];
    let on_broker_1 = b"\x02\0\0\0\x01\x02\0\0\0\x01\x01\x01\0\0\0\x01\0\0\0\x07";
    let partition = |index| [&[1, 3, 0, 0, 0, 0, index], &id[..], on_broker_1].concat();
    let retention = |ms: &[u8]| [b"\x01\x04\0\x02\x02t\x0dretention.ms\x03", ms].concat();
    let topic = [&b"\x01\x02\0\x02t"[..], &id].concat();
    let dir = a.join("__cluster_metadata-0");
    let snapshot = dir.join("00000000000000000009-0000000001.checkpoint");
    for (offset, value) in (0..).zip([topic, partition(0), retention(b"-1")]) {
        append(&snapshot, &batch_of(offset, 1, None, &value));
    }
    let mut footer = batch_of(3, 1, Some(&[0, 0, 0, 4]), &[0; 3]);
    footer.header.attributes = attribute::CONTROL;
    append(&snapshot, &footer);
    let log = dir.join("00000000000000000008.log");
    append(&log, &batch_of(8, 1, None, &retention(b"10")));
    append(&log, &batch_of(9, 1, None, &partition(1)));
    write_log(&a, "t-0", &[(0, "current")]);
    set_topic_id(&a, "t-0", "_____________________w");
    write_log(&b, "t-0", &[(9, "of a"), (9, "deleted topic")]);
    set_topic_id(&b, "t-0", "BBBBBBBBBBBBBBBBBBBBBA");

    let out = root.path().join("data");
    let imported = import(&[&a, &b], &out, &[]);
    imported.assert(1, "t-1: no directory has a replica");
    assert!(
        !imported.stderr.contains("retention"),
        "{}",
        imported.stderr
    );
    assert_eq!(values(&out, "t-0"), ["current"]);
}

#[test]
fn a_transaction_that_kafka_had_decided_to_commit_is_committed() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let dir = create(root.path(), "kafka", "c");
    let log = dir.join("t-0").join(SEGMENT);
    // An earlier marker of producer 8, from a coordinator in epoch 9.
    let marker = batch_of(0, 0, Some(&[0, 0, 0, 1]), &[0, 0, 0, 0, 0, 9]);
    let mut marker = marker.with_producer(8, 0, -1);
    marker.header.attributes = attribute::TRANSACTIONAL | attribute::CONTROL;
    append(&log, &marker);
    for (offset, producer, value) in [(1, 7, "undecided"), (2, 8, "decided")] {
        let mut batch = batch_of(offset, 0, None, value.as_bytes()).with_producer(producer, 0, 0);
        batch.header.attributes = attribute::TRANSACTIONAL;
        append(&log, &batch);
    }
    let prepare_commit =
        b"\0\0\0\0\0\0\0\0\0\x08\0\0\0\0\0\0\x02\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\0";
    let state = batch_of(0, 0, Some(b"\0\0\0\x01x"), prepare_commit);
    append(&dir.join("__transaction_state-0").join(SEGMENT), &state);

    import(&[&dir], &root.path().join("data"), &[]).assert(0, "a committed transaction");
    let broker = Broker::start(root.path(), &[]);
    eventually("both markers", || {
        consume(&broker.addr, "t", "%v", &["--committed"]) == ["decided"]
    });
}
