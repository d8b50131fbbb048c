//! A broker and the client commands: produced records can be consumed, also after a clean shutdown
//! or a kill.

use serde_json::Value;

use crate::harness::member::Member;
use crate::harness::{
    Broker, eventually, failure_of, run, run_with_input, stdout_of, succeeded, text,
};

fn produce(broker: &Broker, topic: &str, more: &[&str], input: &str) -> Value {
    let mut args = vec!["produce", topic, "-b", &broker.addr, "-o", "json"];
    args.extend(more);
    let written = succeeded(&args, run_with_input(&args, input));
    serde_json::from_str(&written).expect("it is JSON")
}

fn consume(broker: &Broker, topic: &str, more: &[&str]) -> String {
    let mut args = vec![
        "consume",
        topic,
        "-b",
        &broker.addr,
        "--offset",
        "start",
        "-e",
    ];
    args.extend(more);
    stdout_of(&args)
}

#[test]
fn records_survive_a_clean_shutdown() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    let written = produce(&broker, "greetings", &[], "hello\nworld\n");
    assert_eq!(written["records"], 2);
    assert_eq!(consume(&broker, "greetings", &[]), "hello\nworld\n");
    let (code, said) = broker.stop();
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("Stopped cleanly in "), "{said}");
    assert!(
        !dir.path().join("ready.json").exists(),
        "the ready file outlives the broker"
    );

    let broker = Broker::start(dir.path(), &[]);
    assert_eq!(consume(&broker, "greetings", &[]), "hello\nworld\n");
    let (_, said) = broker.stop();
    assert!(said.contains("the last run stopped cleanly"), "{said}");
}

#[test]
fn records_survive_a_kill() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut expected = String::new();
    for round in 0..3 {
        let broker = Broker::start(dir.path(), &[]);
        let lines: String = (0..500).map(|n| format!("{round}-{n}\n")).collect();
        produce(&broker, "greetings", &["-z", "lz4"], &lines);
        expected.push_str(&lines);
        assert_eq!(
            consume(&broker, "greetings", &[]),
            expected,
            "round {round}"
        );
        let said = broker.kill();
        assert!(
            round == 0 || said.contains("did not stop cleanly"),
            "{said}"
        );
    }
}

#[test]
fn records_that_only_the_journal_has_stop_the_tools_until_a_broker_has_replayed_them() {
    let (dir, out) = (
        tempfile::tempdir().expect("a directory"),
        tempfile::tempdir().expect("another"),
    );
    let (log, manifest) = (
        dir.path().join("data/t-0"),
        dir.path().join("data/journal.manifest"),
    );
    let broker = Broker::start(dir.path(), &[]);
    eventually("a record is in the journal", || {
        produce(&broker, "t", &[], "needle\n");
        let journal = std::fs::read(dir.path().join("data/journal/0.wal")).unwrap_or_default();
        journal.windows(6).any(|bytes| bytes == b"needle")
    });
    let expected = consume(&broker, "t", &[]);
    broker.kill_when_flushed(&dir.path().join("data"));
    let (data, out) = (
        text(&dir.path().join("data")),
        text(&out.path().join("kafka")),
    );
    stdout_of(&["log", "verify", &data]);
    let segment = std::fs::read(log.join("0.msg")).expect("it exists");
    std::fs::write(log.join("0.msg"), &segment[..segment.len() - 10]).expect("space");
    for args in [
        &["log", "verify", &data][..],
        &["log", "dump", &text(&log)],
        &["log", "scrub", &data],
        &["export", "--data-dir", &data, "--kafka-log-dir", &out],
    ] {
        let (_, said) = failure_of(args);
        assert!(
            said.contains("journal has not been replayed"),
            "{args:?}: {said}"
        );
    }

    let broker = Broker::start(dir.path(), &["-c", "journal.bytes=0"]);
    assert_eq!(consume(&broker, "t", &[]), expected);
    assert!(!manifest.exists());
}

