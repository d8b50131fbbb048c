//! The scrub of a single broker, across restarts.

use std::time::Duration;

use highwater_sim_runtime::TestRuntime;

use crate::support::{KafkaClient, batch_of, start_with};

const SETTINGS: &[(&str, &str)] = &[("log.segment.bytes", "1048576")];
const SEGMENT_COUNT: usize = 6;
const FIRST_AFTER: Duration = Duration::from_secs(60);

/// Returns a machine whose topic `t` has `SEGMENT_COUNT` sealed segments.
fn with_segments() -> TestRuntime {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (broker, _, address) = start_with(&world, SETTINGS).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        for _ in 0..=SEGMENT_COUNT {
            let batch = batch_of(&[&"x".repeat(900_000)]);
            assert_eq!(client.produce("t", &batch).await.error_code, 0);
        }
        broker.stop().await.expect("a healthy disk");
    });
    world.kill()
}

#[test]
fn a_restart_continues_the_round_and_does_not_repeat_a_complete_one() {
    let mut world = with_segments();
    let mut peaks = Vec::new();
    for stops_early in [true, false, false] {
        peaks.push(world.block_on(async {
            let (broker, ..) = start_with(&world, SETTINGS).await;
            let remaining = || broker.counters().scrub.remaining_bytes.get();
            let (until, mut peak) = (world.mono() + 2 * FIRST_AFTER, 0);
            while world.mono() < until && !(stops_early && remaining() < peak / 2) {
                world.sleep(Duration::from_millis(20)).await;
                peak = peak.max(remaining());
            }
            assert_eq!(broker.counters().scrub.ended_s.get() == 0, stops_early);
            broker.stop().await.expect("a healthy disk");
            peak / 900_000
        }));
        world = world.kill();
    }
    // A run verifies its first segment before the first pause, so the gauge is never seen with it.
    assert_eq!(peaks, [SEGMENT_COUNT as u64 - 1, 1, 0]);
}

#[test]
fn a_single_broker_reports_corruption_that_no_consumer_reads_also_after_a_restart() {
    let mut world = with_segments();
    assert!(world.sim_disk().corrupt("t-0/2.msg", 5_000, 3));
    for _ in 0..2 {
        world.block_on(async {
            let (broker, ..) = start_with(&world, SETTINGS).await;
            assert!(broker.server().health().is_ok());
            world.sleep(2 * FIRST_AFTER).await;
            assert_eq!(broker.server().health().codes(), ["corrupt_replicas"]);
            broker.stop().await.expect("a healthy disk");
        });
        world = world.kill();
    }
    assert!(
        world.sim_disk().corrupt("t-0/2.msg", 5_000, 3),
        "the bit flips back"
    );
    world.block_on(async {
        let (broker, ..) = start_with(&world, SETTINGS).await;
        world.sleep(2 * FIRST_AFTER).await;
        assert!(broker.server().health().is_ok());
    });
}
