//! Round-trips every record type, and decodes truncated and corrupted encodings.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_golden::{check, line, variant_name};
use highwater_types::{BrokerId, Offset, TopicId};

use super::fuzz::{every_record, level_3_records, link_records, other_records, sealed};
use super::*;
use crate::state::{MetadataState, PartitionState};

const FIRST: ClusterLevel = ClusterLevel::FIRST;

#[test]
fn every_record_round_trips_and_no_prefix_decodes() {
    let records = every_record();
    let encoded = encode_all(FIRST, &records);
    assert_eq!(decode_all(&encoded), Some(records));
    for cut in 0..encoded.len() {
        assert_eq!(decode_all(&encoded[..cut]), None, "truncated at byte {cut}");
    }
}

#[test]
fn every_record_and_its_effect_are_golden() {
    check("metadata", |level| {
        let (mut state, mut lines) = (MetadataState::default(), Vec::new());
        let mut records = other_records();
        // A kind that was added later comes last, so that the earlier snapshots stay the same.
        records.sort_by_key(|record| {
            matches!(
                record,
                MetadataRecord::TopicDeleted { .. }
                    | MetadataRecord::DeadLetterAuthorChanged { .. }
            )
        });
        records.extend(link_records());
        records.extend(level_3_records());
        for record in records.into_iter().filter(|record| record.level() <= level) {
            state.apply(&record).expect("they fit");
            let (name, snapshot) = (variant_name(&record), encode_all(level, &state.records()));
            lines.push(line(&name, &encode_all(level, &[record])));
            lines.push(line(format!("snapshot after {name}"), &snapshot));
        }
        lines
    });
}

#[test]
fn the_golden_records_and_snapshots_of_c61bfffa_are_read() {
    let apply = |state: &mut MetadataState, line: &str| {
        let (name, hex) = line.trim_end_matches(']').split_once(" [").expect(line);
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect(name);
        let bytes = Vec::from_iter((0..hex.len()).step_by(2).map(byte));
        let records = decode_all(&bytes).expect(name);
        assert_eq!(encode_all(FIRST, &records), bytes, "{name}");
        for record in &records {
            state.apply(record).expect(name);
        }
    };
    let mut state = MetadataState::default();
    let text = include_str!("../../../../tests/golden/c61bfffa/metadata.txt");
    let lines = Vec::from_iter(text.lines());
    assert_eq!(lines.len(), 66);
    for record_and_snapshot in lines.chunks(2) {
        let mut restored = MetadataState::default();
        apply(&mut state, record_and_snapshot[0]);
        apply(&mut restored, record_and_snapshot[1]);
        // These samples were applied at level 1, where deleting a topic did not release its tier.
        if record_and_snapshot[0].starts_with("TopicDeleted") {
            let topics = vec![TopicId([7; 16])];
            let released = MetadataRecord::TiersReleased { topics };
            restored.apply(&released).expect("it always fits");
        }
        assert_eq!(restored.records(), state.records());
    }
}

#[test]
fn broker_0_is_distinct_from_no_broker() {
    for broker in [None, Some(BrokerId(0))] {
        let state = PartitionState {
            leader: broker,
            last_known: broker,
            ..PartitionState::new(vec![BrokerId(0)], &[])
        };
        let (id, partition, changes) = (TopicId([7; 16]), 0, Vec::new());
        let records = vec![
            MetadataRecord::BrokerConfigured { broker, changes },
            MetadataRecord::PartitionChanged {
                id,
                partition,
                state,
            },
        ];
        assert_eq!(decode_all(&encode_all(FIRST, &records)), Some(records));
    }
}

#[test]
fn invalid_segment_lists_are_rejected() {
    let taken = |segments| {
        let record = MetadataRecord::SegmentsSealed {
            id: TopicId([7; 16]),
            partition: 1,
            start: Offset(3),
            segments,
        };
        decode_all(&encode_all(FIRST, &[record])).is_some()
    };
    assert!(taken(vec![sealed(2, 4, 8), sealed(3, 9, 10)]));
    assert!(!taken(vec![sealed(2, 4, 4)]), "an empty one");
    assert!(
        !taken(vec![sealed(2, 4, 8), sealed(3, 7, 10)]),
        "overlapping segments"
    );
    assert!(!taken(vec![sealed(2, 4, u64::MAX)]), "no such offset");
}

