//! Two of three brokers are down, including the controller.

use highwater_protocol_kafka::message::messages::describe_quorum_request::{
    PartitionData, TopicData,
};
use highwater_protocol_kafka::message::messages::{DescribeQuorumRequest, DescribeQuorumResponse};

use super::*;

#[test]
fn the_last_broker_promptly_reports_that_there_is_no_controller() {
    let world = TestRuntime::new(21);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        let controller = nodes[0].broker.metadata().controller();
        let controller = controller.expect("a topic was created");
        let (first, second) = (controller, BrokerId(controller.0 % 3 + 1));
        let last = 6 - first.0 - second.0;
        // The client is on a machine that is not killed.
        let service = world.machine(9);
        let mut client = KafkaClient::connect(&service, &format!("10.0.0.{last}:9092")).await;
        nodes.retain(|node| {
            let stays = node.broker.metadata().broker().0 == last;
            if !stays {
                let _machine = node.runtime.kill();
            }
            stays
        });
        let begun = world.mono();
        let partition = TopicData::default()
            .with_topic_name(name("__cluster_metadata"))
            .with_partitions(vec![PartitionData::default()]);
        let request = DescribeQuorumRequest::default().with_topics(vec![partition]);
        client.send(ApiKey::DescribeQuorum, 2, &request).await;
        let response: DescribeQuorumResponse = client.receive(ApiKey::DescribeQuorum, 2).await;
        assert_eq!(response.topics[0].partitions[0].leader_id.0, -1);
        let waited = world.mono() - begun;
        assert!(waited < Duration::from_secs(5), "it took {waited:?}");
    });
}
