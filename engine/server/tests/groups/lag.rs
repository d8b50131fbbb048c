//! The groups and their lag in the cluster view of a single-node broker.

use std::future::poll_fn;
use std::task::Poll;

use highwater_metadata::ConfigsChange;
use highwater_metadata::acl::Identity;
use highwater_metadata::state::{BudgetAccess, ConfigOp};
use highwater_server::cluster_view::{ClusterView, Group, ViewError};
use highwater_server::metrics::Metric;
use highwater_types::Offset;

use super::transactions::Producer;
use super::*;
use crate::support::TestBroker;
use crate::support::consumer::assignment;
use crate::support::share::{ACCEPT, REJECT, RELEASE, ShareConsumer};

/// A broker with the topic `t`.
struct Lagging {
    world: TestRuntime,
    broker: TestBroker,
    address: String,
    client: KafkaClient,
    view: ClusterView,
    who: Identity,
}

impl Lagging {
    async fn start(world: &TestRuntime) -> Self {
        let settings = [NO_DELAY[0], ("offsets.topic.num.partitions", "2")];
        let (broker, _, address) = start_with(world, &settings).await;
        let mut client = KafkaClient::connect(world, &address).await;
        client.auto_create("t").await;
        Self {
            world: world.clone(),
            view: broker.server().cluster_view(),
            who: broker.identity(Identity::ANONYMOUS),
            broker,
            address,
            client,
        }
    }

    /// Produces one batch, whose records have these keys and timestamps.
    async fn produce(&mut self, records: &[(&'static str, i64)]) {
        let mut batch = support::batch_of(&vec!["value"; records.len()]);
        for (record, (key, timestamp)) in batch.records.iter_mut().zip(records) {
            (record.key, record.timestamp) = (Some(Bytes::from(*key)), *timestamp);
        }
        let batch = highwater_protocol_kafka::batch::WireBatch::of(batch.records);
        assert_eq!(self.client.produce("t", &batch).await.error_code, 0);
    }

    fn ago(&self, seconds: i64) -> i64 {
        self.world.wall_ms() - 1_000 * seconds
    }

    async fn group(&self) -> Group {
        self.view.group(&self.who, "g").await.expect("it exists")
    }

    /// The lag of the group `g` in records and whole seconds.
    async fn lag(&self) -> (Option<u64>, Option<u64>) {
        let group = self.group().await;
        (group.lag, group.lag_seconds.map(|it| it as u64))
    }

    async fn lag_at(&mut self, offset: i64) -> (Option<u64>, Option<u64>) {
        assert_eq!(self.client.commit("g", "t", offset).await, 0);
        self.lag().await
    }
}

#[test]
fn lag_in_seconds_is_the_age_of_the_first_uncommitted_record() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let mut it = Lagging::start(&world).await;
        assert_eq!(
            it.view.group(&it.who, "g").await.err(),
            Some(ViewError::NotFound)
        );
        it.produce(&[("a", it.ago(300)), ("b", it.ago(200))]).await;
        it.produce(&[("c", it.ago(-100)), ("d", -1)]).await;
        assert_eq!(it.lag_at(0).await, (Some(4), Some(300)));
        assert_eq!(it.lag_at(1).await, (Some(3), Some(200)), "inside a batch");
        assert_eq!(it.lag_at(2).await, (Some(2), Some(0)), "in the future");
        assert_eq!(it.lag_at(3).await, (Some(1), None), "no timestamp");
        let scraped = crate::metrics::scrape(it.broker.server()).await;
        assert_eq!(scraped.get(Metric::DroppedSeries, &["lag"]), 1);
        assert_eq!(it.lag_at(4).await, (Some(0), Some(0)));
        assert_eq!(it.lag_at(9).await, (Some(0), Some(0)), "after the end");
        assert_eq!(it.lag_at(-1).await, (None, None), "no commit");
    });
}

#[test]
fn the_lag_of_a_stalled_group_grows_without_further_reads() {
    let world = TestRuntime::new(2);
    world.block_on(async {
        let mut it = Lagging::start(&world).await;
        it.produce(&[("a", it.ago(10))]).await;
        assert_eq!(it.lag_at(0).await, (Some(1), Some(10)));
        for minutes in 1..=6 {
            world.sleep(Duration::from_secs(60)).await;
            it.produce(&[("a", it.ago(0))]).await;
            assert_eq!(it.lag().await, (Some(1 + minutes), Some(10 + 60 * minutes)));
        }
        assert_eq!(world.marked("view.timestamp-read"), 1);
    });
}

