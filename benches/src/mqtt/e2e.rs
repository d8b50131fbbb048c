//! The MQTT clients of the latency workload: a QoS 1 publisher and QoS 0 subscribers.

use std::net::SocketAddr;
use std::time::Instant;

use bytes::BytesMut;
use highwater_protocol_mqtt::QoS;

use super::Common;
use super::client::{Client, check_puback, encode_publish, payload};
use super::poll::Poll;
use crate::arguments::{Acks, Span};
use crate::client::SILENCE_LIMIT;
use crate::e2e::kafka::{KafkaReceiver, KafkaSender};
use crate::e2e::{self, AwaitAck, Receiver, Sender};
use crate::topic::Topic;
use crate::{LoadError, Report};

/// The MQTT topic of the measured messages, and the key of their Kafka records.
pub const TOPIC: &str = "load/e2e";

const BACKLOG_TOPIC: &str = "load/backlog";

/// The backlog is 16 MiB, four times Linux's default limit for a socket's send buffer.
const BACKLOG_MESSAGES: u64 = 64;
const BACKLOG_PAYLOAD_BYTES: usize = 256 << 10;

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Protocol {
    Mqtt,
    Kafka,
}

#[derive(clap::Args, Debug)]
pub struct E2eArguments {
    #[command(flatten)]
    span: Span,
    /// Protocol of the sender: MQTT at QoS 1, or Kafka with acks=all
    #[arg(long, default_value = "mqtt")]
    from: Protocol,
    /// Protocol of the receivers
    #[arg(long, default_value = "mqtt")]
    to: Protocol,
    /// Address of the Kafka listener
    #[arg(long, default_value = "127.0.0.1:9092", value_name = "HOST:PORT")]
    bootstrap: String,
    /// Kafka topic that holds the MQTT messages
    #[arg(long, default_value = "mqtt.messages")]
    topic: String,
    /// Messages per second
    #[arg(long, default_value_t = 200.0)]
    rate: f64,
    /// Number of MQTT subscribers that read
    #[arg(long, default_value_t = 1)]
    subscribers: usize,
    /// Add this many subscribers (0 or 1) that do not read, and first publish 16 MiB to fill their
    /// socket buffers; 0 is the baseline for 1
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(..=1))]
    stalled: Option<u8>,
}

pub fn run(load: &E2eArguments, common: Common) -> Result<Report, LoadError> {
    let address = common.address;
    let stalled = (load.stalled == Some(1)).then(|| StalledSubscriber::connect(address));
    let stalled = stalled.transpose()?;
    if load.stalled.is_some() {
        publish_backlog(address)?;
    }
    let plan = e2e::Plan {
        title: "mqtt e2e",
        rate: load.rate,
        copies: 1,
        record_bytes: common.payload_bytes,
        span: &load.span,
    };
    let mut sender: Box<dyn Sender> = match load.from {
        Protocol::Mqtt => Box::new(Publisher::connect(address)?),
        Protocol::Kafka => {
            let (topic, _) = Topic::wait(&load.bootstrap, &load.topic)?;
            let key = Some(TOPIC.into());
            Box::new(KafkaSender::connect(&plan, &topic, key, Acks::All)?)
        }
    };
    let mut receiver: Box<dyn Receiver> = match load.to {
        Protocol::Mqtt => Box::new(Subscribers::connect(address, load.subscribers)?),
        Protocol::Kafka => {
            let (topic, ends) = Topic::wait(&load.bootstrap, &load.topic)?;
            Box::new(KafkaReceiver::connect(&plan, &topic, ends)?)
        }
    };
    let report = e2e::run(&plan, &mut *sender, &mut *receiver)?;
    stalled.map(StalledSubscriber::resume).transpose()?;
    Ok(report)
}

/// Publishes to [`TOPIC`] at QoS 1.
#[derive(Debug)]
pub struct Publisher {
    client: Client,
    packet: BytesMut,
}

