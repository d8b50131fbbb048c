//! Readiness and health. One set of rules serves `/health`, the metrics and their alerts, the
//! console, `cluster status` and `doctor`.
//!
//! ```text
//!  metadata, quorum, lease ------+
//!                                +-- Facts -- assess (pure) --> Report
//!  BrokerHealth of each broker --+
//!    (polled by the Monitor)
//! ```

mod dead_letters;
mod facts;
mod limits;
mod link_backlog;
mod links;
mod monitor;
mod reader_losses;
mod remote;
mod retention;
mod rules;
mod security;
mod sites;
mod slow_disks;
#[cfg(test)]
mod tests;
mod tls;
mod unmappable;

use crate::Server;
use facts::BrokerFacts;
pub(crate) use facts::PartitionFacts;
pub use highwater_protocol_admin::health::{Detail, Reason, Report, Status, ToleratedFailures};
pub(crate) use monitor::Monitor;
pub use monitor::POLL_INTERVAL;
use rules::assess_readiness;
pub use tls::{TlsProbe, TlsProblem};

/// The health checks of a running broker. They can be called from any thread.
pub trait Health: Send + Sync {
    /// See [`Server::readiness`].
    fn readiness(&self) -> Report;

    /// [`Server::health`] for anonymous callers: without details, and cached briefly.
    fn health(&self) -> Report;
}

impl Server {
    /// Adds the state of this broker's TLS files to its health. Only the first call has an effect.
    pub fn set_tls_probe(&self, probe: TlsProbe) {
        self.health.tls_probe.get_or_init(|| probe);
    }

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

    /// The health of the cluster, from the last poll of the other brokers. Visits every partition.
    /// The details name topics: see [`Report::restricted`].
    pub fn health(&self) -> Report {
        self.health.report()
    }
}

impl Health for Server {
    fn readiness(&self) -> Report {
        Server::readiness(self)
    }

    fn health(&self) -> Report {
        self.health.public_report()
    }
}
