//! `highwater sub`: subscribes with MQTT and writes the messages to standard output.

use std::collections::BTreeSet;
use std::io::{self, BufWriter, Write};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use clap::{Args, ValueEnum};
use highwater_client::kafka::Client;
use highwater_client::mqtt::{Cause, Connection, MqttError};
use highwater_protocol_mqtt::{
    Ack, Packet, Properties, Property, Publish, QoS, ReasonCode, SubAck, Subscribe,
    SubscribeFilters, SubscriptionOptions, topic,
};
use highwater_schema::{Decoded, Decoder, Message, sparkplug};
use serde_json::{Map, Value, json};

use super::bootstrap::{self, Addresses};
use super::decoding::{self, Decoding};
use super::failure::{Failure, exit};
use super::mqtt_args::{self, MqttArgs};
use super::{BOOTSTRAP, jsonl, output, start_position};
use crate::command::terminal;
use crate::units;

const EXAMPLES: &str = "\
Examples:
  highwater sub 'sensors/#'                        everything under sensors, until interrupted
  highwater sub 'sensors/+/temperature' alerts     two filters; + matches one level
  highwater sub sensors/a -n 1 -o payload          the retained or the next payload, then stop
  highwater sub '#' --idle-timeout 2s -o jsonl     with all properties; stop after 2 idle seconds
  highwater sub 'sensors/#' --since 1h             the last hour's messages, then the new ones
  highwater sub 'spBv1.0/#' --decode               Sparkplug B as JSON
  highwater sub '$presence/#'                      who is online, then each connect and disconnect

A subscription receives the retained messages, then every new message. With --since, it receives
the stored messages in place of the retained ones, by subscribing to $replay/TIME/FILTER. Kafka
records produced to mqtt.messages are delivered too, with their key as the MQTT topic:
  echo 21.5 | highwater produce mqtt.messages -k sensors/a

A line on standard error reports when the subscription is active. The command does not reconnect.
With --since, each line begins with the time of its message, in UTC.
In jsonl, bytes that are not UTF-8 are in payload_base64 and correlation_data_base64.";

/// The packet identifier of the only SUBSCRIBE.
const SUBSCRIBE_ID: u16 = 1;

/// Arguments of `sub`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct SubscribeArgs {
    #[command(flatten)]
    mqtt: MqttArgs,
    /// Topic filters: + matches one level, and # all remaining levels; also -t FILTER.
    #[arg(required = true, value_name = "FILTER", value_parser = mqtt_args::topic_filter)]
    filters: Vec<String>,
    #[arg(short = 't', long = "topic", value_name = "FILTER", hide = true)]
    #[arg(conflicts_with = "filters", value_parser = mqtt_args::topic_filter)]
    filter_options: Vec<String>,
    /// Replay the stored messages from: earliest, an age such as 15m, a time such as
    /// 2026-11-30T10:00 (UTC unless it has an offset), or milliseconds since 1970.
    #[arg(long, value_name = "TIME", value_parser = start_position::replay_start)]
    since: Option<String>,
    /// With --since: omit the messages from this time on, and exit once it has passed and all stored ones
    /// have arrived.
    #[arg(long, value_name = "TIME", value_parser = start_position::until, requires = "since")]
    until: Option<i64>,
    /// Show Avro, Protobuf, JSON Schema and Sparkplug B payloads as JSON.
    #[arg(short, long)]
    decode: bool,
    /// The Kafka listener from which --decode gets schemas and earlier birth messages, with the same login
    /// [default: from --client-config, or the MQTT host with port 9092].
    #[arg(short, long, value_name = "HOST:PORT", env = BOOTSTRAP, hide_env_values = true)]
    #[arg(value_parser = bootstrap::parse)]
    bootstrap: Option<Addresses>,
    /// Maximum quality of service: 0, 1 or 2.
    #[arg(short, long, default_value = "1", value_parser = mqtt_args::qos)]
    qos: QoS,
    /// Stop after this many messages.
    #[arg(short = 'n', short_alias = 'C', long)]
    count: Option<u64>,
    /// Stop after this long without a message. The exit code is 5 if --count was not reached.
    #[arg(long, value_name = "DURATION")]
    #[arg(value_parser = |text: &str| units::seconds(text).and_then(units::positive))]
    idle_timeout: Option<u64>,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "lines")]
    output: Style,
}

