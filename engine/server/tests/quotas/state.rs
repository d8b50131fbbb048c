//! `producer_byte_rate` bounds the growth of the logs, whichever requests cause it.

use bytes::BytesMut;
use highwater_protocol_kafka::message::messages as m;
use highwater_protocol_kafka::message::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use highwater_protocol_mqtt::{
    Ack, Connect, Packet, Properties, Property, Publish, ReasonCode, Unsubscribe,
    UnsubscribeFilters,
};

use super::*;
use crate::mqtt_security::client::{MqttClient, clean, encoded, message, stored, with_will};
use crate::support::consumer::{following, joining};
use crate::support::share::{ACCEPT, ShareConsumer};

const RATE: u32 = 1_024;
const COORDINATOR_LOAD_IN_PROGRESS: i16 = 14;

/// Runs `test` with a quota of [`RATE`] for both records and state.
fn with_quota(settings: &[(&str, &str)], test: impl AsyncFnOnce(&Fixture)) {
    let common = [
        ("quota.state.min.bytes.per.second", "0"),
        ("group.initial.rebalance.delay.ms", "0"),
    ];
    with_settings(&[&common, settings].concat(), async |it| {
        it.admin.produce("t", &batch_of(&["x"; 1_000])).await;
        set_quota(&mut it.admin, ANONYMOUS, PRODUCE, Some(RATE)).await;
        test(it).await;
    });
}

impl Fixture {
    fn log_bytes(&self) -> u64 {
        let catalog = self.broker.server().broker().catalog();
        let partitions = catalog.topics().flat_map(|it| it.online_partitions());
        partitions.map(|it| it.with_log(|log| log.size())).sum()
    }

    /// Repeats `step` for 40 seconds. With the burst and the debt, the quota allows 51 times its rate.
    async fn assert_limited(&self, mut step: impl AsyncFnMut()) {
        let before = self.log_bytes();
        let flood = async {
            loop {
                step().await;
                self.world.sleep(SECOND / 50).await;
            }
        };
        timeout(&self.world, 40 * SECOND, flood).await;
        let seconds = (self.log_bytes() - before) / u64::from(RATE);
        assert!(
            (20..70).contains(&seconds),
            "stored the quota of {seconds} s"
        );
    }

    async fn mqtt(&self, connect: Connect<'_>) -> MqttClient {
        let mut client = MqttClient::open(&self.world, &self.broker.mqtt_address()).await;
        client.send(Packet::Connect(connect)).await;
        expect(&mut client, "CONNACK 00").await;
        client
    }
}

/// Waits for the next packet, however long the broker delays it.
async fn expect(client: &mut MqttClient, prefix: &str) {
    loop {
        let packet = client.next().await;
        if packet != "nothing" {
            return assert!(packet.starts_with(prefix), "{packet}");
        }
    }
}

async fn subscribe_and_unsubscribe(client: &mut MqttClient, filter: &str) {
    if client.subscribe(&[filter], 1).await != "SUBACK [01]" {
        expect(client, "SUBACK [01]").await;
    }
    let mut filters = BytesMut::new();
    UnsubscribeFilters::put(filter, &mut filters);
    let unsubscribe = Unsubscribe {
        packet_id: 1,
        properties: Properties::EMPTY,
        filters: UnsubscribeFilters::from_encoded(&filters),
    };
    client.send(Packet::Unsubscribe(unsubscribe)).await;
    expect(client, "UNSUBACK").await;
}

#[test]
fn subscriptions_are_limited() {
    for (connect, prefix) in [(stored("", "c"), ""), (clean("", "c"), "$share/g/")] {
        with_quota(&[], async |it| {
            let client = &mut it.mqtt(connect).await;
            let filter = prefix.to_owned() + &"f".repeat(900);
            it.assert_limited(async || subscribe_and_unsubscribe(client, &filter).await)
                .await;
        });
    }
}

#[test]
fn reconnects_with_a_session_a_will_or_presence_records_are_limited() {
    for id in ["c", &"c".repeat(400)] {
        for (connect, presence) in [
            (stored("", id), "false"),
            (with_will(clean("", id), "w"), "false"),
            (clean("", id), "true"),
        ] {
            with_quota(&[("mqtt.presence.enable", presence)], async |it| {
                it.assert_limited(async || drop(it.mqtt(connect).await))
                    .await;
            });
        }
    }
}

#[test]
fn the_snapshots_of_qos_2_are_limited() {
    with_quota(&[], async |it| {
        let client = &mut it.mqtt(stored("", "c")).await;
        it.assert_limited(async || {
            client.publish("m", 2, 1).await;
            expect(client, "PUBREC 1 00").await;
            client
                .send(Packet::PubRel(Ack::new(1, ReasonCode::SUCCESS)))
                .await;
            expect(client, "PUBCOMP 1 00").await;
        })
        .await;
    });
}

