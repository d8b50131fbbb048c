//! `highwater txn`, and `consume` on topics with transactions.

use std::fs;

use serde_json::{Value, json};

use crate::harness::txn_producer::TxnProducer;
use crate::harness::{Broker, failure_of, run_with_input, stdout_of, succeeded};

/// Kafka's PRODUCER_FENCED error code.
const PRODUCER_FENCED: i16 = 90;

/// A broker or cluster with the topic `t` of three partitions.
struct Fixture {
    broker: Broker,
    dir: tempfile::TempDir,
}

impl Fixture {
    fn start(more: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let args = [&["-c", "transaction.state.log.num.partitions=3"], more].concat();
        let broker = Broker::start(dir.path(), &args);
        let fixture = Self { broker, dir };
        fixture.stdout("topic create t -p 3");
        fixture
    }

    /// Restarts the broker without the transaction coordinator's logs.
    fn lose_transaction_state(self) -> Self {
        let Self { broker, dir } = self;
        broker.stop();
        for partition in 0..3 {
            let log = format!("data/__transaction_state-{partition}");
            fs::remove_dir_all(dir.path().join(log)).expect("the log exists");
        }
        let broker = Broker::start(dir.path(), &[]);
        Self { broker, dir }
    }

    fn producer(&self, id: &'static str) -> TxnProducer {
        TxnProducer::init(&self.broker.addr, id, "t")
    }

    fn args<'a>(&'a self, command: &'a str) -> Vec<&'a str> {
        let words = command.split(' ');
        words.chain(["-b", &self.broker.addr]).collect()
    }

    fn stdout(&self, command: &str) -> String {
        stdout_of(&self.args(command))
    }

    fn json(&self, command: &str) -> Value {
        let text = self.stdout(&format!("{command} -o json"));
        serde_json::from_str(&text).expect("it is JSON")
    }

    /// Runs a command that must exit with `code`, and returns its standard error.
    fn failure(&self, code: i32, command: &str) -> String {
        let (found, message) = failure_of(&self.args(command));
        assert_eq!(found, Some(code), "{command}: {message}");
        message
    }

    /// Writes a record outside any transaction to partition 0.
    fn produce(&self, value: &str) {
        let args = self.args("produce t -p 0");
        succeeded(&args, run_with_input(&args, value));
    }

    /// The transactional ids that `command` lists.
    fn ids(&self, command: &str) -> Vec<Value> {
        let listed = self.json(command);
        let listed = listed.as_array().expect("a list").iter();
        listed.map(|one| one["transactional_id"].clone()).collect()
    }
}

/// Writes this to partition 0, and returns the producer of the open transaction:
///
/// ```text
/// 0 a1   1 x1   2 a2   3 commit a   4 x2   5 abort x   6 x3   7 commit x   8 open   9 plain
/// ```
fn interleave(fixture: &Fixture) -> TxnProducer {
    let (mut a, mut x) = (fixture.producer("a"), fixture.producer("x"));
    a.send(0, "a1");
    x.send(0, "x1");
    a.send(0, "a2");
    assert_eq!(a.end(true), 0);
    x.send(0, "x2");
    assert_eq!(x.end(false), 0);
    x.send(0, "x3");
    assert_eq!(x.end(true), 0);
    a.send(0, "open");
    fixture.produce("plain");
    a
}

#[test]
fn committed_skips_aborted_records_and_ends_at_the_last_stable_offset() {
    let fixture = Fixture::start(&[]);
    let open = interleave(&fixture);
    let consume = |more: &str| fixture.stdout(&format!("consume t -e -f %v, {more}"));
    assert_eq!(
        consume("--offset start --uncommitted"),
        "a1,x1,a2,x2,x3,open,plain,"
    );
    assert_eq!(consume("--offset start"), "a1,a2,x3,");
    assert_eq!(consume("--offset start --committed"), "a1,a2,x3,");
    assert_eq!(consume("-p 0 --offset 4 --committed"), "x3,");
    assert_eq!(consume("-p 0 --offset 9 --committed"), "");
    assert_eq!(open.end(true), 0);
    assert_eq!(
        consume("--offset start --committed"),
        "a1,a2,x3,open,plain,"
    );
}

