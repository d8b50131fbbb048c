//! The accept loop of all front ends, which enforces `max.connections`, the limits by address and
//! the connections' share of the file descriptors.

use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_metadata::acl::Identity;
use highwater_metadata::settings;
use highwater_runtime::task::timeout;
use highwater_runtime::{
    Listener, LogLimiter, NetError, Reader, Received, Runtime, Writer, interval, warn,
};
use highwater_types::{LimitExceeded, Principal};

use super::registry::LOGGED_IN;
use super::{ClientConnection, Connections};
use crate::base::counters::ListenerCounters;
use crate::clients::accepted::Accepted;
use crate::clients::proxy_protocol::{ProxyError, read_client_address};
use crate::clients::quotas::Admission;

/// At the limit, new connections wait in the listen backlog, as in Kafka: those of a fleet that
/// reconnects replace its old ones. They are rejected once none has found room for this long.
const FULL_TIMEOUT: Duration = Duration::from_secs(2);

/// The memory of an idle connection, and what each TLS library adds to it.
const KAFKA_BYTES: u16 = 5 << 10;
const MQTT_BYTES: u16 = 3_584;
const RUSTLS_BYTES: u16 = 5 << 10;
const OPENSSL_BYTES: u16 = 20 << 10;

/// Counts a connection until it is dropped.
struct OpenConnection {
    connections: Arc<Connections>,
    client: Arc<ClientConnection>,
    counters: Arc<ListenerCounters>,
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.counters.open.sub(1);
        self.connections.registry.lock().release(&self.client);
        self.connections.closed.notify_all();
    }
}

