//! The cores of a broker without a replica share their reads from the leader.

use highwater_broker::access::Router;
use highwater_types::{Offset, TopicIdPartition};

use super::*;

#[test]
fn readers_of_different_speeds_receive_the_log_once() {
    const RECORDS: u64 = 200;
    let world = TestRuntime::new(1);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        make_on(&world, &[3], Some("1"), "u").await;
        let broker = nodes[0].broker.server().broker();
        let topic = broker.metadata().state().topic("u").expect("it exists").id;
        let readers =
            [(0, 1 << 20), (0, 1 << 16), (7, 1), (300, 1 << 20)].map(|(pause_ms, bytes_max)| {
                let (router, runtime) = (Router::new(Arc::clone(broker)), world.clone());
                let (sender, result) = oneshot::channel();
                nodes[0].runtime.spawn("reader", async move {
                    let (mut from, mut offsets, mut len) = (Offset::ZERO, Vec::new(), 0);
                    while from.0 < RECORDS {
                        let read = router.read(
                            TopicIdPartition::new(topic, 0),
                            from,
                            bytes_max,
                            Duration::from_secs(1),
                        );
                        let records = read.await.expect("the leader is up");
                        offsets.extend(records.frames().map(|it| it.offset.0));
                        (from, len) = (records.end(), len + records.stored_len() as u64);
                        runtime.sleep(Duration::from_millis(pause_ms)).await;
                    }
                    let _ = sender.send((offsets, len));
                });
                result
            });
        let mut client = client_of_leader(&world, &nodes, "u").await;
        for _ in 0..RECORDS / 2 {
            assert_eq!(
                client.produce("u", &batch_of(&["a", "b"])).await.error_code,
                0
            );
        }
        for reader in readers {
            let (offsets, len) = reader.await.expect("the reader ends");
            assert_eq!(offsets, Vec::from_iter(0..RECORDS));
            assert_eq!(broker.counters().leader_read_bytes.get(), len);
        }
    });
}
