//! Creates the internal topics ahead of the first CONNECT, which otherwise has to wait for that.

use std::sync::Arc;

use highwater_broker::{Broker, access};
use highwater_runtime::Backoff;

use super::SessionStore;
use crate::context::MqttContext;
use crate::mapping::topics;

/// Runs until the topics exist. Does nothing on a broker without an MQTT listener. `mqtt.messages`
/// is left to the first client that needs it, so that an operator can still create it.
pub(crate) async fn create_early(ctx: Arc<MqttContext>, store: Arc<SessionStore>) {
    let broker = &ctx.broker;
    let mut backoff = Backoff::OUTAGE;
    loop {
        // The first delay keeps the fsyncs of the creation away from the first requests after startup.
        backoff.wait(broker.runtime()).await;
        if !ctx.has_listener() || broker.is_stopping() {
            return;
        }
        let mut missing = vec![
            store.coordinators.new_topic(),
            topics::new_retained_topic(broker),
        ];
        missing.retain(|it| broker.metadata().state().topic(&it.name).is_none());
        if missing.is_empty() {
            return;
        }
        if has_enough_brokers(broker) && !ctx.is_unavailable() {
            access::create_topics(broker, &missing).await;
        }
    }
}

/// Whether waiting for further brokers would not give the topics more replicas.
fn has_enough_brokers(broker: &Broker) -> bool {
    let settings = broker.settings();
    let wanted = settings
        .mqtt_sessions_topic
        .replication
        .max(settings.default_replication_factor) as usize;
    let wanted = match settings.cluster_nodes.len() {
        0 => wanted,
        count => wanted.min(count),
    };
    broker.is_alone()
        || broker
            .metadata()
            .state()
            .brokers()
            .filter(|it| !it.fenced)
            .count()
            >= wanted
}
