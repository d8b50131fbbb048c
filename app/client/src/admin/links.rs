//! The status of a link as `highwater link status` and the HTTP API show it. It has no secret.

use std::collections::BTreeSet;

use highwater_protocol_admin::link_summary::{LinkState, LinkSummary, LinkTotals};
use highwater_protocol_admin::links::LinkStatus;
use highwater_protocol_kafka::batch::Codec;
use highwater_types::{LinkDefinition, LinkDirection};
use serde::Serialize;

/// One link. `docs/users/http.md` has its JSON.
#[derive(Serialize)]
pub struct LinkView<'a> {
    /// The name.
    pub name: &'a str,
    /// `push` or `pull`.
    pub direction: &'static str,
    /// The addresses of the other cluster.
    pub bootstrap: &'a [String],
    /// Its id, once it was reached.
    pub remote_cluster_id: Option<&'a str>,
    /// `running`, `incomplete`, `blocked`, `failing` or `paused`.
    pub state: &'static str,
    /// Whether the state is `running` or `incomplete`.
    pub is_healthy: bool,
    /// Whether topics or groups are omitted, because the user may not describe them.
    pub is_restricted: bool,
    /// The number of local partitions.
    pub partition_count: u32,
    /// The sums over the reported partitions.
    #[serde(flatten)]
    pub totals: LinkTotals,
    /// The options as names and values, in the order in which they are shown.
    #[serde(serialize_with = "as_map")]
    pub options: Vec<(&'static str, String)>,
    /// The failing requests, then the problems that need an operator, then the others.
    pub problems: Vec<ProblemView<'a>>,
    /// The reported partitions.
    pub partitions: Vec<PartitionView<'a>>,
    /// The groups whose offsets are copied.
    pub groups: Vec<GroupView<'a>>,
}

/// One problem of a link.
#[derive(Serialize)]
pub struct ProblemView<'a> {
    /// For example `brokers 1, 2`, `orders-0`, `topic orders` or `group billing`.
    pub subject: String,
    /// Whether it lasts until an operator acts.
    pub needs_operator: bool,
    /// The record that `highwater link skip` would skip.
    pub rejected_offset: Option<u64>,
    /// What happened, and what to do.
    pub message: &'a str,
}

/// One partition of a link; see [`highwater_protocol_admin::links::PartitionLinkStatus`].
#[derive(Serialize)]
pub struct PartitionView<'a> {
    /// The local topic.
    pub topic: &'a str,
    /// The local partition.
    pub partition: u32,
    /// The first offset that is not copied.
    pub position: u64,
    /// The offsets that remain, if known.
    pub lag_records: Option<u64>,
    /// How long the oldest of them may have waited, in milliseconds.
    pub lag_ms: u64,
    /// The offsets that were deleted before they were copied.
    pub missed_count: u64,
    /// The rejected records that were skipped.
    pub skipped_count: u64,
    /// Whether it does not advance until an operator acts.
    pub is_stopped: bool,
}

/// One consumer group of a pull link.
#[derive(Serialize)]
pub struct GroupView<'a> {
    /// The group id.
    pub group: &'a str,
    /// How many milliseconds ago its offsets were copied; `None` if the controller has not copied them.
    pub age_ms: Option<u64>,
}

impl<'a> LinkView<'a> {
    /// The view of `status`.
    #[must_use]
    pub fn of(status: &'a LinkStatus) -> Self {
        let (definition, summary) = (&status.definition, status.summary());
        let partitions = summary.partitions.iter().map(|&partition| PartitionView {
            topic: &partition.topic,
            partition: partition.partition,
            position: partition.position.0,
            lag_records: partition.lag_records,
            lag_ms: partition.lag_ms,
            missed_count: partition.missed_count,
            skipped_count: partition.skipped_count,
            is_stopped: partition
                .problem
                .as_ref()
                .is_some_and(|problem| problem.needs_operator),
        });
        let groups = status.brokers.iter().flat_map(|broker| &broker.groups);
        let mut groups = Vec::from_iter(groups.map(|group| GroupView {
            group: &group.group,
            age_ms: group.age_ms,
        }));
        // The old and the new controller may both report a group.
        groups.sort_by_key(|view| (view.group, view.age_ms.unwrap_or(u64::MAX)));
        groups.dedup_by_key(|view| view.group);
        let mut problems = problems(&summary);
        problems.extend(unmatched(status, &summary).map(|pattern| ProblemView {
            subject: format!("topic {pattern}"),
            needs_operator: false,
            rejected_offset: None,
            message: "no such topic is copied. If it should exist, check its name",
        }));
        Self {
            name: &definition.name,
            direction: if definition.is_push() { "push" } else { "pull" },
            bootstrap: &definition.bootstrap,
            remote_cluster_id: status.remote_cluster_id.as_deref(),
            state: summary.state.name(),
            is_healthy: summary.state.is_healthy(),
            is_restricted: status.is_restricted,
            partition_count: status.partition_count,
            totals: summary.totals,
            options: options(definition),
            problems,
            partitions: partitions.collect(),
            groups,
        }
    }
}

