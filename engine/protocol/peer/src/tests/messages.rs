//! Messages for tests: one of every kind, and random ones.

use bytes::Bytes;
use highwater_types::{BrokerId, LeaderEpoch, Offset, SegmentNo, TopicId};

use super::super::*;
use crate::testing::Draw;

const TOPIC: TopicId = TopicId(*b"0123456789abcdef");

fn call(call: Call) -> Frame {
    Frame::Call { id: 0x0102, call }
}

fn reply(reply: Reply) -> Frame {
    Frame::Reply { id: 0x0102, reply }
}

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
    }
}

fn news(news: News) -> ReplicaNews {
    ReplicaNews {
        topic: TOPIC,
        partition: 3,
        leader_epoch: LeaderEpoch(5),
        news,
    }
}

/// One frame of every kind, covering every enum variant.
pub(super) fn samples() -> Vec<(&'static str, Frame)> {
    let node = BrokerId(2);
    let registration = Registration {
        node,
        incarnation: 9,
        host: "a.example".to_owned(),
        port: 9092,
        address: "a:9093".to_owned(),
        rack: Some("r1".to_owned()),
        clean: true,
        after: vec![7, 8],
    };
    let join = Call::Join {
        node,
        address: "a:9093".to_owned(),
        voter: true,
    };
    let alter = Call::Alter(vec![InSyncChange {
        topic: TOPIC,
        partition: 3,
        leader_epoch: LeaderEpoch(5),
        partition_epoch: 6,
        in_sync: vec![(BrokerId(1), 8), (node, 9)],
    }]);
    let forward = Call::Forward {
        client: "10.0.0.9:4000".to_owned(),
        frame: Bytes::from_static(b"request"),
    };
    let heartbeat = Heartbeat {
        node,
        incarnation: 9,
        acted: 77,
        leaving: false,
    };
    let fetch = ReplicaFetch {
        bytes_max: 1 << 20,
        wait_ms: 500,
        positions: vec![position()],
        forgotten: vec![(TOPIC, 4)],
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
    let seen = Reply::Seen {
        node,
        cluster: Some("c1".to_owned()),
        leader: Some((BrokerId(1), "b:9093".to_owned())),
    };
    let heard = Reply::Heard {
        fenced: true,
        may_leave: false,
    };
    let altered = Reply::Altered(vec![
        Ok(()),
        Err(AlterRefusal::Unknown),
        Err(AlterRefusal::Fenced),
        Err(AlterRefusal::Outdated),
        Err(AlterRefusal::Ineligible),
    ]);
    let records = News::Records {
        from: Offset(100),
        segment: SegmentPlace {
            no: SegmentNo(2),
            start: Offset(60),
            created_ms: -1,
        },
        high_watermark: Offset(95),
        log_start: Offset(7),
        bytes: Bytes::from_static(b"records"),
    };
    let diverged = News::Diverged {
        epoch: LeaderEpoch(3),
        end: Offset(50),
    };
    let out_of_range = News::OutOfRange {
        start: Offset(200),
        end: Offset(300),
    };
    let all_news = [
        records,
        diverged,
        out_of_range,
        News::NotLeader,
        News::Unavailable,
    ];
    let refused = |refusal| reply(Reply::Refused(refusal));
    vec![
        ("ping", Frame::Ping),
        ("look", call(Call::Look)),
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
        ("lost", call(Call::Lost(vec![(TOPIC, 3)]))),
        ("unread", call(Call::Unread(vec![(TOPIC, 3)]))),
        ("ends", call(Call::Ends(vec![(TOPIC, 3)]))),
        (
            "behind",
            call(Call::Behind {
                ahead: BrokerId(2),
                partitions: vec![(TOPIC, 3)],
            }),
        ),
        (
            "not_controller",
            refused(PeerRefusal::NotController(Some(node))),
        ),
        ("no_controller", refused(PeerRefusal::NotController(None))),
        ("stale", refused(PeerRefusal::StaleIncarnation)),
        (
            "unavailable",
            refused(PeerRefusal::Unavailable("now".to_owned())),
        ),
        (
            "impossible",
            refused(PeerRefusal::Impossible("never".to_owned())),
        ),
        ("seen", reply(seen)),
        ("joined", reply(Reply::Joined)),
        ("registered", reply(Reply::Registered { index: 78 })),
        ("heard", reply(heard)),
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
            reply(Reply::Answer(Bytes::from_static(b"answer"))),
        ),
        ("news", reply(Reply::News(all_news.map(news).to_vec()))),
        ("piece", reply(Reply::Piece(Bytes::from_static(b"piece")))),
        ("ended", reply(Reply::Ends(vec![Some(Offset(7)), None]))),
        (
            "quorum",
            Frame::Notice(Notice::Quorum(Bytes::from_static(b"vote"))),
        ),
        (
            "progress",
            Frame::Notice(Notice::Progress(vec![position()])),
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
    BrokerId(1 + draw.below(5) as u32)
}

fn topic(draw: &mut Draw) -> TopicId {
    TopicId(((u128::from(draw.next()) << 64) | u128::from(draw.next())).to_be_bytes())
}

fn list<T>(draw: &mut Draw, one: impl Fn(&mut Draw) -> T) -> Vec<T> {
    (0..draw.below(5)).map(|_| one(draw)).collect()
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
    }
}

fn any_news(draw: &mut Draw) -> ReplicaNews {
    let news = match draw.below(5) {
        0 => News::Diverged {
            epoch: epoch(draw),
            end: offset(draw),
        },
        1 => News::OutOfRange {
            start: offset(draw),
            end: offset(draw),
        },
        2 => News::NotLeader,
        _ => News::Records {
            from: offset(draw),
            segment: SegmentPlace {
                no: SegmentNo(draw.next()),
                start: offset(draw),
                created_ms: draw.next() as i64,
            },
            high_watermark: offset(draw),
            log_start: offset(draw),
            bytes: bytes(draw),
        },
    };
    ReplicaNews {
        topic: topic(draw),
        partition: draw.next() as u32,
        leader_epoch: epoch(draw),
        news,
    }
}

fn any_change(draw: &mut Draw) -> InSyncChange {
    InSyncChange {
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
            wait_ms: draw.next() as u32,
            positions: list(draw, any_position),
            forgotten: list(draw, |draw| (topic(draw), draw.next() as u32)),
        })),
        1 | 2 => reply(Reply::News(list(draw, any_news))),
        3 => call(Call::Forward {
            client: text(draw),
            frame: bytes(draw),
        }),
        4 => call(Call::Alter(list(draw, any_change))),
        5 => Frame::Notice(Notice::Progress(list(draw, any_position))),
        6 => Frame::Notice(Notice::Quorum(bytes(draw))),
        7 => reply(Reply::Seen {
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
