//! The two views of a record equal what a Kafka consumer and an MQTT subscriber receive.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use highwater_protocol_kafka::batch::WireHeader;
use highwater_protocol_mqtt::{Properties, Property, Publish, Sender, Version};
use highwater_server::browser::RecordView;

use super::*;

fn content(view: &BytesView) -> Bytes {
    let decode = |it| STANDARD.decode(it).expect("it is base64");
    let content = view.text.clone().map(Vec::from);
    content
        .or(view.base64.as_ref().map(decode))
        .expect("it has one")
        .into()
}

fn as_consumed(view: &RecordView) -> WireRecord {
    let kafka = view.kafka.as_ref().expect("it has a Kafka view");
    let headers = kafka.headers.iter().map(|it| WireHeader {
        key: content(&it.key),
        value: it.value.as_ref().map(content),
    });
    WireRecord {
        offset: view.offset as i64,
        timestamp: view.timestamp_ms.unwrap_or(-1),
        key: kafka.key.as_ref().map(content),
        value: view.value.as_ref().map(content),
        headers: headers.collect(),
    }
}

/// The topic, QoS, payload and properties, without the expiry, which counts down.
fn summary(publish: (&str, u8, &[u8]), properties: impl Iterator<Item = String>) -> String {
    format!("{publish:?} {:?}", Vec::from_iter(properties))
}

fn as_received(view: &RecordView) -> Option<String> {
    assert_ne!(view.mqtt.is_some(), view.mqtt_absent.is_some());
    let (it, payload) = (view.mqtt.as_ref()?, content(view.value.as_ref()?));
    let correlation = it.correlation_data.as_ref().map(content);
    let properties = [
        it.payload_format.map(Property::PayloadFormatIndicator),
        it.content_type.as_deref().map(Property::ContentType),
        it.response_topic.as_deref().map(Property::ResponseTopic),
        correlation.as_deref().map(Property::CorrelationData),
    ];
    let user = it
        .user_properties
        .iter()
        .map(|it| Property::UserProperty(&it.key, &it.value));
    let properties = properties.into_iter().flatten().chain(user);
    Some(summary(
        (&it.topic, it.qos, &payload),
        properties.map(|it| format!("{it:?}")),
    ))
}

async fn received(subscriber: &mut MqttClient) -> Vec<String> {
    let mut all = Vec::new();
    while subscriber.next().await != "nothing" {
        let packet = Packet::decode(subscriber.last_packet(), Version::V5, Sender::Server);
        let Ok(Packet::Publish(it)) = packet else {
            panic!("{packet:?} is not a PUBLISH");
        };
        let properties = it.properties.into_iter();
        let properties = properties.filter(|it| !matches!(it, Property::MessageExpiryInterval(_)));
        let publish = (it.topic, it.qos.level(), it.payload);
        all.push(summary(publish, properties.map(|it| format!("{it:?}"))));
    }
    all
}

fn with_headers(key: &str, headers: &[(&'static [u8], Option<&'static [u8]>)]) -> WireRecord {
    let headers = headers.iter().map(|(key, value)| WireHeader {
        key: Bytes::from_static(key),
        value: value.map(Bytes::from_static),
    });
    WireRecord {
        headers: headers.collect(),
        ..record(5, key, "\0binary")
    }
}

fn kafka_records() -> Vec<WireRecord> {
    let headers: [(&[u8], Option<&[u8]>); 6] = [
        (b"mqtt.qos", Some(b"0")),
        (b"mqtt.response-topic", Some(b"bad/#")),
        (b"mqtt.client-id", Some(b"forged")),
        (b"null", None),
        (b"binary", Some(b"\xff")),
        (b"kept", Some(b"")),
    ];
    vec![
        with_headers("site/a", &headers),
        with_headers("site/expired", &[(b"mqtt.expiry", Some(b"1"))]),
        record(-1, "elsewhere", ""),
        record(6, "site/+", "v"),
        WireRecord::new(7, None, bytes("v")),
        WireRecord::new(8, bytes("site/null"), None),
    ]
}

