//! Exposes private decoders to the fuzz targets (`docs/contributors/fuzzing.md`).

use std::sync::Arc;

use highwater_sasl::{Credential, ScramHash};
use highwater_types::{
    BackupState, BatchDigest, BrokerId, DiskProblem, Endpoint, LeaderEpoch, Link, LinkDefinition,
    LinkDirection, LinkId, LinkLogin, LinkProgress, LinkSasl, LinkTls, NamePatterns, Offset,
    Principal, ProducerBatches, ProducerEpoch, ProducerId, ProducerIdAndEpoch, PullProgress,
    PullStop, PushProgress, RebalancePhase, Release, SealedSegment, SegmentNo, StoredProgress,
    Tier, TopicId, TopicIdPartition,
};

use super::*;
use crate::CredentialChange;
use crate::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use crate::mapping::{Boundary, Layout, Mapping, Moves, Routing, TopicHistory, Version};
use crate::quotas::{QuotaEntity, QuotaKey};
use crate::rebalance::{Amount, Move, Rebalance, RebalanceGoal};
use crate::settings::{Configs, Durability};
use crate::state::{BrokerState, ConfigChange, MetadataState, PartitionState, Topic, Unverified};

/// Decodes a commit or a snapshot, and applies its records to an empty state.
pub fn records(input: &[u8]) -> bool {
    let Some(records) = decode_all(input) else {
        return false;
    };
    assert_eq!(encode_all(ClusterLevel(input[0]), &records), input);
    let mut state = MetadataState::default();
    for record in &records {
        let before = state.clone();
        if state.apply(record).is_err() {
            assert_eq!(state, before, "{record:?} was rejected");
        }
    }
    state.check_indexes();
    true
}

/// Returns a commit for each kind of record, and one with all of them.
pub fn samples() -> Vec<Vec<u8>> {
    let all = every_record();
    all.chunks(1)
        .chain([&all[..]])
        .map(|records| encode_all(ClusterLevel::FIRST, records))
        .collect()
}

/// One record of each kind, in an order that can be applied.
pub(super) fn every_record() -> Vec<MetadataRecord> {
    [other_records(), link_records(), level_3_records()].concat()
}

pub(super) fn level_3_records() -> Vec<MetadataRecord> {
    let period = highwater_types::UptimePeriod {
        from_ms: 1,
        to_ms: 2,
    };
    let tally = |count, reader: &str| highwater_types::LossTally {
        count,
        readers: vec![reader.to_owned()],
    };
    let partition = TopicIdPartition::new(TopicId([1; 16]), 2);
    let losses = Arc::new(highwater_types::ReaderLosses {
        mqtt: highwater_types::MqttLosses {
            deleted: tally(3, "a"),
            ended: tally(4, "b"),
        },
        acknowledged: [((highwater_types::LinkId(5), partition), 6)].into(),
    });
    let (link, topic) = (LinkId(1), TopicId([8; 16]));
    let progress = LinkProgress::Pull(PullProgress {
        stop: Some(PullStop::MissedTombstones),
        backlog_end: Offset(7),
        complete_ms: Some(8),
        ..PullProgress::default()
    });
    let stored = StoredProgress {
        leader_epoch: LeaderEpoch(1),
        sequence: 2,
        progress,
    };
    vec![
        MetadataRecord::ClusterRan { period },
        MetadataRecord::ReaderLossesChanged { losses },
        MetadataRecord::LinkPaused { id: link },
        MetadataRecord::LinkLimitsSent {
            link,
            topic,
            limits: [("k".to_owned(), 9)].into(),
        },
        MetadataRecord::LinkProgressed {
            link,
            partitions: vec![(TopicIdPartition::new(topic, 0), stored)],
        },
        MetadataRecord::FenceEpochChanged {
            broker: BrokerId(1),
            epoch: highwater_types::FenceEpoch(2),
        },
        MetadataRecord::UserRecreated {
            user: "u".into(),
            at_ms: 3,
        },
    ]
    .into_iter()
    .chain(site_records(link, topic))
    .collect()
}

