//! Stored MQTT sessions return through the key index after SIGKILL, whatever became of its files.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;

use crate::harness::http::HttpClient;
use crate::harness::{Broker, eventually, run_with_input, stdout_of, succeeded};

const INTERVAL_BYTES: u64 = 4_096;
const TELEMETRY_COUNT: u32 = 10_000;

struct Node {
    broker: Broker,
    mqtt: String,
    http: HttpClient,
}

impl Node {
    fn start(dir: &Path) -> Self {
        let interval = format!("log.key.index.interval.bytes={INTERVAL_BYTES}");
        let broker = Broker::start(
            dir,
            &[
                "--mqtt",
                "127.0.0.1:0",
                "--http",
                "127.0.0.1:0",
                "-c",
                &interval,
            ],
        );
        let ready = fs::read(dir.join("ready.json")).expect("the broker is ready");
        let ready: Value = serde_json::from_slice(&ready).expect("it is JSON");
        let address = |name: &str| ready[name].as_str().expect("it is an address").to_owned();
        Self {
            broker,
            mqtt: address("mqtt"),
            http: HttpClient::new(&address("http")),
        }
    }

    fn counter(&self, name: &str) -> u64 {
        let (body, name) = (
            self.http.get("/metrics", &[]).body,
            format!("highwater_key_index_{name}_total"),
        );
        let line = body.lines().find(|it| it.starts_with(&name));
        line.and_then(|it| it.rsplit(' ').next()?.parse().ok())
            .expect("the metric exists")
    }

    /// Connects with MQTT 3.1.1 and a stored session.
    fn connect(&self, id: char, is_present: bool) -> TcpStream {
        let mut stream = TcpStream::connect(&self.mqtt).expect("the broker listens");
        stream
            .set_read_timeout(Some(Duration::from_secs(60)))
            .expect("it is not zero");
        write!(stream, "\x10\x0d\0\x04MQTT\x04\0\0\0\0\x01{id}").expect("it is open");
        assert_eq!(read(&mut stream), [0x20, 2, is_present.into(), 0]);
        stream
    }

    fn subscribe(&self, id: char) {
        let mut stream = self.connect(id, false);
        stream
            .write_all(&[b"\x82\x0a\0\x01\0\x05cmd/", &[id as u8, 1][..]].concat())
            .expect("it is open");
        assert_eq!(read(&mut stream), [0x90, 3, 0, 1, 1]);
    }

    /// Resumes a session, expects its command, and returns how many bytes the broker scanned for it.
    fn receive_command(&self, id: char) -> u64 {
        let before = self.counter("scanned_bytes");
        let publish: [u8; 13] = read(&mut self.connect(id, true));
        assert_eq!(publish[..9], *format!("\x32\x0b\0\x05cmd/{id}").as_bytes());
        assert_eq!(publish[11..], *b"go");
        self.counter("scanned_bytes") - before
    }
}

fn read<const LEN: usize>(stream: &mut TcpStream) -> [u8; LEN] {
    let mut bytes = [0; LEN];
    stream.read_exact(&mut bytes).expect("the broker responds");
    bytes
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir.join("data/key-index"))
        .into_iter()
        .flatten();
    entries.flatten().map(|it| it.path()).collect()
}

/// Waits until the files cover nearly all records.
fn await_index(dir: &Path) {
    let offset_count = |path: &PathBuf| {
        let fields: Vec<&str> = path.file_name()?.to_str()?.split('-').collect();
        let count = fields[3].parse::<u32>().ok()? - fields[2].parse::<u32>().ok()?;
        (path.metadata().ok()?.len() > 0).then_some(count)
    };
    eventually("the log is indexed", || {
        files(dir).iter().filter_map(offset_count).sum::<u32>() + 100 > TELEMETRY_COUNT
    });
}

#[test]
fn a_session_gets_its_command_after_a_kill_with_an_intact_corrupt_or_deleted_index() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = dir.path();
    let node = Node::start(dir);
    ('a'..='e').for_each(|id| node.subscribe(id));
    let mut lines: Vec<String> = (0..TELEMETRY_COUNT)
        .map(|at| format!("telemetry/{}={at}\n", at % 1_000))
        .collect();
    lines.insert(
        5_000,
        ('a'..='e').map(|id| format!("cmd/{id}=go\n")).collect(),
    );
    let args = [
        "produce",
        "mqtt.messages",
        "-b",
        &node.broker.addr,
        "-K",
        "=",
    ];
    succeeded(&args, run_with_input(&args, &lines.concat()));
    await_index(dir);
    let described = stdout_of(&[
        "session",
        "describe",
        "a",
        "-b",
        &node.broker.addr,
        "-o",
        "json",
    ]);
    assert_eq!(
        serde_json::from_str::<Value>(&described).expect("it is JSON")[0]["backlog"],
        1
    );
    assert!(node.counter("lookups") > 0);
    node.broker.kill();

    let node = Node::start(dir);
    assert!(node.receive_command('a') <= 2 * INTERVAL_BYTES);
    assert!(node.counter("lookups") > 0);
    assert!(node.counter("read_bytes") <= 2 * INTERVAL_BYTES);
    node.broker.kill();

    // The first key of a file is `cmd/a`, and the other commands share its prefix.
    for path in files(dir) {
        let mut bytes = fs::read(&path).expect("it exists");
        bytes[2] ^= 1;
        fs::write(path, bytes).expect("it is writable");
    }
    let node = Node::start(dir);
    node.receive_command('b');
    assert!(node.counter("failures") > 0);
    eventually("a file is rebuilt", || node.counter("written_bytes") > 0);
    node.receive_command('c');
    node.broker.kill();

    fs::remove_dir_all(dir.join("data/key-index")).expect("it exists");
    let node = Node::start(dir);
    node.receive_command('d');
    await_index(dir);
    node.broker.stop();
    stdout_of(&["log", "verify", &crate::harness::text(&dir.join("data"))]);

    let node = Node::start(dir);
    assert!(node.receive_command('e') <= 2 * INTERVAL_BYTES);
    stdout_of(&[
        "topic",
        "delete",
        "mqtt.messages",
        "-b",
        &node.broker.addr,
        "--yes",
    ]);
    eventually("the files are deleted with their topic", || {
        files(dir).is_empty()
    });
}
