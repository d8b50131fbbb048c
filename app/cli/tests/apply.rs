//! `highwater dump` and `highwater apply` against real brokers.

use std::fs;
use std::process::Output;

use tempfile::TempDir;

use crate::harness::{Broker, highwater, succeeded, text};

const KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// As `dump` prints it, except for the secrets.
const FILE: &str = r#"mapping = [
  "sensors/# -> sensors hash 2",
  "kafka <- shop.orders",
]

[settings]
"backup.encryption.key" = { env = "BACKUP_KEY" }
"log.retention.ms" = "3d"

[topics.sensors]
partitions = 4
replicas = 1

[topics."shop.orders"]
partitions = 2
replicas = 1
settings."cleanup.policy" = "compact"
settings."segment.bytes" = "64MiB"

[groups."jobs \"é\" \u202e"]
"share.delivery.count.limit" = "3"

[users.alice]
password = { file = "alice.password" }

[[acls]]
user = "*"
allow = ["subscribe", "publish"]
resources = ["mqtt:devices/%u/#"]

[[acls]]
user = "alice"
deny = ["read"]
resources = ["group:g", "topic:shop.*"]
host = "192.0.2.7"

[[quotas]]
entity = ["user:alice", "client:*"]
producer_byte_rate = "10MiB/s"
request_percentage = 12.5

[bridges]
cloud = "mqtt://127.0.0.1:1 out=sensors/#"

[links.hq]
to = "127.0.0.1:1"
topics = "sensors"
compression = "zstd"
client-config = { file = "hq.properties" }
"#;

const LOGIN: &str =
    "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=site\nsasl.password=";

struct Site {
    broker: Broker,
    dir: TempDir,
}

impl Site {
    fn start() -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let acls = [
            "-c",
            "authorizer.enable=true",
            "-c",
            "super.users=User:ANONYMOUS",
        ];
        let broker = Broker::start(&dir.path().join("data"), &acls);
        let site = Self { broker, dir };
        site.write("alice.password", "first-secret\r\n");
        site.write("hq.properties", &format!("{LOGIN}link-secret"));
        site
    }

    fn write(&self, name: &str, content: &str) -> String {
        let path = self.dir.path().join(name);
        fs::write(&path, content).expect("it is writable");
        text(&path)
    }

    fn run(&self, args: &[&str]) -> Output {
        let mut command = highwater(args);
        let command = command
            .args(["-b", &self.broker.addr])
            .env("BACKUP_KEY", KEY);
        command.output().expect("the binary starts")
    }

    /// Returns the exit code, and the standard output followed by the standard error.
    fn apply(&self, content: &str, options: &[&str]) -> (i32, String) {
        let file = self.write("cluster.toml", content);
        let output = self.run(&[&["apply", "-f", &file], options].concat());
        let printed = String::from_utf8([output.stdout, output.stderr].concat());
        (
            output.status.code().expect("it exits"),
            printed.expect("it is text"),
        )
    }

    fn applied(&self, content: &str, options: &[&str]) -> String {
        let (code, printed) = self.apply(content, options);
        assert_eq!(code, 0, "{printed}");
        printed
    }

    /// Without the topic that the broker may have created for MQTT.
    fn dump(&self) -> String {
        let dumped = succeeded(&["dump"], self.run(&["dump"]));
        let sections = dumped
            .split("\n\n")
            .filter(|it| !it.contains("mqtt.messages"));
        Vec::from_iter(sections).join("\n\n")
    }
}

#[test]
fn a_file_is_applied_once_and_dumped_without_its_secrets() {
    let site = Site::start();
    assert_eq!(site.apply(FILE, &["--dry-run"]).0, 7);
    assert_eq!(site.dump(), "");
    let printed = site.applied(FILE, &[]);
    assert!(
        !printed.contains("-secret") && !printed.contains(KEY),
        "{printed}"
    );
    let references = [
        r#"{ env = "BACKUP_KEY" }"#,
        r#"{ file = "alice.password" }"#,
        r#"{ file = "hq.properties" }"#,
    ];
    let dumped = references
        .iter()
        .fold(FILE.to_owned(), |file, it| file.replace(it, "{}"));
    assert_eq!(site.dump(), dumped);
    let saved = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
    for file in [FILE, &dumped, &saved] {
        assert_eq!(site.applied(file, &["--prune"]), "no differences\n");
    }
}

