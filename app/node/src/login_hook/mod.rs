//! Makes the HTTP calls of the login hook. The engine decides which calls are made, and bounds their
//! number and duration.
//!
//! All calls run on the main core, so that the other cores share one pool of connections.

mod connection;
mod endpoint;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use highwater_broker::{HookResponse, LoginService, Security};
use highwater_real_runtime::runtime::RealRuntime;
use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{interval, warn};
use highwater_types::Secret;
use tokio::sync::{mpsc, oneshot};

use self::connection::{CallError, Connection};
pub(crate) use endpoint::HookEndpoint;

/// After how long an unused connection is closed: before a firewall forgets it.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// The body of a request, and the receiver of its response.
type Call = (
    Secret<Vec<u8>>,
    oneshot::Sender<Result<HookResponse, String>>,
);

/// Logs the risks of `endpoint`, and serves the calls of `security` in tasks on this core.
pub(crate) fn start(endpoint: &Arc<HookEndpoint>, runtime: &RealRuntime, security: &Security) {
    for warning in &endpoint.warnings {
        warn!(runtime, "{warning}");
    }
    let (sender, calls) = mpsc::unbounded_channel();
    security.set_login_service(Arc::new(CallSender(sender)));
    let pool = Rc::new(Pool::new(Arc::clone(endpoint)));
    runtime.spawn("login-hook", pool.serve(runtime.clone(), calls));
}

/// Passes calls from any core to the [`Pool`].
struct CallSender(mpsc::UnboundedSender<Call>);

impl LoginService for CallSender {
    fn post(&self, body: Secret<Vec<u8>>) -> LocalBoxFuture<'_, Result<HookResponse, String>> {
        let (sender, response) = oneshot::channel();
        // A failure drops `sender`.
        let _ = self.0.send((body, sender));
        Box::pin(async {
            let response = response.await;
            response.unwrap_or_else(|_| Err("the broker is stopping".to_owned()))
        })
    }
}

/// The connections to the service. A call opens one only if none is idle, so there are no more of
/// them than concurrent calls.
struct Pool {
    endpoint: Arc<HookEndpoint>,
    /// With the time of their last use, in ascending order.
    idle: RefCell<Vec<(Connection, Instant)>>,
}

impl Pool {
    fn new(endpoint: Arc<HookEndpoint>) -> Self {
        Self {
            endpoint,
            idle: RefCell::default(),
        }
    }

    async fn serve(self: Rc<Self>, runtime: RealRuntime, mut calls: mpsc::UnboundedReceiver<Call>) {
        let mut ticks = tokio::time::interval(interval::SLOW_TICK);
        loop {
            tokio::select! {
                call = calls.recv() => match call {
                    Some(call) => runtime.spawn("login-hook-call", Rc::clone(&self).respond(call)),
                    None => return,
                },
                _ = ticks.tick() => {
                    let mut idle = self.idle.borrow_mut();
                    idle.retain(|(_, used_at)| used_at.elapsed() < IDLE_MAX);
                }
            }
        }
    }

    /// Makes `call`. If its login gives up first, the connection is closed, so that no later call can
    /// get this one's response.
    async fn respond(self: Rc<Self>, (body, mut sender): Call) {
        let response = tokio::select! {
            biased;
            () = sender.closed() => return,
            response = self.post(body.expose()) => response,
        };
        let _ = sender.send(response.map_err(|error| error.to_string()));
    }

    async fn post(&self, body: &[u8]) -> Result<HookResponse, CallError> {
        if let Some(connection) = self.take_idle().await {
            match self.post_on(connection, body).await {
                // The service may have closed the idle connection just now.
                Err(CallError::NoResponse) => {}
                result => return result,
            }
        }
        let halves = self.endpoint.connect().await.map_err(CallError::Connect)?;
        self.post_on(Connection::new(halves), body).await
    }

    async fn take_idle(&self) -> Option<Connection> {
        loop {
            let (mut connection, _) = self.idle.borrow_mut().pop()?;
            if connection.is_silent().await {
                return Some(connection);
            }
        }
    }

    async fn post_on(
        &self,
        mut connection: Connection,
        body: &[u8],
    ) -> Result<HookResponse, CallError> {
        let request = self.endpoint.request(body.len());
        let (response, is_reusable) = connection.call(request, body).await?;
        if is_reusable {
            self.idle.borrow_mut().push((connection, Instant::now()));
        }
        Ok(response)
    }
}
