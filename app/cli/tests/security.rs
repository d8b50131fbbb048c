//! The client commands against a broker that runs with the settings of `highwater secure init`.

use std::io::Write;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, thread};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use rcgen::{KeyPair, SigningKey};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::http::HttpClient;
use crate::harness::{Broker, highwater, stdout_of, succeeded, text};

const ADMIN: &str = "--client-config secure/client.properties";
const ANN: &str = "--ca secure/ca.pem --user ann --password-file ann.password";
const REAUTH: &str = "-c connections.max.reauth.ms=2500";

/// A secured broker. Commands run in its directory, and their words are separated by spaces.
struct Secured {
    broker: Broker,
    ready: Value,
    dir: TempDir,
}

impl Secured {
    fn start(kafka: &str, more: &str) -> Self {
        Self::start_in(
            tempfile::tempdir().expect("a temporary directory"),
            kafka,
            more,
        )
    }

    fn start_in(dir: TempDir, kafka: &str, more: &str) -> Self {
        stdout_of(&["secure", "init", &text(&dir.path().join("secure"))]);
        let args = format!(
            "--config secure/broker.toml --mqtt-tls 127.0.0.1:0 --https 127.0.0.1:0 {more}"
        );
        let args: Vec<_> = args.split_whitespace().collect();
        let mut command = Broker::command(dir.path(), kafka, &args);
        command.current_dir(&dir);
        let broker = Broker::launch(command, dir.path()).expect("the broker starts");
        let ready = fs::read(dir.path().join("ready.json")).expect("it is ready");
        let ready = serde_json::from_slice(&ready).expect("it is JSON");
        Self { broker, ready, dir }
    }

    /// Also creates the user `ann`, who has no rights.
    fn with_ann(self) -> Self {
        self.write("ann.password", "correct horse\n");
        self.ok(ADMIN, "user set ann --new-password-file ann.password");
        self
    }

    fn write(&self, name: &str, content: &str) {
        fs::write(self.dir.path().join(name), content).expect("it is writable");
    }

    fn listener(&self, name: &str) -> &str {
        self.ready["listeners"][name]
            .as_str()
            .expect("the listener exists")
    }

    fn command(&self, login: &str, line: &str) -> Command {
        let words: Vec<_> = line
            .split_whitespace()
            .chain(login.split_whitespace())
            .collect();
        let mut command = highwater(&words);
        command
            .current_dir(&self.dir)
            .env("HIGHWATER_BOOTSTRAP", &self.broker.addr)
            .env("HIGHWATER_MQTT", self.listener("MQTT_TLS"));
        if words[0] == "produce" {
            self.write("input", "hello\n");
            command.stdin(fs::File::open(self.dir.path().join("input")).expect("it exists"));
        }
        command
    }

    fn ok(&self, login: &str, line: &str) -> String {
        succeeded(
            &[line, login],
            self.command(login, line).output().expect("it starts"),
        )
    }

    /// Asserts the exit code and a part of the output.
    #[track_caller]
    fn fails(&self, login: &str, line: &str, code: i32, expected: &str) {
        let output = self.command(login, line).output().expect("it starts");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("it is text");
        assert!(text.contains(expected), "{line} {login}: {text}");
        assert_eq!(output.status.code(), Some(code), "{line} {login}: {text}");
    }

    /// Produces two records with acks=1, which is never retried on a new connection. `between` runs
    /// after the first is stored, and the second follows after the session of `REAUTH` has expired.
    fn produce_slowly(&self, topic: &str, login: &str, between: impl FnOnce()) -> Output {
        self.ok(ADMIN, &format!("topic create {topic}"));
        let mut producer = self.command(login, &format!("produce {topic} --acks 1"));
        producer
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut producer = producer.spawn().expect("it starts");
        let mut input = producer.stdin.take().expect("it is a pipe");
        writeln!(input, "first").expect("it reads");
        self.ok(ADMIN, &format!("consume {topic} --offset start -n 1"));
        between();
        thread::sleep(Duration::from_millis(2_600));
        writeln!(input, "second").expect("it reads");
        drop(input);
        producer.wait_with_output().expect("it ends")
    }
}

