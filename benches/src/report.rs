//! Formats a result as a human-readable line or as JSON.

use highwater_client::load::Histogram;
use serde_json::{Map, Value};

/// Named metrics in display order.
#[derive(Clone, Debug)]
pub struct Report {
    title: &'static str,
    figures: Vec<(String, Value, &'static str)>,
}

impl Report {
    /// Creates an empty report for the workload `title`.
    #[must_use]
    pub fn new(title: &'static str) -> Self {
        Self {
            title,
            figures: Vec::new(),
        }
    }

    /// Adds a number, rounded to four significant digits or to an integer. `unit` appears in the
    /// text line; `key` is the JSON key.
    pub fn number(&mut self, key: &str, value: f64, unit: &'static str) -> &mut Self {
        let value = if value.is_finite() { value } else { 0.0 };
        self.figures.push((key.into(), rounded(value).into(), unit));
        self
    }

    /// Adds a count, exact.
    pub fn count(&mut self, key: &str, value: u64) -> &mut Self {
        self.figures.push((key.into(), Value::from(value), ""));
        self
    }

    /// Adds the percentiles of all `histograms` together, with keys that start with `prefix`.
    pub fn latencies<'a>(
        &mut self,
        prefix: &str,
        histograms: impl IntoIterator<Item = &'a Histogram>,
    ) -> &mut Self {
        let mut all = Histogram::default();
        histograms.into_iter().for_each(|it| all.merge(it));
        for (name, ms) in all.summary_ms() {
            self.number(&format!("{prefix}{name}_ms"), ms, "ms");
        }
        self
    }

    /// Formats the report as a human-readable line.
    #[must_use]
    pub fn line(&self) -> String {
        let shown = self.figures.iter().map(|(key, value, unit)| match *unit {
            "" => format!("{key} {value}"),
            unit => format!("{key} {value} {unit}"),
        });
        format!("{}: {}", self.title, shown.collect::<Vec<_>>().join(", "))
    }

    /// Formats the report as one JSON object.
    #[must_use]
    pub fn json(&self) -> String {
        let mut object = Map::new();
        object.insert("load".to_owned(), Value::from(self.title));
        for (key, value, _) in &self.figures {
            object.insert(key.clone(), value.clone());
        }
        Value::Object(object).to_string()
    }
}

/// Rounds to four significant digits or to an integer; no run is more precise.
fn rounded(value: f64) -> f64 {
    if value == 0.0 {
        return 0.0;
    }
    let scale = 10f64.powf(3.0 - value.abs().log10().floor());
    if scale < 1.0 {
        value.round()
    } else {
        (value * scale).round() / scale
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_reads_as_a_line_and_as_json() {
        let mut report = Report::new("produce");
        report.number("mb_s", 1234.5678, "MB/s").count("records", 7);
        assert_eq!(report.line(), "produce: mb_s 1235.0 MB/s, records 7");
        assert_eq!(
            report.json(),
            r#"{"load":"produce","mb_s":1235.0,"records":7}"#
        );
    }
}
