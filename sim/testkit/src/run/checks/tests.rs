//! Each check finds its anomaly, and stays silent on what only resembles it.

mod order;
mod pipeline;
mod sessions;

use std::time::Duration;

use bytes::Bytes;
use highwater_protocol_kafka::batch::attribute::{CONTROL, TRANSACTIONAL};
use highwater_protocol_kafka::batch::{WireBatch, WireRecord};
use highwater_types::TopicId;

use super::*;
use crate::CommittedOffset;
use crate::matching::Matching;
use crate::run::stored::{Log, StoredTopic};
use crate::traffic::{Ack, Fetch, Fingerprint, Mode, TransactionEnd, Write};
use crate::world::{FaultKind, InjectedFault};

const INPUT: TopicId = TopicId([1; 16]);
const OUTPUT: TopicId = TopicId([2; 16]);

/// Each letter is the key and the value of a record.
fn records(letters: &str) -> impl Iterator<Item = Fingerprint> {
    letters
        .bytes()
        .map(|it| Matching::Key.fingerprint(Some(&[it]), Some(&[it])))
}

fn topic(name: &str, letters: &str) -> StoredTopic {
    let mut log = Log::default();
    log.record_count = letters.len() as i64;
    log.offsets = 0..log.record_count;
    log.records = (0..).zip(records(letters)).collect();
    StoredTopic {
        name: name.to_owned(),
        logs: vec![log],
    }
}

fn origin(second: u64) -> Origin {
    Origin {
        at: Duration::from_secs(second),
        ..Origin::default()
    }
}

fn fault(kind: FaultKind, at: Duration) -> InjectedFault {
    InjectedFault {
        kind,
        incarnation: 0,
        start: at,
        effect: at,
        end: at,
        text: format!("{kind:?}"),
    }
}

fn fetch(topic: TopicId, offsets: std::ops::Range<i64>) -> Fetch {
    Fetch {
        origin: origin(0),
        topic,
        partition: 0,
        offsets,
        reads_uncommitted: false,
    }
}

/// Makes the first write part of a transaction that the client aborts.
fn abort(evidence: &mut Evidence) {
    evidence.traffic.writes[0].mode = Mode::Transactional { producer: 1 };
    let end = TransactionEnd {
        origin: origin(1),
        producer: 1,
        is_commit: false,
    };
    evidence.traffic.transaction_ends.push(end);
}

/// One write a second to the topic `out`, each with the offset of its acknowledgement.
fn written(writes: &[(&str, Option<i64>)], log: &str) -> Evidence {
    let mut evidence = Evidence::default();
    evidence.stored.topics.insert(OUTPUT, topic("out", log));
    evidence.traffic.topic_names.insert(OUTPUT, "out".into());
    for (&(letters, base_offset), second) in writes.iter().zip(0..) {
        evidence.traffic.writes.push(Write {
            origin: origin(second),
            topic: OUTPUT,
            partition: Some(0),
            mode: Mode::Plain { acks: 1 },
            records: records(letters).collect(),
            ack: base_offset.map(|_| Ack {
                at: origin(second).at,
                base_offset,
            }),
        });
    }
    evidence
}

fn log_of(evidence: &mut Evidence) -> &mut Log {
    &mut evidence.stored.topics.get_mut(&OUTPUT).unwrap().logs[0]
}

fn summary(findings: Vec<Finding>) -> String {
    let describe = |it: Finding| format!("{}: {}", it.kind, it.records.unwrap_or_default());
    Vec::from_iter(findings.into_iter().map(describe)).join("; ")
}

fn found(mut evidence: Evidence, change: impl FnOnce(&mut Evidence)) -> String {
    change(&mut evidence);
    summary(evidence.findings())
}

#[test]
fn a_record_is_lost_if_it_was_overwritten_or_truncated() {
    let evidence = written(&[("abc", Some(0)), ("d", Some(1))], "ad");
    assert_eq!(summary(evidence.findings()), "lost: out-0 offsets 1-2");
}

#[test]
fn a_record_is_not_lost_if_it_was_compacted_deleted_or_aborted() {
    let case = || {
        let mut evidence = written(&[("ab", Some(0))], "ab");
        log_of(&mut evidence).records.remove(0);
        evidence
    };
    assert_eq!(found(case(), |_| {}), "lost: out-0 offset 0");
    assert_eq!(
        found(case(), |it| log_of(it).record_count = 1),
        "unchecked: "
    );
    assert_eq!(
        found(case(), |it| log_of(it).offsets.start = 1),
        "unchecked: "
    );
    assert_eq!(found(case(), |it| it.stored.topics.clear()), "unchecked: ");
    assert_eq!(found(case(), abort), "");
}

