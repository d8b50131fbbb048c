//! The text of rules, and changes of the rules over the life of topics.

use highwater_types::{BrokerId, Principal};

use super::*;
use crate::settings::Configs;
use crate::{MetadataRecord, PartitionState};

fn rules(text: &str) -> Rules {
    text.parse().expect(text)
}

fn id(name: &str) -> TopicId {
    TopicId([name.as_bytes()[0]; 16])
}

/// Creates a topic with two partitions.
fn create(state: &mut MetadataState, name: &str) {
    let topic = Arc::new(Topic {
        name: name.into(),
        id: id(name),
        internal: false,
        default_durability: Default::default(),
        configs: Configs::new(),
        partitions: vec![PartitionState::new(vec![BrokerId(1)], &[]); 2],
        creators: Default::default(),
    });
    let created = state.apply(&MetadataRecord::TopicCreated { topic });
    created.expect("the name is free");
}

/// Activates `text` while partition `n` of every topic ends at `ends[n]`.
fn activate(state: &mut MetadataState, text: &str, ends: &[u64]) {
    let needed = state.partitions_to_map(&rules(text)).into_iter();
    let ends = needed.filter_map(|key| Some((key, Offset(*ends.get(key.partition as usize)?))));
    let mapping = Arc::new(state.mapping_with(&rules(text), &ends.collect()));
    let applied = state.apply(&MetadataRecord::MappingChanged { mapping });
    applied.expect("a mapping is always consistent");
}

fn history(state: &MetadataState, name: &str) -> Arc<TopicHistory> {
    let topic = state.topic(name).expect("it was created");
    state.mapping().history(topic).expect("it is mapped")
}

fn rules_at(history: &TopicHistory, partition: u32, offset: u64) -> Option<String> {
    let rules = history.rules_at(partition, Offset(offset));
    rules.map(Rules::to_string)
}

#[test]
fn rules_have_a_canonical_text_that_round_trips() {
    let parsed = rules(" a%20b%2C%2520/+/#  -> a hash 3 1,\n x/y <- orders, ");
    let text = "a%20b%2C%2520/+/# -> a hash 1 3,x/y <- orders";
    assert_eq!((parsed.to_string(), &parsed), (text.into(), &rules(text)));
    let filters: Vec<&str> = parsed.as_slice().iter().map(Rule::filter).collect();
    assert_eq!(filters, ["a b,%20/+/#", "x/y/orders/#"]);
}

#[test]
fn invalid_rules_are_rejected_with_the_reason() {
    let many: Vec<String> = (0..257).map(|at| format!("{at} -> a")).collect();
    let both = "exposed as \"x/a/#\" and store the messages of \"b\"";
    for (text, reason) in [
        ("a/#=a", "is not a rule"),
        ("a -> a hash", "is not a rule"),
        ("a/#/b -> a", "is not a topic filter"),
        ("a+ -> a", "is not a topic filter"),
        ("+ <- a", "is not a prefix"),
        ("$SYS/# -> a", "reserved"),
        ("a -> a/b", "is not a Kafka topic name"),
        ("a <- __consumer_offsets", "is not a Kafka topic name"),
        ("a -> a hash 0", "level 0"),
        ("a/# -> a, a/+ -> b", "would never apply"),
        ("a/# -> a hash 33", "from 1 to 32"),
        ("b -> a, x <- a", both),
        ("x <- a, b -> a", both),
        ("x <- a, y <- a", "\"x/a/#\" and be exposed as \"y/a/#\""),
        ("x <- mqtt.messages", "the messages that match no rule"),
        (&many.join(","), "the limit is 256"),
    ] {
        let error = text.parse::<Rules>().expect_err(text).to_string();
        assert!(error.contains(reason), "{text}: {error}");
    }
}

#[test]
fn a_hashed_level_must_exist_in_some_matching_name() {
    let missing = RuleError::MissingLevel {
        level: 3,
        filter: "h/+".to_owned(),
        last: 2,
    };
    assert_eq!(Rule::store("h/+", "h", &[2, 3]), Err(missing));
    for filter in ["h/+/+", "h/+/", "h/#", "#"] {
        assert!(Rule::store(filter, "h", &[2, 3]).is_ok(), "{filter}");
    }
}

#[test]
fn the_first_match_wins_and_its_hashed_levels_form_the_partition_key() {
    let rules = rules("a/b/# -> b hash 2 4, a/# -> a, # -> c");
    let topics = ["a/b", "a/c", "x", "$x"].map(|name| rules.topic_of(name));
    assert_eq!(topics, ["b", "a", "c", MESSAGES_TOPIC]);
    for (name, key) in [("a/b/c/d/e", "b/d"), ("a/b", "b"), ("a/c/d", "a/c/d")] {
        let rule = rules.find(name).expect("it matches");
        assert_eq!(
            partition_key(Some(rule), name, &mut vec![1]),
            key.as_bytes()
        );
    }
}

