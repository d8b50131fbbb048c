//! What the order of commits and acknowledgements shows, and the advice that follows from it.

use super::pipeline::{compare, pipeline_findings, processed, without_ids};
use super::*;
use crate::traffic::Commit;

/// One step a second on the input `abc`. A letter sends its output, the capital is the
/// acknowledgement, and a digit commits that offset. `!` is a kill, and `<` fetches the input again.
fn script(steps: &str) -> Evidence {
    let output = steps
        .replace(|step: char| !step.is_ascii_uppercase(), "")
        .to_lowercase();
    let committed = steps.chars().filter_map(|step| step.to_digit(10)).max();
    let mut evidence = processed(committed.unwrap_or(0).into(), &output);
    let traffic = &mut evidence.traffic;
    traffic.writes.clear();
    let mut offsets = 0..;
    for (step, second) in steps.chars().zip(1..) {
        let origin = Origin {
            incarnation: evidence.faults.len() as u32,
            ..origin(second)
        };
        let sent = records(&step.to_lowercase().to_string()).collect();
        match step {
            '!' => evidence
                .faults
                .push(fault(FaultKind::KillAfterCommit, origin.at)),
            '<' => traffic.fetches.push(Fetch {
                origin,
                ..fetch(INPUT, 0..3)
            }),
            'a'..='z' => traffic.writes.push(Write {
                origin,
                topic: OUTPUT,
                partition: Some(0),
                mode: Mode::Idempotent,
                records: sent,
                ack: None,
            }),
            'A'..='Z' => {
                let write = traffic
                    .writes
                    .iter_mut()
                    .rfind(|write| write.records == sent);
                write.unwrap().ack = Some(Ack {
                    at: origin.at,
                    base_offset: offsets.next(),
                });
            }
            digit => traffic.commits.push(Commit {
                origin,
                group: "g".to_owned(),
                topic: INPUT,
                partition: 0,
                offset: digit.to_digit(10).unwrap().into(),
                is_transactional: false,
                is_rejected: false,
            }),
        }
    }
    evidence
}

fn errors(evidence: &Evidence, guarantee: Guarantee) -> Vec<(Kind, &'static str)> {
    let findings = pipeline_findings(evidence, guarantee).unwrap().into_iter();
    let errors = findings.filter(|finding| finding.severity == Severity::Error);
    errors.map(|finding| (finding.kind, finding.fix)).collect()
}

fn advised(steps: &str) -> Vec<(Kind, &'static str)> {
    errors(&script(steps), Guarantee::AtLeastOnce)
}

#[test]
fn a_commit_after_its_acknowledgement_is_no_finding() {
    for steps in ["aA1bB2cC3", "cbaCBA3", "aAbB!<aAbBcC3", "0aA1bBcC13"] {
        assert_eq!(advised(steps), [], "{steps}");
        assert_eq!(
            errors(&without_ids(script(steps)), Guarantee::AtLeastOnce),
            [],
            "{steps}"
        );
    }
}

#[test]
fn an_early_commit_needs_no_crash_and_its_advice_follows_from_the_order() {
    let early = |fix| [(Kind::CommittedEarly, fix)];
    assert_eq!(advised("3aAbBcC"), early(advice::COMMIT_AFTER_PROCESSING));
    assert_eq!(advised("abc3ABC"), early(advice::COMMIT_AFTER_ACK));
    assert_eq!(advised("bB2aA1cC3"), early(advice::COMMIT_IN_ORDER));
}

#[test]
fn a_rejected_or_transactional_commit_is_not_early() {
    let changes: [fn(&mut Commit); 2] = [
        |commit| commit.is_rejected = true,
        |commit| commit.is_transactional = true,
    ];
    for change in changes {
        let mut evidence = script("abc3ABC3");
        change(&mut evidence.traffic.commits[0]);
        assert_eq!(errors(&evidence, Guarantee::AtLeastOnce), []);
    }
}

