//! A node as an embedding program uses it.

use std::net::{TcpListener, TcpStream};
use std::path::Path;

use highwater_client::kafka::Client;
use highwater_client::login::Login;

use super::*;
use crate::NodeErrorKind;

fn config(dir: &Path, kafka: &str) -> NodeConfig {
    let dir = dir.to_str().expect("the path is UTF-8");
    let any = "127.0.0.1:0";
    let pairs = [
        ("data_dir", dir),
        ("listeners", kafka),
        ("mqtt.listeners", any),
    ];
    NodeConfig::parse(pairs).expect("the settings are valid")
}

fn start(dir: &Path) -> Node {
    Node::start(config(dir, "127.0.0.1:0")).expect("the node starts")
}

fn client(node: &Node) -> Client {
    let bootstrap = [node.kafka_address().to_string()];
    Client::connect(&bootstrap, &Login::default()).expect("the node serves")
}

#[test]
fn a_stopped_node_releases_its_directory_and_restarts_with_its_topics() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let node = start(dir.path());
    assert!(node.info().report.is_new);
    assert_eq!(node.address(Protocol::Http), None);
    TcpStream::connect(node.address(Protocol::Mqtt).expect("it is configured"))
        .expect("it listens");
    client(&node).topic("orders", true).expect("it is created");
    node.stop().expect("a clean shutdown");

    let node = start(dir.path());
    let report = &node.info().report;
    assert!(report.was_clean);
    assert_eq!(report.index_rebuilt.is_none(), cfg!(feature = "rocksdb"));
    client(&node).topic("orders", false).expect("it exists");
}

#[test]
fn a_dropped_node_releases_its_directory_without_a_clean_shutdown() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    drop(start(dir.path()));
    let node = start(dir.path());
    assert!(!node.info().report.is_new);
    assert!(!node.info().report.was_clean);
}

#[test]
fn a_port_in_use_is_an_error() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("it is bound").to_string();
    let error = Node::start(config(dir.path(), &address)).err();
    assert_eq!(error.map(|it| it.kind), Some(NodeErrorKind::Failed));
}

#[test]
#[cfg(target_os = "linux")]
fn a_node_installs_no_signal_handler() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let _node = start(dir.path());
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux has /proc");
    let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
    let caught = u64::from_str_radix(caught.expect("the field exists").trim(), 16);
    let caught = caught.expect("a hexadecimal mask");
    for (name, number) in [("SIGHUP", 1), ("SIGINT", 2), ("SIGTERM", 15)] {
        assert_eq!(caught & 1 << (number - 1), 0, "{name}");
    }
}

#[test]
fn a_startup_without_the_longer_retention_of_the_last_one_is_rejected() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let run = |settings: &[(&str, &str)]| {
        let mut config = config(dir.path(), "127.0.0.1:0");
        config.settings = config
            .settings
            .overridden_by(settings.iter().copied())
            .expect("it is valid");
        Node::start(config).and_then(Node::stop)
    };
    run(&[("log.retention.hours", "720")]).expect("it starts");
    let error = run(&[]).expect_err("the default is a week");
    assert!(
        error.to_string().contains("log.retention.hours=720"),
        "{error}"
    );
    run(&[("log.retention.ms", "1000")]).expect("the value is explicit");
    run(&[]).expect("the default keeps more");
    let week = ("log.retention.hours", "168");
    run(&[("log.retention.ms", "-1"), week]).expect("it starts");
    run(&[week]).expect_err("that value had no effect before");
}