#[test]
fn an_unacknowledged_record_is_lost_only_with_acks_0() {
    let case = || written(&[("ab", None)], "a");
    assert_eq!(found(case(), |_| {}), "not-stored: ; unchecked: ");
    assert_eq!(
        found(case(), |it| it.traffic.writes[0].mode =
            Mode::Plain { acks: 0 }),
        "lost: "
    );
}

#[test]
fn a_record_that_is_not_stored_is_an_error_unless_the_program_had_a_reason() {
    let severity = |change: fn(&mut Evidence)| {
        let mut evidence = written(&[("a", None)], "b");
        change(&mut evidence);
        evidence.findings().first().map(|finding| finding.severity)
    };
    assert_eq!(severity(|_| {}), Some(Severity::Error));
    assert_eq!(
        severity(|evidence| evidence.ending = Ending::Failed),
        Some(Severity::Warning)
    );
    assert_eq!(
        severity(|evidence| evidence
            .faults
            .push(fault(FaultKind::KillCommand, origin(9).at))),
        Some(Severity::Inconclusive)
    );
    assert_eq!(severity(abort), None);
    assert_eq!(
        severity(|evidence| {
            abort(evidence);
            evidence
                .faults
                .push(fault(FaultKind::Unavailable, Duration::ZERO));
        }),
        Some(Severity::Inconclusive)
    );
    assert_eq!(
        severity(|evidence| evidence.traffic.writes[0].mode = Mode::Transactional { producer: 1 }),
        Some(Severity::Error)
    );
}

#[test]
fn equal_records_do_not_hide_one_that_was_given_up() {
    let case = || written(&[("a", Some(0)), ("a", None), ("a", Some(1))], "aa");
    assert_eq!(found(case(), |_| {}), "");
    assert_eq!(
        found(case(), |evidence| evidence.traffic.writes[1].records[0]
            .timestamp = 1),
        "unchecked: "
    );
}

#[test]
fn a_finding_names_only_a_fault_that_has_hit_its_request() {
    let blamed = |second| {
        let mut evidence = written(&[("a", Some(0))], "b");
        evidence
            .faults
            .push(fault(FaultKind::Isolate, origin(second).at));
        evidence.findings().remove(0).fault
    };
    assert_eq!([0, 5].map(blamed), [Some("Isolate".to_owned()), None]);
}

#[test]
fn a_duplicate_needs_a_retry_by_the_same_process() {
    let case = || written(&[("a", None), ("ab", Some(1))], "aab");
    let expected = "duplicated: out-0 offsets 0-1 (all copies)";
    assert_eq!(found(case(), |_| {}), expected);
    assert_eq!(
        found(case(), |it| it.traffic.writes[1].records[0].timestamp = 1),
        expected
    );
    assert_eq!(
        found(case(), |it| it.traffic.writes[1].origin.incarnation = 1),
        ""
    );
}

#[test]
fn equal_payloads_are_no_duplicates() {
    let case = || written(&[("a", Some(0)), ("a", None), ("a", Some(1))], "aa");
    assert_eq!(found(case(), |_| {}), "");
    assert_eq!(
        found(case(), |it| it.traffic.writes[0].origin.client =
            "other".into()),
        ""
    );
    assert_eq!(
        found(written(&[("aa", None), ("aa", Some(0))], "aa"), |_| {}),
        ""
    );
}

#[test]
fn timestamps_reveal_a_retry_among_equal_payloads() {
    let mut evidence = written(&[("a", Some(0)), ("a", None), ("a", Some(2))], "aaa");
    evidence.traffic.writes[0].records[0].timestamp = 1;
    log_of(&mut evidence).records[0].1.timestamp = 1;
    assert_eq!(
        summary(evidence.findings()),
        "duplicated: out-0 offsets 1-2 (all copies)"
    );
}

#[test]
fn only_a_later_batch_of_the_same_connection_reorders() {
    let case = || written(&[("a", None), ("b", Some(0)), ("a", Some(1))], "ba");
    assert_eq!(found(case(), |_| {}), "reordered: out-0 offset 1");
    assert_eq!(
        found(case(), |it| it.traffic.writes[1].origin.connection = 1),
        ""
    );
    let in_order = [("a", None), ("b", None), ("a", Some(0)), ("b", Some(1))];
    assert_eq!(found(written(&in_order, "ab"), |_| {}), "");
}

