//! Dispatches peer requests, including those that this node sends to itself.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use highwater_metadata::state::{AlterRefused, InSyncChange as Change, Loss};
use highwater_protocol_peer::{AlterRefusal, Call, InSyncChange, Notice, PeerRefusal, Reply};
use highwater_runtime::Runtime;

use crate::Broker;
use crate::controller::refused;
use crate::membership::bootstrap::Gate;
use crate::peer::{Caller, Service};

impl<R: Runtime> Service for Gate<R> {
    fn call(self: &Arc<Self>, from: &Caller, call: Call) -> impl Future<Output = Reply> + 'static {
        let (gate, from) = (Arc::clone(self), *from);
        // Positions must be applied in arrival order, so they are recorded before the first await.
        if let (Call::Fetch(fetch), Some(broker)) = (&call, self.broker.get()) {
            broker.take_positions(&from, &fetch.positions, &fetch.forgotten);
        }
        async move {
            match (gate.broker.get(), call) {
                (Some(broker), call) => broker.answer(&from, call).await,
                (None, Call::Look) if gate.was_empty && gate.is_missed.load(Ordering::Relaxed) => {
                    let why = "this node is a member of an unlisted cluster".to_owned();
                    Reply::Refused(PeerRefusal::Impossible(why))
                }
                (None, Call::Look) if gate.was_empty => Reply::Seen {
                    node: gate.node,
                    cluster: None,
                    leader: None,
                },
                (None, _) => {
                    let why = "the node is starting".to_owned();
                    Reply::Refused(PeerRefusal::Unavailable(why))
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
            Notice::Progress(positions) => broker.take_positions(from, &positions, &[]),
        }
    }

    fn gone(self: &Arc<Self>, from: &Caller) {
        if let Some(broker) = self.broker.get() {
            broker.forget_supply(from);
            broker.look_after(from.node, from.incarnation);
        }
    }
}

impl<R: Runtime> Broker<R> {
    /// Handles a request from another node or from this one.
    pub(crate) async fn answer(self: &Arc<Self>, from: &Caller, call: Call) -> Reply {
        let needs_controller = !matches!(
            call,
            Call::Look
                | Call::Fetch(_)
                | Call::Forward { .. }
                | Call::Segment(_)
                | Call::Records { .. }
                | Call::Ends(_)
        );
        if needs_controller && !self.metadata.is_controller() {
            if let Call::Join { node, address, .. } = &call {
                self.meet(*node, address);
            }
            return Reply::Refused(PeerRefusal::NotController(self.metadata.controller()));
        }
        match call {
            Call::Look => self.seen(),
            Call::Join {
                node,
                address,
                voter,
            } => self.take_in(from, node, &address, voter).await,
            Call::Register(registration) => self.take_registration(from, registration).await,
            Call::Heartbeat(beat) => self.take_heartbeat(beat).await,
            Call::Alter(changes) => self.take_wishes(from, changes).await,
            Call::ProducerIds => match self.metadata.allocate_producer_ids().await {
                Ok((first, end)) => Reply::ProducerIds { first, end },
                Err(error) => refused(error),
            },
            Call::Forward { client, frame } => {
                let mut frontends = self.frontends.iter();
                match frontends.find_map(|one| one.handle_forwarded(&client, frame.clone())) {
                    Some(response) => response.await,
                    None => {
                        let why = "no front end handles the forwarded request".to_owned();
                        Reply::Refused(PeerRefusal::Impossible(why))
                    }
                }
            }
            Call::Fetch(fetch) => self.supply(from, &fetch).await,
            Call::Sealed(reports) => self.take_sealed(from, reports).await,
            Call::Segment(fetch) => self.give_segment(fetch).await,
            Call::Records {
                topic,
                partition,
                from,
            } => self.give_records((topic, partition), from),
            Call::Lost(partitions) => self.take_lost(from, partitions, Loss::Memory).await,
            Call::Unread(partitions) => self.take_lost(from, partitions, Loss::Sight).await,
            Call::Ends(partitions) => self.give_ends(&partitions),
            Call::Behind { ahead, partitions } => self.take_behind(from, ahead, partitions).await,
        }
    }

    fn seen(&self) -> Reply {
        let state = self.metadata.state();
        let leader = self.metadata.controller().and_then(|leader| {
            let address = match &self.cluster.peers {
                _ if leader == self.metadata.broker() => Some(self.cluster.address.clone()),
                Some(peers) => peers.address(leader),
                None => None,
            };
            Some((leader, address?))
        });
        Reply::Seen {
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

    async fn take_wishes(&self, from: &Caller, wishes: Vec<InSyncChange>) -> Reply {
        if !self.is_registered(from) {
            return Reply::Refused(PeerRefusal::StaleIncarnation);
        }
        let changes: Vec<Change> = wishes
            .into_iter()
            .map(|wish| Change {
                topic: wish.topic,
                partition: wish.partition,
                leader_epoch: wish.leader_epoch,
                partition_epoch: wish.partition_epoch,
                in_sync: wish.in_sync,
            })
            .collect();
        match self.metadata.alter_in_sync(from.node, &changes).await {
            Ok(answers) => Reply::Altered(
                answers
                    .into_iter()
                    .map(|answer| answer.map_err(refusal))
                    .collect(),
            ),
            Err(error) => refused(error),
        }
    }
}

pub(crate) fn refusal(refused: AlterRefused) -> AlterRefusal {
    match refused {
        AlterRefused::Unknown => AlterRefusal::Unknown,
        AlterRefused::Fenced => AlterRefusal::Fenced,
        AlterRefused::Outdated => AlterRefusal::Outdated,
        AlterRefused::Ineligible => AlterRefusal::Ineligible,
    }
}
