//! A process that uses the consumer protocol: it joins, reconciles its assignment and leaves with
//! ConsumerGroupHeartbeat. Like the Java client, it sends only the fields that have changed, and all
//! of them after an error.

use std::collections::BTreeSet;
use std::time::Duration;

use highwater_sim_runtime::chance;
use highwater_types::TopicId;
use kafka_protocol::ResponseError::{
    self, CoordinatorLoadInProgress, FencedInstanceId, FencedMemberEpoch, GroupIdNotFound,
    UnknownMemberId, UnreleasedInstanceId,
};
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use kafka_protocol::protocol::StrBytes;

use super::describe;
use super::member::{Ending, Member};
use crate::client::wire;
use crate::exec;
use crate::exemption::Exemption;
use crate::workloads::groups::history::PartitionId;

const API: &str = "ConsumerGroupHeartbeat";

const LEAVE_EPOCH: i32 = -1;
const STATIC_LEAVE_EPOCH: i32 = -2;

const EPOCHS_INCREASE: &str = "epoch monotonicity: member epochs and group epochs never decrease";

struct Process<'a> {
    member: &'a mut Member,
    version: i16,
    /// The partitions that the member may own, according to the coordinator.
    assignment: BTreeSet<PartitionId>,
    /// When the member will have revoked the partitions that it may no longer own.
    revoked_at: Option<Duration>,
    /// The next request has all fields.
    is_full_due: bool,
    /// The next request has the subscription.
    is_subscription_due: bool,
    /// The next request has the owned partitions, and is sent at once.
    is_acknowledgement_due: bool,
    /// The number of requests since the last success that may have changed the member's epoch.
    unknown_outcomes: u32,
    /// A join got no response, and no later heartbeat of the joined member has succeeded. The
    /// coordinator may handle that join after its retry, which gives the member a new epoch.
    may_join_again: bool,
}

/// Runs the member's process with this `number` until it ends.
pub(super) async fn run(member: &mut Member, number: u32) {
    // Version 0 has no regular expressions, and lets the coordinator choose the member id.
    let version = i16::from(member.plan.uses_regex || chance(&mut member.rng, 800));
    if version > 0 {
        member.client.id = wire::text(&format!("{}.{number}", member.client.name));
    }
    let mut process = Process {
        member,
        version,
        assignment: BTreeSet::new(),
        revoked_at: None,
        is_full_due: true,
        is_subscription_due: false,
        is_acknowledgement_due: false,
        unknown_outcomes: 0,
        may_join_again: false,
    };
    let ending = loop {
        if let Some(ending) = process.member.interruption().await {
            break ending;
        }
        process.step().await;
    };
    if ending == Ending::Leave && !process.member.client.id.is_empty() {
        process.leave().await;
    }
}

