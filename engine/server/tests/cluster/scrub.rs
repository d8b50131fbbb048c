//! Bit rot in sealed segments: corrupt data is never served, and is repaired from another replica.

use highwater_metadata::ConfigsChange;
use highwater_metadata::state::{BudgetAccess, ConfigOp};
use highwater_types::{Offset, SealedReport, SealedSegment, SegmentNo};

use super::support::values;
use super::*;

const FILE: &str = "t-0/1.msg";

/// A value that fills a tenth of a segment.
fn value(at: usize) -> String {
    format!("{at} {}", "x".repeat(100 << 10))
}

/// Starts three brokers and fills a topic until its sealed segments are recorded in the metadata.
/// Also returns the records written.
async fn three_with_segments(world: &TestRuntime) -> (Vec<Node>, Vec<(i64, String)>) {
    let (nodes, written) = three_with_new_segments(world).await;
    until(
        world,
        "three sealed segments are in every broker's metadata",
        || nodes.iter().all(|node| on_record(node).len() == 3),
    )
    .await;
    (nodes, written)
}

/// Like [`three_with_segments`], but returns before any segment is recorded in the metadata.
async fn three_with_new_segments(world: &TestRuntime) -> (Vec<Node>, Vec<(i64, String)>) {
    let nodes = three_with_topic(world).await;
    let set = ConfigOp::set("segment.bytes", Some("1048576"));
    for node in &nodes {
        let metadata = node.broker.metadata();
        if metadata.is_controller() {
            let change = ConfigsChange::Ops(std::slice::from_ref(&set));
            let altered = metadata
                .alter_topic_configs("t", change, BudgetAccess::Allowed, false)
                .await;
            altered.expect("a good setting");
        }
    }
    until(world, "every broker has applied the setting", || {
        nodes.iter().all(|node| {
            let catalog = node.broker.catalog();
            let entry = catalog.named("t").expect("it is served");
            entry.settings.segment_bytes == 1 << 20
        })
    })
    .await;
    let mut client = client_of_leader(world, &nodes, "t").await;
    let mut written = Vec::new();
    for at in 0..35 {
        let response = client.produce("t", &batch_of(&[&value(at)])).await;
        assert_eq!(response.error_code, 0);
        written.push((response.base_offset, value(at)));
    }
    (nodes, written)
}

fn on_record(node: &Node) -> Vec<SealedSegment> {
    let state = node.broker.metadata().state();
    let id = state.topic("t").expect("it is known").id;
    state.sealed(id, 0).to_vec()
}

fn file(node: &Node, path: &str) -> Vec<u8> {
    node.runtime
        .disk()
        .read(path)
        .expect("it is there")
        .to_vec()
}

/// Flips bits of [`FILE`] on disk, and makes the reads of `node` miss the page cache from now on.
fn rot(node: &Node, positions: &[u64]) {
    let disk = node.runtime.sim_disk();
    disk.set_faults(|faults| faults.cold_permille = 1_000);
    for position in positions {
        assert!(disk.corrupt(FILE, *position, 5));
    }
}

/// Reads all records from `node`, retrying after errors, and checks them against `written`. Returns
/// the number of errors.
async fn read_all(world: &TestRuntime, node: usize, written: &[(i64, String)]) -> u32 {
    let mut client = KafkaClient::connect(world, &format!("10.0.0.{}:9092", node + 1)).await;
    let (limit, mut rejected, mut next) = (world.mono() + LIMIT, 0, 0);
    while next < written.len() {
        assert!(world.mono() < limit, "offset {next} stays unreadable");
        client.send_fetch("t", next as i64, 100).await;
        let data = client.fetched().await;
        if data.error_code != 0 {
            rejected += 1;
            world.sleep(Duration::from_millis(10)).await;
        }
        for found in values(&data) {
            assert!(found == written[found.0 as usize], "offset {}", found.0);
            next = found.0 as usize + 1;
        }
    }
    rejected
}

