//! The routes that are handled off the listener thread, and the state that their handlers share.

use std::sync::{Arc, OnceLock};

use axum::Router;
use highwater_runtime::task::Semaphore;

use crate::{EngineHandle, HttpConfig, api, metrics};

/// The state of every handler.
#[derive(Clone)]
pub(crate) struct AppState {
    pub engine: EngineHandle,
    /// The engine of the scrape thread.
    pub scraper: EngineHandle,
    pub config: Arc<HttpConfig>,
    /// The permits of the requests for the history. Their number follows from the engine's memory.
    pub history_turns: Arc<OnceLock<Semaphore>>,
}

/// The routes of `/api/`, `/metrics` and the registry. A request reaches them only after the checks of
/// [`crate::dispatch`], with its whole body in memory.
pub(crate) fn router(state: AppState) -> Router {
    Router::new()
        .merge(api::admin::routes())
        .merge(api::cluster::routes())
        .merge(api::groups::routes())
        .merge(api::history::routes())
        .merge(api::mqtt::routes())
        .merge(api::records::routes())
        .merge(api::registry::routes())
        .merge(metrics::routes())
        .merge(api::session::routes())
        .merge(api::topics::routes())
        .with_state(state)
}
