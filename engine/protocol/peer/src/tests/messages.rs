//! Messages for tests: one of every kind, and random ones.

use bytes::Bytes;
use highwater_types::TopicIdPartition;
use highwater_types::{
    BrokerId, CleanOffsets, CompactionState, EndTransaction, EpochEnd, FetchResult, IsrChange,
    LeaderEpoch, Offset, ProducerEpoch, ProducerId, ProducerIdAndEpoch, ProducerPage, SealedReport,
    SegmentNo, TopicId, TransactionSequence,
};

use super::super::*;
use crate::testing::Draw;

const TOPIC: TopicId = TopicId(*b"0123456789abcdef");

fn call(call: Call) -> Frame {
    Frame::Call { id: 0x0102, call }
}

fn reply(reply: Reply) -> Frame {
    Frame::Reply { id: 0x0102, reply }
}

const COMPACTION: CompactionState = CompactionState {
    clean: Offset(40),
    purged: Offset(20),
    basis: Some(EpochEnd {
        epoch: LeaderEpoch(3),
        end_offset: Offset(45),
    }),
    restart_epoch: LeaderEpoch(2),
};

const REPLICAS_CLEAN: CleanOffsets = CleanOffsets {
    lowest: Offset(30),
    highest: Offset(60),
};

fn position() -> ReplicaPosition {
    ReplicaPosition {
        topic: TOPIC,
        partition: 3,
        leader_epoch: LeaderEpoch(5),
        end: Offset(100),
        synced: Offset(90),
        last_epoch: Some(LeaderEpoch(4)),
        segment_start: Offset(60),
        next_segment: SegmentNo(3),
        high_watermark: Offset(80),
        log_start: Offset(7),
        compaction: COMPACTION,
        replicas_clean: REPLICAS_CLEAN,
        missing_producers: Some(ProducerId(9)),
        requests_restart: true,
    }
}

fn partition_response(update: FetchResult) -> PartitionFetchResponse {
    PartitionFetchResponse {
        is_compressed: false,
        topic: TOPIC,
        partition: 3,
        leader_epoch: LeaderEpoch(5),
        result: update,
    }
}

