//! `/api/records`, and what the MQTT handlers share with it.

use std::rc::Rc;
use std::time::Duration;

use axum::extract::rejection::{JsonRejection, QueryRejection};
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use axum::{Json, Router};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use highwater_metadata::acl::Identity;
use highwater_server::browser::{
    BrowseError, RecordPage, RecordQuery, Seek, SingleRecord, Written,
};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use super::decoding::{self, Decodable, Document, Item, ReadWhole, SearchProblems};
use crate::{ApiError, AppState, User};

const DEFAULT_LIMIT: u32 = 50;

/// How many bytes of large values one page reads in order to decode them.
const WHOLE_BYTES_MAX: usize = 32 << 20;

pub(crate) fn routes() -> Router<AppState> {
    Router::new().route("/api/records", get(read).post(produce))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReadParameters {
    topic: String,
    partition: Option<u32>,
    from: Option<String>,
    cursor: Option<String>,
    before: Option<String>,
    filter: Option<String>,
    limit: Option<u32>,
    wait_ms: Option<u32>,
    tail: Option<bool>,
    full: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ProduceBody {
    topic: String,
    partition: Option<u32>,
    key: Option<Input>,
    /// It must be present, so that a tombstone is never written by omission.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<Input>,
    headers: Option<Vec<HeaderInput>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HeaderInput {
    key: String,
    value: Option<Input>,
}

/// Bytes in a request: `{"text": ...}`, `{"base64": ...}` or `{"schema": ...}`.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Input {
    Text(String),
    Base64(String),
    Schema(Document),
}

async fn read(
    State(state): State<AppState>,
    User(who): User,
    parameters: Result<Query<ReadParameters>, QueryRejection>,
) -> Result<Response, ApiError> {
    let Query(it) = parameters.map_err(invalid_query)?;
    let query = RecordQuery {
        topic: it.topic,
        partition: it.partition,
        seek: match (it.cursor, it.before) {
            (Some(_), Some(_)) => {
                let why = "`cursor` and `before` exclude each other.";
                return Err(ApiError::new(StatusCode::BAD_REQUEST, why));
            }
            (Some(cursor), None) => Seek::Cursor(cursor),
            (None, Some(cursor)) => Seek::Before(cursor),
            (None, None) => parse_from(it.from.as_deref().unwrap_or("latest"))?,
        },
        filter: it.filter.unwrap_or_default(),
        limit: it.limit.unwrap_or(DEFAULT_LIMIT),
        wait: Duration::from_millis(it.wait_ms.unwrap_or(0).into()),
        is_tail: it.tail.unwrap_or(false),
        is_full: it.full.unwrap_or(false),
    };
    let (is_full, read_whole) = (query.is_full, whole_values(&state, &who, &query.topic));
    let (reader, topic) = (who.clone(), query.topic.clone());
    let call = state.engine.call(|engine| async move {
        let (mut search, problems) = (None, Rc::<SearchProblems>::default());
        if !query.filter.is_empty()
            && let Some(schemas) = engine.registry.snapshot(reader.clone()).await
        {
            search = Some(decoding::search(
                schemas,
                &query.topic,
                query.filter.clone(),
                query.wait,
                Rc::clone(&problems),
            ));
        }
        let page = engine
            .browser
            .read_searching(&reader, query, search)
            .await?;
        let undecoded = problems.undecoded.take();
        problems
            .failure
            .take()
            .map_or(Ok(SearchedPage { page, undecoded }), Err)
    });
    decoding::respond(&state, who, call.await??, Some(topic), is_full, read_whole).await
}

#[derive(Serialize)]
struct SearchedPage {
    #[serde(flatten)]
    page: RecordPage,
    /// See [`SearchProblems::undecoded`].
    undecoded: Option<String>,
}

impl Decodable for SearchedPage {
    fn items(&mut self) -> Vec<Item<'_>> {
        self.page.records.iter_mut().map(Item::of).collect()
    }
}

/// Reads the values of `topic` that a page has truncated, up to [`WHOLE_BYTES_MAX`].
fn whole_values(state: &AppState, who: &Identity, topic: &str) -> ReadWhole {
    let (event_loop, engine, who, topic) = (
        Handle::current(),
        state.engine.clone(),
        who.clone(),
        topic.to_owned(),
    );
    let mut read_len = 0;
    Box::new(move |(partition, offset)| {
        let query = RecordQuery {
            topic: topic.clone(),
            partition: Some(partition),
            seek: Seek::Offset(offset),
            filter: String::new(),
            limit: 1,
            wait: Duration::ZERO,
            is_tail: false,
            is_full: true,
        };
        let who = (read_len < WHOLE_BYTES_MAX).then(|| who.clone())?;
        let call = engine.call(|engine| async move { engine.browser.read(&who, query).await });
        let record = event_loop.block_on(call).ok()?.ok()?.records.pop();
        record
            .filter(|record| record.offset == offset)?
            .value
            .inspect(|value| read_len += value.len)
    })
}

async fn produce(
    State(state): State<AppState>,
    User(who): User,
    body: Result<Json<ProduceBody>, JsonRejection>,
) -> Result<Json<Written>, ApiError> {
    let Json(body) = body.map_err(invalid_body)?;
    let mut record = SingleRecord {
        key: decode(&state, &who, body.key, "key").await?,
        value: decode(&state, &who, body.value, "value").await?,
        headers: Vec::new(),
    };
    for header in body.headers.unwrap_or_default() {
        let value = decode(&state, &who, header.value, "value of a header").await?;
        record.headers.push((header.key, value));
    }
    let (topic, partition) = (body.topic, body.partition);
    let call = state.engine.call(move |engine| async move {
        engine
            .browser
            .produce(&who, &topic, partition, record)
            .await
    });
    Ok(Json(call.await??))
}

fn parse_from(text: &str) -> Result<Seek, ApiError> {
    let seek = match (text, text.strip_prefix('@')) {
        ("start", _) => Ok(Seek::Offset(0)),
        ("end", _) => Ok(Seek::End),
        ("latest", _) => Ok(Seek::Latest),
        (_, Some(time)) => time.parse().map(Seek::Time),
        (offset, None) => offset.parse().map(Seek::Offset),
    };
    let why = "`from` must be start, end, latest, an offset, or @ and a time in milliseconds.";
    seek.map_err(|_| ApiError::new(StatusCode::BAD_REQUEST, why))
}

/// The bytes of the field `what`; `None` for null.
pub(super) async fn decode(
    state: &AppState,
    who: &Identity,
    input: Option<Input>,
    what: &'static str,
) -> Result<Option<Bytes>, ApiError> {
    match input {
        None => Ok(None),
        Some(Input::Schema(document)) => document.encode(state, who, what).await.map(Some),
        Some(Input::Text(text)) => Ok(Some(text.into())),
        Some(Input::Base64(text)) => match STANDARD.decode(text) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(_) => {
                let why = format!("The {what} is not base64 with padding.");
                Err(ApiError::new(StatusCode::BAD_REQUEST, why))
            }
        },
    }
}

pub(super) fn invalid_query(rejection: QueryRejection) -> ApiError {
    ApiError::new(StatusCode::BAD_REQUEST, format!("{rejection}."))
}

pub(super) fn invalid_body(rejection: JsonRejection) -> ApiError {
    ApiError::new(StatusCode::BAD_REQUEST, format!("{rejection}."))
}

impl From<BrowseError> for ApiError {
    fn from(error: BrowseError) -> Self {
        let status = match error {
            BrowseError::Invalid(_) => StatusCode::BAD_REQUEST,
            BrowseError::Denied(_) => StatusCode::FORBIDDEN,
            BrowseError::NotFound(_) => StatusCode::NOT_FOUND,
            BrowseError::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            BrowseError::Throttled(_) => StatusCode::TOO_MANY_REQUESTS,
            BrowseError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            BrowseError::OutcomeUnknown(_) => StatusCode::GATEWAY_TIMEOUT,
        };
        Self::new(status, error.to_string())
    }
}
