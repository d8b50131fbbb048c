//! Limits in bytes count what producers sent, and plain segments do not fill a disk (ADR 48).

use std::time::Duration;

use bytes::Bytes;
use highwater_metadata::NewTopic;
use highwater_metadata::state::Reassignment;
use highwater_protocol_kafka::batch::{self, Codec};
use highwater_testbed::{KafkaClient, NodeConfig, TestBroker, TestCluster, TestRuntime, batch_of};

use crate::remote::pairs;

const SETTLE: Duration = Duration::from_secs(10);
const MIB: u64 = 1 << 20;
const CHECKS: (&str, &str) = ("log.retention.check.interval.ms", "250");

/// One record of 200 kB, which zstd reduces to about a twentieth.
fn batch(seed: u64, codec: Codec) -> Bytes {
    let line = |at: u64| {
        format!(
            "{:.<200x}",
            (seed << 10 | at).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        )
    };
    batch::write(
        &batch_of(&[&String::from_iter((0..1_000).map(line))]),
        codec,
    )
    .freeze()
}

async fn create(world: &TestRuntime, controller: &TestBroker, configs: &str) {
    let topic = NewTopic {
        replication: 1,
        configs: pairs(configs).collect(),
        ..NewTopic::named("t")
    };
    let created = controller.metadata().create_topics(&[topic], false).await;
    created.unwrap().0.remove(0).unwrap();
    world.sleep(SETTLE).await;
}

/// Produces `count` batches, and returns their sizes.
async fn produce(world: &TestRuntime, leader: &TestBroker, count: u64, codec: Codec) -> Vec<u64> {
    let mut client = KafkaClient::connect(world, &leader.kafka_address()).await;
    let mut sizes = Vec::new();
    for batch in (0..count).map(|seed| batch(seed, codec)) {
        client.send_batches("t", &[&[0]], &batch, -1).await;
        assert_eq!(client.produced().await.error_code, 0);
        sizes.push(batch.len() as u64);
    }
    sizes
}

fn log_start(broker: &TestBroker) -> u64 {
    broker.partition_by_name("t", 0).unwrap().offsets().start.0
}

fn log_size(broker: &TestBroker) -> u64 {
    broker
        .partition_by_name("t", 0)
        .map_or(0, |it| it.with_log(|log| log.size()))
}

#[test]
fn a_restart_before_packing_deletes_only_what_exceeds_the_limit_in_compressed_bytes() {
    for (setting, codec) in [
        ("", Codec::Zstd),
        ("segment.compression=none", Codec::Zstd),
        ("compression.type=zstd", Codec::None),
        ("compression.type=zstd", Codec::Snappy),
    ] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let config = || NodeConfig::single_node(&[CHECKS]);
            let broker = TestBroker::spawn(&world.machine(1), config())
                .await
                .unwrap();
            let limit = 42 * batch(1, Codec::Zstd).len();
            create(
                &world,
                &broker,
                &format!("retention.bytes={limit} segment.bytes={MIB} {setting}"),
            )
            .await;
            produce(&world, &broker, 32, codec).await;
            broker.stop().await.unwrap();

            let broker = TestBroker::spawn(&broker.machine().kill(), config())
                .await
                .unwrap();
            world.sleep(SETTLE).await;
            assert_eq!(log_start(&broker), 0, "{setting}");

            produce(&world, &broker, 48, codec).await;
            world.sleep(SETTLE).await;
            let kept = 80 - log_start(&broker);
            let expected = if codec == Codec::Zstd { 42..48 } else { 42..70 };
            assert!(expected.contains(&kept), "{setting}: {kept}");
        });
    }
}

#[test]
fn a_reassigned_replica_has_one_plain_segment_at_a_time_and_keeps_all_records() {
    for limit in ["retention.bytes=3145728", "retention.budget.enable=true"] {
        let world = TestRuntime::with_sync_time(1, Duration::from_millis(5));
        world.block_on(async {
            let cluster =
                TestCluster::start(&world, 2, &[CHECKS, ("mqtt.retention.bytes", "8388608")]).await;
            world.sleep(SETTLE).await;
            let metadata = cluster.broker(1).metadata();
            create(
                &world,
                cluster.broker(1),
                &format!("{limit} segment.bytes={MIB}"),
            )
            .await;
            let topic = metadata.state().topic("t").unwrap().clone();
            let old = topic.partitions[0].leader.unwrap().0 as u8;
            produce(&world, cluster.broker(old), 150, Codec::Zstd).await;
            world.sleep(7 * SETTLE).await;
            let original = log_size(cluster.broker(old));

            let new = cluster.broker(3 - old);
            metadata
                .reassign(&[Reassignment::new(topic.id, 0, Some(vec![(3 - old).into()]))])
                .await
                .unwrap();
            for _ in 0..4_000 {
                assert!(
                    log_size(new) <= original + 2 * MIB,
                    "{limit}: {} bytes",
                    log_size(new)
                );
                world.sleep(Duration::from_millis(5)).await;
            }
            assert!(new.partition_by_name("t", 0).unwrap().is_leader());
            assert_eq!(log_start(new), 0, "{limit}");
        });
    }
}

