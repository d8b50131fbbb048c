//! Brokers that start from Kafka's `server.properties` and `KAFKA_*` variables.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;
use std::thread;

use serde_json::{Value, json};

use crate::harness::{
    Broker, eventually, failure_of, highwater, reserved_addresses, run, run_with_input, stdout_of,
    succeeded, text,
};

/// The settings of `config/server.properties` in Kafka 4.3.
const KAFKA_DEFAULTS: &str = "\
process.roles=broker,controller
node.id=1
controller.quorum.bootstrap.servers=localhost:9093
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
inter.broker.listener.name=PLAINTEXT
advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,\
SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
num.network.threads=3
num.io.threads=8
socket.send.buffer.bytes=102400
socket.receive.buffer.bytes=102400
socket.request.max.bytes=104857600
log.dirs=/tmp/kraft-combined-logs
num.partitions=1
num.recovery.threads.per.data.dir=2
offsets.topic.replication.factor=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
log.retention.hours=168
log.segment.bytes=1073741824
log.retention.check.interval.ms=300000
";

fn write_properties(dir: &Path, content: &str) -> String {
    let path = dir.join("server.properties");
    fs::write(&path, content).expect("the file is writable");
    text(&path)
}

fn produce(addr: &str, lines: &str) {
    let args = ["produce", "t", "-b", addr];
    succeeded(&args, run_with_input(&args, lines));
}

fn consume(addr: &str) -> String {
    stdout_of(&["consume", "t", "-b", addr, "--offset", "start", "-e"])
}

/// The JSON output of a command; null if there is none.
fn json_of(args: &[&str], addr: &str) -> Value {
    let output = run(&[args, &["-b", addr, "-o", "json"]].concat());
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

fn partition(addr: &str) -> Value {
    json_of(&["topic", "describe", "t"], addr)[0]["partitions"][0].clone()
}

#[test]
fn kafkas_default_file_is_valid_with_insecure_and_each_key_is_accounted_for() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = write_properties(dir.path(), KAFKA_DEFAULTS);
    // A Kafka on this machine may have used the directory of the file.
    let check = ["config", "check", &file, "-c", "data_dir=unused"];
    let (code, message) = failure_of(&check);
    assert_eq!(code, Some(2), "{message}");
    assert!(message.contains("--insecure"), "{message}");
    let (code, report) = failure_of(&[&check[..], &["-c", "insecure=true"]].concat());
    assert_eq!(code, Some(0), "{report}");
    for (key, _) in KAFKA_DEFAULTS.lines().flat_map(|it| it.split_once('=')) {
        assert!(report.contains(&format!(" {key}")), "{key}: {report}");
    }
    assert!(!report.contains("warning"), "{report}");
}

#[test]
fn config_check_reports_a_key_without_effect_once_and_does_not_list_it() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = write_properties(dir.path(), "num.io.threads=8");
    for source in [file.as_str(), "-cnum.io.threads=8"] {
        let args = ["config", "check", source, "-cnum.partitions=2"];
        let (table, report) = (stdout_of(&args), failure_of(&args).1);
        assert!(
            table.contains("num.partitions") && !table.contains("num.io"),
            "{table}"
        );
        assert_eq!(
            report.matches("num.io.threads has no effect").count(),
            1,
            "{report}"
        );
    }
}

#[test]
fn broker_0_starts_from_a_file_and_variables_and_keeps_its_records() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = write_properties(dir.path(), KAFKA_DEFAULTS);
    let log = dir.path().join("log");
    let start = || {
        let more = ["--config", &file, "--advertised", "127.0.0.1:0"];
        let mut command = Broker::command(dir.path(), "127.0.0.1:0", &more);
        command.stderr(File::create(&log).expect("it can be created"));
        command.envs([
            ("KAFKA_NODE_ID", "0"),
            ("KAFKA_NUM_PARTITIONS", "5"),
            ("HIGHWATER_NUM_PARTITIONS", "1"),
            ("KAFKA_SSL_TRUSTSTORE_PASSWORD", "hunter2"),
            ("KAFKA_PORT", "tcp://10.0.0.1:9092"),
        ]);
        Broker::launch(command, dir.path()).expect("it starts")
    };
    let broker = start();
    produce(&broker.addr, "1\n2\n3\n");
    broker.kill();
    let broker = start();
    assert_eq!(consume(&broker.addr), "1\n2\n3\n");
    assert_eq!(partition(&broker.addr)["leader"], 0);
    assert_eq!(broker.stop().0, Some(0));
    let log = fs::read_to_string(log).expect("it is text");
    for part in [
        "server.properties:1: process.roles has no effect",
        "share.coordinator.state.topic.min.isr has no effect",
        "num.partitions is overridden by environment variable HIGHWATER_NUM_PARTITIONS",
    ] {
        assert_eq!(log.matches(part).count(), 1, "{part}: {log}");
    }
    assert!(!log.contains("hunter2"), "{log}");
}

