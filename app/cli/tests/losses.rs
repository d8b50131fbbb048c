//! A command that would lose stored data says what, and changes nothing without a confirmation.

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::harness::{Broker, eventually, failure_of, run_with_input, stdout_of, succeeded, text};

/// A broker whose topic `t` has three records.
struct Node {
    broker: Broker,
    mqtt: String,
    dir: tempfile::TempDir,
}

impl Node {
    fn start(more: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let broker = Broker::start(dir.path(), &[more, &["--mqtt", "127.0.0.1:0"]].concat());
        let ready = std::fs::read(dir.path().join("ready.json")).expect("it is ready");
        let ready: serde_json::Value = serde_json::from_slice(&ready).expect("it is JSON");
        let mqtt = ready["mqtt"].as_str().expect("an address").to_owned();
        let args = ["produce", "t", "-b", &broker.addr];
        succeeded(&args, run_with_input(&args, "a\nb\nc\n"));
        Self { broker, mqtt, dir }
    }

    /// Splits `line` at spaces. A tab separates the words of a bridge within one argument.
    fn args<'a>(&'a self, line: &'a str) -> Vec<&'a str> {
        let address = if line.starts_with("pub") {
            ["--mqtt", &self.mqtt]
        } else {
            ["-b", &self.broker.addr]
        };
        line.split(' ').chain(address).collect()
    }

    fn ok(&self, line: &str) -> String {
        stdout_of(&self.args(line))
    }

    /// Runs the command twice: if the first run made the change, the second would not ask.
    #[track_caller]
    fn asks(&self, line: &str, loss: &str) {
        for _ in 0..2 {
            let (code, message) = failure_of(&self.args(line));
            assert_eq!(code, Some(2), "{line}: {message}");
            assert!(
                message.contains(loss) && message.contains("--yes"),
                "{line}: {message}"
            );
        }
    }

    /// Connects with MQTT 5 as `d`, with a session expiry of 60 s.
    fn connect_device(&self) -> TcpStream {
        let mut device = TcpStream::connect(&self.mqtt).expect("it listens");
        let connect = b"\x10\x13\0\x04MQTT\x05\0\0\0\x05\x11\0\0\0\x3c\0\x01d";
        device.write_all(connect).expect("it is open");
        device.read_exact(&mut [0; 4]).expect("CONNACK");
        device
    }

    fn store(&self, name: &str) -> String {
        let path = self.dir.path().join(name);
        std::fs::create_dir(&path).expect("a directory");
        format!("config set remote.storage.url=file://{}", text(&path))
    }
}

#[test]
fn a_topic_setting_asks_only_if_it_makes_records_deletable() {
    let node = Node::start(&[]);
    node.ok("topic create empty");
    for (setting, loss) in [
        ("retention.bytes=1", "now about 1 KiB"),
        (
            "retention.ms=7",
            "7ms, which is already reached by 3 records",
        ),
        ("retention.ms=1h", "reached by 0 records"),
        ("cleanup.policy=compact", "\"t\" has 3 records. Compaction"),
        ("retention.budget.enable=TRUE", "retention budget"),
    ] {
        let line = format!("topic alter t -c {setting}");
        assert!(
            node.ok(&format!("{line} --dry-run")).contains(loss),
            "{line}"
        );
        node.asks(&line, loss);
        node.ok(&format!("topic alter empty -c {setting}"));
    }
    node.ok(
        "topic alter t -c retention.ms=8d -c retention.bytes=-1 -c retention.budget.enable=true",
    );
    node.asks(
        "topic alter t -c retention.bytes=1MiB",
        "beyond retention.bytes",
    );
    node.ok("topic alter t -c retention.bytes=1MiB --yes");
    node.asks("topic alter t --delete retention.bytes", "retention budget");
    node.asks(
        "bench --topic t --size 1KiB",
        "3 records, which new records displace",
    );
    node.ok("topic alter t -c cleanup.policy= -c retention.ms=1h");
    node.asks("topic alter t --delete cleanup.policy", "age of 1h");
    node.ok("topic alter t -c cleanup.policy=compact -c min.compaction.lag.ms=1d --yes");
    node.asks("topic alter t --delete min.compaction.lag.ms", "Compaction");
    node.asks("topic alter t -c delete.retention.ms=1", "tombstones");
}

