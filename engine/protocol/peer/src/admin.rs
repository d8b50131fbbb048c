//! The requests of the command line that Kafka's protocol has no API for. They use the Kafka
//! listener, under an API key that ApiVersions does not list.
//!
//! ```text
//! request   len u32 | api_key u16 | version u16 | correlation_id u32 | admin call
//! response  len u32 | correlation_id u32 | reply
//! ```
//! Only an [`AdminCall`] can be decoded here, so a client cannot make the calls of a broker.

use bytes::Bytes;
use highwater_types::{BrokerId, Offset};

use crate::fields::{Field, Input, Output};
use crate::{BadFrame, BadReason, PEER_LEN_BYTES, PEER_VERSION, PeerRejection, Reply};

/// The API key, `HW`, as the first bytes of a request. It is far above Kafka's keys.
pub const ADMIN_API_KEY: [u8; 2] = *b"HW";

/// The API key, the version and the correlation id.
const HEADER_BYTES: usize = 8;

/// A request from the command line, which any broker handles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminCall {
    /// Requests the mapping rules as the receiver knows them.
    DescribeMapping,
    /// Requests the next stored sessions of the cluster, ordered by client id.
    ListSessions {
        /// The page starts after this client id; empty for the first page.
        after: String,
    },
    /// Requests the stored session of this client id.
    DescribeSession(String),
    /// Ends the stored session of this client id, as a clean start does.
    DeleteSession(String),
    /// Asks how the receiver would decide on an operation.
    Authorize(AccessQuery),
    /// Sends [`crate::MqttCall::SkipRetained`] to the leader of `__mqtt_retained`.
    SkipRetained {
        /// The name of a mapped topic.
        topic: String,
        /// The partition.
        partition: u32,
        /// The offset at which the copy continues.
        before: Offset,
    },
}

/// An operation of a user on a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessQuery {
    /// The user name, without `User:`.
    pub user: String,
    /// The user's IP address; `None` for that of the caller.
    pub host: Option<String>,
    /// The MQTT client id, for the placeholder `%c`.
    pub client_id: String,
    /// The code of the resource type, as in CreateAcls.
    pub resource_type: u8,
    /// The resource name, or an MQTT topic name or filter.
    pub name: String,
    /// The code of the operation, as in CreateAcls.
    pub operation: u8,
}

/// A stored session as of its last snapshot, which is up to a second old while it is connected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionDescription {
    /// The client id.
    pub client_id: String,
    /// The user to whom the session belongs, without `User:`; `ANONYMOUS` without a login.
    pub user: String,
    /// The broker of the current or last connection.
    pub broker: BrokerId,
    /// When the last connection ended, in ms since the Unix epoch; `None` while it is open.
    pub disconnected_ms: Option<i64>,
    /// For how many seconds the session outlives its connection; `u32::MAX` is forever.
    pub expiry_s: u32,
    /// The number of connections that the session has had.
    pub epoch: u32,
    /// Whether a will is stored.
    pub has_will: bool,
    /// The topic filters with their granted QoS.
    pub subscriptions: Vec<(String, u8)>,
    /// The messages to the client that are not acknowledged.
    pub in_flight_count: u32,
    /// The QoS 2 publishes of the client that wait for PUBREL.
    pub unreleased_count: u32,
    /// The QoS 1 and 2 messages that were not sent yet, without those of shared subscriptions.
    pub backlog: u64,
    /// Whether `backlog` is exact. If not, the log was too long or unavailable, and it is a lower
    /// bound.
    pub is_backlog_exact: bool,
    /// How many offsets were deleted before the session read them. Not all need have matched.
    pub deleted_offsets: u64,
}

/// The response to [`AdminCall::DescribeMapping`]. Rules have the syntax of `mqtt.mapping.rules`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MappingStatus {
    /// The rules that apply.
    pub active: String,
    /// The dynamic setting, if there is one. It differs from `active` until the controller acts.
    pub configured: Option<String>,
    /// The topics and partitions in which earlier rules still apply, because they are unavailable.
    pub pending: Vec<(String, u32)>,
}

impl AdminCall {
    /// Encodes the request, with its length prefix.
    #[must_use]
    pub fn encode_request(&self, correlation_id: u32) -> Vec<Bytes> {
        framed(|out| {
            (u16::from_be_bytes(ADMIN_API_KEY), PEER_VERSION).put(out);
            correlation_id.put(out);
            self.put(out);
        })
    }

    /// Decodes a request without its length prefix. Returns its correlation id, and the call or the
    /// rejection to respond with.
    ///
    /// # Errors
    /// [`BadFrame`]: close the connection.
    pub fn decode_request(frame: Bytes) -> Result<(u32, Result<Self, PeerRejection>), BadFrame> {
        let header = frame.slice(..frame.len().min(HEADER_BYTES));
        let ((_key, version), correlation_id): ((u16, u16), u32) = decode(header)?;
        let call = match version {
            PEER_VERSION => Ok(decode(frame.slice(HEADER_BYTES..))?),
            _ => Err(PeerRejection::Impossible(format!(
                "the command has protocol version {version} and the broker has {PEER_VERSION}; \
                 use the broker's release of highwater"
            ))),
        };
        Ok((correlation_id, call))
    }
}

impl Reply {
    /// Encodes the response to an [`AdminCall`], with its length prefix.
    #[must_use]
    pub fn encode_admin_response(&self, correlation_id: u32) -> Vec<Bytes> {
        framed(|out| {
            correlation_id.put(out);
            self.put(out);
        })
    }

    /// Decodes the response to an [`AdminCall`], from after its correlation id.
    ///
    /// # Errors
    /// [`BadFrame`]: close the connection.
    pub fn decode_admin_response(body: Bytes) -> Result<Self, BadFrame> {
        decode(body)
    }
}

fn framed(put: impl FnOnce(&mut Output)) -> Vec<Bytes> {
    let mut out = Output::new();
    0_u32.put(&mut out);
    put(&mut out);
    out.patch((out.len() - PEER_LEN_BYTES) as u32);
    out.into_parts()
}

fn decode<T: Field>(bytes: Bytes) -> Result<T, BadFrame> {
    let mut input = Input::new(bytes);
    let value = T::take(&mut input).and_then(|value| match input.left() {
        0 => Ok(value),
        left => Err(BadReason::Left(left)),
    });
    let at = input.at();
    value.map_err(|reason| BadFrame { at, reason })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_round_trips_unless_it_is_cut_or_has_another_version() {
        let call = AdminCall::DeleteSession("c".to_owned());
        let mut frame = call.encode_request(7).concat().split_off(PEER_LEN_BYTES);
        let decode = |bytes: &[u8]| AdminCall::decode_request(Bytes::copy_from_slice(bytes));
        assert!(frame.starts_with(&ADMIN_API_KEY));
        assert_eq!(decode(&frame), Ok((7, Ok(call))));
        assert!((0..frame.len()).all(|cut| decode(&frame[..cut]).is_err()));
        frame[3] += 1;
        let rejected = decode(&frame);
        assert!(matches!(rejected, Ok((7, Err(_)))), "{rejected:?}");
    }
}
