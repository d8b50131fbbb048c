//! ShareFetch and ShareAcknowledge on one broker: sessions, locks and waiting members.

mod dead_letter_topic;
mod records;

use std::time::Duration;

use highwater_protocol_kafka::message::messages::*;
use highwater_server::metrics::Metric;
use highwater_sim_runtime::{Tear, TestRuntime};

use crate::metrics::scrape;
use crate::support::quotas::{TOPIC, configure, set_quota};
use crate::support::share::*;
use crate::support::{KafkaClient, TestBroker, batch_of, name, start_with_tail_cache};

const INVALID_REQUEST: i16 = 42;
const INVALID_RECORD_STATE: i16 = 121;
const SHARE_SESSION_NOT_FOUND: i16 = 122;
const INVALID_SHARE_SESSION_EPOCH: i16 = 123;

/// A broker with the topic `t`, which has two partitions.
struct World {
    runtime: TestRuntime,
    broker: TestBroker,
    admin: KafkaClient,
}

/// Runs `test` with and without a tail cache.
fn run(test: impl AsyncFn(&mut World)) {
    for tail_bytes in [0, 1 << 20] {
        let runtime = TestRuntime::with_sync_time(1, Duration::from_millis(1));
        runtime.block_on(Box::pin(async {
            test(&mut World::start(runtime.machine(1), tail_bytes).await).await;
        }));
    }
}

impl World {
    async fn start(runtime: TestRuntime, tail_bytes: usize) -> Self {
        let settings = [
            ("num.partitions", "2"),
            ("log.segment.compression.delay.ms", "0"),
            ("mqtt.listeners", "0.0.0.0:1883"),
        ];
        let (broker, _, address) = start_with_tail_cache(&runtime, &settings, tail_bytes).await;
        let mut admin = KafkaClient::connect(&runtime, &address).await;
        admin.auto_create("t").await;
        Self {
            runtime,
            broker,
            admin,
        }
    }

    async fn lose_power(&mut self) {
        *self = Self::start(self.runtime.power_loss(Tear::default()), 0).await;
    }

    async fn connect(&self) -> KafkaClient {
        KafkaClient::connect(&self.runtime, &self.broker.kafka_address()).await
    }

    /// A member of the group `g`, which starts at the earliest offset.
    async fn member(&self, id: &str) -> ShareConsumer {
        ShareConsumer::from_earliest(self.connect().await, "g", id, "t").await
    }

    /// Writes one batch.
    async fn write(&mut self, count: usize) {
        assert_eq!(
            self.admin
                .produce("t", &batch_of(&vec!["v"; count]))
                .await
                .error_code,
            0
        );
    }

    async fn pass(&self, seconds: u64) {
        self.runtime.sleep(Duration::from_secs(seconds)).await;
    }

    async fn metric(&self, metric: Metric) -> u64 {
        scrape(self.broker.server()).await.get(metric, &[])
    }
}

#[test]
fn acknowledgements_survive_a_power_loss_and_acquisitions_do_not() {
    run(async |world| {
        world.write(5).await;
        let mut a = world.member("a").await;
        assert_eq!(a.take().await.acquired, [(0, 4, 1)]);
        assert_eq!(
            a.acknowledge(&[(0, 0, ACCEPT), (2, 2, REJECT), (3, 3, RELEASE)])
                .await,
            0
        );
        world.lose_power().await;
        let mut b = world.member("b").await;
        assert_eq!(b.take().await.acquired, [(1, 1, 1), (4, 4, 1)]);
        assert_eq!(b.take().await.acquired, [(3, 3, 2)]);
    });
}

#[test]
fn a_released_record_waits_longer_each_time_and_holds_up_no_other() {
    run(async |world| {
        world.write(1).await;
        let mut a = world.member("a").await;
        a.take().await;
        for (count, seconds) in [(2, 1), (3, 2), (4, 4)] {
            let released_at = world.runtime.mono();
            assert_eq!(a.acknowledge(&[(0, 0, RELEASE)]).await, 0);
            assert_eq!(a.take().await.acquired, [(0, 0, count)]);
            assert_eq!((world.runtime.mono() - released_at).as_secs(), seconds);
        }
        for _ in 0..6 {
            world.write(500).await;
        }
        assert_eq!(a.acknowledge(&[(0, 0, RELEASE)]).await, 0);
        assert_eq!(a.drain().await, Vec::from_iter(1..=3_000));
        assert_eq!(a.take().await.acquired, [(0, 0, 5)]);
    });
}

