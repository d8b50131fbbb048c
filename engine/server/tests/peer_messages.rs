//! The encoding of the requests that the front ends, the console and the command line declare.

mod links;
mod mqtt;
mod rebalance;
mod remote;
#[path = "../../protocol/peer/src/tests/sample.rs"]
mod sample;

use std::collections::BTreeSet;

use bytes::Bytes;
use highwater_frontend_kafka::peer::*;
use highwater_protocol_admin::*;
use highwater_protocol_peer::{
    ClearReaderLosses, PrepareTransfer, ProbeDisk, ReportClockStep, ReportDisk, ReportReaderLosses,
};
use highwater_server::peer::*;
use highwater_types::*;

use self::sample::{Sample, exchange};

const TOPIC: TopicId = TopicId([7; 16]);
const PARTITION: TopicIdPartition = TopicIdPartition::new(TOPIC, 3);

#[test]
fn every_message_has_its_golden_bytes() {
    let samples = [
        history_and_bridges(),
        rebalance::all(),
        kafka(),
        share_state(),
        mqtt::sessions(),
        mqtt::presence(),
        mqtt::others(),
        mqtt::filtered_read(),
        console(),
        health_checks(),
        command_line(),
        clients(),
        remote::all(),
        leaderships(),
        links::all(),
    ]
    .concat()
    .concat();
    sample::check(&samples, "peer-server", ClusterLevel::FIRST);
}

#[test]
fn the_messages_of_level_3_have_their_golden_bytes() {
    let backlog = BacklogHealth {
        bytes: 1,
        topics: vec!["t".into()],
        seconds_left: Some(2),
        holds_writers_back: true,
    };
    let tally = |count, reader: &str| LossTally {
        count,
        readers: vec![reader.to_owned()],
    };
    let mqtt = MqttLosses {
        deleted: tally(3, "a"),
        ended: tally(4, "b"),
    };
    let missed =
        MissedOffsets::from([((LinkId(5), TopicIdPartition::new(TopicId([1; 16]), 2)), 6)]);
    let losses = Box::new(ReaderLosses {
        mqtt: mqtt.clone(),
        acknowledged: missed.clone(),
    });
    let backlogs = [
        (None, MissedOffsets::new()),
        (Some(backlog), missed.clone()),
    ];
    let reasons = health::Report::down("c", "m").reasons;
    let samples = [
        exchange(DescribeLinkBacklog {}, backlogs),
        exchange(ReportReaderLosses(mqtt), [()]),
        exchange(ClearReaderLosses(missed), [losses]),
        exchange(health::AcknowledgeLosses {}, [reasons]),
        exchange(
            DescribeRejected {},
            [vec![("b".to_owned(), "r".to_owned())]],
        ),
        exchange(SkipRejected("b".to_owned()), [None, Some("r".to_owned())]),
        mqtt::queued().concat(),
        links::dropping(),
        links::lost_offsets().concat(),
        links::whole_copies().concat(),
        links::sites().concat(),
        remote::common_cut().concat(),
        schemas_and_history().concat(),
        exchange(
            highwater_protocol_admin::CompareSecrets {
                passwords: vec![highwater_protocol_admin::SaltedPassword {
                    user: "u".to_owned(),
                    mechanism: 1,
                    salted: "s".into(),
                }],
                settings: vec![("k".to_owned(), "v".into())],
                links: Vec::new(),
            },
            [vec![true, false]],
        ),
    ]
    .concat();
    sample::check(&samples, "peer-level-3", ClusterLevel::UPTIME);
}

/// No handler table has both the peer and the admin requests, so this reads their declarations.
#[test]
fn every_declared_request_has_a_sample() {
    let files = ["peer-core", "peer-server", "peer-level-3"]
        .map(|it| highwater_golden::read(ClusterLevel::LATEST, it))
        .concat();
    let requests = files
        .lines()
        .filter_map(|it| it.split_once(" request [")?.0.split_once(' '));
    let sampled = BTreeSet::from_iter(requests.map(|(_, id)| id.to_owned()));
    let mut declared = BTreeSet::new();
    for (path, source) in
        highwater_golden::read_tree(concat!(env!("CARGO_MANIFEST_DIR"), "/..").as_ref())
    {
        let source = String::from_utf8_lossy(&source);
        let lines = source
            .lines()
            .take_while(|it| *it != "mod tests {" && !path.contains("tests"));
        let ids = lines.filter_map(|it| {
            it.trim()
                .strip_prefix("key ")?
                .split_once(':')?
                .0
                .split_once(", version ")
        });
        declared.extend(ids.map(|(key, version)| format!("{key} v{version}")));
    }
    assert_eq!(&declared ^ &sampled, BTreeSet::new());
}

