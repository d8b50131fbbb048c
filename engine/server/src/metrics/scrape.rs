//! The series of one scrape, before they are encoded.

use std::fmt::Display;

use highwater_runtime::metrics::Distribution;

use super::{FAMILIES, Family, Kind, Metric};

/// The values of all metrics at one time.
#[derive(Debug)]
pub struct Scrape {
    /// Indexed by [`Metric`].
    series: Vec<Vec<Series>>,
}

/// One time series.
#[derive(Debug)]
pub struct Series {
    /// The values of the family's labels.
    pub labels: Vec<String>,
    /// The current value.
    pub value: Value,
}

/// The value of a series.
#[derive(Debug)]
pub enum Value {
    /// Of a counter or a gauge.
    Number(f64),
    /// Of a histogram.
    Histogram(Box<Distribution>),
}

impl Default for Scrape {
    fn default() -> Self {
        let series = FAMILIES.iter().map(|_| Vec::new()).collect();
        Self { series }
    }
}

impl Scrape {
    /// Adds a series of a counter or a gauge. No other series of `metric` may have these `labels`.
    pub fn add(&mut self, metric: Metric, labels: &[&dyn Display], value: f64) {
        self.push(metric, labels, Value::Number(value));
    }

    /// Like [`Scrape::add`], for a whole number.
    pub fn count(&mut self, metric: Metric, labels: &[&dyn Display], value: u64) {
        self.add(metric, labels, value as f64);
    }

    pub(super) fn histogram(&mut self, metric: Metric, labels: &[&dyn Display], of: Distribution) {
        self.push(metric, labels, Value::Histogram(Box::new(of)));
    }

    fn push(&mut self, metric: Metric, labels: &[&dyn Display], value: Value) {
        let family = &FAMILIES[metric as usize];
        assert_eq!(labels.len(), family.labels.len(), "{}", family.name);
        let is_histogram = matches!(value, Value::Histogram(_));
        assert_eq!(is_histogram, family.kind == Kind::Histogram, "{metric:?}");
        let labels = labels.iter().map(ToString::to_string).collect();
        self.series[metric as usize].push(Series { labels, value });
    }

    /// The sum of the series of `metric` whose first labels are `labels`; `None` if there is none.
    /// A histogram counts with its number of observations.
    #[must_use]
    pub fn sum(&self, metric: Metric, labels: &[&str]) -> Option<f64> {
        let matches = |it: &&Series| it.labels.iter().zip(labels).all(|(a, b)| a == b);
        let series = self.series[metric as usize].iter().filter(matches);
        let values = series.map(|it| match &it.value {
            Value::Number(value) => *value,
            Value::Histogram(distribution) => distribution.count() as f64,
        });
        values.reduce(|sum, value| sum + value)
    }

    /// The metrics that have series, with those series.
    pub fn into_families(self) -> impl Iterator<Item = (&'static Family, Vec<Series>)> {
        let families = FAMILIES.iter().zip(self.series);
        families.filter(|(_, series)| !series.is_empty())
    }
}

/// Enforces `metrics.max.series` for one kind of series.
pub(super) struct SeriesLimit {
    left: usize,
    dropped: usize,
}

impl SeriesLimit {
    pub(super) fn new(series_max: usize) -> Self {
        Self {
            left: series_max,
            dropped: 0,
        }
    }

    /// Whether the `count` series of one group, topic or partition fit.
    pub(super) fn admit(&mut self, count: usize) -> bool {
        let fits = count <= self.left;
        if fits {
            self.left -= count
        } else {
            self.reject(count)
        }
        fits
    }

    /// Counts `count` series as dropped.
    pub(super) fn reject(&mut self, count: usize) {
        self.dropped += count;
    }

    /// Adds the number of dropped series to `scrape`.
    pub(super) fn report(&self, kind: &str, scrape: &mut Scrape) {
        scrape.count(Metric::DroppedSeries, &[&kind], self.dropped as u64);
    }
}