impl Publisher {
    /// Connects to the MQTT listener at `address`.
    ///
    /// # Errors
    /// As [`Client::connect`].
    pub fn connect(address: SocketAddr) -> Result<Self, LoadError> {
        Ok(Self {
            client: Client::connect(address, "publisher")?,
            packet: BytesMut::new(),
        })
    }
}

impl Sender for Publisher {
    fn encode(&mut self, number: u64, value: &[u8]) {
        self.packet.clear();
        encode_publish(TOPIC, QoS::AtLeastOnce, number, value, &mut self.packet);
    }

    fn send(&mut self) -> Result<(), LoadError> {
        self.client.send(&self.packet)
    }

    fn acks(&self) -> Result<AwaitAck, LoadError> {
        let mut client = self.client.share()?;
        Ok(Box::new(move |number| {
            check_puback(client.receive()?, number)
        }))
    }
}

/// Subscribers of [`TOPIC`] that read as fast as they can, on one thread.
#[derive(Debug)]
pub struct Subscribers {
    clients: Vec<Client>,
    poll: Poll,
}

impl Subscribers {
    /// Connects and subscribes `count` clients.
    ///
    /// # Errors
    /// As [`Client::connect`] and [`Client::subscribe`].
    pub fn connect(address: SocketAddr, count: usize) -> Result<Self, LoadError> {
        let subscriber = |number| {
            let mut client = Client::connect(address, &format!("subscriber-{number}"))?;
            client.subscribe(TOPIC).map(|()| client)
        };
        let clients = (0..count).map(subscriber).collect::<Result<Vec<_>, _>>()?;
        let poll = Poll::new(&clients);
        Ok(Self { clients, poll })
    }
}

impl Receiver for Subscribers {
    fn copies(&self) -> u64 {
        self.clients.len() as u64
    }

    fn receive(&mut self, see: &mut dyn FnMut(Instant, &[u8])) -> Result<(), LoadError> {
        for at in self.poll.wait(SILENCE_LIMIT)? {
            self.clients[at]
                .receive_each(|packet| payload(packet).map(|value| see(Instant::now(), value)))?;
        }
        Ok(())
    }
}

/// Publishes more than a connection's socket buffers hold, to a topic of [`StalledSubscriber`]
/// alone. The broker's writes to that subscriber are then blocked from the first measured message.
///
/// # Errors
/// The first failure of the connection.
pub fn publish_backlog(address: SocketAddr) -> Result<(), LoadError> {
    let mut client = Client::connect(address, "backlog")?;
    let (payload, mut out) = (vec![b'.'; BACKLOG_PAYLOAD_BYTES], BytesMut::new());
    for number in 0..BACKLOG_MESSAGES {
        out.clear();
        encode_publish(BACKLOG_TOPIC, QoS::AtLeastOnce, number, &payload, &mut out);
        client.send(&out)?;
    }
    (0..BACKLOG_MESSAGES).try_for_each(|number| check_puback(client.receive()?, number))
}

/// A subscriber of [`TOPIC`] and of the backlog that does not read.
#[derive(Debug)]
pub struct StalledSubscriber {
    client: Client,
}

impl StalledSubscriber {
    /// Connects and subscribes. Call [`publish_backlog`] next.
    ///
    /// # Errors
    /// As [`Client::connect`] and [`Client::subscribe`].
    pub fn connect(address: SocketAddr) -> Result<Self, LoadError> {
        let mut client = Client::connect(address, "stalled")?;
        client.subscribe(TOPIC)?;
        client.subscribe(BACKLOG_TOPIC)?;
        Ok(Self { client })
    }

    /// Reads the backlog, which shows that the broker kept the subscriber throughout the run.
    ///
    /// # Errors
    /// [`LoadError::Io`] if the broker disconnected the subscriber or dropped part of the backlog.
    pub fn resume(mut self) -> Result<(), LoadError> {
        let mut received = 0;
        while received < BACKLOG_MESSAGES {
            let len = payload(self.client.receive()?)?.len();
            received += u64::from(len == BACKLOG_PAYLOAD_BYTES);
        }
        Ok(())
    }
}
