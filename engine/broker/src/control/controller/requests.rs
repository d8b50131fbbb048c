//! The requests that only the controller handles, from other nodes or from this one.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_metadata::state::{AlterIsrError, CapacityError, CreateTopicError, Loss};
use highwater_metadata::{CommitError, NewTopic, Topic};
use highwater_protocol_peer::{
    AllocateProducerIds, AlterIsr, AlterIsrErrorCode, ClearReaderLosses, CreateTopics, Handlers,
    Heartbeat, Join, PeerRejection, Registration, ReportClockStep, ReportDisk, ReportLogEnds,
    ReportLost, ReportReaderLosses, ReportSealed, ReportUnreadable, Response,
};
use highwater_runtime::warn;
use highwater_types::{BrokerId, Principal, TopicIdPartition, UnsupportedLevel};

use crate::base::peer::Caller;
use crate::control::controller::Controller;
use crate::control::controller::voters::handle_join;

impl Controller {
    /// Adds the handlers of the controller. On another node they respond with `NotController`.
    pub(crate) fn add_handlers(self: &Arc<Self>, handlers: &mut Handlers) {
        self.transfers.add_handlers(handlers);
        handlers.add(self, async |this, from, join: Join| {
            this.check_active()
                .inspect_err(|_| this.learn_peer_address(join.node, &join.address))?;
            this.ctx
                .metadata
                .check_levels(join.levels)
                .await
                .map_err(level_rejection)?;
            handle_join(&this.ctx, &from, &join).await
        });
        handlers.add(self, async |this, from, registration: Registration| {
            this.check_active()?;
            this.handle_registration(&from, registration).await
        });
        handlers.add(self, async |this, _, heartbeat: Heartbeat| {
            this.check_active()?;
            this.handle_heartbeat(heartbeat).await
        });
        handlers.add(self, async |this, from, AlterIsr(changes)| {
            this.check_registered(&from)?;
            alter_isr_response(this.ctx.metadata.alter_isr(from.node, &changes).await)
        });
        handlers.add(self, async |this, from, ReportSealed(reports)| {
            this.check_registered(&from)?;
            alter_isr_response(this.ctx.metadata.record_sealed(from.node, &reports).await)
        });
        handlers.add(self, async |this, from, ReportLost(lost)| {
            this.handle_data_loss(&from, lost, Loss::Partial).await
        });
        handlers.add(self, async |this, from, ReportUnreadable(lost)| {
            this.handle_data_loss(&from, lost, Loss::Unreadable).await
        });
        handlers.add(self, async |this, from, ReportLogEnds(reports)| {
            this.check_active()?;
            let metadata = &this.ctx.metadata;
            let recorded = metadata.record_log_ends(from.node, from.incarnation, &reports);
            recorded.await.map_err(commit_rejection)
        });
        handlers.add(self, async |this, from, ReportDisk(problem)| {
            this.check_registered(&from)?;
            this.mark_unresponsive_brokers();
            let changed = this.ctx.metadata.change_disk(from.node, problem).await;
            changed.map_err(commit_rejection)
        });
        handlers.add(self, async |this, from, ReportClockStep(step)| {
            this.check_registered(&from)?;
            let recorded = this.ctx.metadata.record_clock_step(from.node, step).await;
            recorded.map_err(commit_rejection)
        });
        handlers.add(self, async |this, _, ReportReaderLosses(losses)| {
            this.check_active()?;
            let recorded = this.ctx.metadata.record_losses(&losses).await;
            recorded.map_err(commit_rejection)
        });
        handlers.add(self, async |this, _, ClearReaderLosses(missed)| {
            this.check_active()?;
            let before = this.ctx.metadata.acknowledge_losses(&missed).await;
            let before = before.map_err(commit_rejection)?;
            this.await_propagation().await;
            Ok(Box::new(Arc::unwrap_or_clone(before)))
        });
        handlers.add(self, async |this, _, _: AllocateProducerIds| {
            this.check_active()?;
            let block = this.ctx.metadata.allocate_producer_ids().await;
            block.map_err(commit_rejection)
        });
        handlers.add(self, async |this, _, CreateTopics(topics)| {
            this.check_active()?;
            this.handle_create_topics(topics).await
        });
    }

