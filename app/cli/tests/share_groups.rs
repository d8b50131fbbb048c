//! `consume --share`, and the commands that administer the share group `g` on the topic `t`.

use std::collections::BTreeSet;
use std::fs::File;
use std::ops::Range;

use serde_json::{Value, json};

use crate::harness::member::Member;
use crate::harness::{
    Broker, eventually, failure_of, highwater, run_with_input, stdout_of, succeeded, text,
};

const CREATE_GROUP: &str = "group reset g --share --topic t --to start";

fn args<'a>(broker: &'a Broker, line: &'a str) -> Vec<&'a str> {
    line.split(' ').chain(["-b", &broker.addr]).collect()
}

fn run(broker: &Broker, line: &str) -> String {
    stdout_of(&args(broker, line))
}

fn assert_fails(broker: &Broker, line: &str, reason: &str) {
    let (code, message) = failure_of(&args(broker, line));
    assert_eq!(code, Some(1), "{line}: {message}");
    assert!(message.contains(reason), "{line}: {message}");
}

/// The first element of the JSON output; null if the command fails, as while a coordinator loads.
fn first(broker: &Broker, line: &str) -> Value {
    let output = crate::harness::run(&args(broker, &format!("{line} -o json")));
    serde_json::from_slice::<Value>(&output.stdout).unwrap_or_default()[0].clone()
}

fn wait_for(broker: &Broker, pointer: &str, value: &Value) {
    eventually(pointer, || {
        first(broker, "group describe g").pointer(pointer) == Some(value)
    });
}

fn lines(numbers: Range<u32>) -> String {
    numbers.map(|it| format!("{it}\n")).collect()
}

fn produce(broker: &Broker, partition: u32, input: &str) {
    let line = format!("produce t -p {partition}");
    succeeded(&[&line], run_with_input(&args(broker, &line), input));
}

#[test]
fn a_share_group_is_configured_consumed_described_reset_and_deleted() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = &Broker::start(dir.path(), &[]);
    produce(broker, 0, &lines(0..250));
    run(
        broker,
        "group alter g -c share.auto.offset.reset=earliest -c share.delivery.count.limit=2",
    );
    // If these acquired the rest of the batch, it would reach the delivery count limit.
    for at in 0..3 {
        assert_eq!(run(broker, "consume t --share g -n 1"), lines(at..at + 1));
    }
    let listed =
        json!({"name": "g", "type": "share", "state": "Empty", "protocol": "share", "lag": 247});
    assert_eq!(first(broker, "group list"), listed);
    let described = run(broker, "group describe g");
    let described = Vec::from_iter(described.split_whitespace()).join(" ");
    for part in [
        "type share",
        "START END LAG MEMBERS RETRYING t 0 3 250 247 0 0",
        "share.delivery.count.limit 2",
    ] {
        assert!(described.contains(part), "{described}");
    }
    assert!(!described.contains("consumer."), "{described}");
    assert_eq!(run(broker, "consume t --share g -e"), lines(3..250));

    assert_eq!(
        first(broker, "group reset g --topic t --to -2 --dry-run")["before"],
        250
    );
    assert_eq!(run(broker, "consume t --share g -e"), "");
    run(broker, "group reset g --topic t --to -2");
    assert_eq!(run(broker, "consume t --share g -e"), lines(248..250));
    assert!(run(broker, "group delete g --yes").contains("1 start offset"));
    assert_fails(broker, "group describe g", "does not exist");

    run(broker, "group reset g --topic t --to start");
    assert_fails(broker, CREATE_GROUP, "is a classic group");
    assert_fails(broker, "consume t --share g", "not a share group");
}

