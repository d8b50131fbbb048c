//! Establishes the shared peer connections. They all run on one core and serve callers on all
//! cores.

use std::sync::Arc;
use std::time::Duration;

use futures_channel::mpsc::UnboundedReceiver;
use highwater_runtime::task::{Either, select_biased};
use highwater_runtime::{Backoff, Lock, NetError, Runtime};
use highwater_types::BrokerId;

use super::dial::{DIAL_LIMIT, dial};
use super::link::run_caller;
use super::peers::Routing;
use super::relay::{confirm, dial_through};
use super::run::spawn_keepalive;
use super::wire::Wire;
use super::{CloseReason, Identity, PeerError};

/// How often a node with a relayed connection tries a direct one.
const DIRECT_RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// A request to establish a connection.
pub(super) struct ConnectRequest {
    pub node: BrokerId,
    pub address: String,
    /// The connection's state; its send queue may already hold messages.
    pub wire: Arc<Wire>,
    pub reconnect: Arc<Reconnect>,
    /// `None` if the connection must be direct.
    pub routing: Option<Arc<Routing>>,
}

/// When one address may be dialled again. Times are those of [`Runtime::mono`].
#[derive(Default)]
pub(super) struct Reconnect(Lock<ReconnectState>);

#[derive(Clone, Copy, Default)]
struct ReconnectState {
    /// `None` unless the last attempt has failed.
    backoff: Option<Backoff>,
    until: Duration,
    /// The last connection may have become silent, although its handshake had worked.
    has_stalled: bool,
}

impl Reconnect {
    fn left(&self, now: Duration) -> Duration {
        let state = self.0.lock();
        state.until.saturating_sub(now)
    }

    fn grow(&self, now: Duration) {
        let mut state = self.0.lock();
        state.until = now + state.backoff.get_or_insert(Backoff::PEER).next_delay();
    }

    fn clear(&self) {
        *self.0.lock() = ReconnectState::default();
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
        reconnect,
        routing,
    } = wanted;
    let dial_directly = async |address: &str, is_suspect: bool| {
        let dialed = dial(&runtime, &me, address, Some(node), DIAL_LIMIT.get()).await?;
        if !is_suspect {
            return Ok(dialed);
        }
        // A link with a wrong MTU passes the handshake and loses the requests.
        let confirmed = confirm(&runtime, &me, dialed, node).await;
        confirmed.ok_or_else(|| PeerError::Unreachable {
            address: address.to_owned(),
            reason: NetError::TimedOut,
        })
    };
    let dialed = async {
        let left = reconnect.left(runtime.mono());
        if !left.is_zero() {
            runtime.sleep(left).await;
        }
        let is_suspect = routing.is_some() && reconnect.0.lock().has_stalled;
        let error = match dial_directly(&address, is_suspect).await {
            Err(error @ PeerError::Unreachable { .. }) => error,
            other => return other,
        };
        let Some(routing) = &routing else {
            return Err(error);
        };
        let Some((relay, address)) = routing.relay_for(node) else {
            return Err(error);
        };
        let dialed = dial_through(&runtime, &me, (relay, &address), node).await;
        if dialed.is_some() {
            runtime.mark("peer.relayed");
            wire.relay.get_or_init(|| relay);
            routing.add_relayed(node, &wire);
        }
        dialed.ok_or(error)
    };
    let dialed = match select_biased(wire.closed(), dialed).await {
        Either::First(()) => return,
        Either::Second(Ok(dialed)) => dialed,
        Either::Second(Err(error)) => {
            reconnect.grow(runtime.mono());
            wire.end(error);
            return;
        }
    };
    let created = runtime.mono();
    spawn_keepalive(&runtime, Arc::clone(&wire));
    if let Some(routing) = routing.filter(|_| wire.relay.get().is_some()) {
        let direct = async {
            // The direct attempt may have failed only because its address was outdated.
            'relayed: loop {
                runtime.sleep(DIRECT_RETRY_INTERVAL).await;
                for address in routing.addresses_of(node) {
                    if dial_directly(&address, true).await.is_ok() {
                        routing.prefer_address(node, &address);
                        break 'relayed;
                    }
                }
            }
            runtime.mark("peer.direct-again");
            wire.end(wire.broken(CloseReason::DirectAgain));
        };
        select_biased(run_caller(&wire, dialed), direct).await;
    } else {
        run_caller(&wire, dialed).await;
    }
    let now = runtime.mono();
    // A node that accepts connections and closes them immediately gets the same backoff as one that
    // accepts none.
    if now.saturating_sub(created) < Backoff::PEER.max() {
        reconnect.grow(now);
    } else {
        reconnect.clear();
    }
    // If only the other end has noticed the silence, it has closed the connection.
    reconnect.0.lock().has_stalled = matches!(
        wire.ended(),
        Some(PeerError::Broken {
            reason: CloseReason::ReadTimeout | CloseReason::WriteTimeout | CloseReason::Closed,
            ..
        })
    );
}
