//! Decides how the local replicas stay within the retention budget (ADR 48).
//!
//! A leader applies the strictest plan of all replicas of its partition.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_partition::Pressure;
use highwater_protocol_peer::ReplicaBudget;
use highwater_types::{LeaderEpoch, Offset, TopicIdPartition};

use super::usage::{LogUsage, deletions};

/// How long a deletion waits for the front end to look for unread messages.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(3);
/// Under the larger budget of the other replicas, the topics in it may take the volume divided by this.
const VOLUME_SHARE_DIVISOR: u64 = 2;
/// Event topics get what the others leave of the budget, and at least the budget divided by this.
const EVENTS_DIVISOR: u64 = 8;
/// The front ends' compacted topics get the budget divided by this, in addition to it.
const COMPACTED_DIVISOR: u64 = 4;
const COMPACTED_SEGMENT_BYTES_MIN: u64 = 4 << 10;

/// One broker's replicas and limits. Sizes are in bytes.
#[derive(Debug, Default)]
pub(crate) struct BudgetInput {
    /// The monotonic time.
    pub(crate) now: Duration,
    /// No less than the budget of a majority of the replicas; `u64::MAX` for no limit.
    pub(crate) budget: u64,
    /// The size of the volume, if this broker's own budget is less than `budget`.
    pub(crate) outvoted_volume: Option<u64>,
    /// Whether optional writes have stopped, and whether records are rejected too.
    pub(crate) is_short: bool,
    pub(crate) is_full: bool,
    pub(crate) messages: Vec<Replica>,
    pub(crate) events: Vec<Replica>,
    /// Other tiered topics. They have a budget of their own, so that they displace no MQTT messages.
    pub(crate) tiered: Vec<Replica>,
    pub(crate) tiered_budget: u64,
    pub(crate) compacted: Vec<Replica>,
}

/// A local replica.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) key: TopicIdPartition,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) usage: LogUsage,
    /// Whether it is about to free space: files wait for their removal, or a cleaning pass is due.
    pub(crate) is_freeing: bool,
    /// The budget keeps the records from this offset on, for a known reader.
    pub(crate) awaited_from: Offset,
    /// Whether those records leave too little of this broker's volume.
    pub(crate) holds_writers_back: bool,
    pub(crate) leader: Option<Leader>,
}

/// What only the leader of a partition knows.
#[derive(Debug, Default)]
pub(crate) struct Leader {
    /// The last report of each follower. Only those of ISR members are throttled.
    pub(crate) reports: Vec<ReplicaBudget>,
    /// The front end has looked for unread messages below this offset.
    pub(crate) inspected: Offset,
}

/// The result of a round.
#[derive(Debug, Default)]
pub(crate) struct BudgetPlan {
    /// In the order of [`BudgetInput::replicas`].
    pub(crate) replicas: Vec<ReplicaPlan>,
    /// The size of the messages and events.
    pub(crate) used_bytes: u64,
    /// Whether they take so much of the volume that the broker must stop replicating them.
    pub(crate) exceeds_volume: bool,
    /// Whether publishers wait for this broker.
    pub(crate) is_throttled: bool,
}

/// What one replica does.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplicaPlan {
    /// A follower reports them. Those of a leader include the reports.
    pub(crate) limits: ReplicaBudget,
    /// A leader deletes the segments below this offset now.
    pub(crate) delete_before: Offset,
    /// `None` for a compacted replica, which loses no segments.
    pub(crate) pressure: Option<Pressure>,
    pub(crate) wakes_cleaner: bool,
}

/// Plans the rounds of one broker.
#[derive(Debug, Default)]
pub(crate) struct BudgetPlanner {
    /// Since when the inspection of each partition has been behind its deletions.
    uninspected_since: BTreeMap<TopicIdPartition, Duration>,
}

impl BudgetInput {
    pub(crate) fn replicas(&self) -> impl Iterator<Item = &Replica> {
        [&self.messages, &self.events, &self.tiered, &self.compacted]
            .into_iter()
            .flatten()
    }
}

impl BudgetPlanner {
    pub(crate) fn plan(&mut self, input: &BudgetInput) -> BudgetPlan {
        let mut plan = own_plan(input);
        let previous = std::mem::take(&mut self.uninspected_since);
        for (replica, own) in input.replicas().zip(&mut plan.replicas) {
            let Some(leader) = &replica.leader else {
                continue;
            };
            let limits = &mut own.limits;
            for report in leader
                .reports
                .iter()
                .filter(|report| report.leader_epoch == replica.epoch)
            {
                limits.delete_before = limits.delete_before.max(report.delete_before);
                limits.warn_before = limits.warn_before.max(report.warn_before);
                limits.segment_bytes = limits.segment_bytes.min(report.segment_bytes);
                limits.is_throttled |= report.is_throttled;
            }
            if own.pressure.is_none() {
                continue;
            }
            own.delete_before = limits.delete_before;
            if limits.delete_before > leader.inspected {
                let since = previous.get(&replica.key).copied().unwrap_or(input.now);
                self.uninspected_since.insert(replica.key, since);
                if input.now < since + INSPECTION_TIMEOUT && !limits.is_throttled && !input.is_full
                {
                    own.delete_before = leader.inspected;
                }
            }
        }
        plan.check(input);
        plan
    }
}

