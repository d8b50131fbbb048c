//! Sample requests between MQTT front ends.

use bytes::Bytes;
use highwater_frontend_mqtt::peer::*;
use highwater_protocol_peer::{AppendForClients, AppendOutcome};
use highwater_types::*;

use super::sample::{Sample, exchange};
use super::{PARTITION, TOPIC};

const CONNECTION: ConnectionId = ConnectionId {
    node: BrokerId(2),
    incarnation: 5,
    number: 6,
};

pub(super) fn sessions() -> Vec<Vec<Sample>> {
    let (subscriptions, progress) = (Bytes::from("s"), Bytes::from("p"));
    let acquire = AcquireSession {
        connection: CONNECTION,
        previous: Some(CONNECTION),
        clean_start: true,
        presence_address: Some("a".into()),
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
        subscriptions: Vec::new(),
        progress: Some(progress.clone()),
        end: Some(ConnectionEnd::WithWill),
        close_reason: Some(0x8d),
    };
    let resumed = Some((subscriptions.clone(), progress.clone()));
    let info = SessionInfo {
        key: SessionKey::new("c".into(), "u"),
        owner: CONNECTION,
        epoch: 2,
        disconnected_ms: Some(7),
        expiry_s: 9,
        has_will: true,
        subscriptions,
        progress,
    };
    let list = ListStoredSessions {
        partition: 3,
        after: "b".into(),
    };
    let claim = ClientIdClaim {
        key: SessionKey::new("c".into(), "u"),
        timestamp: 9,
        node: BrokerId(2),
    };
    let outcomes = vec![
        ClaimOutcome::Granted,
        ClaimOutcome::Connecting,
        ClaimOutcome::Connected(9),
    ];
    let operation = |request| SessionOperation {
        key: SessionKey::new("c".into(), "u"),
        request,
    };

    vec![
        exchange(Takeover(vec![claim]), [outcomes]),
        exchange(
            operation(SessionRequest::Acquire(acquire)),
            [SessionResponse::Acquired { epoch: 2, resumed }],
        ),
        exchange(
            operation(SessionRequest::Save(save)),
            [SessionResponse::Saved],
        ),
        exchange(list, [vec![info]]),
    ]
}

pub(super) fn presence() -> Vec<Vec<Sample>> {
    let key = SessionKey::new("c".into(), "u");
    let operation = |request| SessionOperation {
        key: key.clone(),
        request,
    };
    let start = SessionRequest::StartPresence {
        connection: CONNECTION,
        address: "a".into(),
    };
    let acquired = SessionResponse::AcquiredWithoutPresence {
        epoch: 2,
        resumed: None,
    };
    let replace = SessionRequest::ReplaceWillCredential {
        connection: CONNECTION,
        credential: "t".into(),
    };
    let list = SessionRequest::ListOnline {
        partition: 3,
        prefix: "p".into(),
    };
    let online = SessionResponse::Online {
        clients: vec![OnlineClient {
            key: key.clone(),
            address: "a".into(),
            broker: BrokerId(2),
        }],
        next: Some(key.clone()),
    };
    vec![
        exchange(operation(start), [acquired]),
        exchange(operation(list), [online]),
        exchange(operation(replace), [SessionResponse::Saved]),
    ]
}

pub(super) fn filtered_read() -> Vec<Vec<Sample>> {
    let read = FilteredRead {
        partition: PARTITION,
        from: Offset(1),
        limit: Offset(9),
        patterns: vec!["a/+".to_owned()],
    };
    let records = FilteredRecords {
        frames: "f".into(),
        crc: 3,
        end: Offset(4),
    };
    vec![exchange(read, [Some(records)])]
}

