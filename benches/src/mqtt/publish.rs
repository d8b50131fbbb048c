//! QoS 1 publishers in a closed loop: each PUBACK allows one more PUBLISH. No client subscribes.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use highwater_client::load::Histogram;
use highwater_protocol_mqtt::QoS;

use super::Common;
use super::client::{Client, check_puback, encode_publish};
use super::poll::Poll;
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
}

/// Runs the load to its end.
///
/// # Errors
/// The first failure of a connection; [`LoadError::OutOfOrder`] for a PUBACK out of order.
pub fn run(load: &PublishArguments, common: Common) -> Result<Report, LoadError> {
    if load.publishers == 0 || load.in_flight == 0 {
        let what = "publishing needs a publisher and a message in flight";
        return Err(LoadError::Usage(what.to_owned()));
    }
    let publishers = (0..load.publishers).map(|number| Publisher::connect(load, common, number));
    let mut publishers = publishers.collect::<Result<Vec<_>, _>>()?;
    publishers.iter_mut().try_for_each(Publisher::fill_window)?;
    publish_for(&mut publishers, load.span.warmup())?;
    let meter = Meter::start(&load.span.broker_pids)?;
    let latencies = publish_for(&mut publishers, load.span.measured())?;
    let mut report = meter
        .stop()?
        .message_report("mqtt publish", latencies.count());
    report.latencies("", [&latencies]);
    Ok(report)
}

fn publish_for(publishers: &mut [Publisher], duration: Duration) -> Result<Histogram, LoadError> {
    let mut poll = Poll::new(publishers.iter().map(|publisher| &publisher.client));
    let mut latencies = Histogram::default();
    let start = Instant::now();
    while start.elapsed() < duration {
        for at in poll.wait(SILENCE_LIMIT)? {
            publishers[at].receive_acks(&mut latencies)?;
            publishers[at].fill_window()?;
        }
    }
    Ok(latencies)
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
