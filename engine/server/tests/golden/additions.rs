//! Writes and reads back the state that the node of commit c61bfffa lacks: links, a step of the
//! clock, a segment with encoded blocks, the author of dead letters and the inputs of deletion.

use highwater_broker::access::Router;
use highwater_metadata::MetadataState;
use highwater_protocol_admin::links::AddLink;
use highwater_protocol_kafka::message::messages::{GroupId, OffsetFetchRequest};
use highwater_types::{
    BrokerId, ClockStep, LinkDefinition, LinkDirection, LinkLogin, LinkProgress, NamePatterns,
    TopicIdPartition,
};

use super::generate::{create_topic, produce};
use super::verify::{machine_with_data, read, restored_machine};
use super::*;
use crate::groups::transactions::Producer;
use crate::support::share::configure_dead_letters;
use crate::support::share_admin::call;

/// The generator's clock is behind by this much until the node has started.
pub(super) const CLOCK_STEP_MS: i64 = 86_400_000;
/// The Kafka address of the other cluster. Only the generator starts that cluster.
const REMOTE: &str = "10.0.0.9:9092";

/// Returns the other cluster of the links.
pub(super) async fn generate(broker: &TestBroker, client: &mut KafkaClient) -> TestBroker {
    let configs = "segment.ms=1000 compression.type=lz4 segment.compression.delay.ms=0";
    create_topic(broker, "encoded", configs).await;
    produce(client, "encoded", 0..20).await;
    produce(client, "encoded", 20..40).await;
    configure_dead_letters(client, (32, "failing"), "topic.name", "dlq.failing").await;

    let remote = start_remote(&broker.machine().machine(9)).await;
    let (prefix, codec) = ("site.".to_owned(), 4);
    add_link(
        broker,
        "up",
        "packed",
        LinkDirection::Push {
            prefix,
            codec,
            drops_oldest: false,
            down: Vec::new(),
        },
    )
    .await;
    let pull = LinkDirection::Pull {
        groups: NamePatterns::parse("copied"),
        follows_settings: true,
        follows_deletions: true,
    };
    add_link(broker, "down", "mirrored", pull).await;
    pass(broker, 30).await;
    remote
}

/// Its topic has one committed record, at offset 2. The mirror has placeholders at the other offsets.
async fn start_remote(machine: &TestRuntime) -> TestBroker {
    let mut config = NodeConfig::single_node(&[]);
    config.broker.endpoints[0].host = "10.0.0.9".to_owned();
    let remote = TestBroker::start(machine, config).await;
    let mut client = KafkaClient::connect(machine, REMOTE).await;
    client.auto_create("mirrored").await;
    let mut producer = Producer::with_timeout(machine, REMOTE, 60_000).await;
    for (value, commit) in [("aborted", false), ("committed", true)] {
        assert_eq!(producer.produce("mirrored", value).await, 0);
        assert_eq!(producer.end(commit).await, 0);
        pass(&remote, 1).await;
    }
    while client.commit("copied", "mirrored", 3).await != 0 {
        pass(&remote, 1).await;
    }
    remote
}

async fn add_link(broker: &TestBroker, name: &str, topic: &str, direction: LinkDirection) {
    let request = AddLink {
        definition: LinkDefinition {
            name: name.to_owned(),
            bootstrap: vec![REMOTE.to_owned()],
            topics: NamePatterns::parse(topic),
            direction,
            bytes_per_s_max: None,
            login: LinkLogin::default(),
        },
        replaces: false,
    };
    let router = Router::shared(Arc::clone(broker.server().broker()));
    assert_eq!(router.call_local(request).await.unwrap().failure, None);
}

pub(super) fn verify(files: &Files) {
    assert_eq!(files["data/encoded-0/0.msg"][..9], *b"HWPACKED\x02");
    let machine = machine_with_data(files);
    let (step, level) = machine.block_on(Box::pin(async {
        let (broker, mut client) = start(&machine, &[]).await;
        let state = broker.metadata().state();
        links(&state);
        assert!(state.deletion_inputs(BrokerId(1)).is_some());
        backed_up_state(&broker, &mut client).await;
        (last_step(&broker), state.level())
    }));
    assert!((step.to_ms - step.from_ms).abs_diff(CLOCK_STEP_MS) < 1_000);
    clock_file(files, step);

    let machine = restored_machine(files);
    machine.block_on(Box::pin(async {
        let (broker, mut client) = start(&machine, &[]).await;
        let state = broker.metadata().state();
        if level >= highwater_types::ClusterLevel::WHOLE_COPIES {
            links(&state);
        } else {
            assert_eq!(state.links().iter().count(), 0);
        }
        assert!(
            state
                .links()
                .iter()
                .all(|it| state.links().is_paused(it.id))
        );
        backed_up_state(&broker, &mut client).await;
    }));
}

fn links(state: &MetadataState) {
    let progress = |link, topic| {
        let (link, topic) = (
            state.links().named(link).unwrap(),
            state.topic(topic).unwrap(),
        );
        assert_eq!(link.definition.bootstrap, [REMOTE]);
        assert!(link.remote_cluster_id.is_some() && state.is_linked(link, topic));
        let key = TopicIdPartition {
            topic: topic.id,
            partition: 0,
        };
        &state.links().progress(link.id, key).unwrap().progress
    };
    let (LinkProgress::Push(push), LinkProgress::Pull(pull)) =
        (progress("up", "packed"), progress("down", "mirrored"))
    else {
        panic!("the progress does not match the direction");
    };
    assert_eq!((push.position.0, push.remote_partition_count), (20, 1));
    assert_eq!((pull.source_epochs.len(), &pull.stop), (1, &None));
}

async fn backed_up_state(broker: &TestBroker, client: &mut KafkaClient) {
    assert_eq!(read(client, "encoded").await, records(0..40));
    let mirrored = read(client, "mirrored").await.into_iter();
    assert_eq!(
        Vec::from_iter(mirrored.map(|record| (record.offset, record.value))),
        [(2, Some("committed".into()))]
    );
    // The coordinator loads its groups.
    pass(broker, 2).await;
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId("copied".into()))
        .with_topics(None);
    let response = call(client, 7, request).await;
    assert_eq!(response.topics[0].partitions[0].committed_offset, 3);
    let state = broker.metadata().state();
    assert_eq!(
        &*state.dead_letter_author("failing").unwrap().user,
        "ANONYMOUS"
    );
}

/// A node whose clock was set back while it was stopped records a step from the reading in the file
/// `clock`. Without that file, the step would start at the end of the `previous` one.
fn clock_file(files: &Files, previous: ClockStep) {
    let machine = machine_with_data(files);
    machine.step_wall_ms(-3_600_000);
    machine.block_on(Box::pin(async {
        let (broker, _client) = start(&machine, &[]).await;
        pass(&broker, 5).await;
        let step = last_step(&broker);
        assert!(step.from_ms > previous.to_ms + 60_000, "{step:?}");
    }));
}

fn last_step(broker: &TestBroker) -> ClockStep {
    let state = broker.metadata().state();
    state.clock_history().last(BrokerId(1)).unwrap()
}
