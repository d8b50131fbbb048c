//! Reports to the controller when this broker's disk is full, or far slower than those of its
//! peers, and when it has recovered (ADR 51). No task runs while the disk is healthy.

mod detector;
mod probe;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use highwater_protocol_peer::{Handlers, ProbeDisk, ReportDisk};
use highwater_runtime::{info, interval, warn};
use highwater_types::DiskProblem;

use self::detector::{Detector, is_outlier};
use self::probe::Probe;
use crate::base::context::BrokerContext;
use crate::control::controller_client::ControllerClient;

/// The timeout of a request. No sample counts for longer, because the process may have been paused.
const CALL_LIMIT: Duration = Duration::from_millis(500);

/// The number of brokers with which the disk is compared.
const PEERS_MAX: usize = 5;

/// Keeps this broker's [`DiskProblem`] in the metadata up to date.
pub(crate) struct DiskMonitor {
    ctx: Arc<BrokerContext>,
    client: Arc<ControllerClient>,
    probe: Probe,
    is_running: AtomicBool,
}

impl DiskMonitor {
    pub(crate) fn new(ctx: &Arc<BrokerContext>, client: &Arc<ControllerClient>) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            client: Arc::clone(client),
            probe: Probe::default(),
            is_running: AtomicBool::new(false),
        })
    }

    pub(crate) fn add_handlers(self: &Arc<Self>, handlers: &mut Handlers) {
        handlers.add(self, async |this, _, _: ProbeDisk| {
            let latency = this.probe.sample(&this.ctx.runtime);
            Ok(latency.map(|latency| latency.as_micros() as u64))
        });
    }

    /// Starts the monitor's task if the disk may have a problem. Call it periodically.
    pub(crate) fn check(self: &Arc<Self>) {
        let ctx = &self.ctx;
        if (self.recorded().is_some() || ctx.disk_space.is_low() || self.has_slow_sync())
            && !self.is_running.swap(true, Ordering::Relaxed)
        {
            ctx.runtime.spawn("disk-monitor", Arc::clone(self).run());
        }
    }

    async fn run(self: Arc<Self>) {
        let ctx = &self.ctx;
        let mut detector = Detector::default();
        if self.recorded() == Some(DiskProblem::Slow) {
            // A restart does not make a disk fast.
            detector.observe(true, self.timeout(), self.timeout());
        }
        // The first sample is outdated.
        self.sample();
        while !ctx.is_stopping() {
            let began = ctx.runtime.mono();
            self.report(&detector).await;
            ctx.runtime.sleep(interval::TICK).await;
            let latency = self.outlier_latency().await;
            let elapsed = ctx.runtime.mono().saturating_sub(began).min(CALL_LIMIT);
            let was_slow = detector.is_slow();
            detector.observe(latency.is_some(), elapsed, self.timeout());
            if detector.is_slow() != was_slow {
                self.log_change(&detector, latency.unwrap_or_default());
            }
            if detector.is_idle() && self.recorded().is_none() {
                break;
            }
        }
        self.is_running.store(false, Ordering::Relaxed);
    }

    async fn report(&self, detector: &Detector) {
        let problem = if self.ctx.disk_space.is_low() {
            Some(DiskProblem::Full)
        } else {
            detector.is_slow().then_some(DiskProblem::Slow)
        };
        if problem != self.recorded() {
            // It is repeated until the metadata shows it.
            let _ = self.client.call(ReportDisk(problem), CALL_LIMIT).await;
        }
    }

    /// The latency of this disk, if it is above the threshold and far above that of the peers.
    async fn outlier_latency(&self) -> Option<Duration> {
        let own = self
            .sample()
            .filter(|latency| *latency >= self.threshold())?;
        let peers = self.ctx.peers.as_ref()?;
        let calls = {
            let state = self.ctx.metadata.state();
            let me = self.ctx.metadata.broker();
            let others = state
                .brokers()
                .filter(|broker| broker.id != me && !broker.fenced);
            let calls = others.map(|broker| peers.call(broker.id, ProbeDisk {}, CALL_LIMIT));
            Vec::from_iter(calls.take(PEERS_MAX))
        };
        let mut latencies = Vec::new();
        for call in calls {
            if let Ok(Ok(Some(micros))) = call.await {
                latencies.push(Duration::from_micros(micros));
            }
        }
        is_outlier(own, &latencies).then_some(own)
    }

    /// A full disk is degraded at any latency, so it is not probed.
    fn sample(&self) -> Option<Duration> {
        if self.ctx.disk_space.is_low() {
            return None;
        }
        self.probe.sample(&self.ctx.runtime)
    }

    fn has_slow_sync(&self) -> bool {
        let now = self.ctx.runtime.mono();
        let catalog = self.ctx.catalog();
        let latencies = catalog
            .partitions()
            .map(|partition| partition.take_sync_latency(now));
        !self.timeout().is_zero() && latencies.max() >= Some(self.threshold())
    }

    fn log_change(&self, detector: &Detector, latency: Duration) {
        let runtime = &self.ctx.runtime;
        if detector.is_slow() {
            runtime.mark("disk.slow");
            warn!(
                runtime,
                "the disk is slow: an fsync takes {} ms, far longer than on the other brokers. \
                 Giving up leaderships, and leaving each ISR that has a replica to spare. Check \
                 whether the disk is saturated or failing",
                latency.as_millis()
            );
        } else {
            info!(runtime, "the disk is no longer considered slow");
        }
    }

    fn recorded(&self) -> Option<DiskProblem> {
        let metadata = &self.ctx.metadata;
        metadata.state().disk_problem(metadata.broker())
    }

    fn threshold(&self) -> Duration {
        Duration::from_millis(self.ctx.settings().slow_disk_latency_ms)
    }

    fn timeout(&self) -> Duration {
        Duration::from_millis(self.ctx.settings().slow_disk_timeout_ms)
    }
}