impl BudgetPlan {
    /// Asserted after each round: only a leader deletes, and only what a replica has asked for.
    #[track_caller]
    fn check(&self, input: &BudgetInput) {
        assert_eq!(self.replicas.len(), input.replicas().count());
        for (replica, plan) in input.replicas().zip(&self.replicas) {
            assert_eq!(plan.limits.partition, replica.key);
            let own_end = replica.usage.sealed.last().map(|(end, _)| *end);
            let requested = replica
                .leader
                .as_ref()
                .filter(|_| plan.pressure.is_some())
                .and_then(|leader| {
                    leader
                        .reports
                        .iter()
                        .map(|report| report.delete_before)
                        .chain(own_end)
                        .max()
                });
            assert!(
                plan.delete_before <= requested.unwrap_or(Offset::ZERO),
                "{plan:?} deletes more than is sealed or reported: {replica:?}"
            );
        }
    }
}

/// What this broker's volume requires, whatever the other replicas report.
fn own_plan(input: &BudgetInput) -> BudgetPlan {
    let budget = input.budget;
    let mut replicas = plan_trimmed(budget, &input.messages);
    let deletes = replicas
        .iter()
        .any(|replica| replica.limits.delete_before > Offset::ZERO);
    let message_bytes = used_bytes(&input.messages);
    let left = budget
        .saturating_sub(message_bytes)
        .max(budget / EVENTS_DIVISOR);
    replicas.extend(plan_trimmed(left, &input.events));

    let used_bytes = message_bytes + used_bytes(&input.events);
    let exceeds_volume = input
        .outvoted_volume
        .is_some_and(|volume_bytes| used_bytes > volume_bytes / VOLUME_SHARE_DIVISOR);
    for plan in &mut replicas {
        (plan.limits.budget_bytes, plan.limits.exceeds_volume) = (budget, exceeds_volume);
    }
    replicas.extend(plan_trimmed(input.tiered_budget, &input.tiered));

    let (compacted, awaits_cleaner) = plan_compacted(budget, &input.compacted);
    let is_freeing =
        deletes || awaits_cleaner || input.messages.iter().any(|replica| replica.is_freeing);
    // A full disk rejects the publishes instead.
    let is_throttled = is_freeing && input.is_short && !input.is_full;
    for (replica, plan) in input.replicas().zip(&mut replicas) {
        plan.limits.is_throttled = is_throttled || replica.holds_writers_back;
    }
    replicas.extend(compacted);
    BudgetPlan {
        replicas,
        used_bytes,
        exceeds_volume,
        is_throttled,
    }
}

/// Plans `replicas`, which share `budget` and lose their oldest segments.
fn plan_trimmed(budget: u64, replicas: &[Replica]) -> Vec<ReplicaPlan> {
    let logs = Vec::from_iter(replicas.iter().map(|replica| &replica.usage));
    let (now, next) = (deletions(budget, &logs), deletions(budget / 4 * 3, &logs));
    let pressure = match used_bytes(replicas) {
        used if used > budget.saturating_add(budget / 8) => Pressure::Critical,
        used if used > budget / 2 => Pressure::High,
        _ => Pressure::Low,
    };
    let plans = replicas.iter().enumerate().map(|(at, replica)| {
        let mut plan = roll_plan(
            replica,
            budget,
            replica.usage.segment_bytes(budget, replicas.len()),
        );
        // The other replicas lose no more than if this one had deleted what it keeps.
        let ends = replica.usage.sealed.iter().map(|(end, _)| *end);
        let deletable = ends.take_while(|end| *end <= replica.awaited_from).last();
        let deletable = deletable.unwrap_or(Offset::ZERO);
        plan.limits.delete_before = now[at].min(deletable);
        plan.limits.warn_before = next[at].max(now[at]).min(deletable);
        ReplicaPlan {
            pressure: Some(pressure),
            ..plan
        }
    });
    plans.collect()
}

