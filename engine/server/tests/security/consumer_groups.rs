//! A member of a consumer group (KIP-848) learns only of the topics that it may describe.

use super::*;
use crate::support::consumer::{following, joining};

/// `ann` may read the group `g` and the topic `open`, but not the topic `secret`.
async fn ann_and_admin(secured: &Secured) -> (KafkaClient, KafkaClient) {
    let mut admin = secured.log_in("admin").await;
    admin.auto_create("open").await;
    admin.auto_create("secret").await;
    secured.allow_ann(Operation::Read, "open").await;
    secured
        .allow_ann_on(Operation::Read, ResourceType::Group, "g")
        .await;
    (secured.log_in("ann").await, admin)
}

#[test]
fn a_regular_expression_matches_a_topic_once_the_member_may_describe_it() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        let (mut ann, _) = ann_and_admin(&secured).await;
        let by_name = ann.heartbeat(&joining("a", &["open", "secret"])).await;
        assert_eq!(by_name.error_code, TOPIC_AUTHORIZATION_FAILED);

        let regex = Some(StrBytes::from_static_str("open|secret"));
        let joined = ann
            .heartbeat(&joining("a", &[]).with_subscribed_topic_regex(regex))
            .await;
        assert_eq!(
            joined.assignment.as_ref().unwrap().topic_partitions.len(),
            1
        );

        secured.allow_ann(Operation::Describe, "secret").await;
        // The coordinator limits how often it evaluates a regular expression.
        world.sleep(Duration::from_secs(20)).await;
        let response = ann.heartbeat(&following(&joined)).await;
        assert_eq!(response.assignment.unwrap().topic_partitions.len(), 2);
    });
}

#[test]
fn a_group_that_is_assigned_a_hidden_topic_is_not_described() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        let (mut ann, mut admin) = ann_and_admin(&secured).await;
        ann.heartbeat(&joining("a", &["open"])).await;
        assert_eq!(ann.consumer_group("g").await.members.len(), 1);

        admin.heartbeat(&joining("b", &["secret"])).await;
        let group = ann.consumer_group("g").await;
        assert_eq!(
            (group.error_code, group.members.len()),
            (TOPIC_AUTHORIZATION_FAILED, 0)
        );
    });
}
