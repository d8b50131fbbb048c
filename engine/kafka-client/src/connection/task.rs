//! The task of a connection. It reads, writes and watches for silence at the same time, so neither
//! side can block the other with a full socket buffer.

use std::convert::Infallible;
use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use highwater_runtime::interval::RETRY;
use highwater_runtime::task::{Either, select_biased, timeout, yield_now};
use highwater_runtime::{Reader, Writer};

use super::input::read_responses;
use super::opening::{log_in, open};
use super::state::{Outgoing, Shared};
use super::{Connection, Purpose};
use crate::ClientError;

/// The limit for each of the DNS lookup, the TCP handshake and the TLS handshake. The last takes five
/// seconds at 9,600 bit/s.
const DIAL_LIMIT: Duration = Duration::from_secs(20);

/// Runs until the connection fails or is closed.
pub(super) async fn run(shared: Rc<Shared>, purpose: Purpose) {
    let failure = async {
        let serve = async |writer: &mut Writer| write_requests(&shared, writer, purpose).await;
        let Err(error) = connect(&shared, serve).await;
        match purpose {
            Purpose::Requests => explain_close(&shared, error).await,
            Purpose::DetectSasl => error,
        }
    };
    if let Either::Second(error) = select_biased(shared.closed(), failure).await {
        shared.close(error);
    }
}

/// Connects, and reads responses while `write` runs. Returns its result with the connection.
pub(super) async fn connect<T>(
    shared: &Shared,
    write: impl AsyncFnOnce(&mut Writer) -> Result<T, ClientError>,
) -> Result<(T, Reader, Writer), ClientError> {
    let endpoint = &shared.endpoint;
    let tls = endpoint.options.login.tls.as_ref();
    let dialed = endpoint.dialer.dial(&shared.address, tls, DIAL_LIMIT).await;
    let (mut reader, mut writer) = dialed.map_err(|error| shared.lost(error))?;
    let writing = write(&mut writer);
    let reading = async {
        let failed = read_responses(shared, &mut reader).await;
        // A broker closes the connection after it rejects a login. The writer has that response, and
        // must report it first.
        yield_now().await;
        failed
    };
    let reading = select_biased(reading, watch(shared));
    let written = match select_biased(writing, reading).await {
        Either::First(written) => written?,
        Either::Second(Either::First(Err(error)) | Either::Second(Err(error))) => {
            return Err(error);
        }
    };
    Ok((written, reader, writer))
}

async fn write_requests(
    shared: &Shared,
    writer: &mut Writer,
    purpose: Purpose,
) -> Result<Infallible, ClientError> {
    open(shared, writer, purpose).await?;
    let (state, changed) = (&shared.state, &shared.changed);
    loop {
        changed
            .wait_until(|| !state.borrow().queue.is_empty())
            .await;
        let pause = state
            .borrow()
            .session
            .throttled_until()
            .saturating_sub(shared.now());
        if !pause.is_zero() {
            shared.endpoint.runtime.sleep(pause).await;
            continue;
        }
        let is_login_due = state.borrow().session.is_login_due(shared.now());
        if is_login_due && let Some(sasl) = &shared.endpoint.options.login.sasl {
            changed.wait_until(|| state.borrow().sent.is_empty()).await;
            log_in(shared, writer, sasl).await?;
        }
        let next = state.borrow_mut().queue.pop_front();
        if let Some(outgoing) = next {
            write(shared, writer, outgoing).await?;
        }
    }
}

/// Writes one request, whose response is awaited from now on.
pub(super) async fn write(
    shared: &Shared,
    writer: &mut Writer,
    Outgoing {
        mut parts,
        mut awaited,
    }: Outgoing,
) -> Result<(), ClientError> {
    awaited.sent_at = shared.now();
    shared.state.borrow_mut().sent.push_back(awaited);
    shared.changed.notify_all();
    let mut left_len = usize::MAX;
    let written = poll_fn(|context| {
        let polled = writer.poll_write_all(context, &mut parts);
        let before = std::mem::replace(&mut left_len, parts.iter().map(Bytes::len).sum());
        let mut state = shared.state.borrow_mut();
        // The socket of a half-open connection also accepts later requests, so those do not count.
        if left_len < before && state.sent.len() == 1 {
            state.progress_at = shared.now();
        }
        polled
    });
    let Err(error) = written.await else {
        return Ok(());
    };
    // The reader may still find responses, or a TLS alert with the reason.
    shared.endpoint.runtime.sleep(RETRY).await;
    Err(shared.lost(error))
}

/// Fails when the oldest request has made no progress for too long.
async fn watch(shared: &Shared) -> Result<Infallible, ClientError> {
    let endpoint = &shared.endpoint;
    loop {
        let changed = shared.changed.notified();
        let awaited = {
            let state = shared.state.borrow();
            let since = state.progress_at.max(state.session.throttled_until());
            state
                .sent
                .front()
                .map(|oldest| (since, oldest.request_len, oldest.wait))
        };
        let Some((since, request_len, wait)) = awaited else {
            changed.await;
            continue;
        };
        let limit = wait.saturating_add(endpoint.patience.silence_max(request_len));
        let left = since.saturating_add(limit).saturating_sub(shared.now());
        if left.is_zero() {
            endpoint.patience.on_timeout(request_len);
            let (address, seconds) = (shared.address.clone(), limit.as_secs());
            return Err(ClientError::TimedOut { address, seconds });
        }
        timeout(&endpoint.runtime, left, changed).await;
    }
}

/// Replaces `error` if the broker closed the connection because it requires a login.
async fn explain_close(shared: &Shared, error: ClientError) -> ClientError {
    let is_opening = shared.state.borrow().cluster_id.is_none();
    let has_login = shared.endpoint.options.login.sasl.is_some();
    if !is_opening || has_login || !matches!(error, ClientError::Lost { .. }) {
        return error;
    }
    let probe = Connection::start(&shared.endpoint, &shared.address, Purpose::DetectSasl);
    match probe.ready().await {
        Err(required @ ClientError::LoginRequired { .. }) => required,
        _ => error,
    }
}
