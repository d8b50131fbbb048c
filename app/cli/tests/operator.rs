//! The operator's view of a broker: signals and log lines.

use std::fs::{self, File};

use crate::harness::{Broker, run, stdout_of};

#[test]
fn sighup_does_not_stop_the_broker() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    broker.send(libc::SIGHUP);
    stdout_of(&["topic", "list", "-b", &broker.addr]);
    let (code, said) = broker.stop();
    assert_eq!(code, Some(0), "{said}");
    assert!(
        said.contains("SIGTERM: stopping.") && said.contains("Stopped cleanly"),
        "{said}"
    );
}

#[test]
fn brokers_in_one_process_log_a_change_once() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("log");
    let log = File::create(&path).expect("it can be created");
    let broker = Broker::start_with_log(dir.path(), "127.0.0.1:0", &["--nodes", "3"], log.into());
    stdout_of(&["topic", "create", "orders", "-b", &broker.addr]);
    broker.stop();
    let log = fs::read_to_string(&path).expect("it was written");
    assert_eq!(log.matches("topic orders created").count(), 1, "{log}");
}

#[test]
fn changes_are_logged_and_requests_are_not() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("log");
    let log = File::create(&path).expect("it can be created");
    let broker = Broker::start_with_log(dir.path(), "127.0.0.1:0", &[], log.into());
    let b = broker.addr.as_str();
    stdout_of(&["topic", "create", "orders", "-p", "3", "-b", b]);
    assert_eq!(
        run(&["topic", "create", "orders", "-b", b]).status.code(),
        Some(1)
    );
    stdout_of(&[
        "topic",
        "alter",
        "orders",
        "-c",
        "retention.ms=60000",
        "-b",
        b,
    ]);
    stdout_of(&["topic", "alter", "orders", "--partitions", "4", "-b", b]);
    stdout_of(&[
        "topic",
        "alter",
        "orders",
        "--delete",
        "retention.ms",
        "-b",
        b,
    ]);
    stdout_of(&["config", "set", "num.partitions=2", "-b", b]);
    crate::harness::run_with_input(&["produce", "orders", "-b", b], "1\n2\n");
    stdout_of(&["topic", "describe", "orders", "-b", b]);
    stdout_of(&["topic", "delete", "orders", "--yes", "-b", b]);
    broker.stop();
    let log = fs::read_to_string(&path).expect("it was written");
    // Keep only the message, without the topic id, which differs between runs.
    let lines: Vec<&str> = log
        .lines()
        .filter(|line| !line.contains(" audit::"))
        .map(|line| {
            line.split_once(": ")
                .expect("the target ends with a colon")
                .1
        })
        .map(|line| line.split(" node=").next().unwrap_or(line))
        .map(|line| line.split(", id ").next().unwrap_or(line))
        .collect();
    insta::assert_snapshot!(lines.join("\n"), @r#"
topic orders created: 3 partitions
settings of topic orders changed: retention.ms=60000
topic orders expanded to 4 partitions
settings of topic orders changed: retention.ms back to its default
settings of all brokers changed: num.partitions=2
topic orders deleted: 4 partitions
"#);
}
