//! A coordinator whose log has a record that it cannot decode.

use highwater_record::{BatchBuilder, Flags, NewRecord};

use super::*;

#[test]
fn a_coordinator_that_cannot_decode_a_record_serves_no_offsets() {
    const NOT_COORDINATOR: i16 = 16;
    let world = TestRuntime::with_sync_time(7, SYNC);
    world.block_on(async {
        let (broker, _, address) = start_with(&world, NO_DELAY).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        make(&mut client, "t", 1).await;
        assert_eq!(commit(&mut client, 5, "t", 7, None).await, 0);
        let catalog = broker.catalog();
        let topic = catalog.named("__consumer_offsets").expect("it was created");
        for partition in topic.online_partitions() {
            let mut batch = BatchBuilder::new(Flags::default(), 0, None, 0);
            batch.push(&NewRecord {
                timestamp: 0,
                key: Some(b"\x7f\x7f"),
                value: Some(b"of another release"),
                headers: &[],
            });
            let appended = partition.append_all(&mut [batch.finish()], world.wall_ms());
            appended.map(drop).expect("the broker leads");
        }
        world.sleep(Duration::from_secs(1)).await;
    });
    let world = world.kill();
    world.block_on(async {
        let (_broker, _, address) = start_with(&world, NO_DELAY).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        world.sleep(Duration::from_secs(5)).await;
        let (code, _) = committed(&mut client, 8, "t").await;
        assert_eq!(code, NOT_COORDINATOR);
    });
}