/// One frame of every kind, covering every enum variant.
pub(super) fn samples() -> Vec<(&'static str, Frame)> {
    let node = BrokerId(2);
    let registration = Registration {
        node,
        incarnation: 9,
        endpoints: vec![highwater_types::Endpoint::new("SSL", "a.example", 9092)],
        address: "a:9093".to_owned(),
        rack: Some("r1".to_owned()),
        clean: true,
        is_unverified: true,
        after: vec![7, 8],
    };
    let join = Call::Join {
        node,
        address: "a:9093".to_owned(),
        voter: true,
    };
    let alter = Call::AlterIsr(vec![IsrChange {
        topic: TOPIC,
        partition: 3,
        leader_epoch: LeaderEpoch(5),
        partition_epoch: 6,
        in_sync: vec![(BrokerId(1), 8), (node, 9)],
    }]);
    let forward = Call::Forward {
        user: "ann".to_owned(),
        is_exempt: false,
        client: "10.0.0.9:4000".to_owned(),
        listener: "SSL".to_owned(),
        frame: Bytes::from_static(b"request"),
    };
    let heartbeat = Heartbeat {
        node,
        incarnation: 9,
        published: 77,
        leaving: false,
    };
    let fetch = ReplicaFetch {
        bytes_max: 1 << 20,
        throttled_bytes_max: 1 << 16,
        wait_ms: 500,
        positions: vec![position()],
        forgotten: vec![TopicIdPartition::new(TOPIC, 4)],
    };
    let sealed = Call::Sealed(vec![SealedReport {
        topic: TOPIC,
        partition: 3,
        leader_epoch: LeaderEpoch(5),
        start: Offset(7),
        segments: vec![SealedSegment {
            no: SegmentNo(2),
            start: Offset(60),
            end: Offset(100),
            bytes: 0x0304,
            crc: 0xfffe_fdfc,
        }],
    }]);
    let segment = Call::Segment(SegmentFetch {
        topic: TOPIC,
        partition: 3,
        no: SegmentNo(2),
        start: Offset(60),
        end: Offset(100),
        at: 1 << 20,
    });
    let records_from = Call::Records {
        topic: TOPIC,
        partition: 3,
        from: Offset(60),
    };
    let seen = Reply::Discovered {
        node,
        cluster: Some("c1".to_owned()),
        leader: Some((BrokerId(1), "b:9093".to_owned())),
    };
    let received = Reply::HeartbeatAck {
        fenced: true,
        may_leave: false,
    };
    let altered = Reply::Altered(vec![
        Ok(()),
        Err(AlterIsrErrorCode::Unknown),
        Err(AlterIsrErrorCode::Fenced),
        Err(AlterIsrErrorCode::Outdated),
        Err(AlterIsrErrorCode::Ineligible),
    ]);
    let records = FetchResult::Records {
        from: Offset(100),
        segment: SegmentBoundary {
            no: SegmentNo(2),
            start: Offset(60),
            created_ms: -1,
        },
        high_watermark: Offset(95),
        log_start: Offset(7),
        compaction: COMPACTION,
        replicas_clean: REPLICAS_CLEAN,
        bytes: Bytes::from_static(b"records"),
    };
    let diverged = FetchResult::Diverged(EpochEnd {
        epoch: LeaderEpoch(3),
        end_offset: Offset(50),
    });
    let out_of_range = FetchResult::OutOfRange {
        start: Offset(200),
        end: Offset(300),
    };
    let results = [
        records,
        diverged,
        out_of_range,
        FetchResult::NotLeader,
        FetchResult::Unavailable,
        FetchResult::Producers(ProducerPage {
            from: ProducerId(9),
            next: Some(ProducerId(12)),
            snapshot: Bytes::from_static(b"snapshot"),
        }),
        FetchResult::Restart {
            start: Offset(7),
            restart_epoch: LeaderEpoch(2),
        },
    ];
    let rejected = |rejection| reply(Reply::Rejected(rejection));
    vec![
        ("ping", Frame::Ping),
        ("look", call(Call::Discover)),
        ("join", call(join)),
        ("register", call(Call::Register(registration))),
        ("heartbeat", call(Call::Heartbeat(heartbeat))),
        ("alter", call(alter)),
        ("producer_ids", call(Call::ProducerIds)),
        ("forward", call(forward)),
        ("fetch", call(Call::Fetch(fetch))),
        ("sealed", call(sealed)),
        ("segment", call(segment)),
        ("records", call(records_from)),
        (
            "lost",
            call(Call::Lost(vec![TopicIdPartition::new(TOPIC, 3)])),
        ),
        (
            "unread",
            call(Call::Unreadable(vec![TopicIdPartition::new(TOPIC, 3)])),
        ),
        (
            "ends",
            call(Call::LogEndOffsets(vec![highwater_types::LogEndReport {
                topic: TOPIC,
                partition: 3,
                leader_epoch: LeaderEpoch(5),
                end: Offset(7),
            }])),
        ),
        (
            "not_controller",
            rejected(PeerRejection::NotController(Some(node))),
        ),
        (
            "no_controller",
            rejected(PeerRejection::NotController(None)),
        ),
        ("stale", rejected(PeerRejection::StaleIncarnation)),
        (
            "unavailable",
            rejected(PeerRejection::Unavailable("now".to_owned())),
        ),
        (
            "impossible",
            rejected(PeerRejection::Impossible("never".to_owned())),
        ),
        ("seen", reply(seen)),
        ("joined", reply(Reply::Joined)),
        ("registered", reply(Reply::Registered { index: 78 })),
        ("heard", reply(received)),
        ("altered", reply(altered)),
        (
            "given_ids",
            reply(Reply::ProducerIds {
                first: 1000,
                end: 2000,
            }),
        ),
        (
            "answer",
            reply(Reply::Forwarded(Bytes::from_static(b"answer"))),
        ),
        (
            "fetched",
            reply(Reply::Fetched(results.map(partition_response).to_vec())),
        ),
        (
            "compacted-records",
            call(Call::CompactedRecords {
                partition: TopicIdPartition::new(TOPIC, 3),
                from: Offset(10),
                resolve_below: Offset(45),
            }),
        ),
        (
            "compacted-chunk",
            reply(Reply::CompactedRecords {
                compaction: COMPACTION,
                bytes: Bytes::from_static(b"records"),
            }),
        ),
        ("piece", reply(Reply::Chunk(Bytes::from_static(b"piece")))),
        (
            "quorum",
            Frame::Notice(Notice::Quorum(Bytes::from_static(b"vote"))),
        ),
        (
            "progress",
            Frame::Notice(Notice::Progress(vec![position()])),
        ),
    ]
    .into_iter()
    .chain(front_end_samples())
    .chain(super::view::samples())
    .chain(super::browse::samples())
    .chain(super::sessions::samples())
    .collect()
}

