//! The shared cases: what is imported of them, and how it is served.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use kafka_protocol::messages::{GroupId, MetadataRequest, OffsetFetchRequest};
use kafka_protocol::protocol::StrBytes;
use serde_json::{Value, json};

use super::{consume, dump, import, partition_of};
use crate::harness::kafka_case::KafkaCase;
use crate::harness::txn_producer::{TxnProducer, retried};
use crate::harness::{Broker, eventually, failure_of, run, stdout_of};

#[test]
fn the_directories_of_real_brokers_are_imported() {
    ["broker-clean", "broker-killed"]
        .into_iter()
        .for_each(check);
}

#[test]
fn old_message_formats_are_imported() {
    ["legacy", "damage-legacy"].into_iter().for_each(check);
}

#[test]
fn what_a_crash_leaves_is_imported() {
    let cases = ["damage-tail", "damage-index", "damage-leftover"];
    cases.into_iter().for_each(check);
}

#[test]
fn corrupt_partitions_are_left_out_or_salvaged() {
    check("damage-corrupt");
}

#[test]
fn imported_data_is_served_as_kafka_served_it() {
    let case = imported("broker-killed", "data");
    let broker = Broker::start(&case.scratch.path().join("node"), &[]);
    assert_served(&case, &broker.addr);
    let used = lines(&case, "batch").filter_map(|it| it["producer_id"].as_i64());
    let mut producer = TxnProducer::init(&broker.addr, "new", "transfers");
    assert!(Some(producer.producer_id) > used.max());
    producer.send(1, "new");
    assert_eq!(producer.end(true), 0);
    // It follows the transaction that was open.
    eventually("the new record", || {
        consume(&broker.addr, "transfers", "%p %o %K", &["--committed"])
            .iter()
            .any(|it| it.starts_with("1 66 "))
    });
    let settings = stdout_of(&["topic", "describe", "stations", "-b", &broker.addr]);
    assert!(settings.contains("compact"), "{settings}");
    let status = stdout_of(&[
        "cluster",
        "upgrade",
        "status",
        "-o",
        "json",
        "-b",
        &broker.addr,
    ]);
    let status: serde_json::Value = serde_json::from_str(&status).expect("the output is JSON");
    assert_eq!(status["level"], highwater_types::ClusterLevel::LATEST.0);
}

#[test]
fn old_message_formats_are_served_across_restarts() {
    let case = imported("legacy", "data");
    let node = case.scratch.path().join("node");
    // The first leader of `v-edges` has the last epoch that there is.
    assert_eq!(Broker::start(&node, &[]).stop().0, Some(0));
    assert_served(&case, &Broker::start(&node, &[]).addr);
}

#[test]
fn an_imported_node_grows_into_a_cluster_that_can_lose_it() {
    let case = imported("broker-killed", "data/node-1");
    let node = case.scratch.path().join("node");
    let broker = Broker::start(&node, &["--nodes", "3"]);
    stdout_of(&["cluster", "status", "--wait", "60", "-b", &broker.addr]);
    assert_eq!(broker.stop().0, Some(0));
    fs::remove_dir_all(node.join("data/node-1")).expect("it is not in use");
    let broker = Broker::start(&node, &["--nodes", "3"]);
    stdout_of(&["cluster", "status", "--wait", "60", "-b", &broker.addr]);
    assert_served(&case, &broker.addr);
}

#[test]
fn a_partition_whose_epochs_are_exhausted_gets_no_replicas() {
    let case = imported("legacy", "data/node-1");
    let broker = Broker::start(&case.scratch.path().join("node"), &["--nodes", "3"]);
    let reassign = |topic| {
        [
            "cluster", "reassign", topic, "--to", "2,3", "-r2", "--yes", "--wait", "60", "-b",
        ]
    };
    let (_, message) = failure_of(&[&reassign("v-edges")[..], &[&broker.addr]].concat());
    assert!(message.contains("too close to 2^31"), "{message}");
    for topic in ["v0-gaps", "v-upgraded", "v.dash-7"] {
        stdout_of(&[&reassign(topic)[..], &[&broker.addr]].concat());
    }
    assert_served(&case, &broker.addr);
}

