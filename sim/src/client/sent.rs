//! Records which operations and options the clients send, for `ci/inventory`.
//!
//! The fields of a request are read from its `Debug` output, so a new field needs no code here. Each
//! becomes a coverage event such as `sent.kafka.Fetch.topics.partitions.fetch_offset=other`. The
//! value is a variant, a boolean, a small number, `max`, `empty` or `other`. Nothing here changes
//! the trace.

use std::collections::BTreeSet;
use std::fmt::{self, Debug, Write};
use std::sync::Mutex;

use bytes::BytesMut;
use highwater_protocol_mqtt::{Packet, Properties};

use super::wire::{Request, api_event};
use crate::cluster::runtime::Marks;

/// The start of the names of these coverage events.
pub(crate) const PREFIX: &str = "sent.";

/// A run records this many requests of each kind, and then one in [`SAMPLE_EVERY`].
const SAMPLE_FIRST: u64 = 8;
const SAMPLE_EVERY: u64 = 97;

/// The requests that end with a payload, which is slow to format, and the limit on their `Debug`
/// output.
const WITH_PAYLOAD: [&str; 2] = ["kafka.Produce", "mqtt.Publish"];
const TEXT_BYTES_MAX: usize = 1_024;

/// Counts a Kafka request, and records the fields that its `version` has.
pub(crate) fn kafka<R: Request>(marks: &Marks, version: i16, request: &R) {
    let event = api_event::<R>();
    if !is_sampled(marks.add(event)) {
        return;
    }
    let mut bytes = BytesMut::new();
    if request.encode(&mut bytes, version).is_ok()
        && let Ok(decoded) = R::decode(&mut bytes.freeze(), version)
    {
        record(marks, &event.replace("api.", "kafka."), &decoded);
    }
}

/// Records a request of the command line.
pub(crate) fn admin<R: Debug>(marks: &Marks, request: &R) {
    let name = std::any::type_name::<R>().rsplit("::").next();
    let path = format!("admin.{}", name.unwrap_or_default());
    if is_sampled(marks.add(intern(&format!("{PREFIX}{path}")))) {
        record(marks, &path, request);
    }
}

/// Records an MQTT packet.
pub(crate) fn mqtt(marks: &Marks, packet: &Packet<'_>) {
    let (event, body, properties): (_, &dyn Debug, _) = match packet {
        Packet::Connect(it) => ("sent.mqtt.Connect", it, it.properties),
        Packet::Publish(it) => ("sent.mqtt.Publish", it, it.properties),
        Packet::PubAck(it) => ("sent.mqtt.PubAck", it, it.properties),
        Packet::PubRec(it) => ("sent.mqtt.PubRec", it, it.properties),
        Packet::PubRel(it) => ("sent.mqtt.PubRel", it, it.properties),
        Packet::PubComp(it) => ("sent.mqtt.PubComp", it, it.properties),
        Packet::Subscribe(it) => ("sent.mqtt.Subscribe", it, it.properties),
        Packet::Unsubscribe(it) => ("sent.mqtt.Unsubscribe", it, it.properties),
        Packet::PingReq => ("sent.mqtt.PingReq", &(), Properties::EMPTY),
        Packet::Disconnect(it) => ("sent.mqtt.Disconnect", it, it.properties),
        Packet::Auth(it) => ("sent.mqtt.Auth", it, it.properties),
        Packet::ConnAck(_) | Packet::SubAck(_) | Packet::UnsubAck(_) | Packet::PingResp => return,
    };
    if !is_sampled(marks.add(event)) {
        return;
    }
    let path = &event[PREFIX.len()..];
    record(marks, path, body);
    // `Debug` shows properties and filters only as bytes.
    let record_list = |field: &str, list: &dyn Debug| {
        record(marks, &format!("{path}.{field}"), list);
    };
    record_list("properties", &Vec::from_iter(properties));
    match packet {
        Packet::Connect(connect) => {
            if let Some(will) = connect.will {
                record_list("will.properties", &Vec::from_iter(will.properties));
            }
        }
        Packet::Subscribe(it) => record_list("filters", &Vec::from_iter(it.filters)),
        _ => {}
    }
}

