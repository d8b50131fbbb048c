//! QoS 1 publishers in a closed loop: each PUBACK allows one more PUBLISH.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use highwater_client::load::Histogram;
use highwater_protocol_mqtt::QoS;

use super::Common;
use super::client::{Client, check_puback, encode_publish};
use super::poll::Poll;
use super::sessions::Inbox;
use crate::arguments::Span;
use crate::client::SILENCE_LIMIT;
use crate::window::Meter;
use crate::{LoadError, Report};

#[derive(clap::Args, Debug)]
pub struct PublishArguments {
    #[command(flatten)]
    span: Span,
    /// Number of publishers
    #[arg(long, default_value_t = 50)]
    publishers: usize,
    /// Unacknowledged messages per publisher
    #[arg(long, default_value_t = 20)]
    in_flight: usize,
    /// Give each publisher a subscriber with a new stored session, and count the deliveries
    #[arg(long)]
    deliver: bool,
}

/// Runs the load to its end. The latencies are those of the PUBACKs.
///
/// # Errors
/// The first failure of a connection; [`LoadError::OutOfOrder`] for a PUBACK or a message out of
/// order; [`LoadError::Io`] if an acknowledged message is not delivered.
pub fn run(load: &PublishArguments, common: Common) -> Result<Report, LoadError> {
    if load.publishers == 0 || load.in_flight == 0 {
        let what = "publishing needs a publisher and a message in flight";
        return Err(LoadError::Usage(what.to_owned()));
    }
    if load.deliver && common.payload_bytes < size_of::<u64>() {
        let what = "--deliver needs payloads of 8 bytes or more";
        return Err(LoadError::Usage(what.to_owned()));
    }
    let mut clients = Clients::connect(load, common)?;
    clients
        .publishers
        .iter_mut()
        .try_for_each(Publisher::fill_window)?;
    clients.publish_for(load.span.warmup())?;
    let meter = Meter::start(&load.span.broker_pids)?;
    let earlier = clients.delivered_count();
    let latencies = clients.publish_for(load.span.measured())?;
    let count = if load.deliver {
        clients.delivered_count() - earlier
    } else {
        latencies.count()
    };
    let mut report = meter.stop()?.message_report("mqtt publish", count);
    report.latencies("", [&latencies]);
    clients.await_deliveries()?;
    Ok(report)
}

struct Clients {
    publishers: Vec<Publisher>,
    /// One for each publisher, or none.
    subscribers: Vec<(Client, Inbox)>,
}

impl Clients {
    fn connect(load: &PublishArguments, common: Common) -> Result<Self, LoadError> {
        let (mut publishers, mut subscribers) = (Vec::new(), Vec::new());
        for number in 0..load.publishers {
            let publisher = Publisher::connect(load, common, number)?;
            if load.deliver {
                let client_id = format!("subscriber-{number}");
                let mut client = Client::connect_stored(common.address, &client_id, false)?;
                client.subscribe_at(&publisher.topic, QoS::AtLeastOnce)?;
                subscribers.push((client, Inbox::default()));
            }
            publishers.push(publisher);
        }
        Ok(Self {
            publishers,
            subscribers,
        })
    }

    fn publish_for(&mut self, duration: Duration) -> Result<Histogram, LoadError> {
        let publishers = self.publishers.iter().map(|publisher| &publisher.client);
        let subscribers = self.subscribers.iter().map(|(client, _)| client);
        let mut poll = Poll::new(publishers.chain(subscribers));
        let mut latencies = Histogram::default();
        let start = Instant::now();
        while start.elapsed() < duration {
            for at in poll.wait(SILENCE_LIMIT)? {
                if let Some(publisher) = self.publishers.get_mut(at) {
                    publisher.receive_acks(&mut latencies)?;
                    publisher.fill_window()?;
                } else {
                    let (client, inbox) = &mut self.subscribers[at - self.publishers.len()];
                    inbox.receive(client)?;
                }
            }
        }
        Ok(latencies)
    }

    fn delivered_count(&self) -> u64 {
        self.subscribers
            .iter()
            .map(|(_, inbox)| inbox.received)
            .sum()
    }

    /// Waits until each subscriber has all messages that were acknowledged to its publisher.
    fn await_deliveries(&mut self) -> Result<(), LoadError> {
        for ((client, inbox), publisher) in self.subscribers.iter_mut().zip(&self.publishers) {
            while inbox.received < publisher.acknowledged {
                inbox.receive(client)?;
            }
        }
        Ok(())
    }
}

struct Publisher {
    client: Client,
    topic: String,
    payload: Vec<u8>,
    in_flight: usize,
    out: BytesMut,
    acknowledged: u64,
    /// Send times of the unacknowledged messages, oldest first.
    sent: VecDeque<Instant>,
}

impl Publisher {
    fn connect(load: &PublishArguments, common: Common, number: usize) -> Result<Self, LoadError> {
        Ok(Self {
            client: Client::connect(common.address, &format!("publisher-{number}"))?,
            topic: format!("load/publish/{number}"),
            payload: vec![b'.'; common.payload_bytes],
            in_flight: load.in_flight,
            out: BytesMut::new(),
            acknowledged: 0,
            sent: VecDeque::new(),
        })
    }

    /// Sends as many messages as the window allows, in one write.
    fn fill_window(&mut self) -> Result<(), LoadError> {
        let now = Instant::now();
        self.out.clear();
        while self.sent.len() < self.in_flight {
            let number = self.acknowledged + self.sent.len() as u64;
            if let Some(start) = self.payload.first_chunk_mut() {
                *start = number.to_be_bytes();
            }
            let qos = QoS::AtLeastOnce;
            encode_publish(&self.topic, qos, number, &self.payload, &mut self.out);
            self.sent.push_back(now);
        }
        self.client.send(&self.out)
    }

    fn receive_acks(&mut self, latencies: &mut Histogram) -> Result<(), LoadError> {
        let now = Instant::now();
        self.client.receive_each(|packet| {
            check_puback(packet, self.acknowledged)?;
            let sent = self.sent.pop_front().ok_or(LoadError::OutOfOrder {
                what: "PUBACK count",
                expected: self.acknowledged,
                received: self.acknowledged + 1,
            })?;
            latencies.record(now - sent);
            self.acknowledged += 1;
            Ok(())
        })
    }
}
