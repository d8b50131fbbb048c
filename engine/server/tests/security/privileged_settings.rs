//! A setting that names a destination, a file or an identity needs ALTER on the cluster.

use highwater_metadata::acl::CLUSTER_NAME;
use highwater_metadata::settings::effective_broker_keys;
use highwater_protocol_kafka::message::messages as m;

use super::audit::take_audited;
use super::*;

const BROKER: i8 = 4;
const DENIED: i16 = 31;
const STORE: &[(&str, &str)] = &[
    ("remote.storage.url", "s3://stolen"),
    ("remote.storage.s3.endpoint", "http://ann.example"),
    ("backup.interval.ms", "1000"),
];

/// Runs `test` with a client of `ann`, who has ALTER_CONFIGS on the cluster.
fn with_ann(test: impl AsyncFnOnce(&Secured, &mut KafkaClient)) {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        secured
            .allow_ann_on(Operation::AlterConfigs, ResourceType::Cluster, CLUSTER_NAME)
            .await;
        test(&secured, &mut secured.log_in("ann").await).await;
    });
}

/// Sends IncrementalAlterConfigs with `operation`, or else AlterConfigs. Returns the error code.
pub(super) async fn alter(
    client: &mut KafkaClient,
    (kind, name): (i8, &'static str),
    operation: Option<i8>,
    configs: &[(&'static str, &str)],
    validate_only: bool,
) -> i16 {
    macro_rules! call {
        ($api:ident, $module:ident, $request:ident, $response:ident $(, $operation:ident)?) => {{
            let configs = configs.iter().map(|&(key, value)| {
                m::$module::AlterableConfig::default()
                    .with_name(key.into())
                    .with_value(Some(value.to_owned().into()))
                    $(.with_config_operation($operation))?
            });
            let resource = m::$module::AlterConfigsResource::default()
                .with_resource_type(kind)
                .with_resource_name(name.into())
                .with_configs(configs.collect());
            let request = m::$request::default()
                .with_resources(vec![resource])
                .with_validate_only(validate_only);
            client.send(ApiKey::$api, 1, &request).await;
            let response: m::$response = client.receive(ApiKey::$api, 1).await;
            response.responses[0].error_code
        }};
    }
    match operation {
        Some(operation) => call!(
            IncrementalAlterConfigs,
            incremental_alter_configs_request,
            IncrementalAlterConfigsRequest,
            IncrementalAlterConfigsResponse,
            operation
        ),
        None => call!(
            AlterConfigs,
            alter_configs_request,
            AlterConfigsRequest,
            AlterConfigsResponse
        ),
    }
}

#[test]
fn the_store_is_not_contacted_without_alter_on_the_cluster() {
    with_ann(async |secured, ann| {
        let requests = || format!("{:?}", secured.world.sim_objects().counts());
        let before = requests();
        for validate_only in [true, false] {
            assert_eq!(
                alter(ann, (BROKER, ""), Some(0), STORE, validate_only).await,
                DENIED
            );
        }
        assert_eq!(requests(), before);
        let messages = Vec::from_iter(
            take_audited(&secured.world)
                .into_iter()
                .map(|it| it.message),
        );
        assert_eq!(messages, ["denied alter on \"cluster:kafka-cluster\""; 2]);

        secured
            .allow_ann_on(Operation::Alter, ResourceType::Cluster, CLUSTER_NAME)
            .await;
        assert_eq!(alter(ann, (BROKER, ""), Some(0), STORE, true).await, 0);
        assert_ne!(requests(), before);
    });
}

#[test]
fn every_operation_on_a_privileged_setting_is_denied() {
    with_ann(async |_, ann| {
        let marked = effective_broker_keys().filter(|key| key.is_privileged);
        for key in marked
            .map(|key| key.name)
            .chain(["mqtt.bridges", "mqtt.mapping.rules"])
        {
            for operation in [None, Some(0), Some(1), Some(2), Some(3)] {
                for (broker, validate_only) in [("", false), ("", true), ("1", false), ("1", true)]
                {
                    let code = alter(
                        ann,
                        (BROKER, broker),
                        operation,
                        &[(key, "")],
                        validate_only,
                    )
                    .await;
                    assert_eq!(code, DENIED, "{key} {operation:?} {broker:?}");
                }
            }
        }
    });
}

#[test]
fn other_settings_need_only_alter_configs_unless_a_privileged_one_would_be_deleted() {
    with_ann(async |secured, ann| {
        let admin = &mut secured.log_in("admin").await;
        let ordinary = &[("log.retention.ms", "1000000")];
        for resource in [(BROKER, ""), (BROKER, "1")] {
            assert_eq!(alter(ann, resource, None, ordinary, false).await, 0);
            assert_eq!(
                alter(admin, resource, Some(0), &STORE[1..2], false).await,
                0
            );
            assert_eq!(alter(ann, resource, None, ordinary, false).await, DENIED);
            assert_eq!(alter(ann, resource, Some(0), ordinary, false).await, 0);
        }
    });
}
