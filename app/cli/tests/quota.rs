//! `highwater quota` and `cluster reassign --throttle` against real brokers.

use serde_json::{Value, json};

use crate::harness::{Broker, failure_of, stdout_of};

fn words<'a>(command: &'a str, broker: &'a Broker) -> Vec<&'a str> {
    command.split(' ').chain(["-b", &broker.addr]).collect()
}

#[test]
fn quotas_are_set_listed_kept_over_a_restart_and_deleted() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    let set = "quota set client:* user:alice --produce 10MiB --consume 500kB";
    assert_eq!(
        stdout_of(&words(set, &broker)),
        "set producer_byte_rate=10MiB/s, consumer_byte_rate=500kB/s for user:alice client:*\n"
    );
    stdout_of(&words("quota set ip:::1 --connections 20", &broker));
    broker.kill();

    let broker = Broker::start(dir.path(), &[]);
    let run = |command| stdout_of(&words(command, &broker));
    assert_eq!(
        run("quota list"),
        "ENTITY               QUOTA                     LIMIT\n\
         ip:::1               connection_creation_rate  20/s\n\
         user:alice client:*  consumer_byte_rate        500kB/s\n\
         user:alice client:*  producer_byte_rate        10MiB/s\n"
    );
    run("quota delete ip:::1");
    run("quota delete user:alice client:* --produce");
    let listed: Value = serde_json::from_str(&run("quota list -o json")).expect("JSON");
    let entity = json!({"user": "alice", "client-id": null});
    let quotas = json!({"consumer_byte_rate": 500_000});
    assert_eq!(listed, json!([{"entity": entity, "quotas": quotas}]));
    for (command, code, text) in [
        ("quota delete user:alice", 1, "has no such quota"),
        ("quota set alice --produce 1", 2, "is not user:NAME"),
        ("quota set ip:* --produce 1", 2, "cannot have the quota"),
        ("quota set user:alice", 2, "--produce"),
    ] {
        let (exit, message) = failure_of(&words(command, &broker));
        assert_eq!(exit, Some(code), "{command}: {message}");
        assert!(message.contains(text), "{command}: {message}");
    }
}

#[test]
fn a_throttle_holds_a_reassignment_back_and_is_removed_when_it_completes() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &["--nodes", "3"]);
    let run = |command| stdout_of(&words(command, &broker));
    run("topic create t -p 1 -r 1");
    for _ in 0..3 {
        let produced = crate::harness::run_with_input(&words("produce t", &broker), "record\n");
        assert!(produced.status.success());
    }
    let slow = "cluster reassign t --to 1,2,3 -r 3 --throttle 1 --wait 1";
    let (code, message) = failure_of(&words(slow, &broker));
    assert_eq!(code, Some(5), "{message}");
    assert!(run("topic describe t").contains("throttled.replicas"));
    run("cluster reassign t --to 1,2,3 -r 3 --throttle 10MiB --wait 60");
    assert!(!run("topic describe t").contains("throttled.replicas"));
    let rate = run("config get leader.replication.throttled.rate");
    assert!(rate.contains("default"), "{rate}");
}

#[test]
fn a_static_override_lets_an_operator_undo_a_lockout() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    let zero = "config set max.connections.per.ip=0";
    let (_, message) = failure_of(&words(zero, &broker));
    assert!(message.contains("no client could connect"), "{message}");
    let others = "config set max.connections.per.ip.overrides=192.0.2.7:5";
    stdout_of(&words(others, &broker));
    stdout_of(&words(zero, &broker));
    let undo = "config set --delete max.connections.per.ip";
    let (_, message) = failure_of(&words(undo, &broker));
    assert!(message.contains("a connection limit"), "{message}");
    broker.kill();

    let own = ["-c", "max.connections.per.ip.overrides=127.0.0.1:10"];
    let broker = Broker::start(dir.path(), &own);
    stdout_of(&words(undo, &broker));
    broker.kill();
    let broker = Broker::start(dir.path(), &[]);
    stdout_of(&words("topic list", &broker));
}

#[test]
fn produce_and_consume_say_once_that_they_are_throttled() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &["-c", "quota.window.num=2"]);
    let set = "quota set User:ANONYMOUS --produce 100kB --consume 100kB";
    stdout_of(&words(set, &broker));
    let input = format!("{}\n", "x".repeat(200_000));
    for (command, input) in [("produce t", &*input), ("consume t --offset start -e", "")] {
        let output = crate::harness::run_with_input(&words(command, &broker), input);
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{command}: {message}");
        let count = message.matches("throttles this client").count();
        assert_eq!(count, 1, "{command}: {message}");
    }
}