impl Connections {
    /// Accepts connections from `socket` until the broker stops, and runs `serve` for each in a
    /// task on this core, after its TLS handshake. `runtime` must belong to the calling core.
    pub(crate) async fn accept<F: Future<Output = ()> + 'static>(
        self: &Arc<Self>,
        runtime: Runtime,
        (listener, mut socket): (Arc<settings::Listener>, Listener),
        serve: impl Fn(Reader, Writer, Accepted, Arc<ClientConnection>) -> F + Clone + 'static,
    ) {
        let tls = listener.tls.as_ref();
        if tls.is_some_and(|tls| tls.truststore.is_some()) || listener.security.has_sasl() {
            self.has_logins.store(true, Ordering::Relaxed);
        }
        let handshake_log = Rc::new(LogLimiter::default());
        let counters = self.ctx.counters.of_listener(&listener);
        let mut full_since = None;
        while !self.ctx.is_stopping() {
            match socket.accept().await {
                Ok((mut reader, writer, peer)) => {
                    // The limits apply to a proxy's clients, whose addresses are not known yet.
                    let is_proxy = listener.trusted_proxies.contains(peer.ip());
                    let admission = if is_proxy {
                        None
                    } else {
                        self.admit(&listener, peer)
                    };
                    if !is_proxy && admission.is_none() {
                        continue;
                    }
                    let opened = self.open_or_wait(&runtime, peer, &listener, &mut full_since);
                    let Some((client, has_reclaimed)) = opened.await else {
                        // Dropping both halves closes the connection; the client retries later.
                        counters.rejected.add(1);
                        continue;
                    };
                    counters.accepted.add(1);
                    counters.open.add(1);
                    let open = OpenConnection {
                        connections: Arc::clone(self),
                        client: Arc::clone(&client),
                        counters: Arc::clone(&counters),
                    };
                    let (serve, log) = (serve.clone(), Rc::clone(&handshake_log));
                    let (from, own) = ((peer, Arc::clone(&listener)), Arc::clone(self));
                    // Boxed with its inputs, so that they do not add to every idle connection.
                    let handshake = Box::pin(async move {
                        let (accepted, admission) = own
                            .establish((&client, &mut reader), from, admission, &log)
                            .await?;
                        Some((reader, writer, accepted, admission))
                    });
                    runtime.spawn("connection", async move {
                        let Some(Some((reader, writer, accepted, _admission))) =
                            open.client.run(handshake).await
                        else {
                            return;
                        };
                        let served =
                            pin!(serve(reader, writer, accepted, Arc::clone(&open.client)));
                        open.client.run(served).await;
                    });
                    if has_reclaimed {
                        // Lets the reclaimed connection close, and the other logins proceed.
                        runtime.yield_to_io().await;
                    }
                }
                Err(NetError::Exhausted) => runtime.sleep(interval::POLL).await,
                Err(_) => return,
            }
        }
    }

    /// Retries [`Self::open`] until [`FULL_TIMEOUT`] after `full_since`, its first failure in a row.
    async fn open_or_wait(
        &self,
        runtime: &Runtime,
        peer: SocketAddr,
        listener: &settings::Listener,
        full_since: &mut Option<Duration>,
    ) -> Option<(Arc<ClientConnection>, bool)> {
        let mut opened = self.open(peer, listener);
        if opened.is_none() {
            let (max, limit) = self.logged_in_max();
            self.report(LimitExceeded::alone(
                LOGGED_IN,
                &Principal::anonymous(),
                max,
                max,
            ));
            let deadline = *full_since.get_or_insert_with(|| runtime.mono()) + FULL_TIMEOUT;
            loop {
                let closed = self.closed.notified();
                opened = self.open(peer, listener);
                if opened.is_some() {
                    break;
                }
                if runtime.mono() >= deadline {
                    self.log_max_connections(max, limit);
                    return None;
                }
                // A raised limit, or a new connection that can be reclaimed, makes room too.
                timeout(runtime, interval::POLL, closed).await;
            }
        }
        *full_since = None;
        opened
    }

    /// Registers a new connection unless the broker is at its limit. Also returns whether it replaces
    /// a connection that has not logged in.
    fn open(
        &self,
        peer: SocketAddr,
        listener: &settings::Listener,
    ) -> Option<(Arc<ClientConnection>, bool)> {
        let (max, _) = self.logged_in_max();
        let reserve = self.login_reserve();
        let mut registry = self.registry.lock();
        let is_full = registry.open_count() >= max + reserve;
        let reclaimed = (is_full && reserve > 0)
            .then(|| registry.reclaim_pending())
            .flatten();
        if is_full && reclaimed.is_none() {
            return None;
        }
        let connection = registry.open(
            peer,
            (listener.protocol, memory_len(listener)),
            self.ctx.runtime.wall_ms(),
        );
        let reclaimed = registry.shrink_input().or(reclaimed);
        drop(registry);
        if let Some(exceeded) = reclaimed {
            self.report(exceeded);
        }
        Some((connection, is_full))
    }

    /// Applies the limits of the address of `client`, and counts a rejection.
    fn admit(&self, listener: &Arc<settings::Listener>, client: SocketAddr) -> Option<Admission> {
        let admission = self.address_limits.admit(&self.ctx, client.ip());
        if admission.is_none() {
            self.ctx.counters.of_listener(listener).rejected.add(1);
        }
        admission
    }

    /// Completes the TLS handshake. A connection without an `admission` is from a trusted proxy,
    /// whose header is read first. Returns `None` if the connection must be closed.
    async fn establish(
        self: &Arc<Self>,
        (connection, reader): (&Arc<ClientConnection>, &mut Reader),
        (peer, listener): (SocketAddr, Arc<settings::Listener>),
        admission: Option<Admission>,
        log: &LogLimiter,
    ) -> Option<(Accepted, Admission)> {
        let (runtime, counters) = (&self.ctx.runtime, &self.ctx.counters);
        let limit = Duration::from_millis(self.ctx.settings().authentication_timeout_ms);
        let count_failure = || counters.of_listener(&listener).failed_handshakes.add(1);
        let (client, admission) = match admission {
            Some(admission) => (peer, admission),
            None => match read_client_address(runtime, limit, reader).await {
                Ok(client) => {
                    let client = client.unwrap_or(peer);
                    self.registry.lock().set_address(connection, client);
                    (client, self.admit(&listener, client)?)
                }
                Err(ProxyError::Closed) => return None,
                Err(why) => {
                    count_failure();
                    let (suppressed, name) = (
                        log.try_log(runtime.mono(), LogLimiter::CONNECTION_INTERVAL)?,
                        &*listener.name,
                    );
                    warn!(
                        runtime,
                        client_address = %peer,
                        listener = name,
                        suppressed = suppressed,
                        "closed the connection of the proxy {peer} on listener {name}: {why}"
                    );
                    return None;
                }
            },
        };
        reader.set_meter(self.input_meter(connection, listener.tls.is_some()));
        admission.wait(runtime).await;
        let from = (client, Arc::clone(&listener));
        let accepted = Accepted::establish(runtime, limit, reader, from, log).await;
        if accepted.is_none() {
            count_failure();
        }
        let accepted = accepted?;
        if !listener.security.has_sasl() {
            let user = accepted
                .certificate_user
                .as_deref()
                .unwrap_or(Identity::ANONYMOUS);
            self.log_in(connection, &listener, &Identity::new(user, client.ip()))
                .then_some(())?;
        }
        Some((accepted, admission))
    }

    /// Charges all that `connection` receives until it has logged in, in any protocol, and from then
    /// on what its TLS library keeps between two reads.
    fn input_meter(
        self: &Arc<Self>,
        connection: &Arc<ClientConnection>,
        has_tls: bool,
    ) -> impl FnMut(Received) -> bool + use<> {
        let (own, connection) = (Arc::clone(self), Arc::clone(connection));
        let (mut total, mut charged, mut is_pending) = (0, 0, true);
        move |received| {
            if is_pending && connection.key().0.user_name().is_some() {
                (is_pending, charged) = (false, 0);
            }
            let monitor = &own.ctx.limit_monitor;
            let uncounted = monitor.memory().uncounted_bytes();
            let bytes = if is_pending {
                total += received.len;
                // A buffer grows by doubling.
                usize::from(connection.memory_len) + 2 * total + received.kept_len
            } else {
                received.kept_len.saturating_sub(uncounted)
            };
            if std::mem::replace(&mut charged, bytes) != bytes {
                let reclaimed = own.registry.lock().charge_input(&connection, bytes);
                reclaimed.inspect(|exceeded| monitor.report(exceeded));
            }
            is_pending || has_tls
        }
    }

    /// Logs that a connection was rejected because `max` are open.
    fn log_max_connections(&self, max: usize, limit: &str) {
        if self.rejection_log.allows(self.ctx.runtime.mono()) {
            warn!(
                self.ctx.runtime,
                "rejected a connection: {max} are open, which is {limit}; further \
                 rejections are not logged for a minute"
            );
        }
    }
}

/// The memory of an idle connection on `listener`, in bytes.
fn memory_len(listener: &settings::Listener) -> u16 {
    let tls = listener.tls.as_ref().map(|tls| match tls.openssl {
        Some(_) => OPENSSL_BYTES,
        None => RUSTLS_BYTES,
    });
    let plain = match listener.protocol {
        settings::Protocol::Kafka => KAFKA_BYTES,
        _ => MQTT_BYTES,
    };
    plain + tls.unwrap_or(0)
}
