//! The members' offset commits and fetches, with their member epochs and in transactions.
//! `groups/check/groups.rs` judges the offsets that they read.

use highwater_sim_runtime::chance;
use highwater_testbed::ClientError;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, EndTxnRequest, InitProducerIdRequest, TransactionalId,
    TxnOffsetCommitRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::member::{Holding, Member};
use super::{FENCED_INSTANCE_ID, member};
use crate::client::offsets::{GROUP_ID_NOT_FOUND, commit_request, offset_fetch_request};
use crate::client::route::{Coordinator, Router};
use crate::client::wire::only;
use crate::client::{deposed, wire};
use crate::exec;
use crate::history::{Outcome, TopicPartition};
use crate::run::Run;
use crate::workloads::groups::clients::group::{
    ILLEGAL_GENERATION, REBALANCE_IN_PROGRESS, UNKNOWN_MEMBER_ID,
};
use crate::workloads::groups::history::{GroupCommit, GroupRead};
use crate::workloads::groups::plan::CONSUMER_GROUP;

/// The transactional id of each member, which limits their number.
pub(crate) const TRANSACTIONAL_IDS: [&str; 6] =
    ["job-0", "job-1", "job-2", "job-3", "job-4", "job-5"];

/// The first version of OffsetCommit and of OffsetFetch that has a member epoch.
const MEMBER_EPOCH_VERSION: i16 = 9;

const UNSTABLE_OFFSET_COMMIT: i16 = 88;
const STALE_MEMBER_EPOCH: i16 = 113;

/// The errors with which the coordinator rejects the sender of an offset request.
const REJECTIONS: [i16; 6] = [
    ILLEGAL_GENERATION,
    UNKNOWN_MEMBER_ID,
    REBALANCE_IN_PROGRESS,
    GROUP_ID_NOT_FOUND,
    FENCED_INSTANCE_ID,
    STALE_MEMBER_EPOCH,
];

/// The result of an attempt to commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Committed {
    Yes,
    /// The group coordinator accepted the offset, and the transaction was aborted.
    Aborted,
    /// The group coordinator accepted the offset, and the transaction may have been committed.
    Accepted,
    Rejected(i16),
    Unknown,
}

impl Member {
    /// Commits or fetches the offset of a partition that the member holds. Sometimes commits that of
    /// a revoked partition with the epoch of that time, as a delayed asynchronous commit does.
    pub async fn use_offsets(&mut self) {
        let (epoch, nth) = (self.epoch, self.below(self.owned.len().max(1)));
        let held = self.owned.iter().nth(nth);
        let held = held.map(|(&partition, &index)| Holding {
            partition,
            index,
            epoch,
        });
        let stale = self.revoked.filter(|it| it.epoch < epoch);
        let Some(holding) = stale.filter(|_| chance(&mut self.rng, 250)).or(held) else {
            return;
        };
        let Some(place) = self.group.place(holding.partition) else {
            return;
        };
        if holding.epoch < epoch || chance(&mut self.rng, 650) {
            return self.commit(place, holding).await;
        }
        let identity = (!self.is_classic).then(|| (self.id.clone(), epoch));
        match fetch(&self.run, &mut self.route, place, identity).await {
            Ok(0 | UNSTABLE_OFFSET_COMMIT | UNKNOWN_MEMBER_ID | STALE_MEMBER_EPOCH) => {}
            Ok(code) => self.expect_retriable("OffsetFetch", code),
            Err(error) => self.run.log_error(&member::name(self.number), &error),
        }
    }

    async fn commit(&mut self, place: TopicPartition, holding: Holding) {
        let (offset, nth, successor) = {
            let history = &mut *self.run.history.borrow_mut();
            let offset = history.groups_mut().consumer_group.next_number() as i64;
            let commits = history
                .groups_mut()
                .consumer_group
                .commits
                .entry(place)
                .or_default();
            commits.push(GroupCommit {
                offset,
                sent: exec::now(),
                outcome: Outcome::Unknown,
                rejected: false,
            });
            let index = commits.len() - 1;
            let successor =
                (history.groups().ownerships).successor(holding.partition, holding.index);
            (offset, index, successor)
        };
        let epoch = holding.epoch;
        let may_transact = self.plan.is_transactional && !self.run.plan.keyed_topics.is_empty();
        let result = if may_transact && chance(&mut self.rng, 400) {
            Box::pin(self.commit_in_transaction(place, offset, epoch)).await
        } else {
            self.commit_directly(place, offset, epoch).await
        };
        let result = result.unwrap_or_else(|error| {
            self.run.log_error(&member::name(self.number), &error);
            Committed::Unknown
        });
        let what = format!("offset {offset} of partition {place} in epoch {epoch}");
        self.route.log(match result {
            Committed::Yes => format!("committed {what}"),
            Committed::Aborted => format!("aborted the transaction with {what}"),
            Committed::Rejected(code) => format!("cannot commit {what}: error {code}"),
            Committed::Accepted | Committed::Unknown => format!("may have committed {what}"),
        });
        {
            let mut history = self.run.history.borrow_mut();
            let commits = &mut history.groups_mut().consumer_group.commits;
            let commit = &mut commits.get_mut(&place).expect("inserted above")[nth];
            commit.rejected = matches!(result, Committed::Rejected(_) | Committed::Aborted);
            if result == Committed::Yes {
                commit.outcome = Outcome::Acked(exec::now());
            }
        }
        match (successor, result) {
            (None, _) | (_, Committed::Unknown) => {}
            (Some(_), Committed::Rejected(_)) => {
                self.run.marks.add("workload.former-owner-rejected");
            }
            (Some(successor), _) => self.fail(
                "commit fencing: a former owner cannot commit a partition that has a new one",
                format!(
                    "was allowed to commit {what}, which {} had got at {:?}",
                    member::name(successor.member),
                    successor.start
                ),
            ),
        }
    }