#[test]
fn a_record_keeps_the_rules_that_applied_when_it_was_written() {
    let mut state = MetadataState::default();
    create(&mut state, MESSAGES_TOPIC);
    create(&mut state, "a");
    activate(&mut state, "a/# -> a", &[10, 0]);
    fence(&mut state, 10);
    // Links push to `a` until its leader knows the change.
    activate(&mut state, "", &[15, 0]);
    fence(&mut state, 20);
    let (a, rest) = (history(&state, "a"), history(&state, MESSAGES_TOPIC));
    let at = |history| [9, 10, 19, 20].map(|offset| rules_at(history, 0, offset));
    let (rule, none) = (Some("a/# -> a".to_owned()), Some(String::new()));
    assert_eq!(at(&a), [None, rule.clone(), rule.clone(), None]);
    assert_eq!(at(&rest), [none.clone(), rule, none.clone(), none]);
    // A publish may reach `a` before its leader knows the change.
    let next = [0, 25].map(|from| a.next_mapped(0, Offset(from)));
    assert_eq!(next, [Some(Offset(10)), Some(Offset(25))]);
}

#[test]
fn a_topic_that_is_created_after_its_rule_is_mapped_from_its_start() {
    let mut state = MetadataState::default();
    activate(&mut state, "x <- a", &[]);
    create(&mut state, "a");
    activate(&mut state, "", &[5, 5]);
    activate(&mut state, "y <- a", &[50, 50]);
    activate(&mut state, "", &[60, 60]);
    let a = history(&state, "a");
    let next = [0, 4, 5, 59, 60].map(|from| a.next_mapped(1, Offset(from)).map(|offset| offset.0));
    assert_eq!(next, [Some(0), Some(4), Some(50), Some(59), None]);
    assert!(!a.is_target());
}

#[test]
fn an_unavailable_partition_delays_the_change_in_that_partition_only() {
    let mut state = MetadataState::default();
    create(&mut state, "a");
    activate(&mut state, "a/# -> a", &[3]);
    let next = |state: &_| [0, 1].map(|at| history(state, "a").next_mapped(at, Offset::ZERO));
    assert_eq!(next(&state), [Some(Offset(3)), None]);
    assert_eq!(
        state.partitions_to_map(&rules("a/# -> a")),
        [TopicIdPartition::new(id("a"), 1)]
    );
    activate(&mut state, "a/# -> a", &[99, 7]);
    assert_eq!(next(&state), [Some(Offset(3)), Some(Offset(7))]);
    assert_eq!(state.partitions_to_map(&rules("a/# -> a, b -> b")), []);
}

#[test]
fn a_filter_needs_only_the_topics_that_can_hold_its_messages() {
    let mut state = MetadataState::default();
    activate(&mut state, "a/# -> a, b/+ -> b", &[]);
    let names = ["a", "b", MESSAGES_TOPIC];
    names.iter().for_each(|name| create(&mut state, name));
    let needs = |state: &_, filter| names.map(|name| history(state, name).may_match(filter));
    assert_eq!(needs(&state, "a/+"), [true, false, false]);
    assert_eq!(needs(&state, "b/#"), [false, true, true]);
    assert_eq!(needs(&state, "$SYS/+/uptime"), [false, false, false]);
    activate(&mut state, "b/+ -> b", &[1, 1]);
    assert_eq!(needs(&state, "a/+"), [true, false, true]);
}

#[test]
fn a_history_is_bounded_and_keeps_its_first_offset() {
    let mut state = MetadataState::default();
    create(&mut state, "a");
    for change in 1..100 {
        activate(&mut state, &format!("{change} -> a"), &[change, 0]);
        fence(&mut state, change);
    }
    let a = history(&state, "a");
    assert_eq!(a.versions.len(), 64);
    let at = [0, 1, 37].map(|offset| rules_at(&a, 0, offset));
    assert_eq!(at, [None, Some("36 -> a".into()), Some("37 -> a".into())]);
}

#[test]
fn sparkplug_names_are_hashed_by_group_and_edge_node_unless_a_rule_has_levels() {
    for (text, key) in [("", "g/n"), ("# -> a", "g/n"), ("# -> a hash 2", "g")] {
        for name in ["spBv1.0/g/NBIRTH/n", "spBv1.0/g/DDATA/n/d"] {
            assert_eq!(
                partition_key(rules(text).find(name), name, &mut Vec::new()),
                key.as_bytes()
            );
        }
    }
}

