//! `highwater link` between two brokers, and its handling of credentials and rights.

use std::fs::{self, File};

use serde_json::Value;

use crate::harness::{
    Broker, eventually, failure_of, run, run_with_input, stdout_of, succeeded, text,
};

const PASSWORD: &str = "hunter2";

/// A broker whose topic `t` has three records if `Node::filled` has started it.
struct Node {
    broker: Broker,
    dir: tempfile::TempDir,
}

impl Node {
    fn start(more: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let log = File::create(dir.path().join("log")).expect("a log file");
        let broker = Broker::start_with_log(dir.path(), "127.0.0.1:0", more, log.into());
        Self { broker, dir }
    }

    fn filled(more: &[&str]) -> Self {
        let node = Self::start(more);
        node.produce("t", "a\nb\nc\n");
        node
    }

    fn args<'a>(&'a self, line: &'a str) -> Vec<&'a str> {
        line.split(' ').chain(["-b", &self.broker.addr]).collect()
    }

    fn ok(&self, line: &str) -> String {
        stdout_of(&self.args(line))
    }

    #[track_caller]
    fn fails(&self, line: &str, code: i32, text: &str) {
        let (actual, message) = failure_of(&self.args(line));
        assert!(
            actual == Some(code) && message.contains(text),
            "{line}: {actual:?} {message}"
        );
    }

    fn produce(&self, topic: &str, lines: &str) {
        let args = ["produce", topic, "-b", &self.broker.addr];
        succeeded(&args, run_with_input(&args, lines));
    }

    /// The standard output of a command that may fail.
    fn shown(&self, line: &str) -> String {
        String::from_utf8(run(&self.args(line)).stdout).expect("it writes text")
    }

    fn await_status(&self, what: &str, holds: impl Fn(&Value) -> bool) {
        eventually(what, || {
            holds(&serde_json::from_str(&self.shown("link status l -o json")).expect("it is JSON"))
        });
    }

    fn file(&self, name: &str, content: &str) -> String {
        let path = self.dir.path().join(name);
        fs::write(&path, content).expect("it is writable");
        text(&path)
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).expect("a log")
    }
}

fn login() -> String {
    format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=ann\nsasl.password={PASSWORD}\n"
    )
}

#[test]
fn a_pulled_topic_is_read_only_until_it_is_promoted() {
    let (source, node) = (Node::filled(&[]), Node::start(&[]));
    source.ok("consume t -g billing --offset start -n 2");
    let add = format!(
        "link add l --from {} --topics * --groups *",
        source.broker.addr
    );
    node.fails(&format!("{add} --keep-records"), 0, "ACLs");
    node.fails(&add, 1, "--replace");
    node.await_status("the records", |link| link["partitions"][0]["position"] == 3);
    node.fails(&format!("{add} --replace"), 2, "deleted here too");
    assert!(
        node.ok("link promote l --force --dry-run")
            .contains("t-0: copied up to offset 3")
    );
    node.fails("topic alter t -p 2", 1, "link");
    assert!(
        node.ok("topic describe t")
            .contains("mirrored by the link l")
    );

    assert!(!node.ok("link status l").contains("No groups"));
    assert!(node.ok("link promote l").contains("1 topic writable"));
    assert!(!node.ok("topic describe t").contains("mirrored"));
    node.produce("t", "d\n");
    assert_eq!(node.ok("consume t -g billing -n 2"), "c\nd\n");
    assert_eq!(node.ok("link status -o json").trim(), "[]");
}

#[test]
fn a_pull_link_without_groups_says_so_and_its_promotion_announces_itself() {
    let (source, node) = (Node::filled(&[]), Node::start(&[]));
    node.ok(&format!(
        "link add l --from {} --topics t",
        source.broker.addr
    ));
    node.await_status("the records", |link| link["partitions"][0]["position"] == 3);
    assert!(node.ok("link status l").contains("No groups are selected"));
    node.fails("link promote l", 0, "may still complete");
}

#[test]
fn what_a_link_leaves_out_is_shown_and_its_promotion_needs_force() {
    let (source, node) = (Node::filled(&[]), Node::start(&[]));
    source.ok("consume t -g billing --offset start -n 2");
    source.ok("quota set client:meter --produce 1MB");
    node.ok(&format!(
        "link add l --from {} --topics t",
        source.broker.addr
    ));
    node.await_status("the records", |link| link["partitions"][0]["position"] == 3);
    for omission in [
        "Left out: group offsets: billing",
        "Left out: quotas: client-id meter",
    ] {
        assert!(node.ok("link status l").contains(omission));
        assert!(node.ok("link promote l --dry-run").contains(omission));
        node.fails("link promote l", 1, omission);
        node.fails("link promote l --force", 2, omission);
    }
    node.ok("quota set client:meter --produce 2MB");
    assert!(node.ok("link status l").contains("Left out: quotas"));
    node.ok("quota set client:meter --produce 1MB");
    assert!(!node.ok("link status l").contains("Left out: quotas"));
    assert!(
        node.ok("link promote l --force --yes")
            .contains("1 topic writable")
    );
}

