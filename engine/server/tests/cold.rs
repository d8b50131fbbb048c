//! Reads that miss the page cache: other clients are served meanwhile, and the reader gets an error
//! if the device fails the read.

use std::time::Duration;

use highwater_sim_runtime::TestRuntime;

use crate::support::{KafkaClient, batch_of, start, values};

const DEVICE: Duration = Duration::from_millis(100);

/// Returns a runtime whose device takes [`DEVICE`] for each operation. After `cold`, reads miss the
/// page cache.
fn world(seed: u64) -> TestRuntime {
    let world = TestRuntime::with_sync_time(seed, DEVICE);
    cold(&world, 0);
    world
}

fn cold(world: &TestRuntime, permille: u32) {
    world
        .sim_disk()
        .set_faults(|faults| faults.cold_permille = permille);
}

#[test]
fn a_page_cache_miss_does_not_block_other_clients() {
    let world = world(1);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut reader = KafkaClient::connect(&world, &address).await;
        reader.auto_create("t").await;
        assert_eq!(
            reader.produce("t", &batch_of(&["a", "b"])).await.error_code,
            0
        );
        cold(&world, 1_000);
        let fetches = world.sim_disk().counts().fetches;
        let mut other = KafkaClient::connect(&world, &address).await;
        let before = world.mono();
        reader.send_fetch("t", 0, 0).await;
        world.sleep(Duration::from_millis(10)).await;
        other.metadata("t").await;
        let others = world.mono() - before;
        assert!(others < DEVICE, "the other client waited for {others:?}");
        let data = reader.fetched().await;
        assert_eq!(values(&data), [(0, "a".into()), (1, "b".into())]);
        let own = world.mono() - before;
        assert!(own >= DEVICE, "the reader got its response after {own:?}");
        assert_eq!(
            world.sim_disk().counts().fetches - fetches,
            1,
            "the fetch reads from the device only once"
        );
    });
}

#[test]
fn a_device_read_error_fails_only_that_fetch() {
    let world = world(2);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        assert_eq!(client.produce("t", &batch_of(&["a"])).await.error_code, 0);
        cold(&world, 1_000);
        world.sim_disk().fail_reads(1);
        client.send_fetch("t", 0, 0).await;
        assert_eq!(client.fetched().await.error_code, 56, "KAFKA_STORAGE_ERROR");
        client.send_fetch("t", 0, 0).await;
        assert_eq!(values(&client.fetched().await), [(0, "a".into())]);
    });
}

#[test]
fn fetches_return_the_same_records_whichever_pages_are_cached() {
    for seed in 0..20 {
        let world = world(seed);
        world.block_on(async {
            let (_broker, _, address) = start(&world).await;
            let mut client = KafkaClient::connect(&world, &address).await;
            client.auto_create("t").await;
            for at in 0..6 {
                let values = [format!("{seed}-{at}"), "x".repeat(500)];
                let batch = batch_of(&[&values[0], &values[1]]);
                assert_eq!(client.produce("t", &batch).await.error_code, 0);
            }
            let expected = client.read("t", 0).await;
            assert_eq!(expected.len(), 12);
            cold(&world, 500);
            for from in 0..12 {
                let got = client.read("t", from).await;
                assert_eq!(got, expected[from as usize..], "seed {seed}, from {from}");
            }
        });
    }
}