/// Plans the rolls of the compacted replicas, and wakes the log cleaner at half of their allowance. Also
/// returns whether those that wait for the cleaner exceed all of it.
fn plan_compacted(budget: u64, replicas: &[Replica]) -> (Vec<ReplicaPlan>, bool) {
    let (allowance, mut due_bytes, mut plans) = (budget / COMPACTED_DIVISOR, 0, Vec::new());
    for replica in replicas {
        let usage = &replica.usage;
        // Live records may exceed any allowance, and must not be split into countless segments.
        let segment_bytes = usage
            .segment_bytes(allowance.max(usage.sealed_bytes()), replicas.len())
            .max(COMPACTED_SEGMENT_BYTES_MIN);
        if replica.is_freeing {
            due_bytes += usage.bytes();
        }
        plans.push(ReplicaPlan {
            wakes_cleaner: replica.is_freeing && due_bytes > allowance / 2,
            ..roll_plan(replica, budget, segment_bytes)
        });
    }
    (plans, due_bytes > allowance)
}

fn used_bytes(replicas: &[Replica]) -> u64 {
    replicas
        .iter()
        .map(|replica| replica.usage.bytes() + replica.usage.uncounted_bytes)
        .sum()
}

/// A plan that deletes nothing.
fn roll_plan(replica: &Replica, budget_bytes: u64, segment_bytes: u64) -> ReplicaPlan {
    ReplicaPlan {
        limits: ReplicaBudget {
            partition: replica.key,
            leader_epoch: replica.epoch,
            delete_before: Offset::ZERO,
            warn_before: Offset::ZERO,
            segment_bytes,
            budget_bytes,
            is_throttled: false,
            exceeds_volume: false,
        },
        delete_before: Offset::ZERO,
        pressure: None,
        wakes_cleaner: false,
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;

    /// A leader with ten sealed segments of one offset and 100 bytes each.
    fn replica(partition: u32) -> Replica {
        Replica {
            key: TopicIdPartition::new(TopicId([1; 16]), partition),
            epoch: LeaderEpoch(2),
            usage: LogUsage {
                sealed: (1..=10).map(|end| (Offset(end), 100)).collect(),
                ..LogUsage::default()
            },
            is_freeing: false,
            awaited_from: Offset::MAX,
            holds_writers_back: false,
            leader: Some(Leader {
                reports: Vec::new(),
                inspected: Offset::MAX,
            }),
        }
    }

    fn input(budget: u64) -> BudgetInput {
        BudgetInput {
            budget,
            messages: vec![replica(0)],
            ..BudgetInput::default()
        }
    }

    fn deleted(planner: &mut BudgetPlanner, input: &BudgetInput) -> Vec<u64> {
        planner
            .plan(input)
            .replicas
            .iter()
            .map(|replica| replica.delete_before.0)
            .collect()
    }

    #[test]
    fn what_a_reader_awaits_displaces_no_other_replica_and_delays_no_publisher() {
        let mut input = input(1_000);
        input.messages.push(replica(1));
        input.messages[0].awaited_from = Offset(2);
        assert_eq!(deleted(&mut BudgetPlanner::default(), &input), [2, 5]);
        input.messages.pop();
        (input.budget, input.is_short, input.messages[0].awaited_from) = (500, true, Offset::ZERO);
        assert!(!BudgetPlanner::default().plan(&input).is_throttled);
    }

    #[test]
    fn a_deletion_waits_for_the_inspection_until_the_timeout_or_a_shortage() {
        let (planner, mut input) = (&mut BudgetPlanner::default(), input(700));
        input.messages[0].leader = Some(Leader {
            inspected: Offset(1),
            ..Leader::default()
        });
        assert_eq!(deleted(planner, &input), [1]);
        input.now = INSPECTION_TIMEOUT;
        assert_eq!(deleted(planner, &input), [3]);
        input.is_short = true;
        assert_eq!(deleted(&mut BudgetPlanner::default(), &input), [3]);
    }

    #[test]
    fn a_leader_applies_the_reports_of_its_epoch_and_a_follower_deletes_nothing() {
        let (planner, mut input) = (&mut BudgetPlanner::default(), input(900));
        let report = |epoch, end| ReplicaBudget {
            leader_epoch: LeaderEpoch(epoch),
            delete_before: Offset(end),
            ..roll_plan(&replica(0), 0, 0).limits
        };
        input.messages[0].leader = Some(Leader {
            reports: vec![report(1, 8), report(2, 4)],
            inspected: Offset::MAX,
        });
        assert_eq!(deleted(planner, &input), [4]);
        input.messages[0].leader = None;
        assert_eq!(deleted(planner, &input), [0]);
    }

    #[test]
    fn events_and_compacted_topics_displace_no_messages() {
        let input = BudgetInput {
            events: vec![replica(1)],
            compacted: vec![replica(2)],
            ..input(1_200)
        };
        assert_eq!(deleted(&mut BudgetPlanner::default(), &input), [0, 8, 0]);
    }

    #[test]
    fn an_outvoted_volume_is_exceeded_at_half_of_its_size() {
        let exceeds = |volume| {
            own_plan(&BudgetInput {
                outvoted_volume: Some(volume),
                ..input(9_000)
            })
            .exceeds_volume
        };
        assert_eq!([2_000, 1_998].map(exceeds), [false, true]);
    }
}
