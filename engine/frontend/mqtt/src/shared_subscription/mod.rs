//! Shared subscriptions, `$share/GROUP/FILTER`. Source: MQTT 5, 4.8.2.
//!
//! ```text
//!  log --> Dispatcher --saves its assignments--> session coordinator
//!              '-- offsets, in response to polls --> Membership --> the session reads the records
//! ```
//! The dispatcher runs on the broker that coordinates the group's key, and stores the group as a
//! session with that key. So it is fenced, replicated and expires like a client's session.

mod access;
mod dispatcher;
mod group;
mod membership;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_coordinator::sessions::INTERNAL_KEY_PREFIX;
use highwater_partition::ReadySet;
use highwater_protocol_peer::{PeerRejection, Response};
use highwater_runtime::Lock;
use highwater_runtime::task::timeout;
use highwater_types::{TopicId, TopicIdPartition};

use crate::MqttFrontend;
use crate::peer::{SharedSubscriptionRequest, SharedSubscriptionResponse};
use dispatcher::Dispatcher;
pub(crate) use membership::{JoinError, Membership};

/// The dispatcher of a group without connected members runs again after this long, in ms, to end
/// the group if their sessions have ended. Only so many start at each interval.
const DORMANT_MS: u64 = 300_000;
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);
const SWEEP_GROUPS_MAX: usize = 256;

/// The dispatchers that run on this broker.
pub(crate) struct SharedSubscriptionDispatchers {
    /// By filter.
    running: Lock<BTreeMap<String, Arc<Dispatcher>>>,
    /// The dispatchers whose tasks the background core must start.
    starting: Lock<Vec<Arc<Dispatcher>>>,
    changed: Arc<ReadySet>,
}

impl Default for SharedSubscriptionDispatchers {
    fn default() -> Self {
        Self {
            running: Lock::default(),
            starting: Lock::default(),
            changed: ReadySet::new(),
        }
    }
}

impl SharedSubscriptionDispatchers {
    /// Starts the tasks of new dispatchers on the calling core, until the broker stops.
    pub(crate) async fn run(frontend: Arc<MqttFrontend>, router: Rc<Router>) {
        let (shares, runtime) = (&frontend.shares, frontend.broker.runtime());
        let mut sweep_at = runtime.mono() + SWEEP_INTERVAL;
        while !frontend.broker.is_stopping() {
            if runtime.mono() >= sweep_at {
                sweep_at = runtime.mono() + SWEEP_INTERVAL;
                Self::start_dormant(&frontend);
            }
            drop(shares.changed.take());
            for dispatcher in std::mem::take(&mut *shares.starting.lock()) {
                let (frontend, router) = (Arc::clone(&frontend), Rc::clone(&router));
                runtime.spawn("mqtt share dispatcher", async move {
                    dispatcher.run(&frontend, &router).await;
                    frontend.shares.running.lock().remove(&dispatcher.filter);
                });
            }
            timeout(runtime, SWEEP_INTERVAL, shares.changed.notified()).await;
        }
    }

    fn start_dormant(frontend: &MqttFrontend) {
        let mono_ms = frontend.broker.runtime().mono().as_millis() as u64;
        for shard in frontend.store.coordinators.shards().unwrap_or_default() {
            let dormant = shard.read(|it| {
                let filters = it
                    .idle_internal_keys(mono_ms, DORMANT_MS)
                    .take(SWEEP_GROUPS_MAX);
                filters.map(str::to_owned).collect::<Vec<_>>()
            });
            for filter in dormant.unwrap_or_default() {
                frontend
                    .shares
                    .get_or_start(&filter, frontend.settings.shared_groups_max);
            }
        }
    }

    /// Ends [`SharedSubscriptionDispatchers::run`], because the broker is stopping.
    pub(crate) fn close(&self) {
        self.changed.notify(TopicIdPartition::new(TopicId::NONE, 0));
    }

    /// Handles a member's request.
    pub(crate) async fn handle(
        frontend: &MqttFrontend,
        call: &SharedSubscriptionRequest,
    ) -> Response<SharedSubscriptionRequest> {
        if !is_coordinator(frontend, &call.filter) {
            return Err(PeerRejection::unavailable(
                "this broker does not coordinate the shared subscription",
            ));
        }
        let Some(dispatcher) = frontend
            .shares
            .get_or_start(&call.filter, frontend.settings.shared_groups_max)
        else {
            return Ok(SharedSubscriptionResponse::QuotaExceeded);
        };
        let reply = dispatcher.handle(frontend, call).await;
        reply.ok_or_else(|| PeerRejection::unavailable("the dispatcher has stopped or cannot save"))
    }

    fn get_or_start(&self, filter: &str, count_max: usize) -> Option<Arc<Dispatcher>> {
        let mut running = self.running.lock();
        if !running.contains_key(filter) && running.len() < count_max {
            let dispatcher = Arc::new(Dispatcher::new(filter));
            running.insert(filter.to_owned(), Arc::clone(&dispatcher));
            self.starting.lock().push(dispatcher);
            self.changed.notify(TopicIdPartition::new(TopicId::NONE, 0));
        }
        running.get(filter).cloned()
    }
}

/// The key under which the group of the shared `filter` is stored.
fn key_of(filter: &str) -> String {
    format!("{INTERNAL_KEY_PREFIX}{filter}")
}

/// The group of the valid shared `filter`.
pub(crate) fn group_name(filter: &str) -> &str {
    filter.split('/').nth(1).unwrap_or_default()
}

/// The part of the valid shared `filter` that topic names are matched against.
pub(crate) fn topic_filter(filter: &str) -> &str {
    filter.splitn(3, '/').nth(2).unwrap_or_default()
}

fn is_coordinator(frontend: &MqttFrontend, filter: &str) -> bool {
    matches!(
        frontend.store.coordinators.shard(&key_of(filter)),
        Ok(Some(_))
    )
}
