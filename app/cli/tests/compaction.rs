//! The commands that read a compacted topic or its files.

use std::fs;
use std::time::{Duration, Instant};

use crate::harness::{Broker, run_with_input, stdout_of, text};

/// Waits until the dump of the partition directory `dir` satisfies `is_so`, and returns it.
fn dump_once(dir: &str, is_so: impl Fn(&str) -> bool) -> String {
    let limit = Instant::now() + Duration::from_secs(60);
    loop {
        let dump = stdout_of(&["log", "dump", dir]);
        if is_so(&dump) {
            return dump;
        }
        assert!(Instant::now() < limit, "the log stays as it is:\n{dump}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn a_log_with_a_placeholder_is_consumed_and_verified_despite_a_merged_file() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &["-c", "log.cleaner.backoff.ms=50"]);
    let root = dir.path().join("data");
    let (b, data, partition) = (broker.addr.clone(), text(&root), root.join("t-0"));
    let (logs, second) = (text(&partition), partition.join("1.msg"));
    stdout_of(&["topic", "create", "t", "-c", "segment.ms=1", "-b", &b]);
    run_with_input(&["produce", "t", "-K", ":", "-b", &b], "a:1\na:2\n");
    dump_once(&logs, |dump| dump.contains("segment 1"));
    run_with_input(&["produce", "t", "-b", &b], "no key\n");
    dump_once(&logs, |dump| dump.contains("starts at offset 3"));
    run_with_input(&["produce", "t", "-b", &b], "last\n");
    dump_once(&logs, |dump| dump.contains("starts at offset 4"));
    let merged = fs::read(&second).expect("it exists");
    stdout_of(&[
        "topic",
        "alter",
        "-y",
        "t",
        "-c",
        "cleanup.policy=compact",
        "-b",
        &b,
    ]);
    dump_once(&logs, |dump| {
        dump.contains("placeholder") && dump.contains("3)  0 records")
    });

    let consumed = stdout_of(&["consume", "t", "--offset", "start", "--exit", "-b", &b]);
    assert_eq!(consumed, "2\nlast\n");
    broker.stop();
    // A power loss can restore the file.
    fs::write(&second, merged).expect("the directory exists");
    stdout_of(&["log", "verify", &data]);
    stdout_of(&["log", "scrub", &data]);
}
