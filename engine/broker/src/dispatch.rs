//! Dispatches peer requests to the services of the broker.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use highwater_protocol_peer::{Call, Notice, PeerRejection, Reply};
use highwater_types::BrokerId;
use highwater_types::TopicIdPartition;

use crate::context::BrokerContext;
use crate::peer::{Caller, Service};
use crate::repair::serve::{handle_compacted_fetch, handle_records_fetch, handle_segment_fetch};
use crate::{Broker, access};

/// Dispatches peer requests to the broker. Until the broker exists, it only reports whether this
/// node belongs to a cluster.
pub(crate) struct PeerDispatcher {
    node: BrokerId,
    /// Whether the data directory had no metadata at startup.
    was_empty: bool,
    /// Members of a cluster connect to this node although it has no cluster: see
    /// [`Peers::is_expected_member`].
    is_expected_member: Arc<AtomicBool>,
    broker: OnceLock<Arc<Broker>>,
}

impl PeerDispatcher {
    pub(crate) fn new(node: BrokerId, was_empty: bool) -> Arc<Self> {
        Arc::new(Self {
            node,
            was_empty,
            is_expected_member: Arc::default(),
            broker: OnceLock::new(),
        })
    }

    /// The flag that the handshake sets when a member of a cluster connects to this node.
    pub(crate) fn expected_member_flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.is_expected_member)
    }

    /// Routes all further requests to `broker`.
    pub(crate) fn open(&self, broker: &Arc<Broker>) {
        let set = self.broker.set(Arc::clone(broker));
        assert!(set.is_ok(), "a broker starts once");
    }
}

impl Service for PeerDispatcher {
    fn call(self: &Arc<Self>, from: &Caller, call: Call) -> impl Future<Output = Reply> + 'static {
        let (dispatcher, from) = (Arc::clone(self), *from);
        // Positions must be applied in arrival order, so they are recorded before the first await.
        if let (Call::Fetch(fetch), Some(broker)) = (&call, self.broker.get()) {
            broker
                .follower_sessions
                .record_positions(&from, &fetch.positions, &fetch.forgotten);
        }
        async move {
            match (dispatcher.broker.get(), call) {
                (Some(broker), call) => dispatch(broker, &from, call).await,
                (None, Call::Discover)
                    if dispatcher.was_empty
                        && dispatcher.is_expected_member.load(Ordering::Relaxed) =>
                {
                    let why = "this node is a member of an unlisted cluster".to_owned();
                    Reply::Rejected(PeerRejection::Impossible(why))
                }
                (None, Call::Discover) if dispatcher.was_empty => Reply::Discovered {
                    node: dispatcher.node,
                    cluster: None,
                    leader: None,
                },
                (None, _) => {
                    let why = "the node is starting".to_owned();
                    Reply::Rejected(PeerRejection::Unavailable(why))
                }
            }
        }
    }

    fn notice(self: &Arc<Self>, from: &Caller, notice: Notice) {
        let Some(broker) = self.broker.get() else {
            return;
        };
        match notice {
            Notice::Quorum(message) => broker.metadata().quorum().receive(from.node, message),
            Notice::Progress(positions) => {
                broker
                    .follower_sessions
                    .record_positions(from, &positions, &[])
            }
        }
    }

    fn disconnected(self: &Arc<Self>, from: &Caller) {
        if let Some(broker) = self.broker.get() {
            broker.follower_sessions.close(from);
            broker.controller.probe_broker(from.node, from.incarnation);
        }
    }
}

async fn dispatch(broker: &Arc<Broker>, from: &Caller, call: Call) -> Reply {
    let ctx = &broker.ctx;
    match call {
        Call::Discover => handle_discover(ctx),
        Call::Fetch(fetch) => broker.follower_sessions.handle_fetch(from, &fetch).await,
        Call::Segment(fetch) => handle_segment_fetch(ctx, fetch).await,
        Call::Records {
            topic,
            partition,
            from,
        } => handle_records_fetch(ctx, TopicIdPartition::new(topic, partition), from),
        Call::CompactedRecords {
            partition,
            from,
            resolve_below,
        } => handle_compacted_fetch(ctx, partition, from, resolve_below),
        Call::Join { .. }
        | Call::Register(_)
        | Call::Heartbeat(_)
        | Call::AlterIsr(_)
        | Call::ProducerIds
        | Call::CreateTopics(_)
        | Call::Sealed(_)
        | Call::Lost(_)
        | Call::Unreadable(_)
        | Call::LogEndOffsets(_) => broker.controller.handle_call(from, call).await,
        Call::Append { .. }
        | Call::AppendOnce { .. }
        | Call::Seek(_)
        | Call::Read { .. }
        | Call::CommittedEnd(_)
        | Call::NextSequence { .. } => access::handle_call(broker, call).await,
        Call::Forward { .. } | Call::View(_) | Call::Mqtt(_) | Call::Transaction(_) => {
            ctx.frontends.handle_call(call).await
        }
    }
}

fn handle_discover(ctx: &BrokerContext) -> Reply {
    let state = ctx.metadata.state();
    let leader = ctx.metadata.controller().and_then(|leader| {
        let address = match &ctx.peers {
            _ if leader == ctx.metadata.broker() => Some(ctx.address.clone()),
            Some(peers) => peers.address(leader),
            None => None,
        };
        Some((leader, address?))
    });
    Reply::Discovered {
        node: ctx.metadata.broker(),
        cluster: state
            .has_cluster_id()
            .then(|| state.cluster_id().to_string()),
        leader,
    }
}

#[cfg(test)]
mod tests {
    use highwater_sim_runtime::TestRuntime;

    use super::*;

    #[test]
    fn only_a_node_that_started_with_an_empty_data_directory_reports_no_cluster() {
        let world = TestRuntime::new(1);
        let caller = Caller {
            node: BrokerId(1),
            incarnation: 1,
            connection: 1,
        };
        let look = |was_empty| {
            let dispatcher = PeerDispatcher::new(BrokerId(2), was_empty);
            world.block_on(dispatcher.call(&caller, Call::Discover))
        };
        assert!(matches!(
            look(true),
            Reply::Discovered { cluster: None, .. }
        ));
        assert!(matches!(look(false), Reply::Rejected(_)));
        let dispatcher = PeerDispatcher::new(BrokerId(2), true);
        dispatcher.is_expected_member.store(true, Ordering::Relaxed);
        let look = world.block_on(dispatcher.call(&caller, Call::Discover));
        assert!(matches!(
            look,
            Reply::Rejected(PeerRejection::Impossible(_))
        ));
    }
}