#[test]
fn one_password_works_with_every_mechanism_over_both_protocols() {
    let node = Secured::start("127.0.0.1:0", "").with_ann();
    node.ok(ADMIN, "acl allow ann publish,subscribe mqtt:devices/%u/#");
    for mechanism in ["PLAIN", "SCRAM-SHA-256", "scram-sha-512"] {
        let login = format!("{ANN} --mechanism {mechanism}");
        node.ok(&login, "topic list");
        node.ok(&login, &format!("pub devices/ann/a {mechanism} --retain"));
        assert!(
            node.ok(&login, "sub devices/ann/+ -n 1")
                .contains(mechanism)
        );
        let wrong = login.replace("ann.password", "secure/admin.password");
        for line in ["topic list", "pub a b"] {
            node.fails(&wrong, line, 4, "Check the user name and the password");
        }
    }
    // The password of the configuration file belongs to its own user.
    let mut command = node.command(ADMIN, "topic list --user ann");
    let output = command.env("HIGHWATER_PASSWORD", "correct horse").output();
    succeeded(&["from the environment"], output.expect("it starts"));
    node.fails(ADMIN, "topic list --user ann", 2, "Pass --password-file");
}

#[test]
fn a_mismatch_with_the_listener_names_the_option_to_change() {
    let kafka = "SASL_SSL://127.0.0.1:0,PLAINTEXT://127.0.0.1:0";
    let node = Secured::start(kafka, "-c sasl.enabled.mechanisms=SCRAM-SHA-512,PLAIN").with_ann();
    node.ok("", "secure init other");
    for line in ["topic list", "pub a b"] {
        node.fails("", line, 3, "uses TLS, and this command does not");
        node.fails(
            "--ca other/ca.pem",
            line,
            3,
            "not issued by a CA in other/ca.pem",
        );
        node.fails("--ca secure/ca.pem", line, 4, "--user NAME");
        node.fails(
            "--ca ann.password",
            line,
            2,
            "expected certificates in PEM format",
        );
        node.fails(
            &format!("{ANN} --mechanism SCRAM-SHA-256"),
            line,
            4,
            "with --mechanism",
        );
    }
    let plaintext = format!("topic list -b {}", node.listener("PLAINTEXT"));
    node.fails("--ca secure/ca.pem", &plaintext, 3, "omit --tls");
    node.fails(
        "--user ann --password-file ann.password",
        &plaintext,
        4,
        "does not use SASL",
    );
    // The system's root certificates are those of SSL_CERT_FILE.
    let mut command = node.command(
        ANN.trim_start_matches("--ca secure/ca.pem"),
        "pub a b --tls -q 0",
    );
    let output = command.env("SSL_CERT_FILE", "secure/ca.pem").output();
    succeeded(&["--tls"], output.expect("it starts"));
}

#[test]
fn a_certificate_for_another_host_is_rejected() {
    let node = Secured::start("127.0.0.2:0", "");
    let expected = "not valid for 127.0.0.2; its subject alternative names are [localhost, ";
    node.fails(ADMIN, "topic list", 3, expected);
}

#[test]
fn a_client_certificate_logs_in_as_its_common_name() {
    let kafka = "SASL_SSL://127.0.0.1:0,SSL://127.0.0.1:0";
    let node = Secured::start(kafka, "-c listener.name.ssl.ssl.client.auth=required");
    node.ok("", "secure init other");
    let login = |dir: &str| {
        node.ok("", &format!("secure cert {dir} shop"));
        format!("--ca secure/ca.pem --cert {dir}/shop.pem --cert-key {dir}/shop-key.pem")
    };
    let (shop, line) = (
        login("secure"),
        format!("topic create a -b {}", node.listener("SSL")),
    );
    node.fails(
        "--ca secure/ca.pem",
        &line,
        3,
        "requires a client certificate",
    );
    node.fails(&login("other"), &line, 3, "client certificate");
    node.fails(&shop, &line, 4, "highwater acl allow USER create topic:a");
    node.ok(ADMIN, "acl allow shop create topic:a");
    node.ok(&shop, &line);
}

