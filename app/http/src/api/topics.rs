//! `/api/topics` and `/api/topic`.

use axum::extract::{Query, State};
use axum::routing::get;
use axum::{Json, Router};
use highwater_server::cluster_view::{TopicInfo, TopicList};

use super::cluster::{Named, view_error};
use crate::{ApiError, AppState, User};

pub(crate) fn routes() -> Router<AppState> {
    Router::new()
        .route("/api/topics", get(list))
        .route("/api/topic", get(describe))
}

async fn list(State(state): State<AppState>, User(who): User) -> Result<Json<TopicList>, ApiError> {
    let call = state
        .engine
        .call(|engine| async move { engine.cluster.topics(&who).await });
    call.await.map(Json)
}

async fn describe(
    State(state): State<AppState>,
    User(who): User,
    Query(Named { name }): Query<Named>,
) -> Result<Json<TopicInfo>, ApiError> {
    let call = state.engine.call(|engine| async move {
        let topic = engine.cluster.topic(&who, &name).await;
        topic.map_err(|error| view_error(error, "topic", &name))
    });
    call.await?.map(Json)
}
