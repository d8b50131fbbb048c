//! A dedicated connection to another node.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use highwater_protocol_peer::{Frame, Notice, Request, Response};
use highwater_runtime::Runtime;

use super::dial::Dialed;
use super::run::{run, spawn_keepalive};
use super::wire::{Message, NOTICES_BYTES_MAX, PendingCall, Wire};
use super::{CloseReason, PeerError};

/// A peer connection with a single owner. Dropping it closes the connection.
///
/// Calls and notices start at the other node in the order in which [`Link::call`] and
/// [`Link::notify`] were called; no future needs to be polled for that.
pub(crate) struct Link {
    runtime: Runtime,
    wire: Arc<Wire>,
    ids: AtomicU64,
}

impl Link {
    /// Takes ownership of an established connection; its tasks run on this core.
    pub(super) fn new(runtime: &Runtime, address: String, dialed: Dialed) -> Self {
        let wire = Arc::new(Wire::new(address, false));
        let link = Self {
            runtime: runtime.clone(),
            wire: Arc::clone(&wire),
            ids: AtomicU64::new(1),
        };
        runtime.spawn("peer link", {
            let runtime = runtime.clone();
            async move {
                spawn_keepalive(&runtime, Arc::clone(&wire));
                run_caller(&wire, dialed).await;
            }
        });
        link
    }

    /// Sends a call and waits at most `limit` for the response.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub(crate) fn call<R: Request>(
        &self,
        request: R,
        limit: Duration,
    ) -> impl Future<Output = Result<Response<R>, PeerError>> + use<R> {
        let requested = self.send_call(&request);
        let runtime = self.runtime.clone();
        async move { requested?.response::<R>(&runtime, limit).await }
    }

    /// Like [`Link::call`], but waits up to `limit_max` while a large response keeps arriving.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub(crate) fn call_bulk<R: Request>(
        &self,
        request: R,
        limit: Duration,
        limit_max: Duration,
    ) -> impl Future<Output = Result<Response<R>, PeerError>> + use<R> {
        let requested = self.send_call(&request);
        let runtime = self.runtime.clone();
        async move {
            requested?
                .bulk_response::<R>(&runtime, limit, limit_max)
                .await
        }
    }

    fn send_call<R: Request>(&self, request: &R) -> Result<PendingCall, PeerError> {
        let id = self.ids.fetch_add(1, Ordering::Relaxed);
        let message = Message::request(id, request)?;
        self.wire.send_call(message)
    }

    /// Sends a notice. Returns false if it was dropped because the send queue is full or the
    /// connection has failed. A queued notice is delivered unless the connection fails.
    pub(crate) fn notify(&self, notice: Notice) -> bool {
        Message::new(Frame::encode_notice(&notice))
            .is_ok_and(|message| self.wire.send(message, NOTICES_BYTES_MAX))
    }
}

#[cfg(test)]
impl Link {
    /// The error that closed the connection, if any.
    pub(crate) fn error(&self) -> Option<PeerError> {
        self.wire.ended()
    }

    /// Resolves once the connection has closed.
    pub(crate) async fn broken(&self) {
        self.wire.closed().await;
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.wire.end(self.wire.broken(CloseReason::Dropped));
    }
}

/// Runs the connector's side of a connection: it sends calls and notices, and receives replies.
pub(super) async fn run_caller(wire: &Wire, mut dialed: Dialed) {
    run(
        wire,
        &mut dialed.input,
        &mut dialed.output,
        |frame, _| match frame {
            Frame::Response { id, response, .. } => {
                wire.complete_call(id, response);
                Ok(())
            }
            _ => Err(CloseReason::UnexpectedFrame),
        },
    )
    .await;
}
