//! A site that pushes to a centre and gets commands from it.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use highwater_metadata::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use highwater_protocol_admin::links::{AddLink, DescribeLinks, LinkStatus, RemoveLink};
use highwater_protocol_admin::sites::{DescribeSites, ForgetSite, SiteStatus};
use highwater_protocol_mqtt::{Packet, Properties, Property, Publish, Sender, Version};
use highwater_testbed::{MqttClient, TestRuntime, message};
use highwater_types::{LinkDefinition, LinkDirection, LinkLogin, NamePatterns};

use super::push::{HUB, MESSAGES, Node, SITE};

struct Fleet {
    runtime: TestRuntime,
    site: Node,
    centre: Node,
}

impl Fleet {
    /// `settings` are the centre's.
    async fn start(runtime: &TestRuntime, settings: &[(&str, &str)]) -> Self {
        Self {
            runtime: runtime.clone(),
            site: Node::start(runtime, SITE, &[]).await,
            centre: Node::start(&runtime.machine(HUB), HUB, settings).await,
        }
    }

    async fn put_link(&self, down: &[&str]) {
        let definition = LinkDefinition {
            name: "up".to_owned(),
            bootstrap: vec![format!("10.0.0.{HUB}:9092")],
            topics: NamePatterns::parse(MESSAGES),
            direction: LinkDirection::Push {
                prefix: String::new(),
                codec: 0,
                drops_oldest: false,
                down: Vec::from_iter(down.iter().map(|filter| (*filter).to_owned())),
            },
            bytes_per_s_max: None,
            login: LinkLogin::default(),
        };
        let added = self
            .site
            .admin(AddLink {
                definition,
                replaces: true,
            })
            .await;
        added.expect("the link is valid");
        self.pass(15).await;
    }

    async fn pass(&self, seconds: u64) {
        self.runtime.sleep(Duration::from_secs(seconds)).await;
    }

    async fn link(&self) -> LinkStatus {
        let links = self.site.admin(DescribeLinks { name: None }).await;
        links.expect("it needs no controller").remove(0)
    }

    async fn sites(&self) -> Vec<SiteStatus> {
        self.centre
            .admin(DescribeSites {})
            .await
            .expect("it needs no controller")
    }

    fn set_connected(&self, is_connected: bool) {
        for (from, to) in [(SITE, HUB), (HUB, SITE)] {
            if is_connected {
                self.runtime.sim_net().unblock(from, to);
            } else {
                self.runtime.sim_net().block(from, to);
            }
        }
    }

    async fn allow(&self, operation: Operation, filter: &str) {
        let (metadata, acl) = (
            self.centre.broker.server().broker().metadata(),
            acl(operation, filter),
        );
        metadata
            .create_acls(&[Arc::new(acl)])
            .await
            .expect("it is valid");
    }
}

fn acl(operation: Operation, filter: &str) -> Acl {
    Acl {
        resource_type: ResourceType::MqttTopic,
        name: filter.to_owned(),
        pattern: PatternType::Literal,
        principal: "User:ANONYMOUS".to_owned(),
        host: "*".to_owned(),
        operation,
        permission: Permission::Allow,
    }
}

async fn subscriber(node: &Node, filter: &str) -> MqttClient {
    let mut client = node.mqtt_client().await;
    assert_eq!(client.subscribe(&[filter], 1).await, "SUBACK [01]");
    client
}

/// Publishes each of `messages` with MQTT 5.
async fn publish(node: &Node, messages: &[Publish<'_>]) {
    let connect = b"\x10\x0e\0\x04MQTT\x05\x02\0\0\0\0\x01p";
    let connect = Packet::decode(connect, Version::V5, Sender::Client).expect("it is valid");
    let mut client = MqttClient::open(node.broker.machine(), &node.broker.mqtt_address()).await;
    client.send(connect).await;
    assert_eq!(client.next().await, "CONNACK 00");
    for message in messages {
        client.send(Packet::Publish(*message)).await;
        if message.packet_id != 0 {
            assert!(client.next().await.starts_with("PUBACK 1 "));
        }
    }
    client.disconnect().await;
}

#[test]
fn new_commands_wait_for_two_days_unless_they_expire_and_none_returns() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let mut fleet = Fleet::start(&runtime, &[("mqtt.num.partitions", "1")]).await;
        let old = Publish {
            retain: true,
            ..message("cmd/old", 1, 1)
        };
        publish(&fleet.centre, &[old]).await;
        let mut device = subscriber(&fleet.site, "#").await;
        fleet.put_link(&["cmd/#"]).await;
        assert!(fleet.link().await.is_subscribed());

        fleet.set_connected(false);
        fleet.pass(300).await;
        let mut expiry = BytesMut::new();
        Property::MessageExpiryInterval(3_600).encode(&mut expiry);
        let brief = Publish {
            properties: Properties::from_encoded(&expiry),
            ..message("cmd/brief", 1, 1)
        };
        let commands = [
            message("cmd/a", 1, 1),
            brief,
            message("other", 1, 1),
            message("cmd/b", 0, 0),
            message("cmd/c", 1, 1),
        ];
        publish(&fleet.centre, &commands).await;
        let site = fleet.sites().await.remove(0);
        assert_eq!(
            (site.state(), site.commands.map(|it| it.count)),
            ("silent", Some(4))
        );

        for machine in [&runtime, fleet.centre.broker.machine()] {
            machine.step_wall_ms(2 * 86_400_000);
        }
        fleet.pass(3_700).await;
        fleet.set_connected(true);
        fleet.pass(120).await;
        assert_eq!(device.rest().await, ["cmd/a", "cmd/b", "cmd/c"]);
        let site = fleet.sites().await.remove(0);
        assert_eq!(
            (site.state(), site.commands.map(|it| it.count)),
            ("running", Some(0))
        );
        fleet.centre.reconnect().await;
        assert_eq!(fleet.centre.records(MESSAGES).await.len(), 6);
    });
}

