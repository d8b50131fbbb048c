//! Round-trips every record type, and decodes truncated and corrupted encodings.

use super::fuzz::{every_record, quotas_changed, sealed};
use super::*;
use crate::state::MetadataState;

#[test]
fn every_record_round_trips_and_no_prefix_decodes() {
    let records = every_record();
    let encoded = encode_all(&records);
    assert_eq!(decode_all(&encoded), Some(records));
    for cut in 0..encoded.len() {
        assert_eq!(decode_all(&encoded[..cut]), None, "truncated at byte {cut}");
    }
}

#[test]
fn bytes_of_a_commit_are_golden() {
    let changed = MetadataRecord::BrokerChanged {
        broker: BrokerId(3),
        fenced: true,
        leaving: false,
    };
    let expected = [7, 0, 0, 0, 1, 11, 0, 0, 0, 3, 1, 0];
    assert_eq!(encode_all(&[changed]), expected);
    let record = MetadataRecord::SegmentsSealed {
        id: TopicId([7; 16]),
        partition: 1,
        start: Offset(3),
        segments: vec![sealed(2, 4, 8)],
    };
    let mut expected = vec![7, 0, 0, 0, 1, 13];
    expected.extend([7; 16]);
    expected.extend([0, 0, 0, 1]);
    expected.extend([0, 0, 0, 0, 0, 0, 0, 3]);
    expected.extend([0, 0, 0, 1]);
    for number in [2, 4, 8] {
        expected.extend([0, 0, 0, 0, 0, 0, 0, number]);
    }
    expected.extend([0, 0, 1, 2, 0xff, 0xfe, 0xfd, 0xfc]);
    assert_eq!(encode_all(&[record]), expected);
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
        assert_eq!(decode_all(&encode_all(&records)), Some(records));
    }
}

#[test]
fn bytes_of_quotas_are_golden() {
    let mut bytes = Vec::new();
    encode(&quotas_changed(), &mut bytes);
    let two = [0x40, 0, 0, 0, 0, 0, 0, 0];
    let expected = [&[18, 2, 0, 1, b'u', 1, 0, 2, 1][..], &two, &[3], &two];
    assert_eq!(bytes, expected.concat());
}

#[test]
fn bytes_of_group_settings_are_golden() {
    let change = ConfigChange {
        key: "k".to_owned(),
        value: Some("v".to_owned()),
    };
    let record = MetadataRecord::GroupConfigured {
        creator: Principal::user("u"),
        group: Arc::from("g"),
        changes: vec![change],
    };
    let bytes = [
        19, 0, 1, b'g', 0, 1, 0, 1, b'k', 1, 0, 1, b'v', 0, 0, 0, 1, b'u',
    ];
    let mut encoded = Vec::new();
    encode(&record, &mut encoded);
    assert_eq!(encoded, bytes);
    assert_eq!(decode(&mut &bytes[..]), Some(record));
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
        decode_all(&encode_all(&[record])).is_some()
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
    let later = records.iter().filter(|it| {
        matches!(
            it,
            MetadataRecord::RebalanceChanged { .. }
                | MetadataRecord::DecommissionChanged { .. }
                | MetadataRecord::TierChanged { .. }
                | MetadataRecord::BackupsChanged { .. }
        )
    });
    for record in records[..11].iter().chain(later) {
        state.apply(record).expect("they fit");
    }
    let mut again = MetadataState::default();
    for record in decode_all(&encode_all(&state.records())).expect("ours") {
        again.apply(&record).expect("they fit");
    }
    assert_eq!(again, state);
}

#[test]
fn commits_of_other_versions_are_rejected() {
    let id = TopicId([7; 16]);
    let mut bytes = encode_all(&[MetadataRecord::TopicDeleted { id }]);
    for version in 0..=u8::MAX {
        bytes[0] = version;
        assert_eq!(
            decode_all(&bytes).is_some(),
            version == VERSION,
            "{version}"
        );
    }
}
