//! Layouts of the responses about records, offsets and topics.

use kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::fetch_response::{
    AbortedTransaction, FetchableTopicResponse, PartitionData,
};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, NodeEndpoint, PartitionProduceResponse, TopicProduceResponse,
};

use super::super::schema::{
    BOOL, Field, I8, I16, I32, I32S, I64, ID, Kind, Struct, always, array, between, plain, since,
    tag, until,
};

const STRING: Field = always(Kind::String);

pub(super) static METADATA: Struct = plain(&[
    since(3, I32),
    always(array::<MetadataResponseBroker>(&Kind::Struct(&BROKER))),
    since(2, Kind::String),
    since(1, I32),
    always(array::<MetadataResponseTopic>(&Kind::Struct(&TOPIC))),
    between(8, 10, I32),
]);
const BROKER: Struct = plain(&[always(I32), STRING, always(I32), since(1, Kind::String)]);
static TOPIC: Struct = plain(&[
    always(I16),
    STRING,
    since(10, ID),
    since(1, BOOL),
    always(array::<MetadataResponsePartition>(&Kind::Struct(
        &PARTITION,
    ))),
    since(8, I32),
]);
static PARTITION: Struct = plain(&[
    always(I16),
    always(I32),
    always(I32),
    since(7, I32),
    always(I32S),
    always(I32S),
    since(5, I32S),
]);

/// Also the layout of Fetch's struct of the same name.
const ENDPOINTS: Kind = array::<NodeEndpoint>(&Kind::Struct(&BROKER));
static CURRENT_LEADER: Struct = plain(&[always(I32), always(I32)]);

pub(super) static PRODUCE: Struct = Struct {
    fields: &[
        always(array::<TopicProduceResponse>(&Kind::Struct(&PRODUCE_TOPIC))),
        always(I32),
    ],
    tags: &[tag(0, 10, ENDPOINTS)],
};
static PRODUCE_TOPIC: Struct = plain(&[
    until(12, Kind::String),
    since(13, ID),
    always(array::<PartitionProduceResponse>(&Kind::Struct(
        &PRODUCE_PARTITION,
    ))),
]);
static PRODUCE_PARTITION: Struct = Struct {
    fields: &[
        always(I32),
        always(I16),
        always(I64),
        always(I64),
        since(5, I64),
        since(
            8,
            array::<BatchIndexAndErrorMessage>(&Kind::Struct(&RECORD_ERROR)),
        ),
        since(8, Kind::String),
    ],
    tags: &[tag(0, 10, Kind::Struct(&CURRENT_LEADER))],
};
static RECORD_ERROR: Struct = plain(&[always(I32), STRING]);

pub(super) static INIT_PRODUCER_ID: Struct =
    plain(&[always(I32), always(I16), always(I64), always(I16)]);

pub(super) static CREATE_TOPICS: Struct = plain(&[
    always(I32),
    always(array::<CreatableTopicResult>(&Kind::Struct(&CREATED_TOPIC))),
]);
static CREATED_TOPIC: Struct = Struct {
    fields: &[
        STRING,
        since(7, ID),
        always(I16),
        STRING,
        since(5, I32),
        since(5, I16),
        since(
            5,
            array::<CreatableTopicConfigs>(&Kind::Struct(&CREATED_CONFIG)),
        ),
    ],
    tags: &[tag(0, 5, I16)],
};
static CREATED_CONFIG: Struct = plain(&[STRING, STRING, always(BOOL), always(I8), always(BOOL)]);

pub(super) static FETCH: Struct = Struct {
    fields: &[
        always(I32),
        since(7, I16),
        since(7, I32),
        always(array::<FetchableTopicResponse>(&Kind::Struct(&FETCH_TOPIC))),
    ],
    tags: &[tag(0, 16, ENDPOINTS)],
};
static FETCH_TOPIC: Struct = plain(&[
    until(12, Kind::String),
    since(13, ID),
    always(array::<PartitionData>(&Kind::Struct(&FETCH_PARTITION))),
]);
static FETCH_PARTITION: Struct = Struct {
    fields: &[
        always(I32),
        always(I16),
        always(I64),
        always(I64),
        since(5, I64),
        always(array::<AbortedTransaction>(&Kind::Struct(&ABORTED))),
        since(11, I32),
        always(Kind::Bytes),
    ],
    tags: &[
        tag(0, 12, Kind::Struct(&DIVERGING_EPOCH)),
        tag(1, 12, Kind::Struct(&CURRENT_LEADER)),
        tag(2, 12, Kind::Struct(&SNAPSHOT_ID)),
    ],
};
static ABORTED: Struct = plain(&[always(I64), always(I64)]);
static DIVERGING_EPOCH: Struct = plain(&[always(I32), always(I64)]);
static SNAPSHOT_ID: Struct = plain(&[always(I64), always(I32)]);

pub(super) static LIST_OFFSETS: Struct = plain(&[
    since(2, I32),
    always(array::<ListOffsetsTopicResponse>(&Kind::Struct(
        &OFFSETS_TOPIC,
    ))),
]);
static OFFSETS_TOPIC: Struct = plain(&[
    STRING,
    always(array::<ListOffsetsPartitionResponse>(&Kind::Struct(
        &OFFSET,
    ))),
]);
static OFFSET: Struct = plain(&[
    always(I32),
    always(I16),
    always(I64),
    always(I64),
    since(4, I32),
]);

pub(super) static EPOCH_OFFSETS: Struct = plain(&[
    always(I32),
    always(array::<OffsetForLeaderTopicResult>(&Kind::Struct(
        &EPOCH_TOPIC,
    ))),
]);
static EPOCH_TOPIC: Struct = plain(&[
    STRING,
    always(array::<EpochEndOffset>(&Kind::Struct(&EPOCH_END))),
]);
static EPOCH_END: Struct = plain(&[always(I16), always(I32), always(I32), always(I64)]);

pub(super) static DESCRIBE_CONFIGS: Struct = plain(&[
    always(I32),
    always(array::<DescribeConfigsResult>(&Kind::Struct(&RESOURCE))),
]);
static RESOURCE: Struct = plain(&[
    always(I16),
    STRING,
    always(I8),
    STRING,
    always(array::<DescribeConfigsResourceResult>(&Kind::Struct(
        &CONFIG,
    ))),
]);
static CONFIG: Struct = plain(&[
    STRING,
    STRING,
    always(BOOL),
    always(I8),
    always(BOOL),
    always(array::<DescribeConfigsSynonym>(&Kind::Struct(&SYNONYM))),
    since(3, I8),
    since(3, Kind::String),
]);
static SYNONYM: Struct = plain(&[STRING, STRING, always(I8)]);