#[test]
fn a_promotion_completes_the_deletions_that_the_link_has_delayed() {
    let (source, node) = (Node::filled(&[]), Node::start(&[]));
    node.ok(&format!(
        "link add l --from {} --topics t",
        source.broker.addr
    ));
    node.await_status("the records", |link| link["partitions"][0]["position"] == 3);
    source.ok("topic delete-records t -p 0 --before 2 --yes");
    let pending = "t: the source has deleted the first 2 offsets";
    assert!(node.ok("link status l").contains(pending));
    node.fails("link promote l", 2, pending);
    assert_eq!(node.ok("consume t --offset start -e"), "a\nb\nc\n");
    node.ok("link promote l --yes");
    assert_eq!(node.ok("consume t --offset start -e"), "c\n");
}

#[test]
fn a_dry_run_gives_no_assurance_without_its_source() {
    let (source, node) = (Node::filled(&[]), Node::start(&[]));
    node.ok(&format!(
        "link add l --from {} --topics t",
        source.broker.addr
    ));
    node.await_status("the records", |link| link["partitions"][0]["position"] == 3);
    source.broker.kill();
    let shown = node.ok("link promote l --dry-run");
    assert!(
        shown.contains("Nothing was compared") && !shown.contains("no stored data"),
        "{shown}"
    );
}

#[test]
fn pulling_the_mqtt_topic_by_name_needs_a_confirmation() {
    let node = Node::start(&[]);
    let add = "link add l --from 127.0.0.1:1 --topics mqtt.messages";
    node.fails(add, 2, "use --to");
    assert_eq!(node.ok("link status -o json").trim(), "[]");
    node.ok(&format!("{add} --yes"));
}

#[test]
fn a_rejected_record_blocks_a_push_link_until_it_is_skipped() {
    let (node, destination) = (Node::filled(&[]), Node::start(&[]));
    destination.ok("topic create site.t -c max.message.bytes=1000");
    node.produce("t", &format!("{}\nd\n", "x".repeat(2000)));
    let address = &destination.broker.addr;
    node.ok(&format!(
        "link add l --to {address} --topics t --prefix site. --compression none"
    ));
    node.await_status("the rejection", |link| link["state"] == "blocked");
    node.fails("link status", 1, "");
    node.fails("status", 1, "t-0");
    node.fails("link skip l t-1", 1, "has not stopped");
    node.fails("link skip l", 2, "offset 3 is never sent");

    node.ok("link skip l t-0 --yes");
    assert_eq!(
        destination.ok("consume site.t --offset start -n 4"),
        "a\nb\nc\nd\n"
    );
    node.await_status("the count", |link| {
        link["skipped_count"] == 1 && link["state"] == "running"
    });
    assert!(node.log().contains("partition=t-0, offset=3"));
}

#[test]
fn credentials_reach_only_their_cluster_and_no_output() {
    let node = Node::filled(&[]);
    let add = "link add l --to 127.0.0.1:1 --topics t";
    let file = node.file("hq.properties", &login());
    let other = node.file(
        "other.properties",
        &format!("bootstrap.servers=elsewhere\n{}", login()),
    );
    node.fails(
        &format!("{add} --client-config {other}"),
        2,
        "is for elsewhere:9092",
    );
    node.fails(
        &format!("{add} --client-config {file} --local-client-config {file}"),
        2,
        "of this cluster",
    );

    // This broker has no SASL, so the command would fail if it logged in with the file.
    node.fails(&format!("{add} --client-config {file}"), 0, "keeps trying");
    node.fails(&format!("{add} --replace"), 2, "--client-config again");
    node.await_status("the backlog", |link| {
        link["state"] == "failing" && link["lag_records"] == 3
    });
    node.fails("link remove l", 2, "the backlog of 3 offsets");
    let shown = node.shown("link status l") + &node.shown("link status -o json");
    node.ok("link remove l --yes");

    eventually("the log line", || node.log().contains("link l removed"));
    let all = shown + &node.log();
    for expected in [
        "ann with PLAIN",
        "AddLink",
        "RemoveLink",
        "link l added: to=127.0.0.1:1",
    ] {
        assert!(all.contains(expected), "{expected} is not in {all}");
    }
    assert!(!all.contains(PASSWORD), "{all}");
}

#[test]
fn a_user_sees_only_its_topics_and_needs_alter_for_a_change() {
    let node = Node::filled(&[
        "-cauthorizer.enable=true",
        "-callow.everyone.if.no.acl.found=true",
    ]);
    node.produce("payroll", "a\n");
    node.ok("link add l --to 127.0.0.1:1 --topics t,payroll");
    node.await_status("both topics", |link| link["topic_count"] == 2);
    node.ok("acl deny * describe topic:payroll");
    node.ok("acl allow * describe cluster");

    let shown = node.shown("link status l");
    assert!(
        shown.contains("t-0") && shown.contains("not shown") && !shown.contains("payroll"),
        "{shown}"
    );
    node.fails("link remove l --yes", 4, "alter cluster");
    node.fails("link add m --to 127.0.0.1:1 --topics t", 4, "alter cluster");
}
