//! Commands that change topics, groups and settings of a running broker.

use serde_json::Value;

use crate::harness::{Broker, failure_of, run, run_with_input, stdout_of};

fn started() -> (tempfile::TempDir, Broker, String) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    let addr = broker.addr.clone();
    run_with_input(&["produce", "t", "-b", &addr], "0\n1\n2\n3\n4\n");
    (dir, broker, addr)
}

#[test]
fn records_are_deleted_up_to_an_offset() {
    let (_dir, _broker, b) = started();
    let base = [
        "topic",
        "delete-records",
        "t",
        "-p",
        "0",
        "-b",
        &b,
        "--before",
    ];
    let with = |more: &[&'static str]| [&base[..], more].concat();
    assert_eq!(
        stdout_of(&with(&["2", "--dry-run"])),
        "would delete 2 records of t-0 before offset 2\n"
    );
    assert_eq!(
        run(&with(&["2"])).status.code(),
        Some(2),
        "cannot ask for confirmation"
    );
    assert_eq!(run(&with(&["9", "--yes"])).status.code(), Some(1));
    assert_eq!(
        stdout_of(&with(&["2", "--yes"])),
        "deleted 2 records of t-0 before offset 2; the log start offset is now 2\n"
    );
    let consumed = || stdout_of(&["consume", "t", "-b", &b, "--offset", "start", "-e"]);
    assert_eq!(consumed(), "2\n3\n4\n");
    stdout_of(&with(&["end", "--yes"]));
    assert_eq!(consumed(), "");
}

#[test]
fn a_group_is_reset_and_deleted() {
    let (_dir, _broker, b) = started();
    let reset = |more: &[&'static str]| {
        let base = ["group", "reset", "g", "--topic", "t", "-b", &b, "--to"];
        stdout_of(&[&base[..], more].concat())
    };
    assert_eq!(
        reset(&["3", "--dry-run"]),
        "TOPIC  PARTITION  BEFORE  WOULD BE\nt      0          -       3\n"
    );
    let missing = ["group", "describe", "g", "-b", &b];
    assert_eq!(run(&missing).status.code(), Some(1), "a dry run created it");
    let made = ["group", "reset", "g", "--topic", "t", "-b", &b, "--to", "3"];
    let said = |output: std::process::Output| String::from_utf8(output.stderr).expect("text");
    insta::assert_snapshot!(said(run(&made)), @r#"Group "g" did not exist and was created. If this was a mistake, run `highwater group delete g`."#);
    assert_eq!(said(run(&made)), "", "the group exists now");
    assert_eq!(
        reset(&["-1", "-y"]),
        "TOPIC  PARTITION  BEFORE  NOW\nt      0          3       4\n"
    );
    assert_eq!(
        reset(&["99", "-y"]),
        "TOPIC  PARTITION  BEFORE  NOW\nt      0          4       5\n"
    );
    assert_eq!(
        stdout_of(&["group", "delete", "g", "--yes", "-b", &b]),
        "deleted group \"g\" with 0 members and 1 committed offset\n"
    );
    assert_eq!(run(&missing).status.code(), Some(1), "it is still there");
}

#[test]
fn settings_of_a_running_broker_are_shown_and_changed() {
    let (_dir, _broker, b) = started();
    let get = || stdout_of(&["config", "get", "num.partitions", "-b", &b]);
    assert!(
        get().contains("num.partitions  1      default"),
        "{}",
        get()
    );
    stdout_of(&["config", "set", "num.partitions=3", "-b", &b]);
    assert!(
        get().contains("num.partitions  3      cluster, dynamic"),
        "{}",
        get()
    );
    stdout_of(&["config", "set", "--delete", "num.partitions", "-b", &b]);
    assert!(
        get().contains("num.partitions  1      default"),
        "{}",
        get()
    );
    stdout_of(&["config", "set", "num.io.threads=2", "-b", &b]);
    let all = stdout_of(&["config", "get", "-b", &b]);
    let listed = [
        "num.partitions",
        "num.io.threads",
        "num.network.threads",
        "log.dirs",
    ];
    assert_eq!(
        listed.map(|key| all.contains(key)),
        [true, true, false, false],
        "{all}"
    );
    let (code, message) = failure_of(&["config", "get", "zookeeper.connect", "-b", &b]);
    assert_eq!(code, Some(2), "{message}");
    assert!(message.contains("a broker setting of Kafka"), "{message}");
}

#[test]
fn an_unknown_cleanup_policy_is_rejected_wherever_it_can_be_set() {
    let (dir, _broker, b) = started();
    let file = dir.path().join("highwater.toml");
    std::fs::write(&file, "log.cleanup.policy = \"compress\"\n").expect("it can be written");
    let file = crate::harness::text(&file);
    let nowhere = crate::harness::text(&dir.path().join("not made"));
    for (args, code) in [
        (
            vec![
                "start",
                "-c",
                "log.cleanup.policy=compress",
                "--data-dir",
                &nowhere,
            ],
            2,
        ),
        (vec!["start", "--config", &file, "--data-dir", &nowhere], 2),
        (vec!["config", "check", &file], 2),
        (
            vec!["config", "set", "log.cleanup.policy=compress", "-b", &b],
            1,
        ),
        (
            vec![
                "topic",
                "create",
                "c",
                "-c",
                "cleanup.policy=compress",
                "-b",
                &b,
            ],
            1,
        ),
        (
            vec![
                "topic",
                "alter",
                "t",
                "-c",
                "cleanup.policy=delete,compress",
                "-b",
                &b,
            ],
            1,
        ),
    ] {
        let (got, message) = failure_of(&args);
        assert_eq!(got, Some(code), "{args:?}: {message}");
        assert!(message.contains("compact, delete"), "{args:?}: {message}");
    }
}

#[test]
fn a_command_processes_every_name_even_after_a_failure() {
    let (_dir, _broker, b) = started();
    let (code, message) = failure_of(&["topic", "create", "t", "u", "-b", &b]);
    assert_eq!(code, Some(1), "{message}");
    let output = run(&["topic", "delete", "nope", "u", "--yes", "-b", &b]);
    assert_eq!(output.status.code(), Some(1));
    let said = String::from_utf8(output.stdout).expect("text");
    assert_eq!(said, "deleted topic \"u\" with 1 partition and 0 records\n");
    let message = String::from_utf8(output.stderr).expect("text");
    assert!(
        message.contains("`highwater topic list` shows the topics"),
        "{message}"
    );
}

#[test]
fn a_list_of_addresses_is_tried_in_order() {
    let (_dir, _broker, b) = started();
    let [dead] = crate::harness::reserved_addresses();
    let list = format!("{dead},PLAINTEXT://{b}");
    assert!(stdout_of(&["topic", "list", "-b", &list]).contains("t  "));
    let output = crate::harness::highwater(&["topic", "list"])
        .env("HIGHWATER_BOOTSTRAP", &b)
        .output()
        .expect("the binary starts");
    assert!(output.status.success());
    let output = crate::harness::highwater(&["topic", "list"])
        .env("HIGHWATER_BOOTSTRAP", "")
        .output()
        .expect("the binary starts");
    assert_ne!(output.status.code(), Some(2), "an empty value means unset");
}

#[test]
fn flag_names_of_kafkas_tools_are_accepted() {
    let (_dir, _broker, b) = started();
    let make = ["topic", "create", "u", "--replication-factor", "1"];
    stdout_of(&[&make[..], &["--bootstrap-server", &b]].concat());
    let read = ["consume", "t", "-b", &b, "-e"];
    let read = |more: &[&'static str]| [&read[..], more].concat();
    assert_eq!(stdout_of(&read(&["--from-beginning"])), "0\n1\n2\n3\n4\n");
}

#[test]
fn a_position_given_with_o_is_rejected_with_the_right_option() {
    for place in ["start", "beginning", "7", "-10", "@-1h"] {
        let (code, message) = failure_of(&["consume", "t", "-o", place]);
        assert_eq!(code, Some(2));
        let advice = format!("use `--offset {place}`");
        assert!(message.contains(&advice), "{message}");
    }
    let (_, message) = failure_of(&["consume", "t", "-o", "yaml"]);
    assert!(message.contains("lines, table, jsonl, json"), "{message}");
}

#[test]
fn an_offset_past_the_end_is_rejected_with_and_without_exit() {
    let (_dir, _broker, b) = started();
    for more in [&["-e"][..], &[]] {
        let args = [&["consume", "t", "-b", &b, "--offset", "99"][..], more].concat();
        let (code, message) = failure_of(&args);
        assert_eq!(code, Some(1), "{message}");
        assert!(message.contains("offset range is [0, 5)"), "{message}");
    }
}

#[test]
fn an_unknown_partition_is_rejected_with_the_valid_range() {
    let (_dir, _broker, b) = started();
    let reset = ["group", "reset", "g", "--topic", "t", "--to", "end"];
    for command in [&["consume", "t", "-e"][..], &reset] {
        let (code, message) = failure_of(&[command, &["-p", "9", "-b", &b]].concat());
        assert_eq!(code, Some(1), "{message}");
        assert!(
            message.contains("the topic has 1 partition, 0"),
            "{message}"
        );
    }
}

#[test]
fn a_new_data_directory_passes_verification() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    Broker::start(dir.path(), &[]).stop();
    let data = crate::harness::text(&dir.path().join("data"));
    let verified = stdout_of(&["log", "verify", &data, "-o", "json"]);
    let verified: serde_json::Value = serde_json::from_str(&verified).expect("it is JSON");
    assert_eq!(verified, serde_json::json!({"damage": [], "segments": []}));
    let (code, message) = failure_of(&["log", "verify", "/nonexistent"]);
    assert_eq!(code, Some(1), "{message}");
    assert!(!message.contains("--data-dir"), "{message}");
    let empty = crate::harness::text(dir.path());
    assert_eq!(run(&["log", "verify", &empty]).status.code(), Some(1));
}

/// Runs a command, whose words are separated by spaces, against the broker at `b`.
fn ok(b: &str, line: &str) -> String {
    stdout_of(&words(b, line))
}

fn words<'a>(b: &'a str, line: &'a str) -> Vec<&'a str> {
    line.split(' ').chain(["-b", b]).collect()
}

fn json_of(b: &str, line: &str) -> Value {
    serde_json::from_str(&ok(b, &format!("{line} -o json"))).expect("it is JSON")
}

/// The cells after the first in the table row that starts with `name`.
fn row<'a>(table: &'a str, name: &str) -> Vec<&'a str> {
    let mut rows = table.lines().map(str::split_whitespace);
    let found = rows.find_map(|mut cells| (cells.next() == Some(name)).then(|| cells.collect()));
    found.unwrap_or_else(|| panic!("no row {name} in {table}"))
}

