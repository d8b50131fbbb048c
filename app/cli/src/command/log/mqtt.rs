//! The MQTT fields of a record in the output of `log dump`.

use std::fmt::Write as _;

use highwater_real_runtime::time;
use highwater_record::MqttFields;
use serde_json::{Map, Value, json};

use super::super::jsonl;

/// The fields that are present, on one line: `mqtt qos=1 retain client_id="a"`.
pub(super) fn to_text(fields: &MqttFields<'_>) -> String {
    let mut text = format!("mqtt qos={}", fields.qos);
    if fields.retain {
        text.push_str(" retain");
    }
    for (name, bytes) in byte_strings(fields) {
        let _ = match str::from_utf8(bytes) {
            Ok(string) => write!(text, " {name}={string:?}"),
            Err(_) => write!(text, " {name}=\"{}\"", bytes.escape_ascii()),
        };
    }
    if let Some(format) = fields.payload_format {
        let _ = write!(text, " payload_format={format}");
    }
    if let Some(expiry_ms) = fields.expiry_ms {
        let _ = write!(text, " expiry={}", time::rfc3339(expiry_ms));
    }
    text
}

/// The fields that are present, as a JSON object.
pub(super) fn to_json(fields: &MqttFields<'_>) -> Value {
    let mut object = Map::new();
    object.insert("qos".to_owned(), json!(fields.qos));
    object.insert("retain".to_owned(), json!(fields.retain));
    for (name, bytes) in byte_strings(fields) {
        jsonl::put(&mut object, name, Some(bytes));
    }
    if let Some(format) = fields.payload_format {
        object.insert("payload_format".to_owned(), json!(format));
    }
    if let Some(expiry_ms) = fields.expiry_ms {
        object.insert("expiry_ms".to_owned(), json!(expiry_ms));
    }
    Value::Object(object)
}

fn byte_strings<'a>(fields: &MqttFields<'a>) -> impl Iterator<Item = (&'static str, &'a [u8])> {
    let all = [
        ("client_id", fields.client_id),
        ("user", fields.user),
        ("content_type", fields.content_type),
        ("response_topic", fields.response_topic),
        ("correlation_data", fields.correlation_data),
    ];
    all.into_iter()
        .filter_map(|(name, bytes)| Some((name, bytes?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_present_fields_are_shown_and_binary_data_is_escaped() {
        let fields = MqttFields {
            qos: 2,
            correlation_data: Some(b"\xff\0"),
            payload_format: Some(1),
            expiry_ms: Some(1500),
            ..MqttFields::default()
        };
        assert_eq!(
            to_text(&fields),
            r#"mqtt qos=2 correlation_data="\xff\x00" payload_format=1 expiry=1970-01-01T00:00:01.500Z"#
        );
        let json = json!({"qos": 2, "retain": false, "correlation_data_base64": "/wA=",
            "payload_format": 1, "expiry_ms": 1500});
        assert_eq!(to_json(&fields), json);
    }
}