#[test]
fn jsonl_copies_records_between_topics_unchanged() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    let input = "{\"key\":null,\"value\":\"\"}\n\
         {\"key_base64\":\"/w==\",\"value\":null,\"timestamp\":5,\
          \"headers\":[{\"key\":\"a\",\"value\":null},{\"key\":\"a\",\"value\":\"x\"}]}\n";
    produce(&broker, "one", &["-i", "jsonl"], input);
    let first = consume(&broker, "one", &["-o", "jsonl"]);
    produce(&broker, "two", &["-i", "jsonl"], &first);
    let second = consume(&broker, "two", &["-o", "jsonl"]);
    assert_eq!(second.replace("\"two\"", "\"one\""), first);
    assert!(
        first.contains("\"headers\":[{\"key\":\"a\",\"value\":null},"),
        "{first}"
    );
}

#[test]
fn topics_are_created_described_and_deleted() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    let b = broker.addr.as_str();
    stdout_of(&[
        "topic",
        "create",
        "orders",
        "-p",
        "3",
        "-c",
        "retention.ms=60000",
        "-b",
        b,
    ]);
    produce(&broker, "orders", &["-k", "a"], "1\n2\n3\n");
    let described = stdout_of(&["topic", "describe", "orders", "-b", b, "-o", "json"]);
    let described: Value = serde_json::from_str(&described).expect("it is JSON");
    let partitions = described[0]["partitions"].as_array().expect("an array");
    let ends: i64 = partitions
        .iter()
        .filter_map(|one| one["end_offset"].as_i64())
        .sum();
    assert_eq!((partitions.len(), ends), (3, 3));
    let configs = described[0]["configs"].as_array().expect("an array");
    let retention = configs
        .iter()
        .find(|config| config["name"] == "retention.ms");
    assert_eq!(retention.expect("it is described")["value"], "60000");

    assert_eq!(
        run(&["topic", "create", "orders", "-b", b]).status.code(),
        Some(1)
    );
    stdout_of(&["topic", "create", "orders", "--if-not-exists", "-b", b]);
    assert_eq!(
        run(&["topic", "delete", "orders", "-b", b]).status.code(),
        Some(2)
    );
    stdout_of(&["topic", "delete", "orders", "--yes", "-b", b]);
    let listed = stdout_of(&["topic", "list", "-b", b, "-o", "json"]);
    assert_eq!(listed, "[]\n");
}

#[test]
fn consume_starts_at_the_requested_offset() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    let input: String = (0..5)
        .map(|n| format!("{{\"value\":\"{n}\",\"timestamp\":{}}}\n", 1000 * n))
        .collect();
    produce(&broker, "t", &["-i", "jsonl"], &input);
    for (place, expected) in [
        ("start", "01234"),
        ("3", "34"),
        ("-2", "34"),
        ("@1970-01-01T00:00:02", "234"),
        ("@1970-01-01T00:00:09", ""),
    ] {
        let args = [
            "consume",
            "t",
            "-b",
            &broker.addr,
            "--offset",
            place,
            "-e",
            "-f",
            "%v",
        ];
        assert_eq!(stdout_of(&args), expected, "--offset {place}");
    }
    let args = [
        "consume",
        "t",
        "-b",
        &broker.addr,
        "--offset",
        "start",
        "-n",
        "2",
        "-f",
        "%p/%o=%v ",
    ];
    assert_eq!(stdout_of(&args), "0/0=0 0/1=1 ");
    let (code, message) =
        crate::harness::failure_of(&["consume", "t", "-b", &broker.addr, "--offset", "99"]);
    assert_eq!(code, Some(1));
    assert!(
        message.contains("OFFSET_OUT_OF_RANGE") && message.contains("[0, 5)"),
        "{message}"
    );
}

#[test]
fn an_ephemeral_data_directory_is_removed_at_shutdown() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let ready = crate::harness::text(&dir.path().join("ready.json"));
    let mut command = crate::harness::highwater(&[
        "start",
        "--ephemeral",
        "--kafka",
        "127.0.0.1:0",
        "--ready-file",
        &ready,
    ]);
    let mut child = command
        .env("TMPDIR", dir.path())
        .spawn()
        .expect("the binary starts");
    while !std::path::Path::new(&ready).exists() {
        assert!(
            child.try_wait().expect("our child").is_none(),
            "the broker exited"
        );
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    let kept = || std::fs::read_dir(dir.path()).expect("a directory").count();
    assert_eq!(kept(), 2, "the ready file and the data directory");
    let pid = libc::pid_t::try_from(child.id()).expect("a valid pid");
    // SAFETY: `kill` takes no pointers, and the child has not been reaped, so its pid is valid.
    assert_eq!(unsafe { libc::kill(pid, libc::SIGTERM) }, 0);
    assert!(child.wait().expect("our child").success());
    assert_eq!(kept(), 0);
}

