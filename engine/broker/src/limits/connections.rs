//! The accept loop of all front ends, which enforces `max.connections`, the limits by address and
//! the connections' share of the file descriptors.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_metadata::settings;
use highwater_runtime::{Listener, LogLimiter, NetError, Reader, Runtime, Writer, warn};

use crate::{Accepted, Broker};

/// Backoff after `accept` ran out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

impl Broker {
    /// Accepts connections from `socket` until the broker stops, and runs `serve` for each in a
    /// task on this core, after its TLS handshake. `runtime` must belong to the calling core.
    pub async fn accept<F: Future<Output = ()> + 'static>(
        self: &Arc<Self>,
        runtime: Runtime,
        (listener, mut socket): (Arc<settings::Listener>, Listener),
        serve: impl Fn(Reader, Writer, Accepted) -> F + Clone + 'static,
    ) {
        let share = runtime.limits().map_or(u64::MAX, |it| it.connections_max);
        let handshake_log = Rc::new(LogLimiter::default());
        let counters = self.counters.of_listener(&listener);
        while !self.stopping.load(Ordering::Acquire) {
            match socket.accept().await {
                Ok((mut reader, writer, peer)) => {
                    let Some(admission) = self.address_limits.admit(self, peer.ip()) else {
                        counters.rejected.add(1);
                        continue;
                    };
                    let broker = Arc::clone(self);
                    let max = share.min(self.settings().connections_max.into());
                    let max = usize::try_from(max).unwrap_or(usize::MAX);
                    if self.connections.fetch_add(1, Ordering::AcqRel) >= max {
                        // Dropping both halves closes the connection; the client retries later.
                        self.connections.fetch_sub(1, Ordering::AcqRel);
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
                        let limit = Duration::from_millis(own.settings().authentication_timeout_ms);
                        let accepted =
                            Accepted::establish(own.runtime(), limit, &mut reader, from, &log)
                                .await?;
                        Some((reader, writer, accepted))
                    });
                    runtime.spawn("connection", async move {
                        admission.wait(broker.runtime()).await;
                        let Some((reader, writer, accepted)) = handshake.await else {
                            counters.failed_handshakes.add(1);
                            counters.open.sub(1);
                            broker.connections.fetch_sub(1, Ordering::AcqRel);
                            return;
                        };
                        serve(reader, writer, accepted).await;
                        counters.open.sub(1);
                        broker.connections.fetch_sub(1, Ordering::AcqRel);
                    });
                }
                Err(NetError::Exhausted) => runtime.sleep(ACCEPT_PAUSE).await,
                Err(_) => return,
            }
        }
    }

    /// The number of open client connections.
    pub fn connection_count(&self) -> usize {
        self.connections.load(Ordering::Acquire)
    }

    /// Logs that a connection was rejected because `max` are open.
    pub(crate) fn log_max_connections(&self, max: usize) {
        if self.max_connections_log.allows(self.runtime.mono()) {
            let limit = match max < self.settings().connections_max as usize {
                true => "all that the file descriptor limit allows (`ulimit -n`, LimitNOFILE)",
                false => "max.connections",
            };
            warn!(
                self.runtime,
                "rejected a connection: {max} are open, which is {limit}; further \
                 rejections are not logged for a minute"
            );
        }
    }
}