/// The records of a link with `--down` and mapping rules, and those of its other cluster.
fn site_records(link: LinkId, topic: TopicId) -> [MetadataRecord; 3] {
    let direction = LinkDirection::Push {
        prefix: String::new(),
        codec: 3,
        drops_oldest: true,
        down: vec!["cmd/#".to_owned()],
    };
    let rules = highwater_types::PlacementRules {
        text: "a/# -> t".to_owned(),
        routing_epoch: Some(highwater_types::RoutingEpoch(1)),
        topics: vec![("t".to_owned(), 2)],
    };
    let earlier = highwater_types::EarlierPlacement {
        rules: None,
        remote_partition_count: 3,
        acknowledged: [(1, Offset(4))].into(),
    };
    let stored = StoredProgress {
        leader_epoch: LeaderEpoch(5),
        sequence: 6,
        progress: LinkProgress::Push(PushProgress {
            rules: Some(rules),
            earlier: vec![earlier],
            ..PushProgress::default()
        }),
    };
    let key = |user: &str| highwater_types::SiteKey {
        user: user.to_owned(),
        link: LinkId(7),
    };
    let site = highwater_types::Site {
        report: highwater_types::SiteReport {
            cluster_id: "c".to_owned(),
            link_name: "hq".to_owned(),
            version: "v".to_owned(),
            takes_commands: true,
            is_blocked: false,
            lag_records: Some(8),
            lag_ms: 9,
        },
        address: "192.0.2.1".to_owned(),
        contact_ms: 10,
    };
    [
        link_changed(link, direction),
        MetadataRecord::LinkProgressed {
            link,
            partitions: vec![(TopicIdPartition::new(topic, 1), stored)],
        },
        MetadataRecord::SitesChanged {
            changes: vec![(key("a"), Some(site)), (key("b"), None)],
        },
    ]
}

