//! Time in which the cluster did not run does not count for retention (ADR 52).

use std::time::Duration;

use highwater_testbed::{KafkaClient, NodeConfig, TestBroker, TestCluster, TestRuntime, batch_of};
use highwater_types::ClusterLevel;

use crate::support::quotas::{TOPIC, configure};
use crate::wrong_clocks::{DAY_MS, SETTLE, connect, publish, stored_count, subscribe_and_leave};

const RETENTION: Duration = Duration::from_secs(300);
const SETTINGS: &[(&str, &str)] = &[
    ("mqtt.listeners", "0.0.0.0:1883"),
    ("log.retention.ms", "300000"),
    ("log.roll.ms", "20000"),
    ("log.retention.check.interval.ms", "1000"),
    ("log.cleaner.backoff.ms", "1000"),
];

async fn start(machine: &TestRuntime, more: &[(&str, &str)]) -> TestBroker {
    let config = NodeConfig::single_node(&[SETTINGS, more].concat());
    TestBroker::spawn(machine, config).await.unwrap()
}

/// Kills `broker`, and starts it again when its clock shows `days` more.
async fn restart_after(broker: &TestBroker, days: i64) -> TestBroker {
    let machine = broker.machine().kill();
    machine.step_wall_ms(days * DAY_MS);
    start(&machine, &[]).await
}

async fn client(broker: &TestBroker) -> KafkaClient {
    KafkaClient::connect(broker.machine(), &broker.kafka_address()).await
}

/// Appends a record with the broker's time to `t`. The key is `k`, and an empty value is a tombstone.
async fn produce(broker: &TestBroker, value: &str) {
    let (mut client, mut batch) = (client(broker).await, batch_of(&[value]));
    let record = &mut batch.records[0];
    (record.timestamp, record.key) = (broker.runtime().wall_ms(), Some("k".into()));
    record.value.take_if(|it| it.is_empty());
    let batch = highwater_protocol_kafka::batch::WireBatch::of(batch.records);
    client.auto_create("t").await;
    broker.machine().sleep(Duration::from_secs(1)).await;
    assert_eq!(client.produce("t", &batch).await.error_code, 0);
}

fn record_count(broker: &TestBroker) -> u64 {
    let offsets = broker
        .catalog()
        .named("t")
        .unwrap()
        .online_partitions()
        .next()
        .unwrap()
        .offsets();
    offsets.end.since(offsets.start)
}

#[test]
fn records_keep_their_age_through_a_stop_and_then_expire() {
    for days in [1, 8, 365] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let broker = start(&world.machine(1), &[]).await;
            publish(&world, &broker, "m", u32::MAX).await;
            produce(&broker, "a").await;
            // The controller has recorded two minutes of this.
            world.sleep(Duration::from_secs(125)).await;
            let broker = restart_after(&broker, days).await;
            world.sleep(RETENTION - Duration::from_secs(135)).await;
            assert_eq!(
                (stored_count(&broker), record_count(&broker)),
                (1, 1),
                "{days}"
            );
            world.sleep(4 * SETTLE).await;
            assert_eq!(
                (stored_count(&broker), record_count(&broker)),
                (0, 0),
                "{days}"
            );
        });
    }
}

#[test]
fn a_message_that_has_expired_during_a_stop_is_not_delivered() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let broker = start(&world.machine(1), &[]).await;
        subscribe_and_leave(&world, &broker).await;
        publish(&world, &broker, "expired", 3_600).await;
        publish(&world, &broker, "kept", 30 * 86_400).await;
        let broker = restart_after(&broker, 8).await;
        world.sleep(SETTLE).await;
        assert_eq!(
            connect(&world, &broker, b'd').await.sorted().await,
            ["kept"]
        );
    });
}

#[test]
fn one_start_with_the_clock_a_year_ahead_neither_deletes_records_nor_keeps_them_for_a_year() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let broker = start(&world.machine(1), &[]).await;
        produce(&broker, "a").await;
        let broker = restart_after(&broker, 365).await;
        world.sleep(7 * SETTLE).await;
        let broker = restart_after(&broker, -365).await;
        world.sleep(SETTLE).await;
        assert_eq!(record_count(&broker), 1);
        world.sleep(RETENTION + SETTLE).await;
        assert_eq!(record_count(&broker), 0);
    });
}

