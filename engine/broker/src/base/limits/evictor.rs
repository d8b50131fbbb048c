//! Chooses the idle transactional ids or producer state entries that make room when state is full.

use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;

use highwater_runtime::{Lock, MemoryAccount, Runtime};
use highwater_types::{FairUsage, Knob, MemoryClass, Principal, plant};

/// A pass visits the whole table, so it frees one of this many parts of the limit on state at once.
const PARTS: usize = 32;
/// A kind keeps the limit on state divided by this.
const KEPT_DIVISOR: Knob<usize> = Knob::new("eviction.kept.divisor", PARTS);
/// The pause after a pass, for each entry that it has visited without a result. It limits the time
/// that a flood of rejected requests can take.
const PAUSE_PER_ENTRY: Duration = Duration::from_micros(2);

/// An entry that has been idle for at least `producer.eviction.min.idle.ms`.
pub struct IdleEntry<K> {
    /// A lower bound of its idle time.
    pub idle_ms: u64,
    /// What its owner is charged for it.
    pub amount: usize,
    /// Identifies it for the caller.
    pub key: K,
}

/// Runs the passes over one table. Holds the monotonic time before which none starts.
#[derive(Default)]
pub struct Evictor(Lock<Duration>);

impl Evictor {
    /// Waits for a pass on another thread, and runs `pass` unless the last one has just found little
    /// to evict. `pass` returns how many entries it has visited, and how many it has evicted.
    pub fn run(&self, runtime: &Runtime, pass: impl FnOnce() -> (usize, usize)) {
        let mut next = self.0.lock();
        if runtime.mono() >= *next {
            let (visited, evicted) = pass();
            let wasted = visited.saturating_sub(2 * PARTS * evicted);
            *next = runtime.mono() + PAUSE_PER_ENTRY * u32::try_from(wasted).unwrap_or(u32::MAX);
        }
    }

    /// Whether state is so close to its limit that `wanted` more bytes should start a pass.
    #[must_use]
    pub fn is_due(account: &MemoryAccount, wanted: usize) -> bool {
        account.state_room() < wanted + account.state_limit() / (2 * PARTS)
    }

    /// Returns the entries to evict from one kind of state, which has `usage`: at each step the oldest
    /// one of its largest holder, until that holder has no idle entry. The kind keeps one part of the
    /// limit, so that a flood of other state costs nobody the idle entries of ordinary producers.
    #[must_use]
    pub fn select<K>(
        account: &MemoryAccount,
        usage: &FairUsage,
        mut idle: BTreeMap<Principal, Vec<IdleEntry<K>>>,
    ) -> Vec<K> {
        let (limit, state) = (
            account.state_limit(),
            account.class_used(MemoryClass::State),
        );
        let part = limit.div_ceil(PARTS);
        let lacking = (state.saturating_sub(limit) + part).saturating_sub(account.state_room());
        let mut excess = lacking.min(
            usage
                .used()
                .saturating_sub(limit.div_ceil(KEPT_DIVISOR.get())),
        );
        for entries in idle.values_mut() {
            entries.sort_by_key(|entry| entry.idle_ms);
        }
        let mut holders = BinaryHeap::from_iter(usage.holders().map(|(owner, held)| {
            plant!("eviction-ignores-usage" => let held = usize::from(idle.contains_key(owner)) << 30);
            // Of equal holders, one with idle entries comes first.
            (held, idle.contains_key(owner), owner)
        }));
        let mut selected = Vec::new();
        while excess > 0
            && let Some((held, _, owner)) = holders.pop()
            && let Some(entries) = idle.get_mut(owner)
            && let Some(entry) = entries.pop()
        {
            excess = excess.saturating_sub(entry.amount);
            holders.push((
                held.saturating_sub(entry.amount),
                !entries.is_empty(),
                owner,
            ));
            selected.push(entry.key);
        }
        selected
    }
}

#[cfg(test)]
mod tests {
    use highwater_runtime::Table;
    use highwater_types::{MemoryBudget, MemoryKind};

    use super::*;

    /// Takes each user with the number of its entries and of its idle ones. The limit is 32.
    fn selected(users: &[(&str, usize, u64)]) -> String {
        let account = MemoryAccount::new(MemoryBudget::new(64));
        let usage = Table::unmonitored(MemoryKind::Producers, &account);
        let mut idle = BTreeMap::new();
        for &(user, held, idle_count) in users {
            usage.add(&Principal::user(user), held);
            let entry = |idle_ms| IdleEntry {
                idle_ms,
                amount: 1,
                key: format!("{user}{idle_ms}"),
            };
            idle.insert(Principal::user(user), (1..=idle_count).map(entry).collect());
        }
        usage
            .with_usage(|usage| Evictor::select(&account, usage, idle))
            .join(" ")
    }

    #[test]
    fn the_oldest_entries_of_the_largest_holder_are_evicted_first() {
        assert_eq!(selected(&[("a", 18, 3), ("b", 17, 9)]), "a3 b9 a2 b8");
    }

    #[test]
    fn a_flood_of_young_entries_costs_a_smaller_holder_nothing() {
        assert_eq!(selected(&[("a", 99, 0), ("b", 5, 5)]), "");
    }
}
