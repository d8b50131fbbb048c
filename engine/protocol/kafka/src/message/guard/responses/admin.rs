//! Layouts of the responses about users, ACLs, quotas and settings.

use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::list_config_resources_response::ConfigResource;

use super::super::schema::{Field, I8, I16, I32, I64, Kind, Struct, always, array, plain};

const STRING: Field = always(Kind::String);

pub(super) static ACLS: Struct = plain(&[
    always(I32),
    always(I16),
    STRING,
    always(array::<DescribeAclsResource>(&Kind::Struct(&ACL_RESOURCE))),
]);
static ACL_RESOURCE: Struct = plain(&[
    always(I8),
    STRING,
    always(I8),
    always(array::<AclDescription>(&Kind::Struct(&ACL))),
]);
static ACL: Struct = plain(&[STRING, STRING, always(I8), always(I8)]);

pub(super) static USERS: Struct = plain(&[
    always(I32),
    always(I16),
    STRING,
    always(array::<DescribeUserScramCredentialsResult>(&Kind::Struct(
        &USER,
    ))),
]);
static USER: Struct = plain(&[
    STRING,
    always(I16),
    STRING,
    always(array::<CredentialInfo>(&Kind::Struct(&CREDENTIAL))),
]);
static CREDENTIAL: Struct = plain(&[always(I8), always(I32)]);

pub(super) static QUOTAS: Struct = plain(&[
    always(I32),
    always(I16),
    STRING,
    always(array::<EntryData>(&Kind::Struct(&QUOTA_ENTRY))),
]);
static QUOTA_ENTRY: Struct = plain(&[
    always(array::<EntityData>(&Kind::Struct(&QUOTA_ENTITY))),
    always(array::<ValueData>(&Kind::Struct(&QUOTA_VALUE))),
]);
static QUOTA_ENTITY: Struct = plain(&[STRING, STRING]);
static QUOTA_VALUE: Struct = plain(&[STRING, always(I64)]);

pub(super) static CONFIG_RESOURCES: Struct = plain(&[
    always(I32),
    always(I16),
    always(array::<ConfigResource>(&Kind::Struct(&CONFIG_RESOURCE))),
]);
static CONFIG_RESOURCE: Struct = plain(&[STRING, always(I8)]);

pub(super) static ALTERED_CONFIGS: Struct = plain(&[
    always(I32),
    always(array::<AlterConfigsResourceResponse>(&Kind::Struct(
        &ALTERED,
    ))),
]);
static ALTERED: Struct = plain(&[always(I16), STRING, always(I8), STRING]);
