//! Establishes the shared peer connections. They all run on one core and serve callers on all
//! cores.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_channel::mpsc::UnboundedReceiver;
use highwater_runtime::Runtime;
use highwater_runtime::task::{Either, first};
use highwater_types::BrokerId;

use super::Identity;
use super::dial::dial;
use super::link::run_caller;
use super::run::watch;
use super::wire::Wire;

/// Timeout for connecting, including the handshake.
const DIAL_LIMIT: Duration = Duration::from_secs(3);

/// Reconnect backoff after the first failure; each further failure doubles it.
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// Maximum reconnect backoff.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A request to establish a connection.
pub(super) struct Wanted {
    pub node: BrokerId,
    pub address: String,
    /// The connection's state; its send queue may already hold messages.
    pub wire: Arc<Wire>,
    pub pause: Arc<Pause>,
}

/// Reconnect backoff for one address. Times are those of [`Runtime::mono`].
#[derive(Default)]
pub(super) struct Pause(Mutex<PauseState>);

#[derive(Clone, Copy, Default)]
struct PauseState {
    len: Duration,
    until: Duration,
}

impl Pause {
    fn left(&self, now: Duration) -> Duration {
        let state = self.0.lock().expect("no panic holds this lock");
        state.until.saturating_sub(now)
    }

    fn grow(&self, now: Duration) {
        let mut state = self.0.lock().expect("no panic holds this lock");
        state.len = (2 * state.len).clamp(PAUSE_MIN, PAUSE_MAX);
        state.until = now + state.len;
    }

    fn clear(&self) {
        *self.0.lock().expect("no panic holds this lock") = PauseState::default();
    }
}

/// Establishes every requested connection, until `Peers` is dropped.
pub(super) async fn make_links<R: Runtime>(
    runtime: R,
    me: Identity,
    mut wanted: UnboundedReceiver<Wanted>,
) {
    while let Ok(wanted) = wanted.recv().await {
        runtime.spawn("peer link", link(runtime.clone(), me.clone(), wanted));
    }
}

/// Establishes one shared connection and runs it until it closes.
async fn link<R: Runtime>(runtime: R, me: Identity, wanted: Wanted) {
    let Wanted {
        node,
        address,
        wire,
        pause,
    } = wanted;
    let dialed = async {
        let left = pause.left(runtime.mono());
        if !left.is_zero() {
            runtime.sleep(left).await;
        }
        dial(&runtime, &me, &address, Some(node), DIAL_LIMIT).await
    };
    let dialed = match first(wire.gone(), dialed).await {
        Either::First(()) => return,
        Either::Second(Ok(dialed)) => dialed,
        Either::Second(Err(error)) => {
            pause.grow(runtime.mono());
            wire.end(error);
            return;
        }
    };
    let made = runtime.mono();
    watch(&runtime, Arc::clone(&wire));
    run_caller(&wire, dialed).await;
    let now = runtime.mono();
    // A node that accepts connections and closes them immediately gets the same backoff as one that
    // accepts none.
    if now.saturating_sub(made) < PAUSE_MAX {
        pause.grow(now);
    } else {
        pause.clear();
    }
}
