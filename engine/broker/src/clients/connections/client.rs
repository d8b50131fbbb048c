//! The entry of one client connection, which its task shares with the registry.

use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Waker};

use highwater_metadata::acl::HookLogin;
use highwater_metadata::settings::Protocol;
use highwater_runtime::Lock;
use highwater_sasl::{CredentialId, TokenKey};
use highwater_types::Principal;

/// A client connection, which any core can close. Closing drops the future that serves it, unless
/// the front end has called [`Self::set_cancellable`].
pub struct ClientConnection {
    /// When it was accepted, in microseconds since the Unix epoch, increased to be unique.
    pub(super) id: u64,
    /// Whether `State::close_reason` is set, for reading without the lock.
    is_closing: AtomicBool,
    is_cancellable: AtomicBool,
    /// The memory of the idle connection, in bytes.
    pub(super) memory_len: u16,
    state: Lock<State>,
}

struct State {
    info: ClientInfo,
    close_reason: Option<CloseReason>,
    waker: Option<Waker>,
}

/// What is known about the client of a connection.
#[derive(Clone, Debug)]
pub struct ClientInfo {
    /// The user, or the address before the login.
    pub principal: Principal,
    /// The IP address and port; behind a trusted proxy, those in the PROXY protocol header.
    pub address: (IpAddr, u16),
    /// The protocol of its listener.
    pub protocol: Protocol,
    /// The MQTT client id, or that of the first Kafka request.
    pub client_id: Option<Arc<str>>,
    pub(super) credential: Option<CredentialId>,
    /// On the heap, so that the many connections without a token stay small.
    pub(super) token_key: Option<Arc<TokenKey>>,
    pub(crate) hook_login: Option<Arc<HookLogin>>,
}

/// Why the broker closes a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// The password of its login was changed or deleted, the key of its token has left the JWKS, or the
    /// login hook denies it now.
    CredentialRevoked,
    /// An administrator has requested it.
    Disconnected,
    /// The broker is at its limit, and this connection's principal holds the most.
    Reclaimed,
}

impl ClientConnection {
    pub(super) fn new(id: u64, peer: SocketAddr, protocol: Protocol, memory_len: u16) -> Arc<Self> {
        let info = ClientInfo {
            principal: Principal::address(peer.ip()),
            address: (peer.ip().to_canonical(), peer.port()),
            protocol,
            client_id: None,
            credential: None,
            token_key: None,
            hook_login: None,
        };
        Arc::new(Self {
            id,
            is_closing: AtomicBool::new(false),
            is_cancellable: AtomicBool::new(true),
            memory_len,
            state: Lock::new(State {
                info,
                close_reason: None,
                waker: None,
            }),
        })
    }

    /// Why the connection must close, if it must. Takes no lock until then. The connection's task
    /// is woken when the result changes.
    #[inline]
    pub fn close_reason(&self) -> Option<CloseReason> {
        if self.is_closing.load(Ordering::Acquire) {
            self.state.lock().close_reason
        } else {
            None
        }
    }

    /// While this is false, the front end must act on [`Self::close_reason`] itself. It must also
    /// check that before it makes the connection cancellable again.
    #[inline]
    pub fn set_cancellable(&self, is_cancellable: bool) {
        self.is_cancellable.store(is_cancellable, Ordering::Relaxed);
    }

    /// Sets the client id that operators see.
    pub fn set_client_id(&self, client_id: Arc<str>) {
        self.update(|info| info.client_id = Some(client_id));
    }

    /// A snapshot of what is known about the client.
    pub fn info(&self) -> ClientInfo {
        self.state.lock().info.clone()
    }

    /// When the connection was accepted, in milliseconds since the Unix epoch.
    pub fn connected_ms(&self) -> i64 {
        (self.id / 1_000).cast_signed()
    }

    pub(super) fn key(&self) -> (Principal, u64) {
        (self.state.lock().info.principal.clone(), self.id)
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut ClientInfo)) {
        change(&mut self.state.lock().info);
    }

    pub(super) fn close(&self, reason: CloseReason) {
        let mut state = self.state.lock();
        state.close_reason = Some(reason);
        self.is_closing.store(true, Ordering::Release);
        let waker = state.waker.take();
        drop(state);
        waker.into_iter().for_each(Waker::wake);
    }

    /// Polls `work` in the connection's task. Yields `None` if the connection is cancelled first.
    pub(super) fn run<F: Future + Unpin>(
        &self,
        mut work: F,
    ) -> impl Future<Output = Option<F::Output>> {
        let mut has_waker = false;
        poll_fn(move |context| {
            if !std::mem::replace(&mut has_waker, true) {
                self.state.lock().waker = Some(context.waker().clone());
            }
            if self.close_reason().is_some() && self.is_cancellable.load(Ordering::Relaxed) {
                return Poll::Ready(None);
            }
            Pin::new(&mut work).poll(context).map(Some)
        })
    }
}
