//! The backup and the restore of a share group.

use highwater_recovery::{RestoreOptions, restore};
use highwater_runtime::ObjectsConfig;

use super::backups::back_up;
use super::*;
use crate::support::share::{ACCEPT, ShareConsumer};
use crate::support::share_admin::{alter, offsets};

#[test]
fn a_restored_group_gets_the_records_that_it_had_not_accepted_and_all_new_ones() {
    run(async |world| {
        let client = &mut world.cluster.kafka_client(1).await;
        for (topic, start) in [("t", 0), ("beyond", 100)] {
            world.create(topic, 1, "").await;
            client.produce(topic, &batch_of(&["x"; 6])).await;
            assert_eq!(alter(client, topic, start).await, 0);
        }
        let mut member = ShareConsumer::new(world.client("t").await, "g", "a", "t").await;
        member.join().await;
        member.take().await;
        assert_eq!(
            member.acknowledge(&[(0, 1, ACCEPT), (3, 4, ACCEPT)]).await,
            0
        );
        back_up(world, false).await;

        let machine = world.runtime.isolated_machine(2, Duration::ZERO);
        let options = RestoreOptions {
            store: ObjectsConfig {
                url: SETTINGS[0].1.to_owned(),
                ..ObjectsConfig::default()
            },
            tier_store: None,
            cluster_id: None,
            backup: None,
            topics: Vec::new(),
            node_id: highwater_types::BrokerId(1),
            is_drill: true,
            salvages: false,
            checks_space: true,
            supported: highwater_types::LevelRange::RELEASED,
        };
        restore(&machine, &options, &|_, _| true).await.unwrap();
        let machine = machine.kill();
        let broker = Box::pin(TestBroker::start(
            &machine,
            NodeConfig::single_node(SETTINGS),
        ))
        .await;
        world.settle().await;

        let mut client = KafkaClient::connect(&machine, &broker.kafka_address()).await;
        for (topic, start_and_lag) in [("t", (2, 3)), ("beyond", (6, 1))] {
            client.produce(topic, &batch_of(&["new"])).await;
            assert_eq!(
                offsets(&mut client, Some(topic)).await,
                Ok(vec![start_and_lag])
            );
        }
        let mut member = ShareConsumer::new(client, "g", "a", "t").await;
        let acquired = member.take().await.acquired.into_iter();
        assert_eq!(
            Vec::from_iter(acquired.flat_map(|it| it.0..=it.1)),
            [2, 5, 6]
        );
    });
}
