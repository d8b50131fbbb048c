//! Tests of the rumqttc crate: `mqtt CLAIM HOST:PORT HOST:PORT`. A failure is a panic.

use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use rumqttc::v5::mqttbytes::QoS;
use rumqttc::v5::mqttbytes::v5::{Filter, Packet, Publish, PublishProperties, SubscribeProperties};
use rumqttc::v5::{Client, Event, MqttOptions};

const LIMIT: Duration = Duration::from_secs(40);
const MESSAGE_COUNT: usize = 1500;

/// Host and port for the subscriber and for the publisher.
type Addresses = [(String, u16); 2];

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [claim, first, second] = &arguments[..] else {
        eprintln!("usage: mqtt CLAIM HOST:PORT HOST:PORT");
        std::process::exit(2);
    };
    let addresses = [first, second].map(|address| {
        let (host, port) = address.rsplit_once(':').expect("HOST:PORT");
        (host.to_owned(), port.parse().expect("a port"))
    });
    macro_rules! run {
        ($($name:ident),*) => {
            match claim.as_str() {
                $(stringify!($name) => $name(&addresses),)*
                _ => panic!("no claim {claim}"),
            }
        };
    }
    run!(
        version_3_1_1_delivers_every_qos_in_order,
        version_5_delivers_in_order_with_aliases_and_a_receive_maximum,
        properties_and_subscription_options_are_honoured
    );
}

fn version_3_1_1_delivers_every_qos_in_order(addresses: &Addresses) {
    let [(reader, packets), (publisher, _acks)] = [0, 1].map(|index| {
        let (host, port) = &addresses[index];
        let options = rumqttc::MqttOptions::new(format!("client-{index}"), host, *port);
        let (client, mut connection) = rumqttc::Client::new(options, MESSAGE_COUNT);
        let (sender, packets) = channel();
        thread::spawn(move || {
            for event in connection.iter() {
                if let rumqttc::Event::Incoming(packet) = event.expect("the connection is open") {
                    sender.send(packet).ok();
                }
            }
        });
        (client, packets)
    });
    let next = || packets.recv_timeout(LIMIT).expect("a packet arrives");
    reader
        .subscribe("order/#", rumqttc::QoS::ExactlyOnce)
        .expect("it queues");
    while !matches!(next(), rumqttc::Packet::SubAck(_)) {}
    for level in 0..3 {
        let qos = rumqttc::qos(level).expect("a QoS");
        for number in 0..MESSAGE_COUNT {
            publisher
                .publish("order/x", qos, false, number.to_string())
                .expect("it queues");
        }
        let mut number = 0;
        while number < MESSAGE_COUNT {
            if let rumqttc::Packet::Publish(got) = next() {
                assert_eq!((got.qos, got.payload), (qos, number.to_string().into()));
                number += 1;
            }
        }
    }
}

fn version_5_delivers_in_order_with_aliases_and_a_receive_maximum(addresses: &Addresses) {
    let reader = Version5::connect("reader", &addresses[0], |options| {
        options
            .set_receive_maximum(Some(50))
            .set_topic_alias_max(Some(2));
    });
    let publisher = Version5::connect("publisher", &addresses[1], |_| {});
    reader.subscribe(Filter::new("order/+", QoS::ExactlyOnce), None);
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce] {
        let topic = |number: usize| format!("order/{}", number % 3);
        for number in 0..MESSAGE_COUNT {
            let alias = Some(1 + (number % 3) as u16);
            let properties = PublishProperties {
                topic_alias: alias,
                ..Default::default()
            };
            let name = if number < 3 {
                topic(number)
            } else {
                String::new()
            };
            publisher
                .client
                .publish_with_properties(name, qos, false, number.to_string(), properties)
                .expect("it queues");
        }
        for number in 0..MESSAGE_COUNT {
            let got = reader.next_message();
            assert_eq!((got.qos, got.payload), (qos, number.to_string().into()));
            // rumqttc reports a PUBLISH as it arrived, so an aliased topic may be empty.
            assert!(
                got.topic.is_empty() || got.topic == topic(number),
                "{:?}",
                got.topic
            );
        }
    }
}

fn properties_and_subscription_options_are_honoured(addresses: &Addresses) {
    let reader = Version5::connect("reader", &addresses[0], |_| {});
    let publisher = Version5::connect("publisher", &addresses[1], |_| {});
    let filter = Filter {
        nolocal: true,
        preserve_retain: true,
        ..Filter::new("p", QoS::AtLeastOnce)
    };
    reader.subscribe(filter, Some(7));
    reader
        .client
        .publish("p", QoS::AtLeastOnce, false, "own")
        .expect("it queues");
    assert!(matches!(reader.next_packet(), Packet::PubAck(_)));
    let properties = PublishProperties {
        payload_format_indicator: Some(1),
        response_topic: Some("reply".into()),
        correlation_data: Some(vec![0, 255].into()),
        user_properties: vec![("k".into(), "1".into()), ("k".into(), "2".into())],
        content_type: Some("text/plain".into()),
        ..Default::default()
    };
    publisher
        .client
        .publish_with_properties("p", QoS::ExactlyOnce, true, "other", properties.clone())
        .expect("it queues");
    let got = reader.next_message();
    assert_eq!(
        (got.payload, got.qos, got.retain),
        ("other".into(), QoS::AtLeastOnce, true)
    );
    let expected = PublishProperties {
        subscription_identifiers: vec![7],
        ..properties
    };
    assert_eq!(got.properties, Some(expected));
}

/// An MQTT 5 client whose event loop runs on a thread of its own.
struct Version5 {
    client: Client,
    packets: Receiver<Packet>,
}

impl Version5 {
    fn connect(id: &str, (host, port): &(String, u16), configure: fn(&mut MqttOptions)) -> Self {
        let mut options = MqttOptions::new(id, host, *port);
        options.set_connection_timeout(LIMIT.as_secs());
        configure(&mut options);
        let (client, mut connection) = Client::new(options, MESSAGE_COUNT);
        let (sender, packets) = channel();
        thread::spawn(move || {
            for event in connection.iter() {
                if let Event::Incoming(packet) = event.expect("the connection is open") {
                    sender.send(packet).ok();
                }
            }
        });
        let connected = Self { client, packets };
        assert!(matches!(connected.next_packet(), Packet::ConnAck(_)));
        connected
    }

    fn subscribe(&self, filter: Filter, id: Option<usize>) {
        let properties = SubscribeProperties {
            id,
            user_properties: Vec::new(),
        };
        self.client
            .subscribe_many_with_properties([filter], properties)
            .expect("it queues");
        assert!(matches!(self.next_packet(), Packet::SubAck(_)));
    }

    fn next_packet(&self) -> Packet {
        self.packets.recv_timeout(LIMIT).expect("a packet arrives")
    }

    fn next_message(&self) -> Publish {
        loop {
            if let Packet::Publish(publish) = self.next_packet() {
                return publish;
            }
        }
    }
}
