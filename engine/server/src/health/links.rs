//! Reports the links to other clusters that fail or wait for an operator.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol_admin::links::{BrokerLinkStatus, PAUSED};
use highwater_types::BrokerId;

use super::facts::{DETAILS_MAX, TopicReports};
use super::{Detail, Report, Status};
use crate::peer::LinkHealth;

/// What the other brokers need to know about `status`; `None` if the link is healthy on this broker.
pub(super) fn local_health(status: &BrokerLinkStatus) -> Option<LinkHealth> {
    let summary = status.summary();
    let problems = summary.problems.iter();
    let lasting = problems.filter(|(_, problem)| problem.needs_operator);
    // A detail cannot be restricted to the users who may describe a group.
    let details = lasting.clone().filter_map(|(subject, problem)| {
        Some(Detail {
            topic: Some(subject.topic()?.to_owned()),
            text: format!("{subject} ({})", problem.message.trim_end_matches('.')),
        })
    });
    (!summary.state.is_healthy()).then(|| LinkHealth {
        name: status.name.clone(),
        failure: status.failure.clone(),
        problem_count: lasting.count() as u64,
        first_problems: details.take(DETAILS_MAX).collect(),
    })
}

pub(super) fn assess(reports: &TopicReports, report: &mut Report) {
    let mut by_name = BTreeMap::<&str, Vec<_>>::new();
    for (id, health) in reports {
        for link in &health.unhealthy_links {
            by_name.entry(&link.name).or_default().push((*id, link));
        }
    }
    for (name, brokers) in &by_name {
        assess_failures(name, brokers, report);
        assess_problems(name, brokers, report);
    }
}

fn assess_failures(name: &str, brokers: &[(BrokerId, &LinkHealth)], report: &mut Report) {
    let failing = brokers.iter().filter(|(_, link)| link.failure.is_some());
    if failing
        .clone()
        .any(|(_, link)| link.failure.as_deref() == Some(PAUSED))
    {
        let message = format!(
            "The link {name} is paused, because it was restored from a backup. Once the original cluster \
             no longer runs it, use `highwater link resume {name}`."
        );
        report.add(Status::Degraded, "link_paused", message);
    } else if let Some((_, first)) = failing.clone().next() {
        let message = format!(
            "The requests of the link {name} to the other cluster fail. It keeps trying; `highwater \
             link status` shows its lag."
        );
        let reason = report.add(Status::Degraded, "link_down", message);
        reason.set_brokers(&Vec::from_iter(failing.map(|(id, _)| *id)));
        reason.cause.clone_from(&first.failure);
    }
}

fn assess_problems(name: &str, brokers: &[(BrokerId, &LinkHealth)], report: &mut Report) {
    let blocked = brokers.iter().filter(|(_, link)| link.problem_count > 0);
    let links = blocked.clone().map(|(_, link)| link);
    let mut count: u64 = links.clone().map(|link| link.problem_count).sum();
    if count == 0 {
        return;
    }
    // Several brokers may report the same problem of a topic.
    let (mut seen, mut details) = (BTreeSet::new(), Vec::new());
    for detail in links.flat_map(|link| &link.first_problems) {
        if !seen.insert(&detail.text) {
            count = count.saturating_sub(1);
        } else if details.len() < DETAILS_MAX {
            details.push(detail.clone());
        }
    }
    let message = format!(
        "The link {name} does not copy some partitions, topics or groups until an operator acts. \
         `highwater link status {name}` says what to do."
    );
    let reason = report.add(Status::Degraded, "link_blocked", message);
    reason.set_brokers(&Vec::from_iter(blocked.map(|(id, _)| *id)));
    (reason.count, reason.details) = (Some(count), details);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::peer::TopicHealth;

    #[test]
    fn a_link_has_one_reason_of_each_kind_for_all_brokers() {
        let health = |failure: Option<&str>| {
            let link = LinkHealth {
                name: "hq".to_owned(),
                failure: failure.map(str::to_owned),
                problem_count: 1,
                first_problems: vec![Detail {
                    topic: Some("orders".to_owned()),
                    text: "topic orders (denied)".to_owned(),
                }],
            };
            Arc::new(TopicHealth {
                unhealthy_links: vec![link],
                ..TopicHealth::default()
            })
        };
        let reports = [
            (BrokerId(1), health(None)),
            (BrokerId(2), health(Some("refused"))),
        ];
        let mut report = Report::OK;
        assess(&reports.into(), &mut report);
        assert_eq!(report.codes(), ["link_down", "link_blocked"]);
        assert_eq!(report.reasons[0].brokers, [2]);
        assert_eq!(report.reasons[1].count, Some(1));
        let public = format!("{:?}", report.restricted(&|_| false));
        assert!(
            !public.contains("orders") && !public.contains("refused"),
            "{public}"
        );
    }
}
