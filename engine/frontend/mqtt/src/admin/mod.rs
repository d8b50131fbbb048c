//! Shows the sessions, subscriptions and retained messages of the whole cluster, and publishes for a
//! user who has no MQTT connection.
//!
//! ```text
//!  any broker --SessionQuery, TreeQuery---> each broker --+--> its hubs, through their mailboxes
//!                                                         +--> its session coordinators
//!                                                         '--> the retained index, if it has it
//! ```
//! Every query reads the state that the front end keeps anyway, or the log. It adds no background work.

mod cores;
mod history;
mod level;
mod message;
mod metrics;
mod publish;
mod published;
mod replay;
mod retained_tree;
mod sessions;
mod stored_sessions;
mod tree;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::MetadataState;
use highwater_metadata::state::SESSIONS_TOPIC;
use highwater_protocol_peer::Handlers;
use highwater_runtime::task::yield_now;
use highwater_types::{BrokerId, SessionInfo};

use crate::frontend::MqttFrontend;
use crate::peer::{LastDisconnect, SessionQuery, TreeQuery};

pub use history::HistoryMessage;
pub(crate) use level::{LevelBuilder, Place};
pub use message::{MessageView, MessageViewer, RetainedMessage};
pub use metrics::{MqttTotals, PublishTotals};
pub use publish::SingleMessage;
pub use published::{Coverage, LatestMessage, PublishedChild, PublishedLevel, PublishedNames};
pub use replay::StoredMessages;
pub use sessions::{SessionList, SessionView, SubscriptionView};

/// How long a broker may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a broker works on a query. It then responds with what it has.
const WORK_TIMEOUT: Duration = Duration::from_millis(600);

/// A scan releases its lock and yields to the other tasks of its core after this many entries.
pub(crate) const TURN_ENTRIES: usize = 512;

/// The brokers that are not fenced, each with the partitions of `__mqtt_sessions` that it leads,
/// and whether a partition is missing among these.
fn session_brokers(state: &MetadataState, me: BrokerId) -> (BTreeMap<BrokerId, Vec<u32>>, bool) {
    let live = state.brokers().filter(|it| !it.fenced).map(|it| it.id);
    let mut brokers: BTreeMap<_, _> = live.chain([me]).map(|id| (id, Vec::new())).collect();
    let (topic, mut is_partial) = (state.topic(SESSIONS_TOPIC), false);
    for (index, partition) in (0..).zip(topic.iter().flat_map(|it| &it.partitions)) {
        match partition.leader.and_then(|it| brokers.get_mut(&it)) {
            Some(partitions) => partitions.push(index),
            None => is_partial = true,
        }
    }
    (brokers, is_partial)
}

/// How a scan of a session coordinator ended.
enum Scanned {
    All,
    /// It stopped after this client id.
    Until(String),
    Unavailable,
}

impl MqttFrontend {
    pub(crate) fn add_browse_handlers(self: &Arc<Self>, handlers: &mut Handlers) {
        handlers.add(self, async |this, _, query: SessionQuery| {
            Ok(this.local_sessions(query, this.work_deadline()).await)
        });
        handlers.add(self, async |this, _, query: LastDisconnect| {
            Ok(this
                .ctx
                .disconnects
                .last(&query.client_id, query.user.as_deref()))
        });
        handlers.add(self, async |this, _, query: TreeQuery| {
            Ok(this.local_tree(query, this.work_deadline()).await)
        });
    }

    fn work_deadline(&self) -> Duration {
        self.ctx.broker.runtime().mono() + WORK_TIMEOUT
    }

    /// Passes the sessions of `partition` after the client id `after` to `visit`, in order, until
    /// it returns `false`. After `deadline`, it scans only one turn.
    async fn scan_coordinator(
        &self,
        (partition, after): (u32, &str),
        deadline: Duration,
        visit: &mut dyn FnMut(SessionInfo) -> bool,
    ) -> Scanned {
        let mut after = after.to_owned();
        loop {
            let Ok(turn) = self.store.page(partition, &after, TURN_ENTRIES) else {
                return Scanned::Unavailable;
            };
            let is_last = turn.is_empty();
            for session in turn {
                session.key.as_str().clone_into(&mut after);
                if !visit(session) {
                    return Scanned::Until(after);
                }
            }
            if is_last {
                return Scanned::All;
            }
            if self.ctx.broker.runtime().mono() >= deadline {
                return Scanned::Until(after);
            }
            yield_now().await;
        }
    }
}

/// How long to wait at `now` for a hub that works until `deadline`.
fn hub_timeout(now: Duration, deadline: Duration) -> Duration {
    (deadline + Duration::from_millis(150)).saturating_sub(now)
}