impl Process<'_> {
    /// Sends one heartbeat, and works until the next is due.
    async fn step(&mut self) {
        if self.revoked_at.take_if(|at| *at <= exec::now()).is_some() {
            self.member.revoke_all_but(&self.assignment);
            self.is_acknowledgement_due = true;
        }
        self.is_subscription_due |= self.member.maybe_resubscribe();
        let interval = self.member.group.plan.heartbeat_interval();
        if !self.heartbeat().await {
            self.is_full_due = true;
            let pause = self.member.draw_time(interval);
            return exec::sleep(pause).await;
        }
        if self.is_acknowledgement_due {
            return;
        }
        if chance(&mut self.member.rng, 400) {
            self.member.use_offsets().await;
        }
        let next =
            (self.member.client.sent + interval).min(self.revoked_at.unwrap_or(Duration::MAX));
        exec::sleep(next.saturating_sub(exec::now())).await;
    }

    fn base_request(&self, epoch: i32) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(wire::group(self.member.group.name))
            .with_member_id(self.member.client.id.clone())
            .with_member_epoch(epoch)
            .with_instance_id(self.member.client.instance_id())
    }

    fn next_request(&mut self) -> ConsumerGroupHeartbeatRequest {
        let (member, mut request) = (&self.member, self.base_request(self.member.client.epoch));
        let is_full = std::mem::take(&mut self.is_full_due);
        if is_full {
            request.rebalance_timeout_ms = member.group.plan.timeout.as_millis() as i32;
            request.server_assignor = member.plan.assignor.map(StrBytes::from_static_str);
        }
        if std::mem::take(&mut self.is_subscription_due) || is_full {
            let names = member.subscription.names.iter();
            request.subscribed_topic_names = Some(names.map(|it| wire::topic(it)).collect());
            let regex = StrBytes::from_static_str(member.subscription.regex);
            request.subscribed_topic_regex = member.plan.uses_regex.then_some(regex);
        }
        if std::mem::take(&mut self.is_acknowledgement_due) || is_full {
            let owned = Vec::from_iter(member.owned.keys());
            let topics = owned.chunk_by(|one, next| one.0 == next.0).map(|all| {
                TopicPartitions::default()
                    .with_topic_id(all[0].0.uuid())
                    .with_partitions(all.iter().map(|(_, index)| *index).collect())
            });
            request.topic_partitions = Some(topics.collect());
        }
        request
    }

    /// Sends a heartbeat, and returns whether it succeeded.
    async fn heartbeat(&mut self) -> bool {
        let (request, newest_epoch) = (self.next_request(), self.member.group.newest_epoch.get());
        let member = &mut *self.member;
        let Ok(pending) = member.client.send(self.version, &request).await else {
            self.on_coordinator_failure();
            return false;
        };
        let response = member
            .client
            .receive::<ConsumerGroupHeartbeatRequest>(pending);
        let Ok(response) = response.await else {
            self.unknown_outcomes += 1;
            self.may_join_again |= request.member_epoch == 0;
            self.on_coordinator_failure();
            return false;
        };
        let (epoch, code) = (member.client.epoch, response.error_code);
        if member.has_faults() && chance(&mut member.rng, 10 * member.plan.lost_percent) {
            member
                .client
                .route
                .log(format!("loses a response in epoch {epoch}"));
            self.unknown_outcomes += 1;
            return false;
        }
        if let Some(error) = ResponseError::try_from_code(code) {
            (member.client.route).log(format!("heartbeat in epoch {epoch}: error {code}"));
            self.on_error(error).await;
            return false;
        }
        self.may_join_again &= epoch == 0;
        // A member that joins gets the epoch of the target assignment.
        let (least, got) = (
            if epoch == 0 { newest_epoch } else { epoch },
            response.member_epoch,
        );
        if got < least.max(1) && (epoch > 0 || member.is_response_current()) {
            let what = format!("sent epoch {epoch} and got epoch {got}, after epoch {least}");
            member.fail(EPOCHS_INCREASE, what);
        }
        self.on_success(response);
        true
    }

    fn on_success(&mut self, response: ConsumerGroupHeartbeatResponse) {
        let member = &mut *self.member;
        let (group, marks) = (&member.group, &member.run.marks);
        if member.client.epoch == 0 {
            let has_classic = group.joined.borrow().values().any(|it| it.is_classic);
            if group.is_classic.replace(false) && has_classic {
                marks.add("workload.group-upgraded");
            }
            member
                .client
                .route
                .log(format!("joined in epoch {}", response.member_epoch));
        }
        member.client.epoch = response.member_epoch;
        member.client.id = response
            .member_id
            .unwrap_or_else(|| member.client.id.clone());
        // A downgrade continues with the generations of a classic group, which may repeat.
        if group.plan.is_consumer_only() {
            (group.newest_epoch).set(group.newest_epoch.get().max(member.client.epoch));
        }
        self.unknown_outcomes = 0;
        if let Some(assignment) = response.assignment {
            let mut new = BTreeSet::new();
            for topic in assignment.topic_partitions {
                let id = TopicId::from_uuid(topic.topic_id);
                new.extend(topic.partitions.iter().map(|index| (id, *index)));
            }
            self.is_acknowledgement_due = new != self.assignment;
            self.assignment = new;
        }
        if member.owned.keys().all(|it| self.assignment.contains(it)) {
            self.revoked_at = None;
            member.renew_lease();
        } else if self.revoked_at.is_none() {
            // The rebalance timeout runs until the member reports the revocation, so the lease ends
            // as it did after the last heartbeat that asked for none.
            marks.add("workload.partition-revoked");
            self.revoked_at = Some(exec::now() + member.draw_revocation_time());
        }
        member.acquire(&self.assignment);
        member.check_ownership();
    }

    async fn on_error(&mut self, error: ResponseError) {
        let member = &mut *self.member;
        match error {
            // The coordinator keeps the member of a crashed process until its session expires.
            UnreleasedInstanceId if member.plan.is_static && member.client.epoch == 0 => return,
            FencedInstanceId if member.plan.is_static => member.check_removal(API, error),
            // A group that has been downgraded is not found.
            UnknownMemberId | GroupIdNotFound if member.client.epoch > 0 => {
                member.check_removal(API, error);
            }
            FencedMemberEpoch if member.client.epoch > 0 => self.check_fenced().await,
            _ => {
                self.unknown_outcomes += u32::from(error != CoordinatorLoadInProgress);
                member.client.expect_retriable(API, error);
                return self.on_coordinator_failure();
            }
        }
        self.member.run.marks.add("workload.member-fenced");
        self.member.lose_membership();
        (self.assignment, self.revoked_at) = (BTreeSet::new(), None);
    }

    fn on_coordinator_failure(&self) {
        if self.revoked_at.is_some() {
            (self.member.run.marks).add("workload.revocation-interrupted");
        }
    }

    /// Judges FENCED_MEMBER_EPOCH. The coordinator accepts the member's previous epoch too, so the
    /// member must have missed two responses or that of a join, and be behind.
    async fn check_fenced(&mut self) {
        let (member, missed) = (&mut *self.member, self.unknown_outcomes);
        let epoch = member.client.epoch;
        if !member.is_response_current() {
            return;
        }
        let exemptions = &member.run.exemptions;
        if missed < 2
            && !exemptions.excuses(
                Exemption::LateGroupRequest,
                std::mem::take(&mut self.may_join_again),
            )
        {
            return member.fail(
                "member fencing: a member that has missed at most one response is not fenced",
                format!("was fenced in epoch {epoch}, after missing {missed}"),
            );
        }
        let Ok(described) = describe(&mut member.client.route, member.group.name).await else {
            return;
        };
        let own = (described.members.iter()).find(|it| it.member_id == member.client.id);
        if let Some(stored) = own.map(|it| it.member_epoch).filter(|it| *it < epoch) {
            let what = format!("was in epoch {epoch}, and is now described in epoch {stored}");
            member.fail(EPOCHS_INCREASE, what);
        }
    }

    async fn leave(&mut self) {
        let returns = self.member.plan.is_static && chance(&mut self.member.rng, 700);
        let epoch = if returns {
            STATIC_LEAVE_EPOCH
        } else {
            LEAVE_EPOCH
        };
        let request = self.base_request(epoch);
        let Ok(response) = self.member.client.call(self.version, &request).await else {
            return;
        };
        let code = response.error_code;
        (self.member.client.route).log(format!("left with epoch {epoch}, error {code}"));
        if let Some(error) = ResponseError::try_from_code(code)
            && !matches!(error, UnknownMemberId | GroupIdNotFound | FencedInstanceId)
        {
            self.member.client.expect_retriable(API, error);
        }
    }
}
