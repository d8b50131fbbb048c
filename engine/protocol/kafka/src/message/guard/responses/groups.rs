//! Layouts of the responses about groups and their offsets.

use kafka_protocol::messages::consumer_group_describe_response::{
    DescribedGroup as ConsumerGroup, Member, TopicPartitions,
};
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as ShareGroup,
    DescribeShareGroupOffsetsResponsePartition as SharePartition,
    DescribeShareGroupOffsetsResponseTopic as ShareTopic,
};
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::read_share_group_state_response::{
    PartitionResult, ReadStateResult, StateBatch,
};

use super::super::schema::{
    Field, I8, I16, I32, I32S, I64, ID, Kind, STRINGS, Struct, always, array, between, plain,
    since, until,
};

const STRING: Field = always(Kind::String);

pub(super) static FIND_COORDINATOR: Struct = plain(&[
    since(1, I32),
    until(3, I16),
    between(1, 3, Kind::String),
    until(3, I32),
    until(3, Kind::String),
    until(3, I32),
    since(4, array::<Coordinator>(&Kind::Struct(&COORDINATOR))),
]);
static COORDINATOR: Struct = plain(&[
    STRING,
    always(I32),
    STRING,
    always(I32),
    always(I16),
    STRING,
]);

pub(super) static LIST_GROUPS: Struct = plain(&[
    since(1, I32),
    always(I16),
    always(array::<ListedGroup>(&Kind::Struct(&LISTED))),
]);
static LISTED: Struct = plain(&[
    STRING,
    STRING,
    since(4, Kind::String),
    since(5, Kind::String),
]);

pub(super) static DESCRIBE_GROUPS: Struct = plain(&[
    since(1, I32),
    always(array::<DescribedGroup>(&Kind::Struct(&CLASSIC_GROUP))),
]);
static CLASSIC_GROUP: Struct = plain(&[
    always(I16),
    since(6, Kind::String),
    STRING,
    STRING,
    STRING,
    STRING,
    always(array::<DescribedGroupMember>(&Kind::Struct(
        &CLASSIC_MEMBER,
    ))),
    since(3, I32),
]);
static CLASSIC_MEMBER: Struct = plain(&[
    STRING,
    since(4, Kind::String),
    STRING,
    STRING,
    always(Kind::Bytes),
    always(Kind::Bytes),
]);

pub(super) static CONSUMERS: Struct = plain(&[
    always(I32),
    always(array::<ConsumerGroup>(&Kind::Struct(&CONSUMER_GROUP))),
]);
static CONSUMER_GROUP: Struct = plain(&[
    always(I16),
    STRING,
    STRING,
    STRING,
    always(I32),
    always(I32),
    STRING,
    always(array::<Member>(&Kind::Struct(&CONSUMER))),
    always(I32),
]);
static CONSUMER: Struct = plain(&[
    STRING,
    STRING,
    STRING,
    always(I32),
    STRING,
    STRING,
    always(STRINGS),
    STRING,
    always(Kind::Struct(&ASSIGNMENT)),
    always(Kind::Struct(&ASSIGNMENT)),
    since(1, I8),
]);
static ASSIGNMENT: Struct = plain(&[always(array::<TopicPartitions>(&Kind::Struct(&ASSIGNED)))]);
static ASSIGNED: Struct = plain(&[always(ID), STRING, always(I32S)]);

pub(super) static OFFSET_FETCH: Struct = plain(&[
    since(3, I32),
    until(7, OFFSET_TOPICS),
    between(2, 7, I16),
    since(
        8,
        array::<OffsetFetchResponseGroup>(&Kind::Struct(&OFFSET_GROUP)),
    ),
]);
static OFFSET_GROUP: Struct = plain(&[STRING, always(OFFSET_TOPICS), always(I16)]);
/// The structs of version 8 are at least as large as those of the earlier versions.
const OFFSET_TOPICS: Kind = array::<OffsetFetchResponseTopics>(&Kind::Struct(&OFFSET_TOPIC));
const OFFSET_TOPIC: Struct = plain(&[
    STRING,
    always(array::<OffsetFetchResponsePartitions>(&Kind::Struct(
        &OFFSET,
    ))),
]);
const OFFSET: Struct = plain(&[always(I32), always(I64), since(5, I32), STRING, always(I16)]);

pub(super) static SHARE_OFFSETS: Struct = plain(&[
    always(I32),
    always(array::<ShareGroup>(&Kind::Struct(&SHARE_GROUP))),
]);
static SHARE_GROUP: Struct = plain(&[
    STRING,
    always(array::<ShareTopic>(&Kind::Struct(&SHARE_TOPIC))),
    always(I16),
    STRING,
]);
static SHARE_TOPIC: Struct = plain(&[
    STRING,
    always(ID),
    always(array::<SharePartition>(&Kind::Struct(&SHARE_PARTITION))),
]);
static SHARE_PARTITION: Struct = plain(&[
    always(I32),
    always(I64),
    always(I32),
    since(1, I64),
    always(I16),
    STRING,
]);

pub(super) static SHARE_STATES: Struct = plain(&[always(array::<ReadStateResult>(&Kind::Struct(
    &STATE_TOPIC,
)))]);
static STATE_TOPIC: Struct = plain(&[
    always(ID),
    always(array::<PartitionResult>(&Kind::Struct(&STATE_PARTITION))),
]);
static STATE_PARTITION: Struct = plain(&[
    always(I32),
    always(I16),
    STRING,
    always(I32),
    always(I64),
    always(array::<StateBatch>(&Kind::Struct(&STATE_BATCH))),
]);
static STATE_BATCH: Struct = plain(&[always(I64), always(I64), always(I8), always(I16)]);
