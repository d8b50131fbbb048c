//! The checks that every request passes, and where it is then handled.
//!
//! Probes and static files are served here, on the listener thread. Any other request is
//! authenticated, takes a permit and runs on the API thread or the scrape thread, so no handler can
//! omit a check or delay a probe.
//!
//! Work that needs no login never takes a permit of `calls`. It waits for its permit, because
//! rejecting the excess would reject valid credentials along with a flood of invalid ones. Waiting
//! principals are served in turn.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, Request, StatusCode, header, response};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use highwater_metadata::settings::{ConsoleMode, is_same_origin};
use highwater_runtime::Lock;
use highwater_runtime::task::Semaphore;
use highwater_server::health::Report;
use highwater_server::logins::Accepted;
use highwater_types::{FairUsage, Principal, Resource};
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;

use crate::api::registry;
use crate::api::session::{LOGIN_PATH, LOGOUT_PATH, SESSION_PATH};
use crate::connections::{Connection, Connections};
use crate::router::router;
use crate::user::Credentials;
use crate::{
    ApiError, AppState, EngineHandle, Engines, HttpConfig, Lifecycle, User, console, headers,
};

const CALLS: Resource = Resource {
    name: "http_requests",
    limit: "http.max.connections",
};

const METRICS_PATH: &str = "/metrics";

/// The maximum size of a request body. A record of the default `max.message.bytes` fits as base64.
const BODY_BYTES_MAX: usize = 2 << 20;

/// The maximum size of a request body that needs no login.
const PUBLIC_BODY_BYTES_MAX: usize = 16 << 10;

/// How long a client may take to send a request body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Each call of the engine holds a clone, because it continues if its client disconnects.
type Permit = Arc<dyn Send + Sync>;