#[test]
fn kafkas_log_directory_is_rejected_untouched() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let logs = dir.path().join("logs");
    fs::create_dir(&logs).expect("a directory");
    fs::write(logs.join("meta.properties"), "node.id=1").expect("the file is writable");
    let modified = || fs::metadata(&logs).and_then(|it| it.modified()).ok();
    let before = modified();
    let logs_text = text(&logs);
    let content = format!("listeners=PLAINTEXT://127.0.0.1:0\nlog.dirs={logs_text}");
    let file = write_properties(dir.path(), &content);
    for args in [
        &["config", "check", &file][..],
        &["start", "--config", &file],
        &["start", "--config", &file, "--nodes", "3"],
    ] {
        let (code, message) = failure_of(args);
        assert_eq!(code, Some(1), "{args:?}: {message}");
        let advice = format!("highwater import --kafka-log-dir {logs_text}");
        assert!(message.contains(&advice), "{args:?}: {message}");
        assert_eq!(modified(), before, "{args:?}");
    }
}

#[test]
fn kraft_nodes_0_to_2_form_one_cluster_that_survives_the_loss_of_node_0() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let ports: [String; 3] = reserved_addresses();
    let voters = format!("0@{},1@{},2@{}", ports[0], ports[1], ports[2]);
    let start = |id: usize| {
        let dir = root.path().join(id.to_string());
        fs::create_dir_all(&dir).expect("a directory");
        let ready = dir.join("ready.json");
        let _ = fs::remove_file(&ready);
        let listeners = format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://{}", ports[id]);
        let mut command = highwater(&["start", "--ready-file", &text(&ready)]);
        command.stdout(Stdio::piped()).envs([
            ("KAFKA_CFG_NODE_ID", id.to_string().as_str()),
            ("KAFKA_CFG_PROCESS_ROLES", "controller,broker"),
            ("KAFKA_CFG_CONTROLLER_QUORUM_VOTERS", &voters),
            ("KAFKA_CFG_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
            ("KAFKA_CFG_LISTENERS", &listeners),
            ("KAFKA_CFG_LOG_DIRS", &text(&dir.join("data"))),
        ]);
        Broker::launch(command, &dir).expect("it starts")
    };
    let [zero, one, two] = thread::scope(|scope| {
        let starting = [0, 1, 2].map(|id| scope.spawn(move || start(id)));
        starting.map(|node| node.join().expect("it starts"))
    });
    let others = format!("{},{}", one.addr, two.addr);
    let settle = || stdout_of(&["cluster", "status", "--wait", "60", "-b", &others]);
    let lead = || {
        stdout_of(&[
            "cluster",
            "transfer-leader",
            "t:0",
            "--to",
            "0",
            "-b",
            &others,
        ])
    };
    settle();
    produce(&others, "1\n");
    lead();
    assert_eq!(partition(&zero.addr)["leader"], 0);
    produce(&others, "2\n");

    zero.kill();
    eventually("another leader", || {
        partition(&others)["leader"].as_i64() > Some(0)
    });
    produce(&others, "3\n");
    let zero = start(0);
    settle();
    lead();
    assert_eq!(consume(&zero.addr), "1\n2\n3\n");

    // With node 2 down, the quorum needs the vote of node 0.
    two.kill();
    eventually("a smaller ISR", || {
        let isr = partition(&zero.addr)["isr"].clone();
        isr == json!([0, 1]) || isr == json!([1, 0])
    });
    let (_, message) = failure_of(&["cluster", "remove", "0", "-b", &zero.addr]);
    assert!(message.contains("holds replicas of t"), "{message}");
}
