//! Divides a limited resource among principals. The design is in ADR 39.
//!
//! ```text
//!  0                                  limit                      limit + headroom
//!  |------------- anyone --------------|------------|-------|---|--|
//!               the largest holder stops ^    second ^ third ^   ...
//! ```
//! So one principal can use the whole limit, and whatever it does, there is room left for those
//! who hold less.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::{MemoryKind, Principal, plant};

#[cfg(test)]
mod tests;

/// Smaller holders are treated alike, which bounds the cost of a decision.
const RANK_MAX: usize = 255;

/// Leaves a few entries to others even if a table's limit is tiny.
const HEADROOM_MIN: usize = 4;

/// The names of a pool, cache, queue or table. `docs/operators/limits.md` lists all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resource {
    /// The label in metrics and log lines, with the unit, such as `request_bytes`.
    pub name: &'static str,
    /// The setting that holds the limit, or a short text such as `fixed`.
    pub limit: &'static str,
}

/// How much of one resource each principal holds, in bytes or entries. The limit is an argument of
/// each decision, because settings can change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FairUsage {
    resource: Resource,
    used: usize,
    /// Only principals that hold something.
    held: BTreeMap<Principal, usize>,
    /// The entries of `held`, ordered by amount.
    by_amount: BTreeSet<(usize, Principal)>,
}

/// A principal holds too much of an exhausted resource. Reject or delay its request, or reclaim
/// from it, and report this value to the broker's limit monitor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitExceeded {
    /// What is exhausted.
    pub resource: Resource,
    /// Who is limited.
    pub principal: Principal,
    /// What that principal holds.
    pub held: usize,
    /// What all principals hold.
    pub used: usize,
    /// The limit, without the headroom.
    pub limit: usize,
    /// For state, the kind of which there is most. The amounts are then those of all kinds.
    pub largest_state: Option<MemoryKind>,
}

impl FairUsage {
    /// Nothing is held.
    #[must_use]
    pub const fn new(resource: Resource) -> Self {
        Self {
            resource,
            used: 0,
            held: BTreeMap::new(),
            by_amount: BTreeSet::new(),
        }
    }

    /// How far above `limit` [`Self::admit`] lets the total grow.
    #[must_use]
    pub fn headroom(limit: usize) -> usize {
        (limit / 4).max(HEADROOM_MIN)
    }

    /// Decides whether `principal` may hold `amount` more. Changes nothing: call [`Self::add`].
    /// If a charge after use has put one holder above `limit`, the headroom starts at its amount.
    ///
    /// # Errors
    /// [`LimitExceeded`]; never for an `amount` of 0.
    pub fn admit(
        &self,
        principal: &Principal,
        amount: usize,
        limit: usize,
    ) -> Result<(), LimitExceeded> {
        let start = self.largest().map_or(limit, |(_, held)| held.max(limit));
        self.admit_with_headroom(principal, amount, start, Self::headroom(limit))
            .map_err(|it| LimitExceeded { limit, ..it })
    }

    /// Like [`Self::admit`], for a resource that physically ends at `limit + headroom`.
    ///
    /// # Errors
    /// [`LimitExceeded`]; never for an `amount` of 0.
    pub fn admit_with_headroom(
        &self,
        principal: &Principal,
        amount: usize,
        limit: usize,
        headroom: usize,
    ) -> Result<(), LimitExceeded> {
        let excess = self.used.saturating_add(amount).saturating_sub(limit);
        if excess == 0 || amount == 0 {
            return Ok(());
        }
        // The rank is the number of principals that hold more. It is computed as if the request were
        // admitted, so that one large request cannot take the headroom.
        let wanted = self.held(principal).saturating_add(amount);
        let largest = self.by_amount.iter().rev().take(RANK_MAX);
        let rank = largest.take_while(|(held, _)| *held > wanted).count();
        plant!("headroom-missing" => let rank = 0);
        if excess <= headroom - headroom.div_ceil(rank + 1) {
            return Ok(());
        }
        Err(self.exceeded(principal, limit))
    }

