//! The MQTT fields of a record: their form in the protocol data, and as Kafka headers.
//!
//! ```text
//! flags u8 (QoS in bits 0-1, retain 2, client id hidden 3) | present u8
//!   | payload_format u8      (if bit 0 of present)
//!   | expiry_ms i64          (if bit 1)
//!   | (len u16 | bytes)*     client id (bit 2), content type (3), response topic (4),
//!                            correlation data (5)
//!   | routing_epoch u32      (if bit 6)
//!   | len u16 | user         (if bit 7)
//! ```
//!
//! Specified in `docs/format/record.md`; the headers in `docs/users/mqtt-reference.md`.

use std::io::Write;

use highwater_types::RoutingEpoch;

use crate::{Flags, FrameView, Headers, HeadersBuilder, facts, headers, wire_len};

const QOS: &[u8] = b"mqtt.qos";
const RETAIN: &[u8] = b"mqtt.retain";
const CLIENT_ID: &[u8] = b"mqtt.client-id";
const USER: &[u8] = b"mqtt.user";
const CONTENT_TYPE: &[u8] = b"mqtt.content-type";
const RESPONSE_TOPIC: &[u8] = b"mqtt.response-topic";
const CORRELATION_DATA: &[u8] = b"mqtt.correlation-data";
const PAYLOAD_FORMAT: &[u8] = b"mqtt.payload-format";
const EXPIRY: &[u8] = b"mqtt.expiry";

/// The parts of an MQTT PUBLISH that have no Kafka counterpart. Byte strings have at most 65,535
/// bytes. Source: MQTT 5, 3.3.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MqttFields<'a> {
    /// The QoS: 0, 1 or 2.
    pub qos: u8,
    /// The RETAIN flag.
    pub retain: bool,
    /// The publisher's client id.
    pub client_id: Option<&'a [u8]>,
    /// Whether Kafka consumers get no header for the client id.
    pub is_client_id_hidden: bool,
    /// The name of the user who published; `None` without a login.
    pub user: Option<&'a [u8]>,
    /// The content type.
    pub content_type: Option<&'a [u8]>,
    /// The response topic.
    pub response_topic: Option<&'a [u8]>,
    /// The correlation data.
    pub correlation_data: Option<&'a [u8]>,
    /// The payload format indicator: 0 or 1.
    pub payload_format: Option<u8>,
    /// When the message expires, in ms since the Unix epoch.
    pub expiry_ms: Option<i64>,
    /// The epoch in which the record's partition was chosen. It is the same in all records of a
    /// batch, and has no Kafka header.
    pub routing_epoch: RoutingEpoch,
}

impl<'a> FrameView<'a> {
    /// The record's MQTT fields; `None` if it was not published through MQTT.
    #[must_use]
    pub fn mqtt(&self) -> Option<MqttFields<'a>> {
        if !self.flags.has(Flags::ORIGIN_MQTT) {
            return None;
        }
        MqttFields::decode(self.own_protocol_data())
    }

    /// The protocol data without the batch facts.
    pub(crate) fn own_protocol_data(&self) -> &'a [u8] {
        if self.flags.has(Flags::FIRST_OF_BATCH) {
            facts::skip(self.protocol_data)
        } else {
            self.protocol_data
        }
    }
}

impl<'a> MqttFields<'a> {
    /// The prefix of all header names that are reserved for these fields.
    pub const HEADER_PREFIX: &'static [u8] = b"mqtt.";

