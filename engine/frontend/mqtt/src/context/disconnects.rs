//! When and why the last connection of each client to this broker ended. It is a cache for operators: the
//! oldest entries are dropped, and a restart loses all.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_protocol_admin::Disconnect;
use highwater_runtime::{Gauge, Lock};

/// The memory of an entry without its strings, in both maps.
const ENTRY_BYTES: usize = 320;

/// A client id and a user.
type Key = (Arc<str>, Arc<str>);

/// Shared by all cores.
pub(crate) struct DisconnectHistory {
    bytes_max: usize,
    state: Lock<State>,
}

#[derive(Default)]
struct State {
    /// Each with its key in `by_age`.
    by_client: BTreeMap<Key, (u64, Disconnect)>,
    by_age: BTreeMap<u64, Key>,
    next_number: u64,
    bytes: Gauge,
}

impl DisconnectHistory {
    /// A history of up to `bytes_max`, which it shows in `bytes`.
    pub(crate) fn new((bytes_max, bytes): (usize, Gauge)) -> Self {
        let state = Lock::new(State {
            bytes,
            ..State::default()
        });
        Self { bytes_max, state }
    }

    pub(crate) fn record(&self, client_id: &Arc<str>, user: &str, disconnect: Disconnect) {
        let key = (Arc::clone(client_id), user.into());
        let state = &mut *self.state.lock();
        state.remove(&key);
        state
            .bytes
            .set(state.bytes.get() + entry_len(&key, &disconnect));
        state.next_number += 1;
        state.by_age.insert(state.next_number, key.clone());
        state.by_client.insert(key, (state.next_number, disconnect));
        let bytes_max = state.bytes.cache_size(self.bytes_max);
        while state.bytes.get() > bytes_max
            && let Some((_, oldest)) = state.by_age.pop_first()
        {
            state.remove(&oldest);
        }
    }

    /// The last disconnect of `client_id`, of any user if `user` is `None`.
    pub(crate) fn last(&self, client_id: &str, user: Option<&str>) -> Option<Disconnect> {
        let state = self.state.lock();
        let entries = state.by_client.range((client_id.into(), "".into())..);
        let entries = entries.take_while(|((id, _), _)| **id == *client_id);
        let entries = entries.filter(|((_, owner), _)| user.is_none_or(|user| *user == **owner));
        let (_, (_, last)) = entries.max_by_key(|(_, (number, _))| *number)?;
        Some(last.clone())
    }
}

impl State {
    fn remove(&mut self, key: &Key) {
        if let Some((number, disconnect)) = self.by_client.remove(key) {
            self.by_age.remove(&number);
            self.bytes
                .set(self.bytes.get() - entry_len(key, &disconnect));
        }
    }
}

fn entry_len((client_id, user): &Key, disconnect: &Disconnect) -> usize {
    ENTRY_BYTES + client_id.len() + user.len() + disconnect.address.len() + disconnect.reason.len()
}

#[cfg(test)]
mod tests {
    use highwater_types::BrokerId;

    use super::*;

    #[test]
    fn the_newest_disconnect_of_each_client_and_user_is_kept_within_the_limit() {
        let history = DisconnectHistory::new((3 * (ENTRY_BYTES + 10), Gauge::default()));
        let clients = [
            ("a", "ann"),
            ("ab", "ann"),
            ("a", "bob"),
            ("a", "ann"),
            ("c", "ann"),
        ];
        for (time_ms, (client_id, user)) in (0..).zip(clients) {
            let disconnect = Disconnect {
                time_ms,
                broker: BrokerId(1),
                address: String::new(),
                reason: String::new(),
            };
            history.record(&client_id.into(), user, disconnect);
        }
        let last = |client_id, user| history.last(client_id, user).map(|it| it.time_ms);
        assert_eq!(
            [last("a", None), last("a", Some("bob"))],
            [Some(3), Some(2)]
        );
        assert_eq!([last("ab", None), last("c", Some("bob"))], [None, None]);
    }
}
