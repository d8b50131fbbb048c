//! What a file declares, or what a cluster has.

use std::collections::{BTreeMap, BTreeSet};

use highwater_metadata::acl::Acl;
use highwater_metadata::mapping::Rule;
use highwater_metadata::quotas::{QuotaEntity, QuotaKey};
use highwater_types::{LinkDefinition, Secret};

/// A value, and where it begins in the file.
#[derive(Clone, Debug, Default)]
pub(super) struct Located<T> {
    /// The position in bytes; 0 for what was read from a cluster.
    pub(super) at: usize,
    pub(super) value: T,
}

impl<T> From<T> for Located<T> {
    fn from(value: T) -> Self {
        Self { at: 0, value }
    }
}

impl<T> Located<T> {
    /// `value` at the same place.
    pub(super) fn with<U>(&self, value: U) -> Located<U> {
        Located { at: self.at, value }
    }
}

/// A message about a place in the file.
pub(super) type Problem = Located<String>;

/// Things by their names.
pub(super) type Named<T> = BTreeMap<String, Located<T>>;

/// The value of a setting, in its canonical form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    Plain(String),
    /// `None` in a file keeps the present secret. In a cluster, it is not known.
    Secret(Option<Secret>),
}

#[derive(Debug, Default)]
pub(super) struct Topic {
    pub(super) partitions: Option<i32>,
    pub(super) replicas: Option<i16>,
    pub(super) settings: Named<Value>,
}

#[derive(Debug)]
pub(super) struct Link {
    pub(super) definition: LinkDefinition,
    pub(super) login: Login,
    /// Whether the cluster has it, and it has stopped because its address leads to another cluster.
    pub(super) has_other_destination: bool,
}

/// What is known about the login of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Login {
    /// It has none, and no file says so.
    Unset,
    /// It has one that `definition` does not show.
    Hidden,
    /// `definition` has that of a client configuration.
    Given,
}

#[derive(Debug, Default)]
pub(super) struct Declaration {
    /// Those of all brokers, without the mapping rules and the bridges.
    pub(super) settings: Named<Value>,
    pub(super) topics: Named<Topic>,
    pub(super) groups: Named<Named<Value>>,
    /// The passwords, as in [`Value::Secret`].
    pub(super) users: Named<Option<Secret>>,
    pub(super) acls: BTreeSet<Acl>,
    pub(super) quotas: BTreeMap<QuotaEntity, BTreeMap<QuotaKey, f64>>,
    pub(super) rules: Located<Vec<Rule>>,
    /// The definitions, as in the setting `mqtt.bridges`.
    pub(super) bridges: Named<String>,
    pub(super) links: Named<Link>,
}

impl Declaration {
    /// Describes each secret that it refers to, and does not have.
    pub(super) fn missing_secrets(&self) -> Vec<String> {
        let users = self.users.iter().filter(|(_, it)| it.value.is_none());
        let settings = (self.settings.iter()).filter(|(_, it)| it.value == Value::Secret(None));
        let links = self
            .links
            .iter()
            .filter(|(_, it)| it.value.login == Login::Hidden);
        (users.map(|(name, _)| format!("the password of user {name:?}")))
            .chain(settings.map(|(name, _)| format!("the setting {name}")))
            .chain(links.map(|(name, _)| format!("the client-config of link {name:?}")))
            .collect()
    }
}
