//! The connections of a broker by session key, over all its cores.
//!
//! Claims to a session key are ordered by a hybrid logical clock: a new claim is later than every
//! claim that its broker has seen, and otherwise follows the wall clock.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use highwater_protocol_mqtt::ReasonCode;
use highwater_runtime::Lock;
use highwater_runtime::task::{Notify, oneshot};
use highwater_types::{BrokerId, FenceEpoch, SessionKey};

use crate::peer::{ClaimOutcome, ClientIdClaim};

use crate::context::bridges::BRIDGE_ID_PREFIX;

/// The connection that holds each session key on this broker. Clones share the state.
#[derive(Clone)]
pub(crate) struct ClientRegistry {
    node: BrokerId,
    state: Arc<Lock<State>>,
    /// Notified when the last connection has ended.
    emptied: Arc<Notify>,
    /// See [`ClientRegistry::admitted`].
    admitted: Arc<AtomicU64>,
}

#[derive(Default)]
struct State {
    clock: u64,
    clients: BTreeMap<SessionKey, Entry>,
}

struct Entry {
    timestamp: u64,
    /// From when all brokers have granted the claim until the connection has handled its last input.
    is_connected: bool,
    /// Set if this connection, or one that it waits for, may have been replaced while the broker was
    /// fenced. It is the reason with which that connection is closed.
    replaced: Option<ReasonCode>,
    /// Closes the connection. `None` or cancelled once it is closing.
    stop: Option<oneshot::Sender<ReasonCode>>,
    end_waiters: Weak<EndWaiters>,
}

/// Dropped with the [`Registration`], which completes the receivers.
type EndWaiters = Lock<Vec<oneshot::Sender<()>>>;

/// Completes when a connection's publishes, last snapshot and will are committed or have failed.
pub(crate) type Ended = oneshot::Receiver<()>;

/// A connection's hold on its session key. Drop it only after the will is committed.
pub(crate) struct Registration {
    registry: ClientRegistry,
    pub(crate) key: SessionKey,
    /// Receives the reason if the connection must close.
    pub(crate) stop: oneshot::Receiver<ReasonCode>,
    end_waiters: Arc<EndWaiters>,
}

impl Entry {
    fn is_closing(&self) -> bool {
        self.stop.as_ref().is_none_or(oneshot::Sender::is_canceled)
    }

    fn close(&mut self, reason: ReasonCode) {
        if let Some(stop) = self.stop.take() {
            // The connection may be closing already.
            let _ = stop.send(reason);
        }
    }

    fn take_over(&mut self) -> Ended {
        self.close(ReasonCode::SESSION_TAKEN_OVER);
        let (sender, ended) = oneshot::channel();
        if let Some(waiters) = self.end_waiters.upgrade() {
            waiters.lock().push(sender);
        }
        ended
    }
}

impl State {
    fn tick(&mut self, at_least: u64) -> u64 {
        self.clock = self.clock.saturating_add(1).max(at_least);
        self.clock
    }
}