#[test]
fn a_gateway_that_learns_the_time_only_after_its_start_keeps_its_records() {
    // It starts with the time of its stop, or in 1970.
    for boot_days in [0, -20_000] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let broker = start(&world.machine(1), &[]).await;
            produce(&broker, "a").await;
            let broker = restart_after(&broker, boot_days).await;
            world.sleep(SETTLE).await;
            broker.machine().step_wall_ms((8 - boot_days) * DAY_MS);
            world.sleep(10 * SETTLE).await;
            assert_eq!(record_count(&broker), 1, "{boot_days}");
            world.sleep(RETENTION).await;
            assert_eq!(record_count(&broker), 0, "{boot_days}");
        });
    }
}

#[test]
fn a_broker_that_only_ever_runs_briefly_still_deletes() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let mut broker = start(&world.machine(1), &[]).await;
        produce(&broker, "a").await;
        let mut counts = Vec::new();
        for _ in 0..6 {
            world.sleep(7 * SETTLE).await;
            counts.push(record_count(&broker));
            broker = restart_after(&broker, 1).await;
        }
        assert_eq!((&counts[..4], counts[5]), (&[1; 4][..], 0));
    });
}

#[test]
fn the_stop_of_one_broker_is_no_downtime_but_that_of_all_is() {
    for (stopped, expected) in [(&[1][..], 0), (&[1, 2, 3], 1)] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let cluster = TestCluster::start(&world, 3, SETTINGS).await;
            world.sleep(SETTLE).await;
            produce(cluster.broker(1), "a").await;
            let machines = stopped
                .iter()
                .map(|it| (*it, cluster.broker(*it).machine().kill()));
            let machines = Vec::from_iter(machines);
            world.sleep(RETENTION + SETTLE).await;
            let starts = machines.iter().map(|(node, machine)| {
                TestBroker::spawn(machine, NodeConfig::member(*node, 3, SETTINGS))
            });
            let mut brokers = Vec::new();
            for started in Vec::from_iter(starts) {
                brokers.push(started.await.unwrap());
            }
            // Until the controller has committed the time of the stop.
            world.sleep(25 * SETTLE).await;
            assert_eq!(record_count(&brokers[0]), expected, "{stopped:?}");
        });
    }
}

#[test]
fn downtime_is_known_as_soon_as_level_3_is_finalized() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let broker = start(&world.machine(1), &[("initial.cluster.level", "2")]).await;
        world.sleep(7 * SETTLE).await;
        assert_eq!(broker.metadata().state().uptime().periods(), []);
        produce(&broker, "a").await;
        let finalized = broker
            .metadata()
            .finalize_level(ClusterLevel::UPTIME, false);
        finalized.await.unwrap();
        let broker = restart_after(&broker, 8).await;
        world.sleep(SETTLE).await;
        assert_eq!(record_count(&broker), 1);
    });
}

#[test]
fn a_tombstone_outlasts_a_stop_and_is_then_removed() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let broker = start(&world.machine(1), &[]).await;
        produce(&broker, "a").await;
        let mut admin = client(&broker).await;
        for (key, value) in [
            ("cleanup.policy", "compact"),
            ("delete.retention.ms", "300000"),
            ("max.compaction.lag.ms", "1000"),
        ] {
            configure(&mut admin, (TOPIC, "t"), key, Some(value)).await;
        }
        produce(&broker, "").await;
        // The last record of a log is never removed.
        let mut other = batch_of(&["b"]);
        other.records[0].key = Some("other".into());
        assert_eq!(admin.produce("t", &other).await.error_code, 0);
        let offsets = async |broker: &TestBroker| {
            let mut client = client(broker).await;
            client.send_fetch("t", 0, 0).await;
            let wire = client.fetched().await.records.unwrap();
            let batches = highwater_protocol_kafka::batch::read(&wire).unwrap();
            Vec::from_iter(
                batches
                    .iter()
                    .flat_map(|it| &it.records)
                    .map(|it| it.offset),
            )
        };
        world.sleep(5 * SETTLE).await;
        assert_eq!(offsets(&broker).await, [1, 2]);
        let broker = restart_after(&broker, 8).await;
        world.sleep(5 * SETTLE).await;
        assert_eq!(offsets(&broker).await, [1, 2]);
        world.sleep(RETENTION).await;
        assert_eq!(offsets(&broker).await, [2]);
    });
}