#[test]
fn a_replaced_link_gets_the_commands_of_its_new_filters_only() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let fleet = Fleet::start(&runtime, &[]).await;
        let mut device = subscriber(&fleet.site, "#").await;
        let both = [message("a", 1, 1), message("b", 1, 1)];
        for (down, due) in [
            (&["a"][..], &["a"][..]),
            (&["b", "+/c"], &["b"]),
            (&[], &[]),
            (&["a"], &["a"]),
        ] {
            fleet.put_link(down).await;
            publish(&fleet.centre, &both).await;
            assert_eq!(device.rest().await, due);
        }
    });
}

#[test]
fn a_site_leaves_the_centre_with_its_link_or_when_it_is_forgotten() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let fleet = Fleet::start(&runtime, &[]).await;
        let remove = async || {
            fleet
                .site
                .admin(RemoveLink {
                    name: "up".to_owned(),
                })
                .await
                .expect("it exists")
        };
        fleet.put_link(&["cmd/#"]).await;
        assert_eq!(fleet.sites().await.len(), 1);
        remove().await;
        fleet.pass(15).await;
        assert_eq!(fleet.sites().await, []);

        fleet.put_link(&["cmd/#"]).await;
        fleet.set_connected(false);
        remove().await;
        fleet.pass(120).await;
        let key = fleet.sites().await.remove(0).key;
        fleet
            .centre
            .admin(ForgetSite(key))
            .await
            .expect("it exists");
        assert_eq!(fleet.sites().await, []);
    });
}

#[test]
fn the_mqtt_acls_of_the_centre_decide_in_both_directions() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let settings = [("authorizer.enable", "true"), ("super.users", "User:admin")];
        let fleet = Fleet::start(&runtime, &settings).await;
        fleet.allow(Operation::Write, "plant/a/#").await;
        fleet.allow(Operation::Read, "plant/#").await;
        let mut application = subscriber(&fleet.centre, "plant/#").await;
        publish(&fleet.site, &[message("plant/a/1", 1, 1)]).await;
        fleet.put_link(&["cmd/a/#"]).await;
        assert_eq!(application.rest().await, ["plant/a/1"]);
        assert!(!fleet.link().await.is_subscribed());

        publish(&fleet.site, &[message("plant/b/1", 1, 1)]).await;
        fleet.allow(Operation::Read, "cmd/a/#").await;
        fleet.pass(90).await;
        assert_eq!(application.rest().await, [""; 0]);
        assert!(fleet.link().await.is_subscribed());
        assert_eq!(fleet.sites().await[0].state(), "blocked");

        fleet.allow(Operation::Write, "plant/b/#").await;
        fleet.pass(90).await;
        assert_eq!(application.rest().await, ["plant/b/1"]);
        assert_eq!(fleet.sites().await[0].state(), "running");

        let metadata = fleet.centre.broker.server().broker().metadata();
        let denied = Arc::new(Acl {
            permission: Permission::Deny,
            ..acl(Operation::Read, "cmd/a/#")
        });
        metadata.create_acls(&[denied]).await.expect("it is valid");
        fleet.allow(Operation::Write, "cmd/#").await;
        publish(&fleet.centre, &[message("cmd/a/1", 1, 1)]).await;
        fleet.pass(30).await;
        assert_eq!(fleet.sites().await[0].state(), "blocked");
    });
}

#[test]
fn the_largest_mqtt_message_goes_up() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let fleet = Fleet::start(&runtime, &[]).await;
        let mut application = subscriber(&fleet.centre, "#").await;
        let payload = &vec![b'x'; (1 << 20) - 20];
        publish(
            &fleet.site,
            &[Publish {
                payload,
                ..message("large", 1, 1)
            }],
        )
        .await;
        fleet.put_link(&[]).await;
        assert_eq!(application.rest().await, ["large"]);
    });
}