impl SubscribeArgs {
    /// Returns `filter` as SUBSCRIBE carries it.
    fn subscription(&self, filter: &str) -> Result<String, Failure> {
        let Some(since) = &self.since else {
            return Ok(filter.to_owned());
        };
        let notify = if self.until.is_some() { ",notify" } else { "" };
        let replay = match filter.split_once('/') {
            Some(("$share" | "$replay", _)) => Err("remove its $share or $replay prefix"),
            _ => mqtt_args::topic_filter(&format!("$replay/{since}{notify}/{filter}")),
        };
        replay.map_err(|reason| {
            Failure::usage(format!(
                "--since cannot replay the filter {filter}: {reason}."
            ))
        })
    }
}

#[derive(Clone, Copy, ValueEnum)]
enum Style {
    /// The topic, a space and the payload on each line.
    Lines,
    /// One payload per line.
    Payload,
    /// One JSON object per line, with all properties.
    #[value(alias = "json")]
    Jsonl,
}

/// Runs `sub`.
///
/// # Errors
/// See [`Failure`].
pub fn run(mut args: SubscribeArgs) -> Result<(), Failure> {
    args.filters.append(&mut args.filter_options);
    let births = args
        .filters
        .iter()
        .filter(|_| args.decode)
        .filter_map(|filter| sparkplug::birth_filter(filter));
    let births = BTreeSet::from_iter(births.filter(|birth| !args.filters.contains(birth)));
    let filters = args
        .filters
        .iter()
        .chain(&births)
        .map(|filter| args.subscription(filter));
    let filters = filters.collect::<Result<Vec<_>, _>>()?;
    let (address, login) = args.mqtt.resolve()?;
    let kafka = args.decode.then(|| {
        args.mqtt
            .for_kafka(&address, login.clone(), args.bootstrap.clone())
    });
    let decoding = kafka.transpose()?.map(|(address, login)| {
        Decoding::new(
            None,
            Box::new(move || Ok(Client::connect(&address.list(), &login)?)),
        )
    });
    let mut subscriber = Subscriber {
        args: &args,
        connection: args.mqtt.connect_to(&address, login)?,
        out: BufWriter::with_capacity(1 << 16, terminal::raw_stdout()),
        received_count: 0,
        is_live: false,
        idle_since: None,
        decoding,
        births,
        replaying: filters[..args.filters.len()].iter().cloned().collect(),
    };
    subscriber.subscribe(&filters)?;
    let received = subscriber.receive_all();
    subscriber.out.flush()?;
    subscriber.connection.close();
    received
}

/// One run of the command.
struct Subscriber<'a> {
    args: &'a SubscribeArgs,
    connection: Connection,
    out: BufWriter<io::Stdout>,
    received_count: u64,
    /// Whether a replay has delivered a live message.
    is_live: bool,
    /// The time of SUBACK or of the last message after it. `None` until SUBACK.
    idle_since: Option<Instant>,
    decoding: Option<Decoding>,
    /// The further filters for the Sparkplug birth messages that `decoding` needs. They may be rejected.
    births: BTreeSet<String>,
    /// With `--until`, the subscriptions whose stored messages have not all arrived.
    replaying: BTreeSet<String>,
}

