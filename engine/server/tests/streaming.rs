//! Fetch responses whose records are encoded while they are being sent (ADR 30).

use std::task::Waker;
use std::time::Duration;

use highwater_broker::MemoryHolder;
use highwater_protocol_kafka::batch::{self, Codec};
use highwater_sim_runtime::TestRuntime;
use highwater_types::Principal;

use crate::support::{KafkaClient, batch_of, start, start_with, values};

const CORRUPT_MESSAGE: i16 = 2;

/// The batches fill several windows, and fit in one response.
const BATCH_COUNT: usize = 30;
const RECORDS_PER_BATCH: usize = 100;
const RECORD_COUNT: usize = BATCH_COUNT * RECORDS_PER_BATCH;

fn value(offset: usize) -> String {
    format!("<{offset}>").repeat(40)
}

fn first_records(count: usize) -> Vec<(i64, String)> {
    (0..count).map(|at| (at as i64, value(at))).collect()
}

/// Fills the topic `t`. Returns the client, and the size of the batches when compressed with zstd.
async fn fill(world: &TestRuntime, address: &str) -> (KafkaClient, usize) {
    let mut client = KafkaClient::connect(world, address).await;
    client.auto_create("t").await;
    let mut zstd_len = 0;
    for records in first_records(RECORD_COUNT).chunks(RECORDS_PER_BATCH) {
        let batch = batch_of(&records.iter().map(|it| &*it.1).collect::<Vec<_>>());
        assert_eq!(client.produce("t", &batch).await.error_code, 0);
        zstd_len += batch::write(&batch, Codec::Zstd).len();
    }
    (client, zstd_len)
}

#[test]
fn one_response_has_every_window_whichever_pages_are_cached() {
    let world = TestRuntime::with_sync_time(1, Duration::from_millis(1));
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let (mut client, _) = fill(&world, &address).await;
        for permille in [0, 500, 1_000] {
            world
                .sim_disk()
                .set_faults(|it| it.cold_permille = permille);
            client.send_fetch("t", 0, 0).await;
            let got = values(&client.fetched().await);
            assert!(got == first_records(RECORD_COUNT), "{} records", got.len());
        }
    });
}

#[test]
fn a_response_ends_before_a_corrupt_batch_and_the_next_fetch_reports_it() {
    for intact_batches in [1, 2, 17, BATCH_COUNT - 1] {
        let world = TestRuntime::with_sync_time(2, Duration::from_millis(1));
        world.block_on(async {
            let (_broker, _, address) = start(&world).await;
            let (mut client, _) = fill(&world, &address).await;
            let intact = intact_batches * RECORDS_PER_BATCH;
            let text = format!("<{}>", intact + 50);
            let find = |file: &[u8]| {
                file.windows(text.len())
                    .position(|it| it == text.as_bytes())
            };
            // The write buffer is flushed.
            world.sleep(Duration::from_millis(10)).await;
            let at = world.sim_disk().peek("t-0/0.msg", find).flatten();
            assert!((world.sim_disk()).corrupt("t-0/0.msg", at.expect("the value") as u64, 3));

            client.send_fetch("t", 0, 0).await;
            let got = values(&client.fetched().await);
            assert!(got == first_records(intact), "{} of {intact}", got.len());
            client.send_fetch("t", intact as i64, 0).await;
            assert_eq!(client.fetched().await.error_code, CORRUPT_MESSAGE);
        });
    }
}

#[test]
fn a_stalled_response_holds_no_view_and_survives_a_read_error() {
    let device = Duration::from_millis(100);
    let world = TestRuntime::with_sync_time(3, device);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let (mut client, _) = fill(&world, &address).await;
        world.sim_disk().set_faults(|it| it.cold_permille = 1_000);
        client.send_fetch("t", 0, 0).await;
        // The first read has completed, and a window waits for the device or the client.
        world.sleep(device * 3 / 2).await;
        assert_eq!(world.sim_disk().usage().views, 0);

        world.sim_disk().fail_reads(1);
        let got = values(&client.fetched().await);
        assert!((RECORDS_PER_BATCH..RECORD_COUNT).contains(&got.len()));
        assert!(got == first_records(got.len()));
        assert_eq!(client.read("t", 0).await.len(), RECORD_COUNT);
    });
}

#[test]
fn a_zstd_topic_is_served_as_compactly_as_a_producer_compresses() {
    let world = TestRuntime::with_sync_time(4, Duration::from_millis(1));
    world.block_on(async {
        let (_broker, _, address) = start_with(&world, &[("compression.type", "zstd")]).await;
        let (mut client, zstd_len) = fill(&world, &address).await;
        // Waits for the packer.
        world.sleep(Duration::from_secs(5)).await;
        client.send_fetch("t", 0, 0).await;
        let data = client.fetched().await;
        assert!(values(&data) == first_records(RECORD_COUNT));
        let len = data.records.expect("records").len();
        assert!(len <= zstd_len, "{len} bytes, produced {zstd_len}");
    });
}

#[test]
fn a_large_batch_waits_while_unread_responses_hold_twice_their_budget() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (broker, _, address) =
            crate::support::start_with(&world, &[("memory.limit", "1073741824")]).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let large = "v".repeat(100 << 10);
        assert_eq!(
            client.produce("t", &batch_of(&[&large])).await.error_code,
            0
        );
        for (unread_len, expected) in [(512 << 20, 0), (383 << 20, 1)] {
            let holder = MemoryHolder::new(&Principal::anonymous(), Waker::noop());
            let _unread = broker.response_memory().fetch.reserve(&holder, unread_len);
            client.send_fetch("t", 0, 0).await;
            assert_eq!(values(&client.fetched().await).len(), expected);
        }
    });
}
