//! The rights that ShareFetch and ShareAcknowledge need.

use super::*;
use crate::support::share::{ACCEPT, ShareConsumer};

#[test]
fn a_share_fetch_needs_read_on_the_group_and_the_topic_for_as_long_as_it_waits() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        let mut admin = secured.log_in("admin").await;
        admin.auto_create("t").await;
        admin.produce("t", &batch_of(&["before"])).await;
        let mut admin = ShareConsumer::from_earliest(admin, "g", "admin", "t").await;
        secured.allow_ann(Operation::Describe, "t").await;
        let mut ann = ShareConsumer::new(secured.log_in("ann").await, "g", "ann", "t").await;
        assert_eq!(ann.fetch(0).await.error, 30, "GROUP_AUTHORIZATION_FAILED");
        secured
            .allow_ann_on(Operation::Read, ResourceType::Group, "g")
            .await;
        assert_eq!(ann.fetch(0).await.error, TOPIC_AUTHORIZATION_FAILED);
        assert_eq!(
            ann.acknowledge(&[(0, 0, ACCEPT)]).await,
            TOPIC_AUTHORIZATION_FAILED
        );
        secured.allow_ann(Operation::Read, "t").await;
        ann.take().await;

        ann.send_fetch(20_000, &[]).await;
        world.sleep(Duration::from_secs(1)).await;
        secured
            .broker
            .metadata()
            .delete_acls(&[AclFilter::default()])
            .await
            .unwrap();
        admin.client.produce("t", &batch_of(&["after"])).await;
        assert_eq!(ann.fetched().await.batches, []);
        assert_eq!(admin.take().await.acquired, [(1, 1, 1)]);
    });
}
