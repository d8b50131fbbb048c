//! The rights that the coordinator of a share group requires, and its audit records.

use super::*;
use crate::support::share_admin::{alter, delete_offsets, describe, heartbeat, offsets};

const GROUP_AUTHORIZATION_FAILED: i16 = 30;

#[test]
fn requests_need_rights_on_the_group_and_on_its_topics() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        let (admin, ann) = (
            &mut secured.log_in("admin").await,
            &mut secured.log_in("ann").await,
        );
        for topic in ["open", "secret"] {
            admin.auto_create(topic).await;
            assert_eq!(alter(admin, topic, 0).await, 0);
        }
        let allow = |operation| secured.allow_ann_on(operation, ResourceType::Group, "g");
        secured.allow_ann(Operation::Describe, "open").await;
        assert_eq!(offsets(ann, None).await, Err(GROUP_AUTHORIZATION_FAILED));

        allow(Operation::Describe).await;
        assert_eq!(offsets(ann, None).await, Ok(vec![(0, 0)]));
        assert_eq!(
            offsets(ann, Some("secret")).await,
            Err(TOPIC_AUTHORIZATION_FAILED)
        );
        assert_eq!(alter(ann, "open", 1).await, GROUP_AUTHORIZATION_FAILED);
        assert_eq!(
            heartbeat(ann, "open", 0).await.error_code,
            GROUP_AUTHORIZATION_FAILED
        );

        allow(Operation::Read).await;
        assert_eq!(alter(ann, "open", 1).await, TOPIC_AUTHORIZATION_FAILED);
        assert_eq!(
            heartbeat(ann, "secret", 0).await.error_code,
            TOPIC_AUTHORIZATION_FAILED
        );
        assert_eq!(
            delete_offsets(ann, "open").await,
            GROUP_AUTHORIZATION_FAILED
        );

        allow(Operation::Delete).await;
        assert_eq!(
            delete_offsets(ann, "open").await,
            TOPIC_AUTHORIZATION_FAILED
        );

        secured.allow_ann(Operation::Read, "open").await;
        world.take_events();
        assert_eq!(
            (
                alter(ann, "open", 1).await,
                delete_offsets(ann, "open").await
            ),
            (0, 0)
        );
        let changes = world
            .take_events()
            .into_iter()
            .filter(|it| it.target == "audit::change");
        let expected =
            ["Alter", "Delete"].map(|it| format!("{it}ShareGroupOffsets on \"group:g\": success"));
        assert_eq!(Vec::from_iter(changes.map(|it| it.message)), expected);

        assert_eq!(describe(ann).await.error_code, 0);
        heartbeat(admin, "secret", 0).await;
        assert_eq!(describe(ann).await.error_code, TOPIC_AUTHORIZATION_FAILED);
    });
}