pub(super) fn other_records() -> Vec<MetadataRecord> {
    let id = TopicId([7; 16]);
    let change = |key: &str, value: Option<&str>| ConfigChange::new(key, value.map(str::to_owned));
    let changes = vec![change("a", Some("1")), change("b", None)];
    let broker = BrokerState {
        endpoints: vec![
            Endpoint::new("IN", "one", 9092),
            Endpoint::new("OUT", "one.example", 9094),
        ],
        address: "10.0.0.1:9093".to_owned(),
        rack: Some("west".to_owned()),
        release: Release {
            version: "0.1.0".to_owned(),
            levels: LevelRange {
                min: ClusterLevel(1),
                max: ClusterLevel(2),
            },
        },
        ..BrokerState::started(BrokerId(1), 5)
    };
    let state = PartitionState {
        leader: Some(BrokerId(2)),
        leader_epoch: LeaderEpoch(3),
        partition_epoch: 4,
        replicas: vec![BrokerId(1), BrokerId(2), BrokerId(3)],
        in_sync: vec![BrokerId(2)],
        eligible: vec![BrokerId(1)],
        unverified: [
            (BrokerId(1), Unverified::Reported(Offset(9))),
            (BrokerId(2), Unverified::AwaitsDirectory { incarnation: 7 }),
            (BrokerId(3), Unverified::AwaitsReport),
        ]
        .into(),
        adding: vec![BrokerId(3)],
        removing: vec![BrokerId(1)],
        unclean_epoch: LeaderEpoch(2),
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
        MetadataRecord::ClusterRecovered {
            id: crate::state::RecoveryId {
                count: 1,
                checksum: 7,
            },
        },
        MetadataRecord::MockKeyGenerated {
            key: highwater_sasl::MockKey([7; 32]),
        },
        set,
        deleted,
        MetadataRecord::GracePeriodGranted {
            period: crate::GracePeriod {
                user: "ann".into(),
                credential: highwater_sasl::CredentialId::from_bits(7).expect("it is not 0"),
                end_ms: 9,
            },
        },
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
        MetadataRecord::LevelChanged {
            level: ClusterLevel::FIRST,
        },
        MetadataRecord::GroupConfigured {
            group: Arc::from("g"),
            changes: vec![change("k", Some("v"))],
            creator: Principal::user("u"),
        },
        MetadataRecord::RebalanceChanged {
            rebalance: Arc::new(rebalance_of(id)),
        },
        MetadataRecord::DecommissionChanged {
            broker: BrokerId(4),
            is_decommissioned: true,
        },
        MetadataRecord::TierChanged {
            partition: TopicIdPartition::new(id, 0),
            tier: Arc::new(Tier {
                sequence: 3,
                ..Tier::default()
            }),
        },
        MetadataRecord::BackupsChanged {
            backups: Arc::new(BackupState {
                last_id: 2,
                ..BackupState::default()
            }),
        },
        MetadataRecord::StoreTokenChanged {
            token: highwater_types::StoreToken {
                generation: 2,
                nonce: 3,
            },
            is_taking_over: true,
        },
        MetadataRecord::TiersReleased {
            topics: vec![TopicId([9; 16])],
        },
        MetadataRecord::ReplicationTargetsChanged {
            factors: [(TopicIdPartition::new(id, 0), 3)].into(),
            shortages: [(BrokerId(2), 5)].into(),
        },
        MetadataRecord::BackupVerified {
            verification: Arc::new(highwater_types::Verification {
                backup: 2,
                at_ms: 3,
                damage: vec![(
                    TopicIdPartition::new(TopicId([9; 16]), 1),
                    (Offset(4), Offset(5)),
                )],
            }),
        },
        MetadataRecord::ClockStepped {
            broker: BrokerId(2),
            step: highwater_types::ClockStep {
                from_ms: 3,
                to_ms: 4,
            },
        },
        MetadataRecord::ClockRestored {
            broker: BrokerId(3),
            clock: highwater_types::BrokerClock {
                last_step: highwater_types::ClockStep {
                    from_ms: 1,
                    to_ms: 2,
                },
                periods: vec![highwater_types::ClockPeriod {
                    first_ms: 3,
                    last_ms: 4,
                    continued_ms: 5,
                    next_ms: 6,
                    lead_ms: 7,
                }],
            },
        },
        MetadataRecord::DeletionInputsReported {
            broker: BrokerId(2),
            inputs: Arc::new(highwater_types::DeletionInputs {
                settings: Configs::from([("log.retention.ms".to_owned(), "5".to_owned())]),
                volume_bytes: Some(6),
                wall_ms: 7,
            }),
        },
        MetadataRecord::UserDeleted {
            user: "bob".into(),
            count: 2,
        },
        MetadataRecord::DiskChanged {
            broker: BrokerId(2),
            problem: Some(DiskProblem::Slow),
        },
        MetadataRecord::DeadLetterAuthorChanged {
            group: Arc::from("g"),
            author: crate::acl::Author {
                user: "ann".into(),
                host: [10, 0, 0, 7].into(),
                deletion_count: Some(2),
            },
        },
    ]
}

