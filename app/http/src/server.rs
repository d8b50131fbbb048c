//! Serves HTTP/1.1 on the connections that the process accepts.

use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;

use highwater_metadata::settings::{HostNames, HttpSettings};
use highwater_server::logins::Accepted;
use highwater_types::{BrokerId, Principal};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::connections::Connection;
use crate::dispatch::Dispatcher;
use crate::engine::spawn;
use crate::{Engines, Lifecycle};

/// The maximum size of a request's line and headers.
const HEADER_BYTES_MAX: usize = 32 << 10;

/// The configuration of a broker's HTTP listeners.
pub struct HttpConfig {
    /// This broker's id.
    pub broker: BrokerId,
    /// The settings.
    pub settings: HttpSettings,
    /// The names that a request without a login may have in `Host`.
    pub host_names: HostNames,
    /// Whether any listener of the broker, of any protocol, authenticates its clients.
    pub has_logins: bool,
    /// The port of the first MQTT listener.
    pub mqtt_port: Option<u16>,
    /// The maximum number of open connections, at least 16. The limits on concurrent requests are
    /// fractions of it.
    pub connections_max: usize,
}

/// The bytes of a connection, after any decryption.
pub trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// The TLS handshake of a connection. It yields `None` if it failed, and has then logged why.
pub type Handshake = Pin<Box<dyn Future<Output = Option<(Box<dyn Stream>, Accepted)>>>>;

/// Serves the connections of a broker's HTTP listeners, in tasks of the current `LocalSet`.
pub struct HttpServer {
    dispatcher: Rc<Dispatcher>,
}

impl HttpServer {
    /// Probes and static files are served at once, and the rest when `engines` are attached.
    #[must_use]
    pub fn new(config: HttpConfig, lifecycle: Lifecycle, engines: Engines) -> Self {
        Self {
            dispatcher: Rc::new(Dispatcher::new(config, lifecycle, engines)),
        }
    }

    /// Spawns the task that serves a new connection from `address`.
    pub fn serve(&self, address: IpAddr, handshake: Handshake) {
        let Some(connection) = self
            .dispatcher
            .connections
            .admit(Principal::address(address))
        else {
            return;
        };
        let dispatcher = Rc::clone(&self.dispatcher);
        spawn(Box::pin(async move {
            tokio::select! {
                () = serve_requests(handshake, &dispatcher, &connection) => {}
                () = connection.expired() => {}
            }
        }));
    }
}

async fn serve_requests(handshake: Handshake, dispatcher: &Dispatcher, connection: &Connection) {
    let Some((stream, client)) = handshake.await else {
        return;
    };
    let client = &client;
    let service = service_fn(|request| async move {
        connection.touch();
        let response = dispatcher.respond(request, client, connection).await;
        connection.touch();
        Ok::<_, Infallible>(response)
    });
    let mut http = http1::Builder::new();
    // With `writev`, hyper keeps a body until it is sent, and does not copy it.
    http.max_buf_size(HEADER_BYTES_MAX).writev(true);
    // [`Connection::expired`] has the timeouts.
    http.header_read_timeout(None);
    if let Err(error) = http.serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!("closed the HTTP connection of {}: {error}", client.peer);
    }
}
