//! Runs the sender against a model of a Kafka topic, with and without faults.

mod model;

use std::time::Duration;

use highwater_types::Offset;

use self::model::{Faults, Model, PARTITION_COUNT, RECORD_COUNT, key};
use crate::push::source::SkipError;

const SEEDS: std::ops::Range<u64> = 0..60;

/// Runs a model with `faults` until all is pushed, and skips the rejected records.
fn pushed(seed: u64, faults: Faults) -> Model {
    let mut model = Model::new(seed, faults);
    model.run(1_500);
    model.end_faults();
    model.run_to_end();
    model.assert_complete_and_ordered();
    model
}

#[test]
fn lost_and_late_messages_repeat_no_record() {
    for seed in SEEDS {
        let faults = Faults {
            loses_messages: true,
            ..Faults::default()
        };
        assert_eq!(pushed(seed, faults).repeat_count(), 0, "seed {seed}");
    }
}

#[test]
fn rejections_restarts_transfers_and_added_partitions_repeat_no_record_either() {
    for seed in SEEDS {
        let faults = Faults {
            loses_messages: true,
            rejects_records: true,
            restarts_cleanly: true,
            transfers_leaders: true,
            adds_partitions: true,
            ..Faults::default()
        };
        assert_eq!(pushed(seed, faults).repeat_count(), 0, "seed {seed}");
    }
}

#[test]
fn changes_of_the_remote_rules_repeat_and_reorder_no_record() {
    let mut misplaced_count = 0;
    for seed in SEEDS {
        let faults = Faults {
            loses_messages: true,
            rejects_records: seed % 2 == 0,
            restarts_cleanly: true,
            transfers_leaders: true,
            changes_rules: true,
            ..Faults::default()
        };
        let model = pushed(seed, faults);
        assert_eq!(model.repeat_count(), 0, "seed {seed}");
        misplaced_count += usize::from(model.sender.marks.contains(&"link.push-misplaced"));
    }
    assert!(misplaced_count > 0, "the faults have had no effect");
}

#[test]
fn forgotten_producers_and_leader_changes_lose_no_record() {
    let faults = Faults {
        loses_messages: true,
        rejects_records: true,
        forgets_producers: true,
        transfers_leaders: true,
        changes_leaders: true,
        ..Faults::default()
    };
    let repeat_count: usize = SEEDS.map(|seed| pushed(seed, faults).repeat_count()).sum();
    assert!(repeat_count > 0, "the faults have had no effect");
}

#[test]
fn a_rejected_record_stops_only_its_partition_until_the_topic_accepts_it() {
    let mut model = Model::new(1, Faults::default());
    model.rejected.insert((1, Offset(20)));
    model.run(3_000);
    let end = Offset(RECORD_COUNT);
    assert_eq!(model.positions(), [end, Offset(20), end]);
    let skipped = model.sender.skip(key(1), Offset(21));
    assert_eq!(skipped, Err(SkipError::NotStopped));

    model.rejected.clear();
    model.run_to_end();
    model.assert_complete_and_ordered();
    assert_eq!(model.repeat_count(), 0);
}

#[test]
fn batches_are_not_resent_with_the_producer_of_another_cluster() {
    for (cluster, is_resent) in [("", true), ("another", false)] {
        let mut model = Model::new(1, Faults::default());
        model.run_until(|model| model.in_flight_max > 0);
        model.restart();
        model.sender.set_cluster(cluster, Duration::ZERO);
        model.run_to_end();
        let marks = &model.sender.marks;
        assert_eq!(marks.contains(&"link.push-batch-inherited"), is_resent);
    }
}

/// Sends to four remote partitions, and then continues on a broker that knows of only two.
fn continued_with_two_partitions(seed: u64) -> Model {
    let mut model = Model::new(seed, Faults::default());
    model.remote_count = 4;
    model.run_until(|model| model.in_flight_max > 1);
    model.run(10);
    model.restart();
    model.send_metadata(2);
    model
}

#[test]
fn a_leader_with_metadata_from_before_partitions_were_added_repeats_no_record() {
    for seed in SEEDS {
        let mut model = continued_with_two_partitions(seed);
        model.run_to_end();
        model.assert_complete_and_ordered();
        assert_eq!(model.repeat_count(), 0, "seed {seed}");
    }
}

#[test]
fn a_topic_that_keeps_fewer_partitions_was_created_again_and_gets_the_remaining_records() {
    for seed in SEEDS {
        let mut model = continued_with_two_partitions(seed);
        model.remote_count = 2;
        model.run_to_end();
    }
}

#[test]
fn a_partition_that_accepts_nothing_holds_no_memory() {
    let mut model = Model::new(1, Faults::default());
    model.is_read_only = true;
    model.run(500);
    model.run_until(|model| model.sender.held_len() == 0);
    assert_eq!(model.positions(), [Offset::ZERO; PARTITION_COUNT]);
    assert!(model.sender.problem(key(0)).is_some());
}

#[test]
fn up_to_five_batches_are_in_flight_and_their_sequence_numbers_wrap() {
    let mut model = Model::new(1, Faults::default());
    model.first_sequence = i32::MAX - 10;
    model.run_to_end();
    model.assert_complete_and_ordered();
    assert_eq!(model.in_flight_max, 5);
    assert_eq!(model.sender.marks, [""; 0]);
}

#[test]
fn deleted_records_are_counted_once_the_records_in_memory_are_acknowledged() {
    let mut model = Model::new(1, Faults::default());
    model.run_until(|model| model.sender.sources[&key(0)].cursor > Offset::ZERO);
    let end = Offset(RECORD_COUNT);
    assert!(!model.sender.source_mut(key(0)).pass_deleted(end.plus(7)));
    model.run_to_end();
    let source = model.sender.source_mut(key(0));
    assert!(source.pass_deleted(end.plus(7)));
    assert_eq!((source.position, source.missed_count), (end.plus(7), 7));
}

#[test]
fn a_large_read_waits_for_records_in_memory_but_not_for_other_waiting_reads() {
    let window = super::Window {
        bytes_max: 100,
        bytes_useful: 100,
    };
    let sender = super::Sender {
        held_len: 400,
        ..super::Sender::default()
    };
    let reserved_lens = [400, 360, 300];
    let has_room = reserved_lens.map(|len| sender.has_room(window, len));
    assert_eq!(has_room, [true, true, false]);
}
