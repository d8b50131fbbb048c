//! Sample messages about the state of the cluster.

use bytes::Bytes;
use highwater_types::TopicIdPartition;
use highwater_types::{Offset, TopicId};

use crate::view::*;
use crate::{Call, Frame, Reply};

const TOPIC: TopicId = TopicId([7; 16]);

fn call(call: ViewCall) -> Frame {
    let call = Call::View(call);
    Frame::Call { id: 1, call }
}

fn reply(reply: ViewReply) -> Frame {
    let reply = Reply::View(reply);
    Frame::Reply { id: 1, reply }
}

/// One frame of each of these messages, with its name.
pub(super) fn samples() -> Vec<(&'static str, Frame)> {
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
    let groups = Box::new(GroupsQuery {
        partitions: vec![1, 2],
        after: Some((1, "f".into())),
        offsets: OffsetSelection::Topic(TOPIC),
    });
    let page = Box::new(GroupsPage {
        groups: vec![group()],
        is_complete: true,
        next: Some((2, "g".into())),
    });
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
    let details = Box::new(GroupDetails {
        group: group(),
        assignor: "range".into(),
        generation: 9,
        assignment_epoch: Some(8),
        members: vec![member],
    });
    vec![
        ("view_status", call(ViewCall::Status)),
        ("view_replicas", call(ViewCall::Replicas(vec![query]))),
        ("view_groups", call(ViewCall::Groups(groups))),
        ("view_group", call(ViewCall::Group("g".into()))),
        ("status_report", reply(ViewReply::Status(status().into()))),
        ("replica_reports", reply(ViewReply::Replicas(vec![replica]))),
        ("groups_page", reply(ViewReply::Groups(page))),
        ("group_details", reply(ViewReply::Group(Some(details)))),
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
