//! Publishes every payload of `in` to `out` at QoS 1, with a stored session: `mqtt-echo PORT`.

use std::thread;
use std::time::Duration;

use rumqttc::{Client, Event, MqttOptions, Packet, QoS};

/// More than the case publishes: the event loop's own thread must not block on the queue.
const QUEUE_CAPACITY: usize = 10_000;

fn main() {
    let port = std::env::args().nth(1).and_then(|port| port.parse().ok());
    let mut options = MqttOptions::new("echo", "127.0.0.1", port.expect("usage: mqtt-echo PORT"));
    options.set_clean_session(false);
    let (client, mut connection) = Client::new(options, QUEUE_CAPACITY);
    client.subscribe("in", QoS::AtLeastOnce).expect("it queues");
    for event in connection.iter() {
        match event {
            Ok(Event::Incoming(Packet::Publish(message))) => client
                .publish("out", QoS::AtLeastOnce, false, message.payload)
                .expect("it queues"),
            Ok(_) => {}
            // The next iteration reconnects.
            Err(_) => thread::sleep(Duration::from_millis(100)),
        }
    }
}
