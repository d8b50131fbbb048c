//! `bench` counts correctly and removes only what it has created.

use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use super::{ADMIN, Site, interrupt};

/// The name and the record count of each phase.
fn phases(report: &Value) -> Value {
    let phases = report["phases"].as_array().expect("a list").iter();
    phases
        .map(|it| json!([it["name"], it["records"]]))
        .collect()
}

#[test]
fn every_workload_reads_back_what_it_wrote_and_leaves_nothing() {
    let site = Site::start("--nodes 3");
    for (args, first, second, count) in [
        (
            "--size 2MiB --batch-size 16KiB",
            "produce",
            "consume",
            2_048,
        ),
        (
            "--size 100kB --record-size 100B --acks 0",
            "produce",
            "consume",
            1_000,
        ),
        ("latency --size 50KiB --acks 1", "produce", "end-to-end", 50),
        ("mqtt --size 300KiB", "publish", "consume", 300),
        (
            "mqtt --size 30KiB --qos 0 --rate 500",
            "publish",
            "consume",
            30,
        ),
        ("mqtt --size 30KiB --qos 2", "publish", "consume", 30),
    ] {
        let report = site.json(&format!("bench --partitions 3 {args}"));
        assert_eq!(
            phases(&report),
            json!([[first, count], [second, count]]),
            "{args}"
        );
        assert_eq!(report["is_verified"], true, "{args}");
        assert_eq!(report["durability"], "fsync", "{args}");
    }
    assert_eq!((site.topics(), site.rules()), (vec![], vec![]));
}

#[test]
fn an_existing_topic_is_kept_and_a_missing_one_is_not_created() {
    let site = Site::start("");
    site.ok("topic create orders -c durability=replicated");
    site.ok("bench produce --topic orders --size 10KiB");
    let report = site.json("bench --topic orders --size 5KiB");
    assert_eq!(phases(&report), json!([["produce", 5], ["consume", 5]]));
    assert_eq!(report["durability"], "replicated");
    assert_eq!(
        phases(&site.json("bench consume --topic orders")),
        json!([["consume", 15]])
    );
    site.fails("bench --topic missing", 1, "UNKNOWN_TOPIC_OR_PARTITION");
    site.fails(
        "bench --topic orders --record-size 2MiB",
        1,
        "MESSAGE_TOO_LARGE",
    );
    assert_eq!(site.topics(), ["orders"]);
}

#[test]
fn the_temporary_topic_is_deleted_after_an_error_and_after_ctrl_c() {
    let site = Site::start("");
    site.fails("bench -c max.message.bytes=1000", 1, "MESSAGE_TOO_LARGE");
    assert_eq!(site.topics(), [""; 0]);

    let other = Site::start("");
    site.fails(
        &format!("bench mqtt --mqtt {}", other.mqtt()),
        1,
        "belongs to another broker",
    );
    assert_eq!((site.topics(), site.rules()), (vec![], vec![]));

    let bench = site.spawn("bench --rate 100 --duration 10m");
    site.await_records();
    let output = interrupt(bench);
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(
        output.stderr,
        b"highwater: interrupted; the results are partial.\n"
    );
    assert_eq!(site.topics(), [""; 0]);
}

#[test]
fn a_stall_counts_against_every_record_that_was_due_during_it() {
    let site = Site::start("");
    let bench = site.spawn("bench produce --rate 200 --duration 10m --producers 1 -o json");
    site.await_records();
    site.broker.send(libc::SIGSTOP);
    thread::sleep(Duration::from_secs(1));
    site.broker.send(libc::SIGCONT);
    thread::sleep(Duration::from_secs(1));
    let report: Value = serde_json::from_slice(&interrupt(bench).stdout).expect("it is JSON");
    // At most five requests wait for the broker, but 200 records were due meanwhile.
    let p99 = report["phases"][0]["latency_ms"]["p99"].as_f64();
    assert!(p99 > Some(300.0), "{report:#}");
}

#[test]
fn producers_log_in_again_during_a_run() {
    let site = Site::secured("-c connections.max.reauth.ms=2000");
    let report = site.json(&format!("bench --rate 200 --duration 3s {ADMIN}"));
    assert_eq!(report["is_verified"], true);
}
