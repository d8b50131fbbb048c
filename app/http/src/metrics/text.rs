//! Encodes a scrape in Prometheus's text format.

use highwater_server::metrics::{
    BUCKET_BOUNDS_US, Distribution, Family, Kind, Scrape, Series, Value,
};
use prometheus::TextEncoder;
use prometheus::proto::{self, Bucket, LabelPair, MetricFamily, MetricType};

/// The body of `/metrics`.
pub(super) fn encode(scrape: Scrape) -> String {
    let mut text = String::new();
    // One family at a time, because the encoder's model takes several times the memory of the text.
    for (family, series) in scrape.into_families() {
        let mut model = MetricFamily::default();
        model.set_name(family.name.to_owned());
        model.set_help(family.help.to_owned());
        model.set_field_type(match family.kind {
            Kind::Counter => MetricType::COUNTER,
            Kind::Gauge => MetricType::GAUGE,
            Kind::Histogram => MetricType::HISTOGRAM,
        });
        model.set_metric(series.into_iter().map(|it| metric(family, it)).collect());
        let encoded = TextEncoder.encode_utf8(&[model], &mut text);
        encoded.expect("the family has a name and a series");
    }
    text
}

fn metric(family: &Family, series: Series) -> proto::Metric {
    let labels = family
        .labels
        .iter()
        .zip(series.labels)
        .map(|(name, value)| {
            let mut label = LabelPair::default();
            label.set_name((*name).to_owned());
            label.set_value(value);
            label
        });
    let mut metric = proto::Metric::from_label(labels.collect());
    match series.value {
        Value::Histogram(distribution) => metric.set_histogram(histogram(&distribution)),
        Value::Number(value) if family.kind == Kind::Counter => {
            let mut counter = proto::Counter::default();
            counter.set_value(value);
            metric.set_counter(counter);
        }
        Value::Number(value) => {
            let mut gauge = proto::Gauge::default();
            gauge.set_value(value);
            metric.set_gauge(gauge);
        }
    }
    metric
}

fn histogram(distribution: &Distribution) -> proto::Histogram {
    let (mut histogram, mut cumulative) = (proto::Histogram::default(), 0);
    let buckets = BUCKET_BOUNDS_US.iter().zip(distribution.buckets);
    let buckets = buckets.map(|(bound_us, count)| {
        let mut bucket = Bucket::default();
        cumulative += count;
        bucket.set_upper_bound(*bound_us as f64 / 1e6);
        bucket.set_cumulative_count(cumulative);
        bucket
    });
    histogram.set_bucket(buckets.collect());
    histogram.set_sample_count(distribution.count());
    histogram.set_sample_sum(distribution.sum.as_secs_f64());
    histogram
}
