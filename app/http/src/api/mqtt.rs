//! `/api/mqtt/`: publishing, sessions and the topic tree.

use axum::extract::rejection::{JsonRejection, QueryRejection};
use axum::extract::{Query, State};
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router};
use highwater_server::browser::{
    HistoryView, SessionList, SessionView, SingleMessage, TreeView, Written,
};
use serde::{Deserialize, Serialize};

use super::decoding::{self, Decodable, Item};
use super::records::{Input, decode, invalid_body, invalid_query};
use crate::{ApiError, AppState, User};

const DEFAULT_LIMIT: u32 = 100;

pub(crate) fn routes() -> Router<AppState> {
    Router::new()
        .route("/api/mqtt/publish", post(publish))
        .route("/api/mqtt/sessions", get(sessions))
        .route("/api/mqtt/session", get(session))
        .route("/api/mqtt/tree", get(tree))
        .route("/api/mqtt/history", get(history))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PublishBody {
    topic: String,
    /// It must be present, so that a retained message is never cleared by omission.
    #[serde(deserialize_with = "Option::deserialize")]
    payload: Option<Input>,
    qos: Option<u8>,
    retain: Option<bool>,
    content_type: Option<String>,
    user_properties: Option<Vec<UserProperty>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UserProperty {
    key: String,
    value: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SessionsParameters {
    after: Option<String>,
    filter: Option<String>,
    limit: Option<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SessionParameters {
    client_id: String,
    user: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TreeParameters {
    path: Option<String>,
    after: Option<String>,
    limit: Option<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HistoryParameters {
    topic: String,
    limit: Option<u32>,
}

async fn publish(
    State(state): State<AppState>,
    User(who): User,
    body: Result<Json<PublishBody>, JsonRejection>,
) -> Result<Json<Written>, ApiError> {
    let Json(body) = body.map_err(invalid_body)?;
    let properties = body.user_properties.unwrap_or_default().into_iter();
    let message = SingleMessage {
        topic: body.topic,
        payload: decode(&state, &who, body.payload, "payload")
            .await?
            .unwrap_or_default(),
        qos: body.qos.unwrap_or(0),
        retain: body.retain.unwrap_or(false),
        content_type: body.content_type,
        user_properties: properties.map(|it| (it.key, it.value)).collect(),
    };
    let call =
        (state.engine).call(|engine| async move { engine.browser.publish(&who, message).await });
    Ok(Json(call.await??))
}

async fn sessions(
    State(state): State<AppState>,
    User(who): User,
    parameters: Result<Query<SessionsParameters>, QueryRejection>,
) -> Result<Json<SessionList>, ApiError> {
    let Query(it) = parameters.map_err(invalid_query)?;
    let (after, filter) = (it.after.unwrap_or_default(), it.filter.unwrap_or_default());
    let limit = it.limit.unwrap_or(DEFAULT_LIMIT);
    let call = (state.engine).call(move |engine| async move {
        engine.browser.sessions(&who, after, filter, limit).await
    });
    Ok(Json(call.await??))
}

async fn session(
    State(state): State<AppState>,
    User(who): User,
    parameters: Result<Query<SessionParameters>, QueryRejection>,
) -> Result<Json<SessionView>, ApiError> {
    let Query(SessionParameters { client_id, user }) = parameters.map_err(invalid_query)?;
    let call = (state.engine).call(|engine| async move {
        engine
            .browser
            .session(&who, client_id, user.as_deref())
            .await
    });
    Ok(Json(call.await??))
}

async fn tree(
    State(state): State<AppState>,
    User(who): User,
    parameters: Result<Query<TreeParameters>, QueryRejection>,
) -> Result<Response, ApiError> {
    let Query(TreeParameters { path, after, limit }) = parameters.map_err(invalid_query)?;
    let limit = limit.unwrap_or(DEFAULT_LIMIT);
    let reader = who.clone();
    let call = (state.engine)
        .call(move |engine| async move { engine.browser.tree(&reader, path, after, limit).await });
    decoding::respond(&state, who, call.await??, None, false, Box::new(|_| None)).await
}

impl Decodable for TreeView {
    fn items(&mut self) -> Vec<Item<'_>> {
        let children = self.children.iter_mut().flat_map(|child| {
            let item = |value| Item {
                name: child.path.clone().into_bytes(),
                time_ms: child.last_published_ms.or(Some(i64::MAX)),
                has_guid: false,
                key: None,
                value,
                place: (0, 0),
            };
            [child.preview.as_mut(), child.latest.as_mut()].map(item)
        });
        self.message
            .iter_mut()
            .map(Item::of)
            .chain(children)
            .collect()
    }
}

async fn history(
    State(state): State<AppState>,
    User(who): User,
    parameters: Result<Query<HistoryParameters>, QueryRejection>,
) -> Result<Response, ApiError> {
    let Query(HistoryParameters { topic, limit }) = parameters.map_err(invalid_query)?;
    let limit = limit.unwrap_or(DEFAULT_LIMIT);
    let (reader, name) = (who.clone(), topic.clone());
    let call = (state.engine)
        .call(move |engine| async move { engine.browser.history(&reader, &topic, limit).await });
    let history = NamedHistory {
        view: call.await??,
        name,
    };
    decoding::respond(&state, who, history, None, false, Box::new(|_| None)).await
}

/// The newest messages of the topic `name`.
#[derive(Serialize)]
#[serde(transparent)]
struct NamedHistory {
    view: HistoryView,
    #[serde(skip)]
    name: String,
}

impl Decodable for NamedHistory {
    fn items(&mut self) -> Vec<Item<'_>> {
        let items = self.view.messages.iter_mut().map(|message| Item {
            name: self.name.clone().into_bytes(),
            time_ms: message.timestamp_ms,
            has_guid: false,
            key: None,
            value: Some(&mut message.value),
            place: (message.partition, message.offset),
        });
        items.collect()
    }
}
