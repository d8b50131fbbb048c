//! The losses from removing or changing a link to another cluster.

use std::collections::BTreeSet;

use highwater_protocol_admin::link_summary::Subject;
use highwater_protocol_admin::links::{LinkStatus, PartitionLinkStatus};
use highwater_types::{LinkDefinition, LinkDirection};

use super::{count, retention};
use crate::admin::links::{LinkView, seconds_text};
use crate::kafka::Client;

/// What is never copied if the link is removed now. The last line is the overall result.
#[must_use]
pub fn of_removal(status: &LinkStatus) -> Vec<String> {
    let (view, name) = (LinkView::of(status), &status.definition.name);
    let mut losses = if status.definition.is_push() {
        let partitions = status.summary().partitions.into_iter();
        Vec::from_iter(partitions.filter_map(unsent))
    } else {
        [missing_records(status), missing_offsets(&view)].concat()
    };
    losses.extend(dropped_commands(&status.definition, &[]));
    losses.extend((!status.definition.down().is_empty()).then(|| {
        "If that cluster is not reachable now, it keeps them until you run `highwater link forget` there.".to_owned()
    }));
    losses.extend(unknown(status));
    losses.push(if status.definition.is_push() {
        format!(
            "Link {name:?} is removed with its positions, and retention no longer keeps records for it. \
             A new link would send all retained records again."
        )
    } else {
        format!(
            "Link {name:?} is removed, and its topics become writable as they are. To mirror one of \
             them again, you must delete it here."
        )
    });
    losses
}

/// What this cluster's retention deletes once the topics of `status` are no longer mirrored.
pub fn of_promotion(client: &mut Client, status: &LinkStatus) -> Vec<String> {
    if !status.definition.follows_source_retention() {
        return Vec::new();
    }
    let topics = BTreeSet::from_iter(status.partitions().map(|partition| &partition.topic));
    let losses = topics
        .into_iter()
        .flat_map(|topic| retention::of_own_limits(client, topic));
    let mut losses = Vec::from_iter(losses);
    if !losses.is_empty() {
        losses.push(
            "These limits apply here once the link has ended. To keep the records, first raise the \
             limits at the source."
                .to_owned(),
        );
    }
    losses
}

/// What replacing the definition of `old` with `new` deletes here, or leaves unsent.
#[must_use]
pub fn of_replacement(old: &LinkStatus, new: &LinkDefinition) -> Vec<String> {
    let partitions = old.summary().partitions;
    let (
        LinkDirection::Pull {
            follows_settings: followed_settings,
            follows_deletions: followed_deletions,
            ..
        },
        LinkDirection::Pull {
            follows_settings,
            follows_deletions,
            ..
        },
    ) = (&old.definition.direction, &new.direction)
    else {
        let dropped = partitions
            .into_iter()
            .filter(|partition| !new.selects_topic(&partition.topic));
        let mut losses = Vec::from_iter(dropped.filter_map(unsent));
        losses.extend(dropped_commands(&old.definition, new.down()));
        losses.extend(
            old.has_other_destination()
                .then(|| with_other_destination(new)),
        );
        if new.drops_oldest() && !old.definition.drops_oldest() {
            losses.push(
                "With --drop-oldest, the default limits delete records that the link has not sent, \
                 also those that wait now."
                    .to_owned(),
            );
        }
        if old.definition.topics != new.topics {
            losses.extend(unknown(old));
        }
        return losses;
    };
    let mut topics = Vec::from_iter(partitions.iter().map(|partition| partition.topic.as_str()));
    topics.dedup();
    let mut losses = Vec::new();
    if *follows_settings && !followed_settings {
        losses.push(
            "Without --keep-settings, the mirrored topics get the source's retention and compaction \
             settings, which may delete records that the source no longer has."
                .to_owned(),
        );
    }
    if *follows_deletions && !followed_deletions {
        losses.push(
            "Without --keep-records, all records that the source has deleted are deleted here too."
                .to_owned(),
        );
    }
    if !losses.is_empty() {
        losses.extend(
            (!topics.is_empty()).then(|| format!("This applies to {}.", topics.join(", "))),
        );
        losses.extend(unknown(old));
    }
    losses
}

