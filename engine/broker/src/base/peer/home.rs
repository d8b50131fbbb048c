//! Establishes the shared peer connections. They all run on one core and serve callers on all
//! cores.

use std::sync::Arc;
use std::time::Duration;

use futures_channel::mpsc::UnboundedReceiver;
use highwater_runtime::task::{Either, select_biased};
use highwater_runtime::{Lock, Runtime};
use highwater_types::{BrokerId, Knob};

use super::Identity;
use super::dial::dial;
use super::link::run_caller;
use super::run::spawn_keepalive;
use super::wire::Wire;

/// Timeout for connecting, including the handshake.
const DIAL_LIMIT: Knob<Duration> = Knob::new("peer.dial.ms", Duration::from_secs(3));

/// Reconnect backoff after the first failure; each further failure doubles it.
const BACKOFF_MIN: Duration = Duration::from_millis(50);

/// Maximum reconnect backoff.
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// A request to establish a connection.
pub(super) struct ConnectRequest {
    pub node: BrokerId,
    pub address: String,
    /// The connection's state; its send queue may already hold messages.
    pub wire: Arc<Wire>,
    pub backoff: Arc<Backoff>,
}

/// Reconnect backoff for one address. Times are those of [`Runtime::mono`].
#[derive(Default)]
pub(super) struct Backoff(Lock<BackoffState>);

#[derive(Clone, Copy, Default)]
struct BackoffState {
    len: Duration,
    until: Duration,
}

impl Backoff {
    fn left(&self, now: Duration) -> Duration {
        let state = self.0.lock();
        state.until.saturating_sub(now)
    }

    fn grow(&self, now: Duration) {
        let mut state = self.0.lock();
        state.len = (2 * state.len).clamp(BACKOFF_MIN, BACKOFF_MAX);
        state.until = now + state.len;
    }

    fn clear(&self) {
        *self.0.lock() = BackoffState::default();
    }
}

/// Establishes every requested connection, until `Peers` is dropped.
pub(super) async fn run_connector(
    runtime: Runtime,
    me: Identity,
    mut wanted: UnboundedReceiver<ConnectRequest>,
) {
    while let Ok(wanted) = wanted.recv().await {
        runtime.spawn("peer link", link(runtime.clone(), me.clone(), wanted));
    }
}

/// Establishes one shared connection and runs it until it closes.
async fn link(runtime: Runtime, me: Identity, wanted: ConnectRequest) {
    let ConnectRequest {
        node,
        address,
        wire,
        backoff: pause,
    } = wanted;
    let dialed = async {
        let left = pause.left(runtime.mono());
        if !left.is_zero() {
            runtime.sleep(left).await;
        }
        dial(&runtime, &me, &address, Some(node), DIAL_LIMIT.get()).await
    };
    let dialed = match select_biased(wire.closed(), dialed).await {
        Either::First(()) => return,
        Either::Second(Ok(dialed)) => dialed,
        Either::Second(Err(error)) => {
            pause.grow(runtime.mono());
            wire.end(error);
            return;
        }
    };
    let created = runtime.mono();
    spawn_keepalive(&runtime, Arc::clone(&wire));
    run_caller(&wire, dialed).await;
    let now = runtime.mono();
    // A node that accepts connections and closes them immediately gets the same backoff as one that
    // accepts none.
    if now.saturating_sub(created) < BACKOFF_MAX {
        pause.grow(now);
    } else {
        pause.clear();
    }
}