impl ClientRegistry {
    pub(crate) fn new(node: BrokerId) -> Self {
        Self {
            node,
            state: Arc::default(),
            emptied: Arc::default(),
            admitted: Arc::default(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.state.lock().clients.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.state.lock().clients.is_empty()
    }

    /// Waits until no connection is registered.
    pub(crate) async fn await_empty(&self) {
        self.emptied.wait_until(|| self.is_empty()).await;
    }

    /// Gives `key` to a new connection at the wall-clock time `now_ms`, and closes the local
    /// connection that had it.
    pub(crate) fn register(&self, key: SessionKey, now_ms: i64) -> (Registration, Option<Ended>) {
        let ((sender, stop), end_waiters) = (oneshot::channel(), Arc::default());
        let mut state = self.state.lock();

        let entry = Entry {
            timestamp: state.tick(u64::try_from(now_ms).unwrap_or(0).saturating_mul(1_000)),
            is_connected: false,
            replaced: state.clients.get(&key).and_then(|old| old.replaced),
            stop: Some(sender),
            end_waiters: Arc::downgrade(&end_waiters),
        };
        let previous = state.clients.insert(key.clone(), entry);
        let registration = Registration {
            registry: self.clone(),
            key,
            stop,
            end_waiters,
        };
        (registration, previous.map(|mut entry| entry.take_over()))
    }

    /// Decides another broker's `claim`. Send the outcome after the returned connection has ended.
    pub(crate) fn handle_claim(&self, claim: &ClientIdClaim) -> (ClaimOutcome, Option<Ended>) {
        let mut state = self.state.lock();
        state.clock = state.clock.max(claim.timestamp);
        let Some(entry) = state.clients.get_mut(claim.key.as_str()) else {
            return (ClaimOutcome::Granted, None);
        };
        let is_later = (entry.timestamp, self.node) < (claim.timestamp, claim.node);

        if entry.is_closing() || is_later {
            return (ClaimOutcome::Granted, Some(entry.take_over()));
        }
        if entry.is_connected {
            (ClaimOutcome::Connected(entry.timestamp), None)
        } else {
            (ClaimOutcome::Connecting, None)
        }
    }

    /// Whether the connection of `key` was asked to close, and still handles its last input.
    pub(crate) fn is_finishing(&self, key: &SessionKey) -> bool {
        let state = self.state.lock();
        let entry = state.clients.get(key);
        entry.is_some_and(|it| it.is_connected && it.is_closing())
    }

    /// This broker's last fencing that [`ClientRegistry::readmit`] has handled. Call
    /// [`ClientRegistry::replaced`] afterwards.
    #[inline]
    pub(crate) fn admitted(&self) -> FenceEpoch {
        FenceEpoch(self.admitted.load(Ordering::Acquire))
    }

    /// Closes with `reason` the connections for which `is_replaced` holds, and lets the others publish
    /// after the fencing `epoch`. Returns the number of the former.
    pub(crate) fn readmit(
        &self,
        epoch: FenceEpoch,
        reason: ReasonCode,
        is_replaced: impl Fn(&SessionKey) -> bool,
    ) -> usize {
        let (mut state, mut count) = (self.state.lock(), 0);
        for (_, entry) in state.clients.iter_mut().filter(|(key, _)| is_replaced(key)) {
            entry.replaced = Some(reason);
            entry.close(reason);
            count += 1;
        }
        self.admitted.store(epoch.0, Ordering::Release);
        count
    }

    /// Closes the connection of `key` with `reason`.
    pub(crate) fn close(&self, key: &SessionKey, reason: ReasonCode) {
        let mut state = self.state.lock();
        if let Some(entry) = state
            .clients
            .get_mut(key)
            .filter(|entry| entry.is_connected)
        {
            entry.close(reason);
        }
    }

    /// Closes the connection of `key` with `reason`, and drops its publishes.
    pub(crate) fn replace(&self, key: &SessionKey, reason: ReasonCode) {
        if let Some(entry) = self.state.lock().clients.get_mut(key) {
            entry.replaced.get_or_insert(reason);
            entry.close(reason);
        }
    }

    /// The reason to close the connection of `key` at once and drop its publishes, if there is one.
    pub(crate) fn replaced(&self, key: &SessionKey) -> Option<ReasonCode> {
        self.state.lock().clients.get(key)?.replaced
    }

    /// Closes up to `count` connections of clients, and returns whether more are open. Bridges
    /// stay: they move with their session coordinator.
    pub(crate) fn close_clients(&self, count: usize, reason: ReasonCode) -> bool {
        let mut state = self.state.lock();
        let mut open = state.clients.iter_mut().filter(|(key, it)| {
            it.is_connected && !it.is_closing() && !key.as_str().starts_with(BRIDGE_ID_PREFIX)
        });
        open.by_ref()
            .take(count)
            .for_each(|(_, it)| it.close(reason));
        open.next().is_some()
    }

    pub(crate) fn close_all(&self, reason: ReasonCode) {
        self.state
            .lock()
            .clients
            .values_mut()
            .for_each(|entry| entry.close(reason));
    }

    fn claim(&self, key: &SessionKey, entry: &Entry) -> ClientIdClaim {
        ClientIdClaim {
            key: key.clone(),
            timestamp: entry.timestamp,
            node: self.node,
        }
    }
}

impl Registration {
    fn owns(&self, entry: &Entry) -> bool {
        entry.end_waiters.as_ptr() == Arc::as_ptr(&self.end_waiters)
    }

    /// The claim to send to the other brokers, renewed first if it must beat the timestamp `later`.
    /// Returns `None` if the connection has lost its session key.
    pub(crate) fn claim(&self, later: Option<u64>) -> Option<ClientIdClaim> {
        let mut state = self.registry.state.lock();
        let renewed = later.map(|later| state.tick(later.saturating_add(1)));
        let entry = state.clients.get_mut(&self.key);
        let entry = entry.filter(|entry| self.owns(entry) && !entry.is_closing())?;
        entry.timestamp = renewed.unwrap_or(entry.timestamp);
        Some(self.registry.claim(&self.key, entry))
    }

    /// Whether the connection still has its session key.
    pub(crate) fn is_held(&self) -> bool {
        let state = self.registry.state.lock();
        let entry = state.clients.get(&self.key);
        entry.is_some_and(|entry| self.owns(entry) && !entry.is_closing())
    }

    /// Records that all brokers have granted the claim. Returns `false` if the connection has lost
    /// its session key.
    pub(crate) fn set_connected(&self) -> bool {
        let mut state = self.registry.state.lock();
        let entry = state.clients.get_mut(&self.key);
        let entry = entry.filter(|entry| self.owns(entry) && !entry.is_closing());
        let connect = |entry: &mut Entry| (entry.is_connected, entry.replaced) = (true, None);
        entry.map(connect).is_some()
    }

    /// Records that the connection handles no more input.
    pub(crate) fn set_closed(&mut self) {
        self.stop.close();
        let mut state = self.registry.state.lock();
        if let Some(entry) = state.clients.get_mut(&self.key).filter(|it| self.owns(it)) {
            entry.is_connected = false;
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut state = self.registry.state.lock();
        if state.clients.get(&self.key).is_some_and(|it| self.owns(it)) {
            state.clients.remove(&self.key);
        }
        if state.clients.is_empty() {
            self.registry.emptied.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registries() -> [ClientRegistry; 2] {
        [1, 2].map(|node| ClientRegistry::new(BrokerId(node)))
    }

    fn register(registry: &ClientRegistry, at: i64) -> (Registration, Option<Ended>) {
        registry.register(SessionKey::new("c".into(), "u"), at)
    }

    #[test]
    fn a_new_connection_closes_the_old_one_and_waits_for_its_end() {
        let [registry, _] = registries();
        let (mut old, _) = register(&registry, 5);
        let (new, ended) = register(&registry, 1);
        let mut ended = ended.expect("there was a connection");
        assert_eq!(
            old.stop.try_recv(),
            Ok(Some(ReasonCode::SESSION_TAKEN_OVER))
        );
        assert_eq!(ended.try_recv(), Ok(None));
        drop(old);
        assert!(ended.try_recv().is_err());
        assert!(new.set_connected());
    }

    #[test]
    fn a_replaced_connection_stays_marked_until_its_successor_is_connected() {
        let [registry, _] = registries();
        let (old, _) = register(&registry, 1);
        let (other, _) = registry.register(SessionKey::new("d".into(), "u"), 1);
        let reason = ReasonCode::SESSION_TAKEN_OVER;
        assert_eq!(
            registry.readmit(FenceEpoch(4), reason, |key| *key == old.key),
            1
        );
        assert!(!old.is_held() && other.is_held());
        let (new, _) = register(&registry, 2);
        assert_eq!(registry.replaced(&old.key), Some(reason));
        assert!(new.set_connected());
        assert_eq!(registry.replaced(&new.key), None);
    }

    #[test]
    fn exactly_one_of_two_concurrent_claims_wins_whatever_the_clocks_say() {
        for times in [[1, 2], [2, 1], [7, 7]] {
            let registries = registries();
            let both = [0, 1].map(|at| register(&registries[at], times[at]).0);
            let claims = both.each_ref().map(|it| it.claim(None).expect("it is new"));
            let outcomes = [0, 1].map(|at| registries[1 - at].handle_claim(&claims[at]).0);
            let won = outcomes.map(|outcome| outcome == ClaimOutcome::Granted);
            assert_ne!(won[0], won[1], "{times:?}");
            assert_eq!(both.each_ref().map(Registration::set_connected), won);
        }
    }

    #[test]
    fn a_renewed_claim_beats_an_established_connection_of_a_faster_clock() {
        let [fast, slow] = registries();
        let (old, new) = (register(&fast, 9).0, register(&slow, 1).0);
        assert!(old.set_connected());
        let first = new.claim(None).expect("it is new");
        assert_eq!(fast.handle_claim(&first).0, ClaimOutcome::Connected(9_000));
        let renewed = new.claim(Some(9_000)).expect("it is new");
        assert_eq!(fast.handle_claim(&renewed).0, ClaimOutcome::Granted);
        assert!(!old.set_connected());
    }
}
