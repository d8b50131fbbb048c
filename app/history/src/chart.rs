//! Reduces the numeric fields of the records of a query to a bounded number of points.

use std::collections::BTreeMap;

use highwater_schema::Decoded;
use serde::Serialize;

use crate::{HistoryError, Reader, fields};

/// The number of steps into which the range is divided.
const STEP_COUNT: i64 = 500;

/// The number of series.
const SERIES_MAX: usize = 100;

/// The size of the name and of the field of a series, in bytes.
const LABEL_BYTES_MAX: usize = 1_024;

/// A larger value is not parsed.
const JSON_BYTES_MAX: usize = 1 << 20;

/// The result of [`chart`]. Times are in ms since 1970.
#[derive(Debug, Default, Serialize)]
pub struct Chart {
    /// The start of the first step; `None` if there is neither a start nor a record.
    since_ms: Option<i64>,
    until_ms: i64,
    step_ms: i64,
    /// The number of records.
    messages: u64,
    /// How many of them have no number in any series.
    messages_without_numbers: u64,
    /// Whether there are further series.
    is_partial: bool,
    /// The reason for the first record that is not decoded.
    undecoded: Option<String>,
    series: Vec<Series>,
}

/// One field of the records of one MQTT topic name or Kafka key.
#[derive(Debug, Serialize)]
struct Series {
    name: String,
    field: String,
    points: Vec<Point>,
}

/// The values of one step.
#[derive(Debug, Serialize)]
struct Point {
    /// The timestamp of the first of them.
    time_ms: i64,
    count: u64,
    min: f64,
    mean: f64,
    max: f64,
}

/// Reads the chart of the numeric fields `wanted`, or of all if there are none. The query must have an end.
///
/// # Errors
/// [`HistoryError`].
pub fn chart(mut reader: Reader<'_>, wanted: &[String]) -> Result<Chart, HistoryError> {
    let mut chart = Chart {
        since_ms: Some(reader.query.since_ms).filter(|since_ms| *since_ms > 0),
        until_ms: reader.query.until_ms,
        ..Chart::default()
    };
    // A record without a timestamp has no place.
    reader.query.since_ms = reader.query.since_ms.max(0);
    let mut all = BTreeMap::<(String, String), Vec<Point>>::new();
    let mut path = String::new();
    let mut label = (String::new(), String::new());
    reader.read(&mut |found| {
        let time_ms = found.entry.timestamp;
        let since_ms = *chart.since_ms.get_or_insert(time_ms);
        let step_of = |time_ms: i64| (time_ms - since_ms) / step_ms(since_ms, chart.until_ms);
        let json = found.json().filter(|json| json.len() <= JSON_BYTES_MAX);
        let json = json.and_then(|json| json.parse().ok()).unwrap_or_default();
        // Apart from its values, a Sparkplug payload has only aliases and counters.
        let is_sparkplug =
            matches!(found.value, Decoded::Json { schema_id, .. } if schema_id.is_none());
        match &found.key {
            Decoded::Json { text, .. } => text.clone_into(&mut label.0),
            _ => (*String::from_utf8_lossy(found.entry.name.unwrap_or_default()))
                .clone_into(&mut label.0),
        }
        let mut has_number = false;
        fields::numbers(&json, &mut path, &mut |field, number| {
            let is_default = wanted.is_empty() && (!is_sparkplug || field.ends_with(".value"));
            if !is_default && !wanted.iter().any(|path| path == field) {
                return;
            }
            if label.0.len().max(field.len()) > LABEL_BYTES_MAX {
                return chart.is_partial = true;
            }
            field.clone_into(&mut label.1);
            if all.len() < SERIES_MAX && !all.contains_key(&label) {
                all.insert(label.clone(), Vec::new());
            }
            let Some(points) = all.get_mut(&label) else {
                return chart.is_partial = true;
            };
            has_number = true;
            match points.last_mut() {
                Some(last) if step_of(last.time_ms) == step_of(time_ms) => last.add(number),
                _ => points.push(Point {
                    time_ms,
                    count: 1,
                    min: number,
                    mean: number,
                    max: number,
                }),
            }
        });
        chart.messages += 1;
        chart.messages_without_numbers += u64::from(!has_number);
        chart.undecoded = chart.undecoded.take().or_else(|| found.failure());
        Ok(())
    })?;
    chart.step_ms = step_ms(chart.since_ms.unwrap_or(chart.until_ms), chart.until_ms);
    chart.series = Vec::from_iter(all.into_iter().map(|((name, field), points)| Series {
        name,
        field,
        points,
    }));
    Ok(chart)
}

fn step_ms(since_ms: i64, until_ms: i64) -> i64 {
    until_ms.saturating_sub(since_ms) / STEP_COUNT + 1
}

impl Point {
    fn add(&mut self, number: f64) {
        self.count += 1;
        self.min = self.min.min(number);
        self.max = self.max.max(number);
        // A sum could overflow.
        self.mean += number / self.count as f64 - self.mean / self.count as f64;
    }
}
