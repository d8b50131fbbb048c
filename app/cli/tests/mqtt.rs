//! `pub`, `sub` and `log dump` against a running broker, together with `produce` and `consume`.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, ChildStderr, Stdio};
use std::thread::{self, JoinHandle};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::{Broker, failure_of, highwater, run_with_input, stdout_of, succeeded, text};

const ALL_PROPERTIES: &str = "-H unit=C -H unit=K --content-type text/plain --response-topic \
                              replies --correlation-data 7 --expiry 3600 --client-id kitchen";

/// A broker process with MQTT on each node.
struct Cluster {
    broker: Broker,
    mqtt: Vec<String>,
    dir: TempDir,
}

impl Cluster {
    fn start(more: &str) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let args = format!("--mqtt 127.0.0.1:0 {more}");
        let broker = Broker::start(dir.path(), &words(&args));
        let ready = fs::read(dir.path().join("ready.json")).expect("the broker is ready");
        let mut ready: Value = serde_json::from_slice(&ready).expect("it is JSON");
        let mqtt = serde_json::from_value(ready["mqtt_brokers"].take()).expect("a list");
        Self { broker, mqtt, dir }
    }

    /// The arguments of `pub` on the first node.
    fn publish<'a>(&'a self, args: &'a str) -> Vec<&'a str> {
        [&["pub", "--mqtt", &self.mqtt[0]], &words(args)[..]].concat()
    }

    /// Starts `sub` on the last node, and waits until it is subscribed.
    fn subscribe(&self, args: &str) -> Subscriber {
        let mut command = highwater(&["sub"]);
        command.args(words(args));
        command.env("HIGHWATER_MQTT", self.mqtt.last().expect("a node"));
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the binary starts");
        let mut stdout = child.stdout.take().expect("it is a pipe");
        let stdout = thread::spawn(move || read_all(&mut stdout));
        let mut stderr = BufReader::new(child.stderr.take().expect("it is a pipe"));
        let mut line = String::new();
        stderr.read_line(&mut line).expect("it writes text");
        assert!(line.starts_with("Subscribed to "), "{line}");
        Subscriber {
            child,
            stdout,
            stderr,
        }
    }

    /// Starts a `sub` that stops after `count` messages, or fails if they do not arrive.
    fn expect(&self, count: usize, args: &str) -> Subscriber {
        self.subscribe(&format!("{args} -n {count} --idle-timeout 60"))
    }

    fn consume(&self, args: &str) -> String {
        let addr = &self.broker.addr;
        let args = format!("consume mqtt.messages -b {addr} --offset start -e {args}");
        stdout_of(&words(&args))
    }
}

/// A running `sub`. It exits at the latest when the broker does.
struct Subscriber {
    child: Child,
    stdout: JoinHandle<String>,
    stderr: BufReader<ChildStderr>,
}

impl Subscriber {
    /// Waits for the exit; returns the exit code, standard output and the rest of standard error.
    fn wait(mut self) -> (Option<i32>, String, String) {
        let stderr = read_all(&mut self.stderr);
        let code = self.child.wait().expect("it is our child").code();
        (code, self.stdout.join().expect("it writes text"), stderr)
    }

    fn output(self) -> String {
        let (code, stdout, stderr) = self.wait();
        assert_eq!(code, Some(0), "{stderr}");
        stdout
    }
}

fn read_all(pipe: &mut impl Read) -> String {
    let mut text = String::new();
    pipe.read_to_string(&mut text).expect("it writes text");
    text
}

fn words(text: &str) -> Vec<&str> {
    text.split_whitespace().collect()
}

fn parse(line: &str) -> Value {
    serde_json::from_str(line).expect("it is JSON")
}

/// Publishes more lines than the receive maximum with each QoS, and reads them with both protocols.
fn lines_reach_subscribers_and_consumers_in_order(cluster: &Cluster) {
    let lines: String = (0..2500).map(|number| format!("{number}\n")).collect();
    for qos in 0..=2 {
        let subscriber = cluster.expect(2500, &format!("lines/# -q {qos} -o payload"));
        let args = format!("lines/{qos} -q {qos} -o json");
        let args = cluster.publish(&args);
        let summary = succeeded(&args, run_with_input(&args, &lines));
        let expected = json!({"topic": format!("lines/{qos}"), "qos": qos, "messages": 2500});
        assert_eq!(parse(&summary), expected);
        // All records are committed by the time `pub` exits, also with QoS 0.
        assert_eq!(cluster.consume(""), lines.repeat(qos + 1));
        assert_eq!(subscriber.output(), lines);
    }
}

