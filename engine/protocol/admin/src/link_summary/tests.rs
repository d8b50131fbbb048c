//! The rules of the summary, and what a user without all rights sees.

use highwater_types::{BrokerId, LinkLogin, LinkSasl, Offset};

use super::*;
use crate::links::GroupLinkStatus;

fn partition(topic: &str, position: u64) -> PartitionLinkStatus {
    PartitionLinkStatus {
        topic: topic.to_owned(),
        partition: 0,
        position: Offset(position),
        lag_records: Some(100 - position),
        lag_ms: 100 - position,
        missed_count: 1,
        skipped_count: 0,
        problem: None,
    }
}

/// A pull link with one broker for each of `partitions`.
fn status(partition_count: u32, partitions: Vec<PartitionLinkStatus>) -> LinkStatus {
    let report = |(id, partition)| BrokerLinkStatus {
        name: "old".to_owned(),
        broker: BrokerId(id),
        failure: None,
        record_count: 0,
        wire_bytes: 0,
        looped_count: 0,
        partitions: vec![partition],
        topic_problems: Vec::new(),
        groups: Vec::new(),
    };
    LinkStatus {
        definition: LinkDefinition {
            name: "old".to_owned(),
            bootstrap: vec!["kafka:9092".to_owned()],
            topics: NamePatterns::parse("a*,hidden"),
            direction: LinkDirection::Pull {
                groups: NamePatterns::parse("*,!hidden"),
                follows_settings: true,
                follows_deletions: true,
            },
            bytes_per_s_max: None,
            login: LinkLogin::default(),
        },
        remote_cluster_id: None,
        partition_count,
        is_restricted: false,
        brokers: (1..).zip(partitions).map(report).collect(),
    }
}

#[test]
fn a_partition_that_two_leaders_report_counts_once() {
    let mut old = partition("a", 10);
    old.problem = Some(LinkProblem::lasting("rejected"));
    let status = status(2, vec![old, partition("b", 95), partition("a", 90)]);
    let LinkSummary { state, totals, .. } = status.summary();
    assert_eq!(state, LinkState::Running);
    assert_eq!((totals.topic_count, totals.missed_count), (2, 2));
    assert_eq!(
        (totals.lag_records, totals.lag_ms, totals.is_lag_exact),
        (15, 10, true)
    );
}

#[test]
fn the_most_severe_state_applies() {
    let mut status = status(2, vec![partition("a", 10)]);
    status.brokers[0].topic_problems = vec![("b".to_owned(), LinkProblem::passing("deleted"))];
    assert_eq!(status.summary().state, LinkState::Incomplete);
    assert!(!status.summary().totals.is_lag_exact);
    status.brokers[0].partitions[0].problem = Some(LinkProblem::lasting("truncated"));
    assert_eq!(status.summary().state, LinkState::Blocked);
    status.brokers[0].failure = Some("connection refused".to_owned());
    assert_eq!(status.summary().state, LinkState::Failing);
}

#[test]
fn a_restricted_status_names_no_hidden_topic_or_group() {
    let mut status = status(2, vec![partition("a", 10), partition("hidden", 10)]);
    status.brokers[0].topic_problems = vec![("hidden".to_owned(), LinkProblem::lasting("exists"))];
    status.brokers[0].groups = vec![GroupLinkStatus {
        group: "hidden".to_owned(),
        age_ms: None,
        problem: None,
    }];
    status.restrict(&|_| true, &|_| true);
    assert!(!status.is_restricted);
    status.restrict(&|topic| topic != "hidden", &|group| group != "hidden");
    assert!(status.is_restricted);
    assert!(!format!("{status:?}").contains("hidden"), "{status:?}");
    assert_eq!(status.summary().state, LinkState::Running);
}

#[test]
fn the_text_of_a_definition_has_no_credential() {
    let mut definition = status(0, Vec::new()).definition;
    definition.login.sasl = Some(LinkSasl {
        mechanism: "PLAIN".to_owned(),
        user: "ann".to_owned(),
        password: "hunter2".into(),
        oauth: None,
    });
    assert_eq!(
        describe_definition(&definition),
        "from=kafka:9092, keep_settings=false, keep_records=false, tls=false, mechanism=PLAIN, \
         topics=a*,hidden, groups=*,!hidden"
    );
}