#[test]
fn the_user_of_a_link_replaces_its_placeholder_also_if_the_login_is_kept() {
    let site = Site::start();
    let file = "[links.hq]\nto = '127.0.0.1:1'\ntopics = 't'\ndown = 'cmd/%u/#'\n";
    assert_eq!(site.apply(file, &[]).0, 2);
    site.applied(
        &format!("{file}client-config = {{ file = 'hq.properties' }}"),
        &[],
    );
    assert!(site.dump().contains("cmd/site/#"));
    assert_eq!(
        site.applied(&format!("{file}client-config = {{}}"), &[]),
        "no differences\n"
    );
}

#[test]
fn only_the_differences_are_shown_and_changed_also_of_secrets() {
    let site = Site::start();
    site.applied(FILE, &[]);
    site.write("alice.password", "second-secret");
    site.write("hq.properties", &format!("{LOGIN}other-secret"));
    let file = FILE
        .replace("partitions = 2", "partitions = 3")
        .replace("64MiB", "128MiB");
    let expected = "~ topic shop.orders: 3 partitions, was 2\n\
                    ~ topic shop.orders: segment.bytes = 128MiB, was 64MiB\n\
                    ~ user alice: a new password\n\
                    ~ link hq: a new login\n";
    assert_eq!(site.apply(&file, &["--dry-run"]), (7, expected.to_owned()));
    site.applied(&file, &[]);
    assert_eq!(site.applied(&file, &["--dry-run"]), "no differences\n");
}

#[test]
fn what_the_file_lacks_is_removed_only_by_a_confirmed_prune() {
    let site = Site::start();
    site.applied(FILE, &[]);
    let before = site.dump();
    assert_eq!(site.applied("", &[]), "no differences\n");
    let (code, printed) = site.apply("", &["--prune"]);
    assert!(
        code == 2 && printed.contains("2 topics with all records: sensors, shop.orders"),
        "{printed}"
    );
    assert_eq!(site.dump(), before);
    site.applied("", &["--prune", "--yes"]);
    assert_eq!(site.dump(), "");
}

#[test]
fn an_invalid_file_changes_nothing_and_the_error_names_its_line() {
    let site = Site::start();
    for (lines, expected) in [
        ("[topics.b", ":2: not TOML"),
        ("[topic.b]", ":2: unknown key \"topic\""),
        ("[topics.b.c]", ":2: unknown key \"c\""),
        ("[topics.\"b c\"]", ":2: "),
        ("[topics.b]\nreplicas = 3", ":2: "),
        ("[topics.b]\npartitions = 0", ":3: partitions must be"),
        (
            "[topics.b]\nsettings.retention.ms = \"soon\"",
            ":3: invalid value",
        ),
        (
            "[settings]\n\"log.retention.ms\" = 1000000000\n\"num.threads\" = 1",
            ":4: ",
        ),
        ("[groups.g]\n\"share.delivery.count.limit\" = 25", ":2: "),
        (
            "[users.bob]\npassword = \"typed-secret\"",
            ":3: password must be",
        ),
        (
            "[users.bob]\npassword = {}",
            ":2: the cluster has no such secret",
        ),
        (
            "[users.bob]\npassword = { env = \"UNSET_VARIABLE\" }",
            ":3: ",
        ),
        (
            "[[acls]]\nuser = \"bob\"\nallow = \"publish\"\nresources = \"orders\"",
            ":5: invalid resources",
        ),
        (
            "[[quotas]]\nentity = \"ip:*\"\nproducer_byte_rate = 1",
            ":4: ",
        ),
        ("[bridges]\nb = \"mqtt://127.0.0.1:1\"", ":3: "),
        ("[links.l]\nto = \"127.0.0.1:1\"", ":2: "),
        ("[links.l]\nbootstrap = \"127.0.0.1:1\"", ":3: unknown key"),
    ] {
        let (code, printed) = site.apply(&format!("[topics.a]\n{lines}\n"), &[]);
        let is_located = printed.contains(&format!("cluster.toml{expected}"));
        assert!(
            code == 2 && is_located && !printed.contains("typed-secret"),
            "{lines}: {printed}"
        );
    }
    assert_eq!(site.dump(), "");
}
