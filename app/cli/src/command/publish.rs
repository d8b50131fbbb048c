//! `highwater pub`: publishes an argument, a file or the lines of standard input with MQTT.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::RecvTimeoutError;

use bytes::BytesMut;
use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use highwater_client::login::reason;
use highwater_client::mqtt::Publisher;
use highwater_protocol_mqtt::{PACKET_BYTES_MAX, Properties, Property, Publish, QoS};
use serde_json::json;

use super::failure::Failure;
use super::lines;
use super::mqtt_args::{self, MqttArgs};
use super::output::{self, Output};
use crate::units;

const EXAMPLES: &str = "\
Examples:
  highwater pub sensors/a 21.5
  highwater pub sensors/a 21.5 --retain -H unit=C  also for clients that subscribe later
  highwater pub sensors/a '' --retain              delete the retained message
  seq 1000 | highwater pub counter                 one message per line
  highwater pub firmware/v2 --file image.bin       the whole file as one message

Each message is stored in the Kafka topic mqtt.messages, with the MQTT topic as its key:
  highwater consume mqtt.messages --offset start -o jsonl

The exit code is 0 only if the broker acknowledged every message; with QoS 0, a PINGRESP confirms
them. The command does not reconnect. On failure, the error reports how many lines were
acknowledged and the input line to resume from.";

/// Arguments of `pub`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct PublishArgs {
    #[command(flatten)]
    mqtt: MqttArgs,
    /// The MQTT topic, such as sensors/a; also -t TOPIC.
    #[arg(required = true, value_parser = mqtt_args::topic_name)]
    topic: Option<String>,
    #[arg(short = 't', long = "topic", value_name = "TOPIC", hide = true)]
    #[arg(conflicts_with = "topic", value_parser = mqtt_args::topic_name)]
    topic_option: Option<String>,
    /// The payload; also -m MESSAGE [default: one message per line of standard input].
    #[arg(allow_negative_numbers = true)]
    message: Option<OsString>,
    #[arg(short = 'm', long = "message", value_name = "MESSAGE", hide = true)]
    #[arg(conflicts_with_all = ["message", "file"], allow_hyphen_values = true)]
    message_option: Option<OsString>,
    /// Publish this file as one message; - is standard input.
    #[arg(short, long, value_name = "PATH", conflicts_with = "message")]
    file: Option<PathBuf>,
    /// Quality of service: 0, 1 or 2.
    #[arg(short, long, default_value = "1", value_parser = mqtt_args::qos)]
    qos: QoS,
    /// Make this the topic's retained message, which new subscribers receive.
    #[arg(short, long)]
    retain: bool,
    /// A user property, which Kafka consumers see as a header; may be repeated.
    #[arg(short = 'H', long = "user-property", value_name = "NAME=VALUE")]
    #[arg(value_parser = mqtt_args::user_property)]
    user_properties: Vec<(String, String)>,
    /// The content type, such as application/json.
    #[arg(long, value_name = "TYPE", value_parser = mqtt_args::string)]
    content_type: Option<String>,
    /// The topic to which a receiver should publish its response.
    #[arg(long, value_name = "TOPIC", value_parser = mqtt_args::topic_name)]
    response_topic: Option<String>,
    /// Data that a receiver should copy to its response.
    #[arg(long, value_name = "DATA")]
    #[arg(value_parser = OsStringValueParser::new().try_map(binary_data))]
    correlation_data: Option<OsString>,
    /// The message expiry interval, after which subscribers no longer receive the message.
    #[arg(long, value_name = "DURATION", value_parser = units::seconds::<u32>)]
    expiry: Option<u32>,
    /// Output format of the summary.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

/// Source: MQTT 5, 1.5.6.
fn binary_data(data: OsString) -> Result<OsString, &'static str> {
    if data.len() > u16::MAX.into() {
        return Err("longer than 65535 bytes");
    }
    Ok(data)
}

