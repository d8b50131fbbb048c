//! Commands and records of the state machine.

use highwater_runtime::{ProcessLimit, ResourceLimits};
use highwater_types::{BrokerId, LeaderEpoch, Principal, TopicId};

use super::*;
use crate::settings::{Durability, SettingsLimits};

const BROKERS: &[BrokerId] = &[BrokerId(1), BrokerId(2), BrokerId(3)];

pub(super) fn rules() -> PlacementRules<'static> {
    PlacementRules {
        limits: Limits {
            topic_partitions_max: 100,
            partitions_max: 150,
        },
        settings: SettingsLimits::default(),
        brokers: BROKERS,
        live: BROKERS,
        drained: &[],
        partitions_default: 2,
        replication_default: 1,
        offsets_topic_partitions: 5,
        transactions_topic_partitions: 5,
        durability_default: Durability::Fsync,
    }
}

fn unlimited() -> Capacity {
    Capacity::new(&MetadataState::default(), BrokerId(1), None)
}

fn create(state: &mut MetadataState, new: &NewTopic) -> Result<(), CreateTopicError> {
    let id = TopicId([u8::try_from(state.topic_count()).expect("few") + 1; 16]);
    let record = state.create_topic(new, id, &rules(), &mut unlimited())?;
    state.apply(&record).expect("it fits");
    Ok(())
}

pub(super) fn with_topic(name: &str) -> MetadataState {
    let mut state = MetadataState::default();
    create(&mut state, &NewTopic::named(name)).expect("a good topic");
    state
}

fn rejection(new: NewTopic) -> String {
    let mut state = with_topic("a.b");
    let before = state.clone();
    let error = create(&mut state, &new).expect_err("rejected");
    assert_eq!(state, before, "a rejected command changes nothing");
    error.to_string()
}

fn op(key: &str, kind: ConfigOpKind, value: &str) -> ConfigOp {
    ConfigOp {
        key: key.to_owned(),
        kind,
        value: Some(value.to_owned()),
    }
}

#[test]
fn a_new_topic_has_defaults_spread_over_the_brokers() {
    let mut state = MetadataState::default();
    let new = NewTopic {
        partitions: 4,
        replication: 2,
        ..NewTopic::named("t")
    };
    create(&mut state, &new).expect("a good topic");
    let topic = state.topic("t").expect("it is there");
    let leaders: Vec<u32> = topic
        .partitions
        .iter()
        .filter_map(|partition| partition.leader)
        .map(|leader| leader.0)
        .collect();
    assert_eq!(leaders, [2, 3, 1, 2], "each topic begins at another broker");
    assert!(
        topic
            .partitions
            .iter()
            .all(|partition| partition.replicas.len() == 2)
    );
    assert!(
        topic
            .partitions
            .iter()
            .all(|partition| partition.leader_epoch == LeaderEpoch(0))
    );
    create(&mut state, &NewTopic::named("u")).expect("a good topic");
    assert_eq!(state.topic("u").expect("it is there").partitions.len(), 2);
    assert_eq!(state.partition_count(), 6);
}

#[test]
fn a_new_topic_keeps_the_durability_that_was_the_default() {
    let rules = PlacementRules {
        durability_default: Durability::Replicated,
        ..rules()
    };
    let created = |configs: &[(&str, &str)]| {
        let configs = configs.iter();
        let new = NewTopic {
            configs: configs
                .map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned())))
                .collect(),
            ..NewTopic::named("t")
        };
        let record =
            MetadataState::default().create_topic(&new, TopicId([1; 16]), &rules, &mut unlimited());
        let Ok(MetadataRecord::TopicCreated { topic }) = record else {
            panic!("a good topic: {record:?}")
        };
        assert_eq!(topic.configs.len(), new.configs.len());
        topic.durability()
    };
    assert_eq!(created(&[]), Durability::Replicated);
    assert_eq!(created(&[("durability", "fsync")]), Durability::Fsync);
}

#[test]
fn new_partitions_are_placed_on_live_brokers_if_there_are_enough() {
    let live = [BrokerId(1), BrokerId(3)];
    let rules = PlacementRules {
        live: &live,
        ..rules()
    };
    let homes = |replication| {
        let new = NewTopic {
            replication,
            partitions: 6,
            ..NewTopic::named("t")
        };
        let record =
            MetadataState::default().create_topic(&new, TopicId([1; 16]), &rules, &mut unlimited());
        let Ok(MetadataRecord::TopicCreated { topic }) = record else {
            panic!("a good topic: {record:?}")
        };
        let all = topic
            .partitions
            .iter()
            .flat_map(|partition| partition.replicas.clone());
        all.collect::<std::collections::BTreeSet<BrokerId>>()
    };
    assert!(!homes(2).contains(&BrokerId(2)));
    assert!(homes(3).contains(&BrokerId(2)), "too few live");
}

