//! The broker's log on standard error: formats, levels and `RUST_LOG`.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::Value;

use crate::harness::{Broker, stdout_of};

/// An event at each level that [`log_of`] causes.
const DEBUG: &str = "received ApiVersions";
const INFO: &str = "topic orders created";
const WARN: &str = "does not support the AssignReplicasToDirs API";

/// A client id that tries to forge a log line.
const CLIENT_ID: &str = "app\nERROR forged";

/// Runs `highwater start` with `args`, creates a topic, sends an unsupported request to each
/// broker, and returns the log.
fn log_of(args: &[&str], rust_log: Option<&str>) -> String {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("log");
    let mut command = Broker::command(dir.path(), "127.0.0.1:0", args);
    command.stderr(File::create(&path).expect("it can be created"));
    command.envs(rust_log.map(|value| ("RUST_LOG", value)));
    let broker = Broker::launch(command, dir.path()).expect("the broker starts");
    stdout_of(&["topic", "create", "orders", "-b", &broker.addr]);
    let mut frame = vec![0, 0, 0, 10 + CLIENT_ID.len() as u8];
    frame.extend([0, 73, 0, 0, 0, 0, 0, 7, 0, CLIENT_ID.len() as u8]);
    frame.extend(CLIENT_ID.bytes());
    for address in &broker.all {
        let mut stream = TcpStream::connect(address).expect("the broker listens");
        stream.write_all(&frame).expect("the broker reads");
        assert_eq!(stream.read(&mut [0]).expect("the broker closes"), 0);
    }
    assert_eq!(broker.stop().0, Some(0));
    fs::read_to_string(path).expect("the log is text")
}

/// Whether `log` has the debug, info and warn event.
fn levels(log: &str) -> [bool; 3] {
    [DEBUG, INFO, WARN].map(|message| log.contains(message))
}

#[test]
fn text_lines_have_a_level_a_target_and_fields() {
    let log = log_of(&["--node-id", "7"], None);
    assert_eq!(levels(&log), [false, true, true], "{log}");
    let line = |part| log.lines().find(|line| line.contains(part)).expect(part);
    let created =
        line(" INFO highwater_broker::control::publisher::change_log: topic orders created");
    assert!(created.ends_with(" node=7 topic=orders"), "{log}");
    assert!(
        line(WARN).contains(r#"client_id="app\nERROR forged""#),
        "{log}"
    );
    assert!(!log.contains('\x1b'), "{log}");
}

#[test]
fn json_lines_name_the_node_of_each_broker_in_the_process() {
    let log = log_of(&["--log-format", "json", "--nodes", "3"], None);
    let events = log
        .lines()
        .map(|line| serde_json::from_str(line).expect(line));
    let mut events: Vec<Value> = events.collect();
    events.retain(|event| event["feature"] == "api");
    let nodes: Vec<_> = events.iter().map(|event| event["node"].as_u64()).collect();
    assert_eq!(nodes, [Some(1), Some(2), Some(3)], "{log}");
    assert_eq!(events[0]["level"], "WARN");
    assert_eq!(events[0]["target"], "highwater_frontend_kafka::unsupported");
    assert_eq!(events[0]["client_id"], CLIENT_ID);
    assert!(events[0]["message"].to_string().contains(WARN), "{log}");
}

#[test]
fn rust_log_filters_by_target() {
    let log = log_of(&[], Some("error,highwater_frontend_kafka=debug"));
    assert_eq!(levels(&log), [true, false, true], "{log}");
}

#[test]
fn log_level_overrides_rust_log() {
    let log = log_of(&["--log-level", "warn"], Some("highwater=debug"));
    assert_eq!(levels(&log), [false, false, true], "{log}");
}

#[test]
fn an_invalid_rust_log_is_reported_and_ignored() {
    let log = log_of(&[], Some("highwater=loud"));
    assert!(
        log.contains("ignoring RUST_LOG=\"highwater=loud\""),
        "{log}"
    );
    assert_eq!(levels(&log), [false, true, true], "{log}");
}