#[test]
fn a_count_before_the_end_counts_records_and_not_offsets() {
    let fixture = Fixture::start(&[]);
    let _open = interleave(&fixture);
    let consume = |more: &str| fixture.stdout(&format!("consume t -e -f %v, {more}"));
    assert_eq!(consume("--offset -4 --uncommitted"), "x2,x3,open,plain,");
    assert_eq!(consume("--offset -1 --committed"), "x3,");
    assert_eq!(consume("--offset -2 --committed"), "a2,x3,");
    assert_eq!(consume("--offset -99 --committed"), "a1,a2,x3,");
}

#[test]
fn topic_describe_shows_the_last_stable_offset_while_a_transaction_is_open() {
    let fixture = Fixture::start(&[]);
    let open = interleave(&fixture);
    let partition = &fixture.json("topic describe t")[0]["partitions"][0];
    assert_eq!(partition["last_stable_offset"], 8);
    assert_eq!(partition["end_offset"], 10);
    assert!(fixture.stdout("topic describe t").contains("STABLE"));
    assert_eq!(open.end(false), 0);
    assert!(!fixture.stdout("topic describe t").contains("STABLE"));
}

#[test]
fn list_queries_every_coordinator_and_applies_its_filters() {
    let fixture = Fixture::start(&["--nodes", "3"]);
    assert_eq!(fixture.json("txn list"), json!([]));
    // The three ids hash to three different partitions of __transaction_state.
    let [_, mut b, mut c] = ["a", "b", "c"].map(|id| fixture.producer(id));
    b.send(1, "committed");
    assert_eq!(b.end(true), 0);
    (0..3).for_each(|partition| c.send(partition, "open"));
    assert_eq!(fixture.ids("txn list"), ["a", "b", "c"]);
    assert_eq!(fixture.ids("txn list --state ongoing"), ["c"]);
    let ended = "txn list --state Empty --state CompleteCommit";
    assert_eq!(fixture.ids(ended), ["a", "b"]);
    assert_eq!(fixture.ids("txn list --longer-than 0s"), ["c"]);
    assert_eq!(fixture.json("txn list --longer-than 1h"), json!([]));
    assert_eq!(fixture.json("txn list --hanging"), json!([]));
    let partition =
        |index: i32, at: i64| json!({"topic": "t", "partition": index, "start_offset": at});
    assert_eq!(
        fixture.json("txn describe c")[0]["partitions"],
        json!([partition(0, 0), partition(1, 2), partition(2, 0)])
    );
}

