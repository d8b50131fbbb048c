//! Sends the command line's own requests to a Kafka listener.

use std::fmt::Debug;
use std::time::Duration;

use bytes::BytesMut;
use highwater_protocol_admin::{decode_response, encode_request};
use highwater_protocol_peer::{Request, Response};
use highwater_runtime::NetBackend;
use highwater_runtime::task::{Either, select_biased};

use super::sent;
use crate::cluster::process::PORT;
use crate::exec;
use crate::run::Run;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Sends `request` to broker `node` on a new connection; `None` if no response arrives.
pub(crate) async fn call<R: Request + Debug>(
    run: &Run,
    node: u8,
    request: &R,
) -> Option<Response<R>> {
    let exchange = async {
        let address = format!("10.0.0.{node}:{PORT}");
        let (mut reader, mut writer) = run.net.connect(&address, TIMEOUT).await.ok()?;
        writer
            .write_all(&mut encode_request(request, 0))
            .await
            .ok()?;
        sent::admin(&run.marks, request);
        let mut input = BytesMut::new();
        while input
            .first_chunk()
            .is_none_or(|len| input.len() < 4 + u32::from_be_bytes(*len) as usize)
        {
            input.reserve(4_096);
            reader.read(&mut input).await.ok().filter(|len| *len > 0)?;
        }
        // The response follows the length and the correlation id.
        decode_response::<R>(input.freeze().slice(8..)).ok()
    };
    match select_biased(exchange, exec::sleep(TIMEOUT)).await {
        Either::First(response) => response,
        Either::Second(()) => None,
    }
}