    /// The first header name in `block` that consumers would take for `mqtt.user` or
    /// `mqtt.client-id`. librdkafka returns names as C strings, which end at a zero byte.
    #[must_use]
    pub fn find_publisher_header(block: &[u8]) -> Option<&'static [u8]> {
        Headers::new(block).find_map(|(name, _)| {
            let is_named = |it: &&[u8]| matches!(name.strip_prefix(*it), Some([] | [0, ..]));
            [USER, CLIENT_ID].into_iter().find(is_named)
        })
    }

    /// Reads the fields from the reserved headers of a Kafka producer's record. The default QoS
    /// is 1. An invalid number or an overlong value is ignored, and the last valid one of a name
    /// counts. `mqtt.client-id` and `mqtt.user` are not trusted. Text is not validated.
    #[must_use]
    pub fn from_headers(block: &'a [u8]) -> Self {
        let mut fields = Self {
            qos: 1,
            ..Self::default()
        };
        for (name, value) in Headers::new(block) {
            let Some(value) = value.filter(|value| value.len() <= u16::MAX.into()) else {
                continue;
            };
            match (name, value) {
                (QOS, [digit @ b'0'..=b'2']) => fields.qos = digit - b'0',
                (RETAIN, b"1") => fields.retain = true,
                (CONTENT_TYPE, _) => fields.content_type = Some(value),
                (RESPONSE_TOPIC, _) => fields.response_topic = Some(value),
                (CORRELATION_DATA, _) => fields.correlation_data = Some(value),
                (PAYLOAD_FORMAT, [digit @ (b'0' | b'1')]) => {
                    fields.payload_format = Some(digit - b'0');
                }
                (EXPIRY, [b'0'..=b'9', ..]) => {
                    let parsed = str::from_utf8(value).ok().and_then(|ms| ms.parse().ok());
                    fields.expiry_ms = parsed.or(fields.expiry_ms);
                }
                _ => {}
            }
        }
        fields
    }

    /// Returns the header block that Kafka consumers get: the headers of `stored`, then one for
    /// each field that is present.
    pub fn to_headers<'b>(&self, stored: &[u8], builder: &'b mut HeadersBuilder) -> &'b [u8] {
        builder.start(stored);
        self.for_each_header(|name, value| builder.push(&[name], value));
        builder.finish()
    }

    /// The length of the result of [`MqttFields::to_headers`], in bytes.
    pub(crate) fn headers_len(&self, stored: &[u8]) -> usize {
        let (mut count, entries) = headers::split_count(stored);
        let mut len = entries.len();
        self.for_each_header(|name, value| {
            count += 1;
            len += wire_len::with_length(name.len()) + wire_len::with_length(value.len());
        });
        wire_len::varint_len(count as i64) + len
    }

    fn for_each_header(&self, mut header: impl FnMut(&[u8], &[u8])) {
        header(QOS, &[b'0' + self.qos]);
        let texts = [
            (RETAIN, self.retain.then_some(&b"1"[..])),
            (
                CLIENT_ID,
                self.client_id.filter(|_| !self.is_client_id_hidden),
            ),
            (USER, self.user),
            (CONTENT_TYPE, self.content_type),
            (RESPONSE_TOPIC, self.response_topic),
            (CORRELATION_DATA, self.correlation_data),
        ];
        for (name, value) in texts {
            if let Some(value) = value {
                header(name, value);
            }
        }
        if let Some(format) = self.payload_format {
            header(PAYLOAD_FORMAT, &[b'0' + format]);
        }
        if let Some(expiry_ms) = self.expiry_ms {
            let mut digits = [0; 20];
            let mut rest = &mut digits[..];
            write!(rest, "{expiry_ms}").expect("an i64 has at most 20 characters");
            let len = 20 - rest.len();
            header(EXPIRY, &digits[..len]);
        }
    }

    /// Appends the on-disk form to `out`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        assert!(self.qos <= 2, "there is no QoS {}", self.qos);
        let strings = [
            self.client_id,
            self.content_type,
            self.response_topic,
            self.correlation_data,
        ];
        let flags = self.qos | u8::from(self.retain) << 2 | u8::from(self.is_client_id_hidden) << 3;
        let numbers = [self.payload_format.is_some(), self.expiry_ms.is_some()];
        let present = numbers.into_iter().chain(strings.map(|it| it.is_some()));
        let present = present.rfold(0, |bits, is_present| bits << 1 | u8::from(is_present));
        let has_epoch = self.routing_epoch != RoutingEpoch::default();
        let present = present | u8::from(has_epoch) << 6 | u8::from(self.user.is_some()) << 7;
        out.extend([flags, present]);
        out.extend(self.payload_format);
        if let Some(expiry_ms) = self.expiry_ms {
            out.extend(expiry_ms.to_be_bytes());
        }
        for string in strings.into_iter().flatten() {
            put_string(out, string);
        }
        if has_epoch {
            out.extend(self.routing_epoch.0.to_be_bytes());
        }
        if let Some(user) = self.user {
            put_string(out, user);
        }
    }

    /// Returns `None` for bytes that [`MqttFields::encode`] does not write.
    fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (&[flags, present], mut rest) = bytes.split_first_chunk()?;
        let mut fields = Self {
            qos: flags & 0b11,
            retain: flags & 1 << 2 != 0,
            is_client_id_hidden: flags & 1 << 3 != 0,
            ..Self::default()
        };
        if present & 1 != 0 {
            fields.payload_format = Some(*rest.split_off_first()?);
        }
        if present & 1 << 1 != 0 {
            fields.expiry_ms = Some(i64::from_be_bytes(*rest.split_off(..8)?.as_array()?));
        }
        let strings = [
            &mut fields.client_id,
            &mut fields.content_type,
            &mut fields.response_topic,
            &mut fields.correlation_data,
        ];
        for (string, bit) in strings.into_iter().zip(2..) {
            if present & 1 << bit != 0 {
                *string = Some(take_string(&mut rest)?);
            }
        }
        if present & 1 << 6 != 0 {
            fields.routing_epoch.0 = u32::from_be_bytes(*rest.split_off(..4)?.as_array()?);
        }
        if present & 1 << 7 != 0 {
            fields.user = Some(take_string(&mut rest)?);
        }
        let is_valid = rest.is_empty()
            && flags >> 4 == 0
            && fields.qos <= 2
            && fields.payload_format <= Some(1);
        is_valid.then_some(fields)
    }
}

