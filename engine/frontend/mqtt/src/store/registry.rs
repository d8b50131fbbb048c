//! The connections of a broker by client id, over all its cores.
//!
//! Claims to a client id are ordered by a hybrid logical clock: a new claim is later than every
//! claim that its broker has seen, and otherwise follows the wall clock.
//!
//! A user's later claim takes the client id from its own connection. It never takes it from another
//! user: of two users that connect at the same time, the earlier one wins.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use highwater_protocol_mqtt::ReasonCode;
use highwater_runtime::Lock;
use highwater_runtime::task::oneshot;
use highwater_types::{BrokerId, SessionUser};

use crate::peer::{ClaimOutcome, ClientIdClaim};

/// The connection that holds each client id on this broker. Clones share the state.
#[derive(Clone)]
pub(crate) struct ClientRegistry {
    node: BrokerId,
    state: Arc<Lock<State>>,
}

#[derive(Default)]
struct State {
    clock: u64,
    clients: BTreeMap<Arc<str>, Entry>,
}

struct Entry {
    timestamp: u64,
    user: SessionUser,
    /// Whether all brokers have granted the claim.
    is_connected: bool,
    /// Whether the session's coordinator has accepted the user too.
    is_admitted: bool,
    /// Closes the connection. `None` or cancelled once it is closing.
    stop: Option<oneshot::Sender<ReasonCode>>,
    end_waiters: Weak<EndWaiters>,
}

/// Why a connection does not get its client id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClaimError {
    /// A concurrent CONNECT has won it. The client may retry.
    Lost,
    /// It belongs to another user.
    OtherUser,
}

/// Dropped with the [`Registration`], which completes the receivers.
type EndWaiters = Lock<Vec<oneshot::Sender<()>>>;

/// Completes when a connection's publishes, last snapshot and will are committed or have failed.
pub(crate) type Ended = oneshot::Receiver<()>;

/// A connection's hold on its client id. Drop it only after the will is committed.
pub(crate) struct Registration {
    registry: ClientRegistry,
    pub(crate) client_id: Arc<str>,
    /// Receives the reason if the connection must close.
    pub(crate) stop: oneshot::Receiver<ReasonCode>,
    end_waiters: Arc<EndWaiters>,
}

impl Entry {
    fn is_closing(&self) -> bool {
        self.stop.as_ref().is_none_or(oneshot::Sender::is_canceled)
    }

