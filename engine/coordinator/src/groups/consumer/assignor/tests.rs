//! Properties of the assignors, on random groups that change.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::*;

#[derive(Clone, Debug, Default)]
struct Member {
    instance_id: Option<String>,
    topics: BTreeSet<TopicId>,
    assignment: Assignment,
}

#[derive(Clone, Debug, Default)]
struct Group {
    members: BTreeMap<String, Member>,
    counts: BTreeMap<TopicId, u32>,
}

fn topic(number: u32) -> TopicId {
    TopicId(u128::from(number + 1).to_be_bytes())
}

fn size(assignment: &Assignment) -> usize {
    assignment.values().map(BTreeSet::len).sum()
}

impl Group {
    /// A group whose topics have the partition `counts`, without members.
    fn with_topics(counts: impl IntoIterator<Item = u32>) -> Self {
        Self {
            members: BTreeMap::new(),
            counts: (0..).map(topic).zip(counts).collect(),
        }
    }

    fn join(&mut self, id: impl ToString, topics: impl IntoIterator<Item = u32>) -> &mut Member {
        let member = self.members.entry(id.to_string()).or_default();
        member.topics = topics.into_iter().map(topic).collect();
        member
    }

    /// Runs `assignor` and checks that each partition has one owner, which subscribes to its topic.
    /// Returns the number of partitions that a member lost although it could have kept them.
    fn assign(&mut self, assignor: Assignor) -> usize {
        let subscribers = self.members.iter().map(|(id, member)| Subscriber {
            id,
            instance_id: member.instance_id.as_deref(),
            topics: &member.topics,
            previous: &member.assignment,
        });
        let assignments = assignor.assign(&Vec::from_iter(subscribers), &self.counts);
        assert_eq!(assignments.len(), self.members.len());
        let kept_before = self.keepable_counts().iter().sum::<usize>();
        let (mut kept, mut assigned) = (0, BTreeMap::<TopicId, Vec<u32>>::new());
        for (member, assignment) in self.members.values_mut().zip(assignments) {
            for (topic, partitions) in &assignment {
                assert!(member.topics.contains(topic) && !partitions.is_empty());
                assigned.entry(*topic).or_default().extend(partitions);
                let previous = member.assignment.get(topic);
                kept += previous.map_or(0, |it| it.intersection(partitions).count());
            }
            member.assignment = assignment;
        }
        for (topic, count) in &self.counts {
            let mut partitions = assigned.remove(topic).unwrap_or_default();
            partitions.sort_unstable();
            let has_subscriber = self.members.values().any(|it| it.topics.contains(topic));
            let expected = 0..if has_subscriber { *count } else { 0 };
            assert_eq!(partitions, Vec::from_iter(expected));
        }
        kept_before - kept
    }

    /// The number of each member's partitions that exist and that it subscribes to.
    fn keepable_counts(&self) -> Vec<usize> {
        let count = |member: &Member| {
            let all = member.assignment.iter();
            let subscribed = all.filter(|(topic, _)| member.topics.contains(topic));
            let existing = subscribed.map(|(topic, it)| it.range(..self.counts[topic]).count());
            existing.sum()
        };
        self.members.values().map(count).collect()
    }

    fn loads(&self) -> Vec<usize> {
        let members = self.members.values();
        members.map(|member| size(&member.assignment)).collect()
    }

    fn partitions(&self, id: &str, number: u32) -> Vec<u32> {
        let partitions = self.members[id].assignment.get(&topic(number));
        partitions.into_iter().flatten().copied().collect()
    }

    /// The smallest possible sum of the squares of the loads, by trying every assignment.
    fn best_balance(&self) -> usize {
        let mut candidates = BTreeSet::from([vec![0; self.members.len()]]);
        for (topic, count) in &self.counts {
            let members = self.members.values().enumerate();
            let subscribers = members.filter(|(_, member)| member.topics.contains(topic));
            let subscribers: Vec<usize> = subscribers.map(|(index, _)| index).collect();
            for _ in (0..*count).filter(|_| !subscribers.is_empty()) {
                for loads in std::mem::take(&mut candidates) {
                    for index in &subscribers {
                        let mut loads = loads.clone();
                        loads[*index] += 1;
                        candidates.insert(loads);
                    }
                }
            }
        }
        let sums = candidates.iter().map(|loads| sum_of_squares(loads));
        sums.min().expect("there is a candidate")
    }
}

fn sum_of_squares(loads: &[usize]) -> usize {
    loads.iter().map(|load| load * load).sum()
}

/// The bounds of a random group.
#[derive(Clone, Copy)]
struct Shape {
    members: u32,
    topics: u32,
    partitions: u32,
    /// The probability that a member subscribes to a topic.
    subscribed_percent: u32,
}

/// Changes random groups again and again, and calls `check` after each change with the seed.
fn for_each_change(shape: Shape, check: impl Fn(&mut Group, u64)) {
    for seed in 0..60 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut below = |end: u32| rng.next_u32() % end;
        let mut group = Group::with_topics((0..shape.topics).map(|_| 1 + below(shape.partitions)));
        for _ in 0..12 {
            for _ in 0..=below(4) {
                let id = below(shape.members).to_string();
                match below(6) {
                    0 => drop(group.members.remove(&id)),
                    1 => {
                        let count = 1 + below(shape.partitions);
                        group.counts.insert(topic(below(shape.topics)), count);
                    }
                    _ => {
                        let is_subscribed = |_: &u32| below(100) < shape.subscribed_percent;
                        group.join(id, (0..shape.topics).filter(is_subscribed));
                    }
                }
            }
            check(&mut group, seed);
        }
    }
}