#[test]
fn a_producer_whose_plain_records_exceed_the_free_space_is_not_rejected() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let cluster = TestCluster::start(&world, 1, &[("journal.bytes", "0")]).await;
        let broker = cluster.broker(1);
        // Produce is rejected below 64 MiB.
        broker.machine().sim_disk().set_free(100 * MIB);
        create(&world, broker, "").await;
        let sent: u64 = produce(&world, broker, 400, Codec::Zstd).await.iter().sum();
        assert!(log_size(broker) < sent + 9 * MIB);
    });
}

/// Starts a broker on a volume of 64 MiB, and produces `mib` of uncompressed 40-byte
/// records. Returns it with the number of rejected requests.
async fn fill_small_volume(world: &TestRuntime, configs: &str, mib: u64) -> (TestBroker, u64) {
    let machine = world.machine(1);
    machine.set_volume_bytes(64 * MIB);
    machine.sim_disk().set_free(64 * MIB);
    let broker = TestBroker::spawn(&machine, NodeConfig::single_node(&[]))
        .await
        .unwrap();
    create(world, &broker, configs).await;
    let mut client = KafkaClient::connect(world, &broker.kafka_address()).await;
    let value = |_| {
        format!(
            "{:016x}{:016x}{:08}",
            world.draw("value"),
            world.draw("value"),
            0
        )
    };
    let values = Vec::from_iter((0..20_000).map(value));
    let batches = values
        .chunks(5_000)
        .map(|it| Vec::from_iter(it.iter().map(String::as_str)));
    let batches =
        Vec::from_iter(batches.map(|it| batch::write(&batch_of(&it), Codec::None).freeze()));
    let mut rejected = 0;
    for batch in batches
        .iter()
        .cycle()
        .take((mib * MIB) as usize / batches[0].len())
    {
        client.send_batches("t", &[&[0]], batch, -1).await;
        rejected += u64::from(client.produced().await.error_code != 0);
        world.sleep(Duration::from_millis(200)).await;
    }
    (broker, rejected)
}

#[test]
fn a_limit_that_fits_in_the_producers_bytes_protects_the_disk_and_loses_nothing_within_it() {
    for segments in ["segment.bytes=1048576", ""] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let configs = format!("retention.bytes={} {segments}", 38 * MIB);
            let (broker, rejected) = fill_small_volume(&world, &configs, 37).await;
            assert_eq!((rejected, log_start(&broker)), (0, 0), "{segments}");
            assert_eq!(broker.server().health().codes(), [""; 0]);
        });
    }
}

#[test]
fn a_first_segment_of_the_default_size_does_not_keep_retention_from_deleting() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let configs = format!("retention.bytes={} segment.compression=none", 22 * MIB);
        let (broker, rejected) = fill_small_volume(&world, &configs, 45).await;
        assert_eq!(rejected, 0);
        assert!(log_start(&broker) > 0);
        assert_eq!(broker.server().health().codes(), [""; 0]);
    });
}

#[test]
fn health_warns_early_of_a_limit_that_cannot_fit() {
    for (configs, needed_mib) in [
        (
            format!("retention.bytes={} segment.compression=none", 38 * MIB),
            66..78,
        ),
        (format!("retention.bytes={}", 100 * MIB), 100..105),
    ] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let (broker, _) = fill_small_volume(&world, &configs, 3).await;
            assert_eq!(broker.server().health().codes(), ["retention_exceeds_disk"]);
            let (needed, available) = broker.disk_space().retention_shortage().unwrap();
            assert!(needed_mib.contains(&(needed / MIB)), "{needed}");
            assert!((50..56).contains(&(available / MIB)), "{available}");
        });
    }
}