#[test]
fn a_commit_is_behind_unless_a_fault_explains_it() {
    assert_eq!(
        advised("aA0bB1cC2"),
        [(Kind::CommitBehind, advice::COMMIT_NEXT_OFFSET)]
    );
    assert_eq!(
        advised("aA1bBcC"),
        [(Kind::CommitBehind, advice::COMMIT_THE_REST)]
    );
    let mut evidence = script("aA1bB2cC");
    evidence
        .faults
        .push(fault(FaultKind::Failover, origin(7).at));
    assert_eq!(errors(&evidence, Guarantee::AtLeastOnce), []);
}

#[test]
fn the_kit_does_not_wait_for_a_commit_that_will_not_come() {
    let route = &"in:out".parse().unwrap();
    let pipeline = Pipeline {
        route,
        guarantee: Guarantee::AtLeastOnce,
    };
    let patience = |steps| {
        Some(
            pipeline
                .backlog(&script(steps))?
                .patience
                .duration()
                .as_secs(),
        )
    };
    assert_eq!(
        ["aA1bB2cC3", "aA0bB1cC2", "aA1bBcC", "aA1"].map(patience),
        [None, None, Some(35), Some(180)]
    );
}

#[test]
fn the_cause_of_a_skipped_record_follows_from_its_requests() {
    let skipped = |fix| [(Kind::Skipped, fix)];
    assert_eq!(advised("aAbBc3"), skipped(advice::HANDLE_SEND_ERRORS));
    assert_eq!(advised("aAbB3c!"), skipped(advice::COMMIT_AFTER_ACK));
    assert_eq!(advised("aAbB3!"), skipped(advice::COMMIT_AFTER_PROCESSING));
    assert_eq!(advised("aAbB3"), skipped(advice::DO_NOT_DROP));
}

#[test]
fn a_kill_is_not_blamed_for_what_the_client_had_already_dropped() {
    let mut evidence = script("aAbcC3!");
    evidence.faults[0].start = origin(4).at;
    let fix = |evidence: &Evidence| errors(evidence, Guarantee::AtLeastOnce)[0].1;
    assert_eq!(fix(&evidence), advice::COMMIT_AFTER_ACK);
    evidence
        .faults
        .insert(0, fault(FaultKind::Unavailable, origin(3).at));
    assert_eq!(fix(&evidence), advice::HANDLE_SEND_ERRORS);

    let mut evidence = script("aAbB3!");
    evidence.traffic.commits[0].is_transactional = true;
    let abort = TransactionEnd {
        origin: origin(6),
        producer: 1,
        is_commit: false,
    };
    evidence.traffic.transaction_ends.push(abort);
    assert_eq!(fix(&evidence), advice::REWIND_AFTER_ABORT);
}

#[test]
fn advice_on_a_surplus_is_never_what_the_requests_show() {
    let mut evidence = script("aA!<aAbBcC3");
    let fix = |evidence: &Evidence| errors(evidence, Guarantee::ExactlyOnce).pop().unwrap().1;
    assert_eq!(fix(&evidence), advice::USE_TRANSACTIONS);
    for write in &mut evidence.traffic.writes {
        write.mode = Mode::Transactional { producer: 1 };
    }
    assert_eq!(fix(&evidence), advice::COMMIT_IN_TRANSACTION);
    evidence.traffic.commits[0].is_transactional = true;
    assert_eq!(fix(&evidence), advice::COVER_ALL_OUTPUT);
}

#[test]
fn an_output_for_an_aborted_record_is_no_finding_of_its_own() {
    let mut evidence = script("aAbBcCxX3");
    evidence.traffic.fetches = vec![Fetch {
        reads_uncommitted: true,
        ..fetch(INPUT, 0..4)
    }];
    assert_eq!(
        compare(&evidence, Guarantee::ExactlyOnce),
        "processed-twice: among out-0 offset 3"
    );
    evidence.stored.topics.get_mut(&INPUT).unwrap().logs[0].aborted =
        (3..).zip(records("x")).collect();
    assert_eq!(compare(&evidence, Guarantee::ExactlyOnce), "");
    assert_eq!(summary(evidence.findings()), "read-aborted: in-0 offset 3");
}