/// A link of each direction with progress in a topic of their own, and the removal of one.
pub(super) fn link_records() -> Vec<MetadataRecord> {
    let (push, pull, id) = (LinkId(1), LinkId(2), TopicId([8; 16]));
    let topic = Arc::new(Topic {
        name: Arc::from("m"),
        id,
        partitions: vec![PartitionState::new(vec![BrokerId(2)], &[]); 4],
        ..Topic::with_configs(Configs::new())
    });
    let progressed = |link, all: Vec<LinkProgress>| {
        let stored = all.into_iter().map(|progress| StoredProgress {
            leader_epoch: LeaderEpoch(0),
            sequence: 3,
            progress,
        });
        let keys = (0..).map(|index| TopicIdPartition::new(id, index));
        let partitions = keys.zip(stored).collect();
        MetadataRecord::LinkProgressed { link, partitions }
    };
    let unacknowledged = ProducerBatches {
        remote_cluster_id: "other".to_owned(),
        producer: ProducerIdAndEpoch {
            id: ProducerId(9),
            epoch: ProducerEpoch(10),
        },
        sequence: 11,
        batches: vec![BatchDigest {
            end: Offset(20),
            record_count: 12,
            crc: 13,
        }],
    };
    let pushed = LinkProgress::Push(PushProgress {
        position: Offset(4),
        last_epoch: Some(LeaderEpoch(1)),
        acknowledged: [(2, Offset(5))].into(),
        unacknowledged: [(3, unacknowledged)].into(),
        remote_partition_count: 6,
        missed_count: 7,
        skipped_count: 8,
        ..PushProgress::default()
    });
    let stops = [
        None,
        Some(PullStop::Truncated { offset: Offset(5) }),
        Some(PullStop::Recreated),
        Some(PullStop::HasOwnRecords),
    ];
    let pulled = stops.map(|stop| {
        LinkProgress::Pull(PullProgress {
            source_epochs: vec![highwater_types::SourceEpoch {
                epoch: Some(LeaderEpoch(1)),
                start: Offset(2),
                local_epoch: LeaderEpoch(6),
            }],
            source_leader_epoch: Some(LeaderEpoch(7)),
            missed_count: 3,
            counted_end: Offset(4),
            stop,
            ..PullProgress::default()
        })
    });
    let sends = LinkDirection::Push {
        prefix: "p.".to_owned(),
        codec: 4,
        drops_oldest: false,
        down: Vec::new(),
    };
    let mirrors = LinkDirection::Pull {
        groups: NamePatterns::parse("g*"),
        follows_settings: true,
        follows_deletions: false,
    };
    vec![
        MetadataRecord::TopicCreated { topic },
        link_changed(push, sends),
        progressed(push, vec![pushed]),
        link_changed(pull, mirrors),
        MetadataRecord::MirrorAdded {
            link: pull,
            topic: id,
            source_id: TopicId([9; 16]),
        },
        progressed(pull, pulled.into()),
        MetadataRecord::LinkRemoved { id: pull },
    ]
}

fn link_changed(id: LinkId, direction: LinkDirection) -> MetadataRecord {
    let tls = LinkTls {
        ca: Some("ca".to_owned()),
        certificate: Some("chain".to_owned()),
        key: Some("key".into()),
        verifies_host_name: true,
        requires_tls_1_3: false,
    };
    let sasl = LinkSasl {
        mechanism: "PLAIN".to_owned(),
        user: "ann".to_owned(),
        password: "p".into(),
        oauth: None,
    };
    let definition = LinkDefinition {
        name: format!("link-{}", id.0),
        bootstrap: vec!["kafka:9093".to_owned()],
        topics: NamePatterns::parse("*,!t"),
        direction,
        bytes_per_s_max: Some(5),
        login: LinkLogin {
            tls: Some(tls),
            sasl: Some(sasl),
        },
    };
    let link = Arc::new(Link {
        id,
        definition,
        remote_cluster_id: Some("other".to_owned()),
    });
    MetadataRecord::LinkChanged { link }
}

fn rebalance_of(id: TopicId) -> Rebalance {
    let (partition, from, to) = (
        TopicIdPartition::new(id, 1),
        vec![BrokerId(4)],
        vec![BrokerId(1)],
    );
    Rebalance {
        id: 2,
        phase: RebalancePhase::RemovingBrokers,
        goal: RebalanceGoal {
            decommission: from.clone(),
            throttle: Some(3),
            is_automatic: true,
        },
        started_ms: 4,
        done: Amount { moves: 5, bytes: 6 },
        total: Amount { moves: 7, bytes: 8 },
        moving: [(
            partition,
            Move {
                partition,
                from,
                to,
                bytes: 9,
            },
        )]
        .into(),
    }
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

pub(super) fn sealed(no: u64, start: u64, end: u64) -> SealedSegment {
    SealedSegment {
        no: SegmentNo(no),
        start: Offset(start),
        end: Offset(end),
        bytes: 0x0102,
        crc: 0xfffe_fdfc,
    }
}