#[test]
fn invalid_topics_are_rejected_with_a_reason() {
    let named = NewTopic::named;
    let assigned = |assignments: &[(i32, &[i32])]| NewTopic {
        assignments: assignments
            .iter()
            .map(|(partition, brokers)| Assignment {
                partition: *partition,
                brokers: brokers.to_vec(),
            })
            .collect(),
        ..named("t")
    };
    let configured = |key: &str, value: Option<&str>| NewTopic {
        configs: vec![(key.to_owned(), value.map(str::to_owned))],
        ..named("t")
    };
    for (new, part) in [
        (named(""), "empty string"),
        (named("."), "not allowed"),
        (named(".."), "not allowed"),
        (named(&"x".repeat(250)), "longer than 249"),
        (named("a/b"), "characters other than"),
        (named("é"), "characters other than"),
        (named("a.b"), "already exists"),
        (named("a_b"), "collides with existing topic: a.b"),
        (
            NewTopic {
                partitions: 0,
                ..named("t")
            },
            "larger than 0",
        ),
        (
            NewTopic {
                partitions: -2,
                ..named("t")
            },
            "larger than 0",
        ),
        (
            NewTopic {
                partitions: 101,
                ..named("t")
            },
            "101 partitions are more than the 100",
        ),
        (
            NewTopic {
                partitions: i32::MAX,
                ..named("t")
            },
            "more than the 100",
        ),
        (
            NewTopic {
                replication: 4,
                ..named("t")
            },
            "there are 3 broker(s)",
        ),
        (
            NewTopic {
                replication: 0,
                ..named("t")
            },
            "Replication factor must be larger than 0",
        ),
        (
            NewTopic {
                partitions: 1,
                ..assigned(&[(0, &[1])])
            },
            "numPartitions was not set to -1",
        ),
        (
            NewTopic {
                replication: 1,
                ..assigned(&[(0, &[1])])
            },
            "replication factor was not set",
        ),
        (assigned(&[(1, &[1])]), "consecutive 0-based"),
        (assigned(&[(0, &[1]), (0, &[1])]), "consecutive 0-based"),
        (assigned(&[(0, &[])]), "empty replica list"),
        (assigned(&[(0, &[1, 1])]), "broker 1 more than once"),
        (assigned(&[(0, &[9])]), "broker 9"),
        (assigned(&[(0, &[1]), (1, &[1, 2])]), "not consistent"),
        (
            configured("retention.mss", Some("1")),
            "did you mean \"retention.ms\"?",
        ),
        (configured("retention.ms", Some("x")), "whole number"),
        (configured("retention.ms", None), "Null value not supported"),
        (
            configured("cleanup.policy", Some("compress")),
            "compact, delete",
        ),
    ] {
        let text = rejection(new);
        assert!(text.contains(part), "{text:?} lacks {part:?}");
    }
}

#[test]
fn the_cluster_is_full_at_its_limit() {
    let mut state = with_topic("a");
    create(
        &mut state,
        &NewTopic {
            partitions: 100,
            ..NewTopic::named("b")
        },
    )
    .expect("it fits");
    let new = NewTopic {
        partitions: 60,
        ..NewTopic::named("c")
    };
    let error = create(&mut state, &new).expect_err("full");
    assert_eq!(
        error,
        CreateTopicError::ClusterFull {
            count: 60,
            total: 162,
            max: 150
        }
    );
}

#[test]
fn a_name_is_free_again_after_deletion_and_its_id_is_new() {
    let mut state = with_topic("a.b");
    let old = state.topic("a.b").expect("it is there").id;
    let record = state.delete_topic(old).expect("it is there");
    state.apply(&record).expect("it fits");
    assert_eq!(state, MetadataState::default(), "nothing of it stays");
    assert!(state.delete_topic(old).is_err());
    create(&mut state, &NewTopic::named("a_b")).expect("nothing collides any more");
}

