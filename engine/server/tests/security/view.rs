//! The cluster view shows a user only what Kafka requests would.

use highwater_metadata::acl::CLUSTER_NAME;
use highwater_server::cluster_view::ViewError;

use super::*;
use crate::support::consumer::assignment;

async fn allow(secured: &Secured, operation: Operation, kind: ResourceType, name: &str) {
    let acl = Arc::new(Acl {
        resource_type: kind,
        name: name.to_owned(),
        pattern: PatternType::Literal,
        principal: "User:ann".to_owned(),
        host: "*".to_owned(),
        operation,
        permission: Permission::Allow,
    });
    secured.broker.metadata().create_acls(&[acl]).await.unwrap();
}

/// The groups `g` and `hidden` consume the topics `t` and `secret`, with a lag of 2 in each. `ann`
/// may describe `g` and `t`.
async fn start(world: &TestRuntime) -> Secured {
    let secured = Secured::start(world, &[("offsets.topic.num.partitions", "2")]).await;
    let mut admin = secured.log_in("admin").await;
    for topic in ["t", "secret"] {
        admin.auto_create(topic).await;
        admin.produce(topic, &batch_of(&["a", "b"])).await;
        for group in ["g", "hidden"] {
            assert_eq!(admin.commit(group, topic, 0).await, 0);
        }
    }
    admin
        .join_alone("g", assignment(&["secret", "t"], &[0]))
        .await;
    secured.allow_ann(Operation::Describe, "t").await;
    allow(&secured, Operation::Describe, ResourceType::Group, "g").await;
    secured
}

#[test]
fn other_topics_and_groups_are_neither_named_nor_counted() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = start(&world).await;
        let (view, ann) = (
            secured.broker.server().cluster_view(),
            secured.broker.identity("ann"),
        );
        let cluster = view.cluster(&ann).await;
        assert_eq!(
            (cluster.topics, cluster.partitions, cluster.groups),
            (1, 1, Some(1))
        );
        assert_eq!(
            (cluster.brokers[0].leaders, cluster.brokers[0].replicas),
            (1, 1)
        );
        assert!(
            view.topics(&ann)
                .await
                .topics
                .iter()
                .map(|it| &it.name)
                .eq(["t"])
        );
        let topic = view.topic(&ann, "t").await.unwrap();
        assert!(
            topic.partitions[0]
                .groups
                .iter()
                .map(|it| &it.group)
                .eq(["g"])
        );
        let groups = view.groups(&ann).await.groups;
        assert_eq!(groups.len(), 1);
        assert_eq!(
            (groups[0].topics.join(","), groups[0].lag),
            ("t".into(), Some(2))
        );
        let group = view.group(&ann, "g").await.unwrap();
        assert!(
            group.members[0]
                .assignment
                .iter()
                .map(|it| &it.topic)
                .eq(["t"])
        );
        assert!(group.offsets.iter().map(|it| &it.topic).eq(["t"]));
        assert_eq!(group.lag, Some(2));

        let group = view
            .group(&secured.broker.identity("admin"), "g")
            .await
            .unwrap();
        assert_eq!((group.lag, group.members[0].assignment.len()), (Some(4), 2));
    });
}

#[test]
fn a_denial_is_logged_and_does_not_reveal_whether_the_resource_exists() {
    let world = TestRuntime::new(2);
    world.block_on(async {
        let secured = start(&world).await;
        let (view, ann) = (
            secured.broker.server().cluster_view(),
            secured.broker.identity("ann"),
        );
        for (topic, group) in [("secret", "hidden"), ("absent", "absent")] {
            assert_eq!(view.topic(&ann, topic).await.err(), Some(ViewError::Denied));
            assert_eq!(view.group(&ann, group).await.err(), Some(ViewError::Denied));
        }
        let log = world.take_log_with_fields();
        assert!(
            log.contains(r#""topic:secret" sequence=0 principal=User:ann"#),
            "{log}"
        );
        secured.allow_ann(Operation::Describe, "absent").await;
        assert_eq!(
            view.topic(&ann, "absent").await.err(),
            Some(ViewError::NotFound)
        );
    });
}

#[test]
fn settings_sizes_and_broker_status_need_their_own_rights() {
    let world = TestRuntime::new(3);
    world.block_on(async {
        let secured = start(&world).await;
        let (view, ann) = (
            secured.broker.server().cluster_view(),
            secured.broker.identity("ann"),
        );
        let shown = async || {
            let broker = view.cluster(&ann).await.brokers.remove(0);
            let summary = view.topics(&ann).await.topics.remove(0);
            let topic = view.topic(&ann, "t").await.unwrap();
            let partition = &topic.partitions[0];
            let settings = [
                topic.settings.is_some(),
                summary.cleanup_policy.is_some(),
                partition.min_isr.is_some(),
            ];
            let cluster = [
                broker.status.is_some(),
                broker.is_voter.is_some(),
                summary.bytes.is_some(),
                partition.replicas[0].bytes.is_some(),
                topic.mqtt_filters.is_some(),
            ];
            (settings, cluster, [topic.can_read, topic.can_write])
        };
        assert_eq!(shown().await, ([false; 3], [false; 5], [false; 2]));
        secured.allow_ann(Operation::DescribeConfigs, "t").await;
        secured.allow_ann(Operation::Read, "t").await;
        assert_eq!(shown().await, ([true; 3], [false; 5], [true, false]));
        allow(
            &secured,
            Operation::Describe,
            ResourceType::Cluster,
            CLUSTER_NAME,
        )
        .await;
        secured.allow_ann(Operation::Write, "t").await;
        assert_eq!(shown().await, ([true; 3], [true; 5], [true; 2]));
    });
}
