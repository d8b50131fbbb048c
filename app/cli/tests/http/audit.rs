//! The audit log of all three interfaces, on standard error and in its topic.

use std::process::Output;

use super::*;
use crate::harness::{run_with_input, succeeded};

const SECRET: &str = "hunter2";

/// Commands that succeed, each with the action, the resource and a part of the details of its record.
const CHANGES: [(&str, [&str; 3]); 11] = [
    (
        "topic create t -c segment.ms=77777",
        ["CreateTopics", "topic:t", "segment.ms=77777"],
    ),
    (
        "topic alter t --partitions 7",
        ["CreatePartitions", "topic:t", "partitions=7"],
    ),
    (
        "topic delete-records -y t --partition 0 --before end",
        ["DeleteRecords", "topic:t", "before=0"],
    ),
    (
        "acl allow ann write topic:t",
        ["CreateAcls", "acl:User:ann", "write topic:t"],
    ),
    (
        "acl delete -y ann write topic:t",
        ["DeleteAcls", "acl:User:ann", "write topic:t"],
    ),
    (
        "quota set user:ann --produce 1MiB",
        ["AlterClientQuotas", "quota:user=ann", "=1048576"],
    ),
    (
        "map set a/# t",
        [
            "IncrementalAlterConfigs",
            "cluster:kafka-cluster",
            "a/# -> t",
        ],
    ),
    (
        "config set ssl.key.password=hunter2",
        [
            "IncrementalAlterConfigs",
            "cluster:kafka-cluster",
            "[hidden]",
        ],
    ),
    ("topic create u", ["CreateTopics", "topic:u", ""]),
    ("topic delete -y u", ["DeleteTopics", "topic:u", ""]),
    // The audit topic must not inherit it.
    (
        "config set message.max.bytes=1",
        [
            "IncrementalAlterConfigs",
            "cluster:kafka-cluster",
            "bytes=1",
        ],
    ),
];

const REJECTED: [&str; 6] = [
    "produce __audit_log",
    "topic delete -y __audit_log",
    "topic delete-records -y __audit_log --partition 0 --before end",
    "topic alter -y __audit_log -c retention.ms=1",
    "topic alter __audit_log --partitions 9",
    "config set -y mqtt.bridges=mqtt://ann:hunter2@host",
];

fn start(nodes: &str) -> Site {
    let dir = tempfile::tempdir().expect("a temporary directory");
    stdout_of(&["secure", "init", &text(dir.path())]);
    let log = fs::File::create(dir.path().join("log")).expect("it is writable");
    let args = format!(
        "--config broker.toml --mqtt-tls 127.0.0.1:0 --https 127.0.0.1:0 --log-format json \
         -c audit.topic.enable=true {nodes}"
    );
    Site::start_with_log(dir, &args, log.into())
}

/// Runs a command as the administrator. The broker varies, so that some requests are forwarded.
fn run(site: &Site, line: &str) -> Output {
    let login = text(&site.dir.path().join("client.properties"));
    let brokers = site.ready["brokers"].as_array().expect("a list");
    let broker = brokers[line.len() % brokers.len()]
        .as_str()
        .expect("an address");
    let login = ["--client-config", &login, "-b", broker];
    let input = if line.starts_with("produce") {
        "forged\n"
    } else {
        ""
    };
    run_with_input(&line.split(' ').chain(login).collect::<Vec<_>>(), input)
}

/// Causes records of every category and interface. Returns some fields of each expected record.
fn exercise(site: &Site) -> Vec<Value> {
    let (client, ann) = (site.https(None), basic("ann", SECRET));
    site.set_password("ann", SECRET);
    site.admin("acl allow ann publish mqtt:own");
    let clear = json!({"topic": "own", "payload": null, "retain": true}).to_string();
    assert_eq!(
        client
            .post("/api/mqtt/publish", &[JSON, &ann], &clear)
            .status,
        200
    );
    assert_eq!(client.get("/api/group?name=a%0A%22b", &[&ann]).status, 403);
    assert_eq!(log_in(&client, SECRET, "ann").status, 401);
    let dir = text(site.dir.path());
    let as_ann = format!("--user ann --password-file {dir}/new.password");
    assert!(
        !run(site, &format!("topic create denied {as_ann}"))
            .status
            .success()
    );
    let mqtt = site.ready["mqtt_tls"].as_str().expect("an address");
    let publish =
        format!("pub other x -q 1 --mqtt {mqtt} --client-config {dir}/client.properties {as_ann}");
    assert_eq!(
        failure_of(&publish.split(' ').collect::<Vec<_>>()).0,
        Some(4)
    );
    run(site, "session delete none");
    eventually("the topic", || {
        run(site, "topic describe __audit_log").status.success()
    });
    for line in REJECTED {
        assert!(!run(site, line).status.success(), "{line}");
    }
    let mut expected = vec![
        json!({"resource": "user:ann", "details": "set SCRAM-SHA-256"}),
        json!({"action": "DeleteRetained", "principal": "User:ann", "listener": "HTTPS"}),
        json!({"outcome": "denied", "resource": "group:a\n\"b", "interface": "http"}),
        json!({"outcome": "denied", "resource": "topic:denied", "interface": "kafka"}),
        json!({"outcome": "denied", "resource": "mqtt:other", "interface": "mqtt"}),
        json!({"action": "login", "principal": "", "client_address": "127.0.0.1"}),
        json!({"action": "DeleteSession", "resource": "session:none"}),
        json!({"resource": "topic:__audit_log", "reason": "PolicyViolation"}),
    ];
    for (line, [action, resource, details]) in CHANGES {
        succeeded(&[line], run(site, line));
        expected.push(json!({
            "principal": "User:admin", "client_address": "127.0.0.1", "interface": "kafka",
            "action": action, "resource": resource, "details": details, "outcome": "success",
        }));
    }
    expected
}

/// How many JSON lines have the `expected` fields. The details need only contain the expected text.
fn count(lines: &str, expected: &Value) -> usize {
    let records = lines
        .lines()
        .map(|it| serde_json::from_str::<Value>(it).expect("a line is JSON"));
    let matches = |record: &Value| {
        expected
            .as_object()
            .expect("an object")
            .iter()
            .all(
                |(name, value)| match (record[name].as_str(), value.as_str()) {
                    (Some(details), Some(part)) if name == "details" => details.contains(part),
                    (found, wanted) => found == wanted,
                },
            )
    };
    records.filter(matches).count()
}

fn check(nodes: &str) {
    let site = start(nodes);
    let (expected, mut topic) = (exercise(&site), String::new());
    let began = Instant::now();
    while began.elapsed() < LIMIT / 4 && expected.iter().any(|it| count(&topic, it) == 0) {
        topic = succeeded(&[], run(&site, "consume __audit_log --offset start -e"));
    }
    site.broker.stop();
    let log = fs::read_to_string(site.dir.path().join("log")).expect("it is readable");
    for lines in [topic, log] {
        assert!(!lines.contains(SECRET), "{lines}");
        for record in &expected {
            assert_eq!(count(&lines, record), 1, "{record} in {lines}");
        }
    }
}

#[test]
fn one_node_records_each_event_once_and_no_secret() {
    check("");
}

#[test]
fn three_nodes_record_each_event_once_and_no_secret() {
    check("--nodes 3");
}