#[test]
fn deleted_and_compacted_records_have_no_age() {
    let world = TestRuntime::new(3);
    world.block_on(async {
        let mut it = Lagging::start(&world).await;
        let ops = [("cleanup.policy", "compact"), ("segment.ms", "1000")];
        let ops = ops.map(|(key, value)| ConfigOp::set(key, Some(value)));
        for (key, age) in [("a", 400), ("b", 300), ("b", 200), ("b", 100)] {
            it.produce(&[(key, it.ago(age))]).await;
        }
        assert_eq!(it.lag_at(0).await, (Some(4), Some(400)));
        let partition = it.broker.partition_by_name("t", 0).unwrap();
        let deleted = partition.delete_records(Some(Offset(1)), Duration::from_secs(1));
        deleted.await.unwrap();
        assert_eq!(it.lag().await, (Some(4), Some(300)));
        let metadata = it.broker.metadata();
        let altered = metadata.alter_topic_configs(
            "t",
            ConfigsChange::Ops(&ops),
            BudgetAccess::Allowed,
            false,
        );
        altered.await.unwrap();
        world.sleep(Duration::from_secs(60)).await;
        assert_eq!(it.lag().await, (Some(4), Some(160)));
    });
}

#[test]
fn markers_and_aborted_or_undecided_records_are_no_lag_in_seconds() {
    let world = TestRuntime::new(4);
    world.block_on(async {
        let mut it = Lagging::start(&world).await;
        let mut producer = Producer::init(&world, &it.address).await;
        for commit in [true, false] {
            assert_eq!(producer.produce("t", "a").await, 0);
            assert_eq!(producer.end(commit).await, 0);
            world.sleep(Duration::from_secs(10)).await;
        }
        assert_eq!(it.lag_at(1).await, (Some(3), Some(0)));
        assert_eq!(producer.produce("t", "b").await, 0);
        let reads = world.marked("view.timestamp-read");
        assert_eq!(it.lag().await, (Some(4), Some(0)));
        assert_eq!(world.marked("view.timestamp-read"), reads);
        assert_eq!(producer.end(true).await, 0);
        world.sleep(Duration::from_secs(10)).await;
        // The producer's timestamps are the start of the test.
        assert_eq!(it.lag().await, (Some(5), Some(30)));
    });
}

#[test]
fn a_group_shows_its_members_and_their_partitions_without_commits() {
    let world = TestRuntime::new(5);
    world.block_on(async {
        let mut it = Lagging::start(&world).await;
        it.client.auto_create("u").await;
        it.produce(&[("a", it.ago(0))]).await;
        assert_eq!(it.client.commit("g", "t", 0).await, 0);
        // Neither partition 7 nor the topic `v` exists.
        let assigned = assignment(&["u", "t", "v"], &[7, 0]);
        let id = it.client.join_alone("g", assigned.clone()).await;
        let group = it.group().await;
        let facts = (&*group.state, &*group.assignor, group.generation, group.lag);
        assert_eq!(facts, ("Stable", "range", 1, Some(1)));
        let member = &group.members[0];
        assert_eq!((&member.member_id, &*member.client_id), (&id, "test"));
        assert_eq!(member.assignment[0].partitions, [0, 7]);
        let rows = group.offsets.iter();
        let rows = rows.map(|it| (&*it.topic, it.committed, it.high_watermark, it.lag));
        let expected = [("t", Some(0), Some(1), Some(1)), ("u", None, Some(0), None)];
        assert_eq!(rows.collect::<Vec<_>>(), expected);
        assert!(
            group
                .offsets
                .iter()
                .all(|it| it.member_id == Some(id.clone()))
        );

        for len in 0..assigned.len() - 4 {
            let id = format!("truncated at {len}");
            it.client.join_alone(&id, assigned.slice(..len)).await;
            let group = it.view.group(&it.who, &id).await.unwrap();
            assert!(group.members[0].assignment.is_empty(), "{id}");
        }
    });
}

