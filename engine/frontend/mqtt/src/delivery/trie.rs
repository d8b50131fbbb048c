//! Finds the topic filters that match a topic name.
//!
//! Source: MQTT 5, 4.7.

use highwater_record::crc;
use highwater_types::Principal;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::filter::filter_cost;
use crate::sorted_map::SortedMap;

/// A trie of topic filters. Each filter holds at most one value for each session id.
///
/// Nodes live in a vector and no operation recurses, so the depth of a filter does not matter.
#[derive(Debug)]
pub(crate) struct SubscriptionTrie<T> {
    /// The root is the first node.
    nodes: Vec<Node<T>>,
    free: Vec<usize>,
    /// The sum of [`filter_cost`] over all values.
    cost: usize,
    len: usize,
    node_bytes: Option<Rc<NodeBytes>>,
}

/// The memory of a node without its level, if it has children.
pub(crate) const NODE_BYTES: usize = 400;
/// The part of that for the first node of its map of children.
const CHILDREN_BYTES: usize = 240;

/// The memory of the nodes of a trie, by the owner of the filter that has created each.
#[derive(Debug, Default)]
pub(crate) struct NodeBytes {
    bytes: RefCell<BTreeMap<Owner, usize>>,
    reduced: RefCell<BTreeSet<Owner>>,
}

impl NodeBytes {
    pub(crate) fn of(&self, owner: Owner) -> usize {
        self.bytes.borrow().get(&owner).copied().unwrap_or(0)
    }

    /// The owners whose nodes were removed since the last call.
    pub(crate) fn take_reduced(&self) -> BTreeSet<Owner> {
        self.reduced.take()
    }

    fn add(&self, owner: Owner, bytes: usize) {
        *self.bytes.borrow_mut().entry(owner).or_default() += bytes;
    }

    fn sub(&self, owner: Owner, bytes: usize) {
        let all = &mut *self.bytes.borrow_mut();
        match all[&owner] - bytes {
            0 => all.remove(&owner),
            left => all.insert(owner, left),
        };
        self.reduced.borrow_mut().insert(owner);
    }
}

fn node_bytes(level: &str, is_first_child: bool) -> usize {
    NODE_BYTES - usize::from(!is_first_child) * CHILDREN_BYTES + level.len()
}

#[derive(Debug)]
struct Node<T> {
    /// By level, including `+` and `#`, which no topic name contains.
    children: BTreeMap<Box<str>, usize>,
    values: SortedMap<(Owner, u64), T>,
    /// The owner of all filters that have passed through this node, unless there were several.
    owner: Option<Owner>,
    /// The owner of the filter that has created it, and whether it was its parent's only child then.
    origin: (Owner, bool),
}

/// The hash of a filter's principal. Principals with the same hash share a matching budget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Owner(u32);

impl Owner {
    pub(crate) fn of(principal: &Principal) -> Self {
        Self(crc::crc32c(principal.as_str().as_bytes()))
    }
}

/// The values that a search finds. It skips the nodes that only other owners use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    All,
    Without(Owner),
    /// Those of one owner, from the first session id to the last.
    Only(Owner, u64, u64),
}

impl Scope {
    #[inline]
    fn skips<T>(self, node: &Node<T>) -> bool {
        match self {
            Self::All => false,
            Self::Without(owner) => node.owner == Some(owner),
            Self::Only(owner, ..) => node.owner.is_some_and(|it| it != owner),
        }
    }

    #[inline]
    fn values<T>(self, node: &Node<T>) -> [&[Value<T>]; 2] {
        let all = node.values.entries();
        let start = |first| all.partition_point(|it| it.0 < first);
        let end = |last| all.partition_point(|it| it.0 <= last);
        match self {
            Self::All => [all, &[]],
            Self::Without(owner) => [&all[..start((owner, 0))], &all[end((owner, u64::MAX))..]],
            Self::Only(owner, first, last) => {
                [&all[start((owner, first))..end((owner, last))], &[]]
            }
        }
    }
}

type Value<T> = ((Owner, u64), T);

impl<T> Default for Node<T> {
    fn default() -> Self {
        Self {
            children: BTreeMap::new(),
            values: SortedMap::default(),
            owner: None,
            origin: Default::default(),
        }
    }
}