#[test]
fn the_log_of_a_stopped_broker_is_dumped_and_verified() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    produce(
        &broker,
        "orders",
        &["-k", "key", "-H", "h=1"],
        "first\nsecond\n",
    );
    assert_eq!(broker.stop().0, Some(0));
    let partition = dir.path().join("data/orders-0");
    let partition = crate::harness::text(&partition);

    let dumped = stdout_of(&["log", "dump", &partition, "--records"]);
    assert!(dumped.contains("orders-0  segment 0  active"), "{dumped}");
    assert!(dumped.contains("\"key\"  \"second\"  1 header"), "{dumped}");
    let verified = stdout_of(&[
        "log",
        "verify",
        &crate::harness::text(&dir.path().join("data")),
    ]);
    assert!(
        verified.contains("good") && !verified.contains("CORRUPT"),
        "{verified}"
    );

    let file = dir.path().join("data/orders-0/0.msg");
    let mut bytes = std::fs::read(&file).expect("it is there");
    let at = bytes
        .windows(5)
        .position(|part| part == b"first")
        .expect("it holds the record");
    bytes[at] ^= 1;
    std::fs::write(&file, bytes).expect("it can be written");
    let (code, message) = crate::harness::failure_of(&["log", "verify", &partition]);
    assert_eq!(code, Some(6), "{message}");
    assert!(
        message.contains("0.msg: corrupt record at byte"),
        "{message}"
    );
}

#[test]
fn trailing_bytes_that_recovery_left_in_a_sealed_segment_are_not_corruption() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &["-c", "log.segment.bytes=1048576"]);
    let lines: String = (0..3000).map(|n| format!("{n:01000}\n")).collect();
    produce(&broker, "orders", &[], &lines);
    assert_eq!(broker.stop().0, Some(0));
    let partition = crate::harness::text(&dir.path().join("data/orders-0"));
    let sealed = dir.path().join("data/orders-0/0.msg");
    let whole = std::fs::read(&sealed).expect("it is there");
    let first_batches = &whole[highwater_record::SegmentHeader::LEN..200_000];
    for leftover in [&b"torn"[..], &[0; 3000], first_batches] {
        std::fs::write(&sealed, [&whole[..], leftover].concat()).expect("it can be written");
        let verified = stdout_of(&["log", "verify", &partition]);
        assert!(
            verified.contains(&format!(" {} ", leftover.len())),
            "{verified}"
        );
    }
    let short = whole.len() - 40;
    std::fs::write(&sealed, &whole[..short]).expect("it can be written");
    let (code, message) = crate::harness::failure_of(&["log", "verify", &partition]);
    assert_eq!(code, Some(6), "{message}");
}

#[test]
fn log_commands_explain_mismatched_directories() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    stdout_of(&["topic", "create", "t", "-p", "2", "-b", &broker.addr]);
    for partition in ["0", "1"] {
        produce(&broker, "t", &["-p", partition], "1\n");
    }
    produce(&broker, "u", &[], "1\n");
    assert_eq!(broker.stop().0, Some(0));
    let root = crate::harness::text(dir.path());
    let data = format!("{root}/data");
    let of = |partition: &str| format!("{data}/{partition}");

    // A copy may have any name.
    std::fs::create_dir_all(format!("{root}/copy/t-0")).expect("a new directory");
    std::fs::copy(of("u-0/0.msg"), format!("{root}/copy/t-0/0.msg")).expect("space");
    for (other, whose) in [
        (of("t-1"), "partitions 0 and 1 of a topic"),
        (format!("{root}/copy/t-0"), "two topics, with the ids"),
    ] {
        let (code, message) = crate::harness::failure_of(&["log", "diff", &of("t-0"), &other]);
        assert_eq!(code, Some(2), "{message}");
        assert!(message.contains(whose), "{message}");
    }
    stdout_of(&["log", "diff", &of("t-0"), &of("t-0")]);
    let compared = stdout_of(&["log", "diff", &data, &format!("{root}/copy")]);
    assert_eq!(
        compared.matches("different topic of this name").count(),
        2,
        "{compared}"
    );

    // A segment in the directory of another partition of the same topic.
    std::fs::copy(of("t-1/0.msg"), format!("{root}/copy/t-0/0.msg")).expect("space");
    let (code, message) = crate::harness::failure_of(&["log", "verify", &format!("{root}/copy")]);
    assert_eq!(code, Some(6), "{message}");
    assert!(message.contains("belongs to partition 1"), "{message}");
    let (code, message) =
        crate::harness::failure_of(&["log", "diff", &data, &format!("{root}/copy")]);
    assert_eq!(code, Some(6), "{message}");

    for command in ["dump", "verify", "scrub"] {
        let (code, message) = crate::harness::failure_of(&["log", command, &root]);
        assert_eq!(code, Some(1), "{message}");
        let named = format!("Specify one of them, such as {data}.");
        assert!(message.contains(&named), "{command}: {message}");
    }
    insta::assert_snapshot!(stdout_of(&["log", "scrub", &data]), @"No segment is sealed yet, so nothing was compared; `highwater log verify` checks active segments.");
}

