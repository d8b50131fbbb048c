//! Sample messages about MQTT sessions and shared subscriptions.

use bytes::Bytes;
use highwater_types::TopicIdPartition;
use highwater_types::{
    AcquireSession, BrokerId, ConnectionEnd, ConnectionId, Offset, ProducerEpoch, ProducerId,
    ProducerIdAndEpoch, SaveSession, SessionInfo, SessionRequest, SessionResponse, SessionUser,
    SessionWill, TopicId,
};

use crate::{
    Assignment, Call, Frame, MemberReport, MqttCall, Reply, SharedSubscriptionAction,
    SharedSubscriptionCall, SharedSubscriptionMember, SharedSubscriptionReply,
};

const PARTITION: TopicIdPartition = TopicIdPartition::new(TopicId([7; 16]), 3);
const CONNECTION: ConnectionId = ConnectionId {
    node: BrokerId(2),
    incarnation: 5,
    number: 6,
};

fn call(call: Call) -> Frame {
    Frame::Call { id: 1, call }
}

fn reply(reply: Reply) -> Frame {
    Frame::Reply { id: 1, reply }
}

/// One frame of each of these messages, with its name.
pub(super) fn samples() -> Vec<(&'static str, Frame)> {
    let (subscriptions, progress) = (Bytes::from("s"), Bytes::from("p"));
    let session = |request| {
        call(Call::Mqtt(MqttCall::Session {
            client_id: "c".into(),
            request: Box::new(request),
        }))
    };
    let acquire = AcquireSession {
        connection: CONNECTION,
        user: SessionUser::Named("u".into()),
        previous: Some(CONNECTION),
        clean_start: true,
        expiry_s: 9,
        will: Some(SessionWill {
            delay_s: 4,
            message: "w".into(),
        }),
    };
    let save = SaveSession {
        connection: CONNECTION,
        number: 8,
        expiry_s: 9,
        subscriptions: None,
        progress: Some(progress.clone()),
        end: Some(ConnectionEnd::WithWill),
    };
    let resumed = Some((subscriptions.clone(), progress.clone()));
    let info = SessionInfo {
        client_id: "c".into(),
        owner: CONNECTION,
        user: SessionUser::Anonymous,
        epoch: 2,
        disconnected_ms: Some(7),
        expiry_s: 9,
        has_will: true,
        subscriptions,
        progress,
    };
    let producer = ProducerIdAndEpoch {
        id: ProducerId(4),
        epoch: ProducerEpoch(1),
    };
    let list = MqttCall::ListSessions {
        partition: 3,
        after: "b".into(),
    };
    let mut samples = vec![
        (
            "next_sequence",
            call(Call::NextSequence {
                partition: PARTITION,
                producer,
            }),
        ),
        ("sequence", reply(Reply::Sequence(5))),
        ("acquire", session(SessionRequest::Acquire(acquire))),
        ("save", session(SessionRequest::Save(save))),
        (
            "acquired",
            reply(Reply::Session(SessionResponse::Acquired {
                epoch: 2,
                resumed,
            })),
        ),
        (
            "check_user",
            call(Call::Mqtt(MqttCall::CheckUser {
                client_id: "c".into(),
                user: SessionUser::Anonymous,
            })),
        ),
        ("list_sessions", call(Call::Mqtt(list))),
        ("sessions", reply(Reply::Sessions(vec![info]))),
    ];
    samples.extend(share_samples());
    samples
}

fn share_samples() -> [(&'static str, Frame); 2] {
    let join = SharedSubscriptionCall {
        filter: "$share/g/a".into(),
        report: MemberReport {
            member: 1,
            epoch: 2,
            received_below: 5,
            sent_below: 4,
            unacknowledged: vec![3],
            denied: vec![4],
        },
        action: SharedSubscriptionAction::Join {
            member: SharedSubscriptionMember {
                client_id: "c".into(),
                user: "u".into(),
                host: [10, 0, 0, 7].into(),
                qos: 1,
                window: 8,
                expiry_s: Some(9),
            },
            starts: vec![(PARTITION, Offset(6))],
        },
    };
    let assignment = Assignment {
        serial: 5,
        partition: PARTITION,
        offset: Offset(6),
        qos: 1,
    };
    [
        (
            "share_join",
            call(Call::Mqtt(MqttCall::SharedSubscription(Box::new(join)))),
        ),
        (
            "assigned",
            reply(Reply::SharedSubscription(
                SharedSubscriptionReply::Assigned(vec![assignment]),
            )),
        ),
    ]
}
