//! How far a producer can get ahead of its quota.

use super::*;
use crate::support::packed;
use crate::support::quotas::{BROKER, configure};

const REQUEST_TIMED_OUT: i16 = 7;

#[test]
fn new_connections_wait_while_their_user_owes_more_than_ten_seconds() {
    with_broker(async |it| {
        set_quota(&mut it.admin, ANONYMOUS, PRODUCE, Some(2_000)).await;
        for _ in 0..50 {
            it.client("a").await.send_batch("t", &batch(), -1).await;
        }
        let partition = it.broker.partition_by_name("t", 0).expect("it exists");
        // A batch takes 5 seconds. The requests that still wait after 30 are dropped.
        for (pause, end) in [(SECOND, 3), (10 * SECOND, 5), (100 * SECOND, 9)] {
            it.world.sleep(pause).await;
            assert_eq!(partition.with_log(|log| log.end().0), end);
        }
    });
}

#[test]
fn the_batches_of_one_request_are_appended_at_the_rate_of_their_stored_size() {
    with_broker(async |it| {
        configure(&mut it.admin, (BROKER, ""), "num.partitions", Some("6")).await;
        it.admin.auto_create("wide").await;
        set_quota(&mut it.admin, ANONYMOUS, PRODUCE, Some(4_096)).await;
        // Counts as 64 KiB, which takes 16 seconds. The request times out after 30.
        let batch = packed(&batch_of(&[&"x".repeat(2 << 20)]));
        it.admin
            .send_batches("wide", &[&[0, 1, 2, 3, 4, 5]], &batch, -1)
            .await;
        let response: ProduceResponse = it.admin.receive(ApiKey::Produce, 9).await;
        let partitions = response.responses[0].partition_responses.iter();
        let codes = Vec::from_iter(partitions.map(|it| it.error_code));
        assert_eq!(codes, [[0; 3], [REQUEST_TIMED_OUT; 3]].concat());
    });
}