fn history_and_bridges() -> Vec<Vec<Sample>> {
    let traffic = TrafficReport {
        connections: 0,
        records_in: 1,
        bytes_in: 2,
        bytes_out: 3,
    };
    let bridge = BridgeReport {
        name: "b".to_owned(),
        is_connected: true,
        failure: Some("f".into()),
        backlog: 4,
        is_backlog_exact: false,
    };
    vec![
        exchange(DescribeHistory {}, [vec![(traffic, traffic)]]),
        exchange(DescribeBridges {}, [vec![bridge]]),
    ]
}

fn kafka() -> Vec<Vec<Sample>> {
    let partition = PARTITION;
    let forward = Forward {
        user: "ann".to_owned(),
        is_exempt: false,
        credential: 5,
        client: "10.0.0.9:4000".to_owned(),
        listener: "SSL".to_owned(),
        frame: Bytes::from_static(b"request"),
    };
    let producer = ProducerIdAndEpoch {
        id: ProducerId(7),
        epoch: ProducerEpoch(2),
    };
    let sequence = TransactionSequence {
        coordinator_epoch: 3,
        number: 4,
    };
    let verify = VerifyTransaction {
        id: "t".to_owned(),
        producer,
        add: true,
        partitions: vec![partition],
    };
    let marker = WriteTxnMarker {
        partition,
        leader_epoch: LeaderEpoch(5),
        end: EndTransaction {
            producer,
            commit: true,
            sequence,
        },
    };
    let missing = vec![partition];
    vec![
        exchange(forward, ["response".into()]),
        exchange(
            verify,
            [
                Verdict::Current { sequence, missing },
                Verdict::Fenced,
                Verdict::UnknownProducer,
            ],
        ),
        exchange(marker, [()]),
    ]
}

fn share_state() -> Vec<Vec<Sample>> {
    use ShareStateResponse::{Current, Fenced, Limited, Loaded, Unknown};
    let (load, leader_epoch) = (ShareLoadId(9), LeaderEpoch(5));
    let ranges = [
        (10, DeliveryState::Available { delivery_count: 2 }),
        (14, DeliveryState::Complete),
    ];
    let ranges = ranges.map(|(start, state)| ShareRange {
        start: Offset(start),
        end: Offset(start + 3),
        state,
    });
    let state = ShareState {
        start: Offset(8),
        leader_epoch,
        ranges: ranges.into(),
    };
    let access = |request| AccessShareState {
        group: "g".to_owned(),
        partition: PARTITION,
        request,
    };
    let mut archiving = state.clone();
    archiving.ranges[0].state = DeliveryState::Archiving(DeliveryFailure::Rejected(1));
    archiving.ranges[1].state = DeliveryState::Archiving(DeliveryFailure::LimitReached(5));
    let resumed = SharePartitionLoad {
        group: "g".to_owned(),
        user: "ann".to_owned(),
        partition: PARTITION,
    };
    let loaded = [None, Some(state.clone()), Some(archiving)].map(|state| Loaded { load, state });
    vec![
        exchange(access(ShareStateRequest::Load { leader_epoch }), loaded),
        exchange(
            access(ShareStateRequest::Write {
                load,
                sequence: 4,
                state,
            }),
            [Current, Limited],
        ),
        exchange(
            access(ShareStateRequest::Verify { load }),
            [Fenced, Unknown],
        ),
        exchange(LoadSharePartitions(vec![resumed]), [()]),
    ]
}

fn console() -> Vec<Vec<Sample>> {
    let query = ReplicaQuery {
        partition: TopicIdPartition::new(TOPIC, 3),
        committed: vec![Offset(2), Offset(4)],
    };
    let replica = ReplicaReport {
        partition: TopicIdPartition::new(TOPIC, 3),
        is_leader: true,
        log_start: Offset(1),
        last_stable: Offset(4),
        high_watermark: Offset(5),
        log_end: Offset(6),
        bytes: 7,
        timestamps: vec![(Offset(2), Some(8)), (Offset(4), None)],
    };
    let groups = GroupsQuery {
        partitions: vec![1, 2],
        after: Some((1, "f".into())),
        offsets: OffsetSelection::Topic(TOPIC),
    };
    let page = GroupsPage {
        groups: vec![group()],
        is_complete: true,
        next: Some((2, "g".into())),
    };
    let member = GroupMember {
        id: "m".into(),
        instance_id: Some("i".into()),
        client_id: "c".into(),
        host: "h".into(),
        assignment: Bytes::from_static(b"a"),
        consumer: Some(ConsumerMember {
            epoch: 7,
            is_classic: true,
            assigned: vec![(TOPIC, vec![3])],
            target: Vec::new(),
        }),
    };
    let details = GroupDetails {
        group: group(),
        assignor: "range".into(),
        generation: 9,
        assignment_epoch: Some(8),
        members: vec![member],
    };
    let counts = CompleteCounts::from([("g".into(), [(PARTITION, 4)].into())]);
    vec![
        exchange(DescribeStatus {}, [status().into()]),
        exchange(DescribeReplicas(vec![query]), [vec![replica]]),
        exchange(groups, [(page, counts.clone())]),
        exchange(DescribeGroup("g".into()), [(Some(details.into()), counts)]),
        exchange(
            DescribeMemory {},
            [MemoryReport {
                limit_bytes: 9,
                state_limit_bytes: 2,
                kinds: vec![MemoryKindReport {
                    name: "n".into(),
                    class: "c".into(),
                    description: "d".into(),
                    used_bytes: 3,
                }],
            }],
        ),
        exchange(highwater_protocol_peer::TakeOverStore {}, [true]),
        check_records(),
        exchange(
            highwater_protocol_peer::RecordVerification {
                verification: Default::default(),
            },
            [()],
        ),
    ]
}