impl Subscriber<'_> {
    fn subscribe(&mut self, subscriptions: &[String]) -> Result<(), MqttError> {
        let mut filters = BytesMut::new();
        for filter in subscriptions {
            let options = SubscriptionOptions::new(self.args.qos);
            SubscribeFilters::put(filter, options, &mut filters);
        }
        self.connection.send(&Packet::Subscribe(Subscribe {
            packet_id: SUBSCRIBE_ID,
            properties: Properties::EMPTY,
            filters: SubscribeFilters::from_encoded(&filters),
        }))
    }

    /// Handles packets until the count or the idle timeout is reached.
    fn receive_all(&mut self) -> Result<(), Failure> {
        let mut buffer = BytesMut::new();
        let idle_timeout = self.args.idle_timeout;
        while self.idle_since.is_none() || !self.has_reached_count() {
            if !self.connection.has_packet() {
                self.out.flush()?;
            }
            let left_ms = self
                .args
                .until
                .filter(|_| self.replaying.is_empty())
                .map(|ms| ms - start_position::now_ms());
            let end =
                left_ms.map(|ms| Instant::now() + Duration::from_millis(ms.max(0).unsigned_abs()));
            if left_ms.is_some_and(|ms| ms <= 0) {
                break;
            }
            // Messages may precede SUBACK (MQTT 5, 3.8.4).
            let Some(since) = self.idle_since else {
                let packet = self.connection.response(&mut buffer)?;
                self.handle(&packet)?;
                continue;
            };
            let idle_end = idle_timeout.map(|limit| since + Duration::from_secs(limit));
            let deadline = idle_end.into_iter().chain(end).min();
            match self.connection.receive(&mut buffer, deadline)? {
                Some(packet) => self.handle(&packet)?,
                None if deadline == idle_end => return self.after_idle_timeout(),
                None => {}
            }
        }
        Ok(())
    }

    fn has_reached_count(&self) -> bool {
        self.args.count == Some(self.received_count)
    }

    fn after_idle_timeout(&self) -> Result<(), Failure> {
        let (Some(count), Some(seconds)) = (self.args.count, self.args.idle_timeout) else {
            return Ok(());
        };
        Err(Failure {
            code: exit::TIMED_OUT,
            message: format!(
                "received {} of {}, then none for {}. Check the filters, or raise --idle-timeout.",
                self.received_count,
                output::count(count, "message"),
                output::count(seconds, "second")
            ),
        })
    }

    fn handle(&mut self, packet: &Packet<'_>) -> Result<(), Failure> {
        let ack = |packet_id| Ack::new(packet_id, ReasonCode::SUCCESS);
        let response = match packet {
            Packet::Publish(_) if self.has_reached_count() => None,
            Packet::Publish(publish) => {
                self.receive(publish)?;
                match publish.qos {
                    QoS::AtMostOnce => None,
                    QoS::AtLeastOnce => Some(Packet::PubAck(ack(publish.packet_id))),
                    QoS::ExactlyOnce => Some(Packet::PubRec(ack(publish.packet_id))),
                }
            }
            Packet::PubRel(release) => Some(Packet::PubComp(ack(release.packet_id))),
            Packet::SubAck(suback) if self.is_expected(suback) => {
                self.on_suback(suback)?;
                None
            }
            Packet::PingResp => None,
            other => return Err(self.connection.unexpected(other).into()),
        };
        if let Some(response) = response {
            self.connection.send(&response)?;
        }
        Ok(())
    }

    fn is_expected(&self, suback: &SubAck<'_>) -> bool {
        self.idle_since.is_none()
            && suback.packet_id == SUBSCRIBE_ID
            && suback.reasons.len() == self.args.filters.len() + self.births.len()
    }

    fn on_suback(&mut self, suback: &SubAck<'_>) -> Result<(), MqttError> {
        let mut granted = Vec::new();
        for (filter, code) in self.args.filters.iter().zip(suback.reasons) {
            if ReasonCode(*code).is_error() {
                let cause = Cause::new(ReasonCode(*code), suback.properties);
                return Err(self.connection.rejected("subscribe", filter, cause));
            }
            granted.push(format!("{filter} (QoS {code})"));
        }
        self.idle_since = Some(Instant::now());
        // Ignore write errors: there is nowhere else to report them.
        let _ = writeln!(terminal::stderr(), "Subscribed to {}.", granted.join(", "));
        Ok(())
    }

    fn receive(&mut self, publish: &Publish<'_>) -> io::Result<()> {
        let (args, name) = (self.args, publish.topic);
        if args.until.is_some() && name == "$replay/end" {
            self.replaying
                .remove(&*String::from_utf8_lossy(publish.payload));
            return Ok(());
        }
        let time_ms = timestamp_of(publish);
        if args.until.is_some_and(|until_ms| time_ms >= Some(until_ms)) {
            return Ok(());
        }
        let Some(decoding) = &mut self.decoding else {
            return self.write(publish, &Decoded::Plain);
        };
        let is_guid = |property| matches!(property, Property::UserProperty(key, _) if Decoder::is_guid_header(key.as_bytes()));
        let decoded = decoding.value(Message {
            name: name.as_bytes(),
            time_ms: time_ms.unwrap_or_else(start_position::now_ms),
            has_guid: publish.properties.into_iter().any(is_guid),
            value: publish.payload,
        })?;
        let matches = |filter: &String| topic::matches(filter, name);
        if self.births.iter().any(matches) && !args.filters.iter().any(matches) {
            return Ok(());
        }
        self.write(publish, &decoded)
    }

    fn write(&mut self, publish: &Publish<'_>, decoded: &Decoded) -> io::Result<()> {
        let payload = decoding::shown(decoded, publish.payload);
        if !self.is_live && user_property(publish, "$replay.live") == Some("true") {
            self.is_live = true;
            self.out.flush()?;
            let _ = writeln!(terminal::stderr(), "Live messages begin here.");
        }
        match self.args.output {
            Style::Lines => {
                if let Some(time) = time_of(publish) {
                    write!(self.out, "{time} ")?;
                }
                write!(self.out, "{} ", terminal::printable(publish.topic))?;
                self.out.write_all(payload)?;
            }
            Style::Payload => self.out.write_all(payload)?,
            Style::Jsonl => self.out.write_all(
                decoding::json_with(fields_of(publish), &[("payload", decoded)]).as_bytes(),
            )?,
        }
        self.received_count += 1;
        self.idle_since = self.idle_since.map(|_| Instant::now());
        self.out.write_all(b"\n")
    }
}

