//! `/metrics`, and the files that Prometheus and Grafana need for it.

pub mod generate;
mod text;

use axum::Router;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::get;

use crate::{ApiError, AppState};

const TEXT_FORMAT: &str = "text/plain; version=0.0.4; charset=utf-8";

pub(crate) fn routes() -> Router<AppState> {
    Router::new().route("/metrics", get(metrics))
}

/// [`crate::dispatch`] has checked the client's rights.
async fn metrics(State(state): State<AppState>) -> Result<Response, ApiError> {
    let scrape = (state.scraper).call(|engine| async move { engine.metrics.scrape().await });
    let body = text::encode(scrape.await?);
    Ok(([(CONTENT_TYPE, TEXT_FORMAT)], body).into_response())
}