#[test]
fn the_records_that_a_check_names_are_explained() {
    let fixes = |steps, output| {
        Vec::from_iter(
            check_failed(&script(steps), &[], "1", output)
                .iter()
                .map(|finding| finding.fix),
        )
    };
    assert_eq!(
        fixes("3!", "noise\nmissing in/0/2 (order 7)"),
        [advice::COMMIT_AFTER_PROCESSING]
    );
    assert_eq!(
        fixes("!<3", "repeated in/0/0\nrepeated in/0/2"),
        [advice::PROCESS_IDEMPOTENTLY]
    );
    assert_eq!(
        fixes("3!", "missing in/7/0\nmissing in/-1/0"),
        [advice::COMMIT_AFTER_PROCESSING]
    );
    assert_eq!(
        fixes("1!<3", "repeated: 7 points too many"),
        [advice::PROCESS_IDEMPOTENTLY]
    );
    assert!(fixes("3!", "wrong")[0].contains("`missing`, `repeated`"));
}

#[test]
fn a_wrong_order_is_blamed_on_a_resend_only_if_it_was_overtaken() {
    let fix = |steps| {
        let mut evidence = script(steps);
        for (write, timestamp) in evidence.traffic.writes.iter_mut().zip(0..) {
            write.records[0].timestamp = timestamp;
        }
        check_failed(&evidence, &[], "1", "reordered")[0].fix
    };
    assert_eq!(fix("abBaA"), advice::DO_NOT_RESEND);
    assert_eq!(fix("aaAbB"), advice::PROCESS_IN_ORDER);
}

#[test]
fn a_consumer_that_resumes_where_it_never_committed_has_its_own_position() {
    let fix = |steps| {
        let mut evidence = script(steps);
        evidence.traffic.fetches[1].offsets.start = 1;
        check_failed(&evidence, &[], "1", "repeated in/0/1")[0].fix
    };
    assert_eq!(
        ["2!<3", "1!<3"].map(fix),
        [advice::STORE_NEXT_OFFSET, advice::PROCESS_IDEMPOTENTLY]
    );
}

#[test]
fn a_commit_that_is_one_short_shows_before_the_input_is_finished() {
    let unfinished = |steps| {
        let mut evidence = script(steps);
        evidence.stored.topics.insert(INPUT, topic("in", "abcde"));
        errors(&evidence, Guarantee::AtLeastOnce)
    };
    assert_eq!(
        unfinished("aA0bB1cC2"),
        [(Kind::CommitBehind, advice::COMMIT_NEXT_OFFSET)]
    );
    assert_eq!(unfinished("aA0bB1cC3"), []);
    assert_eq!(unfinished("aAbB1"), []);
}

#[test]
fn one_committed_transaction_shows_a_commit_that_is_one_short() {
    let fixes = |is_commit| {
        let mut evidence = script("aAbB1");
        evidence.traffic.commits[0].is_transactional = true;
        let end = TransactionEnd {
            origin: origin(9),
            producer: 1,
            is_commit,
        };
        evidence.traffic.transaction_ends.push(end);
        errors(&evidence, Guarantee::AtLeastOnce)
    };
    assert_eq!(
        fixes(true),
        [(Kind::CommitBehind, advice::COMMIT_NEXT_OFFSET)]
    );
    assert_eq!(fixes(false), []);
}

#[test]
fn a_retry_may_repeat_only_the_output_of_an_at_least_once_pipeline() {
    let mut evidence = script("aaAbBcC3");
    evidence.stored.topics.insert(OUTPUT, topic("out", "abca"));
    for write in &mut evidence.traffic.writes {
        write.mode = Mode::Plain { acks: -1 };
    }
    let severity = |guarantee| {
        let route = &"in:out".parse().unwrap();
        let pipelines = vec![Pipeline { route, guarantee }];
        let (findings, _) = evidence.judge(&Declarations {
            pipelines,
            ..Declarations::default()
        });
        findings
            .iter()
            .find(|finding| finding.kind == Kind::Duplicated)
            .unwrap()
            .severity
    };
    assert_eq!(
        [Guarantee::AtLeastOnce, Guarantee::ExactlyOnce].map(severity),
        [Severity::Info, Severity::Error]
    );
}