#[test]
fn consume_with_exit_says_why_it_printed_nothing() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    produce(&broker, "t", &[], "a\n");
    let stderr = |more: &[&str]| {
        let output = run(&[&["consume", "t", "-e", "-b", &broker.addr], more].concat());
        assert!(output.status.success());
        String::from_utf8(output.stderr).expect("it is text")
    };
    assert!(stderr(&[]).contains("starts at the end of the topic"));
    assert!(stderr(&["--offset", "1"]).contains("Use `--offset start`"));
    assert_eq!(stderr(&["--offset", "0"]), "");
}

const NO_JOIN_DELAY: [&str; 2] = ["-c", "group.initial.rebalance.delay.ms=0"];

fn group_of(broker: &Broker) -> Value {
    let described = run(&["group", "describe", "g", "-b", &broker.addr, "-o", "json"]);
    let described: Value = serde_json::from_slice(&described.stdout).unwrap_or_default();
    described[0].clone()
}

/// Waits until group `g` is stable, and its members own `counts` partitions.
fn await_assignment(broker: &Broker, counts: &[usize]) {
    eventually("the assignment", || {
        let group = group_of(broker);
        let list = |name: &str| group[name].as_array().cloned().unwrap_or_default();
        let partitions = list("partitions");
        let owned = |member: &Value| {
            partitions
                .iter()
                .filter(|it| it["member"] == member["id"])
                .count()
        };
        let mut owned: Vec<usize> = list("members").iter().map(owned).collect();
        owned.sort_unstable();
        group["state"] == "Stable" && owned == counts
    });
}

#[test]
fn a_group_resumes_after_the_last_printed_record() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &NO_JOIN_DELAY);
    let b = broker.addr.as_str();
    produce(&broker, "t", &[], "0\n1\n2\n3\n4\n");
    assert_eq!(consume(&broker, "t", &["-g", "g", "-n", "2"]), "0\n1\n");
    assert_eq!(group_of(&broker)["state"], "Empty");
    assert_eq!(consume(&broker, "t", &["-g", "g", "-n", "1"]), "2\n");
    stdout_of(&[
        "topic",
        "delete-records",
        "t",
        "-p",
        "0",
        "--before",
        "4",
        "-y",
        "-b",
        b,
    ]);
    assert_eq!(consume(&broker, "t", &["-g", "g"]), "4\n");

    // A new group starts at the end, and stays there.
    let (code, message) = crate::harness::failure_of(&["consume", "t", "-g", "new", "-e", "-b", b]);
    assert_eq!(code, Some(0));
    assert!(message.contains("no committed offsets"), "{message}");
    produce(&broker, "t", &[], "5\n");
    assert_eq!(consume(&broker, "t", &["-g", "new"]), "5\n");
}