fn index_of_leader(nodes: &[Node]) -> usize {
    let leader = partition(&nodes[0], "t").leader.expect("a leader");
    leader.0 as usize - 1
}

#[test]
fn sealed_segment_checksums_in_the_metadata_match_every_replica() {
    let world = TestRuntime::new(10);
    world.block_on(async {
        let (nodes, _) = three_with_segments(&world).await;
        for sealed in on_record(&nodes[0]) {
            for node in &nodes {
                let content = file(node, &format!("t-0/{}.msg", sealed.no));
                assert_eq!(content.len(), sealed.bytes as usize);
                assert_eq!(highwater_record::crc::crc32c(&content), sealed.crc);
            }
        }
    });
}

#[test]
fn deleted_segments_leave_the_metadata_and_a_new_leader_records_further_ones() {
    let world = TestRuntime::new(15);
    world.block_on(async {
        let (mut nodes, _) = three_with_segments(&world).await;
        let before = on_record(&nodes[0]);
        let leader = nodes.remove(index_of_leader(&nodes));
        let led = leader
            .broker
            .catalog()
            .named("t")
            .expect("served")
            .partitions[0]
            .clone();
        let trimmed = led
            .online()
            .expect("a replica")
            .delete_records(Some(before[1].start), LIMIT)
            .await;
        trimmed.expect("it is committed");
        until(
            &world,
            "the first segment is removed from the metadata",
            || on_record(&nodes[0]) == before[1..],
        )
        .await;
        leader.broker.stop().await.expect("it stops cleanly");
        let mut client = client_of_leader(&world, &nodes, "t").await;
        for at in 0..10 {
            let response = client.produce("t", &batch_of(&[&value(at)])).await;
            assert_eq!(response.error_code, 0);
        }
        until(&world, "the new leader sealed one more", || {
            on_record(&nodes[0]).len() == 3 && on_record(&nodes[0])[..2] == before[1..]
        })
        .await;
    });
}

#[test]
fn corruption_found_by_a_fetch_is_not_served_and_is_repaired_at_once() {
    for (seed, at_leader) in [(11, true), (12, false)] {
        let world = TestRuntime::new(seed);
        world.block_on(async {
            let (nodes, written) = three_with_segments(&world).await;
            let before = partition(&nodes[0], "t");
            let leader = index_of_leader(&nodes);
            let at = if at_leader { leader } else { (leader + 1) % 3 };
            let healthy = file(&nodes[at], FILE);
            rot(&nodes[at], &[300_000, 300_001, 700_000]);
            assert_ne!(file(&nodes[at], FILE), healthy);
            let rejected = read_all(&world, at, &written).await;
            assert!(rejected > 0, "no fetch hit the corruption");
            assert!(
                file(&nodes[at], FILE) == healthy,
                "the repaired file differs from the original"
            );
            assert_eq!(nodes[at].runtime.marked("segment.repaired"), 1);
            // The broker stayed in the ISR, and the leader did not change.
            assert_eq!(partition(&nodes[0], "t"), before);
        });
    }
}

#[test]
fn corruption_on_the_leader_before_the_segment_is_recorded_is_repaired() {
    let world = TestRuntime::new(16);
    world.block_on(async {
        let (nodes, _) = three_with_new_segments(&world).await;
        assert!(on_record(&nodes[0]).is_empty());
        let leader = index_of_leader(&nodes);
        let healthy = file(&nodes[leader], FILE);
        rot(&nodes[leader], &[300_000]);
        until(&world, "all segments are in the metadata", || {
            on_record(&nodes[0]).len() == 3
        })
        .await;
        assert!(file(&nodes[leader], FILE) == healthy, "it is still corrupt");
        assert_eq!(nodes[leader].runtime.marked("segment.repaired"), 1);
        let crc = highwater_record::crc::crc32c(&healthy);
        assert!(on_record(&nodes[0]).iter().any(|sealed| sealed.crc == crc));
    });
}

