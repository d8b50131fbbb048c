//! The phase of the broker's process and its event loops, from which the probes are answered.

use std::sync::Arc;
use std::time::Duration;

use highwater_runtime::Lock;
use highwater_server::health::{Health, Report};
use tokio::sync::{mpsc, oneshot};

use crate::engine::spawn;

/// An event loop that takes longer to respond to a ping counts as stuck.
const PING_LIMIT: Duration = Duration::from_secs(3);

/// What the broker is doing.
#[derive(Clone, Default)]
pub enum Phase {
    /// It opens its data directory or recovers its logs.
    #[default]
    Recovering,
    /// It waits for the other nodes, to register with the controller.
    Joining,
    /// Its listeners accept clients.
    Serving(Arc<dyn Health>),
    /// It was told to shut down.
    Stopping,
}

/// The inputs of the probes. Clones share them, and may be sent to other threads.
#[derive(Clone, Default)]
pub struct Lifecycle(Arc<Lock<State>>);

#[derive(Default)]
struct State {
    phase: Phase,
    event_loops: Vec<EventLoop>,
}

#[derive(Clone)]
struct EventLoop {
    name: String,
    pings: mpsc::Sender<oneshot::Sender<()>>,
}

impl Lifecycle {
    /// Sets the phase.
    pub fn enter(&self, phase: Phase) {
        self.0.lock().phase = phase;
    }

    /// Makes `/live` depend on the current event loop, until its `LocalSet` is dropped.
    pub fn watch_event_loop(&self, name: String) {
        let (pings, mut received) = mpsc::channel::<oneshot::Sender<()>>(1);
        self.0.lock().event_loops.push(EventLoop { name, pings });
        spawn(Box::pin(async move {
            while let Some(pong) = received.recv().await {
                let _ = pong.send(());
            }
        }));
    }

    /// `/live`. Recovery and shutdown may block an event loop for long, and a restart would only
    /// repeat the work, so the loops are pinged only while the broker serves.
    pub(crate) async fn liveness(&self) -> Report {
        self.liveness_within(PING_LIMIT).await
    }

    /// `/ready`.
    pub(crate) fn readiness(&self) -> Report {
        self.serving()
            .map_or_else(|report| report, |broker| broker.readiness())
    }

    /// `/health`.
    pub(crate) fn health(&self) -> Report {
        self.serving()
            .map_or_else(|report| report, |broker| broker.health())
    }

    async fn liveness_within(&self, limit: Duration) -> Report {
        if self.serving().is_err() {
            return Report::OK;
        }
        let mut results = Vec::new();
        for EventLoop { name, pings } in self.0.lock().event_loops.clone() {
            let (sender, is_responsive) = oneshot::channel();
            results.push((name, is_responsive));
            spawn(Box::pin(async move {
                let (pong, ponged) = oneshot::channel();
                // Both fail only if the loop has ended, which is a part of shutdown.
                let ping = async move {
                    let _ = pings.send(pong).await;
                    let _ = ponged.await;
                };
                let _ = sender.send(tokio::time::timeout(limit, ping).await.is_ok());
            }));
        }
        let mut stuck = Vec::new();
        for (name, is_responsive) in results {
            if is_responsive.await == Ok(false) {
                stuck.push(name);
            }
        }
        if stuck.is_empty() {
            return Report::OK;
        }
        let (stuck, ms) = (stuck.join(", "), limit.as_millis());
        let message = format!("These event loops did not respond within {ms} ms: {stuck}.");
        Report::down("unresponsive", message)
    }

    /// The running broker, or the report that says why there is none.
    fn serving(&self) -> Result<Arc<dyn Health>, Report> {
        let (code, message) = match &self.0.lock().phase {
            Phase::Serving(broker) => return Ok(Arc::clone(broker)),
            Phase::Recovering => ("recovering", "This broker is recovering its logs."),
            Phase::Joining => (
                "waiting_for_quorum",
                "This broker is waiting for the other nodes: a majority of the voters must be up, \
                 and a new cluster needs all nodes.",
            ),
            Phase::Stopping => ("stopping", "This broker is shutting down."),
        };
        Err(Report::down(code, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Healthy;

    impl Health for Healthy {
        fn readiness(&self) -> Report {
            Report::OK
        }

        fn health(&self) -> Report {
            Report::OK
        }
    }

    #[test]
    fn a_stuck_event_loop_fails_liveness_only_while_the_broker_serves() {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().build().expect("an event loop");
        let (running, stuck) = (tokio::task::LocalSet::new(), tokio::task::LocalSet::new());
        let lifecycle = Lifecycle::default();
        for (tasks, name) in [(&stuck, "core 1"), (&running, "core 2")] {
            let _entered = tasks.enter();
            lifecycle.watch_event_loop(name.to_owned());
        }
        let limit = Duration::from_millis(20);
        let live = || running.block_on(&runtime, lifecycle.liveness_within(limit));
        assert!(live().is_ok());
        lifecycle.enter(Phase::Serving(Arc::new(Healthy)));
        // The second ping finds the queue full.
        for _ in 0..2 {
            let report = live();
            assert_eq!(report.codes(), ["unresponsive"]);
            assert!(report.reasons[0].message.contains("core 1"), "{report:?}");
        }
        drop(stuck);
        let report = running.block_on(&runtime, lifecycle.liveness());
        assert!(report.is_ok(), "{report:?}");
    }
}
