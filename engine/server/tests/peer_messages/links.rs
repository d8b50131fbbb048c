//! Samples of the requests for links to other clusters.

use highwater_link::peer::*;
use highwater_protocol_admin::links::*;

use super::*;

pub(super) fn all() -> Vec<Vec<Sample>> {
    let name = || "l".to_owned();
    let add = AddLink {
        definition: push(),
        replaces: true,
    };
    let promote = PromoteLink { name: name() };
    let skip = SkipLinkRecord {
        name: name(),
        topic: "t".into(),
        partition: 3,
        offset: Offset(4),
    };
    let status = LinkStatus {
        definition: pull(),
        remote_cluster_id: Some("c".into()),
        partition_count: 2,
        is_restricted: true,
        brokers: vec![report()],
    };
    let promotions = [
        Promotion::Done {
            topic_count: 1,
            group_count: 2,
            notes: vec!["n".into()],
        },
        Promotion::CatchingUp { lag_records: 3 },
        Promotion::Rejected {
            reasons: vec!["r".into()],
        },
    ];
    let put = PutLink {
        request: add.clone(),
        remote_cluster_id: Some("c".into()),
    };
    let link = Link {
        id: LinkId(5),
        definition: pull(),
        remote_cluster_id: None,
    };
    let identify = IdentifyLink {
        link,
        remote_cluster_id: "c".into(),
    };
    // `engine/metadata` has samples of the progress with all its fields.
    let progress = StoredProgress {
        leader_epoch: LeaderEpoch(6),
        sequence: 7,
        progress: LinkProgress::Push(PushProgress::default()),
    };
    let store = StoreLinkProgress {
        link: LinkId(5),
        partitions: vec![(PARTITION, progress)],
    };
    let ends = DescribeLinkedEnds {
        link: LinkId(5),
        partitions: vec![PARTITION],
    };
    let end = LinkedEnd {
        start: Offset(1),
        committed_end: Offset(2),
        end: Offset(3),
        knows_source: true,
        problem: Some("p".into()),
    };
    vec![
        exchange(
            add,
            [LinkAdded {
                failure: Some("f".into()),
            }],
        ),
        exchange(RemoveLink { name: name() }, [()]),
        exchange(DescribeLinks { name: Some(name()) }, [vec![status]]),
        exchange(promote.clone(), promotions.clone()),
        exchange(skip.clone(), [()]),
        exchange(put, [()]),
        exchange(DeleteLink(LinkId(5)), [()]),
        exchange(identify, [8]),
        exchange(store, [9]),
        exchange(DescribeLocalLinks {}, [vec![report()]]),
        exchange(PromoteAtController(promote), promotions),
        exchange(SkipAtLeader(skip), [()]),
        exchange(ends, [vec![None, Some(end)]]),
    ]
}

/// A link that drops its oldest records has a tag of its own.
pub(super) fn dropping() -> Vec<Sample> {
    let direction = LinkDirection::Push {
        prefix: "p".into(),
        codec: 3,
        drops_oldest: true,
        down: Vec::new(),
    };
    let add = AddLink {
        definition: LinkDefinition {
            direction,
            ..push()
        },
        replaces: true,
    };
    exchange(add, [])
}

pub(super) fn sites() -> Vec<Vec<Sample>> {
    use highwater_protocol_admin::sites::*;
    let (user, link) = ("u".to_owned(), LinkId(5));
    let key = SiteKey { user, link };
    let report = SiteReport {
        cluster_id: "c".into(),
        link_name: "l".into(),
        version: "1.2".into(),
        takes_commands: true,
        is_blocked: false,
        lag_records: Some(3),
        lag_ms: 4,
    };
    let site = Site {
        report: report.clone(),
        address: "a".into(),
        contact_ms: 6,
    };
    let routing = Routing {
        epoch: RoutingEpoch(7),
        rules: "a -> t".into(),
        targets: vec![("t".into(), 2)],
        topics: vec![RoutedTopic {
            name: "t".into(),
            id: TOPIC,
            leaders: vec![Some(BrokerId(1)), None],
        }],
        missing: vec!["m".into()],
    };
    let backlog = CommandBacklog {
        count: 8,
        is_exact: true,
    };
    let status = SiteStatus {
        key: key.clone(),
        site: site.clone(),
        now_ms: 9,
        commands: Some(backlog),
    };
    let record = RecordSite {
        key: key.clone(),
        address: "a".into(),
        report: Some(report.clone()),
    };
    let reports = vec![(key.clone(), Some(site)), (key.clone(), None)];
    let mut requests = Vec::from_iter([false, true].map(|drops_oldest| {
        let (prefix, down) = (String::new(), vec!["cmd/#".into()]);
        let direction = LinkDirection::Push {
            prefix,
            codec: 3,
            drops_oldest,
            down,
        };
        let definition = LinkDefinition {
            direction,
            ..push()
        };
        exchange(
            AddLink {
                definition,
                replaces: false,
            },
            [],
        )
    }));
    requests.extend([
        exchange(
            DescribeRouting {
                topics: vec!["t".into()],
            },
            [routing],
        ),
        exchange(
            ReportSite {
                link,
                report: Some(report),
            },
            [()],
        ),
        exchange(SwitchToMqtt {}, [()]),
        exchange(DescribeSites {}, [vec![status]]),
        exchange(ForgetSite(key.clone()), [()]),
        exchange(record, [()]),
        exchange(CountCommands(vec![key.clone()]), [vec![(key, backlog)]]),
        exchange(
            ChangeSites {
                reports,
                only_known: true,
            },
            [10],
        ),
    ]);
    requests
}

