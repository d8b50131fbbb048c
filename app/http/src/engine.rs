//! How request handlers call the engine.

use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

use axum::http::StatusCode;
use highwater_registry::Registry;
use highwater_runtime::LimitMonitor;
use highwater_server::admin::AdminRequests;
use highwater_server::browser::Browser;
use highwater_server::cluster_view::ClusterView;
use highwater_server::logins::Logins;
use highwater_server::metrics::Metrics;
use highwater_types::LimitExceeded;
use tokio::sync::{mpsc, oneshot};

use crate::ApiError;

/// The parts of a running broker that HTTP serves. It belongs to the thread that created it.
pub struct Engine {
    /// Brokers, topics and groups.
    pub cluster: ClusterView,
    /// The values of `/metrics`.
    pub metrics: Box<dyn Metrics>,
    /// Passwords, tokens and sessions, which all engines of a broker share.
    pub logins: Arc<Logins>,
    /// Records, MQTT publishes, sessions and the topic tree.
    pub browser: Browser,
    /// The handlers of the requests that the command line sends.
    pub admin: AdminRequests,
    /// The schema registry.
    pub registry: Registry,
    /// Where to report that a principal was limited to its share.
    pub limit_monitor: LimitMonitor,
}

type Job = Box<dyn FnOnce(Rc<Engine>) + Send>;

/// Runs calls on the [`Engine`]. The engine's futures are not `Send`, and axum's must be.
#[derive(Clone, Default)]
pub struct EngineHandle(Arc<OnceLock<(mpsc::UnboundedSender<Job>, LimitMonitor)>>);

/// The engines of two threads, so that no load on the API delays a scrape.
#[derive(Clone, Default)]
pub struct Engines {
    /// Serves `/api/`.
    pub api: EngineHandle,
    /// Serves `/metrics`.
    pub scrapes: EngineHandle,
}

impl EngineHandle {
    /// Executes calls on `engine` from now on, in tasks of the current `LocalSet`. The limits on
    /// concurrent requests bound the queue of calls.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn attach(&self, engine: Engine) {
        let (sender, mut jobs) = mpsc::unbounded_channel::<Job>();
        assert!(
            self.0.set((sender, engine.limit_monitor.clone())).is_ok(),
            "an engine is attached once"
        );
        let engine = Rc::new(engine);
        spawn(Box::pin(async move {
            while let Some(job) = jobs.recv().await {
                job(Rc::clone(&engine));
            }
        }));
    }

    /// Passes `exceeded` to the broker's limit monitor, unless the broker is still starting.
    pub(crate) fn report(&self, exceeded: &LimitExceeded) {
        if let Some((_, monitor)) = self.0.get() {
            monitor.report(exceeded);
        }
    }

    /// The broker's memory account, unless the broker is still starting.
    pub(crate) fn memory(&self) -> Option<&highwater_runtime::MemoryAccount> {
        self.0.get().map(|(_, monitor)| monitor.memory())
    }

    pub(crate) fn is_attached(&self) -> bool {
        self.0.get().is_some()
    }

    /// Runs `call` to its end, also if the client disconnects. An engine must be attached.
    ///
    /// # Errors
    /// 503 if the broker has stopped.
    pub(crate) async fn call<T: Send + 'static, F: Future<Output = T> + 'static>(
        &self,
        call: impl FnOnce(Rc<Engine>) -> F + Send + 'static,
    ) -> Result<T, ApiError> {
        let (sender, result) = oneshot::channel();
        self.send(Box::new(move |engine| {
            spawn(Box::pin(
                async move { drop(sender.send(call(engine).await)) },
            ));
        }))?;
        result.await.map_err(|_| stopped())
    }

    fn send(&self, job: Job) -> Result<(), ApiError> {
        let (jobs, _) = self.0.get().expect("the dispatcher has checked it");
        jobs.send(job).map_err(|_| stopped())
    }
}

/// Takes a boxed task, so that tokio's task code is compiled once.
pub(crate) fn spawn(task: Pin<Box<dyn Future<Output = ()>>>) {
    tokio::task::spawn_local(task);
}

pub(crate) fn stopped() -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "The broker has stopped.")
}
