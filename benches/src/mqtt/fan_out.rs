//! QoS 0 fan-out: one publisher, many subscribers of one topic.
//!
//! The publisher stays at most `in_flight` messages ahead of the slowest subscriber, so a broker
//! with a bounded queue for each subscriber has no reason to drop any.
//!
//! The generator must cost far less than the broker. Only the first subscriber decodes its packets
//! and checks their order. All packets have the same length, so the others count bytes, without
//! copying them, and are read about once for every `in_flight / 2` messages.

use std::time::{Duration, Instant};

use bytes::BytesMut;
use highwater_protocol_mqtt::QoS;

use super::Common;
use super::client::{Client, encode_publish, payload};
use super::poll::Poll;
use crate::arguments::Span;
use crate::window::Meter;
use crate::{LoadError, Report};

const TOPIC: &str = "load/fan-out";

/// If a subscriber receives nothing for this long, the run ends and its missing messages are lost.
const LOSS_LIMIT: Duration = Duration::from_secs(5);

/// Pause before a subscriber that is behind is read again.
const PAUSE: Duration = Duration::from_micros(500);

/// Bytes of a payload that hold its sequence number; the rest is padding.
const NUMBER_BYTES: usize = 8;

#[derive(clap::Args, Debug)]
pub struct FanOutArguments {
    #[command(flatten)]
    span: Span,
    /// Number of subscribers
    #[arg(long, default_value_t = 500)]
    subscribers: usize,
    /// Maximum messages that the publisher is ahead of the slowest subscriber
    #[arg(long, default_value_t = 500)]
    in_flight: u64,
}

/// Counts the deliveries to all subscribers, from the first publish to the last delivery. If some
/// are lost, the rate includes the wait for them.
///
/// # Errors
/// The first failure of a connection; [`LoadError::OutOfOrder`] for a duplicate or reordered
/// message; [`LoadError::TooLate`] if a message of the warm-up is lost.
pub fn run(load: &FanOutArguments, common: Common) -> Result<Report, LoadError> {
    if load.subscribers == 0 || load.in_flight < 2 || common.payload_bytes < NUMBER_BYTES {
        let what = "fan-out needs a subscriber, 2 messages in flight and payloads of 8 bytes";
        return Err(LoadError::Usage(what.to_owned()));
    }
    let mut fan_out = FanOut::connect(load, common)?;
    fan_out.publish_for(load.span.warmup())?;
    let warm = fan_out.count_deliveries()?;
    let meter = Meter::start(&load.span.broker_pids)?;
    match fan_out.publish_for(load.span.measured()) {
        Ok(()) | Err(LoadError::TooLate { .. }) => {}
        Err(error) => return Err(error),
    }
    let delivered = fan_out.count_deliveries()?;
    let mut report = meter
        .stop()?
        .message_report("mqtt fan-out", delivered - warm);
    let expected = fan_out.published * load.subscribers as u64;
    report.count("lost", expected - delivered);
    Ok(report)
}

struct FanOut {
    in_flight: u64,
    publisher: Client,
    payload: Vec<u8>,
    packet_len: u64,
    published: u64,
    first: DecodingSubscriber,
    others: Vec<CountingSubscriber>,
}

impl FanOut {
    fn connect(load: &FanOutArguments, common: Common) -> Result<Self, LoadError> {
        let subscriber = |number: usize| {
            let mut client = Client::connect(common.address, &format!("subscriber-{number}"))?;
            client.subscribe(TOPIC).map(|()| client)
        };
        let first = subscriber(0)?;
        let others = (1..load.subscribers)
            .map(|number| subscriber(number).map(|client| CountingSubscriber { client, bytes: 0 }));
        let payload = vec![b'.'; common.payload_bytes];
        let mut packet = BytesMut::new();
        encode_publish(TOPIC, QoS::AtMostOnce, 0, &payload, &mut packet);
        Ok(Self {
            in_flight: load.in_flight,
            publisher: Client::connect(common.address, "publisher")?,
            payload,
            packet_len: packet.len() as u64,
            published: 0,
            first: DecodingSubscriber {
                poll: Poll::new([&first]),
                client: first,
                received: 0,
                next_number: 0,
            },
            others: others.collect::<Result<_, _>>()?,
        })
    }

    /// Publishes for `duration` and waits for the last delivery. The broker works on one half of
    /// the messages in flight while the generator collects the other.
    fn publish_for(&mut self, duration: Duration) -> Result<(), LoadError> {
        let start = Instant::now();
        let mut out = BytesMut::new();
        while start.elapsed() < duration {
            let earlier = self.published;
            self.published += self.in_flight / 2;
            out.clear();
            for number in earlier..self.published {
                self.payload[..NUMBER_BYTES].copy_from_slice(&number.to_be_bytes());
                encode_publish(TOPIC, QoS::AtMostOnce, number, &self.payload, &mut out);
            }
            self.publisher.send(&out)?;
            self.await_messages(earlier)?;
        }
        self.await_messages(self.published)
    }

    /// Waits until every subscriber has received `count` messages.
    fn await_messages(&mut self, count: u64) -> Result<(), LoadError> {
        self.first.await_messages(count)?;
        self.others
            .iter_mut()
            .try_for_each(|other| other.await_bytes(count * self.packet_len))
    }

    fn count_deliveries(&mut self) -> Result<u64, LoadError> {
        let mut deliveries = self.first.received;
        for other in &mut self.others {
            other.bytes += other.client.discard()?;
            let received = other.bytes / self.packet_len;
            if received > self.published {
                return Err(LoadError::OutOfOrder {
                    what: "message count",
                    expected: self.published,
                    received,
                });
            }
            deliveries += received;
        }
        Ok(deliveries)
    }
}

struct DecodingSubscriber {
    client: Client,
    poll: Poll,
    received: u64,
    /// A larger sequence number than this is a loss; a smaller one is an error.
    next_number: u64,
}

impl DecodingSubscriber {
    fn await_messages(&mut self, count: u64) -> Result<(), LoadError> {
        while self.received < count {
            self.poll.wait(LOSS_LIMIT).map(drop)?;
            self.client.receive_each(|packet| {
                let number = payload(packet)?.first_chunk::<NUMBER_BYTES>();
                let number = u64::from_be_bytes(*number.ok_or(LoadError::Malformed {
                    during: "the payload of a PUBLISH",
                    at: 0,
                })?);
                if number < self.next_number {
                    return Err(LoadError::OutOfOrder {
                        what: "message",
                        expected: self.next_number,
                        received: number,
                    });
                }
                self.next_number = number.saturating_add(1);
                self.received += 1;
                Ok(())
            })?;
        }
        Ok(())
    }
}

struct CountingSubscriber {
    client: Client,
    bytes: u64,
}

impl CountingSubscriber {
    fn await_bytes(&mut self, bytes: u64) -> Result<(), LoadError> {
        let mut silence = Duration::ZERO;
        while self.bytes < bytes {
            let len = self.client.discard()?;
            self.bytes += len;
            if self.bytes < bytes {
                std::thread::sleep(PAUSE);
            }
            silence = match len {
                0 => silence + PAUSE,
                _ => Duration::ZERO,
            };
            if silence > LOSS_LIMIT {
                return Err(LoadError::TooLate {
                    during: "the next message",
                    seconds: LOSS_LIMIT.as_secs(),
                });
            }
        }
        Ok(())
    }
}
