//! Adds the headers that name a record's origin, and detects records that would go round in a loop.
//!
//! ```text
//! highwater.origin   CLUSTER_ID/TOPIC/PARTITION/TOPIC_ID            where it was first written
//! highwater.offset   its offset there, in decimal
//! highwater.path     DESTINATION_TOPIC:CLUSTER_ID[,CLUSTER_ID...]   the clusters that it has left
//! ```
//! A record's headers decide only about that record, so forging them affects no other one.

use std::fmt::Write;

use bytes::{BufMut, BytesMut};
use highwater_protocol_kafka::batch::varint;
use highwater_record::{FrameView, Headers, HeadersBuilder, MqttFields};
use highwater_types::TopicId;

const ORIGIN: &[u8] = b"highwater.origin";
const OFFSET: &[u8] = b"highwater.offset";
const PATH: &[u8] = b"highwater.path";
/// Replaces `mqtt.` in the headers that name a publisher, if the other cluster rejects those.
const RENAMED_PREFIX: &[u8] = b"mqtt.origin-";

/// Where the records of one partition come from and go to.
#[derive(Clone, Debug)]
pub(super) struct Route {
    pub(super) cluster_id: String,
    pub(super) topic: String,
    /// Tells the topic from an earlier one with its name, which had the same offsets.
    pub(super) topic_id: TopicId,
    pub(super) partition: u32,
    /// Empty while it is unknown.
    pub(super) remote_cluster_id: String,
    pub(super) remote_topic: String,
}

/// Writes the headers of one record after another into buffers that it reuses.
pub(super) struct HeaderWriter<'a> {
    route: &'a Route,
    origin: String,
    /// The path of a record that is new here.
    path: String,
    with_mqtt: HeadersBuilder,
    kept: BytesMut,
    value: Vec<u8>,
    digits: String,
    result: HeadersBuilder,
}

impl<'a> HeaderWriter<'a> {
    pub(super) fn new(route: &'a Route) -> Self {
        Self {
            route,
            origin: format!(
                "{}/{}/{}/{}",
                route.cluster_id, route.topic, route.partition, route.topic_id
            ),
            path: format!("{}:{}", route.remote_topic, route.cluster_id),
            with_mqtt: HeadersBuilder::default(),
            kept: BytesMut::new(),
            value: Vec::new(),
            digits: String::new(),
            result: HeadersBuilder::default(),
        }
    }

    /// The header block with which `frame` is sent, or `None` if it must not be sent.
    pub(super) fn write(&mut self, frame: &FrameView<'_>) -> Option<&[u8]> {
        let route = self.route;
        // A link is no MQTT client, so a publish is new whatever its user properties say.
        let (block, left) = match frame.mqtt() {
            Some(fields) => (fields.to_headers(frame.headers, &mut self.with_mqtt), None),
            None => (frame.headers, clusters_left(frame.headers, &route.topic)),
        };
        let is_endpoint = |id: &[u8]| {
            id == route.cluster_id.as_bytes()
                || !id.is_empty() && id == route.remote_cluster_id.as_bytes()
        };
        if left.is_some_and(|ids| ids.split(|byte| *byte == b',').any(is_endpoint)) {
            return None;
        }

        let is_replaced =
            |name: &[u8]| name == PATH || left.is_none() && (name == ORIGIN || name == OFFSET);
        if Headers::new(frame.headers).any(|(name, _)| is_replaced(name)) {
            let kept = Headers::new(block).filter(|(name, _)| !is_replaced(name));
            put_block(kept, false, &mut self.kept);
            self.result.start(&self.kept);
        } else {
            self.result.start(block);
        }

        if let Some(ids) = left {
            let (topic, own) = (route.remote_topic.as_bytes(), route.cluster_id.as_bytes());
            self.value.clear();
            for part in [topic, b":", ids, b",", own] {
                self.value.extend_from_slice(part);
            }
            self.result.push(&[PATH], &self.value);
        } else {
            self.digits.clear();
            write!(self.digits, "{}", frame.offset.0).expect("a string accepts any write");
            self.result.push(&[ORIGIN], self.origin.as_bytes());
            self.result.push(&[OFFSET], self.digits.as_bytes());
            self.result.push(&[PATH], self.path.as_bytes());
        }
        Some(self.result.finish())
    }
}

/// `block` with `mqtt.origin-client-id` and `mqtt.origin-user` in place of `mqtt.client-id` and
/// `mqtt.user`. It is written to `buffer` if that changes it.
pub(super) fn rename_publisher<'a>(block: &'a [u8], buffer: &'a mut BytesMut) -> &'a [u8] {
    if MqttFields::find_publisher_header(block).is_none() {
        return block;
    }
    put_block(Headers::new(block), true, buffer);
    buffer
}