#[test]
fn a_resend_with_a_new_timestamp_is_not_blamed_on_requests_in_flight() {
    let mut evidence = written(&[("a", None), ("b", Some(0)), ("a", Some(1))], "ba");
    assert!(evidence.findings()[0].fix.contains("max.in.flight"));
    evidence.traffic.writes[2].records[0].timestamp = 1;
    assert_eq!(evidence.findings()[0].fix, advice::LEAVE_RETRIES_TO_CLIENT);
}

#[test]
fn overlapping_fetches_are_redeliveries() {
    let mut evidence = written(&[], "abcd");
    evidence.traffic.fetches = [2..4, 0..1, 1..3]
        .map(|offsets| fetch(OUTPUT, offsets))
        .into();
    assert_eq!(summary(evidence.findings()), "redelivered: out-0 offset 2");
}

#[test]
fn a_consumer_is_unchecked_without_a_check_and_a_kill() {
    let mut evidence = written(&[], "ab");
    evidence.traffic.fetches.push(fetch(OUTPUT, 0..2));
    evidence
        .faults
        .push(fault(FaultKind::KillCommand, Duration::ZERO));
    let judge = |has_check, has_kill| {
        let declarations = Declarations {
            has_check,
            has_kill,
            ..Declarations::default()
        };
        let findings = evidence.judge(&declarations).0;
        findings
            .iter()
            .any(|finding| finding.severity == Severity::Inconclusive)
    };
    assert_eq!(
        [judge(false, true), judge(true, false), judge(true, true)],
        [true, true, false]
    );
}

#[test]
fn two_acknowledgements_of_one_offset_prove_a_loss() {
    let case = || written(&[("a", Some(0)), ("a", Some(0))], "a");
    assert_eq!(found(case(), |_| {}), "lost: out-0 offset 0");
    assert_eq!(
        found(case(), |it| it.stored.topics.clear()),
        "unchecked: ; lost: out-0 offset 0"
    );
    assert_eq!(
        found(case(), |it| for write in &mut it.traffic.writes {
            write.mode = Mode::Idempotent;
        }),
        ""
    );
}

#[test]
fn equal_payloads_hide_neither_a_loss_nor_another_duplicate() {
    let acks_0 = |it: &mut Evidence| it.traffic.writes[0].mode = Mode::Plain { acks: 0 };
    assert_eq!(found(written(&[("aa", None)], "a"), acks_0), "lost: ");
    assert_eq!(found(written(&[("aa", None)], "aa"), acks_0), "");
    let evidence = written(&[("a", None), ("abb", Some(1))], "aabb");
    assert_eq!(
        summary(evidence.findings()),
        "duplicated: out-0 offsets 0-1 (all copies)"
    );
}

#[test]
fn a_value_that_returns_is_no_retry() {
    let case = || written(&[("a", None), ("b", Some(1)), ("a", Some(2))], "aba");
    assert_eq!(
        found(case(), |it| it.traffic.writes[2].records[0].headers = 1),
        ""
    );
    let same_key = |it: &mut Evidence| {
        let writes = &mut it.traffic.writes;
        writes[1].records[0].key = writes[0].records[0].key;
        writes[2].records[0].timestamp = 1;
    };
    assert_eq!(found(case(), same_key), "unchecked: ");
}

#[test]
fn rejected_deleted_and_setup_records_are_not_checked() {
    assert!(!written(&[("a", None)], "b").has_checked_records());
    assert!(!written(&[("a", Some(0))], "").has_checked_records());
    let mut evidence = written(&[("a", Some(0))], "a");
    assert!(evidence.has_checked_records());
    evidence.traffic.first_connection = 1;
    assert!(!evidence.has_checked_records());
}

#[test]
fn a_log_has_the_committed_records_behind_an_open_transaction() {
    let mut log = Log::default();
    // The producer, the attributes, and the type of a marker.
    let batches = [
        (1, 0, 0),
        (2, 0, 0),
        (2, CONTROL, 0),
        (2, 0, 0),
        (2, CONTROL, 1),
    ];
    for ((producer, attributes, marker), offset) in batches.into_iter().zip(0..) {
        let record = WireRecord::new(0, Some(Bytes::from(vec![0, 0, 0, marker])), None);
        let mut batch = WireBatch::of(vec![record]).with_producer(producer, 0, 0);
        batch.header.attributes = TRANSACTIONAL | attributes;
        batch.records[0].offset = offset;
        log.add(&batch, &Matching::Count);
    }
    assert_eq!(Vec::from_iter(log.records.iter().map(|it| it.0)), [3]);
    assert_eq!(Vec::from_iter(log.aborted.iter().map(|it| it.0)), [1]);
}
