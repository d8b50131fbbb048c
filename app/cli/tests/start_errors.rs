//! Error messages of a failed startup: what happened, why, and what to do.

use std::fs;
use std::net::TcpListener;

use crate::harness::{Broker, failure_of, reserved_addresses, text};

/// Runs `start` with `args`, which must fail with `code`, and returns its standard error. The
/// values in `hidden` differ between runs, so they are replaced by their names.
fn refusal(args: &[&str], code: i32, hidden: &[(&str, &str)]) -> String {
    let mut all = vec!["start"];
    all.extend(args);
    let (got, mut message) = failure_of(&all);
    for (value, name) in hidden {
        message = message.replace(value, name);
    }
    assert_eq!(got, Some(code), "{message}");
    message
}

#[test]
fn a_port_in_use_is_named() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let addr = taken.local_addr().expect("it is bound");
    let port = addr.port().to_string();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let new = dir.path().join("new");
    let message = refusal(
        &["--data-dir", &text(&new), "--kafka", &addr.to_string()],
        1,
        &[(&port, "PORT")],
    );
    assert!(!new.exists(), "a directory was left behind");
    insta::assert_snapshot!(message, @r#"
highwater: cannot serve Kafka clients on 127.0.0.1:PORT: the port is in use by another process. Stop that process (`ss -ltnp 'sport = :PORT'` identifies it), or choose another port with --kafka HOST:PORT (port 0 picks a free one).
"#);
}

#[test]
fn a_list_of_data_directories_is_rejected_and_nothing_is_created() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (a, b) = (text(&dir.path().join("a")), text(&dir.path().join("b")));
    let list = format!("{a},{b}");
    let path = dir.path().join("highwater.toml");
    let file = text(&path);
    let assert_rejected = |args: &[&str]| {
        let (code, message) = failure_of(args);
        assert_eq!(code, Some(2), "{args:?}: {message}");
        let why = "a list of directories is not supported";
        assert!(message.contains(why), "{args:?}: {message}");
        let entries = fs::read_dir(dir.path()).expect("the directory is readable");
        assert_eq!(entries.count(), 1, "{args:?} created a directory");
    };
    let start = ["start", "--kafka", "127.0.0.1:0"];
    for key in ["data_dir", "data_fold", "log.dirs", "log.dir"] {
        for value in [format!("{list:?}"), format!("[{a:?}, {b:?}]")] {
            fs::write(&path, format!("{key} = {value}")).expect("the file is writable");
            assert_rejected(&["config", "check", &file]);
            assert_rejected(&[&start[..], &["--config", &file]].concat());
        }
        fs::write(&path, "").expect("the file is writable");
        let setting = format!("{key}={list}");
        assert_rejected(&["config", "check", &file, "-c", &setting]);
        assert_rejected(&[&start[..], &["-c", &setting]].concat());
    }
    assert_rejected(&[&start[..], &["--data-dir", &list]].concat());
}

