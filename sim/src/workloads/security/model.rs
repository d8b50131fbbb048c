//! Which users, ACLs and quotas a broker may have, according to the admin client's history.
//!
//! A broker decides by the metadata that it has applied, so an isolated broker may be stale. It
//! must have an acknowledged change
//!
//! - from the acknowledgement on, if it was live and the controller did not give up waiting for it;
//! - once it has applied the metadata log as far as it reached at the acknowledgement;
//! - after its next restart.
//!
//! It may have any later change that was sent. A change without a response may also take effect
//! after later ones.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::MetadataState;
use highwater_metadata::quotas::QuotaKey;

use super::clients::acls::ACLS;
use super::clients::users::{PASSWORD_COUNT, User};
use crate::cluster::{Node, SimCluster};
use crate::exec;

/// The quotas of [`User::Meter`].
pub const QUOTA_KEYS: [QuotaKey; 2] = [QuotaKey::ProducerByteRate, QuotaKey::ConsumerByteRate];

/// A part of the metadata that one admin request sets or deletes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    /// The ACL with this index in [`ACLS`]. Its value is [`PRESENT`].
    Acl(usize),
    /// The value is the number of the password.
    Password(User),
    /// The value is in bytes per second.
    Quota(QuotaKey),
}

/// The value of an [`Entry`]; `None` if it does not exist.
pub type Value = Option<u64>;

/// The value of an ACL that exists.
pub const PRESENT: Value = Some(1);

impl Entry {
    pub fn all() -> impl Iterator<Item = Self> {
        let acls = (0..ACLS.len()).map(Self::Acl);
        acls.chain(User::ALL.map(Self::Password))
            .chain(QUOTA_KEYS.map(Self::Quota))
    }

    /// The value in a new cluster.
    fn initial(self) -> Value {
        matches!(self, Self::Password(_)).then_some(0)
    }

    /// The value in `state`. A credential that no client has set counts as [`PASSWORD_COUNT`].
    pub fn value_in(self, state: &MetadataState) -> Value {
        match self {
            Self::Acl(index) => PRESENT.filter(|_| state.acls().contains(&ACLS[index].binding())),
            Self::Password(user) => state.users().map_or(self.initial(), |users| {
                let stored = users.credential(user.name(), user.hash())?;
                let known = (0..PASSWORD_COUNT).find(|number| user.credential(*number) == *stored);
                known.or(Some(PASSWORD_COUNT))
            }),
            Self::Quota(key) => {
                let (_, rate) = state.quotas().for_client(key, User::Meter.name(), "")?;
                Some(rate.as_u64())
            }
        }
    }

    /// Whether nothing of this entry's kind has changed between two states of one process. A change
    /// replaces the `Arc`, even if a later one reverts it.
    fn is_unchanged(self, old: &MetadataState, new: &MetadataState) -> bool {
        match self {
            Self::Acl(_) => Arc::ptr_eq(old.acls(), new.acls()),
            Self::Password(_) => old.users().map(Arc::as_ptr) == new.users().map(Arc::as_ptr),
            Self::Quota(_) => Arc::ptr_eq(old.quotas(), new.quotas()),
        }
    }

    /// Describes the entry with `value`.
    pub fn with(self, value: Value) -> String {
        match (self, value) {
            (_, None) => format!("{self} absent"),
            (Self::Acl(_), Some(_)) => format!("{self} present"),
            (Self::Password(_), Some(number)) => format!("{self} number {number}"),
            (Self::Quota(_), Some(rate)) => format!("{self} at {rate} B/s"),
        }
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Acl(index) => write!(f, "ACL `{}`", ACLS[*index].binding()),
            Self::Password(user) => write!(f, "password of {user}"),
            Self::Quota(key) => write!(f, "quota {}", key.name()),
        }
    }
}

/// One request of the admin client.
#[derive(Debug)]
pub struct Change {
    pub entry: Entry,
    pub value: Value,
    pub outcome: Outcome,
}

/// What the admin client knows about a [`Change`].
#[derive(Debug)]
pub enum Outcome {
    /// There is no response, so the change may take effect at any time.
    Unanswered,
    /// The change is in the metadata log already, or never will be.
    Undecided,
    Acked {
        at: Duration,
        /// An index of the metadata log at or after the change; `u64::MAX` if none is known.
        index: u64,
        /// For each broker, the first incarnation that must have the change.
        incarnations: Vec<u64>,
    },
}

/// What one broker had applied at one time.
#[derive(Clone)]
pub struct View {
    pub node: u8,
    at: Duration,
    pub incarnation: u64,
    /// 0 if the broker was not up.
    pub applied: u64,
    /// `None` if the broker was not up.
    pub state: Option<Arc<MetadataState>>,
}

impl View {
    /// The view of `node` now.
    pub fn of(node: &Node) -> Self {
        let broker = node.broker();
        Self {
            node: node.number(),
            at: exec::now(),
            incarnation: node.disk().incarnation(),
            applied: broker.as_ref().map_or(0, |it| it.metadata().applied()),
            state: broker.map(|it| it.metadata().state()),
        }
    }