#[test]
fn invalid_acknowledgements_and_stale_epochs_change_nothing() {
    run(async |world| {
        world.write(3).await;
        let (mut a, mut b) = (world.member("a").await, world.member("b").await);
        a.take().await;
        let valid = (0, 0, ACCEPT);
        assert_eq!(b.fetch(0).await.acquired, []);
        assert_eq!(b.acknowledge(&[valid]).await, INVALID_RECORD_STATE);
        assert_eq!(
            a.acknowledge(&[valid, (2, 3, ACCEPT)]).await,
            INVALID_REQUEST
        );
        assert_eq!(a.acknowledge(&[valid, (1, 1, 9)]).await, INVALID_REQUEST);
        a.request.share_session_epoch -= 1;
        assert_eq!(a.acknowledge(&[valid]).await, INVALID_SHARE_SESSION_EPOCH);
        a.close().await;
        a.request.share_session_epoch = 1;
        assert_eq!(a.acknowledge(&[valid]).await, SHARE_SESSION_NOT_FOUND);
        assert_eq!(b.take().await.acquired, [(0, 2, 2)]);
    });
}

#[test]
fn a_lock_times_out_unless_it_is_renewed() {
    run(async |world| {
        world.write(2).await;
        let (mut a, mut b) = (world.member("a").await, world.member("b").await);
        a.take().await;
        let began = world.runtime.mono();
        world.pass(15).await;
        assert_eq!(a.acknowledge(&[(0, 0, RENEW)]).await, 0);
        for (offset, seconds) in [(1, 30), (0, 45)] {
            assert_eq!(b.take().await.acquired, [(offset, offset, 2)]);
            assert_eq!(
                ((world.runtime.mono() - began).as_millis() + 500) / 1_000,
                seconds
            );
        }
        assert_eq!(world.metric(Metric::ShareGroupLockTimeouts).await, 2);
    });
}

#[test]
fn a_record_that_crashes_its_consumers_reaches_the_delivery_limit_alone() {
    run(async |world| {
        world.write(3).await;
        for count in 1..=5 {
            let last = if count < 5 { 2 } else { 0 };
            let mut member = world.member(&count.to_string()).await;
            assert_eq!(member.take().await.acquired, [(0, last, count)]);
        }
        assert_eq!(world.member("a").await.drain().await, [1, 2]);
        assert_eq!(world.metric(Metric::ShareGroupDeliveryLimit).await, 1);
        assert!(
            world
                .runtime
                .take_log()
                .concat()
                .contains("archives 1 of the offsets 0 to 0 of t-0")
        );
    });
}

#[test]
fn waiting_members_take_turns_and_a_disconnected_one_acquires_nothing() {
    run(async |world| {
        let mut members = Vec::new();
        for id in ["a", "b", "c", "d"] {
            let mut member = world.member(id).await;
            member.send_fetch(20_000, &[]).await;
            members.push(member);
            world.pass(1).await;
        }
        members.remove(0);
        world.pass(1).await;
        for offset in 0..9 {
            world.write(1).await;
            let member = &mut members[offset as usize % 3];
            assert_eq!(member.fetched().await.acquired, [(offset, offset, 1)]);
            member.send_fetch(20_000, &[(offset, offset, ACCEPT)]).await;
        }
        assert!(world.runtime.mono() < Duration::from_secs(20));
    });
}

#[test]
fn an_acknowledgement_wakes_a_member_that_waits_at_the_lock_limit() {
    run(async |world| {
        world.write(2_500).await;
        let (mut a, mut b) = (world.member("a").await, world.member("b").await);
        (
            a.request.share_acquire_mode,
            a.request.max_records,
            b.request.share_acquire_mode,
        ) = (1, 3_000, 1);
        assert_eq!(a.take().await.acquired, [(0, 1_999, 1)]);
        b.send_fetch(20_000, &[]).await;
        world.pass(1).await;
        assert_eq!(a.acknowledge(&[(0, 9, ACCEPT)]).await, 0);
        assert_eq!(b.fetched().await.acquired, [(2_000, 2_009, 1)]);
        assert!(world.runtime.mono() < Duration::from_secs(20));
    });
}

#[test]
fn a_member_that_waits_for_min_bytes_does_not_delay_the_others() {
    run(async |world| {
        let (mut a, mut b) = (world.member("a").await, world.member("b").await);
        a.request.min_bytes = 500;
        a.send_fetch(20_000, &[]).await;
        world.write(1).await;
        world.pass(1).await;
        assert_eq!(b.take().await.acquired, [(0, 0, 1)]);
        world.write(1).await;
        world.write(100).await;
        assert_eq!(a.fetched().await.acquired, [(1, 101, 1)]);
        assert!(world.runtime.mono() < Duration::from_secs(20));
    });
}

#[test]
fn a_backlog_in_one_partition_does_not_starve_another() {
    run(async |world| {
        let mut a = world.member("a").await;
        let second = share_fetch_request::FetchPartition::default().with_partition_index(1);
        a.request.topics[0].partitions.push(second);
        a.request.max_records = 1;
        a.fetch(0).await;
        let (batch, mut served) = (crate::support::packed(&batch_of(&["v"])), Vec::new());
        for _ in 0..4 {
            world.admin.send_batches("t", &[&[0, 1]], &batch, -1).await;
            world.admin.produced().await;
            let topic = a.take().await.response.responses.remove(0);
            served.extend(topic.partitions.iter().map(|it| it.partition_index));
            // Neither the session epoch nor a slow member affects the order.
            a.acknowledge(&[]).await;
            world.pass(50).await;
        }
        assert_eq!(served, [0, 1, 0, 1]);
    });
}

