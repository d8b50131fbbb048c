//! Layouts of the requests for client quotas.

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;

use super::super::schema::{BOOL, I8, Kind, Struct, always, array, plain};

const F64: Kind = Kind::Fixed(8);

pub(super) static DESCRIBE_CLIENT_QUOTAS: Struct = plain(&[
    always(array::<ComponentData>(&Kind::Struct(&COMPONENT))),
    always(BOOL),
]);
static COMPONENT: Struct = plain(&[always(Kind::String), always(I8), always(Kind::String)]);

pub(super) static ALTER_CLIENT_QUOTAS: Struct = plain(&[
    always(array::<EntryData>(&Kind::Struct(&ENTRY))),
    always(BOOL),
]);
static ENTRY: Struct = plain(&[
    always(array::<EntityData>(&Kind::Struct(&ENTITY))),
    always(array::<OpData>(&Kind::Struct(&OP))),
]);
static ENTITY: Struct = plain(&[always(Kind::String), always(Kind::String)]);
static OP: Struct = plain(&[always(Kind::String), always(F64), always(BOOL)]);
