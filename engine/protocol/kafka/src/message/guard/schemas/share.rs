//! The layouts of the requests of share groups.

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic, ForgottenTopic,
};

use crate::message::guard::schema::{
    BOOL, I8, I32, I32S, I64, ID, Kind, STRINGS, Struct, always, array, plain, since,
};

pub(super) static HEARTBEAT: Struct = plain(&[
    always(Kind::String),
    always(Kind::String),
    always(I32),
    always(Kind::String),
    always(STRINGS),
]);

pub(super) static DESCRIBE: Struct = plain(&[always(STRINGS), always(BOOL)]);

pub(super) static FETCH: Struct = plain(&[
    always(Kind::String),
    always(Kind::String),
    always(I32),
    always(I32),
    always(I32),
    always(I32),
    always(I32),
    always(I32),
    since(2, I8),
    since(2, BOOL),
    always(array::<FetchTopic>(&Kind::Struct(&TOPIC))),
    always(array::<ForgottenTopic>(&Kind::Struct(&FORGOTTEN))),
]);
static TOPIC: Struct = plain(&[
    always(ID),
    always(array::<FetchPartition>(&Kind::Struct(&PARTITION))),
]);
static PARTITION: Struct = plain(&[
    always(I32),
    always(array::<AcknowledgementBatch>(&Kind::Struct(&BATCH))),
]);
static BATCH: Struct = plain(&[always(I64), always(I64), always(array::<i8>(&I8))]);
static FORGOTTEN: Struct = plain(&[always(ID), always(I32S)]);

/// The topics have the same layout and size as those of ShareFetch.
pub(super) static ACKNOWLEDGE: Struct = plain(&[
    always(Kind::String),
    always(Kind::String),
    always(I32),
    since(2, BOOL),
    always(array::<FetchTopic>(&Kind::Struct(&TOPIC))),
]);

pub(super) static DESCRIBE_OFFSETS: Struct = plain(&[always(array::<
    DescribeShareGroupOffsetsRequestGroup,
>(&Kind::Struct(&DESCRIBED_GROUP)))]);
static DESCRIBED_GROUP: Struct = plain(&[
    always(Kind::String),
    always(array::<DescribeShareGroupOffsetsRequestTopic>(
        &Kind::Struct(&DESCRIBED_TOPIC),
    )),
]);
static DESCRIBED_TOPIC: Struct = plain(&[always(Kind::String), always(I32S)]);

pub(super) static ALTER_OFFSETS: Struct = plain(&[
    always(Kind::String),
    always(array::<AlterShareGroupOffsetsRequestTopic>(&Kind::Struct(
        &ALTERED_TOPIC,
    ))),
]);
static ALTERED_TOPIC: Struct = plain(&[
    always(Kind::String),
    always(array::<AlterShareGroupOffsetsRequestPartition>(
        &Kind::Struct(&ALTERED_PARTITION),
    )),
]);
static ALTERED_PARTITION: Struct = plain(&[always(I32), always(I64)]);

pub(super) static DELETE_OFFSETS: Struct = plain(&[
    always(Kind::String),
    always(array::<DeleteShareGroupOffsetsRequestTopic>(&Kind::Struct(
        &DELETED_TOPIC,
    ))),
]);
static DELETED_TOPIC: Struct = plain(&[always(Kind::String)]);
