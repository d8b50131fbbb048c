//! The messages that stored sessions, shared subscriptions and bridges wait for when retention is about
//! to delete them (ADR 48).
//!
//! Before a default limit deletes them, [`queue`] copies them to `__mqtt_queued`. Before a limit that the
//! operator has set does, [`watch`] counts them. Both get the readers' positions from [`reader`].

pub(crate) mod queue;
mod reader;
pub(crate) mod watch;

use std::time::Duration;

use highwater_broker::Broker;
use highwater_protocol_peer::ReportReaderLosses;
use highwater_types::{ClusterLevel, MqttLosses};

const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Adds `losses` to those that health reports until an operator acknowledges them. After `None` they
/// may have been added all the same.
async fn report_losses(broker: &Broker, losses: &MqttLosses) -> Option<()> {
    if *losses == MqttLosses::default() || broker.level() < ClusterLevel::KNOWN_READERS {
        return Some(());
    }
    let request = ReportReaderLosses(losses.clone());
    let response = Box::pin(broker.call_controller(request, REPORT_TIMEOUT)).await;
    response.ok()?.ok()
}
