//! Bounds the matching in one turn of a reader that serves many principals.
//!
//! If turns keep ending early, every other turn excludes the principal whose filters cost most. Its
//! subscriptions lag and read the log themselves, so they lose nothing.

use highwater_types::{Principal, Resource, ShareExceeded};

use super::trie::{Owner, SubscriptionTrie};

const STEPS: Resource = Resource {
    name: "mqtt_matching_steps",
    limit: "fixed",
};
/// One turn visits about this many trie nodes and subscriptions at most.
const STEPS_MAX: usize = 128 << 10;
/// A message that takes no more steps is no reason to exclude anyone.
const CHEAP_STEPS: usize = 32;
/// A burst of fewer exhausted turns excludes no one, because catching up costs more in total.
const OVERRUNS_MAX: u32 = 16;

/// The matching steps of one reader.
#[derive(Default)]
pub(crate) struct MatchBudget {
    steps: usize,
    /// The message of this turn that took the most steps.
    costliest_name: String,
    costliest_steps: usize,
    /// Rises with each exhausted turn, and falls with each other one.
    overruns: u32,
    excluded: Option<Exclusion>,
}

/// The owner that a turn must leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Exclusion {
    pub(crate) owner: Owner,
    /// Its estimated part of the previous turn.
    pub(crate) steps: usize,
}

impl MatchBudget {
    pub(crate) fn excluded(&self) -> Option<Exclusion> {
        self.excluded
    }

    #[inline]
    pub(crate) fn is_exhausted(&self) -> bool {
        self.steps >= STEPS_MAX
    }

    /// Counts the `steps` for one message with the topic `name`.
    #[inline]
    pub(crate) fn spend(&mut self, name: &str, steps: usize) {
        self.steps += steps;
        if steps > CHEAP_STEPS && steps > self.costliest_steps {
            self.costliest_steps = steps;
            name.clone_into(&mut self.costliest_name);
        }
    }

    /// Renews the budget and keeps the exclusion, for a reader that is behind. Returns false, and
    /// changes nothing, if no one is excluded or the others have exhausted this turn.
    pub(crate) fn extend_exclusion(&mut self) -> bool {
        let is_extended = self.excluded.is_some() && !self.is_exhausted();
        if is_extended {
            (self.steps, self.costliest_steps) = (0, 0);
        }
        is_extended
    }

    /// Decides whom the next turn excludes, and renews the budget.
    pub(crate) fn end_turn<T>(&mut self, trie: &SubscriptionTrie<T>) {
        if self.excluded.take().is_none() {
            self.overruns = if self.is_exhausted() {
                OVERRUNS_MAX.min(self.overruns + 1)
            } else {
                self.overruns.saturating_sub(1)
            };
            if self.overruns == OVERRUNS_MAX && self.costliest_steps > 0 {
                let costliest = trie
                    .costliest_owner(&self.costliest_name)
                    .filter(|it| it.1 > CHEAP_STEPS);
                self.excluded = costliest.map(|(owner, steps)| Exclusion {
                    owner,
                    steps: STEPS_MAX.min(STEPS_MAX * steps / self.costliest_steps),
                });
            }
        }
        (self.steps, self.costliest_steps) = (0, 0);
    }
}

impl Exclusion {
    /// The report for `principal`, the excluded owner.
    pub(crate) fn exceeded(self, principal: &Principal) -> ShareExceeded {
        ShareExceeded {
            resource: STEPS,
            principal: principal.clone(),
            held: self.steps,
            used: STEPS_MAX,
            limit: STEPS_MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delivery::trie::{Matches, Scope};

    const NAME: &str = "a/a/a/a/a/a/a/a";

    fn owner(user: &str) -> Owner {
        Owner::of(&Principal::user(user))
    }

    /// `mallory` has all 256 filters of eight levels that match [`NAME`], and `other` has that name.
    fn trie(other: &str) -> SubscriptionTrie<()> {
        let mut trie = SubscriptionTrie::default();
        for id in 0..256 {
            let levels = Vec::from_iter((0..8).map(|bit| ["a", "+"][id >> bit & 1]));
            trie.insert_for(&levels.join("/"), (owner("mallory"), id as u64), ());
        }
        trie.insert_for(NAME, (owner(other), 999), ());
        trie
    }

    #[test]
    fn a_search_does_not_visit_the_filters_outside_its_scope() {
        let (trie, mut matches) = (trie("alice"), Matches::default());
        assert_eq!(trie.find(NAME, &mut matches), 511);
        for scope in [
            Scope::Without(owner("mallory")),
            Scope::Only(owner("alice"), 999, 999),
        ] {
            assert_eq!(trie.find_in(scope, NAME, &mut matches), 9);
            assert_eq!(matches.values, [(999, &())]);
        }
    }

    #[test]
    fn a_lasting_overload_excludes_the_costliest_owner_unless_it_is_alone() {
        let exclusions = |other| {
            let (trie, mut budget) = (trie(other), MatchBudget::default());
            Vec::from_iter((1..=19).filter_map(|turn| {
                while !budget.is_exhausted() {
                    budget.spend(NAME, 768);
                }
                budget.end_turn(&trie);
                Some((turn, budget.excluded()?.owner))
            }))
        };
        assert_eq!(
            exclusions("alice"),
            [16, 18].map(|it| (it, owner("mallory")))
        );
        assert_eq!(exclusions("mallory"), []);
    }
}