#[test]
fn settings_accept_units_everywhere_and_tables_show_them() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("highwater.toml");
    std::fs::write(&file, "log.retention.hours = \"2d\"\n").expect("the file is writable");
    let file = crate::harness::text(&file);
    let flags = ["--config", &file, "-c", "log.segment.bytes=64MiB"];
    let broker = Broker::start(dir.path(), &flags);
    let b = broker.addr.as_str();
    ok(b, "config set log.roll.ms=1h30m");
    for (key, plain, readable) in [
        ("log.retention.hours", "48", "2d"),
        ("log.segment.bytes", "67108864", "64MiB"),
        ("log.roll.ms", "5400000", "1h30m"),
    ] {
        let get = format!("config get {key}");
        assert_eq!(json_of(b, &get)[0]["value"], plain);
        assert_eq!(row(&ok(b, &get), key)[0], readable);
    }
    ok(b, "topic create t -c retention.ms=7d");
    ok(b, "topic alter t -c retention.bytes=1.5GiB");
    let table = ok(b, "topic describe t");
    assert_eq!(row(&table, "retention.ms")[0], "7d");
    assert_eq!(row(&table, "retention.bytes")[0], "1536MiB");
    ok(b, "cluster status --wait 1m");
}

#[test]
fn a_wrong_unit_is_a_usage_error() {
    for (line, advice) in [
        ("topic create t -c retention.ms=1GiB", "expected a duration"),
        ("topic alter t -c retention.bytes=1G", "write GiB"),
        (
            "config set log.retention.hours=90m",
            "whole number of hours",
        ),
        (
            "start --ephemeral -c log.retention.bytes=7d",
            "expected a size",
        ),
        ("start --ephemeral -c log.segment.bytes=4GiB", "2147483647"),
        ("sub a --keep-alive 1d", "the maximum is 65535 seconds"),
        ("sub a --idle-timeout 0s", "must not be zero"),
    ] {
        let (code, message) = failure_of(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(code, Some(2), "{line}: {message}");
        assert!(message.contains(advice), "{line}: {message}");
    }
}

#[test]
fn topics_show_their_sizes_and_groups_their_lag() {
    let (_dir, _broker, b) = started();
    ok(&b, "topic create wide -p 3");
    let input = format!("{}\n", "x".repeat(1023)).repeat(100);
    run_with_input(&words(&b, "produce wide -p 1"), &input);
    let described = &json_of(&b, "topic describe wide")[0];
    let size = |index: usize| described["partitions"][index]["size_bytes"].as_u64();
    let total = described["size_bytes"].as_u64();
    assert!(
        (102_300..120_000).contains(&size(1).expect("known")),
        "{described}"
    );
    assert_eq!(total, (0..3).map(size).sum());
    assert_eq!(json_of(&b, "topic list")[1]["size_bytes"].as_u64(), total);
    assert_eq!(row(&ok(&b, "topic list"), "wide")[3], "KiB");
    assert_eq!(row(&ok(&b, "topic describe wide"), "1")[7], "KiB");

    ok(&b, "group reset both --topic t --to 2");
    ok(&b, "group reset both --topic wide --to start");
    ok(&b, "group reset done --topic t --to end");
    let groups = json_of(&b, "group list");
    assert_eq!([&groups[0]["lag"], &groups[1]["lag"]], [103, 0]);
    assert_eq!(row(&ok(&b, "group list"), "both").last(), Some(&"103"));
}

#[test]
fn many_topics_are_created_and_deleted_together_and_a_repeated_name_counts_once() {
    let (_dir, _broker, b) = started();
    let names: Vec<_> = (0..20).map(|number| format!("many-{number}")).collect();
    let command = |words: &[&str]| {
        let names = names.iter().chain(&names[..1]).map(String::as_str);
        let output = run(&[words, &Vec::from_iter(names), &["-b", &b]].concat());
        let said = String::from_utf8(output.stdout).expect("text");
        (output.status.code(), said)
    };
    let lines = |line: &dyn Fn(&String) -> String| names.iter().map(line).collect::<String>();
    assert_eq!(
        command(&["topic", "create", "--compact", "in/valid"]),
        (Some(1), lines(&|name| format!("created topic {name:?}\n")))
    );
    let deleted =
        lines(&|name| format!("deleted topic {name:?} with 1 partition and up to 0 records\n"));
    assert_eq!(command(&["topic", "delete", "--yes"]), (Some(0), deleted));
    assert!(!stdout_of(&["topic", "list", "-b", &b]).contains("many"));
}
