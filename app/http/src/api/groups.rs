//! `/api/groups` and `/api/group`.

use axum::extract::{Query, State};
use axum::routing::get;
use axum::{Json, Router};
use highwater_server::cluster_view::{Group, GroupList};

use super::cluster::{Named, view_error};
use crate::{ApiError, AppState, User};

pub(crate) fn routes() -> Router<AppState> {
    Router::new()
        .route("/api/groups", get(list))
        .route("/api/group", get(describe))
}

async fn list(State(state): State<AppState>, User(who): User) -> Result<Json<GroupList>, ApiError> {
    let call = state
        .engine
        .call(|engine| async move { engine.cluster.groups(&who).await });
    call.await.map(Json)
}

async fn describe(
    State(state): State<AppState>,
    User(who): User,
    Query(Named { name }): Query<Named>,
) -> Result<Json<Group>, ApiError> {
    let call = state.engine.call(|engine| async move {
        let group = engine.cluster.group(&who, &name).await;
        group.map_err(|error| view_error(error, "group", &name))
    });
    call.await?.map(Json)
}