    fn must_have(&self, change: &Change) -> bool {
        matches!(&change.outcome, Outcome::Acked { at, index, incarnations }
            if *at <= self.at
                && (self.applied >= *index
                    || self.incarnation >= incarnations[usize::from(self.node) - 1]))
    }
}

/// The time in which a decision was made, from the views until now, and the brokers that may have
/// made it.
#[derive(Clone)]
pub struct Window(Vec<View>);

impl Window {
    /// Starts a window for a decision of `node`.
    pub fn on(node: &Node) -> Self {
        Self(vec![View::of(node)])
    }

    /// Starts a window for a decision of any broker.
    pub fn on_all(cluster: &SimCluster) -> Self {
        let nodes = cluster.nodes().iter();
        let nodes = nodes.filter(|node| !cluster.is_permanently_down(node.number()));
        Self(nodes.map(View::of).collect())
    }

    /// The part of this window that is about `node`.
    pub fn only(&self, node: u8) -> Self {
        let views = self.0.iter().filter(|view| view.node == node);
        Self(views.cloned().collect())
    }

    pub fn start(&self) -> Duration {
        self.0.first().map_or(Duration::ZERO, |view| view.at)
    }
}

/// The admin client's requests, in the order in which it sent them. It sends one at a time.
#[derive(Debug, Default)]
pub struct Model {
    pub changes: Vec<Change>,
}

impl Model {
    /// The values that `entry` may have had on the broker of `view` since then. `with_late`
    /// includes the unanswered changes that were sent before one that the broker must have.
    pub fn values_since(&self, view: &View, entry: Entry, with_late: bool) -> Vec<Value> {
        let changes = || self.changes.iter().filter(|it| it.entry == entry);
        let applied = changes().enumerate().filter(|(_, it)| view.must_have(it));
        let first = applied.last().map(|(index, _)| index);
        let may_have = |(index, change): &(usize, &Change)| {
            Some(*index) >= first || with_late && matches!(change.outcome, Outcome::Unanswered)
        };
        let values = changes().enumerate().filter(may_have);
        let initial = first.is_none().then_some(entry.initial());
        values.map(|(_, it)| it.value).chain(initial).collect()
    }

    /// The values by which a broker may have decided during `window`. For a broker whose metadata
    /// has not changed, that is the value that it has, which is checked separately.
    pub fn values_during(
        &self,
        cluster: &SimCluster,
        window: &Window,
        entry: Entry,
        with_late: bool,
    ) -> Vec<Value> {
        let of_broker = |view: &View| {
            let now = View::of(cluster.node(view.node));
            match (&view.state, &now.state) {
                (Some(old), Some(new))
                    if view.incarnation == now.incarnation && entry.is_unchanged(old, new) =>
                {
                    vec![entry.value_in(old)]
                }
                _ => self.values_since(view, entry, with_late),
            }
        };
        window.0.iter().flat_map(of_broker).collect()
    }

    /// The last acknowledged value of `entry`, and when it was acknowledged.
    pub fn acknowledged(&self, entry: Entry) -> (Value, Duration) {
        let changes = self.changes.iter().rev().filter(|it| it.entry == entry);
        let mut acked = changes.filter_map(|it| match it.outcome {
            Outcome::Acked { at, .. } => Some((it.value, at)),
            Outcome::Unanswered | Outcome::Undecided => None,
        });
        acked.next().unwrap_or((entry.initial(), Duration::ZERO))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENTRY: Entry = Entry::Password(User::Ann);

    /// Password 1 got no response, 2 is acknowledged while broker 2 is fenced, and 3 is undecided.
    fn model() -> Model {
        let acked = Outcome::Acked {
            at: Duration::from_secs(5),
            index: 20,
            incarnations: vec![1, 2],
        };
        let outcomes = [Outcome::Unanswered, acked, Outcome::Undecided];
        let changes = (1..).zip(outcomes).map(|(number, outcome)| Change {
            entry: ENTRY,
            value: Some(number),
            outcome,
        });
        Model {
            changes: changes.collect(),
        }
    }

    fn passwords(node: u8, at_s: u64, incarnation: u64, applied: u64, late: bool) -> Vec<u64> {
        let view = View {
            node,
            at: Duration::from_secs(at_s),
            incarnation,
            applied,
            state: None,
        };
        let values = model().values_since(&view, ENTRY, late);
        values.into_iter().flatten().collect()
    }

    #[test]
    fn a_live_broker_has_a_change_from_its_acknowledgement_on() {
        assert_eq!(passwords(1, 4, 1, 10, false), [1, 2, 3, 0]);
        assert_eq!(passwords(1, 5, 1, 10, false), [2, 3]);
        assert_eq!(passwords(1, 5, 1, 10, true), [1, 2, 3]);
    }

    #[test]
    fn a_fenced_broker_may_be_stale_until_it_catches_up_or_restarts() {
        assert_eq!(passwords(2, 9, 1, 19, false), [1, 2, 3, 0]);
        assert_eq!(passwords(2, 9, 1, 20, false), [2, 3]);
        assert_eq!(passwords(2, 9, 2, 19, false), [2, 3]);
    }
}