#[test]
fn describe_shows_where_the_transaction_starts() {
    let fixture = Fixture::start(&[]);
    let id = interleave(&fixture).producer_id;
    let text = fixture.stdout("txn describe a");
    let lines: Vec<&str> = text.lines().collect();
    let head = format!("a  Ongoing  producer {id}  epoch 0  coordinator 1  timeout 10m");
    assert_eq!(lines[0], head);
    assert!(lines[1].starts_with("open since 2"), "{text}");
    assert_eq!(
        lines[2..],
        ["TOPIC  PARTITION  START OFFSET", "t      0          8"]
    );
    insta::assert_snapshot!(fixture.failure(1, "txn describe missing"), @r#"highwater: cannot describe transactional id "missing": TRANSACTIONAL_ID_NOT_FOUND (105): `highwater txn list` shows the transactional ids"#);
}

#[test]
fn abort_by_id_fences_the_producer_and_unblocks_consumers() {
    let fixture = Fixture::start(&[]);
    let open = interleave(&fixture);
    let plan = "the transaction of \"a\" in 1 partition";
    let dry_run = fixture.stdout("txn abort a --dry-run");
    assert_eq!(dry_run, format!("would abort {plan}\n"));
    assert!(fixture.failure(2, "txn abort a").contains("--yes"));
    assert_eq!(fixture.ids("txn list --state Ongoing"), ["a"]);
    assert_eq!(
        fixture.stdout("txn abort a --yes"),
        format!("aborted {plan}; fenced producer {}\n", open.producer_id)
    );
    let consumed = fixture.stdout("consume t --offset start -e --committed");
    assert_eq!(consumed, "a1\na2\nx3\nplain\n");
    assert_eq!(open.end(true), PRODUCER_FENCED);
    let again = fixture.failure(1, "txn abort a --yes");
    assert!(again.contains("has no open transaction"), "{again}");
}

#[test]
fn abort_by_offset_rejects_a_transaction_that_is_not_hanging() {
    let fixture = Fixture::start(&[]);
    let open = interleave(&fixture);
    let abort = |more: &str| fixture.failure(1, &format!("txn abort --topic t --yes {more}"));
    insta::assert_snapshot!(abort("-p 0 --start-offset 8"), @r#"highwater: the transaction at offset 8 of t-0 is not hanging: it belongs to transactional id "a". Abort it in all its partitions with `highwater txn abort a`."#);
    insta::assert_snapshot!(abort("-p 0 --start-offset 7"), @"highwater: no open transaction starts at offset 7 of t-0: the partition's open transactions start at 8");
    assert!(abort("-p 5 --start-offset 0").contains("3 partitions"));
    for incomplete in ["--yes", "--topic t -p 0", "-p 0 --start-offset 8", "a -p 0"] {
        fixture.failure(2, &format!("txn abort {incomplete}"));
    }
    assert_eq!(open.end(true), 0);
}

#[test]
fn a_hanging_transaction_is_found_and_aborted() {
    let fixture = Fixture::start(&[]);
    let id = interleave(&fixture).producer_id;
    let fixture = fixture.lose_transaction_state();
    fixture.producer("tracked").send(1, "tracked");
    fixture.stdout("topic create other");
    assert_eq!(fixture.json("txn list --hanging --topic other"), json!([]));
    let mut hanging = fixture.json("txn list --hanging");
    assert!(hanging[0]["last_timestamp_ms"].take().is_i64(), "{hanging}");
    let expected = json!([{
        "topic": "t", "partition": 0, "start_offset": 8, "producer_id": id, "producer_epoch": 0,
        "transactional_id": null, "last_timestamp_ms": null,
    }]);
    assert_eq!(hanging, expected);
    let abort = "txn abort --topic t -p 0 --start-offset 8";
    let consume = "consume t --offset start -e --committed";
    assert!(fixture.failure(2, abort).contains("--yes"));
    fixture.stdout(&format!("{abort} --dry-run"));
    assert_eq!(fixture.stdout(consume), "a1\na2\nx3\n");
    assert_eq!(
        fixture.stdout(&format!("{abort} --yes")),
        format!("aborted the hanging transaction of producer {id} at offset 8 of t-0\n")
    );
    assert_eq!(fixture.stdout(consume), "a1\na2\nx3\nplain\n");
    assert_eq!(fixture.json("txn list --hanging"), json!([]));
}

#[test]
fn control_characters_from_clients_are_escaped_except_in_records() {
    const NAME: &str = "a\x1b[2J\u{9b}\nb";
    let fixture = Fixture::start(&[]);
    let mut producer = fixture.producer(NAME);
    producer.send(0, NAME);
    assert_eq!(producer.end(true), 0);
    let consume = format!("consume t --group {NAME} --offset start -n 1");
    assert_eq!(fixture.stdout(&consume), format!("{NAME}\n"));
    for command in [
        "group list",
        &format!("group describe {NAME}"),
        "txn list",
        &format!("txn describe {NAME}"),
    ] {
        let text = fixture.stdout(command);
        assert!(text.contains(r"a\u001b[2J\u009b\u000ab"), "{text:?}");
        let json = fixture.stdout(&format!("{command} -o json"));
        assert!(json.contains(r"a\u001b[2J\u009b\nb"), "{json:?}");
    }
    let (_, error) = failure_of(&["log", "dump", NAME]);
    assert!(error.contains(r"a\u001b[2J\u009b"), "{error:?}");
}