#[inline]
fn put_string(out: &mut Vec<u8>, string: &[u8]) {
    let len = u16::try_from(string.len()).expect("MQTT limits a field to 65,535 bytes");
    out.extend(len.to_be_bytes());
    out.extend_from_slice(string);
}

#[inline]
fn take_string<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = u16::from_be_bytes(*rest.split_off(..2)?.as_array()?);
    rest.split_off(..usize::from(len))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: MqttFields<'static> = MqttFields {
        qos: 2,
        retain: true,
        client_id: Some(b"id"),
        is_client_id_hidden: false,
        user: Some(b"u"),
        content_type: Some(b""),
        response_topic: Some(b"r/t"),
        correlation_data: Some(b"\0\xff"),
        payload_format: Some(1),
        expiry_ms: Some(258),
        routing_epoch: RoutingEpoch(7),
    };

    #[test]
    fn the_stored_form_has_only_present_fields_and_every_prefix_is_rejected() {
        let all =
            b"\x06\xff\x01\0\0\0\0\0\0\x01\x02\0\x02id\0\0\0\x03r/t\0\x02\0\xff\0\0\0\x07\0\x01u";
        for (fields, golden) in [(ALL, &all[..]), (MqttFields::default(), b"\0\0")] {
            let mut bytes = Vec::new();
            fields.encode(&mut bytes);
            assert_eq!(bytes, golden);
            assert_eq!(MqttFields::decode(&bytes), Some(fields));
            for cut in 0..bytes.len() {
                assert_eq!(MqttFields::decode(&bytes[..cut]), None, "cut at {cut}");
            }
        }
    }

    #[test]
    fn headers_follow_the_stored_ones_and_parse_back_without_the_publisher() {
        let (stored, mut builder) = (b"\x02\x02a\x02b", HeadersBuilder::default());
        let block = ALL.to_headers(stored, &mut builder);
        let names = Headers::new(block).map(|(name, _)| String::from_utf8_lossy(name));
        assert_eq!(
            names.collect::<Vec<_>>().join(" "),
            "a mqtt.qos mqtt.retain mqtt.client-id mqtt.user mqtt.content-type mqtt.response-topic \
             mqtt.correlation-data mqtt.payload-format mqtt.expiry"
        );
        assert_eq!(ALL.headers_len(stored), block.len());
        let expected = MqttFields {
            client_id: None,
            user: None,
            routing_epoch: RoutingEpoch(0),
            ..ALL
        };
        assert_eq!(MqttFields::from_headers(block), expected);
    }

    #[test]
    fn a_publisher_header_is_found_also_if_a_zero_byte_ends_its_name() {
        let mut builder = HeadersBuilder::default();
        for (name, found) in [
            ("mqtt.user", Some(USER)),
            ("mqtt.user\0x", Some(USER)),
            ("mqtt.client-id", Some(CLIENT_ID)),
            ("mqtt.users", None),
            ("mqtt.escaped.user", None),
        ] {
            builder.start(b"\x02\x02a\x01");
            builder.push(&[name.as_bytes()], b"ann");
            assert_eq!(MqttFields::find_publisher_header(builder.finish()), found);
        }
    }

    #[test]
    fn invalid_reserved_headers_are_ignored() {
        let mut builder = HeadersBuilder::default();
        builder.start(&[]);
        for name in [QOS, RETAIN, PAYLOAD_FORMAT, EXPIRY] {
            for value in ["", "-1", "+1", "1 ", "true", "99999999999999999999"] {
                builder.push(&[name], value.as_bytes());
            }
        }
        builder.push(&[CORRELATION_DATA], &vec![0; 1 << 16]);
        let fields = MqttFields::from_headers(builder.finish());
        assert_eq!(fields, MqttFields::from_headers(&[]));
    }
}
