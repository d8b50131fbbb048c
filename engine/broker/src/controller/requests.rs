//! The requests that only the controller handles, from other nodes or from this one.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_metadata::state::{AlterIsrError, CreateTopicError, Loss};
use highwater_metadata::{CommitError, NewTopic, Topic};
use highwater_protocol_peer::{AlterIsrErrorCode, Call, PeerRejection, Reply};
use highwater_runtime::warn;
use highwater_types::TopicIdPartition;
use highwater_types::{BrokerId, IsrChange, LogEndReport, SealedReport};

use crate::controller::Controller;
use crate::controller::voters::add_member;
use crate::peer::Caller;

impl Controller {
    /// Handles `call`, or rejects it with `NotController`.
    pub(crate) async fn handle_call(self: &Arc<Self>, from: &Caller, call: Call) -> Reply {
        let ctx = &self.ctx;
        if !ctx.metadata.is_controller() {
            if let Call::Join { node, address, .. } = &call {
                self.learn_peer_address(*node, address);
            }
            return Reply::Rejected(PeerRejection::NotController(ctx.metadata.controller()));
        }
        match call {
            Call::Join {
                node,
                address,
                voter,
            } => add_member(ctx, from, node, &address, voter).await,
            Call::Register(registration) => self.handle_registration(from, registration).await,
            Call::Heartbeat(heartbeat) => self.handle_heartbeat(heartbeat).await,
            Call::AlterIsr(changes) => self.handle_alter_isr(from, changes).await,
            Call::ProducerIds => match ctx.metadata.allocate_producer_ids().await {
                Ok((first, end)) => Reply::ProducerIds { first, end },
                Err(error) => commit_rejection(error),
            },
            Call::CreateTopics(topics) => Box::pin(self.handle_create_topics(topics)).await,
            Call::Sealed(reports) => self.handle_sealed_reports(from, reports).await,
            Call::Lost(partitions) => self.handle_data_loss(from, partitions, Loss::Partial).await,
            Call::Unreadable(partitions) => {
                self.handle_data_loss(from, partitions, Loss::Unreadable)
                    .await
            }
            Call::LogEndOffsets(reports) => self.handle_log_ends(from, &reports).await,
            _ => {
                let why = "the request is not for the controller".to_owned();
                Reply::Rejected(PeerRejection::Impossible(why))
            }
        }
    }

    async fn handle_alter_isr(&self, from: &Caller, changes: Vec<IsrChange>) -> Reply {
        if !self.ctx.is_registered(from) {
            return Reply::Rejected(PeerRejection::StaleIncarnation);
        }
        match self.ctx.metadata.alter_isr(from.node, &changes).await {
            Ok(results) => altered(results),
            Err(error) => commit_rejection(error),
        }
    }

    /// Handles [`Call::Sealed`]: commits a leader's reports together.
    async fn handle_sealed_reports(&self, from: &Caller, reports: Vec<SealedReport>) -> Reply {
        if !self.ctx.is_registered(from) {
            return Reply::Rejected(PeerRejection::StaleIncarnation);
        }
        match self.ctx.metadata.record_sealed(from.node, &reports).await {
            Ok(results) => altered(results),
            Err(error) => commit_rejection(error),
        }
    }

    /// Handles [`Call::Lost`] and [`Call::Unreadable`]: commits the loss that `from` reports.
    async fn handle_data_loss(
        &self,
        from: &Caller,
        lost: Vec<TopicIdPartition>,
        loss: Loss,
    ) -> Reply {
        let ctx = &self.ctx;
        if !ctx.is_registered(from) {
            return Reply::Rejected(PeerRejection::StaleIncarnation);
        }
        let lost: BTreeSet<TopicIdPartition> = lost.into_iter().collect();
        match ctx
            .metadata
            .record_lost_records(from.node, &lost, loss)
            .await
        {
            Ok(index) => Reply::Registered { index },
            Err(error) => commit_rejection(error),
        }
    }

    /// Handles [`Call::LogEndOffsets`].
    async fn handle_log_ends(&self, from: &Caller, reports: &[LogEndReport]) -> Reply {
        let sender = (from.node, from.incarnation);
        match self.ctx.metadata.record_log_ends(sender, reports).await {
            Ok(index) => Reply::Registered { index },
            Err(error) => commit_rejection(error),
        }
    }

    /// Handles `Call::CreateTopics`.
    pub(crate) async fn handle_create_topics(
        &self,
        topics: Vec<highwater_protocol_peer::NewTopic>,
    ) -> Reply {
        let topics = topics.into_iter().map(|topic| NewTopic {
            name: topic.name,
            partitions: topic.partitions.map_or(-1, u32::cast_signed),
            replication: topic.replication.map_or(-1, u16::cast_signed),
            assignments: Vec::new(),
            configs: topic.configs,
        });
        let topics: Vec<NewTopic> = topics.collect();
        let reply = match self.ctx.metadata.create_topics(&topics, false).await {
            Ok((results, _)) => {
                self.log_capacity_errors(&topics, &results);
                Reply::Committed
            }
            Err(error) => commit_rejection(error),
        };
        self.await_propagation().await;
        reply
    }

    /// Records the address of a node that sent [`Call::Join`]. It may have joined while this node
    /// was down: this node's vote may be needed although its metadata does not name the other node
    /// yet.
    fn learn_peer_address(&self, node: BrokerId, address: &str) {
        if let Some(peers) = &self.ctx.peers
            && node != self.ctx.metadata.broker()
        {
            peers.add_address(node, address);
        }
    }

    /// Logs the first of `topics` that was rejected at a resource limit, according to `results`.
    /// A Metadata response has no error message, so for auto-creation only the log names the limit.
    pub(crate) fn log_capacity_errors(
        &self,
        topics: &[NewTopic],
        results: &[Result<Arc<Topic>, CreateTopicError>],
    ) {
        for (topic, result) in topics.iter().zip(results) {
            if let Err(CreateTopicError::Capacity(error)) = result
                && self.capacity_log.allows(self.ctx.runtime.mono())
            {
                let name = &topic.name;
                warn!(self.ctx.runtime, topic = %name, "cannot create topic {name}: {error}");
            }
        }
    }
}

/// Maps a failed commit to the rejection that the requesting node receives.
pub(super) fn commit_rejection<E: std::fmt::Display>(error: CommitError<E>) -> Reply {
    Reply::Rejected(match error {
        CommitError::NotController(leader) => PeerRejection::NotController(leader),
        other => PeerRejection::Unavailable(other.to_string()),
    })
}

fn altered(results: Vec<Result<(), AlterIsrError>>) -> Reply {
    let results = results.into_iter();
    Reply::Altered(results.map(|it| it.map_err(alter_isr_error_code)).collect())
}

fn alter_isr_error_code(rejected: AlterIsrError) -> AlterIsrErrorCode {
    match rejected {
        AlterIsrError::Unknown => AlterIsrErrorCode::Unknown,
        AlterIsrError::Fenced => AlterIsrErrorCode::Fenced,
        AlterIsrError::Outdated => AlterIsrErrorCode::Outdated,
        AlterIsrError::Ineligible => AlterIsrErrorCode::Ineligible,
    }
}
