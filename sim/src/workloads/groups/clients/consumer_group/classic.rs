//! A process that uses the classic protocol, with eager or cooperative rebalancing. It behaves the
//! same in a classic group and in a consumer group, where it is never the leader.

use std::collections::BTreeSet;

use highwater_sim_runtime::chance;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::member::{Ending, Member};
use super::subscription::{NAMED_COUNT, SUBSCRIPTIONS};
use super::{FENCED_INSTANCE_ID, embedded, member};
use crate::client::wire;
use crate::exec;
use crate::workloads::groups::clients::group::{
    ILLEGAL_GENERATION, MEMBER_ID_REQUIRED, REBALANCE_IN_PROGRESS, UNKNOWN_MEMBER_ID, join_request,
};
use crate::workloads::groups::history::PartitionId;
use crate::workloads::groups::plan::CONSUMER_GROUP;

struct Process<'a> {
    member: &'a mut Member,
    /// The version of the embedded consumer protocol.
    version: i16,
    /// Whether the member must join before it sends the next heartbeat.
    must_join: bool,
    /// The number of JoinGroup requests so far.
    join_count: u32,
    /// A static member that restarts causes no rebalance in a classic group, as in Kafka, although
    /// its subscription may differ or its predecessor may have owed the group one. The process
    /// therefore rejoins once after the faults.
    owes_rebalance: bool,
    /// As the leader of a classic group: the partition count that it last assigned. Like Kafka's
    /// consumer, the leader rejoins when that changes.
    assigned_count: Option<usize>,
}

/// Runs a process of the member until it ends.
pub(super) async fn run(member: &mut Member) {
    let mut process = Process {
        // Version 1 has added the owned partitions.
        version: (member.below(4) as i16).max(member.plan.is_cooperative.into()),
        must_join: true,
        join_count: 0,
        owes_rebalance: member.plan.is_static,
        assigned_count: None,
        member,
    };
    let ending = loop {
        if let Some(ending) = process.member.interruption().await {
            break ending;
        }
        process.step().await;
    };
    if ending == Ending::Leave && !process.member.id.is_empty() {
        process.leave().await;
    }
}

/// The partitions of all topics that a member can name in its subscription.
fn partition_count(member: &Member) -> usize {
    let subscriptions = SUBSCRIPTIONS[..NAMED_COUNT].iter();
    let counts = subscriptions.map(|it| it.partitions(&member.run).len());
    counts.sum()
}