#[test]
fn a_member_above_its_quota_is_throttled() {
    run(async |world| {
        set_quota(
            &mut world.admin,
            ("client-id", None),
            "consumer_byte_rate",
            Some(1_000),
        )
        .await;
        world
            .admin
            .produce("t", &batch_of(&[&"x".repeat(20_000)]))
            .await;
        let (mut a, mut b) = (world.member("a").await, world.member("b").await);
        assert!(a.take().await.response.throttle_time_ms > 5_000);
        world.write(1).await;
        let fetched = b.fetch(100).await;
        assert!(
            fetched.acquired.is_empty() && fetched.response.throttle_time_ms > 5_000,
            "{fetched:?}"
        );
    });
}

#[test]
fn the_leader_discards_its_copy_after_the_group_was_deleted() {
    run(async |world| {
        world.write(2).await;
        let mut a = world.member("a").await;
        a.take().await;
        assert_eq!(a.acknowledge(&[(0, 0, ACCEPT)]).await, 0);
        a.leave().await;
        let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId("g".into())]);
        world.admin.send(ApiKey::DeleteGroups, 2, &request).await;
        world.admin.frame().await;
        assert_eq!(world.member("b").await.fetch(0).await.acquired, [(0, 1, 1)]);
    });
}

#[test]
fn a_share_partition_is_unloaded_when_it_is_idle_or_its_topic_is_deleted() {
    run(async |world| {
        world.write(1).await;
        let mut a = world.member("a").await;
        assert_eq!(a.drain().await, [0]);
        world.pass(100).await;
        assert_eq!(world.metric(Metric::ShareGroupPartitions).await, 0);
        a.send_fetch(20_000, &[]).await;
        world.pass(1).await;
        assert_eq!(world.metric(Metric::ShareGroupPartitions).await, 1);
        let request = DeleteTopicsRequest::default()
            .with_topic_names(vec![name("t")])
            .with_timeout_ms(5_000);
        world.admin.send(ApiKey::DeleteTopics, 5, &request).await;
        assert_eq!(a.fetched().await.error, 100, "UNKNOWN_TOPIC_ID");
        world.pass(1).await;
        assert_eq!(world.metric(Metric::ShareGroupPartitions).await, 0);
    });
}

#[test]
fn an_idle_member_gets_no_error() {
    run(async |world| {
        let mut a = world.member("a").await;
        for wait_ms in [500; 12].into_iter().chain([6_000, 25_000]) {
            assert_eq!(a.fetch(wait_ms).await.error, 0);
        }
    });
}

#[test]
fn a_session_cannot_collect_partitions_that_do_not_exist() {
    run(async |world| {
        let mut a = world.member("a").await;
        for (indexes, error) in [(0..2_000, 133), (0..600, 0), (600..1_200, 133)] {
            let partition =
                |it| share_fetch_request::FetchPartition::default().with_partition_index(it);
            a.request.topics[0].partitions = indexes.map(partition).collect();
            assert_eq!(a.fetch(0).await.response.error_code, error);
        }
    });
}

#[test]
fn latest_does_not_apply_to_partitions_that_are_added_later() {
    run(async |world| {
        let mut a = ShareConsumer::new(world.connect().await, "g", "a", "t").await;
        a.join().await;
        assert_eq!(a.fetch(0).await.error, 0);
        let topic = create_partitions_request::CreatePartitionsTopic::default();
        let topic = topic
            .with_name(name("t"))
            .with_count(3)
            .with_assignments(None);
        let request = CreatePartitionsRequest::default().with_topics(vec![topic]);
        world
            .admin
            .send(ApiKey::CreatePartitions, 2, &request)
            .await;
        world.admin.frame().await;
        let batch = crate::support::packed(&batch_of(&["v"]));
        world.admin.send_batches("t", &[&[1, 2]], &batch, -1).await;
        world.admin.produced().await;
        world.lose_power().await;
        for (index, acquired) in [(1, vec![]), (2, vec![(0, 0, 1)])] {
            let mut b = ShareConsumer::new(world.connect().await, "g", "b", "t").await;
            b.request.topics[0].partitions[0].partition_index = index;
            assert_eq!(b.fetch(2_000).await.acquired, acquired);
        }
    });
}

#[test]
fn latest_is_evaluated_when_a_partition_joins_a_session_with_a_backlog() {
    run(async |world| {
        let mut a = ShareConsumer::new(world.connect().await, "g", "a", "t").await;
        a.join().await;
        a.fetch(0).await;
        world.write(1).await;
        a.request.max_records = 1;
        a.request.topics[0].partitions[0].partition_index = 1;
        a.take().await;
        world.pass(1).await;
        let batch = crate::support::packed(&batch_of(&["v"]));
        world.admin.send_batches("t", &[&[1]], &batch, -1).await;
        world.admin.produced().await;
        assert_eq!(a.take().await.acquired, [(0, 0, 1)]);
    });
}
