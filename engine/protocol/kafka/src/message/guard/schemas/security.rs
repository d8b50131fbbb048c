//! Layouts of the requests for SASL, ACLs, SCRAM credentials and delegation tokens.

use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_delegation_token_request::CreatableRenewers;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;

use super::super::schema::{Field, I8, I32, I64, Kind, Struct, always, array, plain, since};

const STRING: Field = always(Kind::String);
const BYTES: Field = always(Kind::Bytes);

pub(super) static SASL_HANDSHAKE: Struct = plain(&[STRING]);
pub(super) static SASL_AUTHENTICATE: Struct = plain(&[BYTES]);

/// Also the layout of an ACL to create, and of a filter of DeleteAcls.
pub(super) static DESCRIBE_ACLS: Struct = plain(&[
    always(I8),
    STRING,
    always(I8),
    STRING,
    STRING,
    always(I8),
    always(I8),
]);
pub(super) static CREATE_ACLS: Struct =
    plain(&[always(array::<AclCreation>(&Kind::Struct(&DESCRIBE_ACLS)))]);
pub(super) static DELETE_ACLS: Struct = plain(&[always(array::<DeleteAclsFilter>(&Kind::Struct(
    &DESCRIBE_ACLS,
)))]);

pub(super) static DESCRIBE_USER_SCRAM_CREDENTIALS: Struct =
    plain(&[always(array::<UserName>(&Kind::Struct(&USER)))]);
static USER: Struct = plain(&[STRING]);

pub(super) static ALTER_USER_SCRAM_CREDENTIALS: Struct = plain(&[
    always(array::<ScramCredentialDeletion>(&Kind::Struct(&DELETION))),
    always(array::<ScramCredentialUpsertion>(&Kind::Struct(&UPSERTION))),
]);
static DELETION: Struct = plain(&[STRING, always(I8)]);
static UPSERTION: Struct = plain(&[STRING, always(I8), always(I32), BYTES, BYTES]);

pub(super) static CREATE_DELEGATION_TOKEN: Struct = plain(&[
    since(3, Kind::String),
    since(3, Kind::String),
    always(array::<CreatableRenewers>(&Kind::Struct(&PRINCIPAL))),
    always(I64),
]);
pub(super) static RENEW_DELEGATION_TOKEN: Struct = plain(&[BYTES, always(I64)]);
pub(super) static EXPIRE_DELEGATION_TOKEN: Struct = plain(&[BYTES, always(I64)]);
pub(super) static DESCRIBE_DELEGATION_TOKEN: Struct =
    plain(&[always(array::<DescribeDelegationTokenOwner>(
        &Kind::Struct(&PRINCIPAL),
    ))]);
static PRINCIPAL: Struct = plain(&[STRING, STRING]);
