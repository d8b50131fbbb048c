//! Bounds the work in one turn of a reader that serves many principals, and the reader's lag.
//!
//! The rule: a reader that has not reached the end of the log for [`BEHIND_TURNS_MAX`] turns is
//! overloaded until it does. An overloaded reader fills each turn with reads, and excludes the user
//! whose filters cost most. That user's subscriptions read the log themselves, so they lose nothing.
//!
//! The rule protects users from each other, so it does not apply without logins.

use std::time::Duration;

use highwater_runtime::interval;
use highwater_types::{LimitExceeded, Principal, Resource};

use super::tailer::READ_BYTES;
use super::trie::{Owner, SubscriptionTrie};

const STEPS: Resource = Resource {
    name: "mqtt_matching_steps",
    limit: "fixed",
};
/// One turn visits about this many trie nodes and subscriptions at most.
const STEPS_MAX: usize = 128 << 10;
/// A message that takes no more steps is not counted: the bytes of a turn bound that work.
const CHEAP_STEPS: usize = 8;
/// The steps that one check of the ACLs counts as.
pub(super) const ACL_STEPS: usize = 16;
/// A reader is overloaded after this many turns behind the end of the log. A shorter burst excludes
/// no one, because separate reads cost more in total.
const BEHIND_TURNS_MAX: u32 = 64;
/// What an overloaded reader reads in one turn. It must exceed what publishers append meanwhile.
const OVERLOADED_TURN_BYTES: usize = 4 << 20;

/// The work of one reader. A turn is what it does between two yields.
#[derive(Default)]
pub(crate) struct MatchBudget {
    steps: usize,
    turn_len: usize,
    previous_read_len: usize,
    /// The message that exhausted the turn, and its steps. This samples messages by their cost.
    sampled_name: String,
    sampled_steps: usize,
    /// The turns since the reader was at the end of the log.
    behind_turns: u32,
    excluded: Option<Exclusion>,
}

/// The owner that a turn must leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Exclusion {
    pub(crate) owner: Owner,
    /// Its estimated part of the last turn that included it.
    steps: usize,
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
        if steps > CHEAP_STEPS {
            self.steps += steps;
            if self.is_exhausted() {
                self.sampled_steps = steps;
                name.clone_into(&mut self.sampled_name);
            }
        }
    }

    /// How long the next read may wait for records. If all batches are large, only an empty read
    /// shows that the reader keeps up.
    pub(crate) fn read_wait(&self) -> Duration {
        if self.behind_turns == 0 {
            interval::SLOW_TICK
        } else {
            Duration::ZERO
        }
    }

    /// Counts a read of `read_len` bytes that was matched against `trie`, and decides whom the next
    /// one excludes. Returns whether the turn has ended, so that the reader must yield.
    pub(crate) fn end_read<T>(&mut self, trie: &SubscriptionTrie<T>, read_len: usize) -> bool {
        // One short read does not mean the end of the log: a large batch may not have fitted.
        let last_two_len = read_len + std::mem::replace(&mut self.previous_read_len, read_len);
        let is_behind =
            self.is_exhausted() || read_len > 0 && last_two_len > READ_BYTES.get() as usize;
        self.turn_len += read_len;
        if !is_behind || trie.only_owner() == Some(Owner::of(&Principal::anonymous())) {
            (self.behind_turns, self.excluded) = (0, None);
        } else if self.behind_turns < BEHIND_TURNS_MAX {
            self.behind_turns += 1;
        } else if self.is_exhausted() {
            // If the others have exhausted the turn, the next one samples all owners again.
            self.excluded = self.costliest(trie).filter(|_| self.excluded.is_none());
        } else if self.turn_len < OVERLOADED_TURN_BYTES {
            return false;
        }
        (self.steps, self.turn_len) = (0, 0);
        true
    }

    fn costliest<T>(&self, trie: &SubscriptionTrie<T>) -> Option<Exclusion> {
        let (owner, steps) = trie.costliest_owner(&self.sampled_name)?;
        (steps > CHEAP_STEPS).then(|| Exclusion {
            owner,
            steps: STEPS_MAX.min(STEPS_MAX * steps / self.sampled_steps),
        })
    }
}

impl Exclusion {
    /// The report for `principal`, the excluded owner.
    pub(crate) fn exceeded(self, principal: &Principal) -> LimitExceeded {
        LimitExceeded {
            largest_state: None,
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
    const LARGE: usize = 256 << 10;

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

    /// The budget after `count` large batches, each of which exhausts one turn and ends in the next.
    fn after_batches(trie: &SubscriptionTrie<()>, count: u32) -> MatchBudget {
        let mut budget = MatchBudget::default();
        for _ in 0..count {
            budget.spend(NAME, STEPS_MAX);
            assert!(budget.end_read(trie, LARGE));
            budget.end_read(trie, LARGE);
        }
        budget
    }

    fn excluded(trie: &SubscriptionTrie<()>, batch_count: u32) -> Option<Owner> {
        Some(after_batches(trie, batch_count).excluded()?.owner)
    }

    #[test]
    fn a_lasting_overload_excludes_the_costliest_owner_even_if_it_is_the_only_one() {
        for other in ["alice", "mallory"] {
            let owners = [32, 33].map(|batch_count| excluded(&trie(other), batch_count));
            assert_eq!(owners, [None, Some(owner("mallory"))], "beside {other}");
        }
    }

    #[test]
    fn no_one_is_excluded_without_logins() {
        let mut trie = SubscriptionTrie::default();
        for id in 0..256 {
            trie.insert_for(NAME, (owner(Principal::ANONYMOUS), id), ());
        }
        assert_eq!(excluded(&trie, 129), None);
    }

    #[test]
    fn an_exclusion_ends_only_at_the_end_of_the_log() {
        let trie = trie("alice");
        for read_lens in [[100, LARGE, 100, 100], [LARGE, LARGE, LARGE, 0]] {
            let mut budget = after_batches(&trie, 33);
            let states = read_lens.map(|read_len| {
                budget.end_read(&trie, read_len);
                (budget.excluded().is_some(), budget.read_wait())
            });
            assert_eq!(states[..3], [(true, Duration::ZERO); 3]);
            assert_eq!(states[3], (false, interval::SLOW_TICK));
        }
    }

    #[test]
    fn a_reader_that_stays_behind_reads_more_in_a_turn_although_nothing_matches() {
        let (trie, mut budget) = (trie("alice"), MatchBudget::default());
        let yields = Vec::from_iter((1..=100).filter(|_| budget.end_read(&trie, LARGE)));
        assert_eq!(yields, Vec::from_iter((1..=64).chain([80, 96])));
        assert_eq!(budget.excluded(), None);
    }
}