/// Imports a case with and without `--salvage`, and compares the result with its expectation.
fn check(name: &str) {
    let case = KafkaCase::unpack(name);
    let before = files(&case.data);
    let refused = case.about["refused"].as_array().expect("a list");
    for salvage in [false, true] {
        if salvage && refused.is_empty() {
            continue;
        }
        let out = case.scratch.path().join(format!("out-{salvage}"));
        let imported = import(&[&case.data], &out, &["--salvage"][..usize::from(salvage)]);
        let code = if salvage {
            &json!(0)
        } else {
            &case.about["import_exit"]
        };
        assert_eq!(&json!(imported.code), code, "{name}: {}", imported.stderr);

        let fault = |line| {
            pick(
                line,
                &["topic", "partition", "file", "position", "fault", "class"],
            )
        };
        let found: BTreeSet<_> = imported.faults.iter().map(fault).collect();
        let allowed: BTreeSet<_> = lines(&case, "fault").map(fault).collect();
        let needed = lines(&case, "fault").filter(|it| it["must"] == true);
        let needed: BTreeSet<_> = needed.map(fault).collect();
        assert_eq!(found.difference(&allowed).next(), None, "{name}: extra");
        assert_eq!(needed.difference(&found).next(), None, "{name}: missing");

        assert!(!imported.stderr.contains("ISR"), "{}", imported.stderr);

        let dumped = dump(&out);
        let left_out = case.about["left_out"].as_array().expect("a list");
        let is_kept = |line: &&Value| {
            let name = json!(partition_of(line));
            !left_out.contains(&name) && (salvage || !refused.contains(&name))
        };
        assert!(dumped.iter().all(|line| is_kept(&line)), "{name}");
        let found = comparable(&mut dumped.iter());
        let expected = comparable(&mut case.expected.iter().filter(is_kept));
        for (found, expected) in found.iter().zip(&expected) {
            assert_eq!(found, expected, "{name}");
        }
        assert_eq!(found.len(), expected.len(), "{name}");
        for name in refused.iter().filter_map(Value::as_str) {
            assert!(imported.stderr.contains(name), "{}", imported.stderr);
        }
    }
    assert!(files(&case.data) == before, "{name} was changed");
}

/// What must be equal in the dumps before and after an import.
fn comparable(lines: &mut dyn Iterator<Item = &Value>) -> Vec<String> {
    let (mut all, mut batch) = (Vec::new(), &Value::Null);
    for line in lines.filter(|line| !partition_of(line).starts_with("__")) {
        let number = |line: &Value, key| line[key].as_i64().expect("a number");
        match line["kind"].as_str() {
            Some("partition") => {
                let keys = ["topic", "partition", "log_start", "log_end", "last_stable"];
                all.push(pick(line, &keys) + &pick(line, &["epochs", "aborted"]));
            }
            Some("batch") => batch = line,
            Some("record") => {
                let delta = number(line, "offset") - number(batch, "base_offset");
                let sequence = Some(number(batch, "base_sequence")).filter(|it| *it >= 0);
                let sequence = sequence.map(|it| (it + delta) % (1 << 31));
                let record = [
                    "topic",
                    "partition",
                    "offset",
                    "timestamp",
                    "timestamp_type",
                ];
                let record = pick(line, &record) + &pick(line, &["key", "value", "headers"]);
                let producer = pick(batch, &["producer_id", "producer_epoch", "transactional"]);
                let rest = pick(batch, &["leader_epoch", "control"]);
                all.push(format!("{record}{producer}{rest}{sequence:?}"));
            }
            _ => {}
        }
    }
    all
}

/// Asserts that consumers see the records and committed offsets of `case` at `addr`.
fn assert_served(case: &KafkaCase, addr: &str) {
    for topic in topics(case) {
        let (mut all, mut committed) = (Vec::new(), Vec::new());
        let (mut partition, mut batch) = (&Value::Null, &Value::Null);
        for line in case.expected.iter().filter(|it| it["topic"] == topic) {
            match line["kind"].as_str() {
                Some("partition") => partition = line,
                Some("batch") => batch = line,
                Some("record") if batch["control"] == false => {
                    let shown = format!("{} {}", line["partition"], line["offset"]);
                    committed.extend(is_committed(case, partition, batch).then(|| shown.clone()));
                    all.push(shown);
                }
                _ => {}
            }
        }
        all.sort();
        committed.sort();
        assert_eq!(
            consume(addr, topic, "%p %o", &["--uncommitted"]),
            all,
            "{topic}"
        );
        if committed != all {
            eventually("the abort of open transactions", || {
                let preparing = ["txn", "list", "--state", "PrepareAbort", "-o", "json", "-b"];
                run(&[&preparing[..], &[addr]].concat()).stdout.trim_ascii() == b"[]"
            });
            let found = consume(addr, topic, "%p %o", &["--committed"]);
            assert_eq!(found, committed, "{topic}");
        }
    }
    assert_metadata_continues(case, addr);
    for expected in case.about["groups"].as_array().expect("a list") {
        let group = expected["group"].as_str().expect("a name");
        assert!(
            committed_offsets(addr, group).contains(expected),
            "{expected}"
        );
    }
}