fn health_checks() -> Vec<Vec<Sample>> {
    let broker = BrokerHealth {
        is_disk_full: true,
        offline_replicas: 1,
        corrupt_replicas: 2,
        sessions_at_risk: 3,
        mqtt_topic_error: Some("e".into()),
        failing_bridges: vec![FailingBridge {
            name: "b".into(),
            cause: "c".into(),
            backlog: 4,
            is_backlog_exact: true,
        }],
        default_replication_factor: 5,
        listed_nodes: vec![BrokerId(6)],
        security_digests: vec![("s".into(), 7)],
        exceeds_volume: true,
        retention_shortage: Some((12, 11)),
        has_failed_removals: true,
        wall_ms: 9,
        majority_wall_ms: Some(10),
        tls_problems: vec!["t".into()],
        reached_limits: vec!["r".into()],
        exceeded_limits: vec!["x".into()],
        replicated_room_bytes: 13,
        failing_store_activities: vec![("a".into(), "e".into())],
        lacks_store: true,
        relayed_brokers: vec![BrokerId(14)],
        login_hook_failure: Some("h".into()),
    };
    let mut report = health::Report::down("c", "m");
    report.tolerated_failures = Some(health::ToleratedFailures {
        quorum: 2,
        writes: 1,
    });
    let reason = &mut report.reasons[0];
    (reason.brokers, reason.count) = (vec![3], Some(4));
    reason.cause = Some("c".into());
    reason.details.push(health::Detail {
        topic: Some("t".into()),
        text: "t-0".into(),
    });
    let topics = TopicHealth {
        unmappable_records: vec![("t".into(), 8)],
        blocked_dead_letters: vec![("u".into(), "why".into())],
        unhealthy_links: vec![LinkHealth {
            name: "l".into(),
            failure: Some("f".into()),
            problem_count: 2,
            first_problems: report.reasons[0].details.clone(),
        }],
    };
    vec![
        exchange(DescribeBrokerHealth {}, [(broker, topics)]),
        exchange(health::DescribeHealth {}, [report]),
    ]
}

fn leaderships() -> Vec<Vec<Sample>> {
    vec![
        exchange(ReportDisk(Some(DiskProblem::Full)), [()]),
        exchange(
            ReportClockStep(highwater_types::ClockStep {
                from_ms: 1,
                to_ms: 2,
            }),
            [()],
        ),
        exchange(ProbeDisk {}, [Some(7)]),
        exchange(PrepareTransfer(vec![(PARTITION, LeaderEpoch(5))]), [true]),
    ]
}

fn group() -> GroupReport {
    GroupReport {
        id: "g".into(),
        group_type: "consumer".into(),
        state: "Stable".into(),
        protocol_type: "consumer".into(),
        member_count: 1,
        offsets: vec![(TOPIC, vec![(3, Offset(2))])],
    }
}

fn status() -> StatusReport {
    StatusReport {
        version: "1".into(),
        started_ms: 2,
        time_ms: 3,
        log_bytes: 4,
        disk_free_bytes: Some(5),
        disk_total_bytes: None,
        is_disk_full: true,
        fsync_count: 6,
        fsync_us: 7,
        kafka: TrafficReport {
            connections: 8,
            records_in: 9,
            bytes_in: 10,
            bytes_out: 11,
        },
        mqtt: TrafficReport::default(),
    }
}

