//! Round-trips every record type, and decodes truncated and corrupted encodings.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{RngCore, SeedableRng};

use highwater_sasl::{Credential, ScramHash};

use super::*;
use crate::CredentialChange;
use crate::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use crate::mapping::{Boundary, Layout, Mapping, Moves, Routing, TopicHistory, Version};
use crate::quotas::{QuotaEntity, QuotaKey};
use crate::state::MetadataState;

const ROUNDS: u64 = 50_000;

/// One record of each kind, in an order that can be applied.
fn every_record() -> Vec<MetadataRecord> {
    let id = TopicId([7; 16]);
    let change = |key: &str, value: Option<&str>| ConfigChange {
        key: key.to_owned(),
        value: value.map(str::to_owned),
    };
    let changes = vec![change("a", Some("1")), change("b", None)];
    let broker = BrokerState {
        endpoints: vec![
            Endpoint::new("IN", "one", 9092),
            Endpoint::new("OUT", "one.example", 9094),
        ],
        address: "10.0.0.1:9093".to_owned(),
        rack: Some("west".to_owned()),
        ..BrokerState::started(BrokerId(1), 5)
    };
    let state = PartitionState {
        leader: Some(BrokerId(2)),
        leader_epoch: LeaderEpoch(3),
        partition_epoch: 4,
        replicas: vec![BrokerId(1), BrokerId(2), BrokerId(3)],
        in_sync: vec![BrokerId(2)],
        eligible: vec![BrokerId(1)],
        unverified: [(BrokerId(1), Some(Offset(9))), (BrokerId(3), None)].into(),
        adding: vec![BrokerId(3)],
        removing: vec![BrokerId(1)],
        unclean: LeaderEpoch(2),
        last_known: Some(BrokerId(3)),
    };
    let topic = Topic {
        creators: [(0, Principal::user("u"))].into(),
        name: Arc::from("t"),
        id,
        internal: false,
        default_durability: Durability::Replicated,
        configs: Configs::from([("retention.ms".to_owned(), "5".to_owned())]),
        partitions: vec![PartitionState::new(vec![BrokerId(1)], &[])],
    };
    let acl = Arc::new(Acl {
        resource_type: ResourceType::Topic,
        name: "t".to_owned(),
        pattern: PatternType::Prefixed,
        principal: "User:ann".to_owned(),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission: Permission::Allow,
    });
    let hash = ScramHash::Sha256;
    let credential = Credential::from_salted_password(hash, b"p", b"salt", 4_096).ok();
    let [set, deleted] = [("ann", credential), ("bob", None)].map(|(user, credential)| {
        let user = user.into();
        let change = CredentialChange {
            user,
            hash,
            credential,
        };
        MetadataRecord::CredentialChanged { change }
    });
    vec![
        MetadataRecord::Cluster {
            id: Arc::from("cluster"),
        },
        MetadataRecord::AclChanged {
            acl,
            is_present: true,
        },
        MetadataRecord::UsersInitialized,
        MetadataRecord::MockKeyGenerated {
            key: highwater_sasl::MockKey([7; 32]),
        },
        set,
        deleted,
        MetadataRecord::BrokerRegistered {
            broker: Arc::new(broker),
        },
        MetadataRecord::BrokerChanged {
            broker: BrokerId(1),
            fenced: false,
            leaving: true,
        },
        MetadataRecord::TopicCreated {
            topic: Arc::new(topic),
        },
        MetadataRecord::PartitionsAdded {
            creator: Principal::user("u"),
            id,
            first: 1,
            partitions: vec![state.clone()],
        },
        MetadataRecord::PartitionChanged {
            id,
            partition: 0,
            state,
        },
        MetadataRecord::TopicConfigured {
            default_durability: Durability::Replicated,
            id,
            changes: changes.clone(),
        },
        MetadataRecord::BrokerConfigured {
            broker: Some(BrokerId(2)),
            changes,
        },
        MetadataRecord::ProducerIdsAllocated {
            first: 0,
            end: 1000,
        },
        MetadataRecord::SegmentsSealed {
            id,
            partition: 1,
            start: Offset(3),
            segments: vec![sealed(2, 1, 8), sealed(3, 8, 9)],
        },
        MetadataRecord::MappingChanged {
            mapping: Arc::new(mapping_of(id)),
        },
        MetadataRecord::BrokerRemoved {
            broker: BrokerId(1),
        },
        MetadataRecord::TopicDeleted { id },
        quotas_changed(),
    ]
}

