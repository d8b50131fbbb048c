//! A process that uses the classic protocol, with eager or cooperative rebalancing. It behaves the
//! same in a classic group and in a consumer group, where it is never the leader.

use std::collections::BTreeSet;

use highwater_sim_runtime::chance;
use kafka_protocol::ResponseError::{
    self, FencedInstanceId, IllegalGeneration, RebalanceInProgress, UnknownMemberId,
};
use kafka_protocol::messages::JoinGroupResponse;
use kafka_protocol::protocol::StrBytes;

use super::embedded;
use super::member::{Ending, Member};
use crate::client::limits::LIMITED;
use crate::exec;
use crate::workloads::groups::clients::group_client::join_request;
use crate::workloads::groups::history::PartitionId;

struct Process<'a> {
    member: &'a mut Member,
    /// The version of the embedded consumer protocol.
    version: i16,
    /// Whether the member must join before it sends the next heartbeat.
    must_join: bool,
    /// The user data of the subscription.
    user_data: u32,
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
        user_data: 0,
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
    if ending == Ending::Leave && !process.member.client.id.is_empty() {
        process.member.client.leave().await;
    }
}

/// The partitions of all topics that a member can name in its subscription.
fn partition_count(member: &Member) -> usize {
    let subscriptions = member.group.named_subscriptions().iter();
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
        if chance(&mut self.member.rng, 700) {
            self.member.use_offsets().await;
        }
        exec::sleep((self.member.client.sent + interval).saturating_sub(exec::now())).await;
        self.heartbeat().await;
        self.must_join |= self.member.maybe_resubscribe();
        self.must_join |=
            (self.assigned_count).is_some_and(|it| it != partition_count(self.member));
        self.must_join |= !self.member.has_faults() && std::mem::take(&mut self.owes_rebalance);
    }

    async fn heartbeat(&mut self) {
        let member = &mut *self.member;
        match member.client.heartbeat(member.client.epoch).await {
            Ok(()) if member.has_lease() => {
                member.renew_lease();
                member.check_ownership();
            }
            // A loading coordinator accepts any heartbeat, so this one does not prove membership.
            Ok(()) => self.must_join = true,
            Err(error) => self.on_error("Heartbeat", error),
        }
    }

    /// Joins and gets an assignment. Returns `None` after an error.
    async fn rebalance(&mut self) -> Option<()> {
        if !self.member.plan.is_cooperative || !self.member.has_lease() {
            self.revoke_all_but(&BTreeSet::new()).await;
        }
        let reported: BTreeSet<PartitionId> = self.member.owned.keys().copied().collect();
        let joined = self.join().await;
        if matches!(joined, Err(LIMITED)) {
            // As in Kafka, a full group removes a member that rejoins too late.
            self.member.was_join_limited = true;
            self.member.lose_membership();
        }
        let joined = joined.map_err(|it| self.on_error("JoinGroup", it)).ok()?;
        let assignment = self.sync(&joined).await;
        let assignment = assignment
            .map_err(|it| self.on_error("SyncGroup", it))
            .ok()?;
        let member = &mut *self.member;
        if !member.has_lease() {
            // A static member stays in a classic group that rebalances without it, so it may have
            // lost its partitions in between.
            member.lose_membership();
        }
        member.client.epoch = joined.generation_id;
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

    async fn join(&mut self) -> Result<JoinGroupResponse, ResponseError> {
        let member = &mut *self.member;
        // As with a sticky assignor, the user data changes, so that the request starts a rebalance.
        // The followers of a basic classic group need none, and may get the same generation again.
        if !member.group.plan.is_basic_classic() || self.assigned_count.is_some() {
            self.user_data += 1;
        }
        let subscription = embedded::subscription(member, self.version, self.user_data);
        let request = join_request(subscription, member.group.plan.timeout);
        let pending = member.client.send_join(request).await?;
        let joined = member.client.receive_join(pending).await?;
        // A consumer group has no leader.
        let is_classic = !joined.leader.is_empty();
        let was_classic = member.group.is_classic.replace(is_classic);
        if is_classic && !was_classic && member.client.epoch > 0 {
            member.run.marks.add("workload.group-downgraded");
        }
        Ok(joined)
    }

    async fn sync(
        &mut self,
        joined: &JoinGroupResponse,
    ) -> Result<BTreeSet<PartitionId>, ResponseError> {
        let member = &mut *self.member;
        let generation = joined.generation_id;
        let is_leader = joined.leader == member.client.id;
        self.assigned_count = is_leader.then(|| partition_count(member));
        // A group whose assignments have user data cannot be upgraded.
        let is_labeled = member.group.plan.is_basic_classic();
        let client = &mut member.client;
        let mut assignments = Vec::new();
        if is_leader && !joined.skip_assignment {
            let id = format!("{} at {:?}", client.name, exec::now());
            let label = |to: &str| is_labeled.then(|| format!("{generation}|{to}|{id}").into());
            let assigned = embedded::assign(&member.group, &joined.members, label);
            assignments = assigned.map_err(|it| client.on_failure(&it))?;
        }
        let assignment = client.sync(generation, assignments).await?;
        let decoded = embedded::assignment(&member.run, assignment);
        let (partitions, label) = decoded.map_err(|it| client.on_failure(&it))?;
        if is_labeled {
            self.check_label(generation, &String::from_utf8_lossy(&label));
        }
        Ok(partitions)
    }

    /// Checks the user data of an assignment: the generation, the member id and the assignment's id.
    fn check_label(&self, generation: i32, label: &str) {
        let Member {
            run, group, client, ..
        } = &*self.member;
        let what = format!("got the assignment {label:?} in generation {generation}");
        let Some(id) = label.strip_prefix(&format!("{generation}|{}|", client.id)) else {
            let property = "group assignment: a member gets its own assignment for its generation";
            return run.fail(client.failure(property, &what));
        };
        if let Some(other) = group
            .generations
            .borrow_mut()
            .insert((run.coordinator_losses.get(), generation), id.to_owned())
            && other != id
        {
            let property = "group assignment: each generation has exactly one assignment";
            run.fail(client.failure(property, &format!("{what}, after that of {other}")));
        }
    }

    fn on_error(&mut self, api: &str, error: ResponseError) {
        let member = &mut *self.member;
        match error {
            RebalanceInProgress => {}
            IllegalGeneration => member.lose_membership(),
            UnknownMemberId | FencedInstanceId => {
                member.check_removal(api, error);
                member.lose_membership();
                member.client.id = StrBytes::default();
            }
            _ => return,
        }
        self.must_join = true;
    }
}
