//! Holds back the clients of a restarted single node until its due wills are committed. Otherwise a
//! retained "offline" could overwrite the "online" of a device that has returned under a new id.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::Broker;
use highwater_broker::coordinator::CoordinatorError;
use highwater_coordinator::sessions::SessionCoordinator;
use highwater_metadata::state::SESSIONS_TOPIC;
use highwater_runtime::task::timeout;
use highwater_runtime::{Backoff, OnceSignal, Runtime, warn};
use highwater_types::plant;

use super::SessionStore;

/// Clients are accepted anyway after this long without progress, or after this long in all.
const STALL_MAX: Duration = Duration::from_secs(5);
const DURATION_MAX: Duration = Duration::from_secs(60);

/// How long one client waits before it is told to retry.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Whether the wills of the previous incarnation are still being published.
pub(crate) struct WillRecovery {
    done: OnceSignal<()>,
}

impl WillRecovery {
    pub(super) fn new(broker: &Broker) -> Self {
        let done = OnceSignal::default();
        if !broker.is_alone() {
            done.set(());
        }
        Self { done }
    }

    /// Waits until clients may publish. After `false`, reject the client.
    pub(crate) async fn wait(&self, runtime: &Runtime) -> bool {
        plant!("wills-not-awaited" => return true);
        timeout(runtime, WAIT_MAX, self.done.wait()).await.is_some()
    }

    pub(crate) fn is_done(&self) -> bool {
        self.done.get().is_some()
    }

    /// Ends the connections of the previous incarnation, and waits for their wills.
    pub(crate) async fn run(store: Arc<SessionStore>) {
        let (this, runtime) = (&store.will_recovery, store.broker.runtime());
        let (began, mut fewest) = (runtime.mono(), usize::MAX);
        let mut progressed = began;
        let mut backoff = Backoff::FAILOVER;
        // After a restore, the connections of former brokers end only after their grace period.
        let mut suspects = BTreeMap::new();
        while !this.is_done() && !store.broker.is_stopping() {
            store.end_lost_connections(&mut suspects).await;
            let now = runtime.mono();
            match due_count(&store) {
                Ok(0) => break,
                Ok(count) if count < fewest => (fewest, progressed) = (count, now),
                Err(CoordinatorError::Loading) => progressed = now,
                _ => {}
            }
            if now >= (progressed + STALL_MAX).min(began + DURATION_MAX) {
                runtime.mark("mqtt.wills-not-recovered");
                warn!(
                    runtime,
                    "accepting MQTT clients although wills from before the restart are not \
                     published yet, so these may replace newer retained messages; check the free \
                     disk space and for offline partitions"
                );
                break;
            }
            if progressed == now {
                backoff = Backoff::FAILOVER;
            }
            backoff.wait(runtime).await;
        }
        this.done.set(());
    }
}

/// How many wills may be due in all coordinators.
fn due_count(store: &SessionStore) -> Result<usize, CoordinatorError> {
    let (state, now) = (
        store.broker.metadata().state(),
        store.broker.runtime().mono(),
    );
    let partitions = state
        .topic(SESSIONS_TOPIC)
        .map_or(0, |it| it.partitions.len());
    let count = |it: &SessionCoordinator| {
        let has_lost = it
            .owners()
            .any(|(node, incarnation)| store.grace(node, incarnation).is_some());
        let due = it.due_will_count(now.as_millis() as u64);
        (!has_lost)
            .then_some(due)
            .ok_or(CoordinatorError::Unavailable)
    };
    (0..partitions as u32)
        .map(|at| store.coordinators.shard_at(at)?.read(count)?)
        .sum()
}