/// Building this many partitions would take hundreds of gigabytes.
#[test]
fn partitions_beyond_the_capacity_are_rejected_without_being_built() {
    let (state, mut rules) = (with_topic("t"), rules());
    rules.limits = Limits {
        topic_partitions_max: u64::MAX,
        partitions_max: u64::MAX,
    };
    let limit = ProcessLimit::Descriptors(1_400);
    let limits = ResourceLimits {
        open_files_max: 800,
        open_files_limit: limit,
        connections_max: 400,
    };
    let mut capacity = Capacity::new(
        &state,
        BrokerId(1),
        Some(HostLimits {
            process: limits,
            volume: highwater_runtime::Volume::UNLIMITED,
        }),
    );
    let (partitions, total, max) = (2_100_000_000, 700_000_000, 700);
    let rejected = CapacityError::OpenFiles { total, max, limit };

    let new = NewTopic {
        partitions,
        ..NewTopic::named("u")
    };
    let created = state.create_topic(&new, TopicId([9; 16]), &rules, &mut capacity);
    assert_eq!(created.err(), Some(rejected.clone().into()));
    let added = state.create_partitions("t", partitions, None, &rules);
    assert_eq!(
        added
            .expect("valid")
            .check_capacity(&mut capacity, &Principal::anonymous(), &rules),
        Err(rejected)
    );
}

#[test]
fn partitions_can_be_added_but_not_removed() {
    let mut state = with_topic("t");
    let requested = |state: &MetadataState, count, assignments: Option<&[Vec<i32>]>| {
        state
            .create_partitions("t", count, assignments, &rules())
            .map(|new| new.record(&Principal::anonymous(), &rules()))
            .map_err(|error| error.to_string())
    };
    for (count, assignments, part) in [
        (2, None, "already has 2"),
        (1, None, "would not be an increase"),
        (-1, None, "would not be an increase"),
        (101, None, "more than the 100"),
        (3, Some(&[][..]), "add 1 additional partition(s), but 0"),
        (3, Some(&[vec![1, 2]][..]), "not consistent"),
        (3, Some(&[vec![7]][..]), "broker 7"),
    ] {
        let text = requested(&state, count, assignments).expect_err("rejected");
        assert!(text.contains(part), "{text:?} lacks {part:?}");
    }
    let record = requested(&state, 3, Some(&[vec![3]])).expect("right");
    state.apply(&record).expect("it fits");
    let topic = state.topic("t").expect("it is there");
    assert_eq!(topic.partitions[2].leader, Some(BrokerId(3)));
    assert!(
        state.apply(&record).is_err(),
        "a second time there is a gap"
    );
}

#[test]
fn settings_change_one_by_one_and_as_a_whole() {
    let mut state = with_topic("t");
    let limits = SettingsLimits::default();
    let change = |state: &mut MetadataState, ops: &[ConfigOp]| {
        let record = state
            .alter_topic_configs("t", ops, limits, Durability::Fsync)
            .map_err(|error| error.to_string())?;
        state.apply(&record).expect("it fits");
        Ok::<_, String>(state.topic("t").expect("it is there").configs.clone())
    };
    let set = |key, value| op(key, ConfigOpKind::Set, value);
    let after = change(
        &mut state,
        &[
            set("retention.ms", " 5 "),
            set("max_segment_size", "1048576"),
        ],
    );
    let pairs = |pairs: &[(&str, &str)]| -> crate::settings::Configs {
        pairs
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect()
    };
    assert_eq!(
        after,
        Ok(pairs(&[
            ("retention.ms", "5"),
            ("segment.bytes", "1048576")
        ]))
    );
    let delete = ConfigOp {
        value: None,
        ..op("retention.ms", ConfigOpKind::Delete, "")
    };
    assert_eq!(
        change(&mut state, &[delete]),
        Ok(pairs(&[("segment.bytes", "1048576")]))
    );
    let append = op("cleanup.policy", ConfigOpKind::Append, "delete");
    let after = change(&mut state, &[append]).expect("a list");
    assert_eq!(
        after.get("cleanup.policy").map(String::as_str),
        Some("delete")
    );
    for (ops, part) in [
        (
            vec![
                op("min.compaction.lag.ms", ConfigOpKind::Set, "2"),
                op("max.compaction.lag.ms", ConfigOpKind::Set, "1"),
            ],
            "must not be larger than max.compaction.lag.ms",
        ),
        (
            vec![op("retention.ms", ConfigOpKind::Append, "1")],
            "Can't APPEND to key retention.ms",
        ),
        (
            vec![
                set("segment.bytes", "2000000"),
                set("max_segment_size", "2000000"),
            ],
            "duplicate",
        ),
        (vec![ConfigOp::set("retention.ms", None)], "Null value"),
    ] {
        let text = change(&mut state, &ops).expect_err("rejected");
        assert!(text.contains(part), "{text:?} lacks {part:?}");
    }
    let whole = [("retention.bytes".to_owned(), Some("7".to_owned()))];
    let record = state
        .replace_topic_configs("t", &whole, limits, Durability::Fsync)
        .expect("right");
    state.apply(&record).expect("it fits");
    let configs = &state.topic("t").expect("it is there").configs;
    assert_eq!(*configs, pairs(&[("retention.bytes", "7")]));
}

