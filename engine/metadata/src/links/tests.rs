//! Tests of the rules for links and their progress.

use std::sync::Arc;

use highwater_types::{
    BrokerId, LeaderEpoch, LinkDefinition, LinkDirection, LinkId, LinkLogin, LinkProgress,
    LinkSasl, NamePatterns, Offset, PushProgress, StoredProgress, TopicId, TopicIdPartition,
};

use super::{LinkError, check_definition};
use crate::settings::Configs;
use crate::{MetadataRecord, MetadataState, PartitionState, Topic, codec};

const PUSH: LinkId = LinkId(1);
const PULL: LinkId = LinkId(2);
const TOPIC: TopicId = TopicId([7; 16]);
const KEY: TopicIdPartition = TopicIdPartition {
    topic: TOPIC,
    partition: 0,
};

fn push() -> LinkDefinition {
    let sasl = LinkSasl {
        mechanism: "PLAIN".into(),
        user: "edge".into(),
        password: "hunter2".into(),
        oauth: None,
    };
    LinkDefinition {
        name: "hq".into(),
        bootstrap: vec!["kafka:9092".into()],
        topics: NamePatterns::parse("*"),
        direction: LinkDirection::Push {
            prefix: String::new(),
            codec: 0,
            drops_oldest: false,
            down: Vec::new(),
        },
        bytes_per_s_max: None,
        login: LinkLogin {
            tls: None,
            sasl: Some(sasl),
        },
    }
}

fn pull() -> LinkDefinition {
    LinkDefinition {
        name: "old".into(),
        direction: LinkDirection::Pull {
            groups: NamePatterns::default(),
            follows_settings: true,
            follows_deletions: true,
        },
        ..push()
    }
}

fn progress(leader_epoch: u32, sequence: u64) -> StoredProgress {
    StoredProgress {
        leader_epoch: LeaderEpoch(leader_epoch),
        sequence,
        progress: LinkProgress::Push(PushProgress::default()),
    }
}

/// A topic in leader epoch 0, a push link that has stored sequence 5 for it, and a pull link.
fn state() -> MetadataState {
    let topic = Arc::new(Topic {
        name: "orders".into(),
        id: TOPIC,
        partitions: vec![PartitionState::new(vec![BrokerId(1)], &[BrokerId(1)])],
        ..Topic::with_configs(Configs::new())
    });
    let mut state = MetadataState::default();
    apply(&mut state, &MetadataRecord::Cluster { id: "here".into() });
    apply(&mut state, &MetadataRecord::TopicCreated { topic });
    for (id, definition) in [(PUSH, push()), (PULL, pull())] {
        let record = state.put_link(id, &definition, Some("there"), false);
        apply(&mut state, &record.expect("it is valid"));
    }
    let partitions = vec![(KEY, progress(0, 5))];
    apply(
        &mut state,
        &MetadataRecord::LinkProgressed {
            link: PUSH,
            partitions,
        },
    );
    state
}

fn apply(state: &mut MetadataState, record: &MetadataRecord) {
    state.apply(record).expect("it fits");
}

fn mirror(state: &mut MetadataState) {
    apply(
        state,
        &MetadataRecord::MirrorAdded {
            link: PULL,
            topic: TOPIC,
            source_id: TopicId::NONE,
        },
    );
}

#[test]
fn only_later_progress_of_the_current_leader_is_accepted() {
    let state = state();
    let accepts = |epoch, sequence| state.accepts_progress(PUSH, KEY, &progress(epoch, sequence));
    assert_eq!(
        [accepts(0, 6), accepts(0, 5), accepts(1, 6)],
        [true, false, false]
    );
}

#[test]
fn a_mirrored_topic_is_not_pushed_until_its_link_is_removed() {
    let mut state = state();
    let link = Arc::clone(state.links().get(PUSH).expect("it exists"));
    mirror(&mut state);
    assert_eq!(state.linked_topics(&link).count(), 0);
    apply(&mut state, &MetadataRecord::LinkRemoved { id: PULL });
    assert_eq!(state.linked_topics(&link).count(), 1);
}