fn produced_records_reach_subscribers(cluster: &Cluster) {
    let subscriber = cluster.expect(2, "sensors/+ alerts");
    for (key, value) in [("sensors/a", "21.5"), ("other", "no"), ("alerts", "fire")] {
        let addr = &cluster.broker.addr;
        let args = ["produce", "mqtt.messages", "-b", addr, "-k", key];
        succeeded(&args, run_with_input(&args, value));
    }
    assert_eq!(subscriber.output(), "sensors/a 21.5\nalerts fire\n");
}

fn the_last_retained_message_reaches_new_subscribers(cluster: &Cluster) {
    for args in [
        "state/a old -r",
        "state/a -5 -r",
        "state/a transient",
        "state/b gone -r",
    ] {
        stdout_of(&cluster.publish(args));
    }
    stdout_of(&[cluster.publish("state/b -r"), vec![""]].concat());
    let subscriber = cluster.expect(2, "state/#");
    stdout_of(&cluster.publish("state/c live"));
    assert_eq!(subscriber.output(), "state/a -5\nstate/c live\n");
}

#[test]
fn messages_cross_protocols_on_one_node() {
    let cluster = Cluster::start("");
    lines_reach_subscribers_and_consumers_in_order(&cluster);
    produced_records_reach_subscribers(&cluster);
    the_last_retained_message_reaches_new_subscribers(&cluster);
}

#[test]
fn messages_cross_protocols_and_nodes_in_a_cluster() {
    let cluster = Cluster::start("--nodes 3");
    assert_eq!(cluster.mqtt.len(), 3);
    lines_reach_subscribers_and_consumers_in_order(&cluster);
    produced_records_reach_subscribers(&cluster);
    the_last_retained_message_reaches_new_subscribers(&cluster);
}

#[test]
fn a_binary_file_and_all_properties_reach_subscribers_and_consumers() {
    let cluster = Cluster::start("");
    let file = cluster.dir.path().join("payload");
    fs::write(&file, b"\xff\n\0").expect("the directory is writable");
    let args = format!("a/b -q 2 -r {ALL_PROPERTIES}");
    stdout_of(&[cluster.publish(&args), vec!["--file", &text(&file)]].concat());

    let mut message = parse(&cluster.expect(1, "a/b -q 2 -o jsonl").output());
    let expiry = message["expiry_seconds"].take().as_u64();
    assert!((Some(3000)..=Some(3600)).contains(&expiry), "{expiry:?}");
    let expected = json!({
        "topic": "a/b", "qos": 2, "retain": true, "payload_base64": "/woA",
        "content_type": "text/plain", "response_topic": "replies", "correlation_data": "7",
        "expiry_seconds": null,
        "user_properties": [{"key": "unit", "value": "C"}, {"key": "unit", "value": "K"}],
    });
    assert_eq!(message, expected);

    let record = cluster.consume("-f %k:%V:%h");
    let expected = "a/b:3:unit=C,unit=K,mqtt.qos=2,mqtt.retain=1,mqtt.client-id=kitchen,\
                    mqtt.content-type=text/plain,mqtt.response-topic=replies,\
                    mqtt.correlation-data=7,mqtt.expiry=";
    assert!(record.starts_with(expected), "{record}");
}

#[test]
fn dump_shows_the_mqtt_fields_of_published_records_only() {
    let cluster = Cluster::start("-cmqtt.reject.unmappable.records=false");
    stdout_of(&cluster.publish(&format!("a/b 21.5 -r {ALL_PROPERTIES}")));
    let args = ["produce", "mqtt.messages", "-b", &cluster.broker.addr];
    succeeded(&args, run_with_input(&args, "plain"));
    let dir = text(&cluster.dir.path().join("data/mqtt.messages-0"));

    let table = stdout_of(&["log", "dump", &dir, "--records"]);
    let published = "\"a/b\"  \"21.5\"  2 headers  mqtt qos=1 retain client_id=\"kitchen\" \
                     content_type=\"text/plain\" response_topic=\"replies\" \
                     correlation_data=\"7\" expiry=20";
    assert!(table.contains(published), "{table}");
    assert!(table.contains("null  \"plain\"\n"), "{table}");

    let parts = stdout_of(&["log", "dump", &dir, "--records", "-o", "jsonl"]);
    let lines = parts.lines().map(parse);
    let records: Vec<Value> = lines.filter(|line| line["kind"] == "record").collect();
    let expected = json!({
        "qos": 1, "retain": true, "client_id": "kitchen", "content_type": "text/plain",
        "response_topic": "replies", "correlation_data": "7",
        "expiry_ms": records[0]["timestamp"].as_i64().expect("a timestamp") + 3_600_000,
    });
    assert_eq!(records[0]["mqtt"], expected);
    assert_eq!(records[1].get("mqtt"), None);
}