/// The calls with which front ends reach other brokers, and their responses.
fn front_end_samples() -> [(&'static str, Frame); 29] {
    let (partition, bytes) = (TopicIdPartition::new(TOPIC, 3), || {
        Bytes::from_static(b"frames")
    });
    let topic = NewTopic {
        name: "t".to_owned(),
        partitions: Some(4),
        replication: None,
        configs: vec![("k".to_owned(), Some("v".to_owned()))],
    };
    let append = Call::Append {
        partition,
        batch: bytes(),
    };
    let read = Call::Read {
        partition,
        from: Offset(7),
        bytes_max: 1024,
        wait_ms: 500,
    };
    let claim = ClientIdClaim {
        client_id: "c".to_owned(),
        timestamp: 9,
        node: BrokerId(2),
        user: highwater_types::SessionUser::Broker,
    };
    let query = RetainedQuery {
        filter: "a/#".to_owned(),
        after: "a/b".to_owned(),
        starts: vec![(partition, Offset(7))],
        awaited: vec![TOPIC],
    };
    let (start, end) = (Offset(7), Offset(9));
    let outcomes = vec![
        ClaimOutcome::Granted,
        ClaimOutcome::Connecting,
        ClaimOutcome::Connected(9),
        ClaimOutcome::OtherUser,
    ];
    let page = Reply::Retained {
        frames: bytes(),
        next: Some("a/c".to_owned()),
    };
    let producer = ProducerIdAndEpoch {
        id: ProducerId(7),
        epoch: ProducerEpoch(2),
    };
    let sequence = TransactionSequence {
        coordinator_epoch: 3,
        number: 4,
    };
    let verify = TransactionCall::Verify {
        id: "t".to_owned(),
        producer,
        add: true,
        partitions: vec![partition],
    };
    let marker = TransactionCall::WriteMarker {
        partition,
        leader_epoch: LeaderEpoch(5),
        end: EndTransaction {
            producer,
            commit: true,
            sequence,
        },
    };
    let missing = vec![partition];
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
    let mqtt = |request| call(Call::Mqtt(request));
    let admin = |request| mqtt(MqttCall::Admin(request));
    [
        ("create_topics", call(Call::CreateTopics(vec![topic]))),
        ("append", call(append)),
        ("read", call(read)),
        ("committed_end", call(Call::CommittedEnd(partition))),
        ("takeover", mqtt(MqttCall::Takeover(vec![claim]))),
        ("retained", mqtt(MqttCall::Retained(query))),
        ("copied_offsets", mqtt(MqttCall::CopiedOffsets(vec![TOPIC]))),
        ("copied", reply(Reply::Copied(vec![(partition, start)]))),
        ("describe_mapping", admin(AdminCall::DescribeMapping)),
        ("mapping", reply(Reply::Mapping(mapping))),
        (
            "admin_authorize",
            admin(AdminCall::Authorize(crate::AccessQuery {
                user: "ann".to_owned(),
                host: None,
                client_id: id(),
                resource_type: 2,
                name: "t".to_owned(),
                operation: 3,
            })),
        ),
        (
            "authorization",
            reply(Reply::Authorization {
                is_allowed: true,
                reason: id(),
            }),
        ),
        ("admin_list", admin(AdminCall::ListSessions { after: id() })),
        ("admin_describe", admin(AdminCall::DescribeSession(id()))),
        ("admin_delete", admin(AdminCall::DeleteSession(id()))),
        (
            "admin_skip_retained",
            admin(AdminCall::SkipRetained {
                topic: id(),
                partition: 2,
                before: Offset(9),
            }),
        ),
        (
            "skip_retained",
            mqtt(MqttCall::SkipRetained {
                partition: TopicIdPartition::new(TOPIC, 2),
                before: Offset(9),
            }),
        ),
        (
            "descriptions",
            reply(Reply::SessionDescriptions(vec![description])),
        ),
        ("session_deleted", reply(Reply::SessionDeleted(true))),
        ("denied", reply(Reply::Denied(8))),
        ("committed", reply(Reply::Committed)),
        ("sequence_gap", reply(Reply::SequenceGap)),
        ("out_of_range", reply(Reply::OutOfRange { start, end })),
        ("offsets", reply(Reply::Offsets(vec![start, end]))),
        ("claimed", reply(Reply::Claimed(outcomes))),
        ("retained_page", reply(page)),
        ("verify", call(Call::Transaction(verify))),
        ("write_marker", call(Call::Transaction(marker))),
        (
            "verified",
            reply(Reply::Verified(Verdict::Current { sequence, missing })),
        ),
    ]
}

fn bytes(draw: &mut Draw) -> Bytes {
    let len = match draw.below(4) {
        0 => 0,
        1 => 1_000 + draw.below(100),
        _ => draw.below(40),
    };
    (0..len).map(|_| draw.next() as u8).collect()
}

fn text(draw: &mut Draw) -> String {
    let letters = ['a', '0', ':', 'é', '\0', '中'];
    (0..draw.below(12))
        .map(|_| letters[draw.below(6) as usize])
        .collect()
}

fn offset(draw: &mut Draw) -> Offset {
    match draw.below(8) {
        0 => Offset::MAX,
        _ => Offset(draw.next() >> (1 + draw.below(63))),
    }
}

fn epoch(draw: &mut Draw) -> LeaderEpoch {
    LeaderEpoch(draw.next() as u32 >> (1 + draw.below(31)))
}

fn node(draw: &mut Draw) -> BrokerId {
    BrokerId(draw.below(5) as u32)
}

fn topic(draw: &mut Draw) -> TopicId {
    TopicId(((u128::from(draw.next()) << 64) | u128::from(draw.next())).to_be_bytes())
}

fn list<T>(draw: &mut Draw, one: impl Fn(&mut Draw) -> T) -> Vec<T> {
    (0..draw.below(5)).map(|_| one(draw)).collect()
}

fn any_compaction(draw: &mut Draw) -> CompactionState {
    CompactionState {
        restart_epoch: epoch(draw),
        clean: offset(draw),
        purged: offset(draw),
        basis: draw.one_in(2).then(|| EpochEnd {
            epoch: epoch(draw),
            end_offset: offset(draw),
        }),
    }
}

fn any_position(draw: &mut Draw) -> ReplicaPosition {
    ReplicaPosition {
        topic: topic(draw),
        partition: draw.next() as u32,
        leader_epoch: epoch(draw),
        end: offset(draw),
        synced: offset(draw),
        last_epoch: draw.one_in(2).then(|| epoch(draw)),
        segment_start: offset(draw),
        next_segment: SegmentNo(draw.next()),
        high_watermark: offset(draw),
        log_start: offset(draw),
        compaction: any_compaction(draw),
        replicas_clean: CleanOffsets {
            lowest: offset(draw),
            highest: offset(draw),
        },
        missing_producers: draw.one_in(2).then(|| ProducerId(offset(draw).wire())),
        requests_restart: draw.one_in(2),
    }
}

fn any_partition_response(draw: &mut Draw) -> PartitionFetchResponse {
    let update = match draw.below(5) {
        0 => FetchResult::Diverged(EpochEnd {
            epoch: epoch(draw),
            end_offset: offset(draw),
        }),
        1 => FetchResult::OutOfRange {
            start: offset(draw),
            end: offset(draw),
        },
        2 => FetchResult::NotLeader,
        _ => FetchResult::Records {
            from: offset(draw),
            segment: SegmentBoundary {
                no: SegmentNo(draw.next()),
                start: offset(draw),
                created_ms: draw.next() as i64,
            },
            high_watermark: offset(draw),
            log_start: offset(draw),
            compaction: any_compaction(draw),
            replicas_clean: CleanOffsets {
                lowest: offset(draw),
                highest: offset(draw),
            },
            bytes: bytes(draw),
        },
    };
    PartitionFetchResponse {
        is_compressed: draw.below(2) == 1,
        topic: topic(draw),
        partition: draw.next() as u32,
        leader_epoch: epoch(draw),
        result: update,
    }
}

fn any_change(draw: &mut Draw) -> IsrChange {
    IsrChange {
        topic: topic(draw),
        partition: draw.next() as u32,
        leader_epoch: epoch(draw),
        partition_epoch: draw.next() as u32,
        in_sync: list(draw, |draw| (node(draw), draw.next())),
    }
}

fn any_sealed(draw: &mut Draw) -> SealedReport {
    SealedReport {
        topic: topic(draw),
        partition: draw.next() as u32,
        leader_epoch: epoch(draw),
        start: offset(draw),
        segments: list(draw, |draw| SealedSegment {
            no: SegmentNo(draw.next()),
            start: offset(draw),
            end: offset(draw),
            bytes: draw.next() as u32,
            crc: draw.next() as u32,
        }),
    }
}

/// A random frame, biased toward those with lists and byte strings.
pub(super) fn any_frame(draw: &mut Draw) -> Frame {
    let id = draw.next();
    let reply = |reply| Frame::Reply { id, reply };
    let call = |call| Frame::Call { id, call };
    match draw.below(10) {
        0 => call(Call::Fetch(ReplicaFetch {
            bytes_max: draw.next() as u32,
            throttled_bytes_max: draw.next() as u32,
            wait_ms: draw.next() as u32,
            positions: list(draw, any_position),
            forgotten: list(draw, |draw| {
                TopicIdPartition::new(topic(draw), draw.next() as u32)
            }),
        })),
        1 | 2 => reply(Reply::Fetched(list(draw, any_partition_response))),
        3 => call(Call::Forward {
            user: "ann".to_owned(),
            is_exempt: false,
            client: text(draw),
            listener: text(draw),
            frame: bytes(draw),
        }),
        4 => call(Call::AlterIsr(list(draw, any_change))),
        5 => Frame::Notice(Notice::Progress(list(draw, any_position))),
        6 => Frame::Notice(Notice::Quorum(bytes(draw))),
        7 => reply(Reply::Discovered {
            node: node(draw),
            cluster: draw.one_in(2).then(|| text(draw)),
            leader: draw.one_in(2).then(|| (node(draw), text(draw))),
        }),
        8 => call(Call::Sealed(list(draw, any_sealed))),
        _ => {
            let samples = samples();
            samples[draw.below(samples.len() as u64) as usize].1.clone()
        }
    }
}