fn user_property<'a>(publish: &Publish<'a>, name: &str) -> Option<&'a str> {
    publish.properties.into_iter().find_map(|it| match it {
        Property::UserProperty(key, value) if key == name => Some(value),
        _ => None,
    })
}

/// The timestamp of a replayed message.
fn timestamp_of(publish: &Publish<'_>) -> Option<i64> {
    user_property(publish, "$replay.timestamp")?.parse().ok()
}

/// The time of a replayed message, as in RFC 3339. A Kafka producer can set one beyond that range.
fn time_of(publish: &Publish<'_>) -> Option<String> {
    let ms = timestamp_of(publish)?;
    let time = jiff::Timestamp::from_millisecond(ms);
    Some(time.map_or_else(|_| ms.to_string(), |it| format!("{it:.3}")))
}

/// A message as JSON. Absent properties are omitted, except for `user_properties`.
fn fields_of(publish: &Publish<'_>) -> Map<String, Value> {
    let mut fields = Map::new();
    fields.extend(time_of(publish).map(|it| ("time".to_owned(), json!(it))));
    fields.insert("topic".to_owned(), json!(publish.topic));
    fields.insert("qos".to_owned(), json!(publish.qos.level()));
    fields.insert("retain".to_owned(), json!(publish.retain));
    jsonl::put(&mut fields, "payload", Some(publish.payload));
    let mut user_properties = Vec::new();
    for property in publish.properties {
        let (name, value) = match property {
            Property::PayloadFormatIndicator(format) => ("payload_format", json!(format)),
            Property::MessageExpiryInterval(seconds) => ("expiry_seconds", json!(seconds)),
            Property::ContentType(text) => ("content_type", json!(text)),
            Property::ResponseTopic(topic) => ("response_topic", json!(topic)),
            Property::CorrelationData(data) => {
                jsonl::put(&mut fields, "correlation_data", Some(data));
                continue;
            }
            Property::UserProperty(key, value) => {
                user_properties.push(json!({"key": key, "value": value}));
                continue;
            }
            // This client asks for neither topic aliases nor subscription identifiers.
            _ => continue,
        };
        fields.insert(name.to_owned(), value);
    }
    fields.insert("user_properties".to_owned(), json!(user_properties));
    fields
}
