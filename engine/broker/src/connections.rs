//! The accept loop of all front ends, which enforces `max.connections`, the limits by address and
//! the connections' share of the file descriptors.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use highwater_metadata::settings;
use highwater_runtime::{Listener, LogLimiter, NetError, Reader, Runtime, Writer, warn};

use crate::accepted::{Accepted, LOG_PAUSE};
use crate::context::BrokerContext;
use crate::proxy_protocol::{ProxyError, read_client_address};
use crate::quotas::{AddressLimits, Admission};

/// Backoff after `accept` ran out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The client connections of one broker, over all listeners.
pub(crate) struct Connections {
    ctx: Arc<BrokerContext>,
    count: AtomicUsize,
    address_limits: Arc<AddressLimits>,
    /// Rate limit for the log line about connections rejected at `max.connections`.
    rejection_log: LogLimiter,
}

impl Connections {
    pub(crate) fn new(ctx: &Arc<BrokerContext>) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            count: AtomicUsize::new(0),
            address_limits: Arc::default(),
            rejection_log: LogLimiter::default(),
        })
    }

    /// Accepts connections from `socket` until the broker stops, and runs `serve` for each in a
    /// task on this core, after its TLS handshake. `runtime` must belong to the calling core.
    pub(crate) async fn accept<F: Future<Output = ()> + 'static>(
        self: &Arc<Self>,
        runtime: Runtime,
        (listener, mut socket): (Arc<settings::Listener>, Listener),
        serve: impl Fn(Reader, Writer, Accepted) -> F + Clone + 'static,
    ) {
        let share = runtime.limits().map_or(u64::MAX, |it| it.connections_max);
        let handshake_log = Rc::new(LogLimiter::default());
        let counters = self.ctx.counters.of_listener(&listener);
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
                    let this = Arc::clone(self);
                    let max = share.min(self.ctx.settings().connections_max.into());
                    let max = usize::try_from(max).unwrap_or(usize::MAX);
                    if self.count.fetch_add(1, Ordering::AcqRel) >= max {
                        // Dropping both halves closes the connection; the client retries later.
                        self.count.fetch_sub(1, Ordering::AcqRel);
                        self.log_max_connections(max);
                        counters.rejected.add(1);
                        continue;
                    }
                    let counters = Arc::clone(&counters);
                    counters.accepted.add(1);
                    counters.open.add(1);
                    let (serve, log) = (serve.clone(), Rc::clone(&handshake_log));
                    let (from, own) = ((peer, Arc::clone(&listener)), Arc::clone(self));
                    // Boxed with its inputs, so that they do not add to every idle connection.
                    let handshake = Box::pin(async move {
                        let (accepted, admission) =
                            own.establish(&mut reader, from, admission, &log).await?;
                        Some((reader, writer, accepted, admission))
                    });
                    runtime.spawn("connection", async move {
                        let Some((reader, writer, accepted, _admission)) = handshake.await else {
                            counters.open.sub(1);
                            this.count.fetch_sub(1, Ordering::AcqRel);
                            return;
                        };
                        serve(reader, writer, accepted).await;
                        counters.open.sub(1);
                        this.count.fetch_sub(1, Ordering::AcqRel);
                    });
                }
                Err(NetError::Exhausted) => runtime.sleep(ACCEPT_PAUSE).await,
                Err(_) => return,
            }
        }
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
        &self,
        reader: &mut Reader,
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
                    (client, self.admit(&listener, client)?)
                }
                Err(ProxyError::Closed) => return None,
                Err(why) => {
                    count_failure();
                    let (suppressed, name) =
                        (log.try_log(runtime.mono(), LOG_PAUSE)?, &*listener.name);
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
        admission.wait(runtime).await;
        let from = (client, Arc::clone(&listener));
        let accepted = Accepted::establish(runtime, limit, reader, from, log).await;
        if accepted.is_none() {
            count_failure();
        }
        Some((accepted?, admission))
    }

    /// The number of open client connections.
    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    /// Logs that a connection was rejected because `max` are open.
    fn log_max_connections(&self, max: usize) {
        if self.rejection_log.allows(self.ctx.runtime.mono()) {
            let limit = if max < self.ctx.settings().connections_max as usize {
                "all that the file descriptor limit allows (`ulimit -n`, LimitNOFILE)"
            } else {
                "max.connections"
            };
            warn!(
                self.ctx.runtime,
                "rejected a connection: {max} are open, which is {limit}; further \
                 rejections are not logged for a minute"
            );
        }
    }
}
