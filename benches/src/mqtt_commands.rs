//! The `highwater-load mqtt` subcommands: their arguments and reports.

use std::net::SocketAddr;

use clap::{Args, Subcommand, ValueEnum};
use highwater_benches::client::resolve;
use highwater_benches::e2e::kafka::{Consumer, Producer};
use highwater_benches::e2e::{Receiver, Sender};
use highwater_benches::mqtt::e2e::{
    Publisher, StalledSubscriber, Subscribers, TOPIC, publish_backlog,
};
use highwater_benches::mqtt::{fan_out, idle, publish, sensor, sessions};
use highwater_benches::report::Report;
use highwater_benches::throughput::Throughput;
use highwater_benches::{LoadError, cluster, e2e};

use crate::arguments::{Acks, SpanArguments};
use crate::{PLAIN, e2e_report, latencies};

#[derive(Args, Debug)]
pub struct MqttArguments {
    /// Address of the MQTT listener
    #[arg(long, global = true, default_value = "127.0.0.1:1883")]
    #[arg(value_name = "HOST:PORT")]
    mqtt: String,
    /// Payload size in bytes
    #[arg(long, global = true, default_value_t = 100)]
    payload_bytes: usize,
    #[command(subcommand)]
    load: MqttLoad,
}

#[derive(Debug, Subcommand)]
enum MqttLoad {
    /// Publish at QoS 0 to many subscribers and count the deliveries
    FanOut {
        #[command(flatten)]
        span: SpanArguments,
        /// Number of subscribers
        #[arg(long, default_value_t = 500)]
        subscribers: usize,
        /// Maximum messages that the publisher is ahead of the slowest subscriber
        #[arg(long, default_value_t = 500)]
        in_flight: u64,
    },
    /// Publish at QoS 1 from many clients and count the acknowledgements
    Publish {
        #[command(flatten)]
        span: SpanArguments,
        /// Number of publishers
        #[arg(long, default_value_t = 50)]
        publishers: usize,
        /// Unacknowledged messages per publisher
        #[arg(long, default_value_t = 20)]
        in_flight: usize,
    },
    /// Measure the memory of idle connections in a newly started broker
    Idle {
        /// Process id of the broker
        #[arg(long, value_name = "PID")]
        broker_pid: u32,
        /// Number of connections
        #[arg(long, default_value_t = 5_000)]
        clients: usize,
    },
    /// Measure open-loop latency between MQTT and Kafka clients
    E2e(E2eArguments),
    /// Create offline sessions in an empty broker and publish their backlog
    Store(SessionArguments),
    /// Resume the sessions of `store`, given the same arguments, and count their messages
    Resume(SessionArguments),
    /// Publish one message a second to one subscriber
    Sensor(SensorArguments),
}

#[derive(Args, Debug)]
struct SensorArguments {
    /// Number of messages
    #[arg(long, default_value_t = 60)]
    messages: u64,
    /// Send retained QoS 1 messages to a stored session in an empty broker, instead of QoS 0
    #[arg(long)]
    retained: bool,
}

