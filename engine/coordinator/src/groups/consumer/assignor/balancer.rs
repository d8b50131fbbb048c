//! Decides how many partitions of each pool each member gets.
//!
//! Members and pools form a flow network: a member can give a partition back to its pool, and any
//! subscriber of the pool can take it. An assignment is as balanced as possible if and only if no
//! path leads from a member to one with at least two partitions fewer. The balancer computes
//! maximum flows (Dinic's algorithm) from the members above the average load to those below it.
//! That splits the members into sets that have nothing left to exchange, and it repeats on each.
//!
//! Source: Harvey, Ladner, Lovász and Tamir, "Semi-matchings for bipartite graphs and load
//! balancing" (2006).

/// The depth of a node that the search has not reached.
const UNREACHED: usize = usize::MAX;

/// The depth of a member outside the set that is being balanced.
const EXCLUDED: usize = usize::MAX - 1;

/// The partitions of one pool that one of its subscribers gets.
#[derive(Clone, Copy, Debug)]
pub(super) struct Allocation {
    pub member: usize,
    pub pool: usize,
    /// The number of partitions.
    pub count: usize,
    /// The number of the pool's partitions in the member's previous assignment.
    pub previous_count: usize,
}

/// Changes the counts of `allocations` until the members' totals are as even as possible. The total of
/// each pool stays the same, and so does every count if the totals are that even already.
pub(super) fn balance(allocations: &mut [Allocation], member_count: usize, pool_count: usize) {
    let node_count = member_count + pool_count;
    let (mut edges, mut loads) = (vec![Vec::new(); node_count], vec![0; member_count]);
    for (edge, allocation) in allocations.iter().enumerate() {
        edges[allocation.member].push(edge);
        edges[member_count + allocation.pool].push(edge);
        loads[allocation.member] += allocation.count;
    }
    let mut balancer = Balancer {
        allocations,
        edges,
        loads,
        depths: vec![UNREACHED; node_count],
        may_revoke: false,
    };
    // Moving a partition that had no owner interrupts no consumer, so those move first.
    balancer.run();
    balancer.may_revoke = true;
    balancer.run();
}

/// The flow network. Its nodes are the members, followed by the pools.
struct Balancer<'a> {
    allocations: &'a mut [Allocation],
    /// The indices of each node's shares.
    edges: Vec<Vec<usize>>,
    /// The number of partitions of each member.
    loads: Vec<usize>,
    /// Each node's distance from the nearest source in the last search.
    depths: Vec<usize>,
    /// Whether a share may fall below its previous count.
    may_revoke: bool,
}

impl Balancer<'_> {
    fn run(&mut self) {
        let mut sets: Vec<Vec<usize>> = vec![(0..self.loads.len()).collect()];
        while let Some(mut members) = sets.pop() {
            let loads = || members.iter().map(|member| self.loads[*member]);
            if loads().max().unwrap_or(0) <= loads().min().unwrap_or(0) + 1 {
                continue;
            }
            let average = loads().sum::<usize>() / members.len();
            // In this order, no member gives up a partition only to receive another one.
            self.transfer(&members, average + 1, average);
            self.transfer(&members, average + 1, average + 1);
            sets.push(self.take_reached(&mut members));
            self.transfer(&members, average, average);
            // These have the average load or one partition more.
            self.take_reached(&mut members);
            sets.push(members);
        }
    }

    /// Removes the members that the last search reached from `members`, and returns them.
    fn take_reached(&self, members: &mut Vec<usize>) -> Vec<usize> {
        let is_reached = |member: &mut usize| self.depths[*member] != UNREACHED;
        members.extract_if(.., is_reached).collect()
    }

    /// Moves as many partitions as possible from the `members` with a load above `high` (the
    /// sources) to those with a load below `low` (the sinks), along the shortest paths first.
    fn transfer(&mut self, members: &[usize], high: usize, low: usize) {
        while self.search(members, high, low) {
            let mut next_edges = vec![0; self.edges.len()];
            for &source in members {
                while self.loads[source] > high
                    && let Some((sink, path)) = self.find_path(source, low, &mut next_edges)
                {
                    let wanted = (self.loads[source] - high).min(low - self.loads[sink]);
                    let moved = self.move_along(&path, wanted);
                    self.loads[source] -= moved;
                    self.loads[sink] += moved;
                }
            }
        }
    }

    /// Computes the depths by breadth-first search, up to the nearest sink. Returns whether there is
    /// one.
    fn search(&mut self, members: &[usize], high: usize, low: usize) -> bool {
        self.depths.fill(UNREACHED);
        self.depths[..self.loads.len()].fill(EXCLUDED);
        let mut queue = std::collections::VecDeque::new();
        for &member in members {
            self.depths[member] = UNREACHED;
            if self.loads[member] > high {
                self.depths[member] = 0;
                queue.push_back(member);
            }
        }
        while let Some(node) = queue.pop_front() {
            if self.is_sink(node, low) {
                return true;
            }
            for &edge in &self.edges[node] {
                if let Some(next) = self.follow(node, edge)
                    && self.depths[next] == UNREACHED
                {
                    self.depths[next] = self.depths[node] + 1;
                    queue.push_back(next);
                }
            }
        }
        false
    }

    /// Finds a sink and the edges of a shortest path to it. `next_edges` counts the edges of each
    /// node that are known to lead to no sink.
    fn find_path(
        &self,
        source: usize,
        low: usize,
        next_edges: &mut [usize],
    ) -> Option<(usize, Vec<usize>)> {
        let (mut node, mut passed) = (source, Vec::new());
        while !self.is_sink(node, low) {
            let Some(&edge) = self.edges[node].get(next_edges[node]) else {
                node = passed.pop()?;
                next_edges[node] += 1;
                continue;
            };
            match self.follow(node, edge) {
                Some(next) if self.depths[next] == self.depths[node] + 1 => {
                    passed.push(node);
                    node = next;
                }
                _ => next_edges[node] += 1,
            }
        }
        let edges = passed.iter().map(|at| self.edges[*at][next_edges[*at]]);
        Some((node, edges.collect()))
    }

    /// Moves up to `wanted` partitions, and returns how many. The shares of `path` alternate between
    /// one that gives and one that takes.
    fn move_along(&mut self, path: &[usize], wanted: usize) -> usize {
        let limits = path.iter().step_by(2).map(|edge| self.movable(*edge));
        let moved = limits.fold(wanted, usize::min);
        for &[giver, taker] in path.as_chunks().0 {
            self.allocations[giver].count -= moved;
            self.allocations[taker].count += moved;
        }
        moved
    }

    fn is_sink(&self, node: usize, low: usize) -> bool {
        self.loads.get(node).is_some_and(|load| *load < low)
    }

    /// The other end of `edge`, if a partition can move there from `node`.
    fn follow(&self, node: usize, edge: usize) -> Option<usize> {
        let (allocation, first_pool) = (&self.allocations[edge], self.loads.len());
        if node < first_pool {
            (self.movable(edge) > 0).then_some(first_pool + allocation.pool)
        } else {
            Some(allocation.member)
        }
    }

    fn movable(&self, edge: usize) -> usize {
        let allocation = &self.allocations[edge];
        if self.may_revoke {
            allocation.count
        } else {
            allocation.count - allocation.previous_count
        }
    }
}