#[test]
fn rejections_are_explained() {
    let cluster = Cluster::start(
        "-c mqtt.max.packet.bytes=4096 -c mqtt.max.subscriptions=1 -c mqtt.max.topic.bytes=1024",
    );
    let long = format!("{} x", "t".repeat(1025));
    let too_many = vec!["sub", "--mqtt", &cluster.mqtt[0], "a", "b"];
    let kafka_port = vec!["pub", "--mqtt", &cluster.broker.addr, "a", "x"];
    for (args, code, expected) in [
        (cluster.publish("$SYS/a x"), 4, "\"$SYS/a\": 0x87"),
        (cluster.publish("$SYS/a x -q 2"), 4, "\"$SYS/a\": 0x87"),
        (cluster.publish("$SYS/a x -q 0"), 4, "disconnected by the"),
        (cluster.publish(&long), 1, "mqtt.max.topic.bytes"),
        (cluster.publish("a -f /nonexistent"), 1, "cannot read"),
        (too_many, 1, "cannot subscribe to \"b\": 0x97"),
        (kafka_port, 3, "not its Kafka port"),
    ] {
        let (found, stderr) = failure_of(&args);
        assert_eq!(found, Some(code), "{args:?}: {stderr}");
        assert!(stderr.contains(expected), "{args:?}: {stderr}");
    }

    let input = format!("one\ntwo\n{}\nfour\n", "x".repeat(4096));
    let output = run_with_input(&cluster.publish("a"), &input);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("packet size of 4096 bytes"), "{stderr}");
    assert!(stderr.contains("Resume from line 3 "), "{stderr}");
    assert_eq!(cluster.consume(""), "one\ntwo\n");
}

#[test]
fn an_idle_timeout_is_a_failure_only_if_a_count_was_not_reached() {
    let cluster = Cluster::start("");
    let without_count = cluster.subscribe("a --idle-timeout 1");
    let (code, _, stderr) = cluster.subscribe("a --idle-timeout 1 -n 2").wait();
    assert_eq!(code, Some(5), "{stderr}");
    assert!(stderr.contains("received 0 of 2 messages"), "{stderr}");
    assert_eq!(without_count.output(), "");
}

#[test]
fn sub_explains_why_the_broker_disconnected_it() {
    let cluster = Cluster::start("");
    let first = cluster.expect(1, "a --client-id same");
    let second = cluster.expect(1, "a --client-id same");
    let (code, _, stderr) = first.wait();
    assert_eq!(code, Some(1), "{stderr}");
    assert!(stderr.contains("0x8E (session taken over)"), "{stderr}");
    assert!(stderr.contains("a different --client-id"), "{stderr}");

    assert_eq!(cluster.broker.stop().0, Some(0));
    let (code, _, stderr) = second.wait();
    assert_eq!(code, Some(1), "{stderr}");
    assert!(stderr.contains("0x8B (server shutting down)"), "{stderr}");
}

#[test]
fn the_options_of_mosquitto_and_kcat_are_accepted() {
    let cluster = Cluster::start("");
    let addr = &cluster.broker.addr;
    let (host, port) = cluster.mqtt[0].split_once(':').expect("HOST:PORT");
    let run = |line: &str| stdout_of(&words(line));
    let subscriber = cluster.expect(1, "-t other -t a");
    run(&format!("pub -h {host} -p {port} -t a -m 1"));
    assert_eq!(subscriber.output(), "a 1\n");

    let args = ["produce", "-b", addr, "-t", "times", "-i", "jsonl"];
    let records = "{\"value\":\"old\",\"timestamp\":1}\n{\"value\":\"new\"}\n";
    succeeded(&args, run_with_input(&args, records));
    assert_eq!(
        run(&format!("consume -b {addr} -t times --since 1h -e")),
        "new\n"
    );
    assert!(run(&format!("topic ls -b {addr}")).contains("times"));
    assert!(run(&format!("status -b {addr} --wait 60")).contains(addr));
}
