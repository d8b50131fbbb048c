//! Bridges: stored sessions that connect to other brokers. The design is in ADR 24.
//!
//! ```text
//!  log --> the session `$bridge/NAME` --> Session, as a client <--> the remote broker
//!   ^----------------- publishes ------------'
//! ```
//! A bridge runs on the broker that coordinates its session, and the session's owner fences any
//! other. Its buffer is the log. A link with `--down` has a bridge too, which only receives.

mod handshake;
mod notification;
mod resync;
pub(crate) mod retry;
mod runner;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use highwater_metadata::bridges::LINK_BRIDGE_PREFIX;
use highwater_runtime::interval;
use highwater_runtime::task::timeout;

use self::runner::BridgeRunner;
use crate::context::bridges::{BridgeStatus, definitions};
use crate::context::dialer::{BridgeDialer, LinkConnector};
use crate::frontend::{Hub, MqttFrontend};

impl MqttFrontend {
    /// Sets how bridges connect. Call it before the first [`Hub`] is created.
    pub fn set_bridge_dialer(&self, dialer: Arc<dyn BridgeDialer>) {
        *self.ctx.dialer.lock() = dialer;
    }

    /// Sets how links take their commands. Call it once, before the first [`Hub`] is created.
    pub fn set_link_connector(&self, connector: Box<dyn LinkConnector>) {
        assert!(self.ctx.links.set(connector).is_ok(), "it is set once");
    }

    /// The bridges of the setting that run on this broker, by name.
    pub fn bridges(&self) -> BTreeMap<String, BridgeStatus> {
        let mut bridges = self.ctx.bridges.lock().clone();
        bridges.retain(|name, _| !name.starts_with(LINK_BRIDGE_PREFIX));
        bridges
    }
}

/// Starts the bridges of this broker on the core of `hub`, until the broker stops. Each ends by
/// itself.
pub(crate) async fn supervise(hub: Rc<Hub>) {
    let (ctx, changes) = (&hub.ctx, hub.ctx.metadata_watch.bridges());
    while !ctx.broker.is_stopping() {
        drop(changes.take());
        let definitions = definitions(&ctx.broker);
        for definition in &definitions {
            let bridge = BridgeRunner::new(&hub, definition);
            if !ctx.bridges.lock().contains_key(&definition.name)
                && hub
                    .frontend
                    .store
                    .coordinators
                    .create_partition(&bridge.client_id)
                    .await
                    .is_ok()
                && bridge.must_run()
            {
                ctx.bridges
                    .lock()
                    .insert(definition.name.clone(), BridgeStatus::default());
                hub.runtime().spawn("mqtt bridge", bridge.run());
            }
        }
        if definitions.is_empty() {
            changes.notified().await;
        } else {
            timeout(hub.runtime(), interval::TICK, changes.notified()).await;
        }
    }
}