#[test]
fn a_share_group_is_described_with_its_dead_letter_topic() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = &Broker::start(dir.path(), &[]);
    produce(broker, 0, &lines(0..3));
    run(broker, CREATE_GROUP);
    let enabled = "-c errors.deadletterqueue.group.enable=true";
    run(broker, &format!("topic create dlq.on {enabled}"));
    run(
        broker,
        &format!("topic create dlq.keys {enabled} -c cleanup.policy=compact"),
    );
    run(broker, "topic create dlq.off");
    for (topic, records, problem) in [
        ("dlq.missing", None, Some("does not exist")),
        ("dlq.on", Some(0), None),
        ("dlq.off", Some(0), Some("is not enabled")),
        ("dlq.keys", Some(0), Some("is compacted")),
        ("t", Some(3), Some("does not start with")),
    ] {
        run(
            broker,
            &format!("group alter g -c errors.deadletterqueue.topic.name={topic}"),
        );
        wait_for(broker, "/dead_letters/topic", &json!(topic));
        wait_for(broker, "/dead_letters/records", &json!(records));
        let text = run(broker, "group describe g");
        assert_eq!(
            text.contains(problem.unwrap_or("warning")),
            problem.is_some(),
            "{text}"
        );
    }
    assert!(run(broker, "group describe g").contains("dead-letter topic t  records 3\n"));
    run(
        broker,
        "group alter g -c errors.deadletterqueue.topic.name=",
    );
    wait_for(broker, "/dead_letters", &Value::Null);
}

#[test]
fn a_record_that_was_not_written_is_not_accepted() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = &Broker::start(dir.path(), &[]);
    produce(broker, 0, "a\n");
    run(broker, CREATE_GROUP);
    let mut command = highwater(&args(broker, "consume t --share g"));
    command.stdout(File::create("/dev/full").expect("the device exists"));
    assert_eq!(command.output().expect("it starts").status.code(), Some(1));

    let member = Member::start_shared(&broker.addr);
    wait_for(broker, "/lag", &json!(0));
    // The member blocks on this record, which exceeds the capacity of its pipe.
    let large = "x".repeat(500_000) + "\n";
    produce(broker, 0, &large);
    assert_fails(broker, CREATE_GROUP, "has 1 member");
    assert!(member.stop(libc::SIGTERM).starts_with("a\n"));
    assert_eq!(first(broker, "group describe g")["state"], "Empty");
    assert_eq!(run(broker, "consume t --share g -e").len(), large.len());
}

#[test]
fn members_continue_after_leaders_and_the_coordinator_move() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = &Broker::start(dir.path(), &["--nodes", "3"]);
    run(broker, "topic create t -p 3");
    run(broker, "group alter g -c share.auto.offset.reset=earliest");
    let members = [(); 2].map(|()| Member::start_shared(&broker.addr));
    wait_for(broker, "/members/1/protocol", &json!("share"));
    for round in 0..3 {
        run(broker, &format!("cluster drain {}", round + 1));
        for partition in 0..3 {
            let from = (3 * round + partition) * 10;
            produce(broker, partition, &lines(from..from + 10));
            wait_for(
                broker,
                &format!("/partitions/{partition}/committed_offset"),
                &json!(10 * (round + 1)),
            );
        }
        run(broker, &format!("cluster undrain {}", round + 1));
    }
    let written = members.map(|it| it.stop(libc::SIGINT)).concat();
    assert_eq!(
        BTreeSet::from_iter(written.lines()),
        lines(0..90).lines().collect()
    );
}

#[test]
fn a_member_continues_after_a_crash_and_its_group_is_exported() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    produce(&broker, 0, "a\n");
    run(&broker, CREATE_GROUP);
    let (member, addr) = (Member::start_shared(&broker.addr), broker.addr.clone());
    wait_for(&broker, "/lag", &json!(0));
    broker.kill();
    let broker = Broker::start_at(dir.path(), &addr, &[]);
    produce(&broker, 0, "b\n");
    wait_for(&broker, "/lag", &json!(0));
    assert_eq!(member.stop(libc::SIGTERM), "a\nb\n");

    broker.stop();
    let [data, out] = ["data", "out"].map(|it| text(&dir.path().join(it)));
    let (code, message) = failure_of(&["export", "--data-dir", &data, "--kafka-log-dir", &out]);
    assert_eq!(code, Some(0), "{message}");
    let starts = std::fs::read_to_string(format!("{out}/share-offsets.csv")).expect("it exists");
    assert!(
        starts
            .lines()
            .any(|it| it.starts_with("\"g\",") && it.ends_with(",0,2")),
        "{starts}"
    );
}
