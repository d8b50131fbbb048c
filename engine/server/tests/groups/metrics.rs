//! The metrics of consumer groups.

use highwater_server::metrics::Metric;

use super::*;
use crate::metrics::scrape;
use crate::support::batch_of;
use crate::support::quotas::configure;

#[test]
fn a_group_has_lag_members_and_rebalances_until_it_is_deleted() {
    let world = TestRuntime::with_sync_time(1, SYNC);
    world.block_on(async {
        let (broker, _, address) = start_with(&world, NO_DELAY).await;
        let (mut client, id) = (KafkaClient::connect(&world, &address).await, group());
        client.auto_create("t").await;
        client.produce("t", &batch_of(&["v"; 10])).await;
        find(&mut client, 3).await;
        let joined = join(&mut client, 5, "").await;
        sync(&mut client, 3, &joined).await;
        assert_eq!(commit(&mut client, 7, "t", 4, Some(&joined)).await, 0);
        let it = scrape(broker.server()).await;
        assert_eq!(it.get(Metric::GroupLag, &[&id, "t"]), 6);
        assert!(it.has(Metric::GroupLagSeconds, &[&id, "t"]));
        assert_eq!(it.get(Metric::DroppedSeries, &["lag"]), 0);
        assert_eq!(it.get(Metric::GroupMembers, &[&id]), 1);
        assert_eq!(it.get(Metric::Groups, &["Stable", "classic"]), 1);

        leave(&mut client, 3, &joined).await;
        let joined = join(&mut client, 5, "").await;
        sync(&mut client, 3, &joined).await;
        world.sleep(Duration::from_secs(120)).await;
        let it = scrape(broker.server()).await;
        let count = |reason| it.get(Metric::GroupRebalances, &[&id, reason]);
        assert_eq!(["join", "leave", "timeout"].map(count), [2, 1, 1]);
        assert_eq!(it.get(Metric::GroupMembers, &[&id]), 0);

        configure(&mut client, (4, ""), "metrics.max.series", Some("7")).await;
        let it = scrape(broker.server()).await;
        assert!(!it.has(Metric::GroupLag, &[]));
        assert_eq!(it.get(Metric::DroppedSeries, &["group"]), 8);

        configure(&mut client, (4, ""), "metrics.max.series", None).await;
        let request = DeleteGroupsRequest::default().with_groups_names(vec![group()]);
        client.send(ApiKey::DeleteGroups, 2, &request).await;
        let _: DeleteGroupsResponse = client.receive(ApiKey::DeleteGroups, 2).await;
        let it = scrape(broker.server()).await;
        assert!(!it.has(Metric::GroupLag, &[]) && !it.has(Metric::GroupMembers, &[]));
    });
}