#[test]
fn no_change_of_settings_makes_committed_offsets_expire() {
    let mut state = with_topic(OFFSETS_TOPIC);
    let limits = SettingsLimits::default();
    let policy = |state: &MetadataState| {
        let topic = state.topic(OFFSETS_TOPIC).expect("it is there");
        topic.configs.get("cleanup.policy").cloned()
    };
    let whole = [("min.insync.replicas".to_owned(), Some("1".to_owned()))];
    let record = state.replace_topic_configs(OFFSETS_TOPIC, &whole, limits, Durability::Fsync);
    state.apply(&record.expect("right")).expect("it fits");
    assert_eq!(policy(&state).as_deref(), Some("compact"));
    let back = ConfigOp {
        value: None,
        ..op("cleanup.policy", ConfigOpKind::Delete, "")
    };
    let record = state.alter_topic_configs(OFFSETS_TOPIC, &[back], limits, Durability::Fsync);
    state.apply(&record.expect("right")).expect("it fits");
    assert_eq!(policy(&state).as_deref(), Some("compact"));
    for kind in [ConfigOpKind::Set, ConfigOpKind::Append] {
        let ops = [op("cleanup.policy", kind, "delete")];
        let error = state.alter_topic_configs(OFFSETS_TOPIC, &ops, limits, Durability::Fsync);
        let text = error.expect_err("rejected").to_string();
        assert!(text.contains("may expire"), "{text}");
    }
}

#[test]
fn broker_settings_change_for_all_and_for_one() {
    let mut state = MetadataState::default();
    let statics = crate::settings::StaticSettings::default();
    let set = |key, value| op(key, ConfigOpKind::Set, value);
    let ops = [set("num.partitions", "3")];
    let record = state
        .alter_broker_configs(None, &ops, &statics)
        .expect("right");
    state.apply(&record).expect("it fits");
    let ops = [set("num.partitions", "5")];
    let record = state
        .alter_broker_configs(Some(BrokerId(2)), &ops, &statics)
        .expect("right");
    state.apply(&record).expect("it fits");
    let count = |broker| {
        state
            .layers(BrokerId(broker), &statics)
            .broker_settings()
            .partitions_default
    };
    assert_eq!((count(1), count(2)), (3, 5));
    let rejected = |key, value| {
        let ops = [set(key, value)];
        state
            .alter_broker_configs(None, &ops, &statics)
            .expect_err("rejected")
            .to_string()
    };
    assert!(rejected("listeners", "a:1").contains("Cannot update these configs dynamically"));
    assert!(rejected("nope.nope.nope", "1").contains("Unknown broker setting"));
    assert!(rejected("group.min.session.timeout.ms", "2000000").contains("must not be larger"));
}

#[test]
fn the_topic_of_committed_offsets_is_internal_and_keeps_everything() {
    let state = with_topic(OFFSETS_TOPIC);
    let topic = state.topic(OFFSETS_TOPIC).expect("it is there");
    assert!(topic.internal);
    assert_eq!(topic.partitions.len(), 5);
    assert_eq!(
        topic.configs.get("cleanup.policy").map(String::as_str),
        Some("compact")
    );
}

#[test]
fn producer_ids_are_never_allocated_twice() {
    let mut state = MetadataState::default();
    let first = state.allocate_producer_ids();
    state.apply(&first).expect("it fits");
    let second = state.allocate_producer_ids();
    assert_eq!(
        second,
        MetadataRecord::ProducerIdsAllocated {
            first: 1000,
            end: 2000
        }
    );
    assert!(state.apply(&first).is_err());
}