#[test]
fn the_acl_that_a_denial_suggests_is_all_that_the_command_needs() {
    let node = Secured::start("127.0.0.1:0", "").with_ann();
    node.ok(ADMIN, "topic create t doomed");
    node.ok(ADMIN, "group reset g --topic t --to start");
    node.ok(ADMIN, "pub a/b retained --retain");
    for (line, right) in [
        ("produce t", "write topic:t"),
        ("consume t --offset start -e", "read topic:t"),
        ("topic create new", "create topic:new"),
        ("topic alter t -p 2", "alter topic:t"),
        (
            "topic alter t -c retention.ms=60000 --yes",
            "alter-configs topic:t",
        ),
        (
            "topic delete-records t -p 0 --before end --yes",
            "delete topic:t",
        ),
        ("topic delete doomed --yes", "delete topic:doomed"),
        ("group describe g", "describe group:g"),
        ("txn list --hanging", "describe 'txn:*'"),
        ("quota list", "describe-configs cluster"),
        ("config get num.partitions", "describe-configs cluster"),
        ("config set num.partitions=2", "alter-configs cluster"),
        (
            "config set remote.storage.s3.region=r",
            "alter,alter-configs cluster",
        ),
        ("user list", "describe cluster"),
        ("acl list", "describe cluster"),
        ("acl can admin read topic:t", "describe cluster"),
        ("session list", "describe cluster"),
        (
            "user set bob --new-password-file ann.password",
            "alter cluster",
        ),
        ("acl deny bob read topic:t", "alter cluster"),
        ("pub a/b c", "publish mqtt:a/b"),
        ("sub a/+ -n 1", "subscribe mqtt:a/+"),
    ] {
        node.fails(ANN, line, 4, &format!("`highwater acl allow ann {right}`"));
        node.ok(ADMIN, &format!("acl allow ann {right}").replace('\'', ""));
        node.ok(ANN, line);
        node.ok(ADMIN, "acl delete ann --yes");
    }
    node.ok(ADMIN, "acl allow ann write topic:missing");
    node.fails(
        ANN,
        "produce missing",
        4,
        "acl allow ann create topic:missing",
    );
}

#[test]
fn a_shorter_retention_asks_if_the_acls_hide_what_it_deletes() {
    let node = Secured::start("127.0.0.1:0", "").with_ann();
    node.ok(ADMIN, "produce t");
    node.ok(ADMIN, "acl allow ann alter-configs cluster topic:t");
    node.fails(
        ANN,
        "topic alter t -c retention.ms=7",
        2,
        "an unknown number of records",
    );
    node.fails(ANN, "config set log.retention.ms=7", 2, "were not checked");
    node.ok(ANN, "topic alter t -c retention.ms=8d");
}

#[test]
fn a_group_member_needs_to_read_the_group() {
    let node = Secured::start("127.0.0.1:0", "-c group.initial.rebalance.delay.ms=0").with_ann();
    node.ok(ADMIN, "produce t");
    node.ok(ADMIN, "acl allow ann read topic:t");
    let line = "consume t --group g --offset start -e";
    node.fails(ANN, line, 4, "`highwater acl allow ann read group:g`");
    node.ok(ADMIN, "acl allow ann read group:g");
    assert_eq!(node.ok(ANN, line), "hello\n");
}

#[test]
fn sizes_and_lag_are_unknown_without_the_rights() {
    let node = Secured::start("127.0.0.1:0", "").with_ann();
    node.ok(ADMIN, "topic create t hidden");
    node.ok(ADMIN, "group reset g --topic hidden --to start");
    node.ok(ADMIN, "acl allow ann describe topic:t group:g");
    for (line, field) in [("topic list", "size_bytes"), ("group list", "lag")] {
        let first = |login| {
            let listed = node.ok(login, &format!("{line} -o json"));
            serde_json::from_str::<Value>(&listed).expect("it is JSON")[0].take()
        };
        assert_eq!(first(ANN).get(field), Some(&Value::Null), "{line}");
        assert!(first(ADMIN)[field].is_number(), "{line}");
    }
    assert!(node.ok(ANN, "topic list").contains(" ? "));
}