/// Runs `pub`.
///
/// # Errors
/// See [`Failure`]. The message reports which messages were acknowledged before the failure.
pub fn run(args: &PublishArgs) -> Result<(), Failure> {
    // Read the file before connecting: a slow pipe could outlast the keep alive interval.
    let file = args.file.as_deref().map(read_file).transpose()?;
    let argument = args.message.as_deref().or(args.message_option.as_deref());
    let payload = file.as_deref().or(argument.map(OsStrExt::as_bytes));
    let properties = args.properties();
    let template = Publish {
        dup: false,
        qos: args.qos,
        retain: args.retain,
        topic: args.topic(),
        packet_id: 0,
        properties: Properties::from_encoded(&properties),
        payload: &[],
    };
    let mut publisher = Publisher::new(args.mqtt.connect()?, template);
    let published = match payload {
        Some(payload) => publish_one(&mut publisher, payload),
        None => publish_lines(&mut publisher),
    };
    let acknowledged = publisher.acknowledged_count();
    let unknown = publisher.unacknowledged_count();
    publisher.close();
    args.print_summary(acknowledged, published.is_err().then_some(unknown))?;
    published.map_err(|mut failure| {
        if payload.is_none() {
            failure.message.push_str(&progress(acknowledged));
        }
        if unknown > 0 {
            let _ = write!(
                failure.message,
                "\nThe outcome of {} is unknown: check with `highwater consume mqtt.messages \
                 --offset start -e`.",
                output::count(unknown, "unacknowledged message")
            );
        }
        failure
    })
}

/// Reads `path`, or standard input for `-`. Stops at a length that no packet can hold.
fn read_file(path: &Path) -> Result<Vec<u8>, Failure> {
    let limit = PACKET_BYTES_MAX as u64;
    let mut content = Vec::new();
    let read = if path == Path::new("-") {
        io::stdin().take(limit).read_to_end(&mut content)
    } else {
        File::open(path).and_then(|file| file.take(limit).read_to_end(&mut content))
    };
    read.map_err(|error| {
        let (path, why) = (path.display(), reason(&error));
        Failure::failed(format!("cannot read {path}: {why}. Check --file."))
    })?;
    Ok(content)
}

fn publish_one(publisher: &mut Publisher<'_>, payload: &[u8]) -> Result<(), Failure> {
    publisher.publish(payload)?;
    Ok(publisher.wait_for_all()?)
}

fn publish_lines(publisher: &mut Publisher<'_>) -> Result<(), Failure> {
    let mut lines = lines::Lines::of_stdin(lines::Content::Text);
    loop {
        // Block on the input only when no message is in flight, so that a line typed at a terminal
        // is sent, and its failure reported, at once.
        let line = match lines.try_next() {
            Some(line) => line,
            None if !publisher.is_idle() => {
                publisher.wait()?;
                continue;
            }
            None => match lines.next_within(publisher.time_to_ping()) {
                Ok(line) => line,
                Err(RecvTimeoutError::Timeout) => {
                    publisher.ping()?;
                    continue;
                }
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            },
        };
        publisher.publish(&line?)?;
    }
}

/// The line of a failure message that says where to resume.
fn progress(acknowledged: u64) -> String {
    let (count, line) = (output::count(acknowledged, "message"), acknowledged + 1);
    format!("\n{count} acknowledged. Resume from line {line} of the input (`tail -n +{line}`).")
}

impl PublishArgs {
    fn topic(&self) -> &str {
        let name = self.topic.as_ref().or(self.topic_option.as_ref());
        name.expect("one of them is required")
    }

    /// The encoded properties of every message.
    fn properties(&self) -> BytesMut {
        let correlation_data = self.correlation_data.as_deref().map(OsStrExt::as_bytes);
        let single = [
            self.expiry.map(Property::MessageExpiryInterval),
            self.content_type.as_deref().map(Property::ContentType),
            self.response_topic.as_deref().map(Property::ResponseTopic),
            correlation_data.map(Property::CorrelationData),
        ];
        let mut encoded = BytesMut::new();
        for property in single.into_iter().flatten() {
            property.encode(&mut encoded);
        }
        for (name, value) in &self.user_properties {
            Property::UserProperty(name, value).encode(&mut encoded);
        }
        encoded
    }

    /// `unknown` is set after a failure, and counts the messages whose outcome is unknown.
    fn print_summary(&self, acknowledged: u64, unknown: Option<u64>) -> io::Result<()> {
        let (topic, qos) = (self.topic(), self.qos.level());
        let mut json = json!({"topic": topic, "qos": qos, "messages": acknowledged});
        if let Some(unknown) = unknown {
            json["next_line"] = json!(acknowledged + 1);
            json["unknown"] = json!(unknown);
        }
        let row = vec![topic.to_owned(), qos.to_string(), acknowledged.to_string()];
        output::print(self.output, &json, &["topic", "qos", "messages"], &[row])
    }
}
