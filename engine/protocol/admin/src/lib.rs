//! The requests of the command line that Kafka's protocol has no API for. They are declared like peer
//! requests, but use the Kafka listener, under an API key that ApiVersions does not list. Any broker
//! handles them.
//!
//! ```text
//! request   len u32 | api_key u16 | version u16 | correlation_id u32 | key u16 | fields
//! response  len u32 | correlation_id u32 | is_rejected u8 | fields or rejection
//! ```

#![forbid(unsafe_code)]

mod clients;
pub mod health;
pub mod history;
pub mod link_summary;
pub mod links;
mod registry;
mod requests;
mod secrets;
pub mod sites;

use bytes::Bytes;
use highwater_protocol_peer::{
    AnyResponse, DecodeError, EncodedRequest, Field, Input, Output, PEER_LEN_BYTES, Request,
    Response,
};

pub use clients::{
    ClientCursor, ClientDescription, ClientFilter, ClientPage, DisconnectClients, ListClients,
};
pub use highwater_protocol_peer::{
    BackupProgress, BackupStatus, BrokerPlan, CancelRebalance, CreateBackup, DeleteBackup,
    DescribeBackup, DescribeRebalance, DescribeUpgrade, ListBackups, PartitionMove, PlanRebalance,
    RebalancePlan, RebalanceStatus, StartRebalance, TakeOverStore, VerifyBackup,
};
pub use registry::CallRegistry;
pub use requests::{
    AccessQuery, Authorization, CheckRecords, DeleteSession, DescribeDisconnect, DescribeMapping,
    DescribeRejected, DescribeSession, Disconnect, ListSessions, MappingStatus, RecordCheck,
    SessionDescription, SkipRejected, SkipRetained,
};
pub use secrets::{CompareSecrets, SaltedPassword};

/// The API key, `HW`, as the first bytes of a request. It is far above Kafka's keys.
pub const ADMIN_API_KEY: [u8; 2] = *b"HW";

/// A tagged field of AlterUserScramCredentials: the grace period in milliseconds, as a `u64`. A
/// request that has it may change both mechanisms of a user, which then change atomically.
pub const GRACE_PERIOD_TAG: i32 = 0x4857;

/// Encodes `request`, with its length prefix.
pub fn encode_request<R: Request>(request: &R, correlation_id: u32) -> Vec<Bytes> {
    framed(&|out| {
        (u16::from_be_bytes(ADMIN_API_KEY), R::VERSION).put(out);
        (correlation_id, R::KEY).put(out);
        request.put(out);
    })
}

/// Decodes the header of a request without its length prefix. Returns the correlation id too.
///
/// The key may be that of any peer request: the caller must reject those that are not for clients.
///
/// # Errors
/// [`DecodeError`]: close the connection.
pub fn decode_request(frame: Bytes) -> Result<(u32, EncodedRequest), DecodeError> {
    Input::decode(frame, |input| {
        let (_api_key, version) = <(u16, u16)>::take(input)?;
        let ((correlation_id, key), body) = (Field::take(input)?, input.rest());
        Ok((correlation_id, EncodedRequest { key, version, body }))
    })
}

/// Encodes `response`, with its length prefix.
pub fn encode_response(response: &AnyResponse, correlation_id: u32) -> Vec<Bytes> {
    framed(&|out| {
        (correlation_id, response.is_err()).put(out);
        match response {
            Ok(body) => body.encode(out),
            Err(rejection) => rejection.put(out),
        }
    })
}

/// Decodes the response to `R`, from after its correlation id.
///
/// # Errors
/// [`DecodeError`]: close the connection.
pub fn decode_response<R: Request>(body: Bytes) -> Result<Response<R>, DecodeError> {
    Input::decode(body, Field::take)
}

fn framed(put: &dyn Fn(&mut Output)) -> Vec<Bytes> {
    let mut out = Output::new();
    0_u32.put(&mut out);
    put(&mut out);
    out.patch((out.written() - PEER_LEN_BYTES) as u32);
    out.into_parts()
}

/// A tagged field of a SCRAM credential. In DescribeUserScramCredentials it is the salt, which any login
/// also shows. In an upsertion it is the password, salted with that: if it is the present one, the
/// credential stays.
pub const PRESENT_SALT_TAG: i32 = 0x4858;

/// A tagged field that makes a change a compare-and-set: the byte 0 if its subject must not exist, or 1 and
/// the value that it must have. Otherwise the error is INVALID_UPDATE_VERSION. `docs/format/peer.md` has
/// the requests and their values.
pub const EXPECTED_VALUE_TAG: i32 = 0x4859;

/// A tagged field of DescribeShareGroupOffsets. If a requested group has it, each partition of the response that
/// has a start offset has it too: the number of records that have failed and are not complete, as a `u64`.
pub const RETRYING_TAG: i32 = 0x485b;

/// A user property of an MQTT CONNECT. If the client id has a stored session or a will, the broker changes
/// nothing, and responds with the reason code 0x83.
pub const IF_UNUSED_PROPERTY: &str = "highwater.if-unused";

#[cfg(test)]
mod tests {
    use highwater_protocol_peer::PeerRejection;

    use super::*;

    #[test]
    fn a_request_round_trips_unless_it_is_truncated_or_has_another_version() {
        let request = DeleteSession {
            client_id: "c".to_owned(),
            user: None,
        };
        let mut frame = encode_request(&request, 7)
            .concat()
            .split_off(PEER_LEN_BYTES);
        let decode = |bytes: &[u8]| {
            let (id, request) = decode_request(Bytes::copy_from_slice(bytes)).ok()?;
            Some((id, request.decode::<DeleteSession>()))
        };
        assert!(frame.starts_with(&ADMIN_API_KEY));
        assert_eq!(decode(&frame), Some((7, Ok(request))));
        assert!((0..frame.len()).all(|len| decode(&frame[..len]).is_none_or(|it| it.1.is_err())));
        frame[3] += 1;
        assert_eq!(decode(&frame), Some((7, Err(PeerRejection::Unsupported))));
    }

    #[test]
    fn responses_and_rejections_round_trip() {
        for response in [Ok(true), Err(PeerRejection::Denied(8))] {
            let frame = encode_response(&response.clone().map(|it| Box::new(it) as _), 7).concat();
            let body = Bytes::from(frame).slice(8..);
            assert_eq!(decode_response::<DeleteSession>(body), Ok(response));
        }
    }
}