    async fn commit_directly(
        &mut self,
        place: TopicPartition,
        offset: i64,
        epoch: i32,
    ) -> Result<Committed, ClientError> {
        let request = commit_request(CONSUMER_GROUP, place, offset)
            .with_generation_id_or_member_epoch(epoch)
            .with_member_id(self.id.clone())
            .with_group_instance_id(self.instance_id());
        let version = MEMBER_EPOCH_VERSION - i16::from(self.is_classic);
        let response = (self.route).call_coordinator(CONSUMER_GROUP, version, &request);
        let response = response.await?;
        let parts = response.topics.iter().flat_map(|topic| &topic.partitions);
        Ok(match only("OffsetCommit", parts)?.error_code {
            0 => Committed::Yes,
            code if REJECTIONS.contains(&code) => Committed::Rejected(code),
            code => {
                self.expect_retriable("OffsetCommit", code);
                Committed::Unknown
            }
        })
    }

    /// Runs a transaction with a new producer epoch, which aborts one that is still open and fences
    /// its late requests. The keyed workload judges the errors of the transaction coordinator.
    async fn commit_in_transaction(
        &mut self,
        place: TopicPartition,
        offset: i64,
        epoch: i32,
    ) -> Result<Committed, ClientError> {
        let name = TRANSACTIONAL_IDS[self.number];
        let (id, to) = (
            TransactionalId(wire::text(name)),
            Coordinator::Transaction(name),
        );
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(id.clone()))
            .with_transaction_timeout_ms(2_000);
        let producer = self.route.call_to(to, 4, &request).await?;
        let mut code = producer.error_code;
        if code == 0 {
            let request = AddOffsetsToTxnRequest::default()
                .with_transactional_id(id.clone())
                .with_producer_id(producer.producer_id)
                .with_producer_epoch(producer.producer_epoch)
                .with_group_id(wire::group(CONSUMER_GROUP));
            code = self.route.call_to(to, 3, &request).await?.error_code;
        }
        if code != 0 {
            self.route.on_coordinator_error(name, code);
            return Ok(Committed::Unknown);
        }
        let part = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(place.partition)
            .with_committed_offset(offset);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(wire::topic(&place.topic_name()))
            .with_partitions(vec![part]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(id.clone())
            .with_group_id(wire::group(CONSUMER_GROUP))
            .with_producer_id(producer.producer_id)
            .with_producer_epoch(producer.producer_epoch)
            .with_generation_id(epoch)
            .with_member_id(self.id.clone())
            .with_group_instance_id(self.instance_id())
            .with_topics(vec![topic]);
        let response = (self.route).call_coordinator(CONSUMER_GROUP, 3, &request);
        let response = response.await?;
        let parts = response.topics.iter().flat_map(|topic| &topic.partitions);
        let code = only("TxnOffsetCommit", parts)?.error_code;
        self.route.on_coordinator_error(CONSUMER_GROUP, code);
        let commits = code == 0 && chance(&mut self.rng, 800);
        let request = EndTxnRequest::default()
            .with_transactional_id(id)
            .with_producer_id(producer.producer_id)
            .with_producer_epoch(producer.producer_epoch)
            .with_committed(commits);
        let ended = self.route.call_to(to, 3, &request).await;
        Ok(match code {
            0 if !commits => Committed::Aborted,
            0 if ended.is_ok_and(|it| it.error_code == 0) => {
                (self.run.marks).add("workload.member-committed-in-transaction");
                Committed::Yes
            }
            0 => Committed::Accepted,
            code if REJECTIONS.contains(&code) => Committed::Rejected(code),
            _ => Committed::Unknown,
        })
    }
}

/// Fetches the stable offset of `place` and records it in the history. `identity` is the member id
/// and the member epoch, if the request has them. Returns the error code.
///
/// # Errors
/// See [`ClientError`].
pub(super) async fn fetch(
    run: &Run,
    route: &mut Router,
    place: TopicPartition,
    identity: Option<(StrBytes, i32)>,
) -> Result<i16, ClientError> {
    let (began, version) = (exec::now(), MEMBER_EPOCH_VERSION);
    let mut request =
        offset_fetch_request(version, CONSUMER_GROUP, place).with_require_stable(true);
    if let Some((id, epoch)) = identity {
        (request.groups[0].member_id, request.groups[0].member_epoch) = (Some(id), epoch);
    }
    let response = route.call_coordinator(CONSUMER_GROUP, version, &request);
    let response = response.await?;
    let group = only("OffsetFetch", &response.groups)?;
    route.on_coordinator_error(CONSUMER_GROUP, group.error_code);
    if group.error_code != 0 {
        return Ok(group.error_code);
    }
    let parts = group.topics.iter().flat_map(|topic| &topic.partitions);
    let part = only("OffsetFetch", parts)?;
    if part.error_code == 0 && deposed::is_offset_current(run, route, CONSUMER_GROUP) {
        let (offset, ended) = (part.committed_offset, exec::now());
        route.log(format!("committed offset of {place} is {offset}"));
        let mut history = run.history.borrow_mut();
        let reads = &mut history.groups_mut().consumer_group.reads;
        reads.entry(place).or_default().push(GroupRead {
            offset,
            began,
            ended,
        });
    }
    Ok(part.error_code)
}