/// The permit of a request, for a handler whose work outlasts its response.
#[derive(Clone)]
pub(crate) struct CallPermit(#[expect(dead_code, reason = "it is only held")] Permit);

/// Marks a response whose body is sent while it is produced. Its handler bounds what is unsent.
#[derive(Clone, Copy)]
pub(crate) struct Streamed;

/// An API request, which counts for its user until it is dropped.
struct Call {
    calls: Arc<Lock<FairUsage>>,
    owner: Principal,
}

impl Drop for Call {
    fn drop(&mut self) {
        self.calls.lock().sub(&self.owner, 1);
    }
}

/// Responds to the requests of all connections.
pub(crate) struct Dispatcher {
    pub(crate) connections: Connections,
    state: AppState,
    lifecycle: Lifecycle,
    router: TowerToHyperService<Router>,
    /// The API's checks of passwords and OAuth tokens, which are slow.
    logins: Semaphore,
    /// The API's other work that needs no login, such as checks of session tokens.
    checks: Semaphore,
    /// Requests for `/metrics` and their logins, which must succeed however busy the API is.
    scrapes: Semaphore,
    /// API requests of authenticated users. This also bounds their bodies, their long polls and
    /// the queue of the API thread.
    calls: Arc<Lock<FairUsage>>,
}

impl Dispatcher {
    pub(crate) fn new(config: HttpConfig, lifecycle: Lifecycle, engines: Engines) -> Self {
        let permits = |divisor| Semaphore::new(config.connections_max / divisor);
        let [logins, checks, scrapes] = [4, 8, 8].map(permits);
        let connections = Connections::new(config.connections_max, engines.api.clone());
        let state = AppState {
            engine: engines.api,
            scraper: engines.scrapes,
            config: Arc::new(config),
            history_turns: Arc::default(),
        };
        Self {
            connections,
            router: TowerToHyperService::new(router(state.clone())),
            state,
            lifecycle,
            logins,
            checks,
            scrapes,
            calls: Arc::new(Lock::new(FairUsage::new(CALLS))),
        }
    }

    pub(crate) async fn respond(
        &self,
        request: Request<Incoming>,
        client: &Accepted,
        connection: &Connection,
    ) -> Response {
        // For `Basic`, a browser would show its own dialog in front of the console.
        let is_registry = registry::serves(request.uri().path());
        let challenge = match request.uri().path() {
            METRICS_PATH => "Basic realm=\"highwater\", charset=\"UTF-8\"",
            _ => "Bearer realm=\"highwater\"",
        };
        let (request, body) = request.into_parts();
        let response = self.route(request, Body::new(body), client, connection);
        let mut response = match response.await {
            Err(error) if is_registry => registry::error_response(&error),
            response => response.into_response(),
        };
        if response.status() == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static(challenge);
            let headers = response.headers_mut();
            headers.insert(header::WWW_AUTHENTICATE, challenge);
        }
        headers::protect(response.headers_mut());
        response
    }

    async fn route(
        &self,
        request: Parts,
        body: Body,
        client: &Accepted,
        connection: &Connection,
    ) -> Result<Response, ApiError> {
        let (path, headers) = (request.uri.path(), &request.headers);
        let is_handled =
            path == METRICS_PATH || path.starts_with("/api/") || registry::serves(path);
        let header = |name| headers::text(headers, name);
        // The user followed a link. The linking page cannot read the response.
        let is_navigation = !is_handled && header("sec-fetch-dest") == Some("document");
        if !is_navigation
            && !is_same_origin(header("sec-fetch-site"), header("origin"), header("host"))
        {
            let message = "Requests from a page of another origin are rejected. A reverse proxy must \
                           forward the Host header unchanged.";
            return Err(ApiError::new(StatusCode::FORBIDDEN, message));
        }
        if !is_handled && !request.method.is_safe() {
            let message = "This path allows only GET and HEAD.";
            let mut response =
                ApiError::new(StatusCode::METHOD_NOT_ALLOWED, message).into_response();
            let allowed = HeaderValue::from_static("GET,HEAD");
            response.headers_mut().insert(header::ALLOW, allowed);
            return Ok(response);
        }
        match path {
            "/live" => return Ok(probe(self.lifecycle.liveness().await)),
            "/ready" => return Ok(probe(self.lifecycle.readiness())),
            "/health" => return Ok(probe(self.lifecycle.health())),
            _ => self.check_settings(&request, client)?,
        }
        if is_handled {
            self.call_handler(request, body, client, connection).await
        } else {
            console::respond(path, headers).ok_or_else(not_found)
        }
    }

    /// Applies `http.allowed.hosts` and `console.mode`, and rejects what an HTML form can send.
    fn check_settings(&self, request: &Parts, client: &Accepted) -> Result<(), ApiError> {
        let (settings, path) = (&self.state.config.settings, request.uri.path());
        // Browsers always send the header.
        if (!client.listener.security.has_sasl() || self.is_anonymous_scrape(path))
            && let Some(host) = headers::text(&request.headers, "host")
            && !self
                .state
                .config
                .host_names
                .contains(host, client.peer.ip())
        {
            let message = format!(
                "The host name {host:?} is not allowed, to prevent DNS rebinding. Use the broker's \
                 IP address, or add the name to the setting http.allowed.hosts."
            );
            return Err(ApiError::new(StatusCode::FORBIDDEN, message));
        }
        if settings.console_mode == ConsoleMode::Off && path != METRICS_PATH {
            let message = "The console is off (console.mode=off). This listener serves /metrics, \
                           /live, /ready and /health.";
            return Err(ApiError::new(StatusCode::NOT_FOUND, message));
        }
        if request.method.is_safe() {
            return Ok(());
        }
        // The registry applies the mode itself, because some of its POST requests only read.
        if registry::serves(path) {
            let is_accepted = request.method != Method::POST || registry::accepts(&request.headers);
            let message =
                "A POST request needs `Content-Type: application/vnd.schemaregistry.v1+json`.";
            return is_accepted
                .then_some(())
                .ok_or_else(|| ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
        }
        if settings.console_mode == ConsoleMode::Read && ![LOGIN_PATH, LOGOUT_PATH].contains(&path)
        {
            let message = "The console is read-only (console.mode=read).";
            return Err(ApiError::new(StatusCode::FORBIDDEN, message));
        }
        let mode = crate::mode::effective(&self.state.config, client, &request.headers);
        if path.starts_with("/api/admin/") && mode != ConsoleMode::Admin {
            let message = format!(
                "The console may not administer the cluster for this client (console.mode={}). \
                 Use the command line, or start the broker with console.mode=admin.",
                settings.console_mode.name()
            );
            return Err(ApiError::new(StatusCode::FORBIDDEN, message));
        }
        if request.method == Method::POST && !headers::is_json(&request.headers) {
            let message = "A POST request needs `Content-Type: application/json`.";
            return Err(ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
        }
        Ok(())
    }

    fn is_anonymous_scrape(&self, path: &str) -> bool {
        path == METRICS_PATH && self.state.config.settings.has_anonymous_metrics
    }

    /// The engine that serves `path`.
    ///
    /// # Errors
    /// 503 with the reason, while the broker is starting.
    fn engine_for(&self, path: &str) -> Result<&EngineHandle, ApiError> {
        let engine = match path {
            METRICS_PATH => &self.state.scraper,
            _ => &self.state.engine,
        };
        if engine.is_attached() {
            return Ok(engine);
        }
        let reason = self.lifecycle.readiness().reasons.pop();
        let reason = reason.map(|it| it.message).unwrap_or_default();
        let message = format!("The broker is starting. {reason}");
        Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message))
    }

    /// # Errors
    /// 429 if the user of `connection` has reached its share of the API requests.
    fn admit_call(&self, connection: &Connection) -> Result<Permit, ApiError> {
        let limit = self.state.config.connections_max / 4;
        let (owner, mut calls) = (connection.owner().clone(), self.calls.lock());
        match calls.admit(&owner, 1, limit) {
            Ok(()) => {
                calls.add(&owner, 1);
                Ok(Arc::new(Call {
                    calls: Arc::clone(&self.calls),
                    owner,
                }))
            }
            Err(exceeded) => {
                self.state.engine.report(&exceeded);
                let message =
                    format!("Too many concurrent requests: {exceeded}. Retry in a moment.");
                Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, message))
            }
        }
    }

    async fn call_handler(
        &self,
        mut request: Parts,
        body: Body,
        client: &Accepted,
        connection: &Connection,
    ) -> Result<Response, ApiError> {
        let path = request.uri.path();
        let engine = self.engine_for(path)?;
        let is_scrape = path == METRICS_PATH;
        let credentials = Credentials::of(&request.headers, client);
        let credentials = match path {
            LOGIN_PATH | LOGOUT_PATH => None,
            SESSION_PATH => credentials.ok(),
            _ if self.is_anonymous_scrape(path) => None,
            _ => Some(credentials?),
        };
        let is_expensive = credentials.as_ref().is_some_and(Credentials::is_expensive);
        let permits = match (is_scrape, is_expensive || path == LOGIN_PATH) {
            (true, _) => &self.scrapes,
            (false, true) => &self.logins,
            (false, false) => &self.checks,
        };
        let check = async |permit| match credentials {
            Some(it) => (authenticate(engine, it, client.clone(), is_scrape, permit).await)
                .inspect(|User(who)| connection.set_owner(who.owner()))
                .map(Some),
            None => Ok(None),
        };
        // Only a client that has logged in may hold a permit while it sends a body.
        let is_call = ![METRICS_PATH, SESSION_PATH, LOGIN_PATH, LOGOUT_PATH].contains(&path);
        let (user, permit, body) = if is_call {
            let user = check(wait_for(permits, connection).await).await?;
            let permit = self.admit_call(connection)?;
            let body = read_body(body, BODY_BYTES_MAX).await?;
            (user, permit, body)
        } else {
            let body = read_body(body, PUBLIC_BODY_BYTES_MAX).await?;
            let permit = wait_for(permits, connection).await;
            let user = match check(Arc::clone(&permit)).await {
                Err(error) if !is_scrape && error.status() == StatusCode::UNAUTHORIZED => None,
                user => user?,
            };
            (user, permit, body)
        };
        request.extensions.insert(client.clone());
        let request = Request::from_parts(request, Body::from(body));
        self.handle(engine, request, (user, permit), connection)
            .await
    }

    /// Runs the handler of a request that is admitted.
    async fn handle(
        &self,
        engine: &EngineHandle,
        mut request: Request<Body>,
        (user, permit): (Option<User>, Permit),
        connection: &Connection,
    ) -> Result<Response, ApiError> {
        let (is_read, is_registry) = (
            request.method().is_safe(),
            registry::serves(request.uri().path()),
        );
        let extensions = request.extensions_mut();
        extensions.insert(connection.activity());
        extensions.insert(CallPermit(Arc::clone(&permit)));
        if let Some(user) = &user {
            extensions.insert(user.clone());
        }
        let handled = self.router.call(request);
        let call = engine.call(move |engine| async move {
            // The client decides how long its body and a read take, and may be revoked meanwhile.
            let check = || {
                user.as_ref()
                    .map_or(Ok(()), |it| it.check_again(&engine.logins))
            };
            check()?;
            let Ok(response) = handled.await;
            if is_read {
                check()?;
            }
            let response = if is_registry {
                response
            } else {
                with_json_errors(response).await
            };
            Ok::<_, ApiError>((response, permit))
        });
        let (response, _permit) = call.await??;
        if response.extensions().get::<Streamed>().is_some() {
            return Ok(response);
        }
        let (head, body) = into_parts(response).await;
        let body = self.connections.track_unsent(connection, body);
        Ok(Response::from_parts(head, body.into()))
    }
}

