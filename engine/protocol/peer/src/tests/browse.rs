//! Sample messages for browsing records, MQTT sessions and the topic tree.

use bytes::Bytes;
use highwater_types::TopicIdPartition;
use highwater_types::{Offset, TopicId};

use crate::{
    Call, ConnectedClient, Frame, MqttCall, Reply, SeekQuery, SeekResult, SeekTarget, SessionPage,
    SessionQuery, TreeChild, TreeLevel, TreeQuery, TreeSubscriber,
};

const TOPIC: TopicId = TopicId([7; 16]);

pub(super) fn samples() -> impl Iterator<Item = (&'static str, Frame)> {
    let calls = calls().map(|(name, call)| (name, Frame::Call { id: 1, call }));
    let replies = replies().map(|(name, reply)| (name, Frame::Reply { id: 1, reply }));
    calls.into_iter().chain(replies)
}

fn calls() -> [(&'static str, Call); 4] {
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
    let append = Call::AppendOnce {
        partition: TopicIdPartition::new(TOPIC, 3),
        batch: Bytes::from_static(b"batch"),
    };
    let sessions = Box::new(SessionQuery {
        after: "a".into(),
        filter: "f".into(),
        is_exact: true,
        limit: 4,
        partitions: vec![2],
    });
    let tree = Box::new(TreeQuery {
        path: Some("p".into()),
        after: None,
        limit: 4,
        user: "u".into(),
        host: [10, 0, 0, 7].into(),
        is_exempt: false,
        has_retained: true,
        partitions: Some(vec![2]),
    });
    [
        ("seek", Call::Seek(Box::new(seek))),
        ("append_once", append),
        ("browse_sessions", Call::Mqtt(MqttCall::Sessions(sessions))),
        ("browse_tree", Call::Mqtt(MqttCall::Tree(tree))),
    ]
}

fn replies() -> [(&'static str, Reply); 4] {
    let found = SeekResult {
        offset: Offset(5),
        end: Offset(6),
        timestamp: Some(7),
    };
    let client = ConnectedClient {
        client_id: "c".into(),
        user: "u".into(),
        address: ([10, 0, 0, 7].into(), 8),
        level: 5,
        in_flight_count: 2,
        queued_count: 3,
        is_lagging: true,
        subscriptions: vec![("f".into(), 1)],
    };
    let page = SessionPage {
        connected: vec![client],
        coordinated: Vec::new(),
        last: Some("c".into()),
        is_partial: true,
    };
    let subscriber = TreeSubscriber {
        client_id: "c".into(),
        qos: 1,
        share: Some("g".into()),
    };
    let child = TreeChild {
        retained_count: 2,
        subscription_count: 3,
        has_children: true,
        preview: Some((4, Bytes::from_static(b"p"))),
    };
    let level = TreeLevel {
        message: Some(Bytes::from_static(b"m")),
        subscribers: vec![subscriber],
        children: vec![("l".into(), child)],
        is_partial: false,
    };
    [
        ("positions", Reply::Positions(vec![Some(found), None])),
        ("unacknowledged", Reply::Unacknowledged("why".into())),
        ("session_page", Reply::SessionPage(Box::new(page))),
        ("tree_level", Reply::Tree(Box::new(level))),
    ]
}