#[test]
fn acls_of_both_protocols_are_listed_tested_and_deleted() {
    let node = Secured::start("127.0.0.1:0", "");
    node.ok(ADMIN, "acl allow ann read topic:shop.* group:billing");
    node.ok(
        ADMIN,
        "acl deny User:ann read topic:shop.cards --host 192.0.2.7",
    );
    node.ok(ADMIN, "acl allow * publish mqtt:devices/%c/#");
    assert_eq!(
        node.ok(ADMIN, "acl list"),
        "PERMISSION  USER  OPERATION  RESOURCE           HOST\n\
         allow       *     publish    mqtt:devices/%c/#  *\n\
         allow       ann   read       topic:shop.*       *\n\
         deny        ann   read       topic:shop.cards   192.0.2.7\n\
         allow       ann   read       group:billing      *\n"
    );
    let count = |line: &str| node.ok(ADMIN, line).lines().count() - 1;
    assert_eq!(count("acl list --resource topic:shop.cards"), 2);
    assert_eq!(count("acl list bob"), 1);

    let cards = "acl can ann read topic:shop.cards";
    assert!(
        node.ok(ADMIN, cards)
            .contains("allow User:ann read topic:shop.*")
    );
    node.fails(
        ADMIN,
        &format!("{cards} --host 192.0.2.7"),
        4,
        "deny User:ann read",
    );
    node.fails(
        ADMIN,
        "acl can ann publish mqtt:devices/d/a",
        4,
        "denied: no ACL allows it",
    );
    node.ok(ADMIN, "acl can ann publish mqtt:devices/d/a --client-id d");
    assert!(
        node.ok(ADMIN, "acl can admin alter cluster")
            .contains("super.users")
    );

    node.fails(
        ADMIN,
        "acl allow ann write group:g",
        2,
        "write is not an operation on group:g",
    );
    node.fails(ADMIN, "acl allow ann publish mqtt:a/#/b", 2, "invalid ACL");
    for name in ["*.events", "a,b", "user-%u", "devices/a"] {
        let line = format!("acl deny ann read topic:{name}");
        node.fails(ADMIN, &line, 2, "matches no topic");
    }
    node.fails(ADMIN, "acl delete ann write", 1, "no ACL matches");
    node.fails(ADMIN, "acl delete ann", 2, "confirmation to delete 3 ACLs");
    node.ok(ADMIN, "acl delete ann --dry-run");
    assert_eq!(count("acl list"), 4);
    node.ok(ADMIN, "acl delete ann --allow --yes");
    assert_eq!(
        node.ok(ADMIN, "acl delete *"),
        "deleted: allow '*' publish 'mqtt:devices/%c/#'\n"
    );
    assert!(node.ok(ADMIN, "acl list").contains("deny"));
    assert_eq!(count("acl list"), 1);
}

#[test]
fn a_changed_or_deleted_password_no_longer_logs_in() {
    let node = Secured::start("127.0.0.1:0", "").with_ann();
    node.ok(
        ADMIN,
        "user set User:ann --new-password-file secure/admin.password --iterations 8192",
    );
    assert_eq!(
        node.ok(ADMIN, "user list"),
        "USER   MECHANISMS                   ITERATIONS\n\
         admin  SCRAM-SHA-256,SCRAM-SHA-512  4096,4096\n\
         ann    SCRAM-SHA-256,SCRAM-SHA-512  8192,8192\n"
    );
    node.fails(ANN, "topic list", 4, "cannot log in");
    let changed = ANN.replace("ann.password", "secure/admin.password");
    node.ok(&changed, "topic list");
    node.ok(ADMIN, "user delete ann");
    node.fails(
        &format!("{changed} --mechanism PLAIN"),
        "topic list",
        4,
        "cannot log in",
    );
    node.fails(ADMIN, "user delete ann", 1, "does not exist");
    node.fails(ADMIN, "user delete admin", 2, "your own user");
    node.fails(ADMIN, "user delete admin --yes", 1, "last super user");
    node.ok(ADMIN, "topic create still");
}

#[test]
fn setting_the_present_password_disconnects_nobody() {
    let node = Secured::start("127.0.0.1:0", "").with_ann();
    node.ok(ADMIN, "acl allow ann write,describe topic:t");
    let set = || drop(node.ok(ADMIN, "user set ann --new-password-file ann.password"));
    assert!(node.produce_slowly("t", ANN, set).status.success());
    assert_eq!(
        node.ok(ADMIN, "consume t --offset start -e"),
        "first\nsecond\n"
    );
    assert!(!node.broker.stop().1.contains("their password was changed"));
}

#[test]
fn a_new_name_with_a_space_at_an_end_is_rejected() {
    let node = Secured::start("127.0.0.1:0", "").with_ann();
    for (line, word) in [
        ("user set --new-password-file ann.password", "bob "),
        ("user set --new-password-file ann.password", "\u{a0}bob"),
        ("acl deny ann read", "group:payroll "),
        ("acl deny ann publish", "mqtt: doors/#"),
        ("quota set --produce 1MB", "user:ann "),
    ] {
        let output = node
            .command(ADMIN, line)
            .arg(word)
            .output()
            .expect("it starts");
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && message.contains("a space"),
            "{line} {word:?}: {message}"
        );
    }
    let mut deny = node.command(ADMIN, "acl deny");
    let output = deny
        .args(["ann ", "read", "topic:t"])
        .output()
        .expect("it starts");
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("a space"),
        "{output:?}"
    );
}

