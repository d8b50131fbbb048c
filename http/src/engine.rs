//! How request handlers call the engine.

use std::rc::Rc;

use axum::http::StatusCode;
use tokio::sync::{mpsc, oneshot};

use crate::ApiError;

/// The parts of a running broker that HTTP serves. It belongs to the thread of the HTTP listener.
pub struct Engine {}

type Job = Box<dyn FnOnce(Rc<Engine>) + Send>;

/// Runs calls on the [`Engine`]. The engine's futures are not `Send`, and axum's must be.
#[derive(Clone)]
pub struct EngineHandle(mpsc::UnboundedSender<Job>);

impl EngineHandle {
    /// Returns a handle, and a future that executes its calls. The future must run in a
    /// `LocalSet`. Each connection has at most one call queued.
    pub fn new(engine: Engine) -> (Self, impl Future<Output = ()>) {
        let (sender, mut jobs) = mpsc::unbounded_channel::<Job>();
        let engine = Rc::new(engine);
        let execute = async move {
            while let Some(job) = jobs.recv().await {
                job(Rc::clone(&engine));
            }
        };
        (Self(sender), execute)
    }

    /// Runs `call` to its end, also if the client disconnects.
    ///
    /// # Errors
    /// 503 if the broker has stopped.
    pub async fn call<T: Send + 'static, F: Future<Output = T> + 'static>(
        &self,
        call: impl FnOnce(Rc<Engine>) -> F + Send + 'static,
    ) -> Result<T, ApiError> {
        let (sender, result) = oneshot::channel();
        // If sending fails, `sender` is dropped and `result` reports it.
        let _ = self.0.send(Box::new(move |engine| {
            tokio::task::spawn_local(async move { drop(sender.send(call(engine).await)) });
        }));
        let stopped = |_| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "The broker has stopped.");
        result.await.map_err(stopped)
    }
}
