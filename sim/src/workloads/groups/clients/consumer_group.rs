//! A group whose members come and go. They use the classic protocol, the consumer protocol (KIP-848),
//! or both, so that the coordinator converts the group in both directions.
//!
//! The members check each response. This file checks that the group converges after the faults.

mod classic;
mod embedded;
mod heartbeat;
mod member;
mod offsets;
mod subscription;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use highwater_testbed::ClientError;
use highwater_timeline::Actor;
use highwater_types::TopicId;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ConsumerGroupDescribeRequest;
use kafka_protocol::messages::consumer_group_describe_response::DescribedGroup;

use self::member::Member;
use self::subscription::{PLAIN_TOPICS, SUBSCRIPTIONS, Subscription};
use crate::client::retry::retry;
use crate::client::route::Router;
use crate::client::wire;
use crate::client::wire::{newest_version, only};
use crate::exec;
use crate::history::{Failure, TopicPartition};
use crate::run::{Phase, Run};
use crate::workloads::groups::history::{Ownerships, PartitionId, partition_named};
use crate::workloads::groups::plan::CONSUMER_GROUP;
use crate::workloads::groups::{ConsumerGroupPlan, GroupsPlan};

pub(crate) use offsets::TRANSACTIONAL_IDS as MEMBER_TRANSACTIONAL_IDS;

/// How long the group may take to converge after the faults. Static members that have crashed, and
/// rebalances that wait for them, can add up to several session timeouts.
const CONVERGENCE_LIMIT: Duration = Duration::from_secs(30);

/// What the members have in common.
struct Group {
    run: Rc<Run>,
    name: &'static str,
    /// A member's name is this prefix and its number.
    member_prefix: &'static str,
    plan: ConsumerGroupPlan,
    /// The subscriptions from which the members choose.
    subscriptions: &'static [Subscription],
    ownerships: RefCell<Ownerships>,
    /// In a basic classic group, the id of the assignment in each generation in which a member
    /// completed SyncGroup. These generations are durable, so the key has the number of restores first.
    generations: RefCell<BTreeMap<(u32, i32), String>>,
    /// The members that have an assignment, by number.
    joined: RefCell<BTreeMap<usize, Joined>>,
    /// The highest member epoch in any ConsumerGroupHeartbeat response; 0 if the group may be
    /// converted.
    newest_epoch: Cell<i32>,
    /// Whether the last member that joined found a classic group.
    is_classic: Cell<bool>,
    /// Set when the final checks are over and the members may stop.
    is_done: Cell<bool>,
}

/// A member that has an assignment.
struct Joined {
    id: String,
    is_classic: bool,
    subscription: &'static Subscription,
}

/// Starts the classic group and the consumer protocol group, if `plan` has them.
pub(crate) fn start(run: &Rc<Run>, plan: &GroupsPlan) {
    if plan.members > 0 {
        let plan = ConsumerGroupPlan::basic_classic(plan.members);
        start_group(run, "team", "memb", plan, &[PLAIN_TOPICS]);
    }
    if let Some(plan) = plan.consumer_group.clone() {
        run.marks.add("workload.consumer-group");
        start_group(run, CONSUMER_GROUP, "worker", plan, &SUBSCRIPTIONS);
    }
}

fn start_group(
    run: &Rc<Run>,
    name: &'static str,
    member_prefix: &'static str,
    plan: ConsumerGroupPlan,
    subscriptions: &'static [Subscription],
) {
    let group = Rc::new(Group {
        run: Rc::clone(run),
        name,
        member_prefix,
        plan,
        subscriptions,
        ownerships: RefCell::default(),
        generations: RefCell::default(),
        joined: RefCell::default(),
        newest_epoch: Cell::new(0),
        is_classic: Cell::new(false),
        is_done: Cell::new(false),
    });
    for number in 0..group.plan.members.len() {
        run.spawn(group.member_name(number), Member::new(&group, number).run());
    }
    run.spawn(name.to_owned(), finish(group));
}

/// Waits for the end of the faults, and then until the group has converged.
async fn finish(group: Rc<Group>) {
    let run = &group.run;
    while run.phase.get() == Phase::Faults {
        exec::sleep(Duration::from_millis(200)).await;
    }
    let mut route = Router::new(run, group.name);
    let converged = retry(run, CONVERGENCE_LIMIT, async || {
        let property = "group convergence: after the faults, every partition has an owner";
        let result = group.check_converged(&mut route).await;
        result.map_err(|difference| {
            Failure::liveness(property, difference).about(Actor::Group(group.name.to_owned()))
        })
    });
    converged.await.unwrap_or_else(|failure| run.fail(failure));
    group.is_done.set(true);
}

impl Group {
    /// The name of the member `number` in the trace, which is also its instance id.
    fn member_name(&self, number: usize) -> String {
        format!("{}{number}", self.member_prefix)
    }