impl<T> Default for SubscriptionTrie<T> {
    fn default() -> Self {
        Self {
            nodes: vec![Node::default()],
            free: Vec::new(),
            cost: 0,
            len: 0,
            node_bytes: None,
        }
    }
}

/// The result of [`SubscriptionTrie::find`], with buffers that the next search reuses.
pub(crate) struct Matches<'t, 'n, T> {
    /// The values with their session ids. Those of each owner are ordered by session id, and adjacent
    /// ids of one owner stay together.
    pub(crate) values: Vec<(u64, &'t T)>,
    /// The nodes to visit, each with the levels of the name that are still to match.
    stack: Vec<(usize, Option<&'n str>)>,
}

impl<T> Default for Matches<'_, '_, T> {
    fn default() -> Self {
        Self {
            values: Vec::new(),
            stack: Vec::new(),
        }
    }
}

impl<T> SubscriptionTrie<T> {
    /// An empty trie that counts its nodes in `node_bytes`.
    pub(crate) fn counted_in(node_bytes: &Rc<NodeBytes>) -> Self {
        Self {
            node_bytes: Some(Rc::clone(node_bytes)),
            ..Self::default()
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The number of values.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The sum of [`filter_cost`] over all values.
    pub(crate) fn cost(&self) -> usize {
        self.cost
    }

    /// Sets the value of `session` for the valid filter `filter`.
    pub(crate) fn insert(&mut self, filter: &str, session: u64, value: T) {
        self.insert_for(filter, (Owner::default(), session), value);
    }

    /// Like [`SubscriptionTrie::insert`], for a session with an owner.
    pub(crate) fn insert_for(&mut self, filter: &str, session: (Owner, u64), value: T) {
        let (mut at, owner) = (0, Some(session.0));
        self.nodes[0].owner = owner.filter(|_| self.is_empty() || self.nodes[0].owner == owner);
        for level in filter.split('/') {
            at = match self.nodes[at].children.get(level) {
                Some(child) => *child,
                None => {
                    let child = self.free.pop().unwrap_or_else(|| {
                        self.nodes.push(Node::default());
                        self.nodes.len() - 1
                    });
                    let is_first = self.nodes[at].children.is_empty();
                    if let Some(counted) = &self.node_bytes {
                        counted.add(session.0, node_bytes(level, is_first));
                    }
                    self.nodes[child].origin = (session.0, is_first);
                    self.nodes[at].children.insert(level.into(), child);
                    self.nodes[child].owner = owner;
                    child
                }
            };
            self.nodes[at].owner.take_if(|it| *it != session.0);
        }
        if self.nodes[at].values.insert(session, value).is_none() {
            self.cost += filter_cost(filter);
            self.len += 1;
        }
    }

    /// Removes the value of `session` for `filter`, and the nodes that no filter needs any more.
    pub(crate) fn remove(&mut self, filter: &str, session: (Owner, u64)) {
        let (mut path, mut at) = (Vec::new(), 0);
        for level in filter.split('/') {
            path.push((at, level));
            let Some(child) = self.nodes[at].children.get(level) else {
                return;
            };
            at = *child;
        }
        if self.nodes[at].values.remove(&session).is_some() {
            self.cost -= filter_cost(filter);
            self.len -= 1;
        }
        while self.nodes[at].values.entries().is_empty()
            && self.nodes[at].children.is_empty()
            && let Some((parent, level)) = path.pop()
        {
            let (creator, is_first) = std::mem::take(&mut self.nodes[at]).origin;
            if let Some(counted) = &self.node_bytes {
                counted.sub(creator, node_bytes(level, is_first));
            }
            self.free.push(at);
            self.nodes[parent].children.remove(level);
            at = parent;
        }
        if self.is_empty() {
            *self = Self {
                node_bytes: self.node_bytes.take(),
                ..Self::default()
            };
        }
    }

    /// Replaces the contents of `matches` with the values of all filters that match `name`.
    /// Returns the number of visited nodes: about one per level, unless many filters have a `+`.
    pub(crate) fn find<'t, 'n>(&'t self, name: &'n str, matches: &mut Matches<'t, 'n, T>) -> usize {
        self.find_in(Scope::All, name, matches)
    }

    /// Like [`SubscriptionTrie::find`], for the values in `scope`.
    pub(crate) fn find_in<'t, 'n>(
        &'t self,
        scope: Scope,
        name: &'n str,
        Matches { values, stack }: &mut Matches<'t, 'n, T>,
    ) -> usize {
        values.clear();
        let (mut visited, mut matched) = (0, 0);
        self.walk(
            (scope, name),
            stack,
            |_| visited += 1,
            |node| {
                matched += 1;
                for part in scope.values(node) {
                    values.extend(part.iter().map(|((_, id), it)| (*id, it)));
                }
            },
        );
        if matched > 1 {
            values.sort_unstable_by_key(|(session, _)| *session);
        }
        visited
    }

    /// The owner of all filters since the trie was last empty, unless there were several.
    pub(crate) fn only_owner(&self) -> Option<Owner> {
        self.nodes[0].owner
    }

    /// The owner of most of the nodes and values that a search for `name` visits, and their number.
    pub(crate) fn costliest_owner(&self, name: &str) -> Option<(Owner, usize)> {
        let (mut steps, mut matched) = (BTreeMap::<Owner, usize>::new(), Vec::new());
        let mut count = |owner| *steps.entry(owner).or_default() += 1;
        self.walk(
            (Scope::All, name),
            &mut Vec::new(),
            |node| node.owner.into_iter().for_each(&mut count),
            |node| matched.push(node.values.entries()),
        );
        matched
            .into_iter()
            .flatten()
            .for_each(|((owner, _), _)| count(*owner));
        steps.into_iter().max_by_key(|(_, steps)| *steps)
    }

    #[inline]
    fn walk<'t, 'n>(
        &'t self,
        (scope, name): (Scope, &'n str),
        stack: &mut Vec<(usize, Option<&'n str>)>,
        mut on_visit: impl FnMut(&'t Node<T>),
        mut on_match: impl FnMut(&'t Node<T>),
    ) {
        let mut add = |at: usize| on_match(&self.nodes[at]);
        stack.push((0, Some(name)));
        while let Some((at, rest)) = stack.pop() {
            if scope.skips(&self.nodes[at]) {
                continue;
            }
            on_visit(&self.nodes[at]);
            let child = |level: &str| self.nodes[at].children.get(level).copied();
            // A filter that starts with a wildcard matches no name that starts with `$` (4.7.2).
            let wildcard = |level| child(level).filter(|_| at != 0 || !name.starts_with('$'));
            wildcard("#").into_iter().for_each(&mut add);
            let Some(rest) = rest else {
                add(at);
                continue;
            };
            let (level, rest) = match rest.split_once('/') {
                Some((level, rest)) => (level, Some(rest)),
                None => (rest, None),
            };
            let children = [child(level), wildcard("+")].into_iter().flatten();
            stack.extend(children.map(|child| (child, rest)));
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use highwater_protocol_mqtt::topic;

    use super::*;

    /// Every string of up to three of `levels`.
    pub(crate) fn all(levels: &[&str]) -> Vec<String> {
        let mut all: Vec<String> = levels.iter().map(|level| (*level).to_owned()).collect();
        for at in 0..levels.len() * (1 + levels.len()) {
            let prefix = all[at].clone();
            all.extend(levels.iter().map(|level| format!("{prefix}/{level}")));
        }
        all
    }

    #[test]
    fn the_trie_finds_exactly_the_matching_filters_while_filters_are_removed() {
        let mut filters = all(&["a", "$a", "", "+", "#"]);
        filters.retain(|filter| topic::is_valid_filter(filter));
        let (names, mut trie) = (all(&["a", "b", "$a", ""]), SubscriptionTrie::default());
        let mut filters: Vec<(u64, String)> = (0..).zip(filters).collect();
        for (id, filter) in &filters {
            trie.insert(filter, *id, ());
        }
        while !filters.is_empty() {
            let mut matches = Matches::default();
            for name in names.iter().filter(|name| !name.is_empty()) {
                trie.find(name, &mut matches);
                let expected = filters.iter().filter(|(_, it)| topic::matches(it, name));
                let found = matches.values.iter().map(|(id, ())| id);
                assert!(found.eq(expected.map(|(id, _)| id)), "{name}");
            }
            let (id, filter) = filters.remove(filters.len() * 2 / 5);
            if filters.is_empty() {
                assert_eq!(
                    trie.nodes.len() - trie.free.len(),
                    1 + filter.split('/').count()
                );
            }
            trie.remove(&filter, (Owner::default(), id));
        }
        assert!(trie.is_empty());
        assert_eq!(trie.nodes.len(), 1);
    }
}
