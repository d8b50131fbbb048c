//! Adds the headers that name a record's origin, and detects records that would go round in a loop.
//!
//! ```text
//! highwater.origin   CLUSTER_ID/TOPIC/PARTITION/TOPIC_ID            where it was first written
//! highwater.offset   its offset there, in decimal
//! highwater.path     see [`ClusterPath`]                            the clusters that it has left
//! ```

use std::fmt::Write;

use bytes::{BufMut, BytesMut};
use highwater_protocol_kafka::batch::varint;
use highwater_record::{ClusterPath, Flags, FrameView, Headers, HeadersBuilder, MqttFields};
use highwater_types::TopicId;

const ORIGIN: &[u8] = b"highwater.origin";
const OFFSET: &[u8] = b"highwater.offset";
const PATH: &[u8] = ClusterPath::HEADER.as_bytes();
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
    /// Whether its records are MQTT messages, which bridges may forward too.
    pub(super) stores_mqtt: bool,
    /// Empty while it is unknown.
    pub(super) remote_cluster_id: String,
    pub(super) remote_topic: String,
}

/// Writes the headers of one record after another into buffers that it reuses.
pub(super) struct HeaderWriter<'a> {
    route: &'a Route,
    origin: String,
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
            with_mqtt: HeadersBuilder::default(),
            kept: BytesMut::new(),
            value: Vec::new(),
            digits: String::new(),
            result: HeadersBuilder::default(),
        }
    }

    /// The header block with which `frame` is sent to `remote_topic`, or `None` if it must not be sent.
    pub(super) fn write(&mut self, frame: &FrameView<'_>, remote_topic: &str) -> Option<&[u8]> {
        let route = self.route;
        let path = path_of(frame, &route.topic);
        if path.is_some_and(|it| it.closes_loop([&route.cluster_id, &route.remote_cluster_id])) {
            return None;
        }
        // An MQTT client could name any origin in its user properties, so a publish has its origin here.
        let (block, is_new) = match frame.mqtt() {
            Some(fields) => (fields.to_headers(frame.headers, &mut self.with_mqtt), true),
            None => (frame.headers, path.is_none()),
        };
        let is_replaced =
            |name: &[u8]| name == PATH || is_new && (name == ORIGIN || name == OFFSET);
        if Headers::new(frame.headers).any(|(name, _)| is_replaced(name)) {
            let kept = Headers::new(block).filter(|(name, _)| !is_replaced(name));
            put_block(kept, false, &mut self.kept);
            self.result.start(&self.kept);
        } else {
            self.result.start(block);
        }

        if is_new {
            self.digits.clear();
            write!(self.digits, "{}", frame.offset.0).expect("a string accepts any write");
            self.result.push(&[ORIGIN], self.origin.as_bytes());
            self.result.push(&[OFFSET], self.digits.as_bytes());
        }
        let path = path.unwrap_or_default();
        let checksum = (path.checksum()).or_else(|| route.stores_mqtt.then(|| checksum_of(frame)));
        self.value.clear();
        path.put_extended(&route.cluster_id, remote_topic, checksum, &mut self.value);
        self.result.push(&[PATH], &self.value);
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

/// The path of a record of `topic`, unless an application has copied it from another record.
fn path_of<'a>(frame: &FrameView<'a>, topic: &str) -> Option<ClusterPath<'a>> {
    let last = |wanted: &[u8]| {
        Headers::new(frame.headers)
            .filter(|(name, _)| *name == wanted)
            .last()
    };
    let path = ClusterPath::parse(last(PATH)?.1?)?;
    let has_checksum = path.checksum().map(|it| it == checksum_of(frame));
    let is_own = if frame.flags.has(Flags::ORIGIN_MQTT) {
        has_checksum == Some(true)
    } else {
        let was_pushed = path.topic == topic.as_bytes() && last(ORIGIN).and(last(OFFSET)).is_some();
        was_pushed && has_checksum != Some(false)
    };
    is_own.then_some(path)
}

fn checksum_of(frame: &FrameView<'_>) -> u32 {
    ClusterPath::checksum_of(
        frame.key.unwrap_or_default(),
        frame.value.unwrap_or_default(),
    )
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
    use highwater_types::Offset;

    use super::*;

    /// The headers with which cluster B sends offset 7 of `t-2` to `b.t` in C, as `name=value`.
    fn sent(headers: &[&str], renames_publisher: bool) -> Option<String> {
        let route = Route {
            cluster_id: "B".to_owned(),
            topic: "t".to_owned(),
            topic_id: TopicId([1; 16]),
            partition: 2,
            stores_mqtt: false,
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
        let (mut written, mut buffer) =
            (writer.write(&frame, &route.remote_topic)?, BytesMut::new());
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
    fn headers_that_were_copied_from_another_message_of_the_topic_are_replaced() {
        assert_eq!(pushed("t:C,#00000000"), None);
        assert_eq!(pushed("t:C,#00000001"), Some(format!("null {NEW}")));
    }

    #[test]
    fn only_the_publisher_is_renamed_and_only_on_demand() {
        let headers = ["mqtt.qos=1", "mqtt.user=u"];
        let expected = |user| Some(format!("mqtt.qos=1 {user}=u {NEW}"));
        assert_eq!(sent(&headers, false), expected("mqtt.user"));
        assert_eq!(sent(&headers, true), expected("mqtt.origin-user"));
    }
}
