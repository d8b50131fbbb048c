//! Dispatches peer requests, including those that this node sends to itself.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_metadata::state::{AlterIsrError, Loss};
use highwater_protocol_peer::{AlterIsrErrorCode, Call, Notice, PeerRejection, Reply};
use highwater_types::IsrChange;

use crate::controller::commit_rejection;
use crate::membership::bootstrap::PeerDispatcher;
use crate::peer::{Caller, Service};
use crate::recovery::unclean_recovery::handle_log_ends;
use crate::{Broker, access, repair};

impl Service for PeerDispatcher {
    fn call(self: &Arc<Self>, from: &Caller, call: Call) -> impl Future<Output = Reply> + 'static {
        let (gate, from) = (Arc::clone(self), *from);
        // Positions must be applied in arrival order, so they are recorded before the first await.
        if let (Call::Fetch(fetch), Some(broker)) = (&call, self.broker.get()) {
            broker.record_positions(&from, &fetch.positions, &fetch.forgotten);
        }
        async move {
            match (gate.broker.get(), call) {
                (Some(broker), call) => broker.handle_peer_call(&from, call).await,
                (None, Call::Discover)
                    if gate.was_empty && gate.is_expected_member.load(Ordering::Relaxed) =>
                {
                    let why = "this node is a member of an unlisted cluster".to_owned();
                    Reply::Rejected(PeerRejection::Impossible(why))
                }
                (None, Call::Discover) if gate.was_empty => Reply::Discovered {
                    node: gate.node,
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
            Notice::Quorum(message) => broker.metadata.quorum().receive(from.node, message),
            Notice::Progress(positions) => broker.record_positions(from, &positions, &[]),
        }
    }

    fn disconnected(self: &Arc<Self>, from: &Caller) {
        if let Some(broker) = self.broker.get() {
            broker.close_follower_session(from);
            broker.probe_broker(from.node, from.incarnation);
        }
    }
}

impl Broker {
    /// Handles a request from another node or from this one.
    pub(crate) async fn handle_peer_call(self: &Arc<Self>, from: &Caller, call: Call) -> Reply {
        let needs_controller = !matches!(
            call,
            Call::Discover
                | Call::Fetch(_)
                | Call::Forward { .. }
                | Call::Segment(_)
                | Call::Records { .. }
                | Call::CompactedRecords { .. }
                | Call::Append { .. }
                | Call::AppendOnce { .. }
                | Call::Seek(_)
                | Call::Read { .. }
                | Call::CommittedEnd(_)
                | Call::NextSequence { .. }
                | Call::View(_)
                | Call::Mqtt(_)
                | Call::Transaction(_)
        );
        if needs_controller && !self.metadata.is_controller() {
            if let Call::Join { node, address, .. } = &call {
                self.learn_peer_address(*node, address);
            }
            return Reply::Rejected(PeerRejection::NotController(self.metadata.controller()));
        }
        match call {
            Call::Discover => self.handle_discover(),
            Call::Join {
                node,
                address,
                voter,
            } => self.add_member(from, node, &address, voter).await,
            Call::Register(registration) => self.handle_registration(from, registration).await,
            Call::Heartbeat(heartbeat) => self.handle_heartbeat(heartbeat).await,
            Call::AlterIsr(changes) => self.handle_alter_isr(from, changes).await,
            Call::ProducerIds => match self.metadata.allocate_producer_ids().await {
                Ok((first, end)) => Reply::ProducerIds { first, end },
                Err(error) => commit_rejection(error),
            },
            Call::Forward { .. } | Call::View(_) | Call::Mqtt(_) | Call::Transaction(_) => {
                let mut frontends = self.frontends.iter();
                match frontends.find_map(|one| one.handle_call(&call)) {
                    Some(response) => response.await,
                    None => {
                        let why = "no front end handles the request".to_owned();
                        Reply::Rejected(PeerRejection::Impossible(why))
                    }
                }
            }
            // Boxed, because some of these call the controller, which may be this node.
            Call::CreateTopics(topics) => {
                Box::pin(access::handle_create_topics(self, topics)).await
            }
            Call::Append { partition, batch } => {
                Box::pin(access::handle_append(self, partition, batch)).await
            }
            Call::AppendOnce { partition, batch } => {
                Box::pin(access::handle_append_once(self, partition, batch)).await
            }
            Call::Seek(query) => Box::pin(access::handle_seek(self, query)).await,
            Call::Read {
                partition,
                from,
                bytes_max,
                wait_ms,
            } => {
                let wait = Duration::from_millis(wait_ms.into());
                Box::pin(access::handle_read(self, partition, from, bytes_max, wait)).await
            }
            Call::CommittedEnd(partition) => {
                Box::pin(access::handle_committed_end(self, partition)).await
            }
            Call::NextSequence {
                partition,
                producer,
            } => Box::pin(access::handle_next_sequence(self, partition, producer)).await,
            Call::Fetch(fetch) => self.handle_follower_fetch(from, &fetch).await,
            Call::Sealed(reports) => self.handle_sealed_reports(from, reports).await,
            Call::Segment(fetch) => self.handle_segment_fetch(fetch).await,
            Call::CompactedRecords {
                partition,
                from,
                resolve_below,
            } => repair::compacted::handle_fetch(self, partition, from, resolve_below),
            Call::Records {
                topic,
                partition,
                from,
            } => self.handle_records_fetch((topic, partition), from),
            Call::Lost(partitions) => self.handle_data_loss(from, partitions, Loss::Partial).await,
            Call::Unreadable(partitions) => {
                self.handle_data_loss(from, partitions, Loss::Unreadable)
                    .await
            }
            Call::LogEndOffsets(reports) => handle_log_ends(self, from, &reports).await,
        }
    }

    fn handle_discover(&self) -> Reply {
        let state = self.metadata.state();
        let leader = self.metadata.controller().and_then(|leader| {
            let address = match &self.cluster.peers {
                _ if leader == self.metadata.broker() => Some(self.cluster.address.clone()),
                Some(peers) => peers.address(leader),
                None => None,
            };
            Some((leader, address?))
        });
        Reply::Discovered {
            node: self.metadata.broker(),
            cluster: state
                .has_cluster_id()
                .then(|| state.cluster_id().to_string()),
            leader,
        }
    }

    /// Whether the caller is the currently registered incarnation of its broker.
    pub(crate) fn is_registered(&self, from: &Caller) -> bool {
        let state = self.metadata.state();
        let current = state.broker(from.node).map(|broker| broker.incarnation);
        current == Some(from.incarnation)
    }

    async fn handle_alter_isr(&self, from: &Caller, changes: Vec<IsrChange>) -> Reply {
        if !self.is_registered(from) {
            return Reply::Rejected(PeerRejection::StaleIncarnation);
        }
        match self.metadata.alter_isr(from.node, &changes).await {
            Ok(responses) => Reply::Altered(
                responses
                    .into_iter()
                    .map(|response| response.map_err(alter_isr_error_code))
                    .collect(),
            ),
            Err(error) => commit_rejection(error),
        }
    }
}

pub(crate) fn alter_isr_error_code(rejected: AlterIsrError) -> AlterIsrErrorCode {
    match rejected {
        AlterIsrError::Unknown => AlterIsrErrorCode::Unknown,
        AlterIsrError::Fenced => AlterIsrErrorCode::Fenced,
        AlterIsrError::Outdated => AlterIsrErrorCode::Outdated,
        AlterIsrError::Ineligible => AlterIsrErrorCode::Ineligible,
    }
}