#[test]
fn a_state_round_trips_through_its_records() {
    let mut state = MetadataState::default();
    let records = every_record();
    let later = records.iter().filter(|record| {
        matches!(
            record,
            MetadataRecord::RebalanceChanged { .. }
                | MetadataRecord::ReplicationTargetsChanged { .. }
                | MetadataRecord::DecommissionChanged { .. }
                | MetadataRecord::DiskChanged { .. }
                | MetadataRecord::DeletionInputsReported { .. }
                | MetadataRecord::ClockStepped { .. }
                | MetadataRecord::ClockRestored { .. }
                | MetadataRecord::ClusterRan { .. }
                | MetadataRecord::FenceEpochChanged { .. }
                | MetadataRecord::UserRecreated { .. }
                | MetadataRecord::ReaderLossesChanged { .. }
                | MetadataRecord::BackupVerified { .. }
                | MetadataRecord::TierChanged { .. }
                | MetadataRecord::BackupsChanged { .. }
                | MetadataRecord::StoreTokenChanged { .. }
                | MetadataRecord::TiersReleased { .. }
                | MetadataRecord::UserDeleted { .. }
        )
    });
    for record in records[..11].iter().chain(later) {
        state.apply(record).expect("they fit");
    }
    let mut again = MetadataState::default();
    for record in decode_all(&encode_all(FIRST, &state.records())).expect("ours") {
        again.apply(&record).expect("they fit");
    }
    assert_eq!(again, state);
}

#[test]
fn the_kinds_are_contiguous_and_each_has_a_sample() {
    let kinds = BTreeSet::from_iter(
        every_record()
            .chunks(1)
            .map(|commit| encode_all(FIRST, commit)[5]),
    );
    let end = kinds.len() as u8 + 1;
    assert!(kinds.into_iter().eq(1..end));
    let error = Input::decode(vec![end].into(), MetadataRecord::take).expect_err("it is unknown");
    assert_eq!(error.reason, highwater_codec::BadReason::Tag(end));
}

#[test]
fn well_formed_records_with_invalid_values_are_rejected() {
    for mut record in every_record() {
        match &mut record {
            MetadataRecord::TopicCreated { topic } => Arc::make_mut(topic).name = "../t".into(),
            MetadataRecord::AclChanged { acl, .. } => Arc::make_mut(acl).principal.clear(),
            MetadataRecord::ClusterRan { period } => period.to_ms = period.from_ms - 1,
            MetadataRecord::RebalanceChanged { rebalance } => {
                Arc::make_mut(rebalance).goal.throttle = Some(0)
            }
            MetadataRecord::QuotasChanged { entity, .. } => {
                *entity = crate::quotas::QuotaEntity::parse([("ip", None)]).expect("it is valid");
            }
            _ => continue,
        }
        assert_eq!(decode_all(&encode_all(FIRST, &[record])), None);
    }
}

#[test]
fn a_raft_log_that_began_at_level_1_is_applied() {
    let mut state = MetadataState::default();
    for level in [ClusterLevel(1), FIRST] {
        let commit = encode_all(level, &[MetadataRecord::LevelChanged { level }]);
        for record in decode_all(&commit).expect("it is valid") {
            state.apply(&record).expect("the level rises");
        }
    }
    assert_eq!(state.level(), FIRST);
}

#[test]
fn any_other_level_is_unsupported_whatever_follows_it() {
    let supported = LevelRange::RELEASED;
    let higher = supported.max.0 + 1..=u8::MAX;
    for level in (0..supported.min.0).chain(higher).map(ClusterLevel) {
        assert_eq!(
            check_level(&[level.0, 0xff], supported),
            Err(UnsupportedLevel { level, supported })
        );
    }
}
