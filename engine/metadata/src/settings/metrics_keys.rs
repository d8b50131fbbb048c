//! The settings that bound the number of series in `/metrics`.

use super::key::{Key, int, key};
use super::kind::Kind;
use super::layers::Layers;

/// Sorted by name.
pub(super) static METRICS_KEYS: &[Key] = &[
    key(
        "metrics.detail",
        Kind::Choice {
            supported: &["partition", "topic", "none"],
        },
        Some("partition"),
        "Which series `/metrics` has besides those of the broker: `partition` for groups, topics and partitions, `topic` for groups and topics, or `none`.",
    ),
    key(
        "metrics.max.series",
        int(0),
        Some("20000"),
        "The maximum number of series that one broker exports for groups. The same maximum applies separately to topics and to partitions. `highwater_metrics_dropped_series` counts the series that are left out.",
    ),
];

/// The value of `metrics.detail`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MetricsDetail {
    /// No series names a group or a topic.
    None,
    /// Series for each group and topic.
    Topic,
    /// Series for each group, topic and partition.
    Partition,
}

/// The settings of `/metrics`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetricsSettings {
    /// `metrics.detail`.
    pub detail: MetricsDetail,
    /// `metrics.max.series`.
    pub series_max: usize,
}

impl Layers<'_> {
    pub(super) fn metrics_settings(&self) -> MetricsSettings {
        let detail = self.broker_value("metrics.detail");
        MetricsSettings {
            detail: match detail.expect("it has a default").value.as_str() {
                "none" => MetricsDetail::None,
                "topic" => MetricsDetail::Topic,
                _ => MetricsDetail::Partition,
            },
            series_max: self.number("metrics.max.series").unsigned_abs() as usize,
        }
    }
}
