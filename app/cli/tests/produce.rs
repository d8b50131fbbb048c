//! The output and behaviour of `produce` when the broker is unavailable or the input is invalid.

use std::io::Write;
use std::net::{Shutdown, TcpListener};
use std::process::{Output, Stdio};
use std::time::Instant;

use serde_json::Value;
use socket2::SockRef;

use crate::harness::{Broker, highwater, reserved_addresses, run_with_input, stdout_of};

fn consumed(broker: &Broker, topic: &str) -> String {
    stdout_of(&[
        "consume",
        topic,
        "-b",
        &broker.addr,
        "--offset",
        "start",
        "-e",
    ])
}

/// Returns the exit code, standard output and standard error of `produce`.
fn parts(output: Output) -> (Option<i32>, String, String) {
    let text = |bytes| String::from_utf8(bytes).expect("it writes text");
    (
        output.status.code(),
        text(output.stdout),
        text(output.stderr),
    )
}

#[test]
fn a_broker_restart_neither_loses_nor_duplicates_records() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let [addr] = reserved_addresses();
    let mut broker = Broker::start_at(dir.path(), &addr, &[]);
    let mut command = highwater(&["produce", "t", "-b", &addr, "-o", "json"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().expect("the binary starts");
    let mut stdin = child.stdin.take().expect("it is a pipe");
    let mut expected = String::new();
    for n in 0..3 {
        let line = format!("line {n}\n");
        stdin
            .write_all(line.as_bytes())
            .expect("it reads its input");
        expected.push_str(&line);
        if n < 2 {
            let began = Instant::now();
            while consumed_or_nothing(&addr) != expected {
                assert!(began.elapsed().as_secs() < 60, "line {n} does not arrive");
            }
            if n == 0 {
                broker.kill();
            } else {
                assert_eq!(broker.stop().0, Some(0));
            }
            // The next line arrives while the broker is down, so at least one attempt fails.
            let listener = TcpListener::bind(&addr).expect("the port is free");
            let line = format!("while it is away {n}\n");
            stdin
                .write_all(line.as_bytes())
                .expect("it reads its input");
            expected.push_str(&line);
            drop(listener.accept().expect("it tries"));
            // Closing is not enough: a child process that another test is starting has a copy of
            // the descriptor until it calls exec.
            let stopped = SockRef::from(&listener).shutdown(Shutdown::Both);
            stopped.expect("it is listening");
            broker = Broker::start_at(dir.path(), &addr, &[]);
        }
    }
    drop(stdin);
    let output = child.wait_with_output().expect("it ends");
    assert!(output.status.success());
    let written: Value = serde_json::from_slice(&output.stdout).expect("it is JSON");
    assert_eq!(written["records"], 5);
    assert_eq!(consumed(&broker, "t"), expected);
}

/// Returns the records of `t`, or an empty string if no broker responds.
fn consumed_or_nothing(addr: &str) -> String {
    let output = crate::harness::run(&["consume", "t", "-b", addr, "--offset", "start", "-e"]);
    String::from_utf8(output.stdout).expect("it writes text")
}

#[test]
fn a_delivery_timeout_prints_a_summary_and_the_line_to_resume_from() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let [addr] = reserved_addresses();
    let broker = Broker::start_at(dir.path(), &addr, &[]);
    let args = ["produce", "t", "-b", &addr, "--delivery-timeout", "1"];
    let mut command = highwater(&args);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().expect("the binary starts");
    let mut stdin = child.stdin.take().expect("it is a pipe");
    stdin.write_all(b"p1\n").expect("it reads its input");
    let began = Instant::now();
    while consumed_or_nothing(&addr) != "p1\n" {
        assert!(began.elapsed().as_secs() < 60, "the line does not arrive");
    }
    broker.kill();
    stdin.write_all(b"p2\np3\n").expect("it reads its input");
    drop(stdin);
    let (code, summary, message) = parts(child.wait_with_output().expect("it ends"));
    assert_eq!(code, Some(3), "{message}");
    assert!(message.contains("cannot connect"), "{message}");
    assert!(
        message.contains("1 record acknowledged. Resume from line 2 of the input (`tail -n +2`)."),
        "{message}"
    );
    // The first attempt used the connection to the dead broker, so the batch's outcome is unknown.
    assert!(message.contains("is unknown"), "{message}");
    assert_eq!(
        summary,
        "TOPIC  PARTITION  RECORDS  FIRST  LAST\nt      0          1        0      0\n"
    );
}

#[test]
fn everything_before_a_bad_line_is_written_and_counted() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    stdout_of(&["topic", "create", "t", "-p", "3", "-b", &broker.addr]);
    let mut input: String = (0..25_000).map(|n| format!("k{n}:v{n}\n")).collect();
    input.push_str("no separator\nk:v\n");
    let args = ["produce", "t", "-b", &broker.addr, "-K", ":", "-o", "json"];
    let (code, summary, message) = parts(run_with_input(&args, &input));
    assert_eq!(code, Some(1), "{message}");
    assert_eq!(
        message,
        "highwater: line 25001 of the input: missing separator \":\" between key and value\n\
         25000 records acknowledged. Resume from line 25001 of the input (`tail -n +25001`).\n"
    );
    let summary: Value = serde_json::from_str(&summary).expect("it is JSON");
    assert_eq!(
        (&summary["records"], &summary["next_line"]),
        (&25_000.into(), &25_001.into())
    );
    assert_eq!(consumed(&broker, "t").lines().count(), 25_000);
}