    /// Whether `user` may take over this connection.
    fn check_user(&self, user: &SessionUser) -> ClaimOutcome {
        if self.is_closing() || user.may_take_over(&self.user) {
            return ClaimOutcome::Granted;
        }
        if self.is_admitted {
            ClaimOutcome::OtherUser
        } else {
            ClaimOutcome::Connecting
        }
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

impl ClaimError {
    /// The error that `outcome` stands for, if it does.
    pub(crate) fn check(outcome: ClaimOutcome) -> Result<(), Self> {
        match outcome {
            ClaimOutcome::Granted | ClaimOutcome::Connected(_) => Ok(()),
            ClaimOutcome::Connecting => Err(Self::Lost),
            ClaimOutcome::OtherUser => Err(Self::OtherUser),
        }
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
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.state.lock().clients.is_empty()
    }

    /// Whether no other user has a local connection with `client_id`. Changes nothing.
    pub(crate) fn check_user(&self, client_id: &str, user: &SessionUser) -> ClaimOutcome {
        let state = self.state.lock();
        let entry = state.clients.get(client_id);
        entry.map_or(ClaimOutcome::Granted, |it| it.check_user(user))
    }

    /// Gives `client_id` to a new connection at the wall-clock time `now_ms`, and closes the local
    /// connection that had it.
    ///
    /// # Errors
    /// [`ClaimError`] if that connection is another user's. It stays open.
    pub(crate) fn register(
        &self,
        (client_id, user): (Arc<str>, SessionUser),
        now_ms: i64,
    ) -> Result<(Registration, Option<Ended>), ClaimError> {
        let ((sender, stop), end_waiters) = (oneshot::channel(), Arc::default());
        let mut state = self.state.lock();
        if let Some(entry) = state.clients.get(&client_id) {
            ClaimError::check(entry.check_user(&user))?;
        }
        let entry = Entry {
            timestamp: state.tick(u64::try_from(now_ms).unwrap_or(0).saturating_mul(1_000)),
            user,
            is_connected: false,
            is_admitted: false,
            stop: Some(sender),
            end_waiters: Arc::downgrade(&end_waiters),
        };
        let previous = state.clients.insert(Arc::clone(&client_id), entry);
        let registration = Registration {
            registry: self.clone(),
            client_id,
            stop,
            end_waiters,
        };
        Ok((registration, previous.map(|mut entry| entry.take_over())))
    }

    /// Decides another broker's `claim`. Send the outcome after the returned connection has ended.
    pub(crate) fn handle_claim(&self, claim: &ClientIdClaim) -> (ClaimOutcome, Option<Ended>) {
        let mut state = self.state.lock();
        state.clock = state.clock.max(claim.timestamp);
        let Some(entry) = state.clients.get_mut(claim.client_id.as_str()) else {
            return (ClaimOutcome::Granted, None);
        };
        let is_later = (entry.timestamp, self.node) < (claim.timestamp, claim.node);
        match entry.check_user(&claim.user) {
            ClaimOutcome::Granted => {}
            // The entry's own claim is refused where this one comes from.
            _ if !entry.is_connected && !is_later => {
                return (ClaimOutcome::Granted, Some(entry.take_over()));
            }
            refused => return (refused, None),
        }
        if entry.is_closing() || is_later {
            return (ClaimOutcome::Granted, Some(entry.take_over()));
        }
        if entry.is_connected {
            (ClaimOutcome::Connected(entry.timestamp), None)
        } else {
            (ClaimOutcome::Connecting, None)
        }
    }

    /// The claims of the open connections from `timestamp` on.
    pub(crate) fn claims_since(&self, timestamp: u64) -> Vec<ClientIdClaim> {
        let state = self.state.lock();
        let clients = state.clients.iter();
        let open = clients.filter(|(_, it)| it.timestamp >= timestamp && !it.is_closing());
        open.map(|(client_id, entry)| self.claim(client_id, entry))
            .collect()
    }

    /// Closes the connection of `claim`, one of this broker's, which lost to another.
    pub(crate) fn close_superseded(&self, claim: &ClientIdClaim) {
        if let Some(entry) = self.state.lock().clients.get_mut(claim.client_id.as_str())
            && entry.timestamp == claim.timestamp
        {
            entry.close(ReasonCode::SESSION_TAKEN_OVER);
        }
    }

    pub(crate) fn close_all(&self, reason: ReasonCode) {
        self.state
            .lock()
            .clients
            .values_mut()
            .for_each(|entry| entry.close(reason));
    }

    fn claim(&self, client_id: &str, entry: &Entry) -> ClientIdClaim {
        ClientIdClaim {
            client_id: client_id.to_owned(),
            timestamp: entry.timestamp,
            node: self.node,
            user: entry.user.clone(),
        }
    }
}

impl Registration {
    fn owns(&self, entry: &Entry) -> bool {
        entry.end_waiters.as_ptr() == Arc::as_ptr(&self.end_waiters)
    }

    /// The claim to send to the other brokers, renewed first if it must beat the timestamp `later`.
    /// Returns `None` if the connection has lost its client id.
    pub(crate) fn claim(&self, later: Option<u64>) -> Option<ClientIdClaim> {
        let mut state = self.registry.state.lock();
        let renewed = later.map(|later| state.tick(later.saturating_add(1)));
        let entry = state.clients.get_mut(&self.client_id);
        let entry = entry.filter(|entry| self.owns(entry) && !entry.is_closing())?;
        entry.timestamp = renewed.unwrap_or(entry.timestamp);
        Some(self.registry.claim(&self.client_id, entry))
    }

    /// Whether the connection still has its client id.
    pub(crate) fn is_held(&self) -> bool {
        let state = self.registry.state.lock();
        let entry = state.clients.get(&self.client_id);
        entry.is_some_and(|entry| self.owns(entry) && !entry.is_closing())
    }

    /// Records that the CONNACK will be sent.
    pub(crate) fn set_admitted(&self) {
        let mut state = self.registry.state.lock();
        let entry = state.clients.get_mut(&self.client_id);
        if let Some(entry) = entry.filter(|entry| self.owns(entry)) {
            entry.is_admitted = true;
        }
    }

    /// Records that all brokers have granted the claim. Returns `false` if the connection has lost
    /// its client id.
    pub(crate) fn set_connected(&self) -> bool {
        let mut state = self.registry.state.lock();
        let entry = state.clients.get_mut(&self.client_id);
        let entry = entry.filter(|entry| self.owns(entry) && !entry.is_closing());
        entry.map(|entry| entry.is_connected = true).is_some()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut state = self.registry.state.lock();
        if state
            .clients
            .get(&self.client_id)
            .is_some_and(|it| self.owns(it))
        {
            state.clients.remove(&self.client_id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registries() -> [ClientRegistry; 2] {
        [1, 2].map(|node| ClientRegistry::new(BrokerId(node)))
    }

    fn named(name: &str) -> SessionUser {
        SessionUser::Named(name.into())
    }

    fn register(registry: &ClientRegistry, user: &str, at: i64) -> (Registration, Option<Ended>) {
        let registered = registry.register(("c".into(), named(user)), at);
        registered.expect("no other user has the client id")
    }

    #[test]
    fn another_user_gets_the_client_id_only_once_its_connection_closes() {
        let [here, there] = registries();
        let (mut alice, _) = register(&here, "alice", 1);
        assert!(alice.set_connected());
        let bob = register(&there, "bob", 2).0.claim(None).expect("it is new");
        assert_eq!(here.handle_claim(&bob).0, ClaimOutcome::Connecting);
        alice.set_admitted();
        assert_eq!(here.handle_claim(&bob).0, ClaimOutcome::OtherUser);
        let refused = here.register(("c".into(), SessionUser::Anonymous), 3).err();
        assert_eq!(refused, Some(ClaimError::OtherUser));
        assert!(alice.is_held());
        alice.stop.close();
        assert_eq!(here.handle_claim(&bob).0, ClaimOutcome::Granted);
    }

    #[test]
    fn a_new_connection_closes_the_old_one_and_waits_for_its_end() {
        let [registry, _] = registries();
        let (mut old, _) = register(&registry, "u", 5);
        let (new, ended) = register(&registry, "u", 1);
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
    fn exactly_one_of_two_concurrent_claims_wins_whatever_the_clocks_say() {
        let times = [[1, 2], [2, 1], [7, 7]].into_iter();
        for (times, users) in times.flat_map(|it| [(it, ["u", "u"]), (it, ["u", "v"])]) {
            let registries = registries();
            let both = [0, 1].map(|at| register(&registries[at], users[at], times[at]).0);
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
        let (old, new) = (register(&fast, "u", 9).0, register(&slow, "u", 1).0);
        assert!(old.set_connected());
        let first = new.claim(None).expect("it is new");
        assert_eq!(fast.handle_claim(&first).0, ClaimOutcome::Connected(9_000));
        let renewed = new.claim(Some(9_000)).expect("it is new");
        assert_eq!(fast.handle_claim(&renewed).0, ClaimOutcome::Granted);
        assert!(!old.set_connected());
    }
}
