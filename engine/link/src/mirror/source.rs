//! What all requests to the source of a pull link share.

use std::ops::RangeInclusive;

use highwater_kafka_client::{Client, ClientError};
use highwater_types::escaped;
use kafka_protocol::ResponseError;
use kafka_protocol::protocol::{Request, StrBytes};

/// The topics or groups in one request, or the requests that are pipelined if each has only one.
pub(super) const NAMES_PER_REQUEST: usize = 100;
/// The longest name that is shown in full. It is above the limit for a topic.
const SHOWN_BYTES_MAX: usize = 256;
/// Why a topic, partition or group that was requested has no result.
pub(super) const OMITTED: &str = "the source has omitted it from a response";

/// Sends `request` to the source's `broker`.
pub(super) async fn call<Q: Request + 'static>(
    client: &Client,
    broker: i32,
    request: &Q,
    versions: RangeInclusive<i16>,
) -> Result<Q::Response, ClientError> {
    let connection = client.connection(broker).await?;
    connection.call(request, versions).await
}

/// Describes Kafka's error `code` as the cause of a failure.
pub(super) fn error_text(code: i16) -> String {
    match ResponseError::try_from_code(code) {
        Some(error) => format!("the source responds with {error:?}"),
        None => "the source's response is invalid".to_owned(),
    }
}

/// A name from the source, as it may be shown.
pub(super) fn shown(name: &str) -> String {
    escaped(&name[..name.floor_char_boundary(SHOWN_BYTES_MAX)], &[])
}

/// `name` as a field of a request.
pub(super) fn wire<T: From<StrBytes>>(name: &str) -> T {
    StrBytes::from_string(name.to_owned()).into()
}