/// Whether `read_committed` consumers get `batch`, once open transactions have been aborted.
fn is_committed(case: &KafkaCase, partition: &Value, batch: &Value) -> bool {
    if batch["transactional"] == false {
        return true;
    }
    let is_same = |other: &Value, key: &str| other[key] == batch[key];
    let marker = lines(case, "batch").find(|it| {
        it["control"] == true
            && it["base_offset"].as_i64() > batch["base_offset"].as_i64()
            && ["topic", "partition", "producer_id"]
                .iter()
                .all(|key| is_same(it, key))
    });
    let mut aborted = partition["aborted"].as_array().expect("a list").iter();
    marker.is_some_and(|marker| aborted.all(|it| it[2] != marker["base_offset"]))
}

/// Asserts that topics have Kafka's ids, and leader epochs above Kafka's.
fn assert_metadata_continues(case: &KafkaCase, addr: &str) {
    let metadata = retried(
        addr,
        &MetadataRequest::default().with_topics(None),
        12,
        |_| 0,
    );
    for line in lines(case, "partition").filter(|it| !partition_of(it).starts_with("__")) {
        let mut topics = metadata.topics.iter();
        let topic =
            topics.find(|it| it.name.as_ref().map(|it| it.as_str()) == line["topic"].as_str());
        let topic = topic.expect("the topic exists");
        let id = highwater_types::TopicId::from_uuid(topic.topic_id).kafka_text();
        assert!(line["topic_id"].is_null() || line["topic_id"] == id);
        let mut partitions = topic.partitions.iter();
        let found = partitions.find(|it| line["partition"] == it.partition_index);
        let last = line["epochs"]
            .as_array()
            .and_then(|it| it.last()?[0].as_i64());
        assert!(found.map(|it| i64::from(it.leader_epoch)) > last, "{line}");
    }
}

/// The offsets of `group`, in the form of a case's `groups`.
fn committed_offsets(addr: &str, group: &str) -> Vec<Value> {
    let key = StrBytes::from_string(group.to_owned());
    let find = kafka_protocol::messages::FindCoordinatorRequest::default().with_key(key.clone());
    let found = retried(addr, &find, 3, |it| it.error_code);
    let fetch = OffsetFetchRequest::default().with_group_id(GroupId(key));
    let addr = format!("{}:{}", found.host, found.port);
    let mut offsets = Vec::new();
    for topic in retried(&addr, &fetch.with_topics(None), 7, |it| it.error_code).topics {
        offsets.extend(topic.partitions.iter().map(|it| {
            json!({
                "group": group,
                "partition": format!("{}-{}", topic.name.as_str(), it.partition_index),
                "offset": it.committed_offset,
                "leader_epoch": Some(it.committed_leader_epoch).filter(|it| *it >= 0),
                "metadata": it.metadata.as_deref(),
            })
        }));
    }
    offsets
}

/// Unpacks a case, and imports it into `out` in the directory `node` beside it.
fn imported(name: &str, out: &str) -> KafkaCase {
    let case = KafkaCase::unpack(name);
    let out = case.scratch.path().join("node").join(out);
    import(&[&case.data], &out, &[]).assert(0, "Imported");
    case
}

fn lines<'a>(case: &'a KafkaCase, kind: &'a str) -> impl Iterator<Item = &'a Value> {
    case.expected.iter().filter(move |it| it["kind"] == kind)
}

fn topics(case: &KafkaCase) -> BTreeSet<&str> {
    let topics = lines(case, "partition").filter_map(|it| it["topic"].as_str());
    topics.filter(|it| !it.starts_with("__")).collect()
}

fn pick(line: &Value, keys: &[&str]) -> String {
    keys.iter().map(|key| format!("{} ", line[key])).collect()
}

/// Every file and directory below `dir`, with its size and modification time.
fn files(dir: &Path) -> BTreeSet<(PathBuf, u64, SystemTime)> {
    let found = fs::metadata(dir).expect("it exists");
    let modified = found.modified().expect("Linux has it");
    let mut all = BTreeSet::from([(dir.to_owned(), found.len(), modified)]);
    for entry in fs::read_dir(dir).into_iter().flatten() {
        all.extend(files(&entry.expect("it is readable").path()));
    }
    all
}
