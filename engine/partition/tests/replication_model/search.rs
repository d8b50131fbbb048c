//! A breadth-first search of all states of a [`Model`].

use std::cell::OnceCell;
use std::collections::{BTreeSet, VecDeque};
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::{Deref, DerefMut};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

/// A state of a system with finitely many states.
pub trait Model: Clone + Hash {
    /// One atomic step.
    type Action: Copy + Debug;
    /// A situation that a test may require the search to reach: a "sometimes" property.
    type Case: Ord;

    /// The steps that are possible in this state.
    fn actions(&self) -> Vec<Self::Action>;

    /// Takes one step, and adds the cases that it meets to `reached`. Panics if a property is
    /// violated, so the assertions of the engine count as properties too.
    fn step(&mut self, action: Self::Action, reached: &mut BTreeSet<Self::Case>);
}

/// The result of a search that found no violation.
pub struct Explored<Case> {
    pub state_count: usize,
    pub reached: BTreeSet<Case>,
}

/// Takes every possible step in every state that is reachable from `initial`.
///
/// States are compared by a 64-bit fingerprint, as in TLC and Stateright. Among a million states,
/// the probability that a collision hides one is below 10^-7.
///
/// # Panics
/// With a shortest sequence of actions that violates a property.
pub fn explore<M: Model>(initial: M) -> Explored<M::Case> {
    let mut reached = BTreeSet::new();
    let mut seen = BTreeSet::from([fingerprint(&initial)]);
    let mut queue = VecDeque::from([(initial, Vec::new())]);
    while let Some((state, path)) = queue.pop_front() {
        for action in state.actions() {
            let mut next = state.clone();
            let outcome = catch_unwind(AssertUnwindSafe(|| next.step(action, &mut reached)));
            assert!(outcome.is_ok(), "violated by {action:?} after {path:?}");
            if seen.insert(fingerprint(&next)) {
                queue.push_back((next, [&path[..], &[action]].concat()));
            }
        }
    }
    Explored {
        state_count: seen.len(),
        reached,
    }
}

fn fingerprint(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// A copy-on-write part of a state. A step clones and hashes only the parts that it changes.
#[derive(Clone)]
pub struct Shared<T> {
    value: Rc<T>,
    fingerprint: OnceCell<u64>,
}

impl<T> Shared<T> {
    pub fn new(value: T) -> Self {
        Self {
            value: Rc::new(value),
            fingerprint: OnceCell::new(),
        }
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T: Clone> DerefMut for Shared<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.fingerprint.take();
        Rc::make_mut(&mut self.value)
    }
}

impl<T: Hash> Hash for Shared<T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(*self.fingerprint.get_or_init(|| fingerprint(&*self.value)));
    }
}
