//! `highwater demo`: shows MQTT sensors arriving as Kafka records, and a record going back.

mod device;
mod failover;
mod screen;

use std::collections::BTreeMap;
use std::mem;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use highwater_client::kafka::{Acks, Client, ClientError, Isolation, Producer, TIMEOUT};
use highwater_client::login::{Login, host, random_bytes};
use highwater_protocol_kafka::batch::{Codec, WireHeader, WireRecord};
use highwater_record::partition_for_key;

use super::failure::{Failure, exit};
use super::mqtt_args::MqttListener;
use super::scratch::{Scratch, other_cluster};
use super::start_position::now_ms;
use super::{Bootstrap, interrupt};
use crate::units;
use device::{Device, Message};
use failover::Failover;
use screen::{Located, Screen};

const EXAMPLES: &str = "\
Examples:
  highwater demo                     needs a broker: run `highwater start` in another terminal
  highwater demo --duration 0        until Ctrl-C; watch it in the console
  highwater demo --keep              keep the topic, to explore it afterwards

Simulated sensors publish with MQTT, and a Kafka consumer reads each message back. Then a Kafka
producer writes a record, which an MQTT subscriber receives. The demo has its own topic, mapping
rule and retained messages, and removes them at the end.";

/// The rooms, with their usual temperature in tenths of a degree.
const ROOMS: [(&str, i32); 3] = [("kitchen", 215), ("garage", 120), ("attic", 263)];

const PARTITION_COUNT: i32 = 3;

/// The time between two readings.
const INTERVAL: Duration = Duration::from_millis(1_200);

/// How long an acknowledged message may take to arrive on the other side.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Arguments of `demo`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct DemoArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    mqtt: MqttListener,
    /// How long the sensors publish; 0 means until Ctrl-C.
    #[arg(long, default_value = "10s", value_parser = units::seconds::<u64>)]
    duration: u64,
    /// Keep the topic, the mapping rule and the retained messages.
    #[arg(long)]
    keep: bool,
}

/// Runs `demo`.
///
/// # Errors
/// See [`Failure`].
pub fn run(args: &DemoArgs) -> Result<(), Failure> {
    let (addresses, login) = args.bootstrap.resolve()?;
    let (mqtt, bootstrap) = (args.mqtt.resolve(&addresses, &login)?, addresses.list());
    let mut scratch = Scratch::new("demo", bootstrap.clone(), &login);
    let mut client = scratch.connect().map_err(|error| match error {
        ClientError::Connect { addr, why } => Failure {
            code: exit::NO_CONNECTION,
            message: format!(
                "the demo needs a broker, and cannot connect to {addr}: {why}.\nRun `highwater \
                 start` in another terminal, or name a broker with --bootstrap HOST:PORT and \
                 --mqtt HOST:PORT. `highwater doctor` finds the broken hop."
            ),
        },
        error => error.into(),
    })?;
    let failover = Failover::new(&mqtt, &bootstrap[0], &client.cluster()?, args.duration == 0);
    let mut demo = Demo {
        screen: Screen::new(),
        name: scratch.name.clone(),
        client,
        failover: &failover,
        login: &login,
        retained: Vec::new(),
    };
    let shown = demo.show(&mut scratch, args.duration);

    let mut kept = None;
    if args.keep && shown.is_ok() {
        let clear = demo.retained.iter();
        let clear = clear.map(|name| format!("highwater pub --retain {name} ''"));
        kept = Some(clear.chain(scratch.removal_commands()).collect::<Vec<_>>());
    } else {
        let cleared = demo.clear_retained();
        scratch.remove(match (shown, cleared) {
            (Err(first), Err(second)) => Err(Failure {
                code: first.code,
                message: format!("{first}\nAlso {second}"),
            }),
            (shown, cleared) => shown.and(cleared),
        })?;
    }
    let console = (host(&bootstrap[0]), login.tls.is_some());
    Ok((demo.screen).next_steps(&demo.name, kept.as_deref(), console)?)
}

/// One run of the command.
struct Demo<'a> {
    screen: Screen,
    /// The Kafka topic, and the first level of the MQTT topic names.
    name: String,
    client: Client,
    failover: &'a Failover,
    login: &'a Login,
    /// The MQTT topic names that may have a retained message.
    retained: Vec<String>,
}

