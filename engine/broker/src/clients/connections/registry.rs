//! The client connections of a broker by principal, and the decisions at their limits.
//!
//! ```text
//!  open --> pending (by address) -- log_in --> logged in (by user)
//!              '-------- close --> closing <-- close --'            release ends any state
//! ```
//! The descriptor limit leaves no headroom, so connections are reclaimed from the largest holder.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Bound;
use std::sync::Arc;

use highwater_metadata::settings::Protocol;
use highwater_runtime::{MemoryAccount, Table};
use highwater_types::{FairUsage, Growth, LimitExceeded, MemoryKind, Principal, Resource};

use super::client::{ClientConnection, CloseReason};

pub(super) const LOGGED_IN: Resource = Resource {
    name: "connections",
    limit: "max.connections",
};
const PENDING: Resource = Resource {
    name: "pending_logins",
    limit: "max.connections",
};

/// A position in the connections, which are ordered by principal and then by age.
pub type Cursor = (Principal, u64);

/// All client connections of one broker.
pub(super) struct Registry {
    /// Without those that are closing.
    entries: BTreeMap<Cursor, Arc<ClientConnection>>,
    pending: FairUsage,
    logged_in: FairUsage,
    /// The memory of the logged-in connections.
    memory: Table,
    /// The charges in `input`: all of a pending connection, and the TLS leftovers of any other.
    received: BTreeMap<Cursor, usize>,
    input: Table,
    /// With those that are closing, because they still have a descriptor.
    open_count: usize,
    last_id: u64,
}

impl Registry {
    pub(super) fn new(account: &MemoryAccount) -> Self {
        Self {
            entries: BTreeMap::new(),
            pending: FairUsage::new(PENDING),
            logged_in: FairUsage::new(LOGGED_IN),
            received: BTreeMap::new(),
            memory: Table::unmonitored(MemoryKind::Connections, account),
            input: Table::unmonitored(MemoryKind::ConnectionInput, account),
            open_count: 0,
            last_id: 0,
        }
    }

    pub(super) fn open_count(&self) -> usize {
        self.open_count
    }

    /// Adds a pending connection. Call [`Self::release`] when its socket is closed.
    pub(super) fn open(
        &mut self,
        peer: SocketAddr,
        (protocol, memory_len): (Protocol, u16),
        now_ms: i64,
    ) -> Arc<ClientConnection> {
        let now_us = u64::try_from(now_ms).unwrap_or(0).saturating_mul(1_000);
        self.last_id = now_us.max(self.last_id + 1);
        let connection = ClientConnection::new(self.last_id, peer, protocol, memory_len);
        self.open_count += 1;
        self.memory.account().set_connection_count(self.open_count);
        self.insert(&connection);
        connection
    }

    /// Closes the oldest pending connection of the address that has the most. A client that shares
    /// its address with a flood then has as long as possible for its login.
    pub(super) fn reclaim_pending(&mut self) -> Option<LimitExceeded> {
        let (address, _) = self.pending.largest()?;
        let exceeded = self.pending.exceeded(address, self.pending.used());
        let oldest = Arc::clone(self.of(address).next().expect("a holder has connections"));
        self.close(&oldest, CloseReason::Reclaimed);
        Some(exceeded)
    }

    /// Charges `bytes` of input in total to a connection, and then calls [`Self::shrink_input`].
    pub(super) fn charge_input(
        &mut self,
        connection: &ClientConnection,
        bytes: usize,
    ) -> Option<LimitExceeded> {
        let key = Some(connection.key()).filter(|key| self.entries.contains_key(key))?;
        self.set_input(key, bytes);
        self.shrink_input()
    }

    /// While input exceeds its share of the buffers, closes the charged connections of the address or
    /// user that holds the most, the oldest first.
    pub(super) fn shrink_input(&mut self) -> Option<LimitExceeded> {
        // Nothing can be delayed here, so only the limit at which connections are closed applies.
        let limit = 2 * self
            .input
            .account()
            .buffer_limit(MemoryKind::ConnectionInput);
        let mut reclaimed = None;
        while let Some(exceeded) = self.input.with_usage(|usage| usage.reclaim_from(limit)) {
            let mut charged = self.received.range((exceeded.principal.clone(), 0)..);
            let oldest = Arc::clone(&self.entries[charged.next().expect("it holds bytes").0]);
            self.close(&oldest, CloseReason::Reclaimed);
            reclaimed = Some(exceeded);
        }
        reclaimed
    }

    fn set_input(&mut self, key: Cursor, bytes: usize) {
        self.input.add(&key.0, bytes);
        self.input
            .sub(&key.0, self.received.remove(&key).unwrap_or(0));
        if bytes > 0 {
            self.received.insert(key, bytes);
        }
    }

    /// Charges a pending connection of a proxy to its `client`.
    pub(super) fn set_address(&mut self, connection: &Arc<ClientConnection>, client: SocketAddr) {
        if self.remove(connection) {
            connection.update(|info| {
                info.principal = Principal::address(client.ip());
                info.address = (client.ip().to_canonical(), client.port());
            });
            self.insert(connection);
        }
    }

