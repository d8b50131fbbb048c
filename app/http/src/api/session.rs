//! `/api/session`, `/api/login` and `/api/logout`.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use highwater_server::logins::Accepted;
use serde::{Deserialize, Serialize};

use crate::user::{self, Credentials};
use crate::{ApiError, AppState, User};

pub(crate) const SESSION_PATH: &str = "/api/session";
pub(crate) const LOGIN_PATH: &str = "/api/login";
pub(crate) const LOGOUT_PATH: &str = "/api/logout";

pub(crate) fn routes() -> Router<AppState> {
    Router::new()
        .route(SESSION_PATH, get(session))
        .route(LOGIN_PATH, post(log_in))
        .route(LOGOUT_PATH, post(log_out))
}

#[derive(Serialize)]
struct Session {
    login_required: bool,
    user: Option<String>,
    mode: &'static str,
    version: &'static str,
    broker: u32,
    mqtt_port: Option<u16>,
}

async fn session(
    State(state): State<AppState>,
    Extension(client): Extension<Accepted>,
    user: Result<User, ApiError>,
    headers: HeaderMap,
) -> Json<Session> {
    Json(Session {
        login_required: client.listener.security.has_sasl(),
        user: user.ok().map(|User(who)| who.user().to_owned()),
        mode: crate::mode::effective(&state.config, &client, &headers).name(),
        version: env!("CARGO_PKG_VERSION"),
        broker: state.config.broker.0,
        mqtt_port: state.config.mqtt_port,
    })
}

#[derive(Deserialize)]
struct LoginRequest {
    user: String,
    #[serde(deserialize_with = "crate::user::password")]
    password: highwater_types::Secret,
}

#[derive(Serialize)]
struct LoginResponse {
    token: String,
    user: String,
    expires_ms: i64,
}

async fn log_in(
    State(state): State<AppState>,
    Extension(client): Extension<Accepted>,
    Json(LoginRequest { user, password }): Json<LoginRequest>,
) -> Result<Json<LoginResponse>, ApiError> {
    if !client.listener.security.has_sasl() {
        let message = "This listener has no login: send requests without one.";
        return Err(ApiError::new(StatusCode::BAD_REQUEST, message));
    }
    user::require_passwords(&client.listener)?;
    let log_in = state.engine.call(move |engine| async move {
        let login = engine
            .logins
            .log_in(&client, &user, password.expose().as_bytes());
        let session = login.await.map_err(|_| user::wrong_password())?;
        Ok(LoginResponse {
            token: session.token,
            user,
            expires_ms: session.expires_ms,
        })
    });
    log_in.await?.map(Json)
}

async fn log_out(
    State(state): State<AppState>,
    Extension(client): Extension<Accepted>,
    headers: HeaderMap,
) -> Result<StatusCode, ApiError> {
    if let Ok(Credentials::Session(token)) = Credentials::of(&headers, &client) {
        let log_out = state
            .engine
            .call(|engine| async move { engine.logins.log_out(token.expose()) });
        log_out.await?;
    }
    Ok(StatusCode::NO_CONTENT)
}
