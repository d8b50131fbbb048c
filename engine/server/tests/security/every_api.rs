//! Random requests of every API and version, from a user without rights and before a login.

use bytes::{BufMut, Bytes, BytesMut};
use highwater_protocol_kafka::batch::{self, Codec};
use highwater_protocol_kafka::message::api::APIS;
use highwater_protocol_kafka::message::guard::sample::{Sample, put_header};
use highwater_protocol_kafka::message::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use highwater_protocol_kafka::message::messages::{
    GroupId, InitProducerIdRequest, InitProducerIdResponse, OffsetCommitRequest,
    OffsetCommitResponse, TransactionalId,
};
use highwater_runtime::task::timeout;

use super::*;

/// The APIs that need no right, or that only list what the user may describe. Every other API must
/// deny at least one request in each version.
const NEVER_DENIED: [ApiKey; 10] = [
    ApiKey::ApiVersions,
    ApiKey::SaslHandshake,
    ApiKey::SaslAuthenticate,
    ApiKey::CreateDelegationToken,
    ApiKey::RenewDelegationToken,
    ApiKey::ExpireDelegationToken,
    ApiKey::DescribeDelegationToken,
    ApiKey::DescribeCluster,
    ApiKey::ListGroups,
    ApiKey::ListTransactions,
];

/// Part of every name and value that `ann` does not know.
const HIDDEN: &str = "hidden";

const REQUESTS_PER_VERSION: usize = 150;

pub(super) fn versions() -> impl Iterator<Item = (ApiKey, i16)> {
    APIS.iter()
        .flat_map(|api| (api.served_min..=api.served_max).map(|version| (api.key, version)))
}

/// A request about the topic, group or transactional id `known`, or about one that does not exist.
pub(super) fn random_request(secured: &Secured, key: ApiKey, version: i16) -> Bytes {
    let words = ["known", "known", "new", "1"].map(str::to_owned);
    let contents = [batch::write(&batch_of(&["a"]), Codec::None).freeze()];
    let mut ids: Vec<[u8; 16]> = secured
        .broker
        .catalog()
        .topics()
        .map(|it| it.id.0)
        .collect();
    // Some versions have a field for the id that must not be used.
    ids.extend([[0; 16]; 4]);
    let mut draw = || secured.world.draw("requests");
    let mut sample = Sample::new(&mut draw);
    (sample.words, sample.contents, sample.ids) = (&words, &contents, &ids);
    let mut frame = BytesMut::from(&[0; 4][..]);
    put_header(key, version, Some(b"test"), &mut frame);
    frame.put_slice(&sample.body(key, version));
    let len = u32::try_from(frame.len() - 4).unwrap();
    frame[..4].copy_from_slice(&len.to_be_bytes());
    frame.freeze()
}

/// Creates a topic with a record, a group with an offset and a transactional id, all called `name`.
pub(super) async fn populate(admin: &mut KafkaClient, name: &'static str) {
    admin.auto_create(name).await;
    assert_eq!(
        admin.produce(name, &batch_of(&[HIDDEN])).await.error_code,
        0
    );
    let text = StrBytes::from_static_str;
    let offset =
        OffsetCommitRequestPartition::default().with_committed_metadata(Some(text(HIDDEN)));
    let topic = OffsetCommitRequestTopic::default()
        .with_name(support::name(name))
        .with_partitions(vec![offset]);
    let commit = OffsetCommitRequest::default()
        .with_group_id(GroupId(text(name)))
        .with_topics(vec![topic]);
    admin.send(ApiKey::OffsetCommit, 8, &commit).await;
    let response: OffsetCommitResponse = admin.receive(ApiKey::OffsetCommit, 8).await;
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(text(name))))
        .with_transaction_timeout_ms(60_000);
    admin.send(ApiKey::InitProducerId, 4, &init).await;
    let response: InitProducerIdResponse = admin.receive(ApiKey::InitProducerId, 4).await;
    assert_eq!(response.error_code, 0);
}

/// The metadata and the end offsets of all logs, including those of the coordinators.
fn state(broker: &TestBroker) -> impl PartialEq + std::fmt::Debug + use<> {
    let catalog = broker.catalog();
    let ends: Vec<_> = catalog.partitions().map(|it| it.offsets().end).collect();
    let mut records = broker.metadata().state().records();
    records.retain(|it| !matches!(it, highwater_metadata::MetadataRecord::ClusterRan { .. }));
    (records, ends)
}

#[test]
fn a_user_without_rights_is_denied_by_every_api_and_neither_changes_nor_learns_anything() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        let mut admin = secured.log_in("admin").await;
        for name in ["known", HIDDEN] {
            populate(&mut admin, name).await;
        }
        let (before, mut ann) = (state(&secured.broker), secured.log_in("ann").await);
        for (key, version) in versions() {
            // Denials are logged at a limited rate.
            world.sleep(Duration::from_secs(1)).await;
            world.take_log();
            for _ in 0..REQUESTS_PER_VERSION {
                ann.write(random_request(&secured, key, version)).await;
                match timeout(&world, Duration::from_secs(1), ann.frame()).await {
                    Some(Some(response)) => {
                        let response = String::from_utf8_lossy(&response);
                        assert!(
                            !response.contains(HIDDEN),
                            "{key:?} v{version}: {response:?}"
                        );
                    }
                    // A Produce request with acks=0, or a request that the broker cannot decode.
                    Some(None) | None => ann = secured.log_in("ann").await,
                }
            }
            let log = world.take_log().concat();
            assert!(!log.contains("bug, please report"), "{log}");
            let has_rule = log.contains("denied ") || NEVER_DENIED.contains(&key);
            assert!(
                has_rule,
                "{key:?} v{version} is served without an authorization rule"
            );
            assert_eq!(state(&secured.broker), before, "{key:?} v{version}");
        }
    });
}

#[test]
fn no_other_api_is_served_before_or_during_a_login() {
    let world = TestRuntime::new(2);
    world.block_on(async {
        let secured = Secured::start(&world, &[("super.users", "User:ANONYMOUS")]).await;
        let of_login = [
            ApiKey::ApiVersions,
            ApiKey::SaslHandshake,
            ApiKey::SaslAuthenticate,
        ];
        for (key, version) in versions().filter(|(key, _)| !of_login.contains(key)) {
            for has_begun in [false, true] {
                let mut client = secured.connect().await;
                if has_begun {
                    assert_eq!(handshake(&mut client, "SCRAM-SHA-256").await, 0);
                }
                client.write(random_request(&secured, key, version)).await;
                assert_eq!(client.frame().await, None, "{key:?} v{version}");
            }
        }
    });
}