    /// Charges `connection` to `user`, unless it is charged already. If `max` have logged in, or the
    /// memory is full, it replaces the newest connection of the largest holder, who is returned.
    ///
    /// # Errors
    /// The user would then hold more than that holder. The connection stays pending.
    pub(super) fn log_in(
        &mut self,
        connection: &Arc<ClientConnection>,
        user: &Principal,
        max: usize,
    ) -> Result<Option<LimitExceeded>, LimitExceeded> {
        if connection.close_reason().is_some() {
            return Ok(None);
        }
        let (user, mut reclaimed) = (self.logged_in.intern(user), None);
        if connection.key().0 != user
            && let Some(exceeded) = self.exceeded(connection, &user, max)
        {
            let (largest, wanted) = (self.logged_in.largest(), self.logged_in.held(&user) + 1);
            let account = self.memory.account();
            // Whoever has filled the memory with other state takes no connections from a fleet.
            let is_fair = |largest| {
                exceeded.resource == LOGGED_IN || account.state_of(largest) > exceeded.held
            };
            let largest = largest.filter(|(largest, held)| *held > wanted && is_fair(largest));
            let Some((largest, held)) = largest else {
                return Err(exceeded);
            };
            reclaimed = Some(LimitExceeded {
                principal: largest.clone(),
                held: if exceeded.resource == LOGGED_IN {
                    held
                } else {
                    account.state_of(largest)
                },
                ..exceeded
            });
            let newest = Arc::clone(
                self.of(largest)
                    .next_back()
                    .expect("a holder has connections"),
            );
            self.close(&newest, CloseReason::Reclaimed);
        }
        if self.remove(connection) {
            connection.update(|info| info.principal = user);
            self.insert(connection);
        }
        Ok(reclaimed)
    }

    /// The limit that `connection` of `user` would exceed.
    fn exceeded(
        &self,
        connection: &ClientConnection,
        user: &Principal,
        max: usize,
    ) -> Option<LimitExceeded> {
        if self.logged_in.used() >= max {
            return Some(self.logged_in.exceeded(user, max));
        }
        let bytes = connection.memory_len.into();
        self.memory.admit(user, bytes, Growth::Existing).err()
    }

    /// Returns false if `connection` was closing or closed already.
    pub(super) fn close(&mut self, connection: &ClientConnection, reason: CloseReason) -> bool {
        let was_open = self.remove(connection);
        if was_open {
            connection.close(reason);
        }
        was_open
    }

    pub(super) fn release(&mut self, connection: &ClientConnection) {
        self.remove(connection);
        self.open_count -= 1;
        self.memory.account().set_connection_count(self.open_count);
        self.check();
    }

    /// The logged-in connections after `cursor`, of `user` or of all users.
    pub(super) fn after(
        &self,
        cursor: Option<Cursor>,
        user: Option<&Principal>,
    ) -> impl Iterator<Item = &Arc<ClientConnection>> {
        // Addresses sort before users.
        let first = (user.cloned().unwrap_or_else(|| Principal::user("")), 0);
        let start = cursor.filter(|cursor| *cursor > first).unwrap_or(first);
        let rest = self
            .entries
            .range((Bound::Excluded(start), Bound::Unbounded));
        rest.take_while(move |((owner, _), _)| user.is_none_or(|user| user == owner))
            .map(|(_, connection)| connection)
    }

    /// The connections of `principal`, the oldest first.
    fn of(&self, principal: &Principal) -> impl DoubleEndedIterator<Item = &Arc<ClientConnection>> {
        let own = (principal.clone(), 0)..=(principal.clone(), u64::MAX);
        self.entries.range(own).map(|(_, connection)| connection)
    }

    fn insert(&mut self, connection: &Arc<ClientConnection>) {
        let key = connection.key();
        self.usage_of(&key.0).add(&key.0, 1);
        match key.0.user_name() {
            Some(_) => self.memory.add(&key.0, connection.memory_len.into()),
            None => self.set_input(key.clone(), connection.memory_len.into()),
        }
        self.entries.insert(key, Arc::clone(connection));
        self.check();
    }

    fn remove(&mut self, connection: &ClientConnection) -> bool {
        let key = connection.key();
        let was_present = self.entries.remove(&key).is_some();
        self.usage_of(&key.0).sub(&key.0, was_present.into());
        if was_present && key.0.user_name().is_some() {
            self.memory.sub(&key.0, connection.memory_len.into());
        }
        self.set_input(key, 0);
        was_present
    }

    fn usage_of(&mut self, principal: &Principal) -> &mut FairUsage {
        match principal.user_name() {
            Some(_) => &mut self.logged_in,
            None => &mut self.pending,
        }
    }

    fn check(&self) {
        let (listed, open) = (self.entries.len(), self.open_count);
        assert_eq!(listed, self.pending.used() + self.logged_in.used());
        assert!(
            listed <= open,
            "{listed} connections are listed, but {open} are open"
        );
    }
}