const MIXED: Shape = Shape {
    members: 20,
    topics: 12,
    partitions: 30,
    subscribed_percent: 25,
};

#[test]
fn uniform_is_as_balanced_as_any_assignment() {
    let shape = Shape {
        members: 5,
        topics: 4,
        partitions: 5,
        subscribed_percent: 45,
    };
    for_each_change(shape, |group, seed| {
        group.assign(Assignor::Uniform);
        let balance = sum_of_squares(&group.loads());
        assert_eq!(balance, group.best_balance(), "seed {seed}: {group:?}");
    });
}

#[test]
fn uniform_balances_equally_well_with_and_without_a_previous_assignment() {
    for_each_change(MIXED, |group, seed| {
        let mut fresh = group.clone();
        (fresh.members.values_mut()).for_each(|member| member.assignment.clear());
        let [sticky, fresh] = [group, &mut fresh].map(|group| {
            group.assign(Assignor::Uniform);
            sum_of_squares(&group.loads())
        });
        assert_eq!(sticky, fresh, "seed {seed}");
    });
}

#[test]
fn assigning_again_moves_no_partition() {
    for assignor in Assignor::ALL {
        for_each_change(MIXED, |group, seed| {
            group.assign(assignor);
            assert_eq!(group.assign(assignor), 0, "{assignor:?}, seed {seed}");
        });
    }
}

#[test]
fn uniform_moves_the_fewest_partitions_if_all_subscriptions_are_equal() {
    let shape = Shape {
        subscribed_percent: 100,
        ..MIXED
    };
    for_each_change(shape, |group, seed| {
        let mut before = group.keepable_counts();
        let moved = group.assign(Assignor::Uniform);
        let mut after = group.loads();
        before.sort_unstable();
        after.sort_unstable();
        assert!(after.iter().all(|it| *it <= after[0] + 1), "seed {seed}");
        // At best, the members that had the most partitions get the larger quota.
        let pairs = before.iter().zip(&after);
        let excess = pairs.map(|(before, after)| before.saturating_sub(*after));
        assert_eq!(moved, excess.sum::<usize>(), "seed {seed}");
    });
}

#[test]
fn uniform_places_new_partitions_without_moving_others_if_that_is_balanced() {
    let mut group = Group::with_topics([2, 2, 2]);
    group.join("a", [0, 1]).assignment = [(topic(0), [0, 1].into())].into();
    group.join("b", [0, 2]).assignment = [(topic(2), [0].into())].into();
    group.join("c", [1]);
    assert_eq!(group.assign(Assignor::Uniform), 0);
    assert_eq!(group.loads(), [2, 2, 2]);
}

#[test]
fn uniform_gives_a_new_member_partitions_of_every_topic() {
    let mut group = Group::with_topics([4, 4]);
    for id in ["a", "b"] {
        group.join(id, [0, 1]);
        group.assign(Assignor::Uniform);
    }
    assert_eq!([0, 1].map(|it| group.partitions("b", it)), [[2, 3], [2, 3]]);
}

#[test]
fn uniform_gives_a_partition_with_two_previous_owners_to_one() {
    let mut group = Group::with_topics([2]);
    for id in ["a", "b"] {
        group.join(id, [0]).assignment = [(topic(0), [0].into())].into();
    }
    group.assign(Assignor::Uniform);
    assert_eq!(["a", "b"].map(|id| group.partitions(id, 0)), [[0], [1]]);
}

#[test]
fn uniform_balances_a_thousand_members_with_overlapping_subscriptions() {
    let mut group = Group::with_topics([100; 1_000]);
    for member in 0..999 {
        group.join(member, [member, member + 1]);
    }
    group.assign(Assignor::Uniform);
    // The other members can pass partitions to this one only through their neighbours.
    group.join(999, [999]);
    group.assign(Assignor::Uniform);
    assert_eq!(group.loads(), [100; 1_000]);
}

#[test]
fn range_gives_the_subscribers_consecutive_ranges_and_the_first_ones_the_remainder() {
    for_each_change(MIXED, |group, seed| {
        group.assign(Assignor::Range);
        for topic in group.counts.keys() {
            let subscribers = (group.members.values()).filter(|it| it.topics.contains(topic));
            let ranges: Vec<_> = subscribers.map(|it| it.assignment.get(topic)).collect();
            let partitions = ranges.iter().copied().flatten().flatten();
            assert!(partitions.is_sorted(), "seed {seed}");
            let sizes = Vec::from_iter(ranges.iter().map(|it| it.map_or(0, BTreeSet::len)));
            assert!(sizes.iter().rev().is_sorted(), "seed {seed}");
            assert!(sizes.iter().all(|it| it + 1 >= sizes[0]), "seed {seed}");
        }
    });
}

#[test]
fn range_orders_static_members_by_instance_id_before_the_others() {
    let mut group = Group::with_topics([4, 4]);
    group.join("a", [0, 1]);
    group.join("b", [0, 1]).instance_id = Some("second".to_owned());
    group.join("c", [0, 1]).instance_id = Some("first".to_owned());
    group.assign(Assignor::Range);
    for topic in [0, 1] {
        let ranges = ["c", "b", "a"].map(|id| group.partitions(id, topic));
        assert_eq!(ranges, [vec![0, 1], vec![2], vec![3]]);
    }
}