pub(super) fn lost_offsets() -> Vec<Vec<Sample>> {
    use highwater_protocol_peer::{
        CopyRound, GroupPartitions, ListCopiedOffsets, RemoveCopiedOffsets,
    };
    let (link, partition) = (LinkId(5), 3);
    let groups = vec![GroupPartitions {
        group: "g".into(),
        partitions: vec![PARTITION],
    }];
    let remove = RemoveCopiedOffsets {
        link,
        round: CopyRound {
            term: 1,
            sequence: 2,
        },
        partition,
        leader_epoch: LeaderEpoch(6),
        groups: groups.clone(),
    };
    vec![
        exchange(ListCopiedOffsets { link, partition }, [groups]),
        exchange(remove, [()]),
    ]
}

pub(super) fn whole_copies() -> Vec<Vec<Sample>> {
    use highwater_protocol_peer::*;
    let skip = SkipLinkRecord {
        name: "l".into(),
        topic: "t".into(),
        partition: 3,
        offset: Offset(4),
    };
    let comparison = Comparison {
        is_standby: true,
        missing: Vec::from_iter(StateKind::ALL.map(|kind| Omission::new(kind, kind.name()))),
        unknown: vec![Omission::new(StateKind::Acls, "u")],
        deletions: vec![highwater_protocol_admin::links::PendingDeletion {
            topic: "t".to_owned(),
            partition: 1,
            start: Offset(2),
            end: Offset(3),
        }],
    };
    let copy = CopyGroupOffsets {
        link: LinkId(5),
        round: CopyRound {
            term: 1,
            sequence: 2,
        },
        partition: 3,
        leader_epoch: LeaderEpoch(6),
        groups: Vec::new(),
        is_complete: false,
    };
    let (topic, from) = (TOPIC, Offset(7));
    let page = SourceRetained {
        frames: Bytes::from_static(b"f"),
        end: Offset(8),
        source_end: Offset(9),
    };
    vec![
        exchange(CompareLink { name: "l".into() }, [comparison]),
        exchange(SkipLinkRecords(skip.clone()), [()]),
        exchange(SkipAllAtLeader(skip), [()]),
        exchange(CopyShareOffsets(copy), [vec![CopyOutcome::Stored]]),
        exchange(ReadSourceRetained { topic, from }, [None, Some(page)]),
        exchange(ListRetainedGaps(LinkId(5)), [vec![PARTITION]]),
    ]
}

fn push() -> LinkDefinition {
    LinkDefinition {
        direction: LinkDirection::Push {
            prefix: "p".into(),
            codec: 3,
            drops_oldest: false,
            down: Vec::new(),
        },
        bytes_per_s_max: Some(10),
        login: LinkLogin {
            tls: Some(LinkTls {
                ca: Some("a".into()),
                certificate: Some("c".into()),
                key: Some("k".into()),
                verifies_host_name: true,
                requires_tls_1_3: false,
            }),
            sasl: Some(LinkSasl {
                mechanism: "PLAIN".into(),
                user: "u".into(),
                password: "w".into(),
                oauth: None,
            }),
        },
        ..pull()
    }
}

fn pull() -> LinkDefinition {
    LinkDefinition {
        name: "l".into(),
        bootstrap: vec!["h:1".into()],
        topics: NamePatterns::parse("t*,!u"),
        direction: LinkDirection::Pull {
            groups: NamePatterns::parse("g"),
            follows_settings: true,
            follows_deletions: false,
        },
        bytes_per_s_max: None,
        login: LinkLogin::default(),
    }
}

fn report() -> BrokerLinkStatus {
    let rejection = LinkProblem {
        rejected_offset: Some(Offset(5)),
        ..LinkProblem::lasting("m")
    };
    BrokerLinkStatus {
        name: "l".into(),
        broker: BrokerId(1),
        failure: Some("f".into()),
        record_count: 2,
        wire_bytes: 3,
        looped_count: 4,
        partitions: vec![PartitionLinkStatus {
            topic: "t".into(),
            partition: 3,
            position: Offset(5),
            lag_records: Some(6),
            lag_ms: 7,
            missed_count: 8,
            skipped_count: 9,
            problem: Some(rejection),
        }],
        topic_problems: vec![("u".into(), LinkProblem::passing("p"))],
        groups: vec![GroupLinkStatus {
            group: "g".into(),
            age_ms: Some(10),
            problem: None,
        }],
    }
}
