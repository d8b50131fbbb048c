//! What another broker or the command line sends.

use bytes::Bytes;
use highwater_frontend_kafka::peer::*;
use highwater_frontend_mqtt::peer::*;
use highwater_link::peer::*;
use highwater_log::Log;
use highwater_protocol_admin::health::DescribeHealth;
use highwater_protocol_admin::links::*;
use highwater_protocol_admin::*;
use highwater_protocol_kafka::message::produce_response;
use highwater_protocol_peer::*;
use highwater_record::StagedBatch;
use highwater_server::peer::*;
use highwater_sim_runtime::TestRuntime;
use highwater_types::LeaderEpoch;

use crate::log::{self, NOW_MS};
use crate::{Decoder, checksums};

/// The decoders of this target.
pub const DECODERS: &[Decoder] = &[
    Decoder::new("peer-hello", hello),
    Decoder::new("peer-frame", frame),
    Decoder::new("admin-frame", |input| {
        decode_request(Bytes::copy_from_slice(input)).is_ok()
    }),
    Decoder::new("peer-message", message),
    Decoder::new("raft-message", highwater_quorum::fuzz::message),
    Decoder::new("produce-response", forwarded_response),
    Decoder::new("forwarded-batch", forwarded_batch).with_mib(4),
    Decoder::new("replicated-batches", replicated_batches).with_mib(4),
    // The columns, the batches and the result may each have the size of a frame.
    Decoder::new("compressed-fetch", highwater_broker::fuzz::compressed_fetch)
        .with_mib(3 * (PEER_FRAME_BYTES_MAX >> 20)),
];

fn hello(input: &[u8]) -> bool {
    let may_be_hello = Hello::may_start_with(input);
    let hello = input.first_chunk().and_then(Hello::decode);
    hello
        .inspect(|it| assert!(may_be_hello && input.starts_with(&it.encode())))
        .is_some()
}

fn frame(input: &[u8]) -> bool {
    let Some((prefix, frame)) = input.split_first_chunk() else {
        return false;
    };
    assert!(peer_frame_len(*prefix).unwrap_or(0) <= PEER_FRAME_BYTES_MAX);
    let decoded = Frame::decode(Bytes::copy_from_slice(frame));
    let again = match &decoded {
        Ok(Frame::Notice(notice)) => Frame::encode_notice(notice),
        Ok(Frame::Route(route)) => Ok(Frame::encode_route(route)),
        Ok(Frame::Response {
            id,
            key,
            response: Err(why),
        }) => Frame::encode_response(*id, *key, &Err(why.clone())),
        _ => return decoded.is_ok(),
    };
    let again = Bytes::from(again.expect("it fits").concat());
    assert_eq!(Frame::decode(again.slice(PEER_LEN_BYTES..)), decoded);
    true
}

/// A request key, and the body of that request or of its response.
fn message(input: &[u8]) -> bool {
    const REQUESTS: &[fn(u16, &[u8]) -> bool] = &include!(concat!(env!("OUT_DIR"), "/requests.rs"));
    input.split_first_chunk().is_some_and(|(key, body)| {
        REQUESTS
            .iter()
            .any(|decode| decode(u16::from_be_bytes(*key), body))
    })
}

fn body_of<R: Request>(key: u16, body: &[u8]) -> bool {
    key == R::KEY && field::<R>(body) | field::<R::Response>(body)
}

fn field<T: Field>(input: &[u8]) -> bool {
    let Ok(value) = Input::decode(Bytes::copy_from_slice(input), T::take) else {
        return false;
    };
    let mut out = Output::new();
    value.put(&mut out);
    assert_eq!(out.into_parts().concat(), input);
    true
}

/// A version of Produce, and a response frame.
fn forwarded_response(input: &[u8]) -> bool {
    input.split_first().is_some_and(|(version, frame)| {
        produce_response::decode((*version).into(), Bytes::copy_from_slice(frame)).is_some()
    })
}

fn forwarded_batch(input: &[u8]) -> bool {
    let Ok(mut batch) = StagedBatch::from_bytes(&checksums::frames(input), log::crc_seed()) else {
        return false;
    };
    append(|log| log.append(&mut batch, LeaderEpoch(0), NOW_MS).is_ok())
}

fn replicated_batches(input: &[u8]) -> bool {
    let bytes = checksums::frames(input);
    append(|log| {
        log.append_replicated(&bytes, log.local().active_segment(), LeaderEpoch(9), NOW_MS)
            .is_ok()
    })
}

/// Runs `write` on an empty log, which must stay readable.
fn append(write: impl FnOnce(&mut Log) -> bool) -> bool {
    let runtime = TestRuntime::new(1);
    let mut log = log::create(&runtime, None);
    let is_accepted = write(&mut log);
    assert_eq!(log::read_all(&log).err(), None);
    is_accepted
}
