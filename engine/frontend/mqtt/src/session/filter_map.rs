//! A sorted map by topic filter that allocates no tree for a single entry.

use std::collections::BTreeMap;
use std::ops::Bound;

/// Most devices have one subscription, and the first node of a tree takes 280 bytes.
#[derive(Debug)]
pub(super) struct FilterMap<T> {
    /// Set only while `tree` is empty.
    single: Option<(Box<str>, T)>,
    tree: BTreeMap<Box<str>, T>,
}

impl<T> Default for FilterMap<T> {
    fn default() -> Self {
        Self {
            single: None,
            tree: BTreeMap::new(),
        }
    }
}

impl<T> FilterMap<T> {
    pub(super) fn len(&self) -> usize {
        usize::from(self.single.is_some()) + self.tree.len()
    }

    pub(super) fn get(&self, filter: &str) -> Option<&T> {
        match &self.single {
            Some((key, value)) => (**key == *filter).then_some(value),
            None => self.tree.get(filter),
        }
    }

    /// The entries whose filters sort at or after `first`.
    pub(super) fn starting_at<'a>(
        &'a self,
        first: &str,
    ) -> impl Iterator<Item = (&'a str, &'a T)> + Clone + use<'a, T> {
        let single = self.single.as_ref().filter(|(key, _)| **key >= *first);
        let later = self
            .tree
            .range::<str, _>((Bound::Included(first), Bound::Unbounded));
        let single = single.map(|(key, value)| (key, value));
        single
            .into_iter()
            .chain(later)
            .map(|(key, value)| (&**key, value))
    }

    /// Replaces any entry of `filter`.
    pub(super) fn insert(&mut self, filter: &str, value: T) {
        self.tree
            .extend(self.single.take().filter(|(key, _)| **key != *filter));
        if self.tree.is_empty() {
            self.single = Some((filter.into(), value));
        } else {
            self.tree.insert(filter.into(), value);
        }
    }

    pub(super) fn remove(&mut self, filter: &str) -> Option<T> {
        match self.single.take_if(|(key, _)| **key == *filter) {
            Some((_, value)) => Some(value),
            None => self.tree.remove(filter),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_sequence_of_five_changes_equals_that_of_a_tree() {
        const FILTERS: [&str; 3] = ["a", "b", "c"];
        for sequence in 0..6_usize.pow(5) {
            let (mut map, mut tree) = (FilterMap::default(), BTreeMap::new());
            for step in 0..5 {
                let change = sequence / 6_usize.pow(step) % 6;
                let filter = FILTERS[change / 2];
                if change % 2 == 0 {
                    map.insert(filter, step);
                    tree.insert(filter, step);
                } else {
                    assert_eq!(map.remove(filter), tree.remove(filter));
                }
                assert_eq!(map.len(), tree.len());
                for filter in FILTERS {
                    assert_eq!(map.get(filter), tree.get(filter));
                    let later = tree.range(filter..).map(|(key, value)| (*key, value));
                    assert!(map.starting_at(filter).eq(later), "sequence {sequence}");
                }
            }
        }
    }
}
