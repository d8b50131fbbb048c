//! Decides who may add partitions to the retention budget (ADR 48). Each partition in the budget
//! shortens the retention of the others, so rights on its own topic are not enough.

use super::create::default_configs_of;
use super::{NewTopic, Topic};
use crate::settings::{Kind, Layers};

const ENABLE: &str = "retention.budget.enable";

/// Whether the sender of a request may add partitions to the retention budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BudgetAccess {
    /// The sender has ALTER_CONFIGS on the cluster.
    Allowed,
    /// The sender may only keep a topic in the budget, or take it out.
    Denied,
}

/// A request would add partitions to the retention budget, and its sender may not do that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "Adding partitions to the retention budget requires ALTER_CONFIGS on the cluster, because it \
     shortens the retention of other topics. Ask an administrator, or set \
     retention.budget.enable=false and limit the topic with retention.bytes."
)]
pub struct BudgetDenied;

impl BudgetAccess {
    /// Checks the creation of `new`.
    ///
    /// # Errors
    /// [`BudgetDenied`].
    pub fn check_creation(self, new: &NewTopic) -> Result<(), BudgetDenied> {
        let requested = new.configs.iter().find(|(key, _)| key == ENABLE);
        self.deny_if(match requested.and_then(|(_, value)| value.as_deref()) {
            Some(value) => Kind::Bool.check(value).is_ok_and(|value| value == "true"),
            None => default_configs_of(&new.name).contains(&(ENABLE, "true")),
        })
    }

    /// Checks the addition of partitions to `topic`.
    pub(crate) fn check_growth(self, topic: &Topic) -> Result<(), BudgetDenied> {
        self.deny_if(is_enabled(topic))
    }

    /// Checks a change of settings. `retention.bytes` and `cleanup.policy` also decide whether a
    /// topic is in the budget.
    pub(crate) fn check_change(
        self,
        old: &Topic,
        new: &Topic,
        layers: Layers<'_>,
    ) -> Result<(), BudgetDenied> {
        let is_in_budget = |topic| layers.topic_settings(topic).is_in_budget;
        self.deny_if(is_enabled(new) && !is_enabled(old))?;
        self.deny_if(is_in_budget(new) && !is_in_budget(old))
    }

    fn deny_if(self, adds_partitions: bool) -> Result<(), BudgetDenied> {
        match self {
            Self::Denied if adds_partitions => Err(BudgetDenied),
            Self::Denied | Self::Allowed => Ok(()),
        }
    }
}

/// The setting counts even while it has no effect: a change of a broker setting can give it one.
fn is_enabled(topic: &Topic) -> bool {
    topic
        .configs
        .get(ENABLE)
        .is_some_and(|value| value == "true")
}
