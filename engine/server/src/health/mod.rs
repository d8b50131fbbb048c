//! Readiness and health: what a broker knows ([`Facts`]), and the rules that judge it ([`assess`]).
//!
//! No other broker is asked, so a check is as fast with a broker down as without. Reports are public:
//! they name brokers and bridges, and no topic or group.

mod facts;
mod report;
mod rules;

use crate::Server;
pub use facts::{BrokerFacts, ClusterFacts, Facts, PartitionFacts, StorageFacts};
pub use report::{Reason, Report, Status};
pub use rules::{assess, assess_readiness};

/// The health checks of a running broker. They can be called from any thread.
pub trait Health: Send + Sync {
    /// See [`Server::readiness`].
    fn readiness(&self) -> Report;

    /// See [`Server::health`].
    fn health(&self) -> Report;
}

impl Server {
    /// Whether clients should be sent to this broker.
    pub fn readiness(&self) -> Report {
        let mut report = assess_readiness(&BrokerFacts::of(self.broker()));
        let metadata = self.broker().metadata();
        // Not a part of `assess_readiness`, because a drained broker is healthy.
        if metadata.state().is_drained(metadata.broker()) {
            let message = "This broker is drained or decommissioned. `highwater cluster undrain` ends a drain.";
            report.add(Status::Down, "drained", message.to_owned());
        }
        report
    }

    /// The health of the cluster as this broker knows it, and of this broker. Takes the lock of each
    /// local replica briefly.
    pub fn health(&self) -> Report {
        let mut facts = Facts::of(self.broker());
        let at_risk = &self.mqtt_stats().sessions_at_risk;
        facts.storage.sessions_at_risk =
            at_risk.load(std::sync::atomic::Ordering::Relaxed) as usize;
        let mut report = assess(&facts);
        let rejected = highwater_broker::access::rejected_topics(self.broker());
        rules::assess_mqtt_topics(&rejected, &mut report);
        rules::assess_bridges(&self.mqtt.bridges(), &mut report);
        report
    }
}

impl Health for Server {
    fn readiness(&self) -> Report {
        Server::readiness(self)
    }

    fn health(&self) -> Report {
        Server::health(self)
    }
}