/// Reports that all partitions of the change and of the boundaries end at `end`.
fn fence(state: &mut MetadataState, end: u64) {
    let keys = state
        .partitions_to_fence()
        .into_iter()
        .chain(state.routing().last_boundaries().into_keys());
    let ends = keys.map(|key| (key, Offset(end))).collect();
    let mapping = Arc::new(state.mapping_with_fenced(state.routing().epoch(), &ends));
    state
        .apply(&MetadataRecord::MappingChanged { mapping })
        .expect("it is consistent");
}

/// The topics a, b and c, after each of `changes` was completed at offset 10.
fn changed(first: &str, changes: &[&str]) -> MetadataState {
    let mut state = MetadataState::default();
    activate(&mut state, first, &[]);
    ["a", "b", "c"]
        .iter()
        .for_each(|name| create(&mut state, name));
    for text in changes {
        activate(&mut state, text, &[10, 10]);
        fence(&mut state, 10);
    }
    state
}

/// The limits in a, b and c of a reader that is at `offset` in `behind`, and at 10 elsewhere.
fn limits(state: &MetadataState, behind: &str, offset: u64) -> [Option<u64>; 3] {
    let position =
        |key: TopicIdPartition| Some(Offset(if key.topic == id(behind) { offset } else { 10 }));
    let limits = ["a", "b", "c"]
        .map(|name| state.delivery_limit(TopicIdPartition::new(id(name), 0), position));
    limits.map(|limit| (limit != Offset::MAX).then_some(limit.0))
}

#[test]
fn only_the_target_of_a_move_waits_and_only_for_its_source() {
    let state = changed("x/# -> a, +/y -> c", &["x/# -> b, +/y -> c"]);
    assert_eq!(limits(&state, "a", 9), [None, Some(10), None]);
    for (behind, offset) in [("a", 10), ("b", 0), ("c", 0)] {
        assert_eq!(limits(&state, behind, offset), [None; 3], "{behind}");
    }
}

#[test]
fn a_name_that_moves_twice_waits_for_its_first_topic() {
    let state = changed("x -> a", &["x -> missing", "x -> c"]);
    assert_eq!(limits(&state, "a", 9), [None, None, Some(10)]);
}

#[test]
fn readers_wait_neither_for_lost_records_nor_for_deleted_topics() {
    let mut state = changed("x -> a", &["x -> b"]);
    fence(&mut state, 7);
    assert_eq!([6, 7].map(|at| limits(&state, "a", at)[1]), [Some(7), None]);
    state
        .apply(&MetadataRecord::TopicDeleted { id: id("a") })
        .expect("it exists");
    assert_eq!(limits(&state, "a", 0), [None; 3]);
}

#[test]
fn added_partitions_get_publishes_once_all_partitions_are_available() {
    let mut state = changed("x/# -> a", &[]);
    let partitions = vec![PartitionState::new(vec![BrokerId(1)], &[])];
    let added = MetadataRecord::PartitionsAdded {
        creator: Principal::anonymous(),
        id: id("a"),
        first: 2,
        partitions,
    };
    state.apply(&added).expect("it has two partitions");
    for (ends, expected) in [(&[5, 5][..], (2, false)), (&[5, 5, 0], (3, true))] {
        activate(&mut state, "x/# -> a", ends);
        let count = state
            .routing()
            .layout()
            .partition_count(state.topic("a").expect("it exists"));
        assert_eq!((count, state.routing().is_moving_to("a")), expected);
    }
}

#[test]
fn a_change_needs_every_end_offset_from_its_own_epoch_and_can_be_reverted() {
    let mut state = changed("x -> a", &[]);
    let before = state.routing().epoch();
    activate(&mut state, "x -> b", &[1, 1]);
    let mut ends: EndOffsets = state
        .partitions_to_fence()
        .into_iter()
        .map(|key| (key, Offset(1)))
        .collect();
    assert_eq!(state.mapping_with_fenced(before, &ends), **state.mapping());
    ends.pop_last();
    assert_eq!(
        state
            .mapping_with_fenced(state.routing().epoch(), &ends)
            .routing,
        *state.routing()
    );
    activate(&mut state, "x -> a", &[]);
    assert_eq!(state.routing().previous(), None);
}

#[test]
fn the_number_of_boundaries_is_bounded() {
    let state = changed("x -> a", &["x -> b", "x -> a"].repeat(520));
    assert_eq!(state.routing().boundaries.len(), 1_024);
}

#[test]
fn a_topic_may_hold_the_messages_of_a_rule_that_was_removed_at_its_start_offsets() {
    let mut state = MetadataState::default();
    create(&mut state, "a");
    activate(&mut state, "a/# -> a", &[3, 3]);
    activate(&mut state, "", &[3, 3]);
    assert!(history(&state, "a").may_match("a/x"));
}
