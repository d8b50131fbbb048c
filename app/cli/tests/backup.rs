//! `highwater backup` and `highwater restore`, with a `file://` store.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::harness::txn_producer::TxnProducer;
use crate::harness::{
    Broker, eventually, failure_of, highwater, reserved_addresses, run, run_with_input, stdout_of,
    succeeded, text,
};

/// A directory with a store and brokers.
struct Fixture {
    dir: tempfile::TempDir,
    url: String,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        fs::create_dir(dir.path().join("store")).expect("it can be created");
        Self {
            url: format!("file://{}/store", text(dir.path())),
            dir,
        }
    }

    fn path(&self, name: &str) -> String {
        text(&self.dir.path().join(name))
    }

    fn start(&self, name: &str, more: &str) -> Broker {
        let line = format!(
            "-coffsets.topic.num.partitions=1 -ctransaction.state.log.num.partitions=1 \
             -cgroup.initial.rebalance.delay.ms=0 -clog.cleaner.backoff.ms=50 \
             -clog.retention.check.interval.ms=100 -cauthorizer.enable=true \
             -csuper.users=User:ANONYMOUS {more}"
        );
        fs::create_dir_all(self.path(name)).expect("it can be created");
        Broker::start(self.path(name).as_ref(), &words(&line))
    }

    /// A broker with the store, whose topic `t` has the records `a` and `b` in one batch.
    fn source(&self, more: &str) -> Broker {
        let broker = self.start("old", more);
        command(
            &broker,
            &format!("config set remote.storage.url={}", self.url),
        );
        produce(&broker, "t", "a\nb");
        broker
    }

    /// Restores to `dir`, expects the exit code `code`, and returns standard error.
    fn restore(&self, dir: &str, more: &str, code: i32) -> String {
        exits(
            code,
            &format!("restore {} -d {} {more}", self.url, self.path(dir)),
        )
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn exits(code: i32, line: &str) -> String {
    let (found, message) = failure_of(&words(line));
    assert_eq!(found, Some(code), "{line}: {message}");
    message
}

fn command(broker: &Broker, line: &str) -> String {
    stdout_of(&words(&format!("{line} -b {}", broker.addr)))
}

fn json(broker: &Broker, line: &str) -> Value {
    serde_json::from_str(&command(broker, &format!("{line} -o json"))).expect("it is JSON")
}

fn with_input(broker: &Broker, line: &str, input: &str) {
    let args = [words(line), vec!["-b", &broker.addr]].concat();
    succeeded(&args, run_with_input(&args, input));
}

fn produce(broker: &Broker, line: &str, input: &str) {
    with_input(broker, &format!("produce {line}"), input);
}

fn consume(broker: &Broker, line: &str) -> String {
    command(broker, &format!("consume {line} --offset start -e")).replace('\n', "")
}

fn chunks(dir: &Path) -> Vec<PathBuf> {
    match fs::read_dir(dir) {
        Ok(entries) => entries
            .flatten()
            .flat_map(|it| chunks(&it.path()))
            .collect(),
        Err(_) => Vec::from_iter(text(dir).ends_with(".chunk").then(|| dir.to_owned())),
    }
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in: {text}");
}

#[test]
fn a_restored_node_has_the_state_of_the_cluster_and_grows_to_three() {
    let fixture = Fixture::new();
    let old = fixture.source("--nodes 3");
    assert_eq!(consume(&old, "t -g g"), "ab");
    command(&old, "backup create");
    produce(&old, "t", "c");
    command(&old, "topic delete-records t -p 0 --before 1 --yes");
    command(&old, "topic alter t -c min.insync.replicas=2");
    command(&old, "quota set user:alice --produce 1MiB");
    command(&old, "acl allow alice read topic:t");
    command(&old, "map set sensors/# sensors");
    with_input(
        &old,
        "user set alice --new-password-file /dev/stdin",
        "secret",
    );
    let second = json(&old, "backup create");
    assert!(second["uploaded_bytes"].as_u64() < second["stored_bytes"].as_u64());
    let lists =
        |broker| ["quota", "acl", "map", "user"].map(|it| json(broker, &format!("{it} list")));
    let before = lists(&old);

    assert_has(
        &fixture.restore("new/data", "", 0),
        "old passwords and old ACLs",
    );
    let new = fixture.start("new", "");
    assert_eq!(lists(&new), before);
    produce(&new, "t", "d");
    assert_eq!(consume(&new, "t -g g"), "cd");
    new.stop();

    fs::create_dir_all(fixture.path("three/data")).expect("it can be created");
    fs::rename(fixture.path("new/data"), fixture.path("three/data/node-1")).expect("it exists");
    let three = fixture.start("three", "--nodes 3");
    let status = json(&three, "cluster status --wait 60");
    assert_eq!(status["partitions"]["replication_pending"]["count"], 0);
    assert_eq!(status["health"]["tolerated_failures"]["writes"], 1);
    produce(&three, "t", "e");
    assert_eq!(consume(&three, "t"), "bcde");
}

#[test]
fn compaction_transactions_and_retained_messages_continue_after_a_restore() {
    let (fixture, [first, second]) = (Fixture::new(), reserved_addresses());
    let old = fixture.source(&format!("--mqtt {first}"));
    exits(0, &format!("pub lamp on --retain --mqtt {first}"));
    command(
        &old,
        "topic create c --compact -c segment.ms=100 -c min.cleanable.dirty.ratio=0",
    );
    produce(&old, "c -K =", "a=0\nb=1\na=2");
    eventually("compaction", || consume(&old, "c") == "12");
    let mut producer = TxnProducer::init(&old.addr, "p", "t");
    producer.send(0, "x");
    assert_eq!(json(&old, "backup create --no-wait")["id"], 1);
    eventually("the backup waits", || {
        exits(0, &format!("backup list -b {}", old.addr)).contains("t-0: a transaction is open")
    });
    // This transaction begins during the backup, and is open at its end.
    TxnProducer::init(&old.addr, "q", "t").send(0, "y");
    assert_eq!(producer.end(true), 0);
    eventually("the backup ends", || {
        json(&old, "backup list")[0]["id"] == 1
    });

    fixture.restore("new/data", "", 0);
    exits(0, &format!("log verify {}", fixture.path("new/data")));
    let new = fixture.start("new", &format!("--mqtt {second}"));
    let mut producer = TxnProducer::init(&new.addr, "q", "t");
    producer.send(0, "z");
    assert_eq!(producer.end(true), 0);
    assert_eq!(consume(&new, "t --uncommitted"), "abxyz");
    eventually("the marker", || consume(&new, "t --committed") == "abxz");
    produce(&new, "c -K =", "b=3");
    eventually("compaction", || consume(&new, "c") == "23");
    let line = format!("sub lamp -n 1 -o payload --idle-timeout 30s --mqtt {second}");
    assert_eq!(stdout_of(&words(&line)).trim(), "on");
}

#[test]
fn a_damaged_object_is_named_and_a_full_backup_replaces_it() {
    let fixture = Fixture::new();
    let old = fixture.source("");
    produce(&old, "u", "c");
    command(&old, "backup create");
    assert_has(&command(&old, "backup verify"), "backup 1 is intact");
    let chunks = chunks(fixture.path("store").as_ref());
    fs::write(&chunks[0], "other").expect("it is writable");
    fs::remove_file(&chunks[1]).expect("it exists");
    for [option, value] in [["-b", &old.addr], ["--url", &fixture.url]] {
        let output = run(&["backup", "verify", option, value]);
        assert_eq!(output.status.code(), Some(6));
        assert_has(&String::from_utf8_lossy(&output.stderr), "create --full");
        for (chunk, damage) in chunks.iter().zip(["corrupt", "missing"]) {
            assert_has(
                &String::from_utf8_lossy(&output.stdout),
                &format!("{}: the object is {damage}", text(chunk)),
            );
        }
    }
    assert_has(&fixture.restore("new", "", 6), ".chunk");
    assert!(fs::metadata(fixture.path("new")).is_err());

    command(&old, "backup create --full");
    // What a killed restore leaves.
    fs::create_dir_all(fixture.path("new/restore.tmp/t-0")).expect("it can be created");
    fixture.restore("new", "", 0);
    assert_has(&fixture.restore("new", "", 2), "is not empty");
}

#[test]
fn a_restore_selects_the_cluster_the_backup_and_the_topics() {
    let fixture = Fixture::new();
    assert_has(&fixture.restore("x", "", 1), "no backup was found");
    let old = fixture.source("");
    produce(&old, "u", "1\n2");
    assert_eq!(consume(&old, "u -g g"), "12");
    with_input(&old, "schema register t-value - --format avro", "\"int\"");
    command(&old, "backup create");
    produce(&old, "t", "c");
    command(&old, "backup create");
    assert_has(&fixture.restore("x", "--backup 3", 1), "does not exist");
    assert_has(&fixture.restore("x", "--topic v", 1), "no topic \"v\"");
    fixture.restore("new/data", "--backup 1 --topic t", 0);
    let new = fixture.start("new", "");
    assert_eq!(consume(&new, "t"), "ab");
    assert_has(&command(&new, "schema list"), "t-value");
    produce(&new, "u", "3\n4\n5");
    assert_eq!(consume(&new, "u -g g"), "345");

    command(&new, "backup create");
    let message = fixture.restore("x", "", 2);
    let ids = Vec::from_iter(message.lines().skip(2).map(|it| words(it)[0]));
    assert_eq!(ids.len(), 2, "{message}");
    fixture.restore("x", &format!("--cluster-id {}", ids[0]), 0);
}

#[test]
fn a_store_is_configured_in_one_command_and_changes_of_backups_are_audited() {
    let fixture = Fixture::new();
    let broker = fixture.start("old", "-caudit.topic.enable=true");
    let fails = |code, line| exits(code, &format!("backup {line} -b {}", broker.addr));
    assert_has(&fails(1, "create"), "config set backup.storage.url=");
    let secret = "remote.storage.s3.secret.access.key";
    let line = format!(
        "config set remote.storage.url={} remote.storage.s3.access.key.id=id --from-file {secret}=/dev/stdin",
        fixture.url
    );
    with_input(&broker, &line, "hunter2\n");
    assert_ne!(
        json(&broker, &format!("config get {secret}"))[0]["source"],
        "default"
    );
    command(&broker, "backup create --no-wait");
    assert_eq!(json(&broker, "backup create")["id"], 2);
    assert_has(&fails(2, "delete 1"), "--yes");
    command(&broker, "backup delete 1 --yes");
    fails(1, "delete 1 --yes");
    assert_eq!(
        command(&broker, "backup list"),
        stdout_of(&["backup", "list", "--url", &fixture.url])
    );
    eventually("the audit record", || {
        consume(&broker, "__audit_log").contains("id=1, existed=true")
    });
    let audit = consume(&broker, "__audit_log");
    assert_has(&audit, "id=2, full=false");
    assert!(
        !audit.contains("hunter2") && !audit.contains("AdminRequest"),
        "{audit}"
    );
}

#[test]
fn a_restored_node_and_its_export_read_the_tier() {
    let fixture = Fixture::new();
    let old = fixture.start("old", &format!("-cremote.storage.url={}", fixture.url));
    command(
        &old,
        "topic create t -c remote.storage.enable=true -c local.retention.ms=100",
    );
    produce(&old, "t", "a\nb");
    eventually("the upload", || {
        json(&old, "topic describe t")[0]["partitions"][0]["local_start_offset"] == 2
    });
    command(&old, "backup create");
    fixture.restore("new/data", "", 0);
    let (data, out) = (fixture.path("new/data"), fixture.path("out"));
    assert_has(&exits(0, &format!("log dump {data}/t-0")), "t is tiered");
    let (store, moved) = (fixture.path("store"), fixture.path("moved"));
    let old_data = fixture.path("old/data");
    old.stop();
    // The settings file of the old broker names the store, and the metadata of the new one.
    let export_old = format!("export --data-dir {old_data} --kafka-log-dir {moved}");
    assert_has(
        &exits(1, &export_old),
        "older records are in the object store",
    );
    exits(
        0,
        &format!("{export_old} -c remote.storage.url=file://{store}"),
    );
    exits(
        0,
        &format!("export --data-dir {data} --kafka-log-dir {out}"),
    );
    for export in [out, moved] {
        let dump = stdout_of(&words(&format!("log dump -o json {export}")));
        assert_eq!(dump.matches(r#""kind":"record""#).count(), 2, "{dump}");
    }
    let old = fixture.start("old", &format!("-cremote.storage.url={}", fixture.url));

    let new = fixture.start("new", "");
    produce(&new, "t", "c");
    eventually("the upload", || {
        json(&new, "topic describe t")[0]["partitions"][0]["local_start_offset"] == 3
    });
    assert_eq!([consume(&old, "t"), consume(&new, "t")], ["ab", "abc"]);
}

#[test]
fn a_restored_link_is_paused_and_continues_where_the_backup_had_it() {
    let fixture = Fixture::new();
    let (old, hub) = (fixture.source(""), fixture.start("hub", ""));
    command(&old, &format!("link add hq --to {} --topics t", hub.addr));
    let is_copied = |broker: &Broker, end: u64| {
        let status = run(&words(&format!(
            "link status hq -o json -b {}",
            broker.addr
        )))
        .stdout;
        serde_json::from_slice::<Value>(&status).expect("it is JSON")["partitions"][0]["position"]
            == end
    };
    eventually("the copy", || is_copied(&old, 2));
    // A clean stop stores the position.
    old.stop();
    let old = fixture.start("old", "");
    command(&old, "backup create");
    old.stop();
    assert_has(&fixture.restore("new/data", "", 0), "link resume hq");

    let new = fixture.start("new", "");
    produce(&new, "t", "c");
    let health = || {
        String::from_utf8(run(&words(&format!("cluster status -o json -b {}", new.addr))).stdout)
            .unwrap()
    };
    eventually("the health report", || health().contains("link_paused"));
    assert_eq!(consume(&hub, "t"), "ab");
    command(&new, "link resume hq");
    eventually("the copy", || is_copied(&new, 3));
    assert_eq!(consume(&hub, "t"), "abc");
    eventually("a good health", || !health().contains("link_paused"));
}

const KEY: &str = "0123456789abcdef0123456789abcdef";

/// A store with one encrypted backup of `t`. Returns the directory of its cluster.
fn encrypted_backup(fixture: &Fixture) -> PathBuf {
    let old = fixture.source(&format!("-cbackup.encryption.key={KEY}"));
    command(&old, "backup create");
    only_entry(fixture.path("store").as_ref())
}

fn only_entry(dir: &Path) -> PathBuf {
    let mut entries = fs::read_dir(dir).expect("it exists").flatten();
    entries.next().expect("it is not empty").path()
}

#[test]
fn a_restore_reads_the_key_as_start_does_and_does_not_store_it() {
    let fixture = Fixture::new();
    encrypted_backup(&fixture);
    let config = fixture.path("broker.toml");
    fs::write(
        &config,
        format!("backup.encryption.key = \"{KEY}\"\nnode.id = 7"),
    )
    .expect("it is writable");
    assert_has(
        &fixture.restore("file", &format!("--config {config}"), 0),
        "--node-id 7",
    );
    let args = ["restore", &fixture.url, "-d", &fixture.path("new/data")];
    let restored = highwater(&args)
        .env("HIGHWATER_BACKUP_ENCRYPTION_KEY", KEY)
        .output();
    succeeded(&args, restored.expect("it runs"));

    let new = fixture.start("new", "");
    assert_eq!(consume(&new, "t"), "ab");
    assert_has(
        &exits(1, &format!("backup create -b {}", new.addr)),
        "backup.encryption.key is not set",
    );
    new.stop();

    let other_key = "-cbackup.encryption.key=fedcba9876543210fedcba9876543210";
    let new = fixture.start("new", other_key);
    command(&new, "backup create");
    let cluster = json(&new, "cluster status")["cluster_id"].take();
    let cluster = format!("--cluster-id={}", cluster.as_str().expect("an id"));
    let with_old_key = format!("{cluster} -cbackup.encryption.key={KEY}");
    assert_has(&fixture.restore("old-key", &with_old_key, 1), "another key");
    fixture.restore("new-key", &format!("{cluster} {other_key}"), 0);
}

#[test]
fn a_plain_backup_beside_encrypted_ones_is_restored_only_by_its_id() {
    let fixture = Fixture::new();
    let cluster_dir = encrypted_backup(&fixture);
    // The cluster takes a plain backup only while the encrypted ones are out of its sight.
    let entries = fs::read_dir(&cluster_dir).expect("it exists").flatten();
    let mut paths = entries.map(|it| it.path());
    let encrypted = paths
        .find(|it| text(it).contains("/encrypted-"))
        .expect("it exists");
    fs::rename(&encrypted, fixture.path("aside")).expect("it can be moved");
    let old = fixture.start("old", "");
    let id = json(&old, "backup create")["id"].take();
    old.stop();
    fs::rename(fixture.path("aside"), &encrypted).expect("it can be moved");

    assert_has(&fixture.restore("plain", "", 1), "is not encrypted");
    let args = ["restore", &fixture.url, "-d", &fixture.path("plain")];
    let restored = highwater(&args)
        .env("HIGHWATER_BACKUP_ENCRYPTION_KEY", KEY)
        .output();
    let restored = restored.expect("it runs");
    assert!(!restored.status.success());
    assert_has(
        &String::from_utf8_lossy(&restored.stderr),
        "is not encrypted",
    );
    fixture.restore("plain", &format!("--backup {id}"), 0);
}

#[test]
fn a_restore_with_users_and_no_acls_needs_one_listener_with_logins() {
    let fixture = Fixture::new();
    let old = fixture.source("-cauthorizer.enable=false");
    with_input(
        &old,
        "user set alice --new-password-file /dev/stdin",
        "secret",
    );
    command(&old, "backup create");
    fixture.restore("new/data", "", 0);
    let dir = PathBuf::from(fixture.path("new"));
    let output = Broker::command(&dir, "127.0.0.1:0", &[])
        .output()
        .expect("it starts");
    assert_eq!(output.status.code(), Some(2));
    assert_has(&String::from_utf8_lossy(&output.stderr), "has users");
    let mixed = words("--mqtt 127.0.0.1:0 -clistener.security.protocol.map=MQTT:SASL_PLAINTEXT");
    let new = Broker::start(&dir, &mixed);
    assert_eq!(consume(&new, "t"), "ab");
}
