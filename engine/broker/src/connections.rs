//! The accept loop of all front ends, which enforces `max.connections`, the limits by address and
//! the connections' share of the file descriptors.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use highwater_metadata::settings;
use highwater_runtime::{Listener, LogLimiter, NetError, Reader, Runtime, Writer, warn};

use crate::accepted::Accepted;
use crate::context::BrokerContext;
use crate::quotas::AddressLimits;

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
                    let Some(admission) = self.address_limits.admit(&self.ctx, peer.ip()) else {
                        counters.rejected.add(1);
                        continue;
                    };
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
                    let (from, own) = ((peer, Arc::clone(&listener)), Arc::clone(&self.ctx));
                    // Boxed with its inputs, so that they do not add to every idle connection.
                    let handshake = Box::pin(async move {
                        let limit = Duration::from_millis(own.settings().authentication_timeout_ms);
                        let accepted =
                            Accepted::establish(&own.runtime, limit, &mut reader, from, &log)
                                .await?;
                        Some((reader, writer, accepted))
                    });
                    runtime.spawn("connection", async move {
                        admission.wait(&this.ctx.runtime).await;
                        let Some((reader, writer, accepted)) = handshake.await else {
                            counters.failed_handshakes.add(1);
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
