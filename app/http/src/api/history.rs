//! `/api/history/`: the messages of a range of time, as a download and as a chart.

use std::io::{self, Write};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{Extension, RawQuery, State};
use axum::http::{Method, StatusCode, Version, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use highwater_client::kafka::Client;
use highwater_client::units::time::{BOUND_SYNTAX, bound, now_ms};
use highwater_history::{
    Export, HistoryError, HistoryQuery, HistorySource, Reader, Refusal, RowFormat, chart,
};
use highwater_runtime::Gauge;
use highwater_runtime::task::{Permit, Semaphore};
use highwater_types::{MemoryBudget, MemoryKind};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::connections::Activity;
use crate::dispatch::{CallPermit, Streamed};
use crate::{ApiError, AppState, User, blocking};

/// The memory in which one request sorts, and what it takes at most with its copies and decoders.
const SORT_BYTES: usize = 8 << 20;
const REQUEST_BYTES: usize = 3 * SORT_BYTES;

/// How long a request waits for one of the others to end.
const TURN_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn routes() -> Router<AppState> {
    Router::new()
        .route("/api/history/messages", get(messages))
        .route("/api/history/chart", get(points))
}

/// The permits of the requests that run at once. They take at most a tenth of the memory, or two requests.
fn turns(budget: &MemoryBudget) -> Semaphore {
    Semaphore::new((budget.limit / 10 / REQUEST_BYTES).clamp(2, 32))
}

/// The query string, in which `filter` and `field` may be repeated.
struct Parameters {
    query: HistoryQuery,
    fields: Vec<String>,
    search: String,
    format: RowFormat,
}

impl Parameters {
    fn parse(text: &str, now_ms: i64) -> Result<Self, ApiError> {
        let (mut filters, mut topic, mut keys) = (Vec::new(), None, Vec::new());
        let (mut fields, mut search, mut format) = (Vec::new(), String::new(), RowFormat::Jsonl);
        let (mut since_ms, mut until_ms) = (i64::MIN, i64::MAX);
        for (name, value) in form_urlencoded::parse(text.as_bytes()).into_owned() {
            let time = || {
                let why = format!("`{name}` must be {BOUND_SYNTAX}. In a URL, + is %2B.");
                bound(&value, now_ms).ok_or(invalid(why))
            };
            match (&*name, &*value) {
                ("filter", _) if value.split('/').any(|level| level == " ") => {
                    let why = "A level of `filter` is a space. In a URL, the wildcard + is %2B.";
                    return Err(invalid(why));
                }
                ("filter", _) => filters.push(value),
                ("topic", _) if topic.is_none() => topic = Some(value),
                ("key", _) => keys.push(value.into()),
                ("field", _) => fields.push(value),
                ("search", _) => search = value,
                ("since", "earliest") => {}
                ("since", _) => since_ms = time()?,
                ("until", _) => until_ms = time()?,
                ("format", "csv") => format = RowFormat::Csv,
                ("format", "jsonl") => format = RowFormat::Jsonl,
                _ => {
                    return Err(invalid(format!(
                        "`{name}={value}` is not valid. The parameters are filter, or topic and key; since, until, field, search, and \
                     format (csv or jsonl)."
                    )));
                }
            }
        }
        let source = match topic {
            Some(topic) if filters.is_empty() => HistorySource::Kafka { topic, keys },
            None if !filters.is_empty() && keys.is_empty() => HistorySource::Mqtt(filters),
            _ => {
                let why =
                    "Give either an MQTT `filter`, or a Kafka `topic` with or without a `key`.";
                return Err(invalid(why));
            }
        };
        let query = HistoryQuery {
            source,
            since_ms,
            until_ms,
        };
        Ok(Self {
            query,
            fields,
            search,
            format,
        })
    }
}

/// What a request holds until its thread ends.
struct Running {
    state: AppState,
    user: User,
    activity: Activity,
    event_loop: Handle,
    memory: Gauge,
    _permits: (Permit, CallPermit),
}

impl Running {
    async fn admit(
        state: &AppState,
        user: &User,
        activity: Activity,
        permit: CallPermit,
    ) -> Result<Self, ApiError> {
        let account = state.engine.memory();
        let account = account.expect("the dispatcher has checked the engine");
        let turns = state.history_turns.get_or_init(|| turns(account.budget()));
        let turn = tokio::time::timeout(TURN_TIMEOUT, turns.acquire_for(user.0.owner()));
        let Ok(turn) = turn.await else {
            let why = "Too many histories are being read. Retry in a moment.";
            return Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, why));
        };
        let memory = account.gauge(MemoryKind::HttpResponses);
        memory.add(REQUEST_BYTES);
        Ok(Self {
            state: state.clone(),
            user: user.clone(),
            activity,
            event_loop: Handle::current(),
            memory,
            _permits: (turn, permit),
        })
    }

    /// Fails when the client has left or its login is revoked.
    fn check_client(&self) -> Result<(), HistoryError> {
        let (engine, user) = (&self.state.engine, self.user.clone());
        let check = engine.call(async move |engine| user.check_again(&engine.logins));
        match self.event_loop.block_on(check).flatten() {
            Err(error) => Err(Refusal::Denied(error.message().to_owned()).into()),
            Ok(()) if self.activity.mark() => Ok(()),
            Ok(()) => Err(HistoryError::Output(io::ErrorKind::BrokenPipe.into())),
        }
    }

    fn reader(&self, client: Client, parameters: &Parameters) -> Reader<'_> {
        Reader {
            client,
            query: parameters.query.clone(),
            search: parameters.search.clone(),
            bytes_max: SORT_BYTES,
            progress: Box::new(|_, _, _| self.check_client()),
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.memory.sub(REQUEST_BYTES);
    }
}