#[test]
fn members_share_the_partitions_and_print_each_record_once() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &NO_JOIN_DELAY);
    let b = broker.addr.as_str();
    stdout_of(&["topic", "create", "t", "-p", "2", "-b", b]);
    let mut expected = Vec::new();
    let mut round = |name: &str, partitions: i32| {
        for index in 0..partitions {
            let value = format!("{name}{index}");
            produce(&broker, "t", &["-p", &index.to_string()], &value);
            expected.push(value);
        }
    };
    let first = Member::start(b);
    await_assignment(&broker, &[2]);
    round("a", 2);
    let second = Member::start(b);
    await_assignment(&broker, &[1, 1]);
    stdout_of(&["topic", "alter", "t", "-p", "3", "-b", b]);
    round("b", 3);
    await_assignment(&broker, &[1, 2]);
    let mut printed = first.stop(libc::SIGINT);
    await_assignment(&broker, &[3]);
    round("c", 3);
    eventually("the commits", || {
        let group = group_of(&broker);
        (0..3).all(|index| group["partitions"][index]["lag"] == 0)
    });
    printed += &second.stop(libc::SIGTERM);
    let mut printed: Vec<&str> = printed.lines().collect();
    printed.sort_unstable();
    assert_eq!(printed, expected);
    assert_eq!(group_of(&broker)["state"], "Empty");
}

#[test]
fn a_member_with_a_full_or_closed_pipe_commits_only_what_it_has_flushed() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &NO_JOIN_DELAY);
    let b = broker.addr.as_str();
    produce(
        &broker,
        "t",
        &[],
        &format!("{}\n", "x".repeat(999)).repeat(3_000),
    );
    let committed = || group_of(&broker)["partitions"][0]["committed_offset"].as_u64();
    let blocked = Member::start(b);
    eventually("a commit", || committed() > Some(0));
    // Only a member that sends heartbeats learns of a rebalance and takes part in it.
    let mut other = crate::harness::highwater(&["consume", "t", "-g", "g", "-n", "0", "-b", b]);
    assert!(other.status().expect("it starts").success());
    await_assignment(&broker, &[1]);
    let flushed = blocked.stop(libc::SIGTERM).matches('\n').count() as u64;
    assert!(
        (1..=flushed).contains(&committed().expect("committed")),
        "{flushed}"
    );
    assert_eq!(group_of(&broker)["state"], "Empty");

    let before = committed();
    let (reader, writer) = std::io::pipe().expect("the system gives a pipe");
    drop(reader);
    let mut closed = crate::harness::highwater(&["consume", "t", "-g", "g", "-b", b]);
    assert!(closed.stdout(writer).status().expect("it starts").success());
    assert_eq!(committed(), before);
    assert_eq!(group_of(&broker)["state"], "Empty");
}

#[test]
fn a_member_neither_reads_nor_commits_in_a_recreated_topic() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &NO_JOIN_DELAY);
    let b = broker.addr.as_str();
    let committed = || group_of(&broker)["partitions"][0]["committed_offset"].as_u64();
    // The new topic is longer or shorter than the position, which is committed or only flushed.
    for (new_len, is_committed) in [(30, true), (5, true), (30, false)] {
        produce(&broker, "t", &[], &"old\n".repeat(10));
        let member = Member::start(b);
        eventually("the commit", || committed() == Some(10));
        if !is_committed {
            produce(&broker, "t", &[], "old\n");
        }
        member.send(libc::SIGSTOP);
        stdout_of(&["topic", "delete", "t", "-y", "-b", b]);
        let new = "new\n".repeat(new_len);
        produce(&broker, "t", &[], &new);
        member.send(libc::SIGCONT);
        assert!(!member.wait(1).contains("new"));
        assert_eq!(consume(&broker, "t", &["-g", "g"]), new);
        stdout_of(&["topic", "delete", "t", "-y", "-b", b]);
    }
}

#[test]
fn a_member_without_a_writable_output_fails_and_commits_nothing() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &NO_JOIN_DELAY);
    produce(&broker, "t", &[], "a\n");
    let consume_into = |redirection: &str| {
        let line = format!("\"$0\" consume t -g g --offset start -e -b \"$1\" {redirection}");
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", &line, env!("CARGO_BIN_EXE_highwater"), &broker.addr]);
        let code = shell.status().expect("it starts").code();
        let committed = group_of(&broker)["partitions"][0]["committed_offset"].as_u64();
        (code, committed.unwrap_or(0))
    };
    for redirection in [">&-", "1</dev/null", ">/dev/full"] {
        assert_eq!(consume_into(redirection), (Some(1), 0), "{redirection}");
    }
    assert_eq!(consume_into("1<>/dev/null"), (Some(0), 1));
}