#[derive(Args, Debug)]
struct SessionArguments {
    /// Number of sessions
    #[arg(long, default_value_t = 2_000)]
    sessions: u64,
    /// QoS 1 messages for each session
    #[arg(long, default_value_t = 100)]
    messages: u64,
    /// Give all sessions the same messages, instead of a topic of their own
    #[arg(long)]
    common_topics: bool,
    /// Clients that are connected at a time
    #[arg(long, default_value_t = 64)]
    concurrency: usize,
    /// Process id of a local broker; repeat for each broker
    #[arg(long = "broker-pid", value_name = "PID")]
    broker_pids: Vec<u32>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Protocol {
    Mqtt,
    Kafka,
}

#[derive(Args, Debug)]
struct E2eArguments {
    #[command(flatten)]
    span: SpanArguments,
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

impl MqttArguments {
    pub fn run(&self) -> Result<Report, LoadError> {
        let (address, payload_bytes) = (resolve(&self.mqtt)?, self.payload_bytes);
        match self.load {
            MqttLoad::FanOut {
                ref span,
                subscribers,
                in_flight,
            } => {
                let plan = fan_out::Plan {
                    address,
                    subscribers,
                    in_flight,
                    payload_bytes,
                };
                let outcome = fan_out::run(&plan, &span.span())?;
                let mut report = throughput_report("mqtt fan-out", &outcome.deliveries);
                report.count("lost", outcome.lost);
                Ok(report)
            }
            MqttLoad::Publish {
                ref span,
                publishers,
                in_flight,
            } => {
                let plan = publish::Plan {
                    address,
                    publishers,
                    in_flight,
                    payload_bytes,
                };
                let outcome = publish::run(&plan, &span.span())?;
                let mut report = throughput_report("mqtt publish", &outcome.acknowledged);
                latencies(&mut report, PLAIN, &outcome.latencies);
                Ok(report)
            }
            MqttLoad::Idle {
                broker_pid,
                clients,
            } => run_idle(&idle::Plan {
                address,
                clients,
                broker: broker_pid,
            }),
            MqttLoad::E2e(ref load) => load.run(address, payload_bytes),
            MqttLoad::Sensor(ref load) => load.run(address, payload_bytes),
            MqttLoad::Store(ref load) => {
                let plan = load.plan(address, payload_bytes);
                let created = sessions::store(&plan, &load.broker_pids)?;
                Ok(throughput_report("mqtt store", &created))
            }
            MqttLoad::Resume(ref load) => {
                let plan = load.plan(address, payload_bytes);
                let delivered = sessions::resume(&plan, &load.broker_pids)?;
                Ok(throughput_report("mqtt resume", &delivered))
            }
        }
    }
}

impl SensorArguments {
    fn run(&self, address: SocketAddr, payload_bytes: usize) -> Result<Report, LoadError> {
        sensor::run(&sensor::Plan {
            address,
            messages: self.messages,
            is_retained: self.retained,
            payload_bytes,
        })?;
        let mut report = Report::new("mqtt sensor");
        report.count("messages", self.messages);
        Ok(report)
    }
}

impl SessionArguments {
    fn plan(&self, address: SocketAddr, payload_bytes: usize) -> sessions::Plan {
        sessions::Plan {
            address,
            sessions: self.sessions,
            messages: self.messages,
            has_common_topics: self.common_topics,
            concurrency: self.concurrency,
            payload_bytes,
        }
    }
}

fn throughput_report(title: &'static str, throughput: &Throughput) -> Report {
    let mut report = Report::new(title);
    throughput.report(&mut report);
    report
}

fn run_idle(plan: &idle::Plan) -> Result<Report, LoadError> {
    let outcome = idle::run(plan)?;
    let mut report = Report::new("mqtt idle");
    report
        .number("connected_kib", outcome.connected_kib, "KiB")
        .number("subscribed_kib", outcome.subscribed_kib, "KiB")
        .number("broker_cpu_us", outcome.cpu_seconds * 1e6, "us a client");
    Ok(report)
}

impl E2eArguments {
    fn run(&self, address: SocketAddr, record_bytes: usize) -> Result<Report, LoadError> {
        let stalled = (self.stalled == Some(1)).then(|| StalledSubscriber::connect(address));
        let stalled = stalled.transpose()?;
        if self.stalled.is_some() {
            publish_backlog(address)?;
        }
        let leaders = || cluster::leaders(&self.bootstrap, &self.topic);
        let mut sender: Box<dyn Sender> = match self.from {
            Protocol::Mqtt => Box::new(Publisher::connect(address)?),
            Protocol::Kafka => {
                let (key, acks) = (Some(TOPIC), Acks::All.code());
                Box::new(Producer::connect(&self.topic, &leaders()?, key, acks)?)
            }
        };
        let mut receiver: Box<dyn Receiver> = match self.to {
            Protocol::Mqtt => Box::new(Subscribers::connect(address, self.subscribers)?),
            Protocol::Kafka => Box::new(Consumer::connect(&self.topic, &leaders()?)?),
        };
        let plan = e2e::Plan {
            rate: self.rate,
            record_bytes,
            span: self.span.span(),
        };
        let outcome = e2e::run(&plan, &mut *sender, &mut *receiver)?;
        stalled.map(StalledSubscriber::resume).transpose()?;
        Ok(e2e_report("mqtt e2e", &outcome))
    }
}
