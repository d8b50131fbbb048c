//! The accept loop of all front ends, which enforces `max.connections` and the connections' share
//! of the file descriptors.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_runtime::{Listener, NetError, Runtime, warn};

use crate::Broker;

/// Backoff after `accept` ran out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

impl<R: Runtime> Broker<R> {
    /// Accepts connections from `listener` until the broker stops, and runs `serve` for each in a
    /// task on this core. `runtime` must belong to the calling core.
    pub async fn accept<L: Listener, F: Future<Output = ()> + 'static>(
        self: &Arc<Self>,
        runtime: R,
        mut listener: L,
        serve: impl Fn(L::Reader, L::Writer, SocketAddr) -> F + Clone + 'static,
    ) {
        let share = runtime.limits().map_or(u64::MAX, |it| it.connections_max);
        while !self.stopping.load(Ordering::Acquire) {
            match listener.accept().await {
                Ok((reader, writer, peer)) => {
                    let broker = Arc::clone(self);
                    let max = share.min(self.settings().connections_max.into());
                    let max = usize::try_from(max).unwrap_or(usize::MAX);
                    if self.connections.fetch_add(1, Ordering::AcqRel) >= max {
                        // Dropping both halves closes the connection; the client retries later.
                        self.connections.fetch_sub(1, Ordering::AcqRel);
                        self.log_max_connections(max);
                        continue;
                    }
                    let serve = serve.clone();
                    runtime.spawn("connection", async move {
                        serve(reader, writer, peer).await;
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
