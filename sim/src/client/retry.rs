//! The one loop of all clients that repeat something until it works.

use std::time::Duration;

use highwater_testbed::ClientError;

use crate::exec;
use crate::history::Failure;
use crate::run::Run;

const BACKOFF: Duration = Duration::from_millis(100);

/// Repeats `attempt` while it returns a liveness failure, for at most `limit`.
///
/// # Errors
/// The last failure, or a violation that any client has seen meanwhile.
pub(crate) async fn retry<T>(
    run: &Run,
    limit: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let deadline = exec::now().saturating_add(limit);
    loop {
        let result = attempt().await;
        if let Some(violation) = run.first_violation() {
            return Err(violation);
        }
        match result {
            Err(failure) if failure.liveness && exec::now() < deadline => {}
            result => return result,
        }
        exec::sleep(BACKOFF).await;
    }
}

/// Like [`retry`], for requests. `what` names them in the trace.
///
/// # Errors
/// A liveness failure of `property` with the last error, or a violation that was seen meanwhile.
pub(crate) async fn retry_requests<T>(
    run: &Run,
    limit: Duration,
    property: &str,
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<T, ClientError>,
) -> Result<T, Failure> {
    retry(run, limit, async || {
        attempt().await.map_err(|error| {
            run.log_error(what, &error);
            Failure::liveness(property, format!("{what}: {error}, for {limit:?}"))
        })
    })
    .await
}