#[test]
fn defaults_are_resolved_through_every_level_and_synonym() {
    let node = Node::start(&["-clog.retention.hours=2"]);
    node.asks("config set log.retention.minutes=5", "\"t\" has 3 records");
    node.ok("config set log.retention.ms=3h");
    node.ok("config set log.retention.minutes=5");
    node.asks("config set --delete log.retention.ms", "age of 5m");
    node.ok("topic alter t -c retention.ms=4h");
    node.ok("config set --delete log.retention.ms --delete log.retention.minutes");
    node.asks("topic alter t --delete retention.ms", "age of 2h");
    node.asks("config set log.cleanup.policy=compact", "Compaction");
    node.ok("pub a b -q 1");
    node.ok("config set mqtt.retention.bytes=1GiB");
    node.asks(
        "config set mqtt.retention.bytes=1",
        "\"mqtt.messages\" has 1 record",
    );
}

#[test]
fn enabling_unclean_elections_asks_for_a_replicated_topic() {
    let node = Node::start(&["--nodes", "2"]);
    node.asks(
        "config set unclean.leader.election.enable=true",
        "An unclean election",
    );
}

#[test]
fn skipping_or_expiring_the_offsets_of_a_group_asks() {
    let node = Node::start(&[]);
    node.ok("config set offsets.retention.minutes=1d");
    node.ok("group reset g --topic t --to 2");
    node.ok("group reset g --topic t --to 1");
    node.asks("group reset g --topic t --to end", "2 unread records");
    node.asks(
        "config set offsets.retention.minutes=1",
        "Group \"g\" loses",
    );
}

#[test]
fn losing_backups_or_tiered_records_asks() {
    let node = Node::start(&["-clog.retention.check.interval.ms=100"]);
    node.ok(&node.store("unused"));
    node.ok(&node.store("first"));
    node.ok("config set backup.retention.count=1000 backup.interval.ms=100");
    eventually("two backups", || node.ok("backup list").lines().count() > 2);
    node.ok("config set backup.interval.ms=0");
    node.ok("backup create");
    node.asks("config set backup.retention.count=1", "backup 1 is deleted");
    node.asks(&node.store("second"), "backups at file://");
    let key = |letter: &str| format!("config set backup.encryption.key={}", letter.repeat(32));
    node.ok(&key("a"));
    node.asks(&key("b"), "only with the key");
    node.ok("config set --delete backup.encryption.key --yes");
    node.asks(
        "config set --delete remote.storage.url",
        "backups at file://",
    );
    node.ok("topic alter t -c remote.storage.enable=true -c local.retention.ms=1 -c segment.ms=1");
    let off = "topic alter t -c remote.storage.enable=false -c remote.log.delete.on.disable=true";
    let loss = "object store are deleted: 3 records";
    eventually("tiering", || {
        node.ok(&format!("{off} --dry-run")).contains(loss)
    });
    node.asks(off, loss);
}

#[test]
fn a_bridge_keeps_its_backlog_until_its_loss_is_confirmed() {
    let node = Node::start(&["-cmqtt.bridges=one mqtt://127.0.0.1:1 out=a/#"]);
    eventually("the subscription", || {
        node.ok("session list -o json").contains("a/#")
    });
    node.ok("pub a/b c -q 1");
    let removal = "\"one\" is removed, and its backlog of 1 message ";
    node.asks(
        "config set mqtt.bridges=two\tmqtt://127.0.0.1:1\tout=b",
        removal,
    );
    node.ok("bridge add two mqtt://127.0.0.1:1 in=b");
    node.asks("config set --delete mqtt.bridges", "has queued for it");
    let (_, message) = failure_of(&node.args("bridge add one mqtt://127.0.0.1:1 out=#"));
    assert!(message.contains("already exists"), "{message}");
    let replace = "bridge add --replace one mqtt://127.0.0.1:1";
    for options in [
        "out=a/c",
        "out=a/# qos=0",
        "out=a/# clean.session=both",
        "out=a/# max.packet.bytes=9",
        "out=a/# local.user=u",
        "out=a/# local.prefix=p/",
    ] {
        node.asks(&format!("{replace} {options}"), "a backlog of 1 message");
    }
    node.ok(&format!("{replace} out=#"));
    node.asks("bridge remove one", removal);
    node.ok("bridge remove two --yes");
    eventually("the offline bridge", || {
        node.ok("bridge list")
            == "NAME  URL                 STATE    BACKLOG  OPTIONS\n\
                one   mqtt://127.0.0.1:1  offline  1        out=#\n"
    });
}

