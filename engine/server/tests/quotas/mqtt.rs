//! The same quotas on MQTT 3.1.1 connections.

use bytes::Bytes;
use highwater_protocol_mqtt::Version;
use highwater_testbed::{Connector, MqttConnection};

use super::*;

const CONNECT: u8 = 0x10;
const CONNACK: u8 = 0x20;
const PUBLISH: u8 = 0x30;
const PUBLISH_QOS_1: u8 = 0x32;
const PUBACK: u8 = 0x40;
const SUBSCRIBE: u8 = 0x82;
const SUBACK: u8 = 0x90;
const PINGREQ: u8 = 0xc0;
const PINGRESP: u8 = 0xd0;

/// A client that encodes its packets itself, because the tests depend on their exact sizes.
struct RawClient(MqttConnection);

impl RawClient {
    /// Connects with a client id of one character.
    async fn connect(it: &Fixture, id: u8, keep_alive_s: u8) -> Self {
        let (connector, address) = (Connector::of(&it.world), it.broker.mqtt_address());
        let connected = MqttConnection::connect(&connector, &address, Version::V311, SECOND).await;
        let mut client = Self(connected.expect("the broker listens"));
        let body = [&b"\0\x04MQTT\x04\x02\0"[..], &[keep_alive_s, 0, 1, id]].concat();
        client.send(CONNECT, &body).await;
        assert_eq!(client.receive().await, (CONNACK, vec![0, 0].into()));
        client
    }

    /// Sends a packet whose body has less than 16 KiB.
    async fn send(&mut self, first: u8, body: &[u8]) {
        let header = match body.len() {
            len @ ..128 => vec![first, len as u8],
            len => vec![first, len as u8 | 0x80, (len >> 7) as u8],
        };
        let packet = [&header, body].concat().into();
        self.0.write(packet).await.expect("it is open");
    }

    /// Publishes a packet of 1,000 bytes to the topic `m`; its last byte is `number`.
    async fn publish(&mut self, first: u8, number: u8) {
        let body = [&b"\0\x01m"[..], &[number; 994]].concat();
        self.send(first, &body).await;
    }

    /// The first byte and the body of the next packet, which has less than 16 KiB.
    async fn receive(&mut self) -> (u8, Bytes) {
        loop {
            if let Some(packet) = self.0.next_packet().expect("the header is valid") {
                let header_len = if packet[1] < 128 { 2 } else { 3 };
                return (packet[0], packet.slice(header_len..));
            }
            let has_read = self.0.read(60 * SECOND).await.expect("it is open");
            assert!(has_read, "the broker sent nothing for a minute");
        }
    }
}

#[test]
fn a_paused_publisher_outlives_its_keep_alive_and_hears_from_the_broker_within_it() {
    with_broker(async |it| {
        set_quota(&mut it.admin, ("client-id", Some("p")), PRODUCE, Some(100)).await;
        let (mut client, began) = (RawClient::connect(it, b'p', 2).await, it.world.mono());
        for number in 1..=4 {
            client.publish(PUBLISH_QOS_1, number).await;
        }
        let mut acknowledged_at = Vec::new();
        while acknowledged_at.len() < 4 {
            match timeout(&it.world, 2 * SECOND, client.receive()).await {
                Some((PUBACK, _)) => acknowledged_at.push((it.world.mono() - began).as_secs()),
                other => assert_eq!(other, Some((PINGRESP, Bytes::new()))),
            }
        }
        assert_eq!(acknowledged_at, [0, 9, 19, 29]);
    });
}

#[test]
fn neither_another_protocol_nor_a_new_connection_escapes_a_debt() {
    with_broker(async |it| {
        set_quota(&mut it.admin, ANONYMOUS, PRODUCE, Some(1_000)).await;
        let began = it.world.mono();
        produce(&mut it.client("kafka").await).await;
        for (id, seconds) in [(b'a', 8), (b'b', 9), (b'c', 10)] {
            let mut client = RawClient::connect(it, id, 0).await;
            client.publish(PUBLISH_QOS_1, 1).await;
            assert_eq!(client.receive().await.0, PUBACK);
            assert_eq!((it.world.mono() - began).as_secs(), seconds);
        }
    });
}