/// # Errors
/// 401 without a valid login, and 403 for a scrape without DESCRIBE on the cluster.
async fn authenticate(
    engine: &EngineHandle,
    credentials: Credentials,
    client: Accepted,
    is_scrape: bool,
    permit: Permit,
) -> Result<User, ApiError> {
    let call = engine.call(move |engine| async move {
        let _permit = permit;
        let who = credentials.check(&engine.logins, &client).await?;
        if is_scrape && !engine.logins.may_describe_cluster(&who) {
            let message = format!(
                "{} needs DESCRIBE on the cluster to read the metrics. Add an ACL, or set \
                 http.metrics.anonymous=true.",
                who.principal()
            );
            return Err(ApiError::new(StatusCode::FORBIDDEN, message));
        }
        Ok(User(who))
    });
    call.await?
}

fn probe(report: Report) -> Response {
    let status = if report.is_healthy() {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    (status, Json(report)).into_response()
}

fn not_found() -> ApiError {
    let message = "There is no such path. The console is at /, and the API is below /api/.";
    ApiError::new(StatusCode::NOT_FOUND, message)
}

/// The connection can be displaced while it waits, so waiting requests do not lock out the probes.
async fn wait_for(permits: &Semaphore, connection: &Connection) -> Permit {
    let permit = permits.acquire_for(&connection.owner()).await;
    connection.set_busy();
    Arc::new(permit)
}

async fn read_body(body: Body, bytes_max: usize) -> Result<Bytes, ApiError> {
    let (status, message) =
        match tokio::time::timeout(BODY_TIMEOUT, to_bytes(body, bytes_max)).await {
            Ok(Ok(body)) => return Ok(body),
            Ok(Err(_)) => (
                StatusCode::PAYLOAD_TOO_LARGE,
                format!("The request body is incomplete or has more than {bytes_max} bytes."),
            ),
            Err(_) => (
                StatusCode::REQUEST_TIMEOUT,
                format!("The request body did not arrive within {BODY_TIMEOUT:?}."),
            ),
        };
    Err(ApiError::new(status, message))
}

async fn into_parts(response: Response) -> (response::Parts, Bytes) {
    let (head, body) = response.into_parts();
    let body = to_bytes(body, usize::MAX).await;
    (
        head,
        body.expect("handlers return bodies that are in memory"),
    )
}

/// Gives axum's own errors the format of [`ApiError`].
async fn with_json_errors(response: Response) -> Response {
    if response.status().as_u16() < 400 || headers::is_json(response.headers()) {
        return response;
    }
    let (mut head, bytes) = into_parts(response).await;
    let error = match (head.status, String::from_utf8_lossy(&bytes)) {
        (StatusCode::NOT_FOUND, _) => not_found(),
        (status, text) if text.is_empty() => ApiError::new(status, format!("{status}.")),
        (status, text) => ApiError::new(status, format!("{text}.")),
    };
    head.headers.remove(header::CONTENT_TYPE);
    head.headers.remove(header::CONTENT_LENGTH);
    (head.headers, error).into_response()
}
