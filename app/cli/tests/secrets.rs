//! Every secret has a marked value, which must appear in no output of a broker or of a command.

use std::fs::{self, File};
use std::path::Path;

use highwater_metadata::settings::{Update, broker_keys};
use serde_json::Value;

use crate::harness::http::{HttpClient, JSON};
use crate::harness::{Broker, highwater, reserved_addresses, text};

/// Hexadecimal, so that a marked value can be an encryption key.
const MARK: &str = "5ec2e75ec2e7";

/// A value that is valid for every secret setting that can change at runtime.
fn marked(digit: char) -> String {
    format!("{MARK}{}", digit.to_string().repeat(64 - MARK.len()))
}

fn dynamic_secret_keys() -> impl Iterator<Item = &'static str> {
    let secret = broker_keys().filter(|key| key.kind.is_secret() && key.update == Update::Dynamic);
    secret.map(|key| key.name)
}

#[track_caller]
fn assert_unmarked(what: &str, output: &str) {
    let marked = output.lines().find(|line| line.contains(MARK));
    assert_eq!(marked, None, "{what}");
}

/// Runs a command in `dir`, checks both of its streams, and returns whether it succeeded.
#[track_caller]
fn run_unmarked(dir: &Path, args: &[&str]) -> bool {
    let output = highwater(args).current_dir(dir).output().expect("it runs");
    let streams = [output.stdout, output.stderr].concat();
    assert_unmarked(&args.join(" "), &String::from_utf8_lossy(&streams));
    output.status.success()
}

#[test]
fn a_mistyped_setting_is_not_echoed() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let [addr] = reserved_addresses();
    let base64 = format!("{MARK}/{MARK}+{MARK}abcde=");
    for secret in [marked('0'), base64] {
        let key = "backup.encryption.key";
        let mistakes = [
            vec![format!("{key}:{secret}")],
            vec![format!("{key} {secret}")],
            vec![key.to_owned(), secret.clone()],
            vec![format!("{key}="), secret.clone()],
            vec![secret.clone()],
            vec![format!("backup.storage.s3.region=eu,{key}={secret}")],
            vec![format!("backup.interval.ms=1h {key}={secret}")],
            vec![format!("bakup.encyption.kye={secret}")],
            vec![format!("sasl.initial.users=admin={secret}")],
            vec![format!("mqtt.bridges=a mqtt://ann:{secret}@host out=#")],
            vec![format!(
                "mqtt.bridges=a mqtt://host out=# password={secret}"
            )],
            vec![format!("remote.storage.url=s3://id:{secret}@bucket")],
        ];
        for command in [
            &["start", "-c"][..],
            &["config", "check", "-c"],
            &["config", "set", "-b", &addr],
            &["restore", "file:///missing", "-d", "data", "-c"],
        ] {
            for mistake in &mistakes {
                let args = command
                    .iter()
                    .copied()
                    .chain(mistake.iter().map(|it| &**it));
                assert!(
                    !run_unmarked(dir.path(), &Vec::from_iter(args)),
                    "{mistake:?}"
                );
            }
        }
    }
}

#[test]
fn a_secret_in_place_of_its_file_or_on_a_broken_line_is_not_echoed() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (secret, [addr]) = (marked('0'), reserved_addresses());
    for (name, content) in [
        ("a.toml", format!("backup.encryption.key = {secret}")),
        (
            "b.toml",
            format!("\"backup.encryption.key:{secret}\" = 1.5"),
        ),
        (
            "c.properties",
            format!("ssl.key.password=\n{secret}\nlog.dirs=a,b"),
        ),
    ] {
        fs::write(dir.path().join(name), content).expect("it is writable");
        assert!(
            !run_unmarked(dir.path(), &["config", "check", name]),
            "{name}"
        );
    }
    for line in [
        format!("restore file:///missing -d data --key-file {secret}"),
        format!("config set -b {addr} --from-file backup.encryption.key={secret}"),
        format!("user set bob {secret}"),
        format!("topic list -b {addr} --user ann --password-file {secret}"),
        format!("start --node-id 1 --cluster 1@{addr} --secret-file {secret}"),
    ] {
        assert!(
            !run_unmarked(dir.path(), &Vec::from_iter(line.split(' '))),
            "{line}"
        );
    }
}

#[test]
fn no_secret_reaches_the_log_the_audit_log_the_metrics_or_the_api() {
    let temporary = tempfile::tempdir().expect("a temporary directory");
    let dir = temporary.path();
    fs::create_dir(dir.join("store")).expect("it can be created");
    fs::write(dir.join("password"), marked('2')).expect("it is writable");
    let assignments =
        |digit| Vec::from_iter(dynamic_secret_keys().map(|key| format!("{key}={}", marked(digit))));
    let line = format!(
        "--http 127.0.0.1:0 --log-level debug -caudit.topic.enable=true \
         -cbackup.storage.url=file://{}/store -c{}",
        text(dir),
        assignments('0').join(" -c")
    );
    let args = Vec::from_iter(line.split(' '));
    let start = |log: &str| {
        let log = File::create(dir.join(log)).expect("it is writable");
        Broker::start_with_log(dir, "127.0.0.1:0", &args, log.into())
    };
    let run = |broker: &Broker, line: &str| {
        let args = line.split(' ').chain(["-b", &broker.addr]);
        run_unmarked(dir, &Vec::from_iter(args))
    };

    let broker = start("first.log");
    assert!(run(
        &broker,
        &format!("config set --yes {}", assignments('1').join(" "))
    ));
    assert!(run(&broker, "user set ann --new-password-file password"));
    assert!(run(&broker, "backup create"));
    assert!(!run(
        &broker,
        "config set --from-file backup.storage.s3.region=password"
    ));
    for rejected in [
        format!("backup.encryption.key={MARK}"),
        format!("remote.storage.s3.region=eu,ssl.key.password={MARK}"),
        format!("backup.encryption.key:{}=", marked('3')),
        format!("ssl.key.password={}", MARK.repeat(3_000)),
        format!("mqtt.bridges=mqtt://ann:{MARK}@host"),
    ] {
        assert!(!run(&broker, &format!("config set --yes {rejected}")));
    }
    assert_unmarked("the banner", &broker.stop().1);

    // Each of the dynamic settings now overrides a static one, which is logged.
    let broker = start("second.log");
    for line in [
        "config get",
        "config get -o json",
        "backup list",
        "user list",
        "consume __audit_log --offset start -e",
    ] {
        assert!(run(&broker, line), "{line}");
    }
    let ready = fs::read_to_string(dir.join("ready.json")).expect("it is ready");
    assert_unmarked("the ready file", &ready);
    let ready: Value = serde_json::from_str(&ready).expect("it is JSON");
    let http = HttpClient::new(ready["http"].as_str().expect("an address"));
    for path in ["/metrics", "/health", "/api/cluster", "/api/topics"] {
        let response = http.get(path, &[]);
        assert_eq!(response.status, 200, "{path}");
        assert_unmarked(path, &response.body);
    }
    let login = format!(r#"{{"user": "ann", "password": "{}"}}"#, marked('2'));
    assert_unmarked("a login", &http.post("/api/login", &[JSON], &login).body);
    assert_unmarked("the banner", &broker.stop().1);

    let read = |name| fs::read_to_string(dir.join(name)).expect("it exists");
    let log = read("first.log") + &read("second.log");
    assert!(log.contains("the dynamic setting backup.encryption.key=[hidden] overrides"));
    assert_unmarked("the log", &log);
}
