//! Runs blocking work for a request on a thread of its own, with a client that acts as its user.

use std::thread;

use axum::http::StatusCode;
use highwater_client::kafka::Client;
use highwater_metadata::acl::Identity;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::{ApiError, AppState};

/// Starts `work`, and returns the future of its result. The request must hold its permit until the work
/// ends, also if its client disconnects, so that a user's share of the API requests bounds its threads.
///
/// # Errors
/// 503 if no thread can be started.
pub(crate) fn spawn<T: Send + 'static>(
    state: &AppState,
    who: Identity,
    work: Box<dyn FnOnce(Client) -> T + Send>,
) -> Result<impl Future<Output = T> + use<T>, ApiError> {
    let (event_loop, engine) = (Handle::current(), state.engine.clone());
    let client = Client::in_process(who.user().to_owned(), move |address, frame| {
        let (who, address) = (who.clone(), address.to_owned());
        let call =
            engine.call(|engine| async move { engine.admin.handle(&who, &address, frame).await });
        event_loop.block_on(call).ok()?
    });
    let (sender, outcome) = oneshot::channel();
    let builder = thread::Builder::new().name("highwater-admin".to_owned());
    if let Err(error) = builder.spawn(move || drop(sender.send(work(client)))) {
        let message = format!("The broker cannot start a thread: {error}. Retry in a moment.");
        return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message));
    }
    Ok(async { outcome.await.expect("the thread sends its outcome") })
}
