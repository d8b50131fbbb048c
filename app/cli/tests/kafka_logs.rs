//! `log dump` and `log verify` on the data directories of real Kafka brokers, and the same JSON
//! lines for Highwater's own.

use std::fs;

use highwater_kafka_log::{DataDir, Start};
use highwater_types::Offset;
use serde_json::{Value, json};

use crate::harness::kafka_case::{KafkaCase, json_lines};
use crate::harness::{Broker, failure_of, run, run_with_input, stdout_of, succeeded, text};

#[test]
fn a_cleanly_stopped_broker_is_read() {
    check_case("broker-clean");
}

#[test]
fn a_killed_broker_is_read() {
    check_case("broker-killed");
}

#[test]
fn formats_v0_and_v1_are_read() {
    check_case("legacy");
}

#[test]
fn torn_tails_are_reported() {
    check_case("damage-tail");
}

#[test]
fn corruption_is_reported() {
    check_case("damage-corrupt");
}

#[test]
fn wrong_indexes_are_reported() {
    check_case("damage-index");
}

#[test]
fn leftovers_are_resolved_and_reported() {
    check_case("damage-leftover");
}

#[test]
fn corruption_in_v0_and_v1_is_reported() {
    check_case("damage-legacy");
}

fn check_case(name: &str) {
    let case = KafkaCase::unpack(name);
    check_dump(&case);
    check_verify(&case);
    check_lookups(&case);
    check_every_seek(&case);
}

fn dump(path: &str, more: &[&str]) -> Vec<Value> {
    json_lines(&stdout_of(
        &[&["log", "dump", "-o", "json", path], more].concat(),
    ))
}

fn of_kind(lines: &[Value], kind: &str) -> Vec<Value> {
    let lines = lines.iter().filter(|line| line["kind"] == kind);
    lines.cloned().collect()
}

fn directory_of(line: &Value) -> String {
    let topic = line["topic"].as_str().unwrap_or_default();
    format!("{topic}-{}", line["partition"])
}

fn check_dump(case: &KafkaCase) {
    let found = dump(&text(&case.data), &[]);
    let is_data = |line: &&Value| line["kind"] != "fault";
    let mut found_data = found.iter().filter(is_data);
    for expected in case.expected.iter().filter(is_data) {
        assert_eq!(found_data.next(), Some(expected));
    }
    assert_eq!(found_data.next(), None);

    let mut faults = of_kind(&found, "fault");
    for mut expected in of_kind(&case.expected, "fault") {
        let must = expected.as_object_mut().expect("an object").remove("must");
        match faults.iter().position(|fault| *fault == expected) {
            Some(at) => drop(faults.remove(at)),
            None => assert_eq!(must, Some(json!(false)), "{expected} is not in {faults:?}"),
        }
    }
    assert!(faults.is_empty(), "unexpected: {faults:?}");

    // One partition directory alone has the log start offset and shutdown state of its parent.
    for partition in of_kind(&found, "partition").iter().rev().take(4) {
        let name = directory_of(partition);
        let own = found.iter().filter(|line| directory_of(line) == name);
        let alone = dump(&text(&case.data.join(&name)), &[]);
        assert!(alone.iter().eq(own), "{name}");
    }
}

fn check_verify(case: &KafkaCase) {
    let output = run(&["log", "verify", "-o", "json", &text(&case.data)]);
    let report: Value = serde_json::from_slice(&output.stdout).expect("one JSON value");
    let partitions = report["partitions"].as_array().expect("a list").iter();
    let corrupt = partitions.filter(|partition| partition["corrupt"] == true);
    let mut corrupt: Vec<_> = corrupt.map(|it| it["partition"].clone()).collect();
    corrupt.sort_by_key(Value::to_string);
    assert_eq!(json!(corrupt), case.about["refused"]);
    let is_corrupt = !corrupt.is_empty();
    assert_eq!(output.status.code(), Some(if is_corrupt { 6 } else { 0 }));
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(message.contains("--salvage"), is_corrupt, "{message}");
}

fn check_lookups(case: &KafkaCase) {
    for lookup in case.about["lookups"].as_array().expect("a list") {
        let name = lookup["partition"].as_str().expect("a name");
        let (option, value) = match lookup.get("offset") {
            Some(offset) => ("--offset", offset.to_string()),
            None => ("--timestamp", lookup["timestamp"].to_string()),
        };
        let path = text(&case.data.join(name));
        let found = of_kind(&dump(&path, &[option, &value, "--limit", "3"]), "record");
        let expected = case.expected.iter();
        let expected = expected.filter(|it| it["kind"] == "record" && directory_of(it) == name);
        let expected = expected.skip_while(|record| record["offset"] != lookup["first"]);
        assert!(found.iter().eq(expected.take(3)), "{lookup}: {found:?}");
    }
}

