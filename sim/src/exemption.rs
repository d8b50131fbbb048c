//! Exemptions: the cases in which a checker accepts what it would otherwise report.
//!
//! Each use is counted and appears in the summary of a batch, because an exemption that applies too
//! often hides bugs. `docs/simulation.md` explains each of them.

use std::cell::RefCell;
use std::collections::BTreeMap;

/// A reason to accept an observation that violates a property in the absence of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exemption {
    /// A record that was acknowledged with acks=1 is missing after a failover.
    AcksOneLost,
    /// A broker responded as the leader or coordinator after it was deposed, within its lease.
    WithinLease,
}

impl Exemption {
    /// The name in a summary.
    pub fn name(self) -> &'static str {
        match self {
            Self::AcksOneLost => "acks-1-lost",
            Self::WithinLease => "within-lease",
        }
    }
}

/// How often each exemption was used in a run.
#[derive(Debug, Default)]
pub struct Exemptions(RefCell<BTreeMap<Exemption, u64>>);

impl Exemptions {
    /// Returns `applies`, and counts a use of `exemption` if it is true. Call it only for an
    /// observation that would otherwise be a violation, or that is then left unchecked.
    pub fn excuses(&self, exemption: Exemption, applies: bool) -> bool {
        if applies {
            *self.0.borrow_mut().entry(exemption).or_default() += 1;
        }
        applies
    }

    /// The number of uses, by name.
    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        let counts = self.0.borrow();
        let named = counts.iter().map(|(one, count)| (one.name(), *count));
        named.collect()
    }
}