    /// Checks that this node is the controller.
    fn check_active(&self) -> Result<(), PeerRejection> {
        let metadata = &self.ctx.metadata;
        if !metadata.is_controller() {
            return Err(PeerRejection::NotController(metadata.controller()));
        }
        Ok(())
    }

    /// Checks that this node is the controller, and that `from` is a registered incarnation.
    fn check_registered(&self, from: &Caller) -> Result<(), PeerRejection> {
        self.check_active()?;
        if !self.ctx.is_registered(from) {
            return Err(PeerRejection::StaleIncarnation);
        }
        Ok(())
    }

    /// Commits the loss that `from` reports, and returns the index of the commit.
    async fn handle_data_loss(
        &self,
        from: &Caller,
        lost: Vec<TopicIdPartition>,
        loss: Loss,
    ) -> Result<u64, PeerRejection> {
        self.check_registered(from)?;
        let lost: BTreeSet<TopicIdPartition> = lost.into_iter().collect();
        let recorded = self
            .ctx
            .metadata
            .record_lost_records(from.node, &lost, loss);
        recorded.await.map_err(commit_rejection)
    }

    /// Handles [`CreateTopics`].
    pub(crate) async fn handle_create_topics(
        &self,
        topics: Vec<highwater_protocol_peer::NewTopic>,
    ) -> Response<CreateTopics> {
        let topics = topics.into_iter().map(|topic| NewTopic {
            name: topic.name,
            partitions: topic.partitions.map_or(-1, u32::cast_signed),
            replication: topic.replication.map_or(-1, u16::cast_signed),
            assignments: Vec::new(),
            configs: topic.configs,
            creator: topic.creator.as_deref().map(Principal::user),
        });
        let topics: Vec<NewTopic> = topics.collect();
        let response = match self.ctx.metadata.create_topics(&topics, false).await {
            Ok((results, _)) => {
                self.log_capacity_errors(&topics, &results);
                let mut errors = results.into_iter().filter_map(Result::err);
                let first = errors.find(|error| !matches!(error, CreateTopicError::Exists { .. }));
                first.map_or(Ok(()), |error| {
                    Err(PeerRejection::Impossible(error.to_string()))
                })
            }
            Err(error) => Err(commit_rejection(error)),
        };
        self.await_propagation().await;
        response
    }

    /// Records the address of a node that sent [`Join`]. It may have joined while this node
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
            if let Err(CreateTopicError::Capacity(CapacityError::Limit(exceeded))) = result {
                self.ctx.limit_monitor.report(exceeded);
            } else if let Err(CreateTopicError::Capacity(error)) = result
                && self.capacity_log.allows(self.ctx.runtime.mono())
            {
                let name = &topic.name;
                warn!(self.ctx.runtime, topic = %name, "cannot create topic {name}: {error}");
            }
        }
    }
}

/// Maps a failed commit to the rejection that the requesting node receives.
pub fn commit_rejection<E: std::fmt::Display>(error: CommitError<E>) -> PeerRejection {
    match error {
        CommitError::NotController(leader) => PeerRejection::NotController(leader),
        other => PeerRejection::unavailable(other),
    }
}

/// Like [`commit_rejection`], for a command that checks the cluster levels of the requesting node.
pub(super) fn level_rejection(error: CommitError<UnsupportedLevel>) -> PeerRejection {
    match error {
        CommitError::Rejected(unsupported) => PeerRejection::UnsupportedLevel(unsupported.level),
        other => commit_rejection(other),
    }
}

fn alter_isr_response<E: std::fmt::Display>(
    committed: Result<Vec<Result<(), AlterIsrError>>, CommitError<E>>,
) -> Response<AlterIsr> {
    let results = committed.map_err(commit_rejection)?.into_iter();
    Ok(results
        .map(|result| result.map_err(alter_isr_error_code))
        .collect())
}

fn alter_isr_error_code(rejected: AlterIsrError) -> AlterIsrErrorCode {
    match rejected {
        AlterIsrError::Unknown => AlterIsrErrorCode::Unknown,
        AlterIsrError::Fenced => AlterIsrErrorCode::Fenced,
        AlterIsrError::Outdated => AlterIsrErrorCode::Outdated,
        AlterIsrError::Ineligible => AlterIsrErrorCode::Ineligible,
    }
}
