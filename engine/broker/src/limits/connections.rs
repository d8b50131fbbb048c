//! The accept loop of all front ends, which enforces `max.connections`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_runtime::{Listener, NetError, Runtime};

use crate::Broker;

/// How long to wait before accepting again when descriptors ran out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The pause between two log lines about refused connections: a client may try again and again.
const FULL_PAUSE: Duration = Duration::from_secs(60);

impl<R: Runtime> Broker<R> {
    /// Accepts connections from `listener` until the broker stops, and runs `serve` for each in a
    /// task on this core. `runtime` must belong to the calling core.
    pub async fn accept<L: Listener, F: Future<Output = ()> + 'static>(
        self: &Arc<Self>,
        runtime: R,
        mut listener: L,
        serve: impl Fn(L::Reader, L::Writer, SocketAddr) -> F + Clone + 'static,
    ) {
        while !self.stopping.load(Ordering::Acquire) {
            match listener.accept().await {
                Ok((reader, writer, peer)) => {
                    let broker = Arc::clone(self);
                    let max =
                        usize::try_from(self.settings().connections_max).unwrap_or(usize::MAX);
                    if self.connections.fetch_add(1, Ordering::AcqRel) >= max {
                        // Dropping both halves closes it; the client tries again later.
                        self.connections.fetch_sub(1, Ordering::AcqRel);
                        self.log_full(max);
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

    /// Clients connected at this moment.
    pub fn connection_count(&self) -> usize {
        self.connections.load(Ordering::Acquire)
    }

    /// Logs that a connection is refused because `max.connections` are open.
    pub(crate) fn log_full(&self, max: usize) {
        if self.full.may_say(self.runtime.mono(), FULL_PAUSE).is_some() {
            self.runtime.log(format_args!(
                "a connection is refused: {max} are open, which is max.connections; further ones \
                 are not named for a minute"
            ));
        }
    }
}
