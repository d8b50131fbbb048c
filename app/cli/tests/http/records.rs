//! The API of records, MQTT sessions and the topic tree.

use std::process::Stdio;

use super::*;
use crate::harness::highwater;

/// Three brokers, each in its own process.
struct Cluster {
    brokers: [Broker; 3],
    http: [HttpClient; 3],
    mqtt: [String; 3],
    _root: TempDir,
}

impl Cluster {
    fn start() -> Self {
        let root = tempfile::tempdir().expect("a temporary directory");
        let [one, two, three, a, b, c, mqtt @ ..] = reserved_addresses::<9>();
        let (nodes, http) = (format!("1@{one},2@{two},3@{three}"), [a, b, c]);
        let start = |at: usize| {
            let (dir, id) = (root.path().join(at.to_string()), (at + 1).to_string());
            fs::create_dir(&dir).expect("a directory");
            let listeners = ["--http", &http[at], "--mqtt", &mqtt[at]];
            let node = ["--node-id", &id, "--cluster", &nodes];
            Broker::start(&dir, &[node, listeners].concat())
        };
        let brokers = thread::scope(|scope| {
            let starting = [0, 1, 2].map(|at| scope.spawn(move || start(at)));
            starting.map(|it| it.join().expect("it starts"))
        });
        let http = http.map(|addr| HttpClient::new(&addr));
        for client in &http {
            eventually("readiness", || client.get("/ready", &[]).status == 200);
        }
        Self {
            brokers,
            http,
            mqtt,
            _root: root,
        }
    }

    fn run(&self, line: &str) -> String {
        let args = line.split(' ').chain(["-b", &self.brokers[0].addr]);
        stdout_of(&args.collect::<Vec<_>>())
    }

    fn get(&self, at: usize, path: &str) -> Value {
        self.http[at].get(path, &[]).json()
    }

    fn post(&self, at: usize, path: &str, body: &Value) -> Response {
        self.http[at].post(path, &[JSON], &body.to_string())
    }
}

#[test]
fn records_and_messages_written_through_one_process_are_read_through_the_others() {
    let cluster = Cluster::start();
    cluster.run("topic create orders -p 3 -r 1");
    let mut end = Value::Null;
    for at in 0..3 {
        eventually("the leaders", || {
            end = cluster.get(at, "/api/records?topic=orders&from=end");
            end["unavailable_partitions"] == json!([])
        });
    }
    let cursor = end["cursor"].as_str().expect("a cursor");
    let tail = format!("/api/records?topic=orders&cursor={cursor}&wait_ms=10000");
    let body = json!({"topic": "orders", "key": {"text": "abc"}, "value": {"base64": "AP8="},
                      "headers": [{"key": "h", "value": null}]});
    let mut record = thread::scope(|scope| {
        let waiting = scope.spawn(|| cluster.get(1, &tail));
        let written = cluster.post(0, "/api/records", &body).json();
        assert_eq!(
            written,
            json!({"topic": "orders", "partition": 0, "offset": 0})
        );
        waiting.join().expect("it responds")["records"][0].take()
    });
    assert!(record["timestamp_ms"].take().is_i64() && record["mqtt_absent"].take().is_string());
    let kafka = json!({"key": {"len": 3, "text": "abc"}, "omitted_headers": 0,
                       "headers": [{"key": {"len": 1, "text": "h"}, "value": null}],
                       "producer_id": null, "is_transactional": false});
    let expected = json!({"partition": 0, "offset": 0, "timestamp_ms": null, "origin": "kafka",
                          "value": {"len": 2, "base64": "AP8="}, "kafka": kafka,
                          "mqtt": null, "mqtt_absent": null});
    assert_eq!(record, expected);

    let mut subscriber = highwater(&["sub", "/+", "-n", "1", "--idle-timeout", "60"]);
    subscriber.args(["--client-id", "a&b", "--mqtt", &cluster.mqtt[2]]);
    let subscriber = subscriber
        .stdout(Stdio::piped())
        .spawn()
        .expect("it starts");
    eventually("the subscription", || {
        let session = cluster.get(0, "/api/mqtt/session?client_id=a%26b");
        session["broker"] == 3 && session["subscriptions"][0]["filter"] == "/+"
    });
    assert_eq!(
        cluster.get(1, "/api/mqtt/sessions")["sessions"][0]["client_id"],
        "a&b"
    );
    assert_eq!(
        cluster.get(1, "/api/mqtt/tree?path=")["children"][0]["path"],
        "/+"
    );
    let message = json!({"topic": "/a", "payload": {"text": "hello"}, "retain": true});
    let written = cluster.post(1, "/api/mqtt/publish", &message).json();
    assert_eq!(written["topic"], "mqtt.messages", "{written}");
    assert_eq!(
        subscriber.wait_with_output().expect("it exits").stdout,
        b"/a hello\n"
    );
    eventually("the retained message", || {
        cluster.get(0, "/api/mqtt/tree?path=/a")["message"]["value"]["text"] == "hello"
    });
}

#[test]
fn invalid_requests_for_records_get_their_status_and_reason() {
    let (site, client) = Site::open("");
    stdout_of(&["topic", "create", "t", "-b", &site.broker.addr]);
    for (query, status, expected) in [
        ("", 400, "topic"),
        ("topic=u", 404, "does not exist"),
        ("topic=t&from=yesterday", 400, "`from`"),
        ("topic=t&from=@-1", 400, "time"),
        ("topic=t&limit=501", 400, "1 to 500"),
        ("topic=t&wait_ms=10001", 400, "10000"),
        ("topic=t&cursor=x", 400, "cursor"),
        ("topic=t&before=x", 400, "cursor"),
        ("topic=t&before=x&cursor=x", 400, "exclude each other"),
        ("topic=t&offset=5", 400, "unknown field"),
    ] {
        let response = client.get(&format!("/api/records?{query}"), &[]);
        response.assert_error(status, expected);
    }
    let large = json!({"topic": "t", "value": {"text": "v".repeat(3 << 19)}});
    for (path, body, status, expected) in [
        ("records", json!({"topic": "t"}), 400, "value"),
        (
            "records",
            json!({"topic": "t", "value": {"base64": "?"}}),
            400,
            "base64",
        ),
        ("records", large, 413, "rejected"),
        ("mqtt/publish", json!({"topic": "a"}), 400, "payload"),
        (
            "mqtt/publish",
            json!({"topic": "$SYS/a", "payload": null}),
            403,
            "$SYS",
        ),
    ] {
        let response = client.post(&format!("/api/{path}"), &[JSON], &body.to_string());
        response.assert_error(status, expected);
    }
}
