//! The cluster level: its initial value, finalizing, what it gates, and nodes that do not support it.

use highwater_metadata::{ConfigsChange, MetadataRecord};
use highwater_protocol_admin::DescribeUpgrade;
use highwater_protocol_kafka::message::api::LEVEL_FEATURE;
use highwater_protocol_kafka::message::messages::update_features_request::FeatureUpdateKey;
use highwater_protocol_kafka::message::messages::{
    ApiVersionsRequest, ApiVersionsResponse, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use highwater_protocol_peer::{PeerRejection, Registration};
use highwater_server::Server;
use highwater_server::metrics::Metric;
use highwater_types::{ClusterLevel, LevelRange, Release, UpgradeBlocker};

use super::rebalance::call_broker;
use super::*;
use crate::metrics::scrape;
use crate::support::quotas::configure;

/// The highest levels of two releases.
const OLD: ClusterLevel = ClusterLevel::LATEST;
const NEW: ClusterLevel = ClusterLevel::TESTING;

const INVALID_UPDATE_VERSION: i16 = 95;

fn node_config(
    node: u8,
    count: u8,
    max: ClusterLevel,
    initial: Option<ClusterLevel>,
) -> NodeConfig {
    let (max, initial) = (max.to_string(), initial.map(|it| it.to_string()));
    let mut settings = vec![("testing.cluster.level.max", &*max)];
    settings.extend(initial.as_deref().map(|it| ("initial.cluster.level", it)));
    match count {
        1 => NodeConfig::single_node(&settings),
        _ => NodeConfig::member(node, count, &settings),
    }
}

/// Starts a node for each of `releases`. Node 1 is the controller.
async fn start(
    world: &TestRuntime,
    releases: &[ClusterLevel],
    initial: Option<ClusterLevel>,
) -> Vec<TestBroker> {
    let configs = (1..)
        .zip(releases)
        .map(|(node, max)| node_config(node, releases.len() as u8, *max, initial));
    let brokers = TestCluster::start_nodes(world, configs)
        .await
        .brokers()
        .to_vec();
    world.sleep(Duration::from_secs(2)).await;
    assert!(brokers[0].metadata().is_controller());
    brokers
}

async fn connect(broker: &TestBroker) -> KafkaClient {
    KafkaClient::connect(broker.machine(), &broker.kafka_address()).await
}

fn update_to(level: ClusterLevel) -> UpdateFeaturesRequest {
    let update = FeatureUpdateKey::default()
        .with_feature(StrBytes::from_static_str(LEVEL_FEATURE))
        .with_max_version_level(level.0.into());
    UpdateFeaturesRequest::default().with_feature_updates(vec![update])
}

/// Returns the error code and message.
async fn update(
    broker: &TestBroker,
    version: i16,
    request: UpdateFeaturesRequest,
) -> (i16, String) {
    let mut client = connect(broker).await;
    client.send(ApiKey::UpdateFeatures, version, &request).await;
    let response: UpdateFeaturesResponse = client.receive(ApiKey::UpdateFeatures, version).await;
    (
        response.error_code,
        response.error_message.unwrap_or_default().to_string(),
    )
}

async fn finalize(broker: &TestBroker) {
    assert_eq!(update(broker, 1, update_to(NEW)).await, (0, String::new()));
}

/// Checks everything that shows the level of `broker` to clients.
async fn expect_level(broker: &TestBroker, level: ClusterLevel) {
    let (mut client, word) = (connect(broker).await, StrBytes::from_static_str("a"));
    let request = ApiVersionsRequest::default()
        .with_client_software_name(word.clone())
        .with_client_software_version(word);
    client.send(ApiKey::ApiVersions, 3, &request).await;
    let response: ApiVersionsResponse = client.receive(ApiKey::ApiVersions, 3).await;
    let feature = response
        .finalized_features
        .iter()
        .find(|it| &*it.name == LEVEL_FEATURE);
    assert_eq!(feature.unwrap().max_version_level, i16::from(level.0));
    assert_eq!(response.finalized_features_epoch, i64::from(level.0));
    assert_eq!(
        scrape(broker.server()).await.get(Metric::Level, &[]),
        u64::from(level.0)
    );
}

async fn expect_old_release_rejected(machine: &TestRuntime, node: u8, count: u8) {
    let started = Server::start(machine.handle(), node_config(node, count, OLD, None).broker);
    let error = timeout(machine, LIMIT, started)
        .await
        .expect("startup ends")
        .err();
    assert!(
        matches!(error, Some(StartError::Level(it)) if it.level == NEW),
        "{error:?}"
    );
}

#[test]
fn a_new_cluster_starts_at_the_common_or_the_configured_level() {
    for (releases, initial, expected) in [
        (&[NEW][..], None, NEW),
        (&[NEW, NEW, NEW], None, NEW),
        (&[NEW, NEW, OLD], None, OLD),
        (&[OLD, NEW, NEW], None, OLD),
        (&[NEW, NEW, NEW], Some(OLD), OLD),
    ] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            for broker in start(&world, releases, initial).await {
                expect_level(&broker, expected).await;
            }
        });
    }
}

