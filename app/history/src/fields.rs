//! The paths of fields in JSON, such as `sensor.temp` or `metrics.Line 1/Speed.value`.
//!
//! A step is the key of an object, the index of an item, or the `name` of an item that has one.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

/// The path of a payload that is no object, such as `21.5`.
pub(crate) const WHOLE: &str = "value";

/// `bytes` without surrounding space, if they are JSON.
pub(crate) fn as_json(bytes: &[u8]) -> Option<&str> {
    // An error takes an allocation, and most text fails at its first byte.
    let first = bytes.trim_ascii_start().first()?;
    if !matches!(
        first,
        b'{' | b'[' | b'"' | b'-' | b'0'..=b'9' | b't' | b'f' | b'n'
    ) {
        return None;
    }
    Some(serde_json::from_slice::<&RawValue>(bytes).ok()?.get())
}

#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
struct Step<'a>(#[serde(borrow)] Cow<'a, str>);

/// The members of an object or the items of an array, by step. Their text is unchanged, so a number keeps
/// its digits.
pub(crate) struct Members<'a>(Vec<(Step<'a>, &'a str)>);

impl<'a> Members<'a> {
    pub(crate) fn of(json: &'a str) -> Self {
        #[derive(Deserialize)]
        struct Named<'a> {
            #[serde(borrow)]
            name: Step<'a>,
        }
        let mut members = Vec::new();
        if json.starts_with('{') {
            let object: BTreeMap<Step<'a>, &RawValue> =
                serde_json::from_str(json).unwrap_or_default();
            members.extend(object.into_iter().map(|(key, value)| (key, value.get())));
        } else if json.starts_with('[') {
            let items: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
            for (index, item) in items.into_iter().map(RawValue::get).enumerate() {
                if item.starts_with('{')
                    && let Ok(Named { name }) = serde_json::from_str(item)
                {
                    members.push((name, item));
                }
                members.push((Step(index.to_string().into()), item));
            }
        }
        Self(members)
    }

    /// The JSON at `path`. A key may contain dots. Of items with one name, the last counts.
    pub(crate) fn get(&self, path: &str) -> Option<&'a str> {
        let candidates = self.0.iter().rev().filter_map(|(step, json)| {
            let rest = path.strip_prefix(&*step.0)?;
            (rest.is_empty() || rest.starts_with('.')).then_some((rest, *json))
        });
        let (rest, json) = candidates.min_by_key(|(rest, _)| rest.len())?;
        rest.strip_prefix('.')
            .map_or(Some(json), |rest| Self::of(json).get(rest))
    }
}

/// Calls `visit` with the path of each number in `json`, which is at `path`. A decimal in a string counts.
pub(crate) fn numbers(json: &Value, path: &mut String, visit: &mut dyn FnMut(&str, f64)) {
    let mut descend = |step: &str, child: &Value| {
        let len = path.len();
        path.extend([if len > 0 { "." } else { "" }, step]);
        numbers(child, path, visit);
        path.truncate(len);
    };
    let number = match json {
        Value::Object(object) => return object.iter().for_each(|(key, child)| descend(key, child)),
        Value::Array(items) => {
            return items.iter().enumerate().for_each(|(index, item)| {
                match item["name"].as_str() {
                    Some(name) => descend(name, item),
                    None => descend(&index.to_string(), item),
                }
            });
        }
        Value::String(text) if text.contains('.') => {
            text.parse().ok().filter(|number: &f64| number.is_finite())
        }
        other => other.as_f64(),
    };
    if let Some(number) = number {
        visit(if path.is_empty() { WHOLE } else { path }, number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JSON: &str = r#"{"a": {"b": 1.10}, "a.c": 2, "list": [7, {"name": "x/y.z", "value": "0.5"}], "\u00e9": true}"#;

    #[test]
    fn a_path_has_keys_indexes_and_names() {
        let members = Members::of(JSON);
        for (path, json) in [
            ("a.b", Some("1.10")),
            ("a.c", Some("2")),
            ("a", Some(r#"{"b": 1.10}"#)),
            ("list.0", Some("7")),
            ("list.1.name", Some(r#""x/y.z""#)),
            ("list.x/y.z.value", Some(r#""0.5""#)),
            ("é", Some("true")),
            ("a.b.c", None),
            ("li", None),
            ("", None),
        ] {
            assert_eq!(members.get(path), json, "{path}");
        }
    }

    #[test]
    fn every_number_is_found_under_a_path_that_leads_to_it() {
        let mut found = Vec::new();
        let mut visit = |path: &str, number| found.push(format!("{path}={number}"));
        numbers(&JSON.parse().unwrap(), &mut String::new(), &mut visit);
        assert_eq!(
            found.join(" "),
            "a.b=1.1 a.c=2 list.0=7 list.x/y.z.value=0.5"
        );
    }
}
