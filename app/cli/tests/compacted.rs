//! `highwater topic` and `consume` on compacted topics.

use std::thread;
use std::time::{Duration, Instant};

use crate::harness::{Broker, failure_of, run_with_input, stdout_of, succeeded};

/// How long the log cleaner may take on a loaded machine.
const CLEAN_LIMIT: Duration = Duration::from_secs(60);

fn args<'a>(broker: &'a Broker, command: &'a str) -> Vec<&'a str> {
    command.split(' ').chain(["-b", &broker.addr]).collect()
}

#[test]
fn describe_shows_the_settings_that_the_cleanup_policy_uses() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &[]);
    let stdout = |command: &str| stdout_of(&args(&broker, command));
    stdout("topic create compact --compact");
    stdout("topic create both -c cleanup.policy=compact,delete");
    stdout("topic create delete");
    let shown = |topic: &str| {
        let text = stdout(&format!("topic describe {topic}"));
        ["\ndelete.retention.ms ", "\nretention.ms "].map(|name| text.contains(name))
    };
    assert_eq!(shown("compact"), [true, false]);
    assert_eq!(shown("both"), [true, true]);
    assert_eq!(shown("delete"), [false, true]);
    let conflict = args(&broker, "topic create t --compact -c cleanup.policy=delete");
    assert_eq!(failure_of(&conflict).0, Some(2));
}

#[test]
fn a_compacted_topic_is_consumed_from_every_position() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &["-c", "log.cleaner.backoff.ms=50"]);
    let stdout = |command: &str| stdout_of(&args(&broker, command));
    stdout("topic create t --compact -c segment.ms=100 -c min.cleanable.dirty.ratio=0");
    // Each run is a producer of its own, so its last batch remains even without records.
    for input in [
        "a=0\nb=1",
        "a=2\nc=3\na=4",
        "a=5",
        "d=6\nd=7",
        "a=8\nb=9\nd=10",
    ] {
        let produce = args(&broker, "produce t -K =");
        succeeded(&produce, run_with_input(&produce, input));
    }
    let consume = |more: &str| stdout(&format!("consume t -e -f %v, {more}"));
    let began = Instant::now();
    while consume("--offset start") != "3,8,9,10," {
        assert!(
            began.elapsed() < CLEAN_LIMIT,
            "{}",
            consume("--offset start")
        );
        thread::sleep(Duration::from_millis(50));
    }
    for offset in 0..=11 {
        let left = [3, 8, 9, 10].into_iter().filter(|at| *at >= offset);
        let expected: String = left.map(|at| format!("{at},")).collect();
        assert_eq!(consume(&format!("--offset {offset}")), expected);
        assert_eq!(consume(&format!("--offset {offset} --committed")), expected);
    }
    assert_eq!(consume("--offset -4"), "3,8,9,10,");
    assert_eq!(consume("--offset @-1h -n 2"), "3,8,");
    assert_eq!(
        stdout("topic delete t --dry-run"),
        "would delete topic \"t\" with 1 partition and up to 11 records\n"
    );
}
