//! Messages for tests: one of every kind, and random ones.

use bytes::Bytes;
use highwater_types::{
    BrokerId, CleanOffsets, ClusterLevel, CompactionState, EpochEnd, FetchResult, IsrChange,
    LeaderEpoch, LevelRange, LogEndReport, Offset, ProducerEpoch, ProducerId, ProducerIdAndEpoch,
    ProducerPage, Release, ReplicaPosition, RoutingEpoch, SealedReport, SealedSegment,
    SegmentBoundary, SegmentNo, TopicId, TopicIdPartition,
};

use super::super::*;
use super::sample::{Sample, exchange};
use crate::testing::Draw;

const TOPIC: TopicId = TopicId(*b"0123456789abcdef");

const LEVELS: LevelRange = LevelRange {
    min: ClusterLevel(1),
    max: ClusterLevel(2),
};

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

/// Every request of the core with its responses, covering every enum variant.
pub(super) fn samples() -> Vec<Sample> {
    let (partition, batch) = (
        TopicIdPartition::new(TOPIC, 3),
        Bytes::from_static(b"batch"),
    );
    let (start, end) = (Offset(7), Offset(9));
    let node = BrokerId(2);
    let registration = Registration {
        release: Release {
            version: "0.1.0".to_owned(),
            levels: LEVELS,
        },
        node,
        incarnation: 9,
        endpoints: vec![highwater_types::Endpoint::new("SSL", "a.example", 9092)],
        address: "a:9093".to_owned(),
        rack: Some("r1".to_owned()),
        clean: true,
        is_unverified: true,
        earlier_incarnations: vec![7, 8],
        deletion_inputs: highwater_types::DeletionInputs {
            settings: [("k".to_owned(), "v".to_owned())].into(),
            volume_bytes: Some(3),
            wall_ms: 4,
        },
    };
    let join = Join {
        levels: LEVELS,
        node,
        address: "a:9093".to_owned(),
        voter: true,
    };
    let alter = AlterIsr(vec![IsrChange {
        topic: TOPIC,
        partition: 3,
        leader_epoch: LeaderEpoch(5),
        partition_epoch: 6,
        in_sync: vec![(BrokerId(1), 8), (node, 9)],
    }]);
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
    let sealed = ReportSealed(vec![SealedReport {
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
    let segment = SegmentFetch {
        topic: TOPIC,
        partition: 3,
        no: SegmentNo(2),
        start: Offset(60),
        end: Offset(100),
        at: 1 << 20,
    };
    let seen = Discovered {
        levels: LEVELS,
        node,
        cluster: Some("c1".to_owned()),
        leader: Some((BrokerId(1), "b:9093".to_owned())),
    };
    let received = HeartbeatAck {
        is_lease_denied: true,
        may_leave: false,
    };
    let altered = vec![
        Ok(()),
        Err(AlterIsrErrorCode::Unknown),
        Err(AlterIsrErrorCode::Fenced),
        Err(AlterIsrErrorCode::Outdated),
        Err(AlterIsrErrorCode::Ineligible),
    ];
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
    let topic = NewTopic {
        name: "t".to_owned(),
        partitions: Some(4),
        creator: Some("u".to_owned()),
        replication: None,
        configs: vec![("k".to_owned(), Some("v".to_owned()))],
    };
    let read = Read {
        partition,
        from: Offset(7),
        bytes_max: 1024,
        wait_ms: 500,
    };
    let producer = ProducerIdAndEpoch {
        id: ProducerId(7),
        epoch: ProducerEpoch(2),
    };
    let targets = [
        SeekTarget::Offset(Offset(5)),
        SeekTarget::End,
        SeekTarget::Time(6),
    ];
    let seek = SeekQuery {
        topic: TOPIC,
        partitions: (0..).zip(targets).collect(),
        is_backward: true,
        wait_ms: 9,
    };
    let found = SeekResult {
        offset: Offset(5),
        end: Offset(6),
        timestamp: Some(7),
    };
    let log_end = LogEndReport {
        topic: TOPIC,
        partition: 3,
        leader_epoch: LeaderEpoch(5),
        end,
    };
    let compacted = FetchCompactedRecords {
        partition,
        from: start,
        resolve_below: end,
    };
    let compacted_records = CompactedRecords {
        compaction: COMPACTION,
        bytes: batch.clone(),
    };
    let budget = ReplicaBudget {
        partition,
        leader_epoch: LeaderEpoch(5),
        delete_before: start,
        warn_before: end,
        segment_bytes: 1024,
        budget_bytes: 8192,
        exceeds_volume: true,
        is_throttled: true,
    };
    let rejections = vec![
        PeerRejection::NotController(Some(node)),
        PeerRejection::StaleIncarnation,
        PeerRejection::unavailable("now"),
        PeerRejection::impossible("never"),
        PeerRejection::Unsupported,
        PeerRejection::Denied(8),
        PeerRejection::UnsupportedLevel(ClusterLevel(3)),
    ];
    let all = [
        exchange(Discover {}, [seen]),
        exchange(join, [()]),
        exchange(registration, [78]),
        exchange(heartbeat, [received]),
        exchange(alter, [altered]),
        exchange(AllocateProducerIds {}, [(1000, 2000)]),
        exchange(sealed, [vec![Ok(())]]),
        exchange(ReportLost(vec![partition]), [78]),
        exchange(ReportUnreadable(vec![partition]), [78]),
        exchange(ReportLogEnds(vec![log_end]), [78]),
        exchange(CreateTopics(vec![topic]), [()]),
        exchange(fetch, [results.map(partition_response).to_vec()]),
        exchange(segment, [Chunk::Bytes(batch.clone())]),
        exchange(
            FetchRecords {
                partition,
                from: start,
            },
            [Chunk::Compacted],
        ),
        exchange(compacted, [compacted_records]),
        exchange(ReportBudget(vec![budget]), [()]),
        exchange(
            Append {
                uses_reserve: true,
                partition,
                batch: batch.clone(),
            },
            [
                AppendOutcome::Committed,
                AppendOutcome::SequenceGap,
                AppendOutcome::Fenced(7),
            ],
        ),
        exchange(
            AppendOnce {
                partition,
                batch: batch.clone(),
            },
            [Ok(start), Err("why".into())],
        ),
        exchange(
            read,
            [
                ReadOutcome::Batches(batch),
                ReadOutcome::OutOfRange { start, end },
            ],
        ),
        exchange(CommittedEnd(partition), [(end, RoutingEpoch(2))]),
        exchange(
            NextSequence {
                partition,
                producer,
            },
            [5],
        ),
        exchange(seek, [vec![Some(found), None]]),
        vec![Sample::of("rejections", rejections)],
        exchange(CreateOffsetsTopic {}, [()]),
        exchange(
            CopyGroupOffsets {
                link: highwater_types::LinkId(1),
                round: CopyRound {
                    term: 2,
                    sequence: 3,
                },
                partition: 4,
                leader_epoch: LeaderEpoch(5),
                groups: vec![GroupOffsets {
                    group: "g".to_owned(),
                    offsets: vec![(partition, (end, "m".to_owned()))],
                }],
                is_complete: true,
            },
            [vec![
                CopyOutcome::Stored,
                CopyOutcome::HasMembers,
                CopyOutcome::Unavailable("u".to_owned()),
                CopyOutcome::Rejected("r".to_owned()),
            ]],
        ),
    ];
    all.into_iter().flatten().collect()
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

/// A random value, biased toward those with lists and byte strings, or else one of `samples`.
pub(super) fn any_sample(draw: &mut Draw, samples: &[Sample]) -> Sample {
    match draw.below(8) {
        0 => Sample::of(
            "fetch",
            ReplicaFetch {
                bytes_max: draw.next() as u32,
                throttled_bytes_max: draw.next() as u32,
                wait_ms: draw.next() as u32,
                positions: list(draw, any_position),
                forgotten: list(draw, |draw| {
                    TopicIdPartition::new(topic(draw), draw.next() as u32)
                }),
            },
        ),
        1 | 2 => Sample::of("fetched", list(draw, any_partition_response)),
        3 => Sample::of("alter", AlterIsr(list(draw, any_change))),
        4 => Sample::of(
            "discovered",
            Discovered {
                levels: LEVELS,
                node: node(draw),
                cluster: draw.one_in(2).then(|| text(draw)),
                leader: draw.one_in(2).then(|| (node(draw), text(draw))),
            },
        ),
        5 => Sample::of("sealed", ReportSealed(list(draw, any_sealed))),
        _ => samples[draw.below(samples.len() as u64) as usize].clone(),
    }
}
