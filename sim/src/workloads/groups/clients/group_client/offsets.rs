//! OffsetCommit and OffsetFetch. Each response is compared with the model.

use std::cell::RefMut;

use kafka_protocol::ResponseError::{
    self, GroupIdNotFound, NetworkException, StaleMemberEpoch, UnstableOffsetCommit,
};
use kafka_protocol::messages::{ApiKey, OffsetCommitRequest, OffsetFetchRequest};

use super::GroupClient;
use crate::client::limits::LIMITED;
use crate::client::offsets::{commit_request, fetched_offset, offset_fetch_request};
use crate::client::{deposed, wire};
use crate::exec;
use crate::exemption::Exemption;
use crate::history::TopicPartition;
use crate::mutant::Mutant;
use crate::workloads::groups::committed_offset::{
    Allowed, CommitId, CommitKind, CommitOutcome, Sender, Violation,
};
use crate::workloads::groups::history::GroupPartition;

/// The first version of OffsetCommit and of OffsetFetch that has a member epoch.
const MEMBER_EPOCH_VERSION: i16 = 9;

impl GroupClient {
    /// Commits the position in `partition`, with the generation or member epoch `epoch`.
    pub async fn commit(
        &mut self,
        partition: TopicPartition,
        epoch: i32,
        sender: Sender,
    ) -> Result<(), ResponseError> {
        let (id, offset) = self
            .begin_commit(partition, epoch, CommitKind::Direct)
            .await?;
        if self.run.plan.mutant == Some(Mutant::CommitLost) && id.0 % 5 == 0 {
            self.end_commit(partition, id, CommitOutcome::Acknowledged);
            return Ok(());
        }
        let mut request = commit_request(self.group, partition, offset)
            .with_generation_id_or_member_epoch(epoch)
            .with_member_id(self.id.clone())
            .with_group_instance_id(self.instance_id());
        request.topics[0].partitions[0].committed_metadata = Some(id.0.to_string().into());
        let version = if self.is_classic {
            self.route
                .version::<OffsetCommitRequest>(7 + (id.0 % 2) as i16)
        } else {
            MEMBER_EPOCH_VERSION
        };
        let began = exec::now();
        let response = self
            .route
            .call_coordinator(self.group, version, &request)
            .await;
        let code = response.and_then(|response| {
            let parts = response.topics.iter().flat_map(|topic| &topic.partitions);
            Ok(wire::only("OffsetCommit", parts)?.error_code)
        });
        let result = match code {
            Ok(code) => self.check_access(ApiKey::OffsetCommit, partition, sender, code),
            Err(error) => Err(self.on_failure(&error)),
        };
        // The response to a duplicate of the request is dropped.
        let is_unanswered = self.route.unanswered_since(began).is_some()
            || self.run.plan.duplicates_requests(ApiKey::OffsetCommit);
        let outcome = match result {
            Ok(()) => CommitOutcome::Acknowledged,
            Err(error) if self.is_rejection(error) => CommitOutcome::Rejected,
            Err(_) if is_unanswered => CommitOutcome::Unanswered,
            Err(LIMITED) => CommitOutcome::Rejected,
            Err(_) => CommitOutcome::Failed,
        };
        self.end_commit(partition, id, outcome);
        result
    }

