//! Finds the topic filters that match a topic name.
//!
//! Source: MQTT 5, 4.7.

use std::collections::BTreeMap;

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
}

#[derive(Debug)]
struct Node<T> {
    /// By level, including `+` and `#`, which no topic name contains.
    children: BTreeMap<Box<str>, usize>,
    values: SortedMap<u64, T>,
}

impl<T> Default for Node<T> {
    fn default() -> Self {
        Self {
            children: BTreeMap::new(),
            values: SortedMap::default(),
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
        }
    }
}

/// The result of [`SubscriptionTrie::find`], with buffers that the next search reuses.
pub(crate) struct Matches<'t, 'n, T> {
    /// The values with their session ids, ordered by session id.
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
        let mut at = 0;
        for level in filter.split('/') {
            at = match self.nodes[at].children.get(level) {
                Some(child) => *child,
                None => {
                    let child = self.free.pop().unwrap_or_else(|| {
                        self.nodes.push(Node::default());
                        self.nodes.len() - 1
                    });
                    self.nodes[at].children.insert(level.into(), child);
                    child
                }
            };
        }
        if self.nodes[at].values.insert(session, value).is_none() {
            self.cost += filter_cost(filter);
            self.len += 1;
        }
    }

    /// Removes the value of `session` for `filter`, and the nodes that no filter needs any more.
    pub(crate) fn remove(&mut self, filter: &str, session: u64) {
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
            self.nodes[at] = Node::default();
            self.free.push(at);
            self.nodes[parent].children.remove(level);
            at = parent;
        }
        if self.is_empty() {
            *self = Self::default();
        }
    }

    /// Replaces the contents of `matches` with the values of all filters that match `name`.
    /// Returns the number of visited nodes: about one per level, unless many filters have a `+`.
    pub(crate) fn find<'t, 'n>(&'t self, name: &'n str, matches: &mut Matches<'t, 'n, T>) -> usize {
        let Matches { values, stack } = matches;
        values.clear();
        let mut add = |at: usize| {
            values.extend(
                self.nodes[at]
                    .values
                    .entries()
                    .iter()
                    .map(|(id, it)| (*id, it)),
            )
        };
        let mut visited = 0;
        stack.push((0, Some(name)));
        while let Some((at, rest)) = stack.pop() {
            visited += 1;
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
        values.sort_unstable_by_key(|(session, _)| *session);
        visited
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
            trie.remove(&filter, id);
        }
        assert!(trie.is_empty());
        assert_eq!(trie.nodes.len(), 1);
    }
}