#[test]
fn the_lag_of_a_share_group_excludes_processed_and_deleted_records() {
    let world = TestRuntime::new(8);
    world.block_on(async {
        let mut it = Lagging::start(&world).await;
        let client = KafkaClient::connect(&world, &it.address).await;
        let mut consumer = ShareConsumer::new(client, "g", "m", "t").await;
        consumer.join().await;
        assert!(consumer.fetch(500).await.acquired.is_empty());
        it.produce(&[("a", it.ago(300)); 2]).await;
        it.produce(&[("b", it.ago(200)); 8]).await;
        consumer.take().await;
        assert_eq!(it.lag().await, (Some(10), Some(300)), "acquired");
        let acks = [
            (0, 1, ACCEPT),
            (2, 3, RELEASE),
            (4, 4, REJECT),
            (6, 7, ACCEPT),
        ];
        assert_eq!(consumer.acknowledge(&acks).await, 0);
        assert_eq!(it.lag().await, (Some(5), Some(200)));

        let group = it.group().await;
        let (member, row) = (&group.members[0], &group.offsets[0]);
        assert_eq!((&*group.group_type, member.protocol), ("share", "share"));
        assert_eq!(member.assignment[0].partitions, [0]);
        assert_eq!(
            (row.committed, row.lag, &row.member_id),
            (Some(2), Some(5), &None)
        );
        assert_eq!(it.view.groups(&it.who).await.groups[0].lag, Some(5));
        let topic = it.view.topic(&it.who, "t").await.unwrap();
        assert_eq!(topic.partitions[0].groups[0].lag, Some(5));
        let scraped = crate::metrics::scrape(it.broker.server()).await;
        for (metric, labels, value) in [
            (Metric::Groups, &["Stable", "share"][..], 1),
            (Metric::GroupMembers, &["g"], 1),
            (Metric::GroupLag, &["g", "t"], 5),
            (Metric::GroupLagSeconds, &["g", "t"], 200),
            (Metric::ShareGroupSessions, &[], 1),
            (Metric::ShareGroupPartitions, &[], 1),
            (Metric::ShareGroupAcknowledged, &["accept"], 4),
            (Metric::ShareGroupAcknowledged, &["release"], 2),
            (Metric::ShareGroupAcknowledged, &["reject"], 1),
        ] {
            assert_eq!(scraped.get(metric, labels), value, "{metric:?}{labels:?}");
        }

        world.sleep(Duration::from_secs(35)).await;
        let scraped = crate::metrics::scrape(it.broker.server()).await;
        assert_eq!(scraped.get(Metric::ShareGroupLockTimeouts, &[]), 3);
        let partition = it.broker.partition_by_name("t", 0).unwrap();
        let deleted = partition.delete_records(Some(Offset(9)), Duration::from_secs(1));
        deleted.await.unwrap();
        assert_eq!(it.lag().await.0, Some(1));
    });
}

#[test]
fn huge_assignments_are_omitted_but_user_data_does_not_count() {
    let world = TestRuntime::new(7);
    world.block_on(async {
        let mut it = Lagging::start(&world).await;
        let long_name = "n".repeat(30_000);
        let user_data = [&assignment(&["t"], &[0])[..], &[0; 600_000]].concat();
        for (id, assigned, is_omitted) in [
            ("partitions", assignment(&["t"], &[0; 140_000]), true),
            ("topics", assignment(&vec![""; 100_000], &[]), true),
            ("names", assignment(&[&*long_name; 20], &[0]), true),
            ("user data", user_data.into(), false),
        ] {
            it.client.join_alone(id, assigned).await;
            let member = it.view.group(&it.who, id).await.unwrap().members.remove(0);
            let shown = (member.is_assignment_omitted, member.assignment.is_empty());
            assert_eq!(shown, (is_omitted, is_omitted), "{id}");
        }
    });
}

#[test]
fn groups_that_need_several_pages_are_listed_once_each() {
    let world = TestRuntime::new(6);
    world.block_on(async {
        let mut it = Lagging::start(&world).await;
        // A page holds about 40 such ids.
        let ids: Vec<_> = (0..130).map(|n| format!("{n:025000}")).collect();
        for id in &ids {
            assert_eq!(it.client.commit(id, "t", 0).await, 0);
        }
        let list = it.view.groups(&it.who).await;
        assert!(list.is_complete);
        assert!(list.groups.iter().map(|it| &it.group).eq(&ids));
        assert_eq!(it.view.cluster(&it.who).await.groups, Some(130));
        let topic = it.view.topic(&it.who, "t").await.unwrap();
        assert_eq!(topic.partitions[0].groups.len(), 130);

        // A scrape gets all of them, also if its thread is very slow.
        let mut lags = it.view.local_group_lags();
        let lags = loop {
            match poll_fn(|context| Poll::Ready(lags.as_mut().poll(context))).await {
                Poll::Ready(lags) => break lags,
                Poll::Pending => world.sleep(Duration::from_secs(2)).await,
            }
        };
        assert!(lags.iter().map(|it| &it.group).eq(&ids));
        assert!(lags.iter().all(|it| it.topics[0].lag == Some(0)));
    });
}
