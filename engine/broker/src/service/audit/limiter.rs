//! Limits what each principal adds to the audit log in one window of time. Pure: the caller ends
//! the window.

use std::collections::BTreeMap;

use highwater_types::Principal;

/// The usage of the current window.
#[derive(Debug)]
pub(super) struct Limiter {
    amount_max: usize,
    principals_max: usize,
    usage: BTreeMap<Principal, Usage>,
    /// The rejections of the principals beyond `principals_max`.
    others_rejected: u64,
}

#[derive(Debug, Default)]
struct Usage {
    amount: usize,
    rejected: u64,
}

impl Limiter {
    /// Admits `amount_max` for each of the first `principals_max` principals of a window.
    pub fn new(amount_max: usize, principals_max: usize) -> Self {
        Self {
            amount_max,
            principals_max,
            usage: BTreeMap::new(),
            others_rejected: 0,
        }
    }

    /// Whether `principal` may add `amount`. Counts a rejection.
    pub fn admit(&mut self, principal: &Principal, amount: usize) -> bool {
        if self.usage.len() >= self.principals_max && !self.usage.contains_key(principal) {
            self.others_rejected += 1;
            return false;
        }
        let usage = self.usage.entry(principal.clone()).or_default();
        usage.amount = usage.amount.saturating_add(amount);
        let is_admitted = usage.amount <= self.amount_max;
        usage.rejected += u64::from(!is_admitted);
        is_admitted
    }

    /// Starts a new window, and returns the number of rejections by principal. `None` stands for the
    /// principals beyond the limit.
    pub fn end_window(&mut self) -> Vec<(Option<Principal>, u64)> {
        let known = std::mem::take(&mut self.usage).into_iter();
        let known = known.map(|(principal, usage)| (Some(principal), usage.rejected));
        let all = known.chain([(None, std::mem::take(&mut self.others_rejected))]);
        all.filter(|(_, count)| *count > 0).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_event_is_admitted_or_counted_and_a_flood_affects_only_its_principal() {
        let [ann, bob, eve] = ["ann", "bob", "eve"].map(Principal::user);
        let mut limiter = Limiter::new(2, 2);
        let admitted = [&eve, &eve, &eve, &eve, &ann, &bob].map(|user| limiter.admit(user, 1));
        assert_eq!(admitted, [true, true, false, false, true, false]);
        assert_eq!(limiter.end_window(), [(Some(eve.clone()), 2), (None, 1)]);
        assert!(limiter.admit(&eve, 1));
        assert_eq!(limiter.end_window(), []);
    }
}