fn mapping_of(id: TopicId) -> Mapping {
    let version = |rules: &str, start| Version {
        rules: rules.parse().expect("they are valid"),
        starts: vec![Offset(start), Offset::MAX],
    };
    let history = TopicHistory {
        name: Arc::from("t"),
        is_target: true,
        versions: vec![version("x <- t", 1), version("a/# -> t hash 2", 5)],
    };
    let layout = |version: usize| Layout {
        rules: history.versions[version].rules.clone(),
        counts: [(id, 1)].into(),
    };
    let moves = Moves {
        sources: ["s".into()].into(),
        targets: ["t".into()].into(),
    };
    let ends = [(highwater_types::TopicIdPartition::new(id, 1), Offset(5))].into();
    Mapping {
        routing: Routing {
            epoch: highwater_types::RoutingEpoch(3),
            layout: layout(1),
            change: Some((layout(0), moves.clone())),
            boundaries: vec![Boundary { moves, ends }],
        },
        topics: [(id, Arc::new(history))].into(),
    }
}

fn quotas_changed() -> MetadataRecord {
    let entity = QuotaEntity::parse([("user", Some("u")), ("client-id", None)]).expect("valid");
    let keys = [QuotaKey::ProducerByteRate, QuotaKey::RequestPercentage];
    let values = keys.map(|key| (key, key.check(&entity, 2.0).expect("valid")));
    let values = values.into_iter().collect();
    MetadataRecord::QuotasChanged { entity, values }
}

fn sealed(no: u64, start: u64, end: u64) -> SealedSegment {
    SealedSegment {
        no: SegmentNo(no),
        start: Offset(start),
        end: Offset(end),
        bytes: 0x0102,
        crc: 0xfffe_fdfc,
    }
}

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
    for record in &every_record()[..11] {
        state.apply(record).expect("they fit");
    }
    let mut again = MetadataState::default();
    for record in decode_all(&encode_all(&state.records())).expect("ours") {
        again.apply(&record).expect("they fit");
    }
    assert_eq!(again, state);
}

#[test]
fn corrupt_commits_never_panic_and_accepted_ones_re_encode_identically() {
    let all = every_record();
    let mut taken = 0;
    for round in 0..ROUNDS {
        let mut random = ChaCha8Rng::seed_from_u64(round);
        let from = random.next_u32() as usize % all.len();
        let mut bytes = encode_all(&all[from..=from]);
        for _ in 0..1 + random.next_u32() % 3 {
            let at = random.next_u32() as usize % bytes.len();
            match random.next_u32() % 4 {
                0 => bytes[at] ^= 1 << (random.next_u32() % 8),
                1 => bytes[at] = [0, 0xff, 0x7f, 0x80][random.next_u32() as usize % 4],
                2 => bytes.truncate(at.max(1)),
                _ => bytes[at] = random.next_u32() as u8,
            }
        }
        let Some(found) = decode_all(&bytes) else {
            continue;
        };
        taken += 1;
        assert_eq!(encode_all(&found), bytes, "round {round}");
        let mut state = MetadataState::default();
        for record in &found {
            // An inconsistent record is rejected and changes nothing.
            let before = state.clone();
            if state.apply(record).is_err() {
                assert_eq!(state, before, "round {round}: {record:?}");
            }
        }
    }
    assert!(taken > 1_000, "only {taken} decoded");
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