/// Seeks to the offset and the timestamp of every record, and just past them.
fn check_every_seek(case: &KafkaCase) {
    let records = of_kind(&case.expected, "record");
    let data = DataDir::open(&case.data).expect("a data directory");
    for records in records.chunk_by(|a, b| directory_of(a) == directory_of(b)) {
        let name = directory_of(&records[0]);
        if case.about["refused"]
            .as_array()
            .expect("a list")
            .contains(&json!(name))
        {
            continue;
        }
        let dir = data.partitions.iter().find(|dir| dir.path.ends_with(&name));
        let log = dir.expect("it is listed").open().expect("it is readable");
        let first = |start| {
            let mut reader = log.seek(start);
            while let Some(batch) = reader.next_batch().expect("it is readable") {
                if let Some(record) = batch.records().next() {
                    return Some(record.offset.wire());
                }
            }
            None
        };
        let number = |record: &Value, name: &str| record[name].as_i64().expect("a number");
        let pair = |record| (number(record, "offset"), number(record, "timestamp"));
        let pairs: Vec<(i64, i64)> = records.iter().map(pair).collect();
        for (offset, timestamp) in pairs.iter().flat_map(|&(o, t)| [(o, t), (o + 1, t + 1)]) {
            let expected = pairs.iter().find(|pair| pair.0 >= offset);
            let found = first(Start::Offset(Offset(offset as u64)));
            assert_eq!(found, expected.map(|pair| pair.0), "{name} at {offset}");
            let expected = pairs.iter().find(|pair| pair.1 >= timestamp);
            let found = first(Start::Timestamp(timestamp));
            assert_eq!(found, expected.map(|pair| pair.0), "{name} at {timestamp}");
        }
    }
}

#[test]
fn the_text_form_shows_batches_and_faults() {
    let case = KafkaCase::unpack("damage-corrupt");
    let path = text(&case.data.join("flip-first-0"));
    let fault = "corrupt: flip-first-0/00000000000000000000.log at byte 0: crc: ";
    let dumped = stdout_of(&["log", "dump", &path]);
    assert!(dumped.starts_with("flip-first-0  offsets [0, "), "{dumped}");
    assert!(
        dumped.contains(" bytes  v2") && dumped.contains(fault),
        "{dumped}"
    );
    let verified = String::from_utf8(run(&["log", "verify", &path]).stdout).expect("text");
    assert!(
        verified.contains("CORRUPT") && verified.contains(fault),
        "{verified}"
    );
}

#[test]
fn an_unreadable_partition_fails_the_command_after_the_others_are_printed() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    std::os::unix::fs::symlink("/nonexistent", dir.path().join("a-0")).expect("a link");
    fs::create_dir(dir.path().join("b-0")).expect("a directory");
    fs::write(dir.path().join("b-0/00000000000000000007.log"), "").expect("a file");
    let output = run(&["log", "dump", "-o", "json", &text(dir.path())]);
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("a-0: No such file"));
    let lines = json_lines(&String::from_utf8_lossy(&output.stdout));
    assert_eq!(
        (&lines[0]["topic"], &lines[0]["log_end"]),
        (&json!("b"), &json!(7))
    );
    assert_eq!(failure_of(&["log", "verify", &text(dir.path())]).0, Some(1));
}

#[test]
fn a_highwater_directory_gives_the_same_lines() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    let args = ["produce", "t", "-i", "jsonl", "-b", &broker.addr];
    for timestamps in [[1_000, 3_000], [2_000, 5_000], [4_000, 6_000]] {
        let line = |timestamp| format!("{}\n", json!({"value": "v", "timestamp": timestamp}));
        succeeded(&args, run_with_input(&args, &timestamps.map(line).concat()));
    }
    stdout_of(&[
        "topic",
        "delete-records",
        "-p",
        "0",
        "t",
        "--before",
        "1",
        "--yes",
        "-b",
        &broker.addr,
    ]);
    assert_eq!(broker.stop().0, Some(0));
    let path = text(&dir.path().join("data/t-0"));

    let lines = dump(&path, &[]);
    let partition = json!({
        "kind": "partition", "topic": "t", "partition": 0, "topic_id": lines[0]["topic_id"],
        "log_start": 1, "log_end": 6, "last_stable": 6, "epochs": [[0, 1]], "aborted": [],
    });
    let record = json!({
        "kind": "record", "topic": "t", "partition": 0, "offset": 1, "timestamp": 3_000,
        "timestamp_type": "create", "key": null, "value": "dg==", "headers": [],
    });
    assert_eq!((&lines[0], &lines[2]), (&partition, &record));
    let offsets = |more: &[&str]| -> Value {
        let records = of_kind(&dump(&path, more), "record");
        records.iter().map(|it| it["offset"].clone()).collect()
    };
    assert_eq!(offsets(&["--offset", "3", "--limit", "2"]), json!([3, 4]));
    assert_eq!(offsets(&["--timestamp", "3001"]), json!([3, 4, 5]));
    assert_eq!(offsets(&["--timestamp", "6001"]), json!([]));

    let file = dir.path().join("data/t-0/0.msg");
    let whole = fs::read(&file).expect("the segment");
    fs::write(&file, [&whole[..], b"torn"].concat()).expect("it can be written");
    let fault = json!({
        "kind": "fault", "topic": "t", "partition": 0, "file": "t-0/0.msg",
        "position": whole.len(), "fault": "torn", "class": "tail",
    });
    let verified = stdout_of(&["log", "verify", "-o", "jsonl", &path]);
    assert_eq!(json_lines(&verified), [partition, fault]);
}