#[test]
fn the_views_equal_what_clients_of_both_protocols_receive() {
    on_both(async |world| {
        let topics = ["site", "exposed", "unmapped", "mqtt.messages"];
        for topic in topics {
            world.create(topic, (1, -1), &[]).await;
        }
        let mut subscriber = world.connect((3, 0), clean("", "subscriber")).await;
        subscriber.subscribe(&["#"], 1).await;
        let mut publisher = world.connect((2, 0), clean("", "publisher")).await;
        let properties = mqtt::encoded(&[
            Property::UserProperty("mqtt.retain", "1"),
            Property::UserProperty("a", "b"),
            Property::MessageExpiryInterval(3_600),
            Property::CorrelationData(b"\xff\0"),
            Property::ResponseTopic("reply"),
            Property::ContentType("text/plain"),
            Property::PayloadFormatIndicator(1),
        ]);
        let properties = Properties::from_encoded(&properties);
        let publish = Publish {
            properties,
            ..mqtt::message("site/1", 1, 1)
        };
        publisher.send(Packet::Publish(publish)).await;
        assert_eq!(publisher.next().await, "PUBACK 1 00");
        world.publish("from/console", false).await;
        let (mut shown, mut reasons) = (Vec::new(), Vec::new());
        for topic in topics {
            world.produce(topic, 0, kafka_records()).await;
            let page = world.read(query(topic, Seek::Offset(0))).await;
            let mut consumer = world.kafka(topic, 0).await;
            consumer.send_fetch(topic, 0, 0).await;
            let batches = batch::read(&consumer.fetched().await.records.expect("there are some"));
            let consumed = batches
                .expect("they are valid")
                .into_iter()
                .flat_map(|it| it.records);
            assert_eq!(
                Vec::from_iter(page.records.iter().map(as_consumed)),
                Vec::from_iter(consumed)
            );
            shown.extend(page.records.iter().filter_map(as_received));
            reasons.extend(page.records.into_iter().filter_map(|it| it.mqtt_absent));
        }
        let mut received = received(&mut subscriber).await;
        [&mut shown, &mut received]
            .into_iter()
            .for_each(|it| it.sort());
        assert_eq!((shown.len(), shown), (8, received));
        let parts = [
            "expired",
            "another topic",
            "not an MQTT topic name",
            "no key",
            "is null",
        ];
        assert!(
            reasons
                .iter()
                .zip(parts)
                .all(|(it, part)| it.contains(part)),
            "{reasons:?}"
        );
        assert_eq!(
            reasons
                .iter()
                .filter(|it| it.contains("no mapping rule"))
                .count(),
            6
        );
        let by_header = RecordQuery {
            filter: "publisher".into(),
            ..query("site", Seek::Latest)
        };
        let [found] = &world.read(by_header).await.records[..] else {
            panic!("one record has the header");
        };
        let client_id = found.mqtt.as_ref().and_then(|it| it.client_id.as_deref());
        assert_eq!((found.origin, client_id), ("mqtt", Some("publisher")));
    });
}

#[test]
fn a_record_with_very_many_headers_shows_the_first_and_counts_the_rest() {
    on(1, async |world| {
        world.create("site", (1, 1), &[]).await;
        let headers = vec![(&b"k"[..], Some(&b"v"[..])); 50_000];
        world
            .produce("site", 0, vec![with_headers("site/a", &headers)])
            .await;
        let view = world
            .read(query("site", Seek::Latest))
            .await
            .records
            .remove(0);
        let (kafka, mqtt) = view.kafka.zip(view.mqtt).expect("it has both views");
        assert_eq!(kafka.headers.len() + kafka.omitted_headers, 50_000);
        assert!(kafka.headers.len().max(mqtt.user_properties.len()) <= 2_048);
    });
}
