//! Lists the stored sessions as `highwater session list` does, which also shows those whose clients
//! never return.

use highwater_protocol_admin::{ListSessions, SessionDescription};
use highwater_types::SessionKey;

use super::FINISH_LIMIT;
use crate::client::private_api;
use crate::client::retry::retry;
use crate::exec;
use crate::history::Failure;
use crate::run::Run;
use crate::workloads::mqtt::MqttPlan;
use crate::workloads::mqtt::check::session::lifetime;

/// Waits until the sessions with a short expiry and no client are gone, while all others remain.
///
/// # Errors
/// A session has ended early, or exists for too long.
pub(super) async fn await_expiry(run: &Run) -> Result<(), Failure> {
    let clients = run
        .plan
        .get::<MqttPlan>()
        .into_iter()
        .flat_map(|mqtt| &mqtt.clients);
    let clients: Vec<_> = clients.filter(|client| client.session.is_some()).collect();
    if clients.is_empty() {
        return Ok(());
    }
    retry(run, FINISH_LIMIT, async || {
        let sent = exec::now();
        match list(run).await {
            Some(sessions) => clients.iter().try_for_each(|client| {
                let history = run.history.borrow();
                let history = history.mqtt();
                let id = &client.client_id;
                let is_listed = sessions.iter().any(|one| one.client_id == *id);
                lifetime::check_listed(history, id, is_listed, sent..exec::now())
            }),
            None => Err(Failure::liveness(
                "MQTT progress: the sessions can be listed after the faults end",
                format!("after {FINISH_LIMIT:?}"),
            )),
        }
    })
    .await
}

/// Each page has its own timeout, because the broker counts the backlogs of each for up to 5 s.
async fn list(run: &Run) -> Option<Vec<SessionDescription>> {
    let node = run.cluster.brokers().next()?.0.number();

    let mut sessions = Vec::<SessionDescription>::new();
    loop {
        let after = sessions
            .last()
            .map(|one| SessionKey::new(one.client_id.as_str().into(), &one.user))
            .map(|key| key.as_str().to_owned())
            .unwrap_or_default();
        match private_api::call(run, node, &ListSessions { after }).await? {
            Ok(page) if page.is_empty() => return Some(sessions),
            Ok(page) => sessions.extend(page),
            _ => return None,
        }
    }
}
