//! Merges the brokers' reports on a link, for the command line, health, the metrics and the console.

use std::collections::{BTreeMap, BTreeSet};

use highwater_types::{LinkDefinition, LinkDirection, NamePatterns};
use serde::Serialize;

use crate::links::{
    BrokerLinkStatus, DOWN, LinkProblem, LinkStatus, PAUSED, PartitionLinkStatus, SUBSCRIBED,
};

/// The state of a link. If several apply, it is the last of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// No problem needs an operator. The link may lag.
    Running,
    /// Some partitions are not reported: they have no leader, or it is starting or has not responded.
    Incomplete,
    /// A partition, a topic or a group is not copied until an operator acts.
    Blocked,
    /// Requests to the other cluster fail on some broker.
    Failing,
    /// It was restored from a backup, and sends no request until an operator resumes it.
    Paused,
}

impl LinkState {
    /// The name in tables and in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Incomplete => "incomplete",
            Self::Blocked => "blocked",
            Self::Failing => "failing",
            Self::Paused => "paused",
        }
    }

    /// Whether the link leaves the cluster healthy. Health reports a missing leader by itself.
    #[must_use]
    pub fn is_healthy(self) -> bool {
        matches!(self, Self::Running | Self::Incomplete)
    }
}

/// What a problem applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject<'a> {
    /// A topic and one of its partitions.
    Partition(&'a str, u32),
    /// A whole topic.
    Topic(&'a str),
    /// The commands of `--down`.
    Commands,
    /// A consumer group.
    Group(&'a str),
}

impl<'a> Subject<'a> {
    /// The topic, if the subject has one.
    #[must_use]
    pub fn topic(self) -> Option<&'a str> {
        match self {
            Self::Partition(topic, _) | Self::Topic(topic) => Some(topic),
            Self::Commands | Self::Group(_) => None,
        }
    }
}

impl std::fmt::Display for Subject<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Partition(topic, index) => write!(f, "{topic}-{index}"),
            Self::Topic(topic) => write!(f, "topic {topic}"),
            Self::Commands => f.write_str("commands"),
            Self::Group(group) => write!(f, "group {group}"),
        }
    }
}

/// The sums over the reported partitions of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LinkTotals {
    /// The topics that have a reported partition.
    pub topic_count: usize,
    /// The partitions that no broker reports.
    pub unreported_count: usize,
    /// The partitions that do not advance until an operator acts.
    pub stopped_count: usize,
    /// The offsets that are known to remain.
    pub lag_records: u64,
    /// If false, `lag_records` is a lower bound: a partition is unreported, or its lag is unknown.
    pub is_lag_exact: bool,
    /// The highest lag of a partition in milliseconds.
    pub lag_ms: u64,
    /// The offsets that were deleted before they were copied.
    pub missed_count: u64,
    /// The rejected records that the operator has skipped.
    pub skipped_count: u64,
}

/// One link, as one or more brokers report it.
#[derive(Clone, Debug)]
pub struct LinkSummary<'a> {
    /// The state.
    pub state: LinkState,
    /// The sums over `partitions`.
    pub totals: LinkTotals,
    /// Each reported partition once, by topic and index.
    pub partitions: Vec<&'a PartitionLinkStatus>,
    /// Why requests fail, each with the ids of the brokers that report it.
    pub failures: BTreeMap<&'a str, Vec<u32>>,
    /// The problems of partitions, topics and groups, each once. Those that need an operator are first.
    pub problems: Vec<(Subject<'a>, &'a LinkProblem)>,
}

impl<'a> LinkSummary<'a> {
    /// Merges `reports` on a link that has `partition_count` partitions.
    fn new(reports: &'a [BrokerLinkStatus], partition_count: usize) -> Self {
        let partitions = distinct_partitions(reports);
        let totals = totals(&partitions, partition_count);
        let problems = problems(reports, &partitions);
        let mut failures = BTreeMap::<_, Vec<_>>::new();
        for report in reports {
            if let Some(failure) = report.failure.as_deref() {
                failures.entry(failure).or_default().push(report.broker.0);
            }
        }
        let state = if failures.contains_key(PAUSED) {
            LinkState::Paused
        } else if !failures.is_empty() {
            LinkState::Failing
        } else if problems.iter().any(|(_, problem)| problem.needs_operator) {
            LinkState::Blocked
        } else if totals.unreported_count > 0 {
            LinkState::Incomplete
        } else {
            LinkState::Running
        };
        Self {
            state,
            totals,
            partitions,
            failures,
            problems,
        }
    }
}

impl BrokerLinkStatus {
    /// The summary of this broker's part of the link.
    #[must_use]
    pub fn summary(&self) -> LinkSummary<'_> {
        LinkSummary::new(std::slice::from_ref(self), 0)
    }
}