fn with_other_destination(link: &LinkDefinition) -> String {
    let commands = match link.down() {
        [] => "",
        _ => {
            " If it was restored from a backup, the commands that waited at that time come down again."
        }
    };
    format!(
        "The address of link {:?} leads to another cluster, which does not get what the link has sent to the previous one.{commands}",
        link.name
    )
}

/// The commands that `old` takes, and that a link with the filters `kept` does not get.
fn dropped_commands(old: &LinkDefinition, kept: &[String]) -> Option<String> {
    let dropped = old.down().iter().filter(|filter| !kept.contains(filter));
    let dropped = Vec::from_iter(dropped.map(String::as_str));
    (!dropped.is_empty()).then(|| {
        format!(
            "The commands for {} that wait in the other cluster are dropped.",
            dropped.join(", ")
        )
    })
}

/// The backlog of a pushed partition, if it has one.
fn unsent(partition: &PartitionLinkStatus) -> Option<String> {
    let backlog = match partition.lag_records {
        Some(0) => return None,
        Some(lag) => count(lag, "offset"),
        None => "unknown size".to_owned(),
    };
    Some(format!(
        "{}-{}: the backlog of {backlog}, from offset {} on, is not sent.",
        partition.topic, partition.partition, partition.position
    ))
}

fn missing_records(status: &LinkStatus) -> Vec<String> {
    let summary = status.summary();
    let partitions = summary.partitions.iter().map(|partition| {
        let known = match partition.lag_records {
            Some(lag) => format!("with a known lag of {lag}"),
            None => "with an unknown lag".to_owned(),
        };
        // A partition counts as current for about two seconds after a fetch response.
        let time = seconds_text(partition.lag_ms.max(2_000).saturating_add(999));
        let mut line = format!(
            "{}-{}: copied up to offset {}, {known}. What the source got in the last {time} may be \
             missing.",
            partition.topic, partition.partition, partition.position,
        );
        if partition.missed_count > 0 {
            line += &format!(
                " It has missed {} before.",
                count(partition.missed_count, "offset")
            );
        }
        if let Some(problem) = &partition.problem {
            line += &format!(" Problem: {}", problem.message);
        }
        line
    });
    let others = summary
        .problems
        .iter()
        .filter(|(subject, _)| !matches!(subject, Subject::Partition(..)));
    let others = others.map(|(subject, problem)| format!("{subject}: {}", problem.message));
    let mut lines = Vec::from_iter(partitions.chain(others));
    if !summary.failures.is_empty() {
        lines.push(
            "Topics and partitions that the source has added since the last contact are missing."
                .to_owned(),
        );
    }
    lines
}

fn missing_offsets(view: &LinkView<'_>) -> Vec<String> {
    let groups = view.groups.iter().map(|group| {
        let age = match group.age_ms {
            Some(ms) => format!("were copied {} ago", seconds_text(ms)),
            None => "are of unknown age, or missing".to_owned(),
        };
        format!(
            "group {}: its offsets {age}. It repeats what it has consumed since.",
            group.group
        )
    });
    let mut lines = Vec::from_iter(groups);
    if lines.is_empty() {
        lines.push(
            "No group offsets are known to be copied. `highwater group list` shows the groups that \
             have some here."
                .to_owned(),
        );
    }
    lines
}

/// What `status` does not cover.
fn unknown(status: &LinkStatus) -> Vec<String> {
    let unreported = status.summary().totals.unreported_count as u64;
    let lines = [
        (unreported > 0).then(|| {
            format!(
                "The state of {} is unknown: no leader reports it.",
                count(unreported, "partition")
            )
        }),
        status.is_restricted.then(|| {
            "The topics and groups that this user may not describe are not shown.".to_owned()
        }),
    ];
    lines.into_iter().flatten().collect()
}
