//! Metrics sum correctly over the brokers of a cluster, also when the controller dies.

use highwater_server::Server;
use highwater_server::metrics::Metric;

use super::*;
use crate::metrics::cluster_sum;

fn servers(nodes: &[Node]) -> Vec<Server> {
    nodes.iter().map(|it| it.broker.server().clone()).collect()
}

#[test]
fn forwarded_requests_and_their_errors_are_counted_once() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let all = servers(&three_with_topic(&world).await);
        for node in 1..=3 {
            let mut client = KafkaClient::connect(&world, &format!("10.0.0.{node}:9092")).await;
            assert_eq!(
                client.produce("t", &batch_of(&["a", "b"])).await.error_code,
                0
            );
            let topic = CreatableTopic::default().with_name(name("t"));
            let topic = topic.with_num_partitions(1).with_replication_factor(1);
            let request = CreateTopicsRequest::default().with_topics(vec![topic]);
            client.send(ApiKey::CreateTopics, 7, &request).await;
            let _: CreateTopicsResponse = client.receive(ApiKey::CreateTopics, 7).await;
        }
        for (metric, labels, expected) in [
            (Metric::KafkaRequests, &["Produce"][..], 3),
            (Metric::KafkaRequests, &["CreateTopics"], 4),
            (
                Metric::KafkaErrors,
                &["CreateTopics", "TOPIC_ALREADY_EXISTS"],
                3,
            ),
            (Metric::RecordsIn, &["kafka"], 6),
            (Metric::TopicRecords, &["t"], 6),
            (Metric::HighWatermark, &["t"], 6),
            (Metric::IsrSize, &["t"], 3),
            (Metric::Controller, &[], 1),
            (Metric::ClusterTopics, &[], 1),
            (Metric::BrokerUp, &[], 3),
        ] {
            assert_eq!(
                cluster_sum(&all, metric, labels).await,
                expected,
                "{metric:?}"
            );
        }
    });
}

#[test]
fn a_dead_broker_shows_although_it_was_the_controller_and_the_leader() {
    let world = TestRuntime::new(2);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        let leader = partition(&nodes[0], "t").leader.expect("a leader").0;
        give_control(&world, &nodes, leader).await;
        let Node { runtime, broker } = nodes.remove(leader as usize - 1);
        drop(broker);
        let restarted = runtime.power_loss(Tear::default());
        world.sleep(Duration::from_secs(15)).await;
        let mut client = client_of_leader(&world, &nodes, "t").await;
        assert_eq!(
            client.produce("t", &batch_of(&["a", "b"])).await.error_code,
            0
        );
        let (two, dead) = (servers(&nodes), leader.to_string());
        for (metric, labels, expected) in [
            (Metric::Controller, &[][..], 1),
            (Metric::BrokerUp, &[], 2),
            (Metric::Healthy, &[], 0),
            (Metric::UnderReplicated, &[], 1),
            (Metric::UnderMinIsr, &[], 0),
            (Metric::Elections, &[], 1),
            (Metric::Elections, &["other"], 1),
            (Metric::ReplicaLag, &["t", "0", &dead], 2),
        ] {
            assert_eq!(
                cluster_sum(&two, metric, labels).await,
                expected,
                "{metric:?}"
            );
        }

        let _broker = begin(&restarted, leader, 3).await.expect("it starts");
        until(&world, "the ISR is complete", || {
            partition(&nodes[0], "t").in_sync.len() == 3
        })
        .await;
        world.sleep(Duration::from_millis(200)).await;
        assert_eq!(cluster_sum(&two, Metric::IsrChanges, &["expand"]).await, 1);
        assert_eq!(cluster_sum(&two, Metric::UnderReplicated, &[]).await, 0);
    });
}
