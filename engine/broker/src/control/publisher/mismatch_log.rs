//! Warns about settings of this broker that do not fit the cluster's metadata.

use std::collections::BTreeSet;

use highwater_runtime::{Lock, warn};
use highwater_types::Endpoint;

use crate::base::context::BrokerContext;

/// Logs each mismatch once per process. None of them stops the broker: a start without
/// authorization is a way to recover from wrong ACLs, and an address may be moving between brokers.
#[derive(Debug, Default)]
pub(crate) struct MismatchLog {
    logged: Lock<BTreeSet<String>>,
}

impl MismatchLog {
    /// Compares the settings of this broker with the current metadata.
    pub(crate) fn log_mismatches(&self, ctx: &BrokerContext) {
        let (state, settings) = (ctx.metadata.state(), ctx.settings());
        let log = |text: String| {
            let mut logged = self.logged.lock();
            if !logged.contains(&text) {
                warn!(ctx.runtime, "{text}");
                logged.insert(text);
            }
        };
        if !settings.security.has_authorizer && state.acls().iter().next().is_some() {
            log(
                "the cluster has ACLs, but this broker lacks authorizer.enable=true. Unless another broker \
                 had that when this one started, its clients may do everything. Restart it with that setting"
                    .to_owned(),
            );
        }
        if settings.forward_writes {
            return;
        }
        let me = ctx.metadata.broker();
        for other in state.brokers().filter(|broker| broker.id != me) {
            let endpoints = other.endpoints.iter();
            for shared in endpoints.filter(|endpoint| ctx.endpoints.contains(endpoint)) {
                let Endpoint {
                    listener,
                    host,
                    port,
                } = shared;
                log(format!(
                    "broker {} also advertises {host}:{port} for listener {listener}, so clients \
                     cannot reach both. Give each broker its own --advertised address",
                    other.id
                ));
            }
        }
    }
}
