//! Requests keep their deadlines while two of three brokers are down.

use highwater_protocol_kafka::message::messages as m;
use kafka_protocol::protocol::Request;

use super::*;

const REQUEST_TIMED_OUT: i16 = 7;

/// A client of the only broker that is still up.
struct Survivor {
    world: TestRuntime,
    client: KafkaClient,
    /// Every response must arrive within this time.
    limit: Duration,
}

impl Survivor {
    /// Runs `test` right after the other two brokers were killed.
    fn run(was_controller: bool, limit_s: u64, test: impl AsyncFnOnce(Self)) {
        let world = TestRuntime::new(22);
        world.block_on(async {
            let mut nodes = three_with_topic(&world).await;
            let stays = |it: &Node| it.broker.metadata().is_controller() == was_controller;
            let last = nodes.remove(nodes.iter().position(stays).expect("a controller"));
            let address = format!("10.0.0.{}:9092", last.broker.node_id());
            let client = KafkaClient::connect(&world.machine(9), &address).await;
            nodes.into_iter().for_each(|it| drop(it.runtime.kill()));
            let (world, limit) = (world.clone(), Duration::from_millis(limit_s * 1_000 + 50));
            test(Self {
                world,
                client,
                limit,
            })
            .await;
        });
    }

    async fn call<Q: Request>(&mut self, version: i16, request: Q) -> Q::Response {
        let key = ApiKey::try_from(Q::KEY).expect("a known API");
        self.client.send(key, version, &request).await;
        let response = timeout(&self.world, self.limit, self.client.receive(key, version));
        response.await.unwrap_or_else(|| panic!("{key:?} is late"))
    }
}

fn one<T: Default>() -> Vec<T> {
    vec![T::default()]
}

#[test]
fn admin_requests_time_out_at_their_own_timeout() {
    for was_controller in [false, true] {
        Survivor::run(was_controller, 3, async |mut it| {
            let topic = CreatableTopic::default()
                .with_name(name("new"))
                .with_num_partitions(1)
                .with_replication_factor(1);
            let request = m::CreateTopicsRequest::default().with_topics(vec![topic]);
            let response = it.call(7, request.with_timeout_ms(3_000)).await;
            assert_eq!(response.topics[0].error_code, REQUEST_TIMED_OUT);
            let request = m::DeleteTopicsRequest::default().with_topic_names(one());
            let response = it.call(1, request.with_timeout_ms(3_000)).await;
            assert_eq!(response.responses[0].error_code, REQUEST_TIMED_OUT);
            let request = m::DeleteTopicsRequest::default().with_topics(one());
            let response = it.call(6, request.with_timeout_ms(3_000)).await;
            assert_eq!(response.responses[0].error_code, REQUEST_TIMED_OUT);
            let request = m::CreatePartitionsRequest::default().with_topics(one());
            let response = it.call(0, request.with_timeout_ms(3_000)).await;
            assert_eq!(response.results[0].error_code, REQUEST_TIMED_OUT);
            let request = m::ElectLeadersRequest::default();
            let response = it.call(2, request.with_timeout_ms(3_000)).await;
            assert_eq!(response.error_code, REQUEST_TIMED_OUT);
            let request = m::AlterPartitionReassignmentsRequest::default();
            let response = it.call(0, request.with_timeout_ms(3_000)).await;
            assert_eq!(response.error_code, REQUEST_TIMED_OUT);
            let request = m::AddRaftVoterRequest::default();
            let response = it.call(0, request.with_timeout_ms(3_000)).await;
            assert_eq!(response.error_code, REQUEST_TIMED_OUT);
        });
    }
}

#[test]
fn admin_requests_without_a_timeout_time_out_before_their_client_does() {
    Survivor::run(false, 20, async |mut it| {
        let request = m::AlterConfigsRequest::default().with_resources(one());
        let response = it.call(0, request).await;
        assert_eq!(response.responses[0].error_code, REQUEST_TIMED_OUT);
        let request = m::IncrementalAlterConfigsRequest::default().with_resources(one());
        let response = it.call(1, request).await;
        assert_eq!(response.responses[0].error_code, REQUEST_TIMED_OUT);
        let request = m::AlterClientQuotasRequest::default().with_entries(one());
        let response = it.call(0, request).await;
        assert_eq!(response.entries[0].error_code, REQUEST_TIMED_OUT);
        let request = m::CreateAclsRequest::default().with_creations(one());
        let response = it.call(1, request).await;
        assert_eq!(response.results[0].error_code, REQUEST_TIMED_OUT);
        let request = m::DeleteAclsRequest::default().with_filters(one());
        let response = it.call(1, request).await;
        assert_eq!(response.filter_results[0].error_code, REQUEST_TIMED_OUT);
        let request = m::AlterUserScramCredentialsRequest::default().with_deletions(one());
        let response = it.call(0, request).await;
        assert_eq!(response.results[0].error_code, REQUEST_TIMED_OUT);
        let request = m::UnregisterBrokerRequest::default();
        let response = it.call(0, request).await;
        assert_eq!(response.error_code, REQUEST_TIMED_OUT);
        let request = m::RemoveRaftVoterRequest::default();
        let response = it.call(0, request).await;
        assert_eq!(response.error_code, REQUEST_TIMED_OUT);
    });
}

#[test]
fn requests_that_create_a_topic_implicitly_do_not_wait_for_a_controller() {
    for was_controller in [false, true] {
        Survivor::run(was_controller, 2, async |mut it| {
            let topic = m::metadata_request::MetadataRequestTopic::default();
            let topics = vec![topic.with_name(Some(name("new")))];
            let request = m::MetadataRequest::default().with_topics(Some(topics));
            assert_eq!(it.call(12, request).await.topics[0].error_code, 3);
        });
        Survivor::run(was_controller, 2, async |mut it| {
            let request = m::FindCoordinatorRequest::default();
            assert_eq!(it.call(3, request).await.error_code, 15);
        });
    }
}

#[test]
fn a_forwarded_request_whose_response_is_lost_times_out() {
    let world = TestRuntime::new(22);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        let id_of = |is_controller| {
            let mut brokers = nodes.iter().map(|it| &it.broker);
            let found = brokers.find(|it| it.metadata().is_controller() == is_controller);
            found.expect("a controller and two others").node_id() as u8
        };
        let address = format!("10.0.0.{}:9092", id_of(false));
        let mut it = Survivor {
            world: world.clone(),
            client: KafkaClient::connect(&world.machine(9), &address).await,
            limit: Duration::from_secs(19),
        };
        world.sim_net().block(id_of(true), id_of(false));
        let request = m::IncrementalAlterConfigsRequest::default().with_resources(one());
        let response = it.call(1, request).await;
        assert_eq!(response.responses[0].error_code, REQUEST_TIMED_OUT);
    });
}