#[test]
fn a_scrub_finds_corruption_that_no_consumer_reads() {
    let world = TestRuntime::new(13);
    world.block_on(async {
        let (nodes, _) = three_with_segments(&world).await;
        let healthy = file(&nodes[0], FILE);
        for node in &nodes[1..] {
            assert!(
                node.runtime.sim_disk().corrupt(FILE, 20, 0),
                "in the header"
            );
        }
        let set = ConfigOp::set("log.scrub.interval.seconds", Some("2"));
        for node in &nodes {
            let metadata = node.broker.metadata();
            if metadata.is_controller() {
                let change = ConfigsChange::Ops(std::slice::from_ref(&set));
                let altered = metadata.alter_broker_configs(None, change, false).await;
                altered.expect("a good setting");
            }
        }
        until(&world, "both files are repaired", || {
            nodes.iter().all(|node| file(node, FILE) == healthy)
        })
        .await;
        assert_eq!(nodes[0].runtime.marked("segment.suspected"), 0);
    });
}

#[test]
fn corruption_on_all_replicas_remains_until_one_is_healthy() {
    let world = TestRuntime::new(14);
    world.block_on(async {
        let (nodes, written) = three_with_segments(&world).await;
        let leader = index_of_leader(&nodes);
        for node in &nodes {
            rot(node, &[500_000]);
        }
        let corrupt = file(&nodes[leader], FILE);
        let (here, there) = (&nodes[leader].runtime, &nodes[(leader + 1) % 3].runtime);
        let (on, here, there) = (world.clone(), here.clone(), there.clone());
        let server = nodes[leader].broker.server().clone();
        world.spawn("healing", async move {
            until(&on, "a repair attempt has failed", || {
                here.marked("segment.unrepaired") > 0
            })
            .await;
            let health = server.health();
            let own = health
                .reasons
                .iter()
                .filter(|it| it.brokers == [leader as u32 + 1]);
            assert_eq!(
                Vec::from_iter(own.map(|it| &*it.code)),
                ["corrupt_replicas"]
            );
            assert!(
                there.sim_disk().corrupt(FILE, 500_000, 5),
                "the bit is flipped back"
            );
        });
        let rejected = read_all(&world, leader, &written).await;
        assert_eq!(nodes[leader].runtime.marked("segment.unrepaired"), 1);
        assert!(rejected > 0, "no fetch hit the corruption");
        assert!(file(&nodes[leader], FILE) != corrupt);
        let is_ok = || nodes[leader].broker.server().health().is_ok();
        until(&world, "no replica is reported as corrupt", is_ok).await;
    });
}

#[test]
fn a_replica_that_rejoins_the_isr_is_used_for_repair_at_once() {
    let world = TestRuntime::new(15);
    world.block_on(async {
        let (mut nodes, _) = three_with_segments(&world).await;
        let leader = index_of_leader(&nodes);
        nodes.rotate_left(leader);
        let healthy = nodes.pop().expect("three");
        let (number, good) = (healthy.broker.metadata().broker(), file(&healthy, FILE));
        drop(healthy.broker);
        let machine = healthy.runtime.kill();
        nodes.iter().for_each(|node| rot(node, &[500_000]));
        // A scrub finds the corruption after a minute. After this sleep, the retry backoff is long.
        world.sleep(Duration::from_secs(240)).await;
        assert_eq!(nodes[0].runtime.marked("segment.unrepaired"), 1);

        let _back = begin(&machine, number.0, 3).await.expect("it starts");
        until(&world, "the leader's segment is repaired", || {
            file(&nodes[0], FILE) == good
        })
        .await;
    });
}