/// The cluster ids in the path of a record that a link has pushed to `topic`. Applications such as
/// Kafka Streams copy headers into other topics, and such a record is new.
fn clusters_left<'a>(block: &'a [u8], topic: &str) -> Option<&'a [u8]> {
    let last = |wanted: &[u8]| {
        Headers::new(block)
            .filter(|(name, _)| *name == wanted)
            .last()
    };
    let path = last(PATH)?.1?;
    last(ORIGIN).and(last(OFFSET))?;
    path.strip_prefix(topic.as_bytes())?.strip_prefix(b":")
}

/// Replaces `out` by the block of `headers`.
fn put_block<'a>(
    headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone,
    renames_publisher: bool,
    out: &mut BytesMut,
) {
    out.clear();
    varint::put(headers.clone().count() as i64, out);
    for (name, value) in headers {
        let (prefix, name) = match name.strip_prefix(MqttFields::HEADER_PREFIX) {
            Some(field) if renames_publisher && is_publisher_field(field) => {
                (RENAMED_PREFIX, field)
            }
            _ => (&[][..], name),
        };
        varint::put((prefix.len() + name.len()) as i64, out);
        out.put_slice(prefix);
        out.put_slice(name);
        varint::put(value.map_or(-1, |value| value.len() as i64), out);
        out.put_slice(value.unwrap_or_default());
    }
}

/// As in [`MqttFields::find_publisher_header`], a name ends at a zero byte.
fn is_publisher_field(field: &[u8]) -> bool {
    let visible = field.split(|byte| *byte == 0).next();
    matches!(visible, Some(b"user" | b"client-id"))
}

#[cfg(test)]
mod tests {
    use highwater_record::Flags;
    use highwater_types::Offset;

    use super::*;

    /// The headers with which cluster B sends offset 7 of `t-2` to `b.t` in C, as `name=value`.
    fn sent(headers: &[&str], renames_publisher: bool) -> Option<String> {
        let route = Route {
            cluster_id: "B".to_owned(),
            topic: "t".to_owned(),
            topic_id: TopicId([1; 16]),
            partition: 2,
            remote_cluster_id: "C".to_owned(),
            remote_topic: "b.t".to_owned(),
        };
        let mut block = BytesMut::new();
        let pairs = headers.iter().map(|text| match text.split_once('=') {
            Some((name, value)) => (name.as_bytes(), Some(value.as_bytes())),
            None => (text.as_bytes(), None),
        });
        put_block(pairs, false, &mut block);
        let frame = FrameView {
            offset: Offset(7),
            flags: Flags::default(),
            timestamp: 0,
            data_crc: 0,
            key: None,
            headers: &block,
            protocol_data: &[],
            value: None,
            frame_len: 0,
        };
        let mut writer = HeaderWriter::new(&route);
        let (mut written, mut buffer) = (writer.write(&frame)?, BytesMut::new());
        if renames_publisher {
            written = rename_publisher(written, &mut buffer);
        }
        let texts = Headers::new(written).map(|(name, value)| match value {
            Some(value) => format!("{}={}", name.escape_ascii(), value.escape_ascii()),
            None => name.escape_ascii().to_string(),
        });
        Some(Vec::from_iter(texts).join(" "))
    }

    fn pushed(path: &str) -> Option<String> {
        let path = format!("highwater.path={path}");
        let headers = [
            "null",
            "highwater.origin=A/t/0",
            "highwater.offset=1",
            &path,
        ];
        sent(&headers, false)
    }

    const NEW: &str = "highwater.origin=B/t/2/01010101010101010101010101010101 \
        highwater.offset=7 highwater.path=b.t:B";

    #[test]
    fn a_pushed_record_keeps_its_origin_and_extends_its_path() {
        let expected = "null highwater.origin=A/t/0 highwater.offset=1 highwater.path=b.t:A,B";
        assert_eq!(pushed("t:A").as_deref(), Some(expected));
    }

    #[test]
    fn a_record_that_has_been_in_either_cluster_is_not_sent() {
        assert_eq!([pushed("t:C,A"), pushed("t:A,B")], [None, None]);
    }

    #[test]
    fn headers_that_were_copied_from_another_topic_are_replaced() {
        assert_eq!(pushed("t2:C"), Some(format!("null {NEW}")));
    }

    #[test]
    fn only_the_publisher_is_renamed_and_only_on_demand() {
        let headers = ["mqtt.qos=1", "mqtt.user=u"];
        let expected = |user| Some(format!("mqtt.qos=1 {user}=u {NEW}"));
        assert_eq!(sent(&headers, false), expected("mqtt.user"));
        assert_eq!(sent(&headers, true), expected("mqtt.origin-user"));
    }
}
