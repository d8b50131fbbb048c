//! Files and input as editors and shells save them.

use std::fs::{self, File};

use serde_json::Value;

use crate::harness::{Broker, failure_of, highwater, stdout_of, succeeded, text};

/// `clean` itself, with CRLF, with a byte order mark, and in both kinds of UTF-16.
fn saved(clean: &str) -> [Vec<u8>; 5] {
    let crlf = clean.replace('\n', "\r\n");
    let marked = format!("\u{feff}{crlf}");
    [
        clean.into(),
        crlf.into(),
        marked.clone().into(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ]
}

#[test]
fn a_settings_file_means_the_same_however_it_is_saved() {
    let dir = tempfile::tempdir().unwrap();
    let clean = "num.partitions=3\n# Zürich\nconnections.max.idle.ms=-1\nlog.cleaner.min.cleanable.ratio=0.25\n";
    for name in ["a.toml", "a.properties", "A.PROPERTIES"] {
        let path = dir.path().join(name);
        let args = ["config", "check", &text(&path), "-o", "json"];
        for content in saved(clean) {
            fs::write(&path, content).unwrap();
            let shown: Value = serde_json::from_str(&stdout_of(&args)).unwrap();
            let keys = [
                "num.partitions",
                "connections.max.idle.ms",
                "log.cleaner.min.cleanable.ratio",
            ];
            assert_eq!(
                keys.map(|key| shown[key].clone()),
                ["3", "-1", "0.25"],
                "{name}"
            );
        }
        fs::write(&path, b"# Z\xfcrich\nbroker.rack='Z\xfcrich'\n").unwrap();
        let (_, error) = failure_of(&args);
        assert!(error.contains("line 2 is not UTF-8"), "{error}");
    }
}

#[test]
fn produce_stores_the_same_records_however_its_input_is_saved_and_binary_input_exactly() {
    let dir = tempfile::tempdir().unwrap();
    let (broker, path) = (
        Broker::start(&dir.path().join("data"), &[]),
        dir.path().join("input"),
    );
    let mut topics = (0..).map(|number: u32| format!("t{number}"));
    let mut stored = |options: &[&str], content: &[u8]| {
        let topic = topics.next().unwrap();
        fs::write(&path, content).unwrap();
        let args = [&["produce", &topic, "-p", "0", "-b", &broker.addr], options].concat();
        let input = File::open(&path).unwrap();
        succeeded(&args, highwater(&args).stdin(input).output().unwrap());
        let args = [
            "consume",
            &topic,
            "--offset",
            "start",
            "-e",
            "-o",
            "jsonl",
            "-b",
            &broker.addr,
        ];
        let fields = |line: &str| {
            let record: Value = serde_json::from_str(line).unwrap();
            let fields = ["key", "value", "value_base64"].map(|name| record[name].as_str());
            Vec::from_iter(fields.into_iter().flatten()).join(" ")
        };
        Vec::from_iter(stdout_of(&args).lines().map(fields))
    };
    let jsonl = "{\"key\":\"k\",\"value\":\"ü\"}\n\n{\"key\":\"l\",\"value\":\"2\"}\n\n";
    for (options, clean) in [(["-K", ":"], "k:ü\nl:2\n\n"), (["-i", "jsonl"], jsonl)] {
        for content in saved(clean) {
            assert_eq!(stored(&options, &content), ["k ü", "l 2"], "{content:?}");
        }
    }
    assert_eq!(stored(&[], b"\0\xff\r\n"), ["AP8N"]);
    assert_eq!(stored(&["-i", "binary"], b"\xff\xfe\r\n"), ["//4N"]);
}

#[test]
fn the_files_of_a_login_and_of_mosquitto_mean_the_same_however_they_are_saved() {
    let dir = tempfile::tempdir().unwrap();
    let (broker, path) = (
        Broker::start(&dir.path().join("data"), &[]),
        dir.path().join("file"),
    );
    let (file, servers) = (text(&path), format!("bootstrap.servers={}\n", broker.addr));
    let data = text(&dir.path().join("imported"));
    let import = [
        "import",
        "--mosquitto",
        &file,
        "--dry-run",
        "--data-dir",
        &data,
    ];
    for (args, clean) in [
        (&["topic", "list", "--client-config", &file][..], &*servers),
        (
            &["acl", "import", &file, "--dry-run", "-b", &broker.addr],
            "user zoë\ntopic read a/#\n",
        ),
        (&import, "listener 1883 127.0.0.1\nallow_anonymous true\n"),
    ] {
        let outputs = saved(clean).map(|content| {
            fs::write(&path, content).unwrap();
            stdout_of(args)
        });
        assert!(
            outputs.iter().all(|output| *output == outputs[0]),
            "{outputs:?}"
        );
    }
}