fn is_sampled(count: u64) -> bool {
    count <= SAMPLE_FIRST || count.is_multiple_of(SAMPLE_EVERY)
}

fn record(marks: &Marks, path: &str, value: &dyn Debug) {
    let mut text = Text {
        written: String::new(),
        is_limited: WITH_PAYLOAD.contains(&path),
    };
    if write!(text, "{value:?}").is_err() {
        // The last word may be incomplete, or the name of a field without its colon.
        let len = text.written.trim_end_matches(is_in_word).len();
        text.written.truncate(len);
    }
    let mut event = String::new();
    for_each_value(&format!("{PREFIX}{path}"), &text.written, |path, value| {
        event.clear();
        event.extend([path, "=", value]);
        marks.add(intern(&event));
    });
}

struct Text {
    written: String,
    is_limited: bool,
}

impl Write for Text {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.written.push_str(text);
        if self.is_limited && self.written.len() > TEXT_BYTES_MAX {
            return Err(fmt::Error);
        }
        Ok(())
    }
}

/// Calls `visit` with the path and the class of each value in the `Debug` output `text`.
fn for_each_value(root: &str, mut text: &str, mut visit: impl FnMut(&str, &str)) {
    let mut path = root.to_owned();
    // The length of the path at each open bracket.
    let mut open = Vec::new();
    while let Some(first) = text.chars().next() {
        let word_len = text.find(|char| !is_in_word(char)).unwrap_or(text.len());
        let (word, rest) = text.split_at(word_len.max(first.len_utf8()));
        text = rest;
        match word {
            "{" | "[" | "(" => {
                if word == "[" {
                    visit(&path, class_of_list(rest.starts_with(']')));
                }
                open.push(path.len());
            }
            "}" | "]" | ")" => path.truncate(open.pop().unwrap_or(root.len())),
            "\"" => {
                visit(&path, class_of_list(rest.starts_with('"')));
                text = after_string(rest);
            }
            _ if word_len == 0 || rest.starts_with('"') => {}
            _ if rest.starts_with(':') => {
                path.truncate(open.last().copied().unwrap_or(root.len()));
                path.extend([".", word]);
            }
            _ => visit(&path, class_of_word(word)),
        }
    }
}

fn is_in_word(char: char) -> bool {
    char.is_ascii_alphanumeric() || "_-.".contains(char)
}

fn class_of_list(is_empty: bool) -> &'static str {
    if is_empty { "empty" } else { "other" }
}

fn class_of_word(word: &str) -> &str {
    match word.parse::<i64>() {
        Ok(-9..=9) => word,
        Ok(0x7fff_ffff | i64::MAX) => "max",
        _ if word == "00000000-0000-0000-0000-000000000000" => "empty",
        _ if word.starts_with(char::is_alphabetic) && !word.contains('-') => word,
        _ => "other",
    }
}

/// The text after the quotation mark that ends the string at the start of `text`.
fn after_string(text: &str) -> &str {
    let mut bytes = text.bytes().enumerate();
    while let Some((index, byte)) = bytes.next() {
        match byte {
            b'\\' => drop(bytes.next()),
            b'"' => return &text[index + 1..],
            _ => {}
        }
    }
    ""
}

/// Coverage events have static names. There are a few thousand of these at most.
fn intern(event: &str) -> &'static str {
    static EVENTS: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut events = EVENTS.lock().expect("interning never panics");
    events.get(event).copied().unwrap_or_else(|| {
        let event: &'static str = event.to_owned().leak();
        events.insert(event);
        event
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_has_the_path_of_its_field() {
        let text = r#"A { b: [C { d: -1, e: b"\"}, x: 1" }], f: Some(""), g: [], h: 70, i: "cut"#;
        let mut values = Vec::new();
        for_each_value("r", text, |path, value| {
            values.push(format!("{path}={value}"));
        });
        assert_eq!(
            values.join(" "),
            "r=A r.b=other r.b=C r.b.d=-1 r.b.e=other r.f=Some r.f=empty r.g=empty r.h=other \
             r.i=other"
        );
    }
}