    /// Fetches the stable offset of `partition`, which is -1 if there is none. The request has the
    /// member id and the member epoch `epoch`, unless the sender is standalone.
    pub async fn fetch_offset(
        &mut self,
        partition: TopicPartition,
        epoch: i32,
        sender: Sender,
    ) -> Result<i64, ResponseError> {
        let version = match sender {
            Sender::Standalone => self.route.version::<OffsetFetchRequest>(7),
            _ => MEMBER_EPOCH_VERSION,
        };
        let mut request =
            offset_fetch_request(version, self.group, partition).with_require_stable(true);
        if sender != Sender::Standalone {
            request.groups[0].member_id = Some(self.id.clone());
            request.groups[0].member_epoch = epoch;
        }
        let began = exec::now();
        let response = self
            .route
            .call_coordinator(self.group, version, &request)
            .await;
        let fetched = response.and_then(|it| fetched_offset(&it));
        let fetched = fetched.map_err(|it| self.on_failure(&it))?;
        if self.model(partition).committed.has_recovered_since(began) {
            return Err(NetworkException);
        }
        let code = fetched.error_code;
        if code == UnstableOffsetCommit.code() && self.model(partition).committed.may_be_unstable()
        {
            return Err(UnstableOffsetCommit);
        }
        self.check_access(ApiKey::OffsetFetch, partition, sender, code)?;
        let id = CommitId::from_metadata(&fetched.metadata.unwrap_or_default());
        let offset = fetched.committed_offset;
        self.route.log(format!(
            "{partition}: fetched commit {} of offset {offset}",
            id.0
        ));
        if deposed::is_offset_current(&self.run, &self.route, self.group) {
            let allowed = self
                .model(partition)
                .committed
                .fetch(id, offset, began..exec::now());
            let is_late = allowed.map_err(|it| self.report(partition, it)) == Ok(Allowed::Late);
            self.run.exemptions.excuses(Exemption::LateRequest, is_late);
        }
        Ok(offset)
    }

    /// Returns the id and the offset of a new commit of the position in `partition`.
    pub(super) async fn begin_commit(
        &mut self,
        partition: TopicPartition,
        epoch: i32,
        kind: CommitKind,
    ) -> Result<(CommitId, i64), ResponseError> {
        let offset = self.position(partition).await?;
        let id = self
            .model(partition)
            .committed
            .begin_commit(offset, kind, exec::now());
        let what = format!(
            "{partition}: commit {} of offset {offset} in epoch {epoch}",
            id.0
        );
        self.route.log(what);
        Ok((id, offset))
    }

    pub(super) fn end_commit(
        &self,
        partition: TopicPartition,
        id: CommitId,
        outcome: CommitOutcome,
    ) {
        let what = format!("{partition}: commit {} {outcome:?}", id.0);
        self.route.log(what.to_lowercase());
        let ended = self
            .model(partition)
            .committed
            .end_commit(id, outcome, exec::now());
        ended.unwrap_or_else(|it| self.report(partition, it));
    }

    /// Judges the error `code` with which the coordinator has just accepted or rejected `sender`.
    pub(super) fn check_access(
        &mut self,
        api: ApiKey,
        partition: TopicPartition,
        sender: Sender,
        code: i16,
    ) -> Result<(), ResponseError> {
        let what = format!("got error {code} for {api:?} of {partition}");
        let error = ResponseError::try_from_code(code);
        if error.is_some() {
            self.route.log(what.clone());
        }
        let violated = match error {
            None => sender.violated_by_success(),
            Some(error) if self.is_rejection(error) => sender.violated_by_rejection(exec::now()),
            Some(error) => {
                self.expect_retriable(&format!("{api:?}"), error);
                None
            }
        };
        if let Some(property) = violated {
            // A deposed coordinator responds from stale state, but cannot write.
            let is_written = error.is_none() && api != ApiKey::OffsetFetch;
            let is_late = self.has_late_request
                && matches!(sender, Sender::OwnerUntil(_) | Sender::FormerOwner);
            let is_excused = !is_written
                && deposed::excuses_coordinator(&self.run, &self.route, self.group)
                || self
                    .run
                    .exemptions
                    .excuses(Exemption::LateGroupRequest, is_late);
            if !is_excused {
                self.run
                    .fail(self.failure(property, &what).about(partition));
            }
        }
        error.map_or(Ok(()), Err)
    }

    /// Whether the coordinator rejects the sender of an offset request with `error`.
    pub fn is_rejection(&self, error: ResponseError) -> bool {
        self.is_classic_rejection(error)
            || !self.is_classic && matches!(error, StaleMemberEpoch | GroupIdNotFound)
    }

    pub(super) fn model(&self, partition: TopicPartition) -> RefMut<'_, GroupPartition> {
        RefMut::map(self.run.history.borrow_mut(), |history| {
            let all = &mut history.groups_mut().partitions;
            all.entry((self.group, partition)).or_default()
        })
    }

    fn report(&self, partition: TopicPartition, (property, what): Violation) {
        let what = format!("of group {}, {partition}: {what}", self.group);
        self.run
            .fail(self.failure(property, &what).about(partition));
    }
}