#[test]
fn lost_records_are_refetched_and_later_records_are_kept() {
    let world = TestRuntime::new(16);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        let mut client = client_of_leader(&world, &nodes, "t").await;
        for value in ["a", "b", "c"] {
            client.produce("t", &batch_of(&[value])).await;
        }
        // Wait until the checkpoint marks the records as durable.
        world.sleep(Duration::from_secs(5)).await;
        let follower = (index_of_leader(&nodes) + 1) % 3;
        let lost = nodes.remove(follower);
        drop(lost.broker);
        let runtime = lost.runtime.kill();
        let segment = runtime.disk().open("t-0/0.msg").expect("it is there");
        segment.truncate(segment.len() - 3).expect("a sound disk");
        drop(segment);
        let broker = begin(&runtime, follower as u32 + 1, 3).await;
        let broker = broker.expect("it starts");
        nodes.insert(follower, Node { runtime, broker });
        assert_eq!(log_end(&nodes[follower], "t"), 3);
        client.produce("t", &batch_of(&["d"])).await;
        until(&world, "the record is back", || {
            let catalog = nodes[follower].broker.catalog();
            let entry = catalog.named("t").expect("it is served");
            let partition = entry.partitions[0].online().expect("a replica");
            partition.with_log(|log| {
                let read = log.read(Offset(2), log.end(), 100, true);
                read.is_ok() && log.end() == Offset(4)
            })
        })
        .await;
        let marked = |event| nodes[follower].runtime.marked(event);
        assert_eq!(marked("replica.truncated"), 0);
    });
}

#[test]
fn corruption_in_the_leaders_active_segment_is_repaired() {
    let world = TestRuntime::new(17);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        let mut client = client_of_leader(&world, &nodes, "t").await;
        let mut written = Vec::new();
        for value in ["a", "b", "c"] {
            let response = client.produce("t", &batch_of(&[value])).await;
            written.push((response.base_offset, value.to_owned()));
        }
        let leader = index_of_leader(&nodes);
        let disk = nodes[leader].runtime.sim_disk();
        disk.set_faults(|faults| faults.cold_permille = 1_000);
        let len = file(&nodes[leader], "t-0/0.msg").len() as u64;
        assert!(disk.corrupt("t-0/0.msg", len - 10, 5));
        assert!(read_all(&world, leader, &written).await > 0);
    });
}

/// All replicas lose the segment's header, which holds its creation time. No replica can therefore
/// restore the exact file that the metadata describes, only its records.
#[test]
fn a_segment_without_its_header_is_rebuilt_with_its_records() {
    let world = TestRuntime::new(18);
    world.block_on(async {
        let (mut nodes, written) = three_with_segments(&world).await;
        // Wait until the checkpoint marks everything as durable, so that startup reads only
        // headers.
        world.sleep(Duration::from_secs(5)).await;
        let follower = (index_of_leader(&nodes) + 1) % 3;
        let broken = nodes.remove(follower);
        drop(broken.broker);
        let runtime = broken.runtime.kill();
        assert!(runtime.sim_disk().make_unreadable(FILE, 0, 512));
        nodes.iter().for_each(|node| rot(node, &[50]));
        let broker = begin(&runtime, follower as u32 + 1, 3).await;
        let broker = broker.expect("it starts");
        nodes.insert(follower, Node { runtime, broker });
        until(&world, "all records can be read", || {
            let catalog = nodes[follower].broker.catalog();
            let entry = catalog.named("t").expect("it is served");
            let partition = entry.partitions[0].online().expect("a replica");
            let reads = |at: i64| {
                partition.with_log(|log| log.read(Offset(at as u64), log.end(), 100, true).is_ok())
            };
            written.iter().all(|(at, _)| reads(*at))
        })
        .await;
        let marked = |event| nodes[follower].runtime.marked(event);
        assert_eq!(marked("segment.header-rebuilt"), 1);
    });
}

