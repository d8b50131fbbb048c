//! Layouts of the responses that open a connection.

use kafka_protocol::messages::api_versions_response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};

use super::super::schema::{
    BOOL, I16, I32, I64, Kind, STRINGS, Struct, always, array, plain, since, tag,
};

pub(super) static API_VERSIONS: Struct = Struct {
    fields: &[
        always(I16),
        always(array::<ApiVersion>(&Kind::Struct(&API))),
        since(1, I32),
    ],
    tags: &[
        tag(0, 3, array::<SupportedFeatureKey>(&Kind::Struct(&FEATURE))),
        tag(1, 3, I64),
        tag(2, 3, array::<FinalizedFeatureKey>(&Kind::Struct(&FEATURE))),
        tag(3, 3, BOOL),
    ],
};
static API: Struct = plain(&[always(I16), always(I16), always(I16)]);
static FEATURE: Struct = plain(&[always(Kind::String), always(I16), always(I16)]);

pub(super) static SASL_HANDSHAKE: Struct = plain(&[always(I16), always(STRINGS)]);

pub(super) static SASL_AUTHENTICATE: Struct = plain(&[
    always(I16),
    always(Kind::String),
    always(Kind::Bytes),
    since(1, I64),
]);
