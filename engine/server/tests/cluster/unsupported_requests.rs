//! A request without a handler fails by itself: neither the connection nor the cluster does.

use bytes::Bytes;
use highwater_broker::access::{PartitionWriter, Router};
use highwater_broker::{Broker, ClientQuotas, Frontend, Security};
use highwater_frontend_kafka::KafkaFrontend;
use highwater_metadata::acl::Identity;
use highwater_protocol_admin::{DescribeMapping, decode_response, encode_request};
use highwater_protocol_peer::{
    AllocateProducerIds, Discover, Handlers, PeerRejection, Request, Response,
};
use highwater_record::{Flags, NewRecord};
use highwater_server::peer::DescribeStatus;
use highwater_types::{TopicId, TopicIdPartition};

use super::*;

/// Starts broker 3 without the handlers of the console and of MQTT.
fn begin_without_console(machine: &TestRuntime) -> oneshot::Receiver<Arc<KafkaFrontend>> {
    let ((started, receiver), runtime) = (oneshot::channel(), machine.handle());
    machine.spawn("broker", async move {
        let startup = Broker::open(runtime, config(3, 3).broker).await;
        let startup = startup.expect("it starts");
        let broker = Arc::clone(startup.broker());
        let quotas = ClientQuotas::new(broker.runtime(), broker.metadata(), &broker.settings());
        let kafka = KafkaFrontend::new(Arc::clone(&broker), Security::new(&broker), quotas);
        startup
            .run(&[kafka.clone() as Arc<dyn Frontend>], &|| {})
            .await;
        let _ = started.send(kafka);
    });
    receiver
}

#[test]
fn a_cluster_works_while_one_broker_lacks_the_requests_of_the_console() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        let third = begin_without_console(&nodes.remove(2).runtime.kill());
        let _third = third.await.expect("it starts");
        let broker = nodes[0].broker.server().broker();
        let isr_len = || {
            broker
                .metadata()
                .state()
                .topic("t")
                .map(|it| it.partitions[0].in_sync.len())
        };
        until(&world, "broker 3 is in the ISR", || isr_len() == Some(3)).await;

        let (peers, to) = (broker.peers().expect("a cluster has peers"), BrokerId(3));
        let connection = peers.connection_id(to);
        let status = peers.call(to, DescribeStatus {}, LIMIT).await;
        assert_eq!(status, Ok(Err(PeerRejection::Unsupported)));
        let discovered = peers.call(to, Discover {}, LIMIT).await;
        assert!(matches!(discovered, Ok(Ok(_))), "{discovered:?}");
        assert_eq!(peers.connection_id(to), connection);

        let who = nodes[0].broker.identity(Identity::ANONYMOUS);
        let cluster = nodes[0].broker.server().cluster_view().cluster(&who).await;
        let has_status = cluster.brokers.iter().map(|it| it.status.is_some());
        assert_eq!(has_status.collect::<Vec<_>>(), [true, true, false]);
        let mut client = client_of_leader(&world, &nodes, "t").await;
        assert_eq!(client.produce("t", &batch_of(&["a"])).await.error_code, 0);
        assert_eq!(isr_len(), Some(3));
    });
}

/// Sends `request` to the Kafka listener of broker 1, as the command line does.
async fn call_as_client<R: Request>(world: &TestRuntime, request: R) -> Response<R> {
    let connected = world.machine(9).net().connect("10.0.0.1:9092", LIMIT).await;
    let (mut reader, mut writer) = connected.expect("the broker listens");
    let sent = writer.write_all(&mut encode_request(&request, 7)).await;
    sent.expect("the broker reads");
    let mut input = bytes::BytesMut::with_capacity(4_096);
    while input
        .first_chunk()
        .is_none_or(|len| input.len() < 4 + u32::from_be_bytes(*len) as usize)
    {
        assert!(reader.read(&mut input).await.expect("a response") > 0);
    }
    decode_response::<R>(Bytes::from(input).slice(8..)).expect("a valid response")
}

#[test]
fn a_client_cannot_make_the_requests_of_a_broker() {
    let world = TestRuntime::new(2);
    world.block_on(async {
        let _nodes = three_with_topic(&world).await;
        assert!(call_as_client(&world, DescribeMapping {}).await.is_ok());
        let unsupported = Some(PeerRejection::Unsupported);
        assert_eq!(call_as_client(&world, Discover {}).await.err(), unsupported);
        assert_eq!(
            call_as_client(&world, AllocateProducerIds {}).await.err(),
            unsupported
        );
        assert_eq!(
            call_as_client(&world, DescribeStatus {}).await.err(),
            unsupported
        );
    });
}

/// A front end that removes all handlers of its broker.
struct NoHandlers;

impl Frontend for NoHandlers {
    fn leadership_changed(&self) {}
    fn topic_deleted(&self, _: TopicId) {}
    fn lease_changed(&self, _: bool) {}
    fn release_idle(&self) {}
    fn close(&self) {}
    fn add_handlers(self: Arc<Self>, handlers: &mut Handlers) {
        *handlers = Handlers::default();
    }
}

#[test]
fn a_write_to_a_leader_that_does_not_support_append_fails_at_the_delivery_timeout() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        make_on(&world, &[3], Some("1"), "u").await;
        let third = nodes.remove(2).runtime.kill();
        let leader = || partition(&nodes[0], "u").leader;
        until(&world, "broker 3 is fenced", || leader().is_none()).await;
        let runtime = third.handle();
        third.spawn("broker", async move {
            let startup = Broker::open(runtime, config(3, 3).broker).await;
            let frontends = [Arc::new(NoHandlers) as Arc<dyn Frontend>];
            startup.expect("it starts").run(&frontends, &|| {}).await;
        });
        until(&world, "broker 3 leads", || leader().is_some()).await;

        let broker = Arc::clone(nodes[0].broker.server().broker());
        let topic = broker.metadata().state().topic("u").expect("it exists").id;
        let target = TopicIdPartition {
            topic,
            partition: 0,
        };
        let writer = PartitionWriter::new(&Router::new(broker), target, Flags(0));
        let record = NewRecord {
            timestamp: 0,
            key: None,
            value: None,
            headers: &[],
        };
        let receipt = writer.push(|batch| {
            batch.push(&record);
        });
        let result = timeout(&world, Duration::from_secs(31), receipt).await;
        assert!(result.expect("the writer gives up").is_err());
    });
}