/// Makes the metadata describe another file than [`FILE`], as it does after a leader with its own
/// creation time for that segment was removed. Returns the index of a follower.
async fn record_other_checksum(world: &TestRuntime, nodes: &[Node]) -> usize {
    let (state, mut sealed) = (partition(&nodes[0], "t"), on_record(&nodes[0])[1]);
    sealed.crc ^= 1;
    let mut all = nodes.iter().map(|node| node.broker.metadata());
    let controller = all.find(|it| it.is_controller()).expect("a controller");
    let report = SealedReport {
        topic: controller.state().topic("t").expect("it is known").id,
        partition: 0,
        leader_epoch: state.leader_epoch,
        start: Offset::ZERO,
        segments: vec![sealed],
    };
    let leader = state.leader.expect("a leader");
    let recorded = controller.record_sealed(leader, &[report]).await;
    recorded.expect("it is committed");
    until(world, "every broker has the other checksum", || {
        nodes.iter().all(|node| on_record(node)[1] == sealed)
    })
    .await;
    (index_of_leader(nodes) + 1) % 3
}

#[test]
fn a_follower_is_repaired_from_the_leader_if_the_metadata_describes_another_file() {
    let world = TestRuntime::new(19);
    world.block_on(async {
        let (nodes, written) = three_with_segments(&world).await;
        let follower = record_other_checksum(&world, &nodes).await;
        let healthy = file(&nodes[follower], FILE);
        rot(&nodes[follower], &[300_000]);
        read_all(&world, follower, &written).await;
        assert!(file(&nodes[follower], FILE) == healthy);
        assert_eq!(nodes[follower].runtime.marked("segment.unrepaired"), 0);
    });
}

#[test]
fn a_follower_with_the_leaders_batches_is_intact_if_the_metadata_describes_another_file() {
    let world = TestRuntime::new(20);
    world.block_on(async {
        let (nodes, _) = three_with_segments(&world).await;
        let follower = &nodes[record_other_checksum(&world, &nodes).await];
        let catalog = follower.broker.catalog();
        let replica = catalog.named("t").expect("it is served").partitions[0].online();
        let replica = replica.expect("a replica");
        replica.segment(SegmentNo(1)).suspect();
        world.sleep(Duration::from_secs(5)).await;
        assert!(!replica.has_suspects());
        assert_eq!(follower.runtime.marked("segment.corrupt"), 0);
    });
}

#[test]
fn a_frame_of_a_later_release_takes_the_replica_offline_and_is_never_replaced() {
    let batch_at = highwater_record::SegmentHeader::LEN;
    for (found_by, at) in [("startup", 0), ("fetch", batch_at), ("scrub", batch_at)] {
        let world = TestRuntime::new(16);
        world.block_on(async {
            let (mut nodes, _) = three_with_segments(&world).await;
            let (index, start) = (index_of_leader(&nodes), on_record(&nodes[0])[1].start);
            let (id, old) = (index as u32 + 1, nodes.remove(index));
            old.broker.stop().await.expect("it stops cleanly");
            let mut content = file(&old, FILE);
            let newer = highwater_record::testing::with_next_version(&content[at..]);
            content[at..].copy_from_slice(&newer);
            let runtime = old.runtime.kill();
            runtime
                .disk()
                .publish(FILE, content.clone().into())
                .await
                .expect("space");

            let broker = begin(&runtime, id, 3).await.expect("it starts");
            let node = Node { runtime, broker };
            world.sleep(Duration::from_secs(5)).await;
            if found_by == "fetch" {
                let mut client = KafkaClient::connect(&world, &format!("10.0.0.{id}:9092")).await;
                client.send_fetch("t", start.wire(), 100).await;
                assert_ne!(client.fetched().await.error_code, 0);
            } else {
                // The first scrub begins a minute after startup.
                world.sleep(3 * LIMIT).await;
            }
            let catalog = node.broker.catalog();
            let replica = catalog.named("t").expect("it exists").partitions[0].online();
            assert_eq!(replica.is_none(), found_by == "startup");
            assert!(
                replica.is_none_or(|it| format!("{:?}", it.status()).contains("format is unknown")),
                "{found_by}"
            );

            world.sleep(2 * LIMIT).await;
            let mut client = client_of_leader(&world, &nodes, "t").await;
            assert_eq!(
                client.produce("t", &batch_of(&["a"])).await.error_code,
                0,
                "{found_by}"
            );
            assert!(file(&node, FILE) == content, "{found_by}");
        });
    }
}