#[test]
fn a_stored_session_keeps_its_backlog_until_its_loss_is_confirmed() {
    let node = Node::start(&[]);
    let mut device = TcpStream::connect(&node.mqtt).expect("it listens");
    // MQTT 3.1.1: CONNECT as `d` without a clean session, and SUBSCRIBE to `a` with QoS 1.
    let packets = b"\x10\x0d\0\x04MQTT\x04\0\0\0\0\x01d\x82\x06\0\x01\0\x01a\x01";
    device.write_all(packets).expect("it is open");
    device.read_exact(&mut [0; 9]).expect("CONNACK and SUBACK");
    drop(device);
    node.ok("pub a b -q 1 --client-id other");
    node.asks("pub x y --client-id d", "loses its stored session");
    node.asks("session delete d", "backlog of 1 message");
    node.ok("session delete d --yes");
    assert_eq!(node.ok("session list -o json"), "[]\n");
}

#[test]
fn deleting_the_member_of_a_shared_subscription_needs_a_confirmation() {
    let node = Node::start(&[]);
    let mut worker = TcpStream::connect(&node.mqtt).expect("it listens");
    let packets = b"\x10\x0d\0\x04MQTT\x04\0\0\0\0\x01w\x82\x0f\0\x01\0\x0a$share/g/a\x01";
    worker.write_all(packets).expect("it is open");
    worker.read_exact(&mut [0; 9]).expect("CONNACK and SUBACK");
    drop(worker);
    node.asks("session delete w", "last member");
}

#[test]
fn disconnect_suggests_the_option_for_a_client_id() {
    let node = Node::start(&[]);
    let _device = node.connect_device();
    let (code, note) = failure_of(&node.args("client disconnect d"));
    assert_eq!(code, Some(0), "{note}");
    assert!(note.contains("--client-id \"d\""), "{note}");
    assert_eq!(failure_of(&node.args("client disconnect e")).1, "");
}

#[test]
fn leaving_the_retention_budget_is_reported() {
    let node = Node::start(&[]);
    node.ok("pub a b");
    let describe = "topic describe mqtt.messages";
    assert!(!node.ok(describe).contains("no effect"));
    let alter = node.args("topic alter mqtt.messages -c retention.bytes=-1");
    let reason = "retention budget: retention.bytes is set. The topic has no size limit";
    assert!(failure_of(&alter).1.contains(reason));
    assert_eq!(failure_of(&alter), (Some(0), String::new()));
    let text = node.ok(describe);
    assert!(
        text.contains("true (no effect)") && text.contains(reason),
        "{text}"
    );
}

#[test]
fn a_refused_publish_leaves_the_device_with_its_client_id_alone() {
    let node = Node::start(&[]);
    let mut device = TcpStream::connect(&node.mqtt).expect("it listens");
    // MQTT 3.1.1: CONNECT as `d` with a clean session, and the will `off` for `w`.
    let connect = b"\x10\x15\0\x04MQTT\x04\x06\0\0\0\x01d\0\x01w\0\x03off";
    device.write_all(connect).expect("it is open");
    device.read_exact(&mut [0; 4]).expect("CONNACK");
    node.asks("pub x y --client-id d", "its will is published");
    let mut response = [0; 2];
    device.write_all(b"\xc0\0").expect("it is open");
    device.read_exact(&mut response).expect("PINGRESP");
    assert_eq!(response, [0xd0, 0]);
    assert_eq!(node.ok("consume mqtt.messages --offset start -e"), "");

    node.ok("pub x y --client-id d --yes");
    let _device = node.connect_device();
    node.asks("pub x y --client-id d", "loses its stored session");
    assert!(
        node.ok("session describe d -o json")
            .contains(r#""expiry_seconds": 60"#)
    );
}

#[test]
fn concurrent_edits_of_the_bridges_and_the_rules_are_all_kept() {
    let node = Node::start(&[]);
    std::thread::scope(|scope| {
        for thread in 0..5 {
            let node = &node;
            scope.spawn(move || {
                for name in [format!("a{thread}"), format!("b{thread}")] {
                    node.ok(&format!(
                        "bridge add {name} mqtt://127.0.0.1:1 out={name}/#"
                    ));
                    node.ok(&format!("map set {name}/# t"));
                }
            });
        }
    });
    assert_eq!(node.ok("bridge list").matches("mqtt://").count(), 10);
    assert_eq!(node.ok("map list").matches("/# ").count(), 10);
}
