//! Makes the brokers' counts of replicas, or of preferred leaders, as even as possible.
//!
//! The brokers form a graph, with an edge wherever some partition can pass from one to the other.
//! Each step follows a shortest path from the broker with the highest count to the reachable one with
//! the lowest. As with augmenting paths in a matching, the counts are optimal once no path helps.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use super::Assignment;

/// How many partitions of a broker are compared to choose one. This keeps the run time linear.
const SAMPLE_SIZE: usize = 128;

/// What is counted.
#[derive(Clone, Copy, Debug)]
pub(super) enum Role {
    Replica,
    Leader,
}

impl Role {
    /// The members of `replicas` that have this role.
    pub(super) fn among<T>(self, replicas: &[T]) -> &[T] {
        match self {
            Self::Replica => replicas,
            Self::Leader => &replicas[..1],
        }
    }
}

pub(super) struct Equalizer<'a, 'b> {
    assignment: &'a mut Assignment<'b>,
    role: Role,
    /// The partitions in which each broker has the role, in the order in which they are sampled.
    held: Vec<VecDeque<usize>>,
    /// Their total size.
    bytes: Vec<u64>,
    /// Their number, by topic and broker.
    topic_counts: Vec<BTreeMap<usize, i32>>,
    /// How many partitions can pass from one broker to another.
    edges: Vec<Vec<i32>>,
}

impl<'a, 'b> Equalizer<'a, 'b> {
    pub(super) fn run(assignment: &'a mut Assignment<'b>, role: Role) {
        let mut open = Vec::from_iter(0..assignment.brokers.len());
        let mut this = Self::new(assignment, role);
        while let Some(&source) = open.iter().max_by_key(|broker| this.held[**broker].len()) {
            let (reached, previous) = this.search(source, &open);
            let lowest = reached
                .iter()
                .min_by_key(|broker| this.held[**broker].len());
            let mut to = *lowest.expect("the source is reached");
            if this.held[source].len() < this.held[to].len() + 2 {
                open.retain(|broker| !reached.contains(broker));
                continue;
            }
            while to != source {
                let from = previous[to];
                let Some(partition) = this.take_best(from, to) else {
                    open.retain(|broker| *broker != source);
                    break;
                };
                this.pass(partition, from, to);
                to = from;
            }
        }
    }

    fn new(assignment: &'a mut Assignment<'b>, role: Role) -> Self {
        let broker_count = assignment.brokers.len();
        // A fixed pseudorandom order, so that a sample has partitions of many topics.
        let mut order = Vec::from_iter(0..assignment.replicas.len());
        order.sort_by_cached_key(|index| (*index as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15));
        let mut this = Self {
            held: vec![VecDeque::new(); broker_count],
            bytes: assignment.totals(role, |partition| partition.bytes),
            topic_counts: vec![
                BTreeMap::new();
                assignment.topics.last().map_or(0, |topic| topic + 1)
            ],
            edges: vec![vec![0; broker_count]; broker_count],
            assignment,
            role,
        };
        for partition in order {
            this.count(partition, 1);
            for broker in role.among(&this.assignment.replicas[partition]) {
                this.held[*broker].push_back(partition);
            }
        }
        this
    }

    /// Adds `partition` to the edges and the counts of its topic, or subtracts it.
    fn count(&mut self, partition: usize, sign: i32) {
        let topic = self.assignment.topics[partition];
        for &from in self.role.among(&self.assignment.replicas[partition]) {
            *self.topic_counts[topic].entry(from).or_default() += sign;
            for to in 0..self.held.len() {
                if self.can_pass(partition, from, to) {
                    self.edges[from][to] += sign;
                }
            }
        }
    }

    fn can_pass(&self, partition: usize, from: usize, to: usize) -> bool {
        match self.role {
            Role::Replica => self.assignment.can_move(partition, from, to),
            Role::Leader => {
                self.assignment.brokers[to].is_eligible
                    && self.assignment.replicas[partition][1..].contains(&to)
            }
        }
    }

    /// A breadth-first search within `open`. Returns the reached brokers, nearest first, and the
    /// predecessor of each.
    fn search(&self, source: usize, open: &[usize]) -> (Vec<usize>, Vec<usize>) {
        let (mut reached, mut previous) = (vec![source], vec![source; self.held.len()]);
        let mut rest = Vec::from_iter(open.iter().copied().filter(|broker| *broker != source));
        let mut next = 0;
        while let Some(&from) = reached.get(next) {
            for to in rest.extract_if(.., |to| self.edges[from][*to] > 0) {
                previous[to] = from;
                reached.push(to);
            }
            next += 1;
        }
        (reached, previous)
    }

    /// Removes from `held` the partition that should pass: one that adds no work to the plan, then
    /// one whose topic is the most uneven, then one whose size evens out the bytes.
    fn take_best(&mut self, from: usize, to: usize) -> Option<usize> {
        let held = &self.held[from];
        let count_gap = held.len().saturating_sub(self.held[to].len()).max(1);
        let ideal_bytes = self.bytes[from].saturating_sub(self.bytes[to]) / count_gap as u64;
        let can_pass = |at: &usize| self.can_pass(held[*at], from, to);
        let start = (0..held.len()).find(can_pass)?;
        let end = held.len().min(start + SAMPLE_SIZE);
        let best = (start..end).filter(can_pass).min_by_key(|at| {
            let partition = &self.assignment.partitions[held[*at]];
            let before = self.role.among(&partition.replicas);
            let had = |index: usize| i32::from(before.contains(&self.assignment.brokers[index].id));
            let counts = &self.topic_counts[self.assignment.topics[held[*at]]];
            let topic_gap = counts[&from] - counts.get(&to).unwrap_or(&0);
            // A leader election is cheap, so the spread of the topic matters more.
            let cost = had(from) - had(to);
            let copies = if matches!(self.role, Role::Replica) {
                cost
            } else {
                0
            };
            (
                copies,
                Reverse(topic_gap),
                cost,
                partition.bytes.abs_diff(ideal_bytes),
            )
        })?;
        let held = &mut self.held[from];
        held.swap(best, end - 1);
        held.rotate_left(end);
        held.pop_back()
    }

    fn pass(&mut self, partition: usize, from: usize, to: usize) {
        self.count(partition, -1);
        self.assignment.exchange(partition, from, to);
        self.count(partition, 1);
        self.held[to].push_back(partition);
        let bytes = self.assignment.partitions[partition].bytes;
        self.bytes[from] -= bytes;
        self.bytes[to] += bytes;
    }
}