#[test]
fn a_bridge_whose_user_lacks_a_right_is_not_added() {
    let node = Secured::start("127.0.0.1:0", "");
    let add = "bridge add hq mqtt://127.0.0.1:1 out=up/# in=cmd/# local.prefix=s/";
    node.fails(ADMIN, add, 1, "ANONYMOUS, who may not subscribe to s/up/#");
    let add = format!("{add} local.user=edge");
    node.ok(ADMIN, "acl allow edge subscribe mqtt:s/up/#");
    node.ok(ADMIN, "acl allow edge publish mqtt:s/cmd/a");
    node.fails(ADMIN, &add, 1, "edge, who may not publish to s/cmd/#");
    assert_eq!(node.ok(ADMIN, "bridge list -o json"), "[]\n");
    node.ok(ADMIN, "acl allow edge publish mqtt:s/cmd/#");
    node.ok(ADMIN, &add);
}

#[test]
fn secured_data_and_its_restore_do_not_start_without_their_settings() {
    let node = Secured::start("127.0.0.1:0", "").with_ann();
    let (store, restored) = (
        node.dir.path().join("store"),
        node.dir.path().join("restored"),
    );
    fs::create_dir(&store).expect("a directory");
    let url = format!("file://{}", text(&store));
    node.ok(ADMIN, &format!("config set backup.storage.url={url}"));
    node.ok(ADMIN, "acl allow ann read topic:t");
    node.ok(ADMIN, "backup create");
    node.broker.stop();
    stdout_of(&["restore", &url, "--data-dir", &text(&restored.join("data"))]);
    for dir in [node.dir.path(), &restored] {
        for _ in 0..2 {
            let output = Broker::command(dir, "127.0.0.1:0", &[])
                .output()
                .expect("it starts");
            let message = String::from_utf8_lossy(&output.stderr);
            assert!(
                output.status.code() == Some(2) && message.contains("protected by ACLs"),
                "{message}"
            );
        }
        Broker::start(dir, &["-cauthorizer.enable=false"]).stop();
        Broker::start(dir, &[]).stop();
    }
}

#[test]
fn health_names_only_the_topics_that_the_user_may_describe() {
    let node = Secured::start("127.0.0.1:0", "--nodes 3").with_ann();
    node.ok(ADMIN, "topic create hidden shown -r 1");
    node.ok(ADMIN, "cluster status --wait 60");
    node.fails(
        ADMIN,
        "cluster status --strict",
        1,
        "Affected: hidden, shown",
    );
    let doctor = "doctor --timeout 20s -o json";
    assert!(
        node.ok(ANN, doctor)
            .contains("needs describe on the cluster")
    );
    node.ok(ADMIN, "acl allow ann describe cluster");
    node.ok(ADMIN, "acl allow ann describe topic:shown");
    let text = node.ok(ANN, doctor);
    assert!(
        text.contains("Affected: shown and ") && !text.contains("hidden"),
        "{text}"
    );
}

#[test]
fn commands_log_in_at_every_broker_of_a_cluster() {
    let node = Secured::start("127.0.0.1:0", "--nodes 3");
    node.ok(ADMIN, "cluster status --wait 60");
    node.ok(ADMIN, "topic create t -p 3");
    for partition in 0..3 {
        node.ok(ADMIN, &format!("produce t -p {partition}"));
    }
    assert_eq!(
        node.ok(ADMIN, "consume t --offset start -e"),
        "hello\n".repeat(3)
    );
}

#[test]
fn a_long_running_command_reauthenticates_on_its_connection() {
    let node = Secured::start("127.0.0.1:0", REAUTH);
    succeeded(&["produce"], node.produce_slowly("t", ADMIN, || ()));
    assert_eq!(
        node.ok(ADMIN, "consume t --offset start -e"),
        "first\nsecond\n"
    );
}