    /// What is left for `principal` however much the largest holder has, if all hold `used`. For
    /// memory that is charged after it was allocated, where one item can exceed any headroom.
    #[must_use]
    pub fn headroom_left(&self, principal: &Principal, used: usize, limit: usize) -> usize {
        plant!("headroom-missing" => return 0);
        let largest = self.largest().filter(|(largest, _)| *largest != principal);
        largest.map_or(0, |(_, held)| {
            Self::headroom(limit).saturating_sub(used.saturating_sub(held))
        })
    }

    /// Whose cache entries or unacknowledged work to drop: the largest holder's, if the total is
    /// above `limit`.
    #[must_use]
    pub fn reclaim_from(&self, limit: usize) -> Option<LimitExceeded> {
        let (principal, _) = self.largest().filter(|_| self.used > limit)?;
        Some(self.exceeded(principal, limit))
    }

    /// Charges `amount` to `principal`, whatever the limit: stored state is always loaded.
    pub fn add(&mut self, principal: &Principal, amount: usize) {
        self.replace(principal, 0, amount);
    }

    /// Releases `amount`, which `principal` must hold.
    pub fn sub(&mut self, principal: &Principal, amount: usize) {
        self.replace(principal, amount, 0);
    }

    /// Records that something of `principal` changed its size from `before` to `after`.
    pub fn replace(&mut self, principal: &Principal, before: usize, after: usize) {
        if before == after {
            return;
        }
        let mut entry = (self.held(principal), self.intern(principal));
        let (held, name) = (entry.0, self.resource.name);
        assert!(
            before <= held,
            "{principal} releases {before} {name}, but holds {held}"
        );
        self.by_amount.remove(&entry);
        entry.0 = held - before + after;
        self.used = self.used - before + after;
        if entry.0 == 0 {
            self.held.remove(principal);
        } else {
            self.held.insert(entry.1.clone(), entry.0);
            self.by_amount.insert(entry);
        }
    }

    /// A copy of `principal` for an entry to keep, so that all its entries share one allocation.
    #[must_use]
    pub fn intern(&self, principal: &Principal) -> Principal {
        let known = self.held.get_key_value(principal);
        known.map_or(principal, |(known, _)| known).clone()
    }

    /// What all principals hold.
    #[must_use]
    pub fn used(&self) -> usize {
        self.used
    }

    /// What `principal` holds.
    #[must_use]
    pub fn held(&self, principal: &Principal) -> usize {
        self.held.get(principal).copied().unwrap_or(0)
    }

    /// The largest holder, and what it holds.
    #[must_use]
    pub fn largest(&self) -> Option<(&Principal, usize)> {
        self.holders().next()
    }

    /// All holders, the largest first.
    pub fn holders(&self) -> impl ExactSizeIterator<Item = (&Principal, usize)> {
        self.by_amount
            .iter()
            .rev()
            .map(|(held, principal)| (principal, *held))
    }

    /// The report that `principal` is limited.
    #[must_use]
    pub fn exceeded(&self, principal: &Principal, limit: usize) -> LimitExceeded {
        LimitExceeded {
            resource: self.resource,
            principal: principal.clone(),
            held: self.held(principal),
            used: self.used,
            limit,
            largest_state: None,
        }
    }
}

impl LimitExceeded {
    /// The report about a limit that applies to `principal` alone, which needs `amount`.
    #[must_use]
    pub fn alone(resource: Resource, principal: &Principal, amount: usize, limit: usize) -> Self {
        Self {
            resource,
            principal: principal.clone(),
            held: amount,
            used: amount,
            limit,
            largest_state: None,
        }
    }
}

/// Names no other principal, so a client may see it.
impl fmt::Display for LimitExceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            resource,
            principal,
            held,
            used,
            limit,
            largest_state,
        } = self;
        if let Some(largest) = largest_state {
            return write!(
                f,
                "{principal} has reached its share of the memory for state, and cannot add {}: it holds \
                 {held} of the {used} bytes in use, and memory.limit allows {limit}. The largest part \
                 is \"{}\"",
                resource.name,
                largest.description()
            );
        }
        write!(
            f,
            "{principal} has reached its share of {}: it holds {held} of the {used} in use, and \
             the limit is {limit} ({})",
            resource.name, resource.limit
        )
    }
}

impl std::error::Error for LimitExceeded {}