/// Partition 0 after broker 1 came back with a `loss`. Only broker 1 was in sync; 2 and 3 lagged.
fn after_the_loss_of_the_only_one_in_sync(loss: Loss, adding: &[BrokerId]) -> PartitionState {
    let mut state = MetadataState::default();
    let new = NewTopic {
        partitions: 1,
        replication: 3,
        ..NewTopic::named("t")
    };
    create(&mut state, &new).expect("a good topic");
    let id = state.topic("t").expect("it is there").id;
    let lagged = MetadataRecord::PartitionChanged {
        id,
        partition: 0,
        state: PartitionState {
            in_sync: vec![BrokerId(1)],
            partition_epoch: 1,
            adding: adding.to_vec(),
            leader: Some(BrokerId(1)),
            ..PartitionState::new(BROKERS.to_vec(), BROKERS)
        },
    };
    state.apply(&lagged).expect("it fits");
    for record in state.remove_lost_replicas(BrokerId(1), loss, &|_, _| true) {
        state.apply(&record).expect("it fits");
    }
    state.topic("t").expect("it is there").partitions[0].clone()
}

#[test]
fn a_broker_that_lost_its_disk_cannot_rejoin_the_isr_with_its_old_incarnation() {
    let mut state = MetadataState::default();
    for id in BROKERS {
        let mut broker = BrokerState::started(*id, 7);
        broker.fenced = false;
        let broker = Arc::new(broker);
        state
            .apply(&MetadataRecord::BrokerRegistered { broker })
            .expect("it fits");
    }
    let new = NewTopic {
        partitions: 1,
        replication: 3,
        ..NewTopic::named("t")
    };
    create(&mut state, &new).expect("a good topic");
    let topic = Arc::clone(state.topic("t").expect("it is there"));
    let leader = topic.partitions[0].leader.expect("all brokers are live");
    let lost = BROKERS.iter().find(|id| **id != leader).expect("others");
    let mut records: Vec<MetadataRecord> = state
        .invalidate_incarnations(*lost, "b:1")
        .into_iter()
        .collect();
    records.extend(state.remove_lost_replicas(*lost, Loss::Total, &|_, _| true));
    for record in &records {
        state.apply(record).expect("it fits");
    }
    assert_eq!(state.invalidate_incarnations(*lost, "b:1"), None);
    let known = state.broker(*lost).expect("it registered");
    assert_eq!(&*known.address, "b:1", "where it is now");
    let now = &state.topic("t").expect("it is there").partitions[0];
    assert!(!now.in_sync.contains(lost));
    // The leader does not know of the lost disk yet: in its view all brokers have caught up.
    let change = highwater_types::IsrChange {
        topic: topic.id,
        partition: 0,
        leader_epoch: now.leader_epoch,
        partition_epoch: now.partition_epoch,
        in_sync: BROKERS.iter().map(|id| (*id, 7)).collect(),
    };
    let received = BROKERS.iter().copied().collect();
    let context = ElectionContext {
        broker_status: &|id| state.broker_status(id, &received),
        topic_config: &|_| ElectionConfig::clean(2),
    };
    let response = state.alter_isr(leader, &change, &context);
    assert_eq!(response, Err(AlterIsrError::Ineligible));
}

#[test]
fn cancelling_a_reassignment_bumps_the_leader_epoch() {
    let mut state = MetadataState::default();
    for id in BROKERS {
        let broker = Arc::new(BrokerState::started(*id, 7));
        state
            .apply(&MetadataRecord::BrokerRegistered { broker })
            .expect("it fits");
    }
    let new = NewTopic {
        assignments: vec![Assignment {
            partition: 0,
            brokers: vec![1, 2],
        }],
        ..NewTopic::named("t")
    };
    create(&mut state, &new).expect("a good topic");
    let id = state.topic("t").expect("it is there").id;
    let context = ElectionContext {
        broker_status: &|_| BrokerStatus::Live,
        topic_config: &|_| ElectionConfig::clean(1),
    };
    let mut epochs = Vec::new();
    for target in [Some(vec![3, 2]), None, Some(vec![3, 2])] {
        let record = state
            .reassign(&Reassignment::new(id, 0, target), &context)
            .expect("allowed");
        state.apply(&record.expect("a change")).expect("it fits");
        let partition = &state.topic("t").expect("it is there").partitions[0];
        epochs.push(partition.leader_epoch.0);
    }
    assert_eq!(
        epochs,
        [0, 1, 1],
        "the cancellation deleted the log of broker 3"
    );
}