#[test]
fn an_unwritable_data_directory_is_named() {
    // Not even root can create directories there.
    let message = refusal(
        &["--kafka", "127.0.0.1:0", "--data-dir", "/sys/highwater"],
        1,
        &[
            ("Permission denied", "WHY"),
            ("Operation not permitted", "WHY"),
            ("Read-only file system", "WHY"),
        ],
    );
    insta::assert_snapshot!(message, @r#"
highwater: data directory /sys/highwater is not writable: WHY. Grant this user write access, or choose another directory with --data-dir.
"#);
}

#[test]
fn a_locked_data_directory_is_named_with_the_pid_that_holds_it() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    let (data, pid) = (text(&dir.path().join("data")), broker.pid().to_string());
    let args = ["--kafka", "127.0.0.1:0", "--data-dir", &data];
    let message = refusal(&args, 1, &[(&data, "DIR"), (&pid, "PID")]);
    insta::assert_snapshot!(message, @r#"
highwater: data directory DIR is locked by another broker (pid PID). Stop that broker, or choose another directory with --data-dir.
"#);
}

#[test]
fn an_invalid_setting_is_reported_with_its_location_and_a_suggestion() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("highwater.toml");
    fs::write(&file, "num.partitions = 3\n\n[log]\nretenion.ms = 5\n").expect("it can be written");
    let file = text(&file);
    let args = [
        "--config",
        &file,
        "-c",
        "nun.partitions=3",
        "-c",
        "num.partitions=many",
    ];
    insta::assert_snapshot!(refusal(&args, 2, &[(&file, "FILE")]), @r#"
highwater: FILE:4: Unknown broker setting "log.retenion.ms"; did you mean "log.retention.ms"?
-c nun.partitions: Unknown broker setting "nun.partitions"; did you mean "num.partitions"?
-c num.partitions=many: Invalid value "many" for setting num.partitions: it must be a whole number from 1 to 2147483647
`highwater config default` lists every setting.
"#);
}

#[test]
fn a_directory_with_foreign_files_is_rejected() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    fs::write(dir.path().join("thesis.tex"), "years of work").expect("it can be written");
    let data = text(dir.path());
    let args = ["--kafka", "127.0.0.1:0", "--data-dir", &data];
    insta::assert_snapshot!(refusal(&args, 1, &[(&data, "DIR")]), @r#"
highwater: cannot start in DIR: the data directory contains "thesis.tex" but no "highwater.meta": use an empty directory or an existing Highwater data directory. Select it with --data-dir.
"#);
    let names = fs::read_dir(dir.path()).expect("it is there").count();
    assert_eq!(names, 1, "something was left beside the thesis");
}

#[test]
fn a_file_is_rejected_as_a_data_directory() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let file = text(file.path());
    let args = ["--kafka", "127.0.0.1:0", "--data-dir", &file];
    insta::assert_snapshot!(refusal(&args, 1, &[(&file, "FILE")]), @r#"
highwater: FILE is a file, not a directory. Choose a directory for the data with --data-dir.
"#);
}

#[test]
fn a_local_clusters_directory_is_not_started_as_a_single_broker() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let nodes = "1@127.0.0.1:7001,2@127.0.0.1:7002,3@127.0.0.1:7003\n";
    fs::write(dir.path().join("cluster.nodes"), nodes).expect("it can be written");
    let all = text(dir.path());
    let one = text(&dir.path().join("node-2"));
    insta::assert_snapshot!(refusal(&["--data-dir", &all], 1, &[(&all, "DIR")]), @r#"
highwater: DIR belongs to a cluster of 3 brokers created by --nodes. Start them together with `highwater start --nodes 3 --data-dir DIR`, or choose another directory with --data-dir.
"#);
    insta::assert_snapshot!(refusal(&["--data-dir", &one], 1, &[(&all, "DIR")]), @r#"
highwater: DIR/node-2 belongs to a cluster of 3 brokers created by --nodes. Start them together with `highwater start --nodes 3 --data-dir DIR`, or choose another directory with --data-dir.
"#);
}

#[test]
fn a_wrong_address_is_named_with_its_flag() {
    insta::assert_snapshot!(refusal(&["--kafka", "9099"], 2, &[]), @r#"
highwater: --kafka 9099: "9099" is not an address of the form HOST:PORT
`highwater config default` lists every setting.
"#);
}

#[test]
fn a_missing_or_unlisted_node_id_is_reported_with_the_clusters_ids() {
    let three = "1@127.0.0.1:7001,2@127.0.0.1:7002,3@127.0.0.1:7003";
    insta::assert_snapshot!(refusal(&["--cluster", three], 2, &[]), @r#"
highwater: the cluster has nodes 1, 2, 3, but this node's id is not set. Add --node-id N.
"#);
    insta::assert_snapshot!(refusal(&["--cluster", three, "--node-id", "4"], 2, &[]), @r#"
highwater: this is node 4, but the cluster has nodes 1, 2, 3. Start it with the correct id (--node-id N), or add it to --cluster: 4@HOST:PORT.
"#);
}

#[test]
fn nodes_on_a_network_need_a_secret() {
    let args = [
        "--node-id",
        "1",
        "--cluster",
        "1@10.0.0.1:7001,2@10.0.0.2:7001",
    ];
    insta::assert_snapshot!(refusal(&args, 2, &[]), @r#"
highwater: the nodes of this cluster use a non-loopback address (10.0.0.1:7001) but have no secret to authenticate each other. Create one with `head -c 32 /dev/urandom | base64 > cluster.secret`, copy it to every node, and start each with --secret-file cluster.secret or HIGHWATER_CLUSTER_SECRET_FILE=cluster.secret.
"#);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("secret");
    fs::write(&file, "hunter2\n").expect("it can be written");
    let file = text(&file);
    let args = [&args[..], &["--secret-file", &file]].concat();
    insta::assert_snapshot!(refusal(&args, 2, &[(&file, "FILE")]), @r#"
highwater: the secret in FILE has 7 characters; at least 16 are required to resist guessing. Create one with `head -c 32 /dev/urandom | base64 > cluster.secret`, copy it to every node, and start each with --secret-file cluster.secret or HIGHWATER_CLUSTER_SECRET_FILE=cluster.secret.
"#);
}

#[test]
fn an_internal_port_in_use_is_named() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = taken.local_addr().expect("it is bound").port().to_string();
    let internal = format!("127.0.0.1:{port}");
    let args = [
        "--ephemeral",
        "--kafka",
        "127.0.0.1:0",
        "--internal",
        &internal,
    ];
    insta::assert_snapshot!(refusal(&args, 1, &[(&port, "PORT")]), @r#"
highwater: cannot listen for the other nodes on 127.0.0.1:PORT: the port is in use by another process. Stop that process (`ss -ltnp 'sport = :PORT'` identifies it), or choose another port with --internal HOST:PORT and in --cluster of every node.
"#);
}

#[test]
fn a_local_cluster_rejects_a_node_id_and_a_single_node_directory() {
    insta::assert_snapshot!(refusal(&["--nodes", "3", "--node-id", "1"], 2, &[]), @r#"
highwater: --nodes configures its own cluster: remove node.id, or start each node separately with --node-id and --cluster.
"#);
    let dir = tempfile::tempdir().expect("a temporary directory");
    Broker::start(dir.path(), &[]).stop();
    let data = text(&dir.path().join("data"));
    let args = ["--nodes", "3", "--data-dir", &data];
    insta::assert_snapshot!(refusal(&args, 1, &[(&data, "DIR")]), @r#"
highwater: DIR is the data directory of a single broker. Start that broker without --nodes, or choose another directory for the cluster with --data-dir.
"#);
}

#[test]
fn an_unreachable_broker_has_its_own_exit_code() {
    let [addr] = reserved_addresses();
    let (code, message) = failure_of(&["topic", "list", "--bootstrap", &addr]);
    assert_eq!(code, Some(3));
    insta::assert_snapshot!(message.replace(&addr, "ADDR"), @r#"
highwater: cannot connect to ADDR: connection refused. Is a broker running there? Start one with `highwater start`, or specify another with --bootstrap HOST:PORT. `highwater doctor` finds the broken hop.
"#);
}

#[test]
fn a_data_directory_of_level_1_is_rejected_unchanged() {
    insta::assert_snapshot!(rejection_by_all_commands(b"HWDR\x01\0\0\0\x01"), @r#"
highwater: cannot use data directory DIR: the cluster level is 1, but this release supports only 2 to 3: no release has written that level. Nothing was changed.
"#);
}

#[test]
fn a_data_directory_of_a_higher_level_is_rejected_unchanged() {
    insta::assert_snapshot!(rejection_by_all_commands(b"HWDR\x04 and other fields"), @r#"
highwater: cannot use data directory DIR: the cluster level is 4, but this release supports only 2 to 3: run a newer release; a finalized upgrade cannot be rolled back. Nothing was changed.
"#);
}

/// The error of the broker and the offline commands for this `highwater.meta`, without its CRC.
fn rejection_by_all_commands(meta: &[u8]) -> String {
    let [dir, out] = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
    let mut meta = meta.to_vec();
    meta.extend(highwater_record::crc::crc32c(&meta).to_be_bytes());
    let files = [
        ("LOCK", &b"4242\n"[..]),
        ("clean-shutdown", b""),
        ("highwater.meta", &meta),
    ];
    for (name, content) in files {
        fs::write(dir.path().join(name), content).expect("it can be written");
    }
    let data = text(dir.path());
    let args = ["--kafka", "127.0.0.1:0", "--data-dir", &data];
    let message = refusal(&args, 1, &[(&data, "DIR")]);
    let (partition, out) = (format!("{data}/t-0"), text(out.path()));
    fs::create_dir(&partition).expect("it can be created");
    for args in [
        &["log", "verify", &data][..],
        &["log", "dump", &partition],
        &["log", "scrub", &data],
        &["log", "diff", &data, &partition],
        &["log", "repair", &data, "--from", &out],
        &["export", "--data-dir", &data, "--kafka-log-dir", &out],
        &["cluster", "recover", &data],
    ] {
        let (code, found) = failure_of(args);
        let is_same = found.replace(&data, "DIR").starts_with(message.trim_end());
        assert!(code == Some(1) && is_same, "{args:?}: {found}");
    }
    fs::remove_dir(&partition).expect("it is still empty");
    let entries = fs::read_dir(dir.path()).expect("it exists");
    assert_eq!(entries.count(), files.len());
    for (name, content) in files {
        let now = fs::read(dir.path().join(name)).expect("it exists");
        assert_eq!(now, content, "{name}");
    }
    message
}

#[test]
fn the_environment_overrides_the_file_and_a_flag_overrides_both() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("highwater.toml");
    let file = "num.partitions = 2\nbroker.rack = \"file\"\nlog.retention.hours = 1";
    fs::write(&path, file).expect("the file is writable");
    let (file, flag) = (text(&path), "broker.rack=flag");
    let args = ["config", "check", &file, "-c", flag, "-o", "json"];
    let mut check = crate::harness::highwater(&args);
    check.env("HIGHWATER_NUM_PARTITIONS", "5");
    check.env("HIGHWATER_BROKER_RACK", "environment");
    let json = crate::harness::succeeded(&args, check.output().expect("the binary starts"));
    assert_eq!(
        serde_json::from_str::<serde_json::Value>(&json).expect("valid JSON"),
        serde_json::json!({"broker.rack": "flag", "log.retention.hours": "1", "num.partitions": "5"})
    );
}

#[test]
fn a_bad_environment_variable_is_named_and_no_secret_is_shown() {
    for (name, expected) in [
        ("HIGHWATER_NUM_PARTITIONS", "Invalid value \"hunter2\""),
        ("HIGHWATER_SASL_INITIAL_USERS", "Invalid value \"[hidden]\""),
        (
            "HIGHWATER_SASL_INITAL_USERS",
            "no such setting; did you mean HIGHWATER_SASL_INITIAL_USERS?",
        ),
    ] {
        for args in [
            &["config", "check"][..],
            &["start", "--data-dir", "/sys/highwater"],
        ] {
            let output = crate::harness::highwater(args)
                .env(name, "hunter2")
                .output();
            let output = output.expect("the binary starts");
            let message = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.code(), Some(2), "{message}");
            let line = format!("environment variable {name}: {expected}");
            assert!(message.contains(&line), "{message}");
            assert_eq!(message.contains("hunter2"), !name.contains("SASL"));
        }
    }
}