#[test]
fn deliveries_are_paced_in_order_and_do_not_delay_a_ping() {
    with_broker(async |it| {
        set_quota(&mut it.admin, ("client-id", Some("s")), CONSUME, Some(500)).await;
        let mut subscriber = RawClient::connect(it, b's', 0).await;
        subscriber.send(SUBSCRIBE, b"\0\x01\0\x01m\0").await;
        assert_eq!(subscriber.receive().await.0, SUBACK);
        let (mut publisher, began) = (RawClient::connect(it, b'p', 0).await, it.world.mono());
        for number in 0..20 {
            publisher.publish(PUBLISH, number).await;
        }
        for number in 0..20 {
            let (first, body) = subscriber.receive().await;
            assert_eq!((first, body.last()), (PUBLISH, Some(&number)));
            subscriber.send(PINGREQ, &[]).await;
            let response = timeout(&it.world, SECOND / 10, subscriber.receive()).await;
            assert_eq!(response, Some((PINGRESP, Bytes::new())));
        }
        // 19,000 bytes before the last message, less the burst.
        assert_eq!((it.world.mono() - began).as_secs(), 37);
    });
}

#[test]
fn request_percentage_paces_all_packets() {
    with_broker(async |it| {
        // In virtual time a packet costs 1 µs, so this allows 1,000 a second.
        let quota = entry(("client-id", Some("p")), REQUEST_TIME, Some(0.1));
        assert_eq!(alter_quotas(&mut it.admin, vec![quota]).await, [0]);
        let (mut client, began) = (RawClient::connect(it, b'p', 0).await, it.world.mono());
        for _ in 0..3_500 {
            client.send(PINGREQ, &[]).await;
            assert_eq!(client.receive().await.0, PINGRESP);
        }
        assert_eq!((it.world.mono() - began).as_secs(), 2);
    });
}

#[test]
fn many_publishers_do_not_get_far_ahead_of_their_quota() {
    with_broker(async |it| {
        set_quota(&mut it.admin, ANONYMOUS, PRODUCE, Some(150)).await;
        let count = Rc::new(Cell::new(0));
        for id in b'a'..b'k' {
            let (mut client, count) = (RawClient::connect(it, id, 0).await, Rc::clone(&count));
            it.world.spawn("publisher", async move {
                client.publish(PUBLISH_QOS_1, 1).await;
                assert_eq!(client.receive().await.0, PUBACK);
                count.set(count.get() + 1);
            });
        }
        // The burst, 12 seconds and the debt of 10 allow 3,450 bytes, and the last may exceed them.
        it.world.sleep(12 * SECOND).await;
        assert_eq!(count.get(), 4);
    });
}

#[test]
fn a_large_will_counts_as_a_publish_and_twice_if_it_is_retained() {
    for (flags, len) in [(0x06, 0x2000_u16), (0x26, 0x1000)] {
        with_broker(async |it| {
            set_quota(&mut it.admin, ANONYMOUS, PRODUCE, Some(1_000)).await;
            let (connector, address, began) = (
                Connector::of(&it.world),
                it.broker.mqtt_address(),
                it.world.mono(),
            );
            let body = [
                &b"\0\x04MQTT\x04"[..],
                &[flags],
                b"\0\0\0\0\0\x01w",
                &len.to_be_bytes(),
                &vec![0; len.into()],
            ]
            .concat();
            for seconds in [0, 7, 15] {
                let connected =
                    MqttConnection::connect(&connector, &address, Version::V311, SECOND).await;
                let mut client = RawClient(connected.expect("the broker listens"));
                client.send(CONNECT, &body).await;
                assert_eq!(client.receive().await, (CONNACK, vec![0, 0].into()));
                assert_eq!((it.world.mono() - began).as_secs(), seconds);
            }
        });
    }
}