#[test]
fn a_mistyped_field_is_rejected_with_a_suggestion() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    let args = ["produce", "t", "-b", &broker.addr, "-i", "jsonl"];
    let input = "{\"value\":\"a\"}\n{\"valeu\":\"v\"}\n";
    let (code, _, message) = parts(run_with_input(&args, input));
    assert_eq!(code, Some(1), "{message}");
    insta::assert_snapshot!(message, @r#"
Topic "t" did not exist and was created with 1 partition. If this was a mistake, run `highwater topic delete t`.
highwater: line 2 of the input: unknown field "valeu"; did you mean "value"?
Example line: {"key":"k","value":"v","headers":[{"key":"h","value":"x"}],"timestamp":1796069847123}.
1 record acknowledged. Resume from line 2 of the input (`tail -n +2`).
"#);
    assert_eq!(consumed(&broker, "t"), "a\n");
}

#[test]
fn an_unknown_partition_is_reported_at_once() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    let began = Instant::now();
    let args = ["produce", "t", "-p", "5", "-b", &broker.addr];
    let (code, _, message) = parts(run_with_input(&args, "x\n"));
    assert_eq!(code, Some(1), "{message}");
    insta::assert_snapshot!(message, @r#"
Topic "t" did not exist and was created with 1 partition. If this was a mistake, run `highwater topic delete t`.
highwater: cannot write to t-5: UNKNOWN_TOPIC_OR_PARTITION (3): the topic has 1 partition, 0
0 records acknowledged. Resume from line 1 of the input (`tail -n +1`).
"#);
    assert!(
        began.elapsed().as_secs() < 20,
        "the command did not fail fast"
    );
}

#[test]
fn an_auto_created_topic_is_reported_once() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &["-c", "num.partitions=3"]);
    let args = ["produce", "oders", "-b", &broker.addr];
    let (code, _, message) = parts(run_with_input(&args, "x\n"));
    assert_eq!(code, Some(0), "{message}");
    insta::assert_snapshot!(message, @r#"Topic "oders" did not exist and was created with 3 partitions. If this was a mistake, run `highwater topic delete oders`."#);
    let (_, _, message) = parts(run_with_input(&args, "x\n"));
    assert_eq!(message, "");
}

#[test]
fn an_empty_input_creates_no_topic() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    stdout_of(&["produce", "t", "-b", &broker.addr]);
    assert_eq!(
        stdout_of(&["topic", "list", "-b", &broker.addr, "-o", "json"]),
        "[]\n"
    );
}

#[test]
fn batches_are_split_to_fit_max_message_bytes() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    let small = [
        "topic",
        "create",
        "t",
        "-c",
        "max.message.bytes=20000",
        "-b",
    ];
    stdout_of(&[&small[..], &[broker.addr.as_str()]].concat());
    let input: String = (0..500)
        .map(|at| format!("{at} {}\n", "x".repeat(500)))
        .collect();
    let (code, _, message) = parts(run_with_input(
        &["produce", "t", "-b", &broker.addr],
        &input,
    ));
    assert_eq!(code, Some(0), "{message}");
    assert_eq!(consumed(&broker, "t"), input);
}

#[test]
fn a_record_that_is_too_large_stops_only_its_partition_and_the_summary_says_where_to_resume() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    let limit = "-cmax.message.bytes=1000";
    stdout_of(&["topic", "create", "t", "-p", "3", limit, "-b", &broker.addr]);
    let line = |number: usize| {
        let value = format!(
            "{number}-{}",
            "v".repeat(if number == 31 { 2_000 } else { 100 })
        );
        format!("{{\"partition\":{},\"value\":\"{value}\"}}\n", number % 3)
    };
    let input: String = (1..=90).map(line).collect();
    let args = [
        "produce",
        "t",
        "-ijsonl",
        "--same-partition",
        "-ojson",
        "-b",
        &broker.addr,
    ];
    let (code, summary, message) = parts(run_with_input(&args, &input));
    assert_eq!(code, Some(1), "{message}");
    assert!(
        message.contains("write to t-1: MESSAGE_TOO_LARGE"),
        "{message}"
    );

    let summary: Value = serde_json::from_str(&summary).expect("it is JSON");
    let number = |value: &str| value.split('-').next()?.parse::<u64>().ok();
    let mut stored: Vec<_> = consumed(&broker, "t").lines().filter_map(number).collect();
    stored.sort_unstable();
    let next_line = (1..)
        .find(|number| !stored.contains(number))
        .expect("one is missing");
    let behind = stored.iter().filter(|number| **number > next_line).count();
    assert_eq!(summary["records"], stored.len());
    assert_eq!(summary["next_line"], next_line);
    assert_eq!(summary["acknowledged_behind"], behind);
    assert_eq!(summary["unknown"], 0);
    assert!(stored.is_sorted_by(|one, next| one < next), "{stored:?}");
    assert!(stored.iter().all(|number| number % 3 != 1 || *number < 31));
}
