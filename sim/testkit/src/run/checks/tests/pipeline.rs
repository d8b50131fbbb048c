//! The comparison of a pipeline's input and output at the end of a run.

use super::*;

/// The input is `abc`, and the group `g` has committed `offset`.
pub(super) fn processed(offset: i64, output: &str) -> Evidence {
    let mut evidence = written(&[(output, Some(0))], output);
    evidence.stored.topics.insert(INPUT, topic("in", "abc"));
    evidence.traffic.fetches.push(fetch(INPUT, 0..3));
    let offset = CommittedOffset {
        topic: "in".to_owned(),
        partition: 0,
        offset,
    };
    evidence.stored.offsets.insert("g".to_owned(), vec![offset]);
    evidence
}

pub(super) fn pipeline_findings(
    evidence: &Evidence,
    guarantee: Guarantee,
) -> Result<Vec<Finding>, String> {
    let route = &"in:out".parse().unwrap();
    Pipeline { route, guarantee }.check(evidence)
}

pub(super) fn compare(evidence: &Evidence, guarantee: Guarantee) -> String {
    pipeline_findings(evidence, guarantee).map_or_else(|why| why, summary)
}

/// As with `--match count`.
pub(super) fn without_ids(mut evidence: Evidence) -> Evidence {
    let logs = evidence
        .stored
        .topics
        .values_mut()
        .flat_map(|topic| &mut topic.logs);
    let stored = logs
        .flat_map(|log| &mut log.records)
        .map(|(_, record)| record);
    let sent = evidence
        .traffic
        .writes
        .iter_mut()
        .flat_map(|write| &mut write.records);
    stored.chain(sent).for_each(|record| record.id = 0);
    evidence
}

#[test]
fn an_input_is_skipped_only_if_it_is_committed() {
    let check = |evidence| compare(&evidence, Guarantee::AtLeastOnce);
    assert_eq!(check(processed(3, "aac")), "skipped: in-0 offset 1");
    assert_eq!(
        check(without_ids(processed(3, "xx"))),
        "skipped: among in-0 offsets 0-2"
    );
    assert_eq!(check(processed(1, "ab")), "unprocessed: in-0 offset 2");
}

#[test]
fn totals_pass_only_if_no_repeat_can_hide_a_loss() {
    let check = |output| compare(&without_ids(processed(3, output)), Guarantee::AtLeastOnce);
    assert_eq!(["xyz", "xxyz", "xxx"].map(check), [""; 3]);
    assert_eq!(
        ["xxyy", "wxyz"].map(check),
        ["unchecked: in-0 offsets 0-2"; 2]
    );
}

#[test]
fn a_pipeline_that_was_not_run_as_declared_has_no_verdict() {
    let check = |evidence: &Evidence| compare(evidence, Guarantee::AtLeastOnce);
    let mut evidence = processed(3, "xyz");
    evidence.traffic.matching = Matching::Key;
    assert!(check(&evidence).contains("--match pairs no record"));
    evidence.stored.offsets.clear();
    evidence.traffic.fetches.clear();
    assert!(check(&evidence).contains("never read in"));
    evidence.stored.topics.insert(INPUT, topic("in", ""));
    assert!(check(&evidence).contains("--setup"));
}

#[test]
fn a_surplus_is_from_a_zombie_only_if_the_group_had_removed_it() {
    let check = |it: &Evidence| compare(it, Guarantee::ExactlyOnce);
    let mut evidence = processed(3, "aabc");
    evidence
        .faults
        .push(fault(FaultKind::Evict, Duration::ZERO));
    assert_eq!(check(&evidence), "processed-twice: among out-0 offsets 0-1");
    evidence.traffic.fenced.push((origin(1), "g".to_owned()));
    assert_eq!(check(&evidence), "zombie: among out-0 offsets 0-1");
}

#[test]
fn a_second_group_or_a_compacted_topic_allows_no_verdict() {
    let check = |it: &Evidence| compare(it, Guarantee::AtLeastOnce);
    let mut evidence = processed(3, "a");
    let offsets = evidence.stored.offsets["g"].clone();
    evidence.stored.offsets.insert("audit".to_owned(), offsets);
    assert!(check(&evidence).starts_with("several groups"));
    evidence.stored.offsets.remove("audit");
    log_of(&mut evidence).offsets.end = 3;
    assert!(check(&evidence).contains("compacted"));
}
