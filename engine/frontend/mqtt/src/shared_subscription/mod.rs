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

use crate::context::MqttContext;
use crate::peer::{SharedSubscriptionRequest, SharedSubscriptionResponse};
use crate::store::SessionStore;
use dispatcher::Dispatcher;

pub(crate) use membership::{JoinError, Membership};

/// The dispatcher of a group without connected members runs again after this long, in ms, to end
/// the group if their sessions have ended. Only so many start at each interval.
const DORMANT_MS: u64 = 300_000;
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);
const SWEEP_GROUPS_MAX: usize = 256;

/// The dispatchers that run on this broker.
pub(crate) struct SharedSubscriptionDispatchers {
    ctx: Arc<MqttContext>,
    store: Arc<SessionStore>,
    /// By filter.
    running: Lock<BTreeMap<String, Arc<Dispatcher>>>,
    /// The dispatchers whose tasks the background core must start.
    starting: Lock<Vec<Arc<Dispatcher>>>,
    changed: Arc<ReadySet>,
}

impl SharedSubscriptionDispatchers {
    pub(crate) fn new(ctx: &Arc<MqttContext>, store: &Arc<SessionStore>) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            store: Arc::clone(store),
            running: Lock::default(),
            starting: Lock::default(),
            changed: ReadySet::new(),
        })
    }

    /// Starts the tasks of new dispatchers on the calling core, until the broker stops.
    pub(crate) async fn run(shares: Arc<SharedSubscriptionDispatchers>, router: Rc<Router>) {
        let runtime = shares.ctx.broker.runtime();
        let mut sweep_at = runtime.mono() + SWEEP_INTERVAL;
        while !shares.ctx.broker.is_stopping() {
            if runtime.mono() >= sweep_at {
                sweep_at = runtime.mono() + SWEEP_INTERVAL;
                Self::start_dormant(&shares);
            }
            drop(shares.changed.take());
            for dispatcher in std::mem::take(&mut *shares.starting.lock()) {
                let (shares, router) = (Arc::clone(&shares), Rc::clone(&router));
                runtime.spawn("mqtt share dispatcher", async move {
                    dispatcher.run(&shares, &router).await;
                    shares.running.lock().remove(&dispatcher.filter);
                });
            }
            timeout(runtime, SWEEP_INTERVAL, shares.changed.notified()).await;
        }
    }

    fn start_dormant(shares: &SharedSubscriptionDispatchers) {
        let mono_ms = shares.ctx.broker.runtime().mono().as_millis() as u64;
        for shard in shares.store.coordinators.shards().unwrap_or_default() {
            let dormant = shard.read(|it| {
                let filters = it
                    .idle_internal_keys(mono_ms, DORMANT_MS)
                    .take(SWEEP_GROUPS_MAX);
                filters.map(str::to_owned).collect::<Vec<_>>()
            });
            for filter in dormant.unwrap_or_default() {
                shares.get_or_start(&filter, shares.ctx.settings.shared_groups_max);
            }
        }
    }

    /// Ends [`SharedSubscriptionDispatchers::run`], because the broker is stopping.
    pub(crate) fn close(&self) {
        self.changed.notify(TopicIdPartition::new(TopicId::NONE, 0));
    }

    /// Handles a member's request.
    pub(crate) async fn handle(
        shares: &SharedSubscriptionDispatchers,
        call: &SharedSubscriptionRequest,
    ) -> Response<SharedSubscriptionRequest> {
        if !is_coordinator(shares, &call.filter) {
            return Err(PeerRejection::unavailable(
                "this broker does not coordinate the shared subscription",
            ));
        }
        let Some(dispatcher) =
            shares.get_or_start(&call.filter, shares.ctx.settings.shared_groups_max)
        else {
            return Ok(SharedSubscriptionResponse::QuotaExceeded);
        };
        let reply = dispatcher.handle(shares, call).await;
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

fn is_coordinator(shares: &SharedSubscriptionDispatchers, filter: &str) -> bool {
    matches!(
        shares.store.coordinators.shard(&key_of(filter)),
        Ok(Some(_))
    )
}