#[test]
fn a_snapshot_restores_links_also_after_the_deletion_of_their_topic() {
    let changes: [fn(&mut MetadataState); 3] = [
        |_| (),
        mirror,
        |state| {
            apply(state, &MetadataRecord::TopicDeleted { id: TOPIC });
        },
    ];
    for change in changes {
        let (mut state, mut restored) = (state(), MetadataState::default());
        change(&mut state);
        for record in codec::decode_all(&state.to_snapshot()).expect("it was encoded") {
            apply(&mut restored, &record);
        }
        assert_eq!(restored.links(), state.links());
    }
}

#[test]
fn neither_a_backup_nor_debug_output_has_the_password() {
    let has_password = |bytes: &[u8]| bytes.windows(7).any(|part| part == b"hunter2");
    let state = state();
    assert!(has_password(&state.to_snapshot()));
    assert!(!has_password(&state.to_backup_snapshot()));
    assert!(!has_password(format!("{state:?}").as_bytes()));
}

#[test]
fn a_replacement_keeps_the_direction_and_the_source() {
    let state = state();
    let replace = |definition, found| state.put_link(LinkId(3), &definition, found, true).err();
    let reversed = LinkDefinition {
        name: "hq".into(),
        ..pull()
    };
    assert_eq!(
        replace(reversed, None),
        Some(LinkError::Immutable("the direction"))
    );
    assert_eq!(replace(push(), Some("here")), Some(LinkError::OwnCluster));
    assert_eq!(replace(push(), Some("rebuilt")), None);
    assert!(matches!(
        replace(pull(), Some("rebuilt")),
        Some(LinkError::OtherCluster { .. })
    ));
}

#[test]
fn invalid_topics_and_addresses_are_rejected() {
    for topics in ["", "!a", "sensors/#", "__consumer_offsets"] {
        let topics = NamePatterns::parse(topics);
        assert!(check_definition(&LinkDefinition { topics, ..push() }).is_err());
    }
    for address in ["kafka", "kafka:0", "SSL://kafka:9093"] {
        let bootstrap = vec![address.to_owned()];
        assert!(
            check_definition(&LinkDefinition {
                bootstrap,
                ..push()
            })
            .is_err()
        );
    }
}

#[test]
fn clients_change_neither_the_partitions_nor_the_followed_settings_of_a_mirrored_topic() {
    let accepts = |state: &MetadataState| {
        let old = state.topic("orders").expect("it exists");
        let [followed, own] = ["retention.ms", "min.insync.replicas"].map(|key| {
            let mut new = Topic::clone(old);
            new.configs.insert(key.to_owned(), "2".to_owned());
            state.check_client_settings(old, &new).is_ok()
        });
        [state.check_client_growth("orders").is_ok(), followed, own]
    };
    let mut state = state();
    assert_eq!(accepts(&state), [true; 3]);
    mirror(&mut state);
    assert_eq!(accepts(&state), [false, false, true]);
    let direction = LinkDirection::Pull {
        groups: NamePatterns::default(),
        follows_settings: false,
        follows_deletions: true,
    };
    let record = state.put_link(
        PULL,
        &LinkDefinition {
            direction,
            ..pull()
        },
        None,
        true,
    );
    apply(&mut state, &record.expect("it is valid"));
    assert_eq!(accepts(&state), [false, true, true]);
}

#[test]
fn a_recovery_lowers_the_position_of_a_push_link_to_the_log_end() {
    let at = |position, acknowledged: &[(u32, Offset)]| StoredProgress {
        progress: LinkProgress::Push(PushProgress {
            position: Offset(position),
            acknowledged: acknowledged.iter().copied().collect(),
            ..PushProgress::default()
        }),
        ..progress(0, 6)
    };
    for (end, expected) in [(3, at(3, &[])), (7, at(5, &[(0, Offset(7))]))] {
        let (mut state, partitions) = (state(), vec![(KEY, at(5, &[(0, Offset(9))]))]);
        apply(
            &mut state,
            &MetadataRecord::LinkProgressed {
                link: PUSH,
                partitions,
            },
        );
        let partition = state.partition_by_id(KEY).expect("it exists").clone();
        let state = state.recovered(0, &[BrokerId(1)], &|_| partition.clone(), &|_| Offset(end));
        assert_eq!(state.links().progress(PUSH, KEY), Some(&expected));
    }
}
