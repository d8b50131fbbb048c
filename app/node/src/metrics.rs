//! Adds what only the process knows to a broker's metrics: its resource usage and its certificates.

use std::pin::Pin;
use std::time::{SystemTime, UNIX_EPOCH};

use highwater_real_runtime::runtime::RealRuntime;
use highwater_real_runtime::{os, resources};
use highwater_server::Server;
use highwater_server::metrics::{Metric, Metrics, Scrape};

use crate::certificates::Certificates;

/// The metrics of one broker. The brokers of `--nodes` all report the usage of their one process.
pub(crate) struct ProcessMetrics {
    broker: Box<dyn Metrics>,
    runtime: RealRuntime,
    certificates: Certificates,
    /// Computed once, so that the metric changes only with a restart.
    started: SystemTime,
}

impl ProcessMetrics {
    pub(crate) fn new(server: &Server, runtime: RealRuntime, certificates: Certificates) -> Self {
        Self {
            broker: server.metrics(),
            runtime,
            certificates,
            started: SystemTime::now() - server.broker().runtime().mono(),
        }
    }
}

impl Metrics for ProcessMetrics {
    fn scrape(&self) -> Pin<Box<dyn Future<Output = Scrape> + '_>> {
        Box::pin(async move {
            let mut scrape = self.broker.scrape().await;
            scrape.add(Metric::ProcessStart, &[], unix_seconds(self.started));
            add_usage(&mut scrape);
            for (core, longest) in self.runtime.longest_polls().read() {
                scrape.add(Metric::LongestPoll, &[&core], longest.as_secs_f64());
            }
            for (name, context) in self.certificates.contexts() {
                let is_current = !context.has_failed_reload();
                scrape.count(Metric::CertificateReload, &[&name], is_current.into());
                if let Some(end) = context.expiry() {
                    scrape.add(Metric::CertificateExpiry, &[&name], unix_seconds(end));
                }
            }
            scrape
        })
    }
}

fn unix_seconds(time: SystemTime) -> f64 {
    let since = time.duration_since(UNIX_EPOCH);
    since.unwrap_or_default().as_secs_f64()
}

/// Leaves out what cannot be read, for example without `/proc`.
fn add_usage(scrape: &mut Scrape) {
    if let Some(cpu) = resources::cpu_time() {
        scrape.add(Metric::ProcessCpu, &[], cpu.as_secs_f64());
    }
    let memory = os::resident_memory();
    let fds_max = resources::open_files_limit();
    for (metric, value) in [
        (Metric::ProcessMemory, memory.total),
        (Metric::ProcessAnonymousMemory, memory.anonymous),
        (Metric::ProcessFds, os::descriptor_count()),
        (Metric::ProcessFdsMax, fds_max),
    ] {
        if let Some(value) = value {
            scrape.count(metric, &[], value);
        }
    }
}