#[test]
fn a_single_node_can_be_rolled_back_until_it_is_finalized() {
    let world = TestRuntime::new(2);
    world.block_on(async {
        let mut broker = start(&world, &[OLD], None).await.remove(0);
        for max in [NEW, OLD, NEW] {
            broker =
                TestBroker::start(&broker.machine().kill(), node_config(1, 1, max, None)).await;
            expect_level(&broker, OLD).await;
            assert_eq!(
                scrape(broker.server()).await.get(Metric::LevelMax, &[]),
                u64::from(max.0)
            );
        }
        finalize(&broker).await;
        expect_old_release_rejected(&broker.machine().power_loss(Tear::default()), 1, 1).await;
    });
}

#[test]
fn a_forwarded_update_is_audited_and_applied_everywhere_unless_it_only_validates() {
    let world = TestRuntime::new(3);
    world.block_on(async {
        let brokers = start(&world, &[NEW; 3], Some(OLD)).await;
        for (validate_only, level) in [(true, OLD), (false, NEW)] {
            let request = update_to(NEW).with_validate_only(validate_only);
            assert_eq!(update(&brokers[1], 1, request).await.0, 0);
            for broker in &brokers {
                assert_eq!(broker.level(), level);
            }
            let events = brokers[1].machine().take_events();
            let audited = events
                .iter()
                .filter(|it| it.field("action") == Some("UpdateFeatures"));
            assert_eq!(audited.count(), usize::from(!validate_only));
        }
    });
}

#[test]
fn an_old_or_fenced_broker_blocks_finalizing() {
    let world = TestRuntime::new(4);
    world.block_on(async {
        let brokers = start(&world, &[NEW, NEW, OLD], None).await;
        let expect_blocked = async |blocker: UpgradeBlocker| {
            let status = call_broker(&brokers[1], DescribeUpgrade {}).await.unwrap();
            assert_eq!(status.blockers(status.target()), [blocker]);
            let (code, why) = update(&brokers[1], 0, update_to(NEW)).await;
            assert_eq!(code, INVALID_UPDATE_VERSION);
            assert!(why.contains(&blocker.to_string()), "{why}");
        };
        expect_blocked(UpgradeBlocker::Unsupported(
            BrokerId(3),
            LevelRange::up_to(OLD),
        ))
        .await;
        let upgraded =
            TestBroker::start(&brokers[2].machine().kill(), node_config(3, 3, NEW, None)).await;
        let _machine = upgraded.machine().kill();
        world.sleep(LIMIT).await;
        expect_blocked(UpgradeBlocker::Fenced(BrokerId(3))).await;
    });
}

#[test]
fn an_invalid_update_changes_nothing() {
    let world = TestRuntime::new(5);
    world.block_on(async {
        let broker = start(&world, &[NEW], Some(OLD)).await.remove(0);
        let valid = update_to(NEW).feature_updates.remove(0);
        let to = |level| valid.clone().with_max_version_level(level);
        for updates in [
            vec![to(0).with_upgrade_type(3)],
            vec![to(-1)],
            vec![to(valid.max_version_level + 1)],
            vec![to(valid.max_version_level + 256)],
            vec![valid.clone().with_upgrade_type(2)],
            vec![valid.clone(), to(1).with_feature("metadata.version".into())],
        ] {
            let request = update_to(NEW).with_feature_updates(updates.clone());
            assert_eq!(
                update(&broker, 1, request).await.0,
                INVALID_UPDATE_VERSION,
                "{updates:?}"
            );
            assert_eq!(broker.level(), OLD);
        }
    });
}

#[test]
fn a_new_setting_is_rejected_until_the_upgrade_is_finalized() {
    let world = TestRuntime::new(6);
    world.block_on(async {
        let broker = start(&world, &[NEW], Some(OLD)).await.remove(0);
        let configs = [(
            "testing.next.level.label".to_owned(),
            Some("earliest".to_owned()),
        )];
        let (metadata, by) = (broker.metadata(), broker.identity("ANONYMOUS"));
        let alter =
            || metadata.alter_group_configs("g", ConfigsChange::Replace(&configs), &by, false);
        let why = alter().await.map(drop).unwrap_err().to_string();
        assert!(why.contains("highwater cluster upgrade finalize"), "{why}");
        finalize(&broker).await;
        alter().await.unwrap();
    });
}

#[test]
fn a_new_record_is_written_only_once_the_upgrade_is_finalized() {
    let world = TestRuntime::new(13);
    world.block_on(async {
        let has_marker = |broker: &TestBroker| {
            let records = broker.metadata().state().records();
            records.contains(&MetadataRecord::TestingMarker)
        };
        let brokers = start(&world, &[NEW; 3], Some(OLD)).await;
        assert!(!brokers.iter().any(has_marker));
        finalize(&brokers[0]).await;
        assert!(brokers.iter().all(has_marker));
    });
}

