//! Random well-formed requests of every API: none may crash the broker, block other clients, or
//! write data that the next startup cannot read.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_protocol_kafka::batch::{self, Codec};
use highwater_protocol_kafka::message::guard::sample::{Sample, put_header};
use highwater_protocol_kafka::message::messages::join_group_request::JoinGroupRequestProtocol;
use highwater_protocol_kafka::message::messages::sync_group_request::SyncGroupRequestAssignment;
use highwater_protocol_kafka::message::messages::{
    GroupId, JoinGroupRequest, JoinGroupResponse, ResponseHeader, SyncGroupRequest,
    SyncGroupResponse,
};
use highwater_protocol_kafka::message::{ApiKey, StrBytes, api};
use highwater_runtime::task::timeout;
use highwater_sim_runtime::{Tear, TestRuntime};
use kafka_protocol::protocol::{Decodable, Encodable};

use crate::support::{KafkaClient, batch_of, start_with};

/// The number of seeds. Each sends `REQUESTS` requests before a restart and again after it.
const SEEDS: u64 = 10;
const REQUESTS: usize = 1_000;

/// A client reconnects after waiting this long for a response.
const PATIENCE: Duration = Duration::from_secs(20);

/// One in this many requests comes from a real group member, so that the random requests have a
/// group to act on.
const MEANT: usize = 20;

/// The strings used as names and config values.
const WORDS: [&str; 12] = [
    "",
    "t",
    "t",
    "g",
    "g",
    "consumer",
    "range",
    "1",
    "1048576",
    "retention.ms",
    "segment.bytes",
    "__consumer_offsets",
];

/// The request generator for one run of the broker.
struct Talk {
    world: TestRuntime,
    words: Vec<String>,
    contents: Vec<Bytes>,
    ids: Vec<[u8; 16]>,
    /// The number of successful SyncGroup requests.
    synced: usize,
}

impl Talk {
    fn new(world: &TestRuntime) -> Self {
        let records = |codec| batch::write(&batch_of(&["a", "b"]), codec).freeze();
        Self {
            world: world.clone(),
            words: WORDS.map(str::to_owned).to_vec(),
            contents: vec![
                records(Codec::None),
                records(Codec::Zstd),
                Bytes::from_static(b"\x00\x01\x00\x00\x00\x01\x00\x01t"),
                Bytes::from_static(b"junk"),
            ],
            ids: Vec::new(),
            synced: 0,
        }
    }

    fn draw(&self, below: usize) -> usize {
        (self.world.draw("requests") % below as u64) as usize
    }

    fn request(&self) -> Bytes {
        let api = &api::APIS[self.draw(api::APIS.len())];
        let key = api.key;
        let versions = usize::try_from(api.served_max - api.served_min).expect("a range") + 1;
        let version = api.served_min + self.draw(versions) as i16;
        let mut draw = || self.world.draw("requests");
        let mut sample = Sample::new(&mut draw);
        (sample.words, sample.contents) = (&self.words, &self.contents);
        sample.ids = &self.ids;
        let body = sample.body(key, version);
        frame(key, version, &body)
    }

    /// Joins group `g` as a static member and, as the leader, sends the assignment.
    async fn mean_it(&mut self, client: &mut KafkaClient) -> Option<()> {
        let (group, instance) = (GroupId(text("g")), Some(text("i")));
        let protocol = JoinGroupRequestProtocol::default()
            .with_name(text("range"))
            .with_metadata(self.contents[2].clone());
        let join = JoinGroupRequest::default()
            .with_group_id(group.clone())
            .with_session_timeout_ms(1_800_000)
            .with_rebalance_timeout_ms(10_000)
            .with_group_instance_id(instance.clone())
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![protocol]);
        let joined: JoinGroupResponse = self.ask(client, ApiKey::JoinGroup, 5, &join).await?;
        // Random requests use this member's id.
        self.words.truncate(WORDS.len());
        self.words.push(joined.member_id.to_string());
        let share = SyncGroupRequestAssignment::default().with_member_id(joined.member_id.clone());
        let sync = SyncGroupRequest::default()
            .with_group_id(group)
            .with_generation_id(joined.generation_id)
            .with_member_id(joined.member_id)
            .with_group_instance_id(instance)
            .with_assignments(vec![share]);
        let response: SyncGroupResponse = self.ask(client, ApiKey::SyncGroup, 3, &sync).await?;
        self.synced += usize::from(response.error_code == 0);
        Some(())
    }

    async fn ask<T: Decodable>(
        &self,
        client: &mut KafkaClient,
        key: ApiKey,
        version: i16,
        request: &impl Encodable,
    ) -> Option<T> {
        let mut body = BytesMut::new();
        request.encode(&mut body, version).expect("it encodes");
        client.write(frame(key, version, &body)).await;
        let mut response = timeout(&self.world, PATIENCE, client.frame()).await??;
        let header = key.response_header_version(version);
        ResponseHeader::decode(&mut response, header).expect("a header");
        Some(T::decode(&mut response, version).expect("a body"))
    }

    async fn go_on(&mut self, address: &str) {
        let mut client = KafkaClient::connect(&self.world, address).await;
        client.auto_create("t").await;
        let topic = client.metadata("t").await.topics.remove(0);
        self.ids = vec![topic.topic_id.into_bytes(), [0; 16]];
        for _ in 0..REQUESTS {
            let responded = if self.draw(MEANT) == 0 {
                self.mean_it(&mut client).await
            } else {
                client.write(self.request()).await;
                let response = timeout(&self.world, PATIENCE, client.frame()).await;
                response.flatten().map(drop)
            };
            if responded.is_none() {
                client = KafkaClient::connect(&self.world, address).await;
            }
        }
    }
}

/// Builds a request frame whose client id has the maximum length and is not UTF-8.
fn frame(key: ApiKey, version: i16, body: &[u8]) -> Bytes {
    let mut frame = BytesMut::from(&[0; 4][..]);
    put_header(key, version, Some(&[0xff; i16::MAX as usize]), &mut frame);
    frame.put_slice(body);
    let len = u32::try_from(frame.len() - 4).expect("requests are small");
    frame[..4].copy_from_slice(&len.to_be_bytes());
    frame.freeze()
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Prints the seed when a test fails.
struct Told(u64);

impl Drop for Told {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {}", self.0);
        }
    }
}

#[test]
fn no_request_crashes_the_broker_or_breaks_its_next_startup() {
    let mut synced = 0;
    for seed in 0..SEEDS {
        let _told = Told(seed);
        let mut world = TestRuntime::new(seed);
        for _ in 0..2 {
            world.block_on(async {
                let no_delay = [("group.initial.rebalance.delay.ms", "0")];
                let (_broker, report, address) = start_with(&world, &no_delay).await;
                assert!(report.offline.is_empty(), "{:?}", report.offline);
                let mut talk = Talk::new(&world);
                talk.go_on(&address).await;
                synced += talk.synced;
                let mut client = KafkaClient::connect(&world, &address).await;
                client.auto_create("other").await;
                let code = client.produce("other", &batch_of(&["a"])).await.error_code;
                assert_eq!(code, 0);
            });
            world = world.power_loss(Tear {
                unit: 512,
                keep_percent: 50,
            });
        }
    }
    assert!(synced > 100, "only {synced} SyncGroup requests succeeded");
}