/// The names and patterns of a running link that select no topic, as after a typing error.
fn unmatched<'a>(
    status: &'a LinkStatus,
    summary: &LinkSummary<'a>,
) -> impl Iterator<Item = &'a str> {
    let is_known = summary.state == LinkState::Running && !status.is_restricted;
    let copied = BTreeSet::from_iter(summary.partitions.iter().map(|partition| &*partition.topic));
    let with_problem = BTreeSet::from_iter(
        summary
            .problems
            .iter()
            .filter_map(|(subject, _)| subject.topic()),
    );
    status.definition.topics.including().filter(move |pattern| {
        let is_missing = copied.is_empty() || !pattern.contains('*') && !copied.contains(pattern);
        is_known && is_missing && !with_problem.contains(pattern)
    })
}

fn problems<'a>(summary: &LinkSummary<'a>) -> Vec<ProblemView<'a>> {
    let failures = summary.failures.iter().map(|(&message, brokers)| {
        let plural = if brokers.len() == 1 { "" } else { "s" };
        let ids = Vec::from_iter(brokers.iter().map(u32::to_string)).join(", ");
        ProblemView {
            subject: format!("broker{plural} {ids}"),
            needs_operator: false,
            rejected_offset: None,
            message,
        }
    });
    let others = summary
        .problems
        .iter()
        .map(|&(subject, problem)| ProblemView {
            subject: subject.to_string(),
            needs_operator: problem.needs_operator,
            rejected_offset: problem.rejected_offset.map(|offset| offset.0),
            message: &problem.message,
        });
    failures.chain(others).collect()
}

fn options(definition: &LinkDefinition) -> Vec<(&'static str, String)> {
    let mut options = vec![("topics", definition.topics.to_string())];
    match &definition.direction {
        LinkDirection::Push {
            prefix,
            codec,
            drops_oldest,
            down,
        } => {
            let codec = Codec::from_wire((*codec).into()).map_or("unknown", Codec::name);
            options.extend([
                ("down", down.join(",")),
                ("prefix", prefix.clone()),
                ("compression", codec.to_owned()),
            ]);
            options.extend(drops_oldest.then(|| ("drop-oldest", true.to_string())));
        }
        LinkDirection::Pull {
            groups,
            follows_settings,
            follows_deletions,
        } => options.extend([
            ("groups", groups.to_string()),
            ("keep-settings", (!follows_settings).to_string()),
            ("keep-records", (!follows_deletions).to_string()),
        ]),
    }
    let rate = definition.bytes_per_s_max.map(crate::units::ByteRate);
    options.extend(rate.map(|rate| ("rate", rate.to_string())));
    let login = &definition.login;
    let tls = match &login.tls {
        None => "off",
        Some(tls) if tls.certificate.is_some() => "on, with a client certificate",
        Some(_) => "on",
    };
    options.push(("tls", tls.to_owned()));
    let sasl = login.sasl.as_ref();
    options.extend(sasl.map(|sasl| {
        let file = sasl.oauth.as_ref().and_then(|oauth| oauth.file());
        (
            "login",
            format!("{} with {}", file.unwrap_or(&sasl.user), sasl.mechanism),
        )
    }));
    options.retain(|(_, value)| !value.is_empty());
    options
}

fn as_map<S: serde::Serializer>(pairs: &[(&str, String)], out: S) -> Result<S::Ok, S::Error> {
    out.collect_map(pairs.iter().map(|(name, value)| (name, value)))
}

/// A lag or an age in milliseconds, rounded down to seconds: `0s`, `5m3s`.
#[must_use]
pub fn seconds_text(ms: u64) -> String {
    match i64::try_from(ms - ms % 1000).unwrap_or(i64::MAX) {
        0 => "0s".to_owned(),
        ms => crate::units::duration_text(ms),
    }
}
