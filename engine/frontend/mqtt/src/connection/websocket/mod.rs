//! MQTT over WebSocket. Source: RFC 6455; MQTT 5, chapter 6.
//!
//! ```text
//!  socket --> WebSocketReader --> connection --> WebSocketWriter --> Output --> socket
//!                   +------ Ping ------> pong loop --------------------^
//! ```
//! The adapter streams: it unmasks payloads in the connection's read buffer, and never collects a
//! frame or a message. So frames and packets need not be aligned, a frame's declared length costs
//! no memory, and the limits of a TCP connection apply unchanged.

mod frame;
#[cfg(debug_assertions)]
pub(crate) mod fuzz;
mod handshake;
mod stream;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_broker::{Accepted, ClientConnection};
use highwater_metadata::settings::{self, HostNames, OriginPolicy};
use highwater_protocol_mqtt::ReasonCode;
use highwater_runtime::task::{LocalBoxFuture, select_biased, timeout};
use highwater_runtime::{Listener, Reader, Writer};

use crate::connection;
use crate::frontend::{Hub, MqttFrontend};
use handshake::Rejection;

/// How long a rejected connection discards input, so that a reset does not destroy the response.
const LINGER: Duration = Duration::from_secs(1);

/// The buffer space for discarded input.
const READ_BYTES: usize = 1 << 10;

impl MqttFrontend {
    /// Sets the names by which web pages may reach the WebSocket listeners.
    pub fn set_host_names(&self, names: HostNames) {
        *self.ctx.host_names.lock() = Arc::new(names);
    }
}

impl Hub {
    /// Serves the WebSocket connections of `listener` until the broker stops.
    pub fn serve_websocket(
        self: Rc<Self>,
        listener: (Arc<settings::Listener>, Listener),
    ) -> LocalBoxFuture<'static, ()> {
        Box::pin(async move {
            let (broker, runtime) = (Arc::clone(&self.ctx.broker), self.runtime().clone());
            self.ctx.add_listener(&listener.0);
            let serve = move |reader, writer, client, entry| {
                serve(Rc::clone(&self), reader, writer, client, entry)
            };
            broker.accept(runtime, listener, serve).await;
        })
    }
}

/// Upgrades one connection, and serves MQTT on it until either side closes it.
async fn serve(
    hub: Rc<Hub>,
    mut reader: Reader,
    mut writer: Writer,
    client: Accepted,
    entry: Arc<ClientConnection>,
) {
    let (peer, accepted_at) = (client.peer, hub.runtime().mono());
    let Some(early) = Box::pin(upgrade(&hub, &mut reader, &mut writer, &client)).await else {
        return;
    };
    let (reader, writer, output) = stream::split(reader, writer, early);
    let client = (client, accepted_at);
    let connection = Box::pin(connection::serve(
        Rc::clone(&hub),
        reader,
        writer,
        client,
        (entry, None),
    ));
    select_biased(connection, output.send_pongs()).await;
    if let Some(error) = output.frame_error() {
        hub.ctx.client_log.unsupported(peer, "", error.text());
    }
}

/// Responds to the upgrade request. Returns the bytes that followed it, or `None` if the connection
/// must be closed.
async fn upgrade(
    hub: &Hub,
    reader: &mut Reader,
    writer: &mut Writer,
    Accepted { peer, listener, .. }: &Accepted,
) -> Option<Bytes> {
    let (runtime, settings) = (hub.runtime(), hub.ctx.security.settings());
    let host_names = Arc::clone(&hub.ctx.host_names.lock());
    let origins = OriginPolicy {
        has_sasl: listener.requires_sasl(),
        has_tls: listener.security.has_tls(),
        allowed: &settings.websocket_origins,
        host_names: &host_names,
        peer: peer.ip(),
    };
    let len_max = if listener.security.has_sasl() {
        handshake::REQUEST_BYTES_MAX.min(settings.login_bytes_max)
    } else {
        handshake::REQUEST_BYTES_MAX
    };
    let limit = connection::connect_timeout(hub);
    let request = timeout(runtime, limit, read_request(reader, len_max, origins)).await;
    let rejection = match request.unwrap_or(Some(Err(Rejection::TimedOut)))? {
        Ok((response, early)) => {
            let mut parts = vec![response.into()];
            let written = timeout(runtime, limit, writer.write_all(&mut parts)).await;
            return written?.ok().map(|()| early);
        }
        Err(rejection) => rejection,
    };
    let (log, text) = (&hub.ctx.client_log, rejection.text());
    match &rejection {
        Rejection::Origin(origin) => {
            log.closed(
                *peer,
                "",
                ReasonCode::BANNED,
                format_args!("{text}: {origin:?}"),
            );
        }
        _ => log.unsupported(*peer, "", text),
    }
    let respond = async {
        let mut parts = vec![rejection.response().into()];
        writer.write_all(&mut parts).await?;
        writer.shutdown().await?;
        stream::discard(reader, &mut BytesMut::with_capacity(READ_BYTES)).await
    };
    // The connection is closed either way.
    timeout(runtime, LINGER, respond).await;
    None
}

/// Returns the response to the upgrade request and the bytes that followed the request, or `None`
/// if the client has closed the connection.
async fn read_request(
    reader: &mut Reader,
    len_max: usize,
    origins: OriginPolicy<'_>,
) -> Option<Result<(String, Bytes), Rejection>> {
    let mut input = highwater_runtime::ReadBuffer::default();
    loop {
        let seen = input.len();
        let is_read = connection::read_within(reader, &mut input, len_max).await;
        is_read.then_some(())?;
        // A request that arrives byte by byte is parsed once per line.
        let is_too_large = input.len() >= len_max;
        if seen > 0 && !is_too_large && !input[seen..].contains(&b'\n') {
            continue;
        }
        if let Some(result) = handshake::accept(&input, len_max, origins).transpose() {
            let rest = |len| Bytes::copy_from_slice(&input[len..]);
            return Some(result.map(|(response, len)| (response, rest(len))));
        }
    }
}
