//! Snapshot tests of the replicas' logs after a failover, compaction and a fenced transaction. The
//! result is the same under every schedule.

use highwater_sim::history::Failure;
use highwater_sim::plan::Plan;
use highwater_sim::scenario::Scenario;
use highwater_sim::story::keyed::{self as story, TransactionVersion};
use highwater_sim::story::{Logs, REPLICAS, isolate_leader};

const SCHEDULES: std::ops::RangeInclusive<u64> = 1..=25;

fn logs(power_fails: bool) -> Logs {
    let scenario = Scenario::parse("title = \"a leader is isolated\"").expect("it is valid");
    let tell = |schedule| {
        let logs = isolate_leader(scenario.plan(schedule), power_fails);
        logs.unwrap_or_else(|failure| panic!("schedule {schedule}: {failure:?}"))
    };
    let first = tell(*SCHEDULES.start());
    for schedule in SCHEDULES.skip(1) {
        assert_eq!(tell(schedule), first, "schedule {schedule}");
    }
    first
}

/// Asserts one snapshot file per replica.
fn assert_snapshots(moment: &str, texts: Vec<String>) {
    for (replica, text) in REPLICAS.iter().zip(texts) {
        insta::assert_snapshot!(format!("{moment}__{replica}"), text);
    }
}

#[test]
fn a_fenced_leader_truncates_its_unreplicated_records() {
    let Logs { fenced, healed } = logs(false);
    assert_snapshots("fenced", fenced);
    assert_snapshots("truncated", healed);
}

#[test]
fn a_fenced_leader_truncates_its_unreplicated_records_after_a_power_loss() {
    let Logs { fenced, healed } = logs(true);
    assert_snapshots("fenced_before_its_power_fails", fenced);
    assert_snapshots("truncated_after_its_power_failed", healed);
}

/// Runs `script` on a cluster with the `[[topic]]` table `topic`, and returns the dump that all
/// replicas have under all schedules.
fn common_dump(topic: &str, script: impl Fn(Plan) -> Result<Vec<String>, Failure>) -> String {
    let scenario = Scenario::parse(&format!("title = \"a script\"\n[[topic]]\n{topic}"));
    let scenario = scenario.expect("it is valid");
    let dumps = (1..=5).flat_map(|schedule| {
        let dumps = script(scenario.plan(schedule));
        dumps.unwrap_or_else(|failure| panic!("schedule {schedule}: {failure:?}"))
    });
    let mut dumps: Vec<String> = dumps.collect();
    dumps.dedup();
    assert_eq!(dumps.len(), 1, "{}", dumps.join("\n"));
    dumps.remove(0)
}

#[test]
fn compaction_keeps_the_newest_value_of_each_key_and_drops_deleted_keys() {
    // Each batch fills a segment. The last one stays in the active segment, which is not compacted.
    let batches = &["a b c d", "a -b e f", "c -d a e", "a -f g g"];
    let topic = "cleanup = \"compact\"\nsegment_bytes = 512";
    let dump = common_dump(topic, |plan| story::compact(plan, batches));
    insta::assert_snapshot!("compacted", dump);
}

#[test]
fn a_takeover_aborts_the_open_transaction_and_fences_its_producer() {
    let versions = [
        ("fenced_transaction_v1", TransactionVersion::V1),
        ("fenced_transaction_v2", TransactionVersion::V2),
    ];
    for (name, version) in versions {
        insta::assert_snapshot!(name, common_dump("", |plan| story::fence(plan, version)));
    }
}
