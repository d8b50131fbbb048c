//! The schema registry's REST API, below `/registry`, and at the root for tools that take no path.

use axum::Router;
use axum::body::Bytes;
use axum::extract::{Extension, State};
use axum::http::request::Parts;
use axum::http::uri::PathAndQuery;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use highwater_metadata::settings::ConsoleMode;
use highwater_protocol_admin::CallRegistry;
use highwater_registry::{Changes, Request, error_body};
use highwater_server::logins::Accepted;

use crate::engine::stopped;
use crate::{ApiError, AppState, User, headers};

const PREFIX: &str = "/registry";

/// The first segments of its paths.
const ROOTS: [&str; 7] = [
    "registry",
    "compatibility",
    "config",
    "contexts",
    "mode",
    "schemas",
    "subjects",
];

const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";

pub(crate) fn routes() -> Router<AppState> {
    let mut router = Router::new();
    for root in ROOTS {
        for rest in ["", "/", "/{*rest}"] {
            router = router.route(&format!("/{root}{rest}"), any(call));
        }
    }
    router
}

/// Whether `path` is one of the registry.
pub(crate) fn serves(path: &str) -> bool {
    ROOTS.contains(&path.split('/').nth(1).unwrap_or_default())
}

/// Whether the body has a type that registry clients send. An HTML form can send none of them.
pub(crate) fn accepts(headers: &HeaderMap) -> bool {
    let types = [
        CONTENT_TYPE,
        "application/vnd.schemaregistry+json",
        "application/json",
        "application/octet-stream",
    ];
    types.iter().any(|name| headers::has_type(headers, name))
}

/// `error` in the format of the registry's own.
pub(crate) fn error_response(error: &ApiError) -> Response {
    let body = error_body(error.status().as_u16(), error.message());
    respond(error.status(), body.into())
}

async fn call(
    State(state): State<AppState>,
    Extension(client): Extension<Accepted>,
    User(who): User,
    parts: Parts,
    body: Bytes,
) -> Result<Response, ApiError> {
    let target = parts.uri.path_and_query().map_or("", PathAndQuery::as_str);
    let request = Request {
        who,
        allows: match crate::mode::effective(&state.config, &client, &parts.headers) {
            ConsoleMode::Admin => Changes::All,
            ConsoleMode::Write => Changes::Registrations,
            _ => Changes::None,
        },
        call: CallRegistry {
            method: parts.method.to_string(),
            target: target.trim_prefix(PREFIX).to_owned(),
            body,
            is_forwarded: false,
        },
    };
    let call = state.engine.call(|engine| engine.registry.call(request));
    let response = call.await?.ok_or_else(stopped)?;
    let status = StatusCode::from_u16(response.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    Ok(respond(status, response.body))
}

fn respond(status: StatusCode, body: Bytes) -> Response {
    (status, [(header::CONTENT_TYPE, CONTENT_TYPE)], body).into_response()
}