fn command_line() -> Vec<Vec<Sample>> {
    let mapping = MappingStatus {
        active: "a -> a".to_owned(),
        configured: Some(String::new()),
        pending: vec![("a".to_owned(), 1)],
    };
    let id = || "c".to_owned();
    let description = SessionDescription {
        client_id: id(),
        user: "u".to_owned(),
        broker: BrokerId(2),
        disconnected_ms: Some(3),
        expiry_s: 4,
        epoch: 5,
        has_will: true,
        subscriptions: vec![("a/#".to_owned(), 1)],
        in_flight_count: 6,
        unreleased_count: 7,
        backlog: 8,
        is_backlog_exact: false,
        deleted_offsets: 9,
    };
    let query = AccessQuery {
        user: "ann".to_owned(),
        host: None,
        client_id: id(),
        resource_type: 2,
        name: "t".to_owned(),
        operation: 3,
    };
    let authorization = Authorization {
        is_allowed: true,
        reason: id(),
    };
    let skip = SkipRetained {
        topic: id(),
        partition: 2,
        before: Offset(9),
    };
    vec![
        exchange(DescribeMapping {}, [mapping]),
        exchange(ListSessions { after: id() }, [vec![description]]),
        exchange(
            DescribeSession {
                client_id: id(),
                user: None,
            },
            [None],
        ),
        exchange(
            DescribeDisconnect {
                client_id: id(),
                user: None,
            },
            [None],
        ),
        exchange(
            DeleteSession {
                client_id: id(),
                user: None,
            },
            [true],
        ),
        exchange(query, [authorization]),
        exchange(skip, [Some(Offset(7))]),
    ]
}

fn check_records() -> Vec<Sample> {
    let request = CheckRecords {
        topic: "t".to_owned(),
        records: vec![(Some("k".into()), true)],
    };
    let check = RecordCheck {
        is_mqtt_topic: true,
        problem: Some("p".to_owned()),
        mapped_topic: Some("u".to_owned()),
    };
    exchange(request, [check])
}

fn clients() -> Vec<Vec<Sample>> {
    let (broker, ip) = (BrokerId(2), [10, 0, 0, 9].into());
    let filter = ClientFilter {
        user: Some("u".to_owned()),
        client_id: None,
        address: Some((ip, Some(3))),
        protocol: Some("mqtt".to_owned()),
    };
    let cursor = ClientCursor {
        broker: Some(broker),
        after: Some(("u".to_owned(), 4)),
    };
    let client = ClientDescription {
        user: "u".to_owned(),
        client_id: "c".to_owned(),
        address: (ip, 3),
        protocol: "mqtt".to_owned(),
        connected_ms: 5,
    };
    let page = ClientPage {
        broker,
        clients: Some(vec![client]),
        next: None,
    };
    let list = ListClients {
        filter: filter.clone(),
        cursor,
    };
    vec![
        exchange(list.clone(), [page]),
        exchange(ListLocalClients(list), []),
        exchange(DisconnectClients(filter.clone()), [vec![(broker, Some(6))]]),
        exchange(DisconnectLocalClients(filter), [6]),
    ]
}

fn schemas_and_history() -> Vec<Vec<Sample>> {
    use highwater_protocol_admin::CallRegistry;
    use highwater_protocol_admin::history::*;
    let (bytes, text) = (Bytes::from_static(b"b"), || "t".to_owned());
    let query = |source| HistoryQuery {
        source,
        since_ms: 1,
        until_ms: 2,
    };
    let range = HistoryRange {
        partition: PARTITION,
        from: Offset(3),
        end: Offset(4),
        planned_end: Offset(5),
    };
    let page = HistoryPage {
        next: Offset(4),
        lowest_ms: Some(1),
        entries: bytes.clone(),
    };
    let plans = [
        Ok(vec![range]),
        Err(Refusal::Invalid(text())),
        Err(Refusal::Denied(text())),
        Err(Refusal::NotFound(text())),
    ];
    let replies = [
        HistoryReply::Page(page),
        HistoryReply::Leader(BrokerId(2)),
        HistoryReply::Throttled(5),
        HistoryReply::Deleted(Offset(6)),
    ];
    let kafka = query(HistorySource::Kafka {
        topic: text(),
        keys: vec![bytes.clone()],
    });
    let append = highwater_protocol_peer::AppendAt {
        partition: PARTITION,
        offset: Offset(3),
        batch: bytes.clone(),
    };
    let call = CallRegistry {
        method: text(),
        target: text(),
        body: bytes.clone(),
        is_forwarded: true,
    };
    vec![
        exchange(append, [None, Some(Ok(Offset(3))), Some(Err(text()))]),
        exchange(PlanHistory(query(HistorySource::Mqtt(vec![text()]))), plans),
        exchange(
            ReadHistory {
                query: kafka,
                range,
                bytes_max: 7,
                has_entries: true,
            },
            replies.map(Ok),
        ),
        exchange(call, [(200, bytes)]),
    ]
}