#[test]
fn a_publish_counts_with_its_aliased_name_its_client_id_and_its_retained_copy() {
    let long = &*"x".repeat(1_000);
    for (id, mut topic, retain) in [(long, "m", false), ("c", long, false), ("c", long, true)] {
        with_quota(&[], async |it| {
            let client = &mut it.mqtt(clean("", id)).await;
            let alias = encoded(&[Property::TopicAlias(1)]);
            it.assert_limited(async || {
                let publish = Publish {
                    retain,
                    properties: Properties::from_encoded(&alias),
                    ..message(std::mem::take(&mut topic), 1, 1)
                };
                client.send(Packet::Publish(publish)).await;
                expect(client, "PUBACK 1 00").await;
            })
            .await;
        });
    }
}

#[test]
fn qos_1_subscribers_beyond_the_quota_delay_neither_messages_nor_a_new_session() {
    with_quota(&[], async |it| {
        let mut subscribers = Vec::new();
        for id in 0..12 {
            let mut client = it.mqtt(stored("", &id.to_string())).await;
            assert_eq!(client.subscribe(&["m"], 1).await, "SUBACK [01]");
            subscribers.push(client);
        }
        let mut publisher = it.mqtt(clean("", "p")).await;
        it.assert_limited(async || {
            it.world.sleep(SECOND).await;
            publisher.publish("m", 1, 1).await;
            for client in &mut subscribers {
                let received = timeout(&it.world, SECOND / 10, client.next()).await;
                assert_eq!(received.as_deref(), Some("m"));
            }
        })
        .await;
        let connected = timeout(&it.world, SECOND / 10, it.mqtt(stored("", "new"))).await;
        assert!(connected.is_some());
    });
}

#[test]
fn offset_commits_are_limited_and_succeed() {
    with_quota(&[], async |it| {
        let mut client = it.client("c").await;
        it.assert_limited(async || assert_eq!(client.commit("g", "t", 1).await, 0))
            .await;
    });
}

#[test]
fn changes_of_a_group_member_are_limited() {
    with_quota(&[], async |it| {
        let mut client = it.client("c").await;
        let beat = following(&client.heartbeat(&joining("m", &["t"])).await);
        it.assert_limited(async || {
            let rack = format!("{:0500}", it.world.mono().as_millis());
            client
                .heartbeat(&beat.clone().with_rack_id(Some(rack.into())))
                .await;
        })
        .await;
    });
}

#[test]
fn transaction_state_is_limited() {
    with_quota(&[], async |it| {
        let mut client = it.client("c").await;
        let request = m::InitProducerIdRequest::default()
            .with_transactional_id(Some(m::TransactionalId("x".repeat(500).into())))
            .with_transaction_timeout_ms(60_000);
        it.assert_limited(async || {
            client.send(ApiKey::InitProducerId, 4, &request).await;
            let response: m::InitProducerIdResponse =
                client.receive(ApiKey::InitProducerId, 4).await;
            assert_eq!(response.error_code, 0);
        })
        .await;
    });
}

#[test]
fn acknowledgements_in_a_share_group_are_limited_and_succeed() {
    with_quota(&[], async |it| {
        let mut consumer = ShareConsumer::from_earliest(it.client("c").await, "g", "m", "t").await;
        consumer.request.max_records = 1;
        consumer.request.share_acquire_mode = 1;
        it.assert_limited(async || {
            let (first, last, _) = consumer.take().await.acquired[0];
            assert_eq!(consumer.acknowledge(&[(first, last, ACCEPT)]).await, 0);
        })
        .await;
    });
}

#[test]
fn a_heartbeat_succeeds_in_time_behind_commits_that_exceed_the_quota() {
    with_quota(&[], async |it| {
        let mut client = it.client("c").await;
        let beat = following(&client.heartbeat(&joining("m", &["t"])).await);
        assert_eq!(client.commit(&"g".repeat(30_000), "t", 1).await, 0);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(name("t"))
            .with_partitions(vec![OffsetCommitRequestPartition::default()]);
        let commit = m::OffsetCommitRequest::default()
            .with_group_id(beat.group_id.clone())
            .with_topics(vec![topic]);
        let began = it.world.mono();
        for _ in 0..100 {
            client.send(ApiKey::OffsetCommit, 7, &commit).await;
        }
        for _ in 0..100 {
            let response: m::OffsetCommitResponse = client.receive(ApiKey::OffsetCommit, 7).await;
            assert_eq!(
                response.topics[0].partitions[0].error_code,
                COORDINATOR_LOAD_IN_PROGRESS
            );
        }
        assert_eq!(client.heartbeat(&beat).await.error_code, 0);
        assert!(it.world.mono() < began + 5 * SECOND);
    });
}

#[test]
fn by_default_neither_a_tiny_quota_nor_the_debt_of_a_producer_delays_consumers() {
    with_broker(async |it| {
        set_quota(&mut it.admin, ANONYMOUS, PRODUCE, Some(1)).await;
        produce(&mut it.client("producer").await).await;
        let mut consumer = it.client("consumer").await;
        let subscriber = &mut it.mqtt(stored("", "s")).await;
        for offset in 0..30 {
            let began = it.world.mono();
            assert_eq!(consumer.commit("g", "t", offset).await, 0);
            subscribe_and_unsubscribe(subscriber, "m").await;
            assert!(it.world.mono() < began + SECOND / 2);
        }
    });
}
