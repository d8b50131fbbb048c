//! Lets identical logins that arrive together share one call of the login hook.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, OnceLock};

use highwater_runtime::{Lock, OnceSignal};

use super::Decision;
use super::cache::Key;

/// The calls that are in flight or wait for their turn. Each has a connection that waits for it.
#[derive(Default)]
pub(super) struct Calls(Lock<BTreeMap<Key, Arc<Call>>>);

/// What a login must do to get its decision.
pub(super) enum Role<'a> {
    /// Make the call.
    Caller(OwnCall<'a>),
    /// Wait for the call of an identical login.
    Waiter(Arc<Call>),
}

/// One call.
#[derive(Default)]
pub(super) struct Call {
    /// The decision, or `None` if the call failed.
    result: OnceLock<Option<Decision>>,
    ended: OnceSignal<()>,
}

/// The duty to make a call. Dropping it wakes the waiters.
pub(super) struct OwnCall<'a> {
    calls: &'a Calls,
    key: Key,
    call: Arc<Call>,
}

impl Calls {
    pub(super) fn join(&self, key: Key) -> Role<'_> {
        match self.0.lock().entry(key) {
            Entry::Occupied(entry) => Role::Waiter(Arc::clone(entry.get())),
            Entry::Vacant(entry) => Role::Caller(OwnCall {
                calls: self,
                key,
                call: Arc::clone(entry.insert(Arc::default())),
            }),
        }
    }
}

impl Call {
    /// What the caller passed to [`OwnCall::finish`]. `None` if its login was cancelled: join again.
    pub(super) async fn result(&self) -> Option<Option<Decision>> {
        self.ended.wait().await;
        self.result.get().cloned()
    }
}

impl OwnCall<'_> {
    pub(super) fn finish(self, decision: Option<Decision>) {
        self.call.result.get_or_init(|| decision);
    }
}

impl Drop for OwnCall<'_> {
    fn drop(&mut self) {
        let removed = self.calls.0.lock().remove(&self.key);
        assert!(removed.is_some(), "only its caller removes a call");
        self.call.ended.set(());
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_waiter_gets_the_result_or_takes_over_from_a_cancelled_caller() {
        let calls = Calls::default();
        for result in [None, Some(None), Some(Some(Decision::Deny))] {
            let (Role::Caller(own), Role::Waiter(call)) =
                (calls.join([1; 32]), calls.join([1; 32]))
            else {
                panic!("the first login calls, and the second waits");
            };
            assert!(matches!(calls.join([2; 32]), Role::Caller(_)));
            assert_eq!(call.result().now_or_never(), None);
            match result.clone() {
                Some(decision) => own.finish(decision),
                None => drop(own),
            }
            assert_eq!(call.result().now_or_never(), Some(result));
        }
    }
}