#[test]
fn a_feature_of_kafka_can_be_set_only_to_its_level() {
    let world = TestRuntime::new(14);
    world.block_on(async {
        let broker = start(&world, &[OLD], None).await.remove(0);
        for version in 0..=3 {
            let mut request = update_to(ClusterLevel(version));
            request.feature_updates[0].feature = "share.version".into();
            let (code, why) = update(&broker, 2, request).await;
            assert_eq!(code == 0, version == 2, "{why}");
        }
    });
}

#[test]
fn api_versions_5_checks_the_node_id_unless_writes_are_forwarded() {
    const REBOOTSTRAP_REQUIRED: i16 = 129;
    let world = TestRuntime::new(7);
    world.block_on(async {
        let broker = start(&world, &[NEW], Some(OLD)).await.remove(0);
        let mut client = connect(&broker).await;
        let this = broker.metadata().state().cluster_id().to_string();
        for (forwards, other_node) in [("false", REBOOTSTRAP_REQUIRED), ("true", 0)] {
            configure(&mut client, (4, ""), "forward_writes", Some(forwards)).await;
            for (cluster, node, expected) in [
                (&*this, 1, 0),
                (&*this, 2, other_node),
                ("other", 1, REBOOTSTRAP_REQUIRED),
            ] {
                let request = ApiVersionsRequest::default()
                    .with_client_software_name("a".into())
                    .with_client_software_version("1".into())
                    .with_cluster_id(Some(cluster.to_owned().into()))
                    .with_node_id(node);
                client.send(ApiKey::ApiVersions, 5, &request).await;
                let response: ApiVersionsResponse = client.receive(ApiKey::ApiVersions, 5).await;
                assert_eq!(response.error_code, expected, "{forwards} {cluster} {node}");
            }
        }
    });
}

#[test]
fn an_old_release_cannot_join() {
    let world = TestRuntime::new(9);
    world.block_on(async {
        let brokers = start(&world, &[NEW; 3], None).await;
        expect_old_release_rejected(&world.machine(4), 4, 4).await;
        assert_eq!(brokers[0].metadata().upgrade_status().nodes.len(), 3);
    });
}

#[test]
fn an_old_release_cannot_register() {
    let world = TestRuntime::new(10);
    world.block_on(async {
        let brokers = start(&world, &[NEW; 3], None).await;
        let known = brokers[0]
            .metadata()
            .state()
            .broker(BrokerId(1))
            .unwrap()
            .clone();
        let request = Registration {
            node: known.id,
            incarnation: known.incarnation,
            endpoints: known.endpoints.clone(),
            address: known.address.clone(),
            rack: None,
            release: Release::current(LevelRange::up_to(OLD)),
            clean: true,
            is_unverified: false,
            earlier_incarnations: Vec::new(),
            deletion_inputs: Default::default(),
        };
        assert_eq!(
            call_broker(&brokers[0], request).await,
            Err(PeerRejection::UnsupportedLevel(NEW))
        );
    });
}

#[test]
fn a_node_that_missed_the_finalization_starts_only_with_the_new_release() {
    let world = TestRuntime::new(11);
    world.block_on(async {
        let brokers = start(&world, &[NEW; 3], Some(OLD)).await;
        let machine = brokers[2].machine().power_loss(Tear::default());
        // The controller has not fenced it yet.
        brokers[0]
            .metadata()
            .finalize_level(NEW, false)
            .await
            .unwrap();
        expect_old_release_rejected(&machine, 3, 3).await;
        let broker = TestBroker::start(&machine.kill(), node_config(3, 3, NEW, None)).await;
        expect_level(&broker, NEW).await;
    });
}

#[test]
fn a_broker_with_a_full_disk_stays_at_the_old_level_until_it_can_record_the_new_one() {
    for is_rolled_back in [false, true] {
        let world = TestRuntime::new(12);
        world.block_on(async {
            let broker = start(&world, &[NEW], Some(OLD)).await.remove(0);
            let machine = broker.machine();
            // The guard delays the publication, so that the disk fills up after the commit.
            let guard = broker.metadata().changes().await;
            broker.metadata().finalize_level(NEW, false).await.unwrap();
            machine.sim_disk().set_free(0);
            drop(guard);
            world.sleep(LIMIT).await;
            assert_eq!(machine.marked("upgrade.level-write-failed"), 1);
            expect_level(&broker, OLD).await;
            machine.sim_disk().set_free(1 << 30);
            if is_rolled_back {
                // Only the Raft log has the new level.
                return expect_old_release_rejected(&machine.kill(), 1, 1).await;
            }
            world.sleep(LIMIT).await;
            expect_level(&broker, NEW).await;
        });
    }
}