#[test]
fn a_cancelled_reassignment_keeps_an_added_replica_with_one_of_the_last_copies() {
    let mut state = with_topic("t");
    let id = state.topic("t").expect("it is there").id;
    let [one, two, three] = [1, 2, 3].map(BrokerId);
    let moving = PartitionState {
        replicas: vec![one, two, three],
        in_sync: vec![one],
        eligible: vec![three],
        adding: vec![three],
        leader: Some(one),
        partition_epoch: 1,
        ..PartitionState::default()
    };
    let moved = MetadataRecord::PartitionChanged {
        id,
        partition: 0,
        state: moving,
    };
    state.apply(&moved).expect("it fits");
    let context = ElectionContext {
        broker_status: &|broker| match broker {
            BrokerId(1) => BrokerStatus::Live,
            _ => BrokerStatus::Fenced,
        },
        topic_config: &|_| ElectionConfig::clean(2),
    };
    let record = state
        .reassign(&Reassignment::new(id, 0, None), &context)
        .expect("allowed");
    state.apply(&record.expect("a change")).expect("it fits");
    let after = &state.topic("t").expect("it is there").partitions[0];
    assert_eq!(
        (&after.removing[..], &after.eligible[..]),
        (&[three][..], &[three][..])
    );
}

/// The state after an election in which all brokers are live.
fn elected(state: &PartitionState, is_unclean: bool) -> PartitionState {
    let config = ElectionConfig {
        allows_unclean_election: is_unclean,
        ..ElectionConfig::clean(1)
    };
    let elected = state.next_leader_and_isr(&|_| BrokerStatus::Live, config, None);
    elected.unwrap_or_else(|| state.clone())
}

#[test]
fn an_empty_disk_never_leads_while_others_have_anything() {
    let after = after_the_loss_of_the_only_one_in_sync(Loss::Total, &[]);
    assert_eq!((after.leader, after.leader_epoch), (None, LeaderEpoch(1)));
    assert_eq!(elected(&after, false), after, "the disk may come back");
    assert_eq!(elected(&after, true).in_sync, [BrokerId(2), BrokerId(3)]);
    let after = after_the_loss_of_the_only_one_in_sync(Loss::Total, &[BrokerId(2)]);
    assert_eq!(
        elected(&after, true).in_sync,
        [BrokerId(3)],
        "2 may have nothing yet"
    );
}

#[test]
fn the_last_known_replica_succeeds_a_leader_that_lost_its_disk() {
    let mut state = with_topic("t");
    let id = state.topic("t").expect("it is there").id;
    let [one, two, three] = [1, 2, 3].map(BrokerId);
    let broker = Arc::new(BrokerState {
        fenced: false,
        ..BrokerState::started(two, 7)
    });
    state
        .apply(&MetadataRecord::BrokerRegistered { broker })
        .expect("it fits");
    let last = PartitionState {
        replicas: vec![one, two, three],
        in_sync: vec![three],
        last_known: Some(two),
        partition_epoch: 1,
        ..PartitionState::default()
    };
    let changed = MetadataRecord::PartitionChanged {
        id,
        partition: 0,
        state: last,
    };
    state.apply(&changed).expect("it fits");
    // Broker 2 also lost power, and with it its unsynced records.
    for (broker, loss) in [(two, Loss::Partial), (three, Loss::Total)] {
        for record in state.remove_lost_replicas(broker, loss, &|_, _| true) {
            state.apply(&record).expect("it fits");
        }
    }
    let after = elected(&state.topic("t").expect("it is there").partitions[0], true);
    assert_eq!(
        after.in_sync,
        [two],
        "the first one may lack nearly everything"
    );
    assert!(after.unclean_epoch > LeaderEpoch(0));
}

/// Without the unclean epoch, the empty log would reject existing producers forever, because they
/// continue their old sequence numbers.
#[test]
fn a_sole_replica_with_an_empty_disk_leads_only_after_an_unclean_election() {
    let mut state = with_topic("t");
    let leader = state.topic("t").expect("it is there").partitions[0].replicas[0];
    for record in state.remove_lost_replicas(leader, Loss::Total, &|_, _| true) {
        state.apply(&record).expect("it fits");
    }
    let waiting = &state.topic("t").expect("it is there").partitions[0];
    assert_eq!(elected(waiting, false).leader, None);
    let after = elected(waiting, true);
    assert_eq!(
        (after.leader, &after.in_sync[..]),
        (Some(leader), &[leader][..])
    );
    assert!(after.unclean_epoch > LeaderEpoch(0));
}

#[test]
fn the_last_isr_member_stays_leader_after_losing_unsynced_records() {
    let after = after_the_loss_of_the_only_one_in_sync(Loss::Partial, &[]);
    assert_eq!(
        (after.leader, after.leader_epoch),
        (Some(BrokerId(1)), LeaderEpoch(0))
    );
}