#[test]
fn the_token_file_is_read_for_every_login() {
    let key = KeyPair::generate_for(&rcgen::PKCS_ED25519).expect("a key");
    let token = |lifetime_s: i64| {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .expect("after 1970");
        let claims = json!({"sub": "admin", "exp": now.as_secs().cast_signed() + lifetime_s});
        let parts = [json!({"alg": "EdDSA", "kid": "k"}), claims];
        let signed = parts.map(|part| BASE64.encode(part.to_string())).join(".");
        let signature = key.sign(signed.as_bytes()).expect("a signature");
        format!("{signed}.{}\n", BASE64.encode(signature))
    };
    let dir = tempfile::tempdir().expect("a temporary directory");
    let x = BASE64.encode(key.public_key_raw());
    let jwks =
        json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "kid": "k", "x": x}]});
    let path = dir.path().join("jwks.json");
    fs::write(&path, jwks.to_string()).expect("it is writable");
    let settings = format!(
        "-c sasl.enabled.mechanisms=SCRAM-SHA-512,OAUTHBEARER {REAUTH} \
         -c sasl.oauthbearer.allow.unverified.issuer=true \
         -c sasl.oauthbearer.jwks.endpoint.url=file://{}",
        path.display()
    );
    let node = Secured::start_in(dir, "127.0.0.1:0", &settings);
    let login = "--ca secure/ca.pem --token-file token";
    let https = HttpClient::with_tls(
        node.listener("HTTPS"),
        &node.dir.path().join("secure"),
        None,
    );
    let bearer = |lifetime_s| format!("Authorization: Bearer {}", token(lifetime_s).trim());
    assert_eq!(
        https.get("/api/session", &[&bearer(3_600)]).json()["user"],
        "admin"
    );
    https
        .get("/api/topics", &[&bearer(-3_600)])
        .assert_error(401, "expired");
    node.write("token", &token(3_600));
    let output = node.produce_slowly("t", login, || node.write("token", &token(-3_600)));
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(message.contains("Check the token's expiry"), "{message}");
    assert_eq!(node.ok(ADMIN, "consume t --offset start -e"), "first\n");
}

#[test]
fn a_broker_warns_about_security_settings_that_defeat_their_purpose() {
    let node = Secured::start("127.0.0.1:0", "");
    node.ok(ADMIN, "acl allow ann read topic:t");
    let Secured { broker, dir, .. } = node;
    let (_, banner) = broker.stop();
    assert!(banner.contains("ACLs     enforced\n"), "{banner}");
    assert!(!banner.contains("INSECURE") && !banner.contains("No one can log in"));

    let log = dir.path().join("log");
    let file = fs::File::create(&log).expect("it is writable");
    let kafka = "SASL_PLAINTEXT://127.0.0.1:0";
    let (_, banner) = Broker::start_with_log(
        dir.path(),
        kafka,
        &["-cauthorizer.enable=false"],
        file.into(),
    )
    .stop();
    for expected in [
        "ACLs     not enforced",
        "the cluster has ACLs, but this broker ignores them",
        "every user can change every password",
        "No one can log in on listener SASL_PLAINTEXT",
    ] {
        assert!(banner.contains(expected), "{banner}");
    }
    let log = fs::read_to_string(log).expect("it is text");
    assert_eq!(
        log.matches("this broker lacks authorizer.enable=true")
            .count(),
        1,
        "{log}"
    );
}

#[test]
fn a_restore_needs_the_settings_by_which_its_original_kept_and_protected_data() {
    let node = Secured::start(
        "127.0.0.1:0",
        "-c log.retention.hours=720 -c backup.retention.count=99",
    );
    let (store, restored) = (
        node.dir.path().join("store"),
        node.dir.path().join("restored"),
    );
    fs::create_dir(&store).expect("a directory");
    let url = format!("file://{}", text(&store));
    node.ok(ADMIN, &format!("config set backup.storage.url={url}"));
    node.ok(ADMIN, "backup create");
    node.broker.stop();
    stdout_of(&["restore", &url, "--data-dir", &text(&restored.join("data"))]);
    let kept = ["-clog.retention.hours=720", "-cbackup.retention.count=99"];
    let open = "-cauthorizer.enable=false";
    for (args, expected) in [
        (&kept[..], "protected by ACLs"),
        (&[open, kept[0]], "backup.retention.count=99"),
        (&[open, kept[1]], "log.retention.hours=720"),
    ] {
        let output = Broker::command(&restored, "127.0.0.1:0", args).output();
        let output = output.expect("it starts");
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(2) && message.contains(expected),
            "{message}"
        );
    }
    Broker::start(&restored, &[open, kept[0], kept[1]]).stop();
}

#[test]
fn a_refused_change_of_a_topic_changes_none_of_its_settings() {
    let node = Secured::start("127.0.0.1:0", "");
    node.ok(ADMIN, "topic create t -p 3");
    node.fails(
        ADMIN,
        "topic alter t -p 2 -c retention.ms=1234567890123",
        1,
        "partitions",
    );
    assert!(
        !node
            .ok(ADMIN, "topic describe t -o json")
            .contains("1234567890123")
    );
}