impl Demo<'_> {
    fn show(&mut self, scratch: &mut Scratch, seconds: u64) -> Result<(), Failure> {
        // Connect first: without an MQTT listener, nothing is created.
        let mut sensors = Vec::new();
        for (room, _) in ROOMS {
            sensors.push(Some(self.connect(room)?));
        }
        interrupt::catch()?;
        scratch.create_topic(&mut self.client, PARTITION_COUNT, None, &[])?;
        let names = ROOMS.map(|(room, _)| format!("{}/{room}/temp", self.name));
        let command = format!("{}/garage/heating", self.name);
        let all = [&names[..], std::slice::from_ref(&command)].concat();
        scratch.add_rule(&mut self.client, &self.name, &all)?;
        self.screen.introduce(&self.name, seconds == 0)?;

        let end = (seconds > 0).then(|| Instant::now() + Duration::from_secs(seconds));
        let mut positions = (0..PARTITION_COUNT).map(|index| (index, 0)).collect();
        for at in (0..ROOMS.len()).cycle() {
            let next = Instant::now() + INTERVAL;
            let message = reading(&names[at], ROOMS[at].1);
            if !self.retained.contains(&names[at]) {
                self.retained.push(names[at].clone());
            }
            let record = self.failover.retry(|| {
                // After a failure, all sensors connect again.
                let mut connected = mem::replace(&mut sensors, ROOMS.map(|_| None).into());
                let sensor = match &mut connected[at] {
                    Some(sensor) => sensor,
                    empty => empty.insert(self.connect(ROOMS[at].0)?),
                };
                sensor.publish(&message)?;
                let record = self.fetch(&mut positions, &message)?;
                sensors = connected;
                Ok(record)
            })?;
            self.screen.to_kafka(&message, &self.name, &record)?;
            interrupt::sleep_until(end.map_or(next, |end| end.min(next)));
            if interrupt::is_requested() || end.is_some_and(|end| end <= Instant::now()) {
                break;
            }
        }
        sensors.into_iter().flatten().for_each(Device::close);
        let filter = format!("{}/+/heating", self.name);
        let send = || self.send_command(scratch.connect()?, &command, &filter);
        let (record, message) = self.failover.retry(send)?;
        Ok(self
            .screen
            .to_mqtt(&self.name, &record, &filter, &message)?)
    }

    fn connect(&self, role: &str) -> Result<Device, Failure> {
        let client_id = format!("{}-{role}", self.name);
        Ok(Device::connect(
            self.failover.listener(),
            self.login,
            &client_id,
        )?)
    }

    /// Fetches until the record of `message` arrives.
    fn fetch(
        &mut self,

        positions: &mut BTreeMap<i32, i64>,
        message: &Message,
    ) -> Result<Located, Failure> {
        let (cluster, topic) = &self.client.topic(&self.name, false)?;
        let deadline = Instant::now() + ARRIVAL_TIMEOUT;
        while Instant::now() < deadline {
            let isolation = Isolation::ReadUncommitted;
            for found in self
                .client
                .fetch(cluster, topic, positions, isolation, 100)?
            {
                self.client
                    .check_fetch(&topic.name, found.partition, found.error)?;
                positions.insert(found.partition, found.next_offset);
                let is_wanted = |record: &WireRecord| {
                    record.key.as_deref() == Some(message.topic.as_bytes())
                        && record.value.as_deref() == Some(message.payload.as_bytes())
                };
                if let Some(record) = found.records.into_iter().find(is_wanted) {
                    return Ok((found.partition, record));
                }
            }
        }
        Err(other_cluster(self.failover.listener(), &topic.name))
    }

    /// Produces a record whose key is the MQTT topic name `key`, and receives it with `filter`.
    fn send_command(
        &self,
        client: Client,
        key: &str,
        filter: &str,
    ) -> Result<(Located, Message), Failure> {
        let mut heater = self.connect("heater")?;
        heater.subscribe(filter)?;
        let partition = partition_for_key(key.as_bytes(), PARTITION_COUNT as usize) as i32;
        let value = Bytes::from_static(br#"{"on":true,"target":18.0}"#);
        let mut record = WireRecord::new(now_ms(), Some(key.to_owned().into()), Some(value));
        record.headers.push(WireHeader {
            key: Bytes::from_static(b"source"),
            value: Some(Bytes::from_static(b"thermostat")),
        });
        let mut producer = Producer::new(client, &self.name, Acks::All, Codec::None, TIMEOUT)?;
        let mut results = producer.write([(partition, vec![record.clone()])].into());
        let result = results.remove(&partition).expect("a batch has a result");
        let written = result.map_err(|failed| failed.error)?;
        record.offset = written.base_offset.expect("acks=all returns the offset");
        let message = heater.receive(key)?;
        heater.close();
        Ok(((partition, record), message))
    }

    /// Clears the retained messages, which would outlive the topic.
    fn clear_retained(&self) -> Result<(), Failure> {
        let Some(first) = self.retained.first() else {
            return Ok(());
        };
        let clear = || -> Result<(), Failure> {
            let mut device = self.connect("cleanup")?;
            for name in &self.retained {
                device.publish(&Message::empty(name, true))?;
            }
            // PUBACK does not wait until the broker has applied a retained message, and the topic
            // must exist until then. A new subscription waits before it delivers live messages.
            device.subscribe(&format!("{}/#", self.name))?;
            let mut other = self.connect("marker")?;
            other.publish(&Message::empty(first, false))?;
            device.receive(first)?;
            other.close();
            device.close();
            Ok(())
        };
        self.failover.retry(clear).map_err(|failure| Failure {
            code: failure.code,
            message: format!(
                "cannot clear the retained messages under {}/: {failure}",
                self.name
            ),
        })
    }
}

/// A reading within half a degree of `usual`, which is in tenths of a degree.
fn reading(topic: &str, usual: i32) -> Message {
    let [temperature, humidity] = random_bytes();
    let celsius = f64::from(usual + i32::from(temperature % 11) - 5) / 10.0;
    Message {
        payload: format!(
            r#"{{"celsius":{celsius:.1},"humidity":{}}}"#,
            40 + humidity % 9
        ),
        content_type: Some("application/json".to_owned()),
        user_properties: vec![("model".to_owned(), "th-200".to_owned())],
        ..Message::empty(topic, true)
    }
}
