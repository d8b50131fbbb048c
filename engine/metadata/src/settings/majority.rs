//! The startup settings that delete data, and their values where the brokers' settings files differ.
//!
//! A leader or a coordinator deletes for all replicas. So where brokers differ, each uses the value
//! of the majority, and a mistake in one file deletes nothing (ADR 48).

use std::collections::{BTreeMap, BTreeSet};

use highwater_types::majority_limit;

use super::key::SettingsLimits;
use super::registry::broker_key;
use super::security_keys::STANDARD_AUTHORIZER;
use super::statics::{Configs, StaticSettings};
use super::value::SettingValue;

/// The setting of the retention budget, whose default follows from the volume.
pub const BUDGET_SETTING: &str = "mqtt.retention.bytes";
/// The limit on the unread messages that outlive retention, whose default follows from the volume too.
pub const UNREAD_SETTING: &str = "mqtt.max.unread.bytes";
/// Reported too, so that a broker or a restore that lacks it is not open to everyone.
pub const AUTHORIZER_SETTING: &str = "authorizer.enable";
/// Likewise, but without its value.
pub const INITIAL_USERS_SETTING: &str = "sasl.initial.users";
/// Likewise. The session of a bridge that is not defined expires, with its backlog.
pub const BRIDGES_SETTING: &str = "mqtt.bridges";
const POLICY: &str = "log.cleanup.policy";

/// A limit below which data is kept: its keys in order of precedence, each with the factor of its
/// unit. The last key has the default. A negative value means no limit.
type Limit = &'static [(&'static str, u64)];

/// Zero means no limit.
const SESSION_EXPIRY: &str = "mqtt.max.session.expiry.seconds";

const LIMITS: &[Limit] = &[
    &[("audit.topic.retention.bytes", 1)],
    &[("audit.topic.retention.ms", 1)],
    &[("backup.retention.count", 1)],
    &[("log.cleaner.delete.retention.ms", 1)],
    &[("log.retention.bytes", 1)],
    &[
        ("log.retention.ms", 1),
        ("log.retention.minutes", 60_000),
        ("log.retention.hours", 3_600_000),
    ],
    &[(SESSION_EXPIRY, 1)],
    &[("offsets.retention.minutes", 1)],
    &[("producer.id.expiration.ms", 1)],
    &[("transactional.id.expiration.ms", 1)],
];

/// The values that replace the startup settings of every broker. Empty while the brokers agree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MajorityDefaults {
    /// `None` for a key that counts as not set.
    values: BTreeMap<&'static str, Option<SettingValue>>,
}

impl MajorityDefaults {
    /// Replaces nothing.
    pub(super) const NONE: Self = Self {
        values: BTreeMap::new(),
    };

    /// Decides between the [`StaticSettings::deleting`] settings of `brokers`.
    ///
    /// A broker that does not set a key keeps what any other keeps: a node that is added without the
    /// settings file has not been told to delete anything.
    #[must_use]
    pub fn of(brokers: &[&Configs]) -> Self {
        let mut values = BTreeMap::new();
        for &limit in LIMITS {
            let kept = Vec::from_iter(
                brokers
                    .iter()
                    .map(|&settings| (kept(limit, settings), settings)),
            );
            let Some(longest) = kept
                .iter()
                .max()
                .filter(|max| kept.iter().any(|other| other.0 != max.0))
            else {
                continue;
            };
            let is_set = |settings| limit.iter().any(|(key, _)| valid(settings, key).is_some());
            let votes = kept
                .iter()
                .map(|vote| if is_set(vote.1) { vote } else { longest });
            let (_, winner) = majority_limit(votes).expect("there are two brokers");
            values.extend(
                limit
                    .iter()
                    .map(|(key, _)| (*key, valid(winner, key).map(SettingValue::Plain))),
            );
        }
        let policies = Vec::from_iter(brokers.iter().map(|settings| policy(settings)));
        if policies
            .iter()
            .any(|policy| policy.words != policies[0].words)
        {
            values.insert(
                POLICY,
                Some(SettingValue::Plain(majority_policy(&policies))),
            );
        }
        Self { values }
    }

    /// Whether the brokers agree.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// The settings on which the broker with `settings` differs from the majority.
    #[must_use]
    pub fn differences(&self, settings: &Configs) -> Vec<&'static str> {
        let set = self.values.iter();
        let set = set.filter_map(|(key, value)| {
            Some(((*key).to_owned(), value.as_ref()?.shown().to_owned()))
        });
        let majority = Configs::from_iter(set);
        let decided = LIMITS
            .iter()
            .filter(|limit| self.values.contains_key(limit[0].0));
        let limits = decided.filter(|limit| kept(limit, settings) != kept(limit, &majority));
        let has_other_policy =
            self.values.contains_key(POLICY) && policy(settings).words != policy(&majority).words;
        let keys = limits.map(|limit| limit[0].0);
        keys.chain(has_other_policy.then_some(POLICY)).collect()
    }

    /// The startup value of `key` for a broker that was started with `statics`.
    pub(super) fn value<'a>(
        &'a self,
        key: &str,
        statics: &'a StaticSettings,
    ) -> Option<&'a SettingValue> {
        match self.values.get(key) {
            Some(replaced) => replaced.as_ref(),
            None => statics.values().get(key),
        }
    }
}