    /// The subscriptions without a regular expression, which come first.
    fn named_subscriptions(&self) -> &'static [Subscription] {
        let count = self.subscriptions.partition_point(|it| it.regex.is_empty());
        &self.subscriptions[..count]
    }

    /// Checks that every subscribed partition is owned by a subscriber, and that the coordinator
    /// describes the same stable group. Returns the first difference.
    async fn check_converged(&self, route: &mut Router) -> Result<(), String> {
        self.check_owners()?;
        let described = describe(route, self.name).await;
        let described = described.map_err(|error| format!("ConsumerGroupDescribe: {error}"))?;
        let (owners, joined) = (self.check_owners()?, self.joined.borrow());
        // The group is downgraded when its last member with the consumer protocol is gone.
        let is_classic = joined.values().all(|member| member.is_classic);
        // These settings forbid that, and changing them back converts no group.
        let limits = ["group.consumer.migration.policy", "group.max.size"]
            .map(|key| (key, joined.len() as u64));
        let may_stay_consumer_group = self.run.is_limited(Duration::ZERO, &limits);
        match (described.error_code, described.group_state.as_str()) {
            (code, _) if is_classic && code == ResponseError::GroupIdNotFound.code() => {
                return Ok(());
            }
            (0, "Stable") if !is_classic || may_stay_consumer_group => {}
            (code, state) => {
                return Err(format!(
                    "ConsumerGroupDescribe returns error {code} and the state {state:?}; all \
                     members are classic: {is_classic}"
                ));
            }
        }
        let mut actual = BTreeMap::from_iter(joined.values().map(|it| (&*it.id, BTreeSet::new())));
        for (partition, number) in owners {
            let owned = actual.entry(&joined[&number].id).or_default();
            owned.insert(partition);
        }
        let mut reported = BTreeMap::new();
        for member in &described.members {
            let owned: &mut BTreeSet<_> = reported.entry(member.member_id.as_str()).or_default();
            for topic in &member.assignment.topic_partitions {
                let id = TopicId::from_uuid(topic.topic_id);
                owned.extend(topic.partitions.iter().map(|index| (id, *index)));
            }
        }
        if reported == actual {
            Ok(())
        } else {
            Err(format!("described as {reported:?}, but is {actual:?}"))
        }
    }

    /// Returns the owners if all members have joined, and own exactly the subscribed partitions.
    fn check_owners(&self) -> Result<BTreeMap<PartitionId, usize>, String> {
        let joined = self.joined.borrow();
        if let Some(number) = (0..self.plan.members.len()).find(|it| !joined.contains_key(it)) {
            return Err(format!("{} has no assignment", self.member_name(number)));
        }
        let owners = self.ownerships.borrow().owners(exec::now());
        let mut subscribed = BTreeSet::new();
        for (number, member) in joined.iter() {
            let partitions = member.subscription.partitions(&self.run);
            let mut owned = owners.iter().filter(|(_, owner)| *owner == number);
            if let Some((partition, _)) = owned.find(|(it, _)| !partitions.contains(it)) {
                let (name, partition) = (self.member_name(*number), self.label(*partition));
                return Err(format!("{name} owns partition {partition} unsubscribed"));
            }
            subscribed.extend(partitions);
        }
        match subscribed.iter().find(|it| !owners.contains_key(it)) {
            Some(unowned) => Err(format!("partition {} has no owner", self.label(*unowned))),
            None => Ok(owners),
        }
    }

    /// The name of the topic `id`, unless it has been deleted.
    fn topic_name(&self, id: TopicId) -> Option<String> {
        let state = self.run.cluster.latest_metadata()?;
        Some(state.topic_by_id(id)?.name.to_string())
    }

    /// The name of a partition in the trace.
    fn label(&self, (topic, index): PartitionId) -> String {
        let name = self.topic_name(topic);
        format!("{}-{index}", name.as_deref().unwrap_or("deleted"))
    }

    /// Converts `partition`, if its topic exists for the whole run and so keeps committed offsets.
    fn partition(&self, (topic, partition): PartitionId) -> Option<TopicPartition> {
        partition_named(&self.topic_name(topic)?, partition as u32)
    }
}

/// Sends ConsumerGroupDescribe for `group`.
///
/// # Errors
/// See [`ClientError`].
pub(crate) async fn describe(
    route: &mut Router,
    group: &'static str,
) -> Result<DescribedGroup, ClientError> {
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![wire::group(group)]);
    let version = newest_version::<ConsumerGroupDescribeRequest>();
    let response = route.call_coordinator(group, version, &request).await?;
    let described = only("ConsumerGroupDescribe", &response.groups)?;
    route.on_coordinator_error(group, described.error_code);
    Ok(described.clone())
}