impl Process<'_> {
    async fn step(&mut self) {
        let interval = self.member.group.plan.heartbeat_interval();
        if self.must_join {
            if self.rebalance().await.is_none() {
                let pause = self.member.draw_time(interval / 2);
                exec::sleep(pause).await;
            }
            return;
        }
        if chance(&mut self.member.rng, 400) {
            self.member.use_offsets().await;
        }
        exec::sleep((self.member.sent + interval).saturating_sub(exec::now())).await;
        self.heartbeat().await;
        self.must_join |= self.member.maybe_resubscribe();
        self.must_join |=
            (self.assigned_count).is_some_and(|it| it != partition_count(self.member));
        self.must_join |= !self.member.has_faults() && std::mem::take(&mut self.owes_rebalance);
    }

    async fn heartbeat(&mut self) {
        let member = &mut *self.member;
        let request = HeartbeatRequest::default()
            .with_group_id(wire::group(CONSUMER_GROUP))
            .with_generation_id(member.epoch)
            .with_member_id(member.id.clone())
            .with_group_instance_id(member.instance_id());
        let version = member.route.version::<HeartbeatRequest>(3);
        match member.call(version, &request).await.map(|it| it.error_code) {
            None => {}
            Some(0) if member.has_lease() => {
                member.renew_lease();
                member.check_ownership();
            }
            // A loading coordinator accepts any heartbeat, so this one does not prove membership.
            Some(0) => self.must_join = true,
            Some(code) => self.on_error("Heartbeat", code),
        }
    }

    /// Joins and gets an assignment. Returns `None` after an error.
    async fn rebalance(&mut self) -> Option<()> {
        if !self.member.plan.is_cooperative || !self.member.has_lease() {
            self.revoke_all_but(&BTreeSet::new()).await;
        }
        let reported: BTreeSet<PartitionId> = self.member.owned.keys().copied().collect();
        let joined = self.join().await?;
        let assignment = self.sync(&joined).await?;
        let member = &mut *self.member;
        if !member.has_lease() {
            // A static member stays in a classic group that rebalances without it, so it may have
            // lost its partitions in between.
            member.lose_membership();
        }
        member.epoch = joined.generation_id;
        if reported.is_subset(&assignment) {
            self.must_join = false;
            member.acquire(&assignment);
            member.renew_lease();
            member.check_ownership();
        } else {
            // The next rebalance gives the revoked partitions to their new owners (KIP-429).
            self.revoke_all_but(&assignment).await;
        }
        Some(())
    }

    async fn revoke_all_but(&mut self, kept: &BTreeSet<PartitionId>) {
        if self.member.owned.keys().any(|it| !kept.contains(it)) {
            let time = self.member.draw_revocation_time();
            exec::sleep(time).await;
            self.member.revoke_all_but(kept);
        }
    }

    async fn join(&mut self) -> Option<JoinGroupResponse> {
        let member = &mut *self.member;
        self.join_count += 1;
        let protocol = JoinGroupRequestProtocol::default()
            .with_name(StrBytes::from_static_str("roundrobin"))
            .with_metadata(embedded::subscription(
                member,
                self.version,
                self.join_count,
            ));
        let request = join_request(CONSUMER_GROUP, &member.id, member.group.plan.timeout)
            .with_group_instance_id(member.instance_id())
            .with_protocols(vec![protocol]);
        let version = member.route.version::<JoinGroupRequest>(5);
        let joined = member.call(version, &request).await?;
        match joined.error_code {
            0 => {}
            MEMBER_ID_REQUIRED => {
                member.id = joined.member_id;
                return None;
            }
            code => {
                self.on_error("JoinGroup", code);
                return None;
            }
        }
        // A consumer group has no leader.
        let is_classic = !joined.leader.is_empty();
        let was_classic = member.group.is_classic.replace(is_classic);
        if is_classic && !was_classic && member.epoch > 0 {
            member.run.marks.add("workload.group-downgraded");
        }
        let kind = if is_classic { "classic" } else { "consumer" };
        let generation = joined.generation_id;
        (member.route).log(format!("joined generation {generation} of a {kind} group"));
        member.id = joined.member_id.clone();
        Some(joined)
    }

    async fn sync(&mut self, joined: &JoinGroupResponse) -> Option<BTreeSet<PartitionId>> {
        let member = &mut *self.member;
        let (run, name) = (member.run.clone(), member::name(member.number));
        let mut request = SyncGroupRequest::default()
            .with_group_id(wire::group(CONSUMER_GROUP))
            .with_generation_id(joined.generation_id)
            .with_member_id(member.id.clone())
            .with_group_instance_id(member.instance_id());
        self.assigned_count = (joined.leader == member.id).then(|| partition_count(member));
        if joined.leader == member.id && !joined.skip_assignment {
            let assigned = embedded::assign(&member.group, &joined.members);
            request.assignments = assigned.map_err(|it| run.log_error(&name, &it)).ok()?;
        }
        let version = member.route.version::<SyncGroupRequest>(3);
        let synced = member.call(version, &request).await?;
        if synced.error_code != 0 {
            self.on_error("SyncGroup", synced.error_code);
            return None;
        }
        let assignment = embedded::assignment(&run, synced.assignment);
        assignment.map_err(|it| run.log_error(&name, &it)).ok()
    }

    fn on_error(&mut self, api: &str, code: i16) {
        let member = &mut *self.member;
        member.route.log(format!("{api}: error {code}"));
        match code {
            REBALANCE_IN_PROGRESS => {}
            ILLEGAL_GENERATION => member.lose_membership(),
            UNKNOWN_MEMBER_ID | FENCED_INSTANCE_ID => {
                member.check_removal(api, code);
                member.lose_membership();
                member.id = StrBytes::default();
            }
            _ => return member.expect_retriable(api, code),
        }
        self.must_join = true;
    }

    async fn leave(&mut self) {
        let member = &mut *self.member;
        let identity = MemberIdentity::default()
            .with_member_id(member.id.clone())
            .with_group_instance_id(member.instance_id());
        let request = LeaveGroupRequest::default()
            .with_group_id(wire::group(CONSUMER_GROUP))
            .with_members(vec![identity]);
        let version = member.route.version::<LeaveGroupRequest>(3);
        if let Some(response) = member.call(version, &request).await {
            (member.route).log(format!("left, error {}", response.error_code));
        }
    }
}