/// The next part of a download; `None` at its end.
type Chunk = Result<Option<Bytes>, HistoryError>;

/// Passes rows to the connection, and blocks while that is behind.
struct Chunks<'a> {
    sender: &'a mpsc::Sender<Chunk>,
    activity: &'a Activity,
    /// Each chunk has a clone until it is written to the socket. Nothing is sent on it.
    unsent: std::sync::mpsc::Sender<()>,
}

struct Rows(
    Vec<u8>,
    #[expect(dead_code, reason = "it is only held")] std::sync::mpsc::Sender<()>,
);

impl AsRef<[u8]> for Rows {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Write for Chunks<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.activity.mark();
        let rows = Bytes::from_owner(Rows(bytes.to_vec(), self.unsent.clone()));
        let sent = self.sender.blocking_send(Ok(Some(rows)));
        sent.map(|()| bytes.len())
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

async fn messages(
    State(state): State<AppState>,
    (user, method, version): (User, Method, Version),
    (Extension(activity), Extension(permit)): (Extension<Activity>, Extension<CallPermit>),
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
    if version < Version::HTTP_11 {
        let why = "With HTTP/1.0, an incomplete download would look complete. Use HTTP/1.1; in nginx, set proxy_http_version 1.1.";
        return Err(ApiError::new(StatusCode::HTTP_VERSION_NOT_SUPPORTED, why));
    }
    let parameters = Parameters::parse(&query.unwrap_or_default(), now_ms())?;
    let source = &parameters.query.source;
    let export = Export::new(parameters.format, source, &parameters.fields)?;
    let (content_type, extension) = match parameters.format {
        RowFormat::Csv => ("text/csv; charset=utf-8", "csv"),
        RowFormat::Jsonl => ("application/x-ndjson", "jsonl"),
    };
    let disposition = format!("attachment; filename=\"history.{extension}\"");
    let headers = [
        (header::CONTENT_TYPE, content_type.to_owned()),
        (header::CONTENT_DISPOSITION, disposition),
    ];
    let running = Running::admit(&state, &user, activity, permit).await?;
    let (sender, mut chunks) = mpsc::channel::<Chunk>(2);
    let work = move |mut client: Client| {
        // DuckDB asks for the length first, which only the whole work would tell.
        let result = if method == Method::HEAD {
            let plan = client.plan_history(&parameters.query).map_err(Into::into);
            plan.and_then(|plan| Ok(plan.map(drop)?))
        } else {
            let (unsent, all_sent) = std::sync::mpsc::channel();
            let mut out = Chunks {
                sender: &sender,
                activity: &running.activity,
                unsent,
            };
            let result = export.run(running.reader(client, &parameters), &mut out);
            drop(out);
            // At an error, hyper discards what it has not written, which ends with the line that says so.
            while result.is_err() && all_sent.recv().is_ok() {}
            result.map(drop)
        };
        let _ = sender.blocking_send(result.map(|()| None));
    };
    drop(blocking::spawn(&state, user.0, Box::new(work))?);
    // An error before the first rows gets its status. After them, the connection is closed without the last chunk.
    let mut first = Some(chunks.recv().await.expect("the thread sends its outcome")?);
    let body = futures_util::stream::poll_fn(move |context| match first.take() {
        Some(chunk) => std::task::Poll::Ready(chunk.map(Ok)),
        None => chunks
            .poll_recv(context)
            .map(|chunk| chunk.expect("the thread sends its outcome").transpose()),
    });
    let body = Body::from_stream(futures_util::StreamExt::fuse(body));
    Ok((headers, Extension(Streamed), body).into_response())
}

async fn points(
    State(state): State<AppState>,
    user: User,
    (Extension(activity), Extension(permit)): (Extension<Activity>, Extension<CallPermit>),
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
    let mut parameters = Parameters::parse(&query.unwrap_or_default(), now_ms())?;
    if parameters.query.until_ms == i64::MAX {
        parameters.query.until_ms = now_ms() + 1;
    }
    let running = Running::admit(&state, &user, activity, permit).await?;
    let work = move |client| {
        let chart = chart(running.reader(client, &parameters), &parameters.fields)?;
        Ok(Json(chart).into_response())
    };
    blocking::spawn(&state, user.0, Box::new(work))?.await
}

fn invalid(why: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::BAD_REQUEST, why)
}

impl From<HistoryError> for ApiError {
    fn from(error: HistoryError) -> Self {
        let status = match error {
            HistoryError::Refused(Refusal::Invalid(_)) => StatusCode::BAD_REQUEST,
            HistoryError::Refused(Refusal::Denied(_)) => StatusCode::FORBIDDEN,
            HistoryError::Refused(Refusal::NotFound(_)) => StatusCode::NOT_FOUND,
            HistoryError::Client(_) | HistoryError::Lookup(_) | HistoryError::Output(_) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
        };
        Self::new(status, error.to_string())
    }
}
