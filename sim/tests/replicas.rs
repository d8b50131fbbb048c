//! Snapshot tests of the replicas' logs after a leader was isolated. The result is the same under
//! every schedule.

use highwater_sim::scenario::Scenario;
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