impl LinkStatus {
    /// The summary of the whole link.
    #[must_use]
    pub fn summary(&self) -> LinkSummary<'_> {
        LinkSummary::new(&self.brokers, self.partition_count as usize)
    }

    /// Removes the topics and groups that a user may not describe, also from the patterns that name
    /// them, and sets [`LinkStatus::is_restricted`] if there are any.
    pub fn restrict(
        &mut self,
        sees_topic: &dyn Fn(&str) -> bool,
        sees_group: &dyn Fn(&str) -> bool,
    ) {
        let complete = self.clone();
        let distinct = distinct_partitions(&complete.brokers).into_iter();
        let hidden = distinct.filter(|partition| !sees_topic(&partition.topic));
        self.partition_count = self.partition_count.saturating_sub(hidden.count() as u32);
        for report in &mut self.brokers {
            report
                .partitions
                .retain(|partition| sees_topic(&partition.topic));
            report
                .topic_problems
                .retain(|(topic, _)| topic == DOWN || sees_topic(topic));
            report.groups.retain(|status| sees_group(&status.group));
        }
        restrict_patterns(&mut self.definition.topics, sees_topic);
        if let LinkDirection::Pull { groups, .. } = &mut self.definition.direction {
            restrict_patterns(groups, sees_group);
        }
        self.is_restricted = *self != complete;
    }
}

/// A definition for the log and the audit log, as `KEY=VALUE` pairs. It has no secret.
#[must_use]
pub fn describe_definition(definition: &LinkDefinition) -> String {
    let (addresses, topics) = (definition.bootstrap.join(","), &definition.topics);
    let mut text = match &definition.direction {
        LinkDirection::Push {
            prefix,
            drops_oldest,
            ..
        } => {
            let option = if *drops_oldest {
                ", drop_oldest=true"
            } else {
                ""
            };
            format!("to={addresses}, prefix={prefix}{option}")
        }
        LinkDirection::Pull {
            follows_settings,
            follows_deletions,
            ..
        } => format!(
            "from={addresses}, keep_settings={}, keep_records={}",
            !follows_settings, !follows_deletions
        ),
    };
    text += &format!(", tls={}", definition.login.tls.is_some());
    if let Some(sasl) = &definition.login.sasl {
        text += &format!(", mechanism={}", sasl.mechanism);
    }
    if let Some(rate) = definition.bytes_per_s_max {
        text += &format!(", rate={rate}");
    }
    text += &format!(", topics={topics}");
    if !definition.down().is_empty() {
        let filters = definition.down().join(",");
        text += &format!(", down={}", highwater_types::escaped(&filters, &[]));
    }
    if let LinkDirection::Pull { groups, .. } = &definition.direction {
        text += &format!(", groups={groups}");
    }
    text
}

/// If the old and the new leader report a partition, the report with the higher position counts.
fn distinct_partitions(reports: &[BrokerLinkStatus]) -> Vec<&PartitionLinkStatus> {
    let mut all = Vec::from_iter(reports.iter().flat_map(|report| &report.partitions));
    all.sort_by_key(|&status| {
        (
            &status.topic,
            status.partition,
            std::cmp::Reverse(status.position),
        )
    });
    all.dedup_by_key(|&mut status| (&status.topic, status.partition));
    all
}

fn totals(partitions: &[&PartitionLinkStatus], partition_count: usize) -> LinkTotals {
    // The other cluster chooses some of these numbers.
    let sum = |value: fn(&PartitionLinkStatus) -> u64| {
        let values = partitions.iter().map(|status| value(status));
        values.fold(0, u64::saturating_add)
    };
    let unreported_count = partition_count.saturating_sub(partitions.len());
    let problems = partitions.iter().flat_map(|status| &status.problem);
    LinkTotals {
        topic_count: partitions
            .chunk_by(|one, next| one.topic == next.topic)
            .count(),
        unreported_count,
        stopped_count: problems.filter(|problem| problem.needs_operator).count(),
        lag_records: sum(|status| status.lag_records.unwrap_or(0)),
        is_lag_exact: unreported_count == 0
            && partitions.iter().all(|status| status.lag_records.is_some()),
        lag_ms: partitions
            .iter()
            .map(|status| status.lag_ms)
            .max()
            .unwrap_or(0),
        missed_count: sum(|status| status.missed_count),
        skipped_count: sum(|status| status.skipped_count),
    }
}

fn problems<'a>(
    reports: &'a [BrokerLinkStatus],
    partitions: &[&'a PartitionLinkStatus],
) -> Vec<(Subject<'a>, &'a LinkProblem)> {
    let of_partitions = partitions.iter().filter_map(|&status| {
        let subject = Subject::Partition(&status.topic, status.partition);
        Some((subject, status.problem.as_ref()?))
    });
    let topics = reports.iter().flat_map(|report| &report.topic_problems);
    let topics = topics.filter(|(topic, it)| topic != DOWN || !it.message.starts_with(SUBSCRIBED));
    let of_topics = topics.map(|(topic, problem)| match topic.as_str() {
        DOWN => (Subject::Commands, problem),
        _ => (Subject::Topic(topic), problem),
    });
    let groups = reports.iter().flat_map(|report| &report.groups);
    let of_groups =
        groups.filter_map(|status| Some((Subject::Group(&status.group), status.problem.as_ref()?)));
    let mut all = Vec::from_iter(of_partitions.chain(of_topics).chain(of_groups));
    all.sort_by_key(|&(subject, problem)| (!problem.needs_operator, subject));
    let mut seen = BTreeSet::new();
    all.retain(|&(subject, problem)| seen.insert((subject, &problem.message)));
    all
}

fn restrict_patterns(patterns: &mut NamePatterns, sees: &dyn Fn(&str) -> bool) {
    let is_shown =
        |pattern: &String| pattern.contains('*') || sees(pattern.trim_start_matches('!'));
    patterns.0.retain(is_shown);
}

#[cfg(test)]
mod tests;