pub(super) fn queued() -> Vec<Vec<Sample>> {
    let (partition, start, end) = (PARTITION, Offset(1), Offset(9));
    let source = SourceRange {
        partition,
        start,
        end,
    };
    let list = ListReaders {
        partition: 3,
        after: "b".into(),
        must_be_current: true,
    };
    let progress = CopyProgress {
        partition,
        end,
        awaits_bridge: true,
    };
    let filters = Some(vec![5]);
    let records = QueuedRecords {
        records: FilteredRecords {
            frames: "f".into(),
            crc: 3,
            end: Offset(4),
        },
        copied: (Offset(2), end),
    };
    let adopt = SessionOperation {
        key: SessionKey::new("c".into(), "u"),
        request: SessionRequest::Adopt {
            connection: CONNECTION,
        },
    };
    let (admitted, fenced) = (FenceEpoch(1), FenceEpoch(2));
    let append = AppendForClients {
        partition,
        batch: "b".into(),
        admitted,
        known: fenced,
    };
    vec![
        exchange(list, [Vec::new()]),
        exchange(CopyUnread(vec![source]), [vec![progress]]),
        exchange(ReadQueued { source, filters }, [records]),
        exchange(DeleteQueued { partition, end }, [()]),
        exchange(HasQueuedTopic(partition), [true]),
        exchange(ListMissedClaims { admitted, fenced }, [None, Some(vec![3])]),
        exchange(ReportServing(end), [()]),
        exchange(
            IsCertificateRevoked {
                listener: "S".into(),
                trusted_by: vec![[1; 16]],
                revoked_by: vec![[2; 16]],
            },
            [true],
        ),
        exchange(
            CloseConnection {
                key: SessionKey::new("c".into(), "u"),
                reason: 0x98,
            },
            [()],
        ),
        exchange(adopt, [SessionResponse::Fenced]),
        exchange(append, [AppendOutcome::Committed]),
    ]
}

pub(super) fn others() -> Vec<Vec<Sample>> {
    let (partition, before) = (PARTITION, Offset(9));
    let retained = RetainedPage {
        frames: "frames".into(),
        next: Some("a/c".to_owned()),
    };
    let query = RetainedQuery {
        filter: "a/#".to_owned(),
        after: "a/b".to_owned(),
        starts: vec![(partition, Offset(7))],
        awaited: vec![TOPIC],
    };
    let join = SharedSubscriptionRequest {
        filter: "$share/g/a".into(),
        user: "u".into(),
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
    let sessions = SessionQuery {
        after: "a".into(),
        filter: "f".into(),
        is_exact: true,
        key: None,
        limit: 4,
        partitions: vec![2],
    };
    let tree = TreeQuery {
        path: Some("p".into()),
        after: None,
        limit: 4,
        user: "u".into(),
        host: [10, 0, 0, 7].into(),
        is_exempt: false,
        has_retained: true,
        partitions: Some(vec![2]),
    };
    let client = ConnectedClient {
        key: SessionKey::new("c".into(), "u"),
        user: "u".into(),
        address: ([10, 0, 0, 7].into(), 8),
        level: 5,
        in_flight_count: 2,
        queued_count: 3,
        is_lagging: true,
        subscriptions: vec![("f".into(), 1)],
    };
    let disconnect = highwater_protocol_admin::Disconnect {
        time_ms: 5,
        broker: BrokerId(2),
        address: "a".into(),
        reason: "r".into(),
    };
    let page = SessionPage {
        connected: vec![client],
        coordinated: Vec::new(),
        last: Some("c".into()),
        is_partial: true,
    };
    let subscriber = TreeSubscriber {
        client_id: "c".into(),
        user: "u".into(),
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
    vec![
        exchange(query, [retained]),
        exchange(CopiedOffsets(vec![TOPIC]), [vec![(partition, before)]]),
        exchange(
            FencedEnd {
                partition,
                epoch: RoutingEpoch(4),
            },
            [before],
        ),
        exchange(
            LastDisconnect {
                client_id: "c".into(),
                user: Some("u".into()),
            },
            [Some(disconnect)],
        ),
        exchange(RetainedRoom(vec![(partition, before)]), [7]),
        exchange(
            AdmitRetained {
                user: "u".into(),
                name: "a".into(),
                cost: 9,
            },
            [true],
        ),
        exchange(SkipCopy { partition, before }, [Some(Offset(7))]),
        exchange(
            join,
            [SharedSubscriptionResponse::Assigned {
                dispatcher: 9,
                assignments: vec![assignment],
            }],
        ),
        exchange(
            WatchMembers {
                watcher: 8,
                heartbeats: vec![MemberHeartbeat {
                    dispatcher: 9,
                    member: 1,
                    epoch: 2,
                    received_below: 5,
                }],
                wait_ms: 7,
            },
            [vec![1]],
        ),
        exchange(sessions, [page]),
        exchange(tree, [level]),
    ]
}