impl StaticSettings {
    /// The settings that delete or protect data, for [`highwater_types::DeletionInputs`].
    #[must_use]
    pub fn deleting(&self) -> Configs {
        let limits = LIMITS
            .iter()
            .flat_map(|limit| limit.iter().map(|(key, _)| *key));
        let keys = limits.chain([POLICY, BUDGET_SETTING, UNREAD_SETTING, AUTHORIZER_SETTING]);
        let mut reported: Configs = keys
            .filter_map(|key| Some((key.to_owned(), self.value(key)?.to_owned())))
            .collect();
        if self.value("authorizer.class.name") == Some(STANDARD_AUTHORIZER) {
            reported.insert(AUTHORIZER_SETTING.to_owned(), "true".to_owned());
        }
        if (self.value(BRIDGES_SETTING)).is_some_and(|text| !text.trim().is_empty()) {
            reported.insert(BRIDGES_SETTING.to_owned(), "...".to_owned());
        }
        if self.value(INITIAL_USERS_SETTING).is_some() {
            reported.insert(INITIAL_USERS_SETTING.to_owned(), String::new());
        }
        reported
    }
}

/// Whether `settings` keep more than the default under the limit or the policy that has the setting `key`.
///
/// # Panics
/// If `key` is neither.
#[must_use]
pub fn keeps_more(settings: &Configs, key: &str) -> bool {
    if key == POLICY {
        return valid(settings, POLICY).is_some_and(|policy| !policy.contains("delete"));
    }
    let limit = LIMITS
        .iter()
        .find(|limit| limit.iter().any(|(name, _)| *name == key));
    let limit = limit.expect("the key is a limit");
    kept(limit, settings) > kept(limit, &Configs::new())
}

/// The value of `key`. It comes from another broker, so an invalid one counts as not set.
fn valid(settings: &Configs, key: &str) -> Option<String> {
    let key = broker_key(key).expect("the key is in the table");
    key.check(settings.get(key.name)?, SettingsLimits::TINY)
        .ok()
}

/// How much `settings` keep under `limit`; `u64::MAX` for everything.
fn kept(limit: Limit, settings: &Configs) -> u64 {
    let default = |key| broker_key(key).ok()?.default.map(str::to_owned);
    let mut values = limit.iter().filter_map(|&(key, factor)| {
        Some((key, valid(settings, key).or_else(|| default(key))?, factor))
    });
    let (key, value, factor) = values.next().expect("the last key has a default");
    match value.parse::<u64>() {
        Ok(0) if key == SESSION_EXPIRY => u64::MAX,
        Ok(number) => number.saturating_mul(factor),
        Err(_) => u64::MAX,
    }
}

struct Policy {
    is_set: bool,
    words: BTreeSet<String>,
}

fn policy(settings: &Configs) -> Policy {
    let value = valid(settings, POLICY);
    let words = value.as_deref().unwrap_or("delete").split(',');
    Policy {
        is_set: value.is_some(),
        words: words
            .filter(|word| !word.is_empty())
            .map(str::to_owned)
            .collect(),
    }
}

/// Compacts, or deletes, if a majority would.
fn majority_policy(policies: &[Policy]) -> String {
    let has_majority = |word: &&str| {
        let is_in_all = policies.iter().all(|policy| policy.words.contains(*word));
        let votes = policies
            .iter()
            .filter(|policy| policy.is_set && policy.words.contains(*word));
        is_in_all || votes.count() > policies.len() / 2
    };
    Vec::from_iter(["compact", "delete"].into_iter().filter(has_majority)).join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The replacements for brokers with one setting each, or none.
    fn decide(brokers: &[&str]) -> String {
        let parse = |text: &&str| {
            text.split_once('=')
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
        };
        let settings = Vec::from_iter(brokers.iter().map(|text| Configs::from_iter(parse(text))));
        let majority = MajorityDefaults::of(&Vec::from_iter(&settings));
        let values = majority.values.iter();
        let set =
            values.filter_map(|(key, value)| Some(format!("{key}={}", value.as_ref()?.shown())));
        if majority.is_empty() {
            "agreed".to_owned()
        } else {
            String::from_iter(set)
        }
    }

    #[test]
    fn a_limit_is_that_of_the_majority_in_any_unit() {
        let (hour, minutes, ms) = (
            "log.retention.hours=1",
            "log.retention.minutes=60",
            "log.retention.ms=5",
        );
        assert_eq!(decide(&[hour, minutes]), "agreed");
        assert_eq!(decide(&["log.retention.hours=168", ""]), "agreed");
        assert_eq!(decide(&[ms, hour, hour]), hour);
        assert_eq!(decide(&[ms, hour]), hour);
        assert_eq!(decide(&[ms, ms, "log.retention.ms=-1"]), ms);
        assert_eq!(decide(&[ms, "", ""]), "");
        assert_eq!(decide(&["mqtt.max.session.expiry.seconds=9", "", ""]), "");
    }

    #[test]
    fn a_broker_without_a_value_keeps_what_any_other_keeps() {
        let year = "log.retention.hours=8760";
        assert_eq!(decide(&[year, "", ""]), year);
        assert_eq!(decide(&[year, "log.retention.ms=invalid", ""]), year);
        assert_eq!(
            decide(&["log.cleanup.policy=compact", "", ""]),
            "log.cleanup.policy="
        );
    }

    #[test]
    fn a_policy_applies_if_the_majority_has_it() {
        let (compact, both) = (
            "log.cleanup.policy=compact",
            "log.cleanup.policy=compact,delete",
        );
        assert_eq!(decide(&[compact, compact, ""]), compact);
        assert_eq!(decide(&[both, "", ""]), "log.cleanup.policy=delete");
    }
}
