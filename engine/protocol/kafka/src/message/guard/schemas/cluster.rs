//! Layouts of the requests for leader election, reassignment, features and the metadata quorum.

use kafka_protocol::messages::add_raft_voter_request::Listener;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::describe_quorum_request as quorum;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;

use super::super::schema::{
    BOOL, I8, I16, I32, I32S, ID, Kind, Struct, always, array, plain, since, until,
};

pub(super) static ELECT_LEADERS: Struct = plain(&[
    since(1, I8),
    always(array::<TopicPartitions>(&Kind::Struct(&NAMED_PARTITIONS))),
    always(I32),
]);
static NAMED_PARTITIONS: Struct = plain(&[always(Kind::String), always(I32S)]);

pub(super) static ALTER_PARTITION_REASSIGNMENTS: Struct = plain(&[
    always(I32),
    since(1, BOOL),
    always(array::<ReassignableTopic>(&Kind::Struct(
        &REASSIGNABLE_TOPIC,
    ))),
]);
static REASSIGNABLE_TOPIC: Struct = plain(&[
    always(Kind::String),
    always(array::<ReassignablePartition>(&Kind::Struct(
        &REASSIGNABLE_PARTITION,
    ))),
]);
static REASSIGNABLE_PARTITION: Struct = plain(&[always(I32), always(I32S)]);

pub(super) static DESCRIBE_QUORUM: Struct = plain(&[always(array::<quorum::TopicData>(
    &Kind::Struct(&QUORUM_TOPIC),
))]);
static QUORUM_TOPIC: Struct = plain(&[
    always(Kind::String),
    always(array::<quorum::PartitionData>(&Kind::Struct(&NUMBERED))),
]);
static NUMBERED: Struct = plain(&[always(I32)]);

pub(super) static UPDATE_FEATURES: Struct = plain(&[
    always(I32),
    always(array::<FeatureUpdateKey>(&Kind::Struct(&FEATURE_UPDATE))),
    since(1, BOOL),
]);
static FEATURE_UPDATE: Struct = plain(&[
    always(Kind::String),
    always(I16),
    until(0, BOOL),
    since(1, I8),
]);

pub(super) static UNREGISTER_BROKER: Struct = plain(&[always(I32)]);

pub(super) static ADD_RAFT_VOTER: Struct = plain(&[
    always(Kind::String),
    always(I32),
    always(I32),
    always(ID),
    always(array::<Listener>(&Kind::Struct(&LISTENER))),
]);
static LISTENER: Struct = plain(&[always(Kind::String), always(Kind::String), always(I16)]);

pub(super) static REMOVE_RAFT_VOTER: Struct =
    plain(&[always(Kind::String), always(I32), always(ID)]);
