//! The definition of a setting: name, type, default and description.

use std::borrow::Cow;

use highwater_types::{ClusterLevel, plant};

use super::error::{BadValue, SettingError};
use super::kind::Kind;

/// A setting that Highwater accepts. A key that is in no table is rejected.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// The name; the same as in Kafka if Kafka has the setting.
    pub name: &'static str,
    /// Other accepted spellings.
    pub aliases: &'static [&'static str],
    /// The type and bounds of the value.
    pub kind: Kind,
    /// The default value; `None` if there is none or a synonym supplies it.
    pub default: Option<&'static str>,
    /// When a change takes effect.
    pub update: Update,
    /// For a topic key, the broker keys that supply its default; for a broker key, the keys that
    /// configure the same thing. The first one that is set wins.
    pub synonyms: &'static [Synonym],
    /// Whether the value has an effect.
    pub support: Support,
    /// Whether a change also needs ALTER on the cluster, because the broker acts on the value with
    /// its own rights: the value names a destination, a file or an identity. Only for broker keys.
    pub is_privileged: bool,
    /// The cluster level from which a valid value may be stored. A new key, value, bound or syntax
    /// needs a new level, because every node must be able to parse the stored settings.
    pub level_of: fn(&str) -> ClusterLevel,
    /// With [`Support::Full`], the description in a few plain sentences. Otherwise the reason for
    /// the restriction, as a clause. [`Key::description`] is complete in both cases.
    pub doc: &'static str,
}

/// What Highwater does with the value of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Support {
    /// The value takes effect.
    Full,
    /// The value is validated, stored and described, and has no effect.
    NoEffect,
    /// Only this value is accepted. Any other would promise behaviour that Highwater lacks.
    Only(&'static str),
}

/// When a change of a setting takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update {
    /// Immediately, cluster-wide or on one broker.
    Dynamic,
    /// After a restart. DescribeConfigs reports the setting as read-only.
    AtStart,
}

/// A broker key that supplies another key's value: its own value times `factor`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Synonym {
    /// The broker key.
    pub key: &'static str,
    /// Milliseconds per unit of this key; 1 if both keys use the same unit. A negative value
    /// converts to -1.
    pub factor: i64,
}

/// The bounds of values that are not the same in every cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SettingsLimits {
    /// The minimum `segment.bytes`. It is 1 MiB in production, as in Kafka. Simulations and tests
    /// lower it to get many small segments.
    pub segment_bytes_min: i64,
    /// The length of a minute in `offsets.retention.minutes` and in the eviction time of fetch
    /// sessions. A simulation lasts only seconds.
    pub minute_ms: u64,
    /// Whether the numbers in `group.share.*` may be as low as 1, for short locks and small windows.
    pub allows_tiny_share_groups: bool,
    /// The cluster level at which values are to be stored; `None` for static or already stored ones.
    pub level: Option<ClusterLevel>,
}

impl SettingsLimits {
    /// For simulations and tests: segments of any size, and minutes of one second.
    pub const TINY: Self = Self {
        segment_bytes_min: 1,
        minute_ms: 1_000,
        allows_tiny_share_groups: true,
        level: None,
    };

    /// These bounds, for values that are to be stored at `level`.
    #[must_use]
    pub fn at_level(self, level: ClusterLevel) -> Self {
        plant!("setting-not-gated" => return self);
        Self {
            level: Some(level),
            ..self
        }
    }
}

impl Default for SettingsLimits {
    fn default() -> Self {
        Self {
            segment_bytes_min: 1 << 20,
            minute_ms: 60_000,
            allows_tiny_share_groups: false,
            level: None,
        }
    }
}

impl Key {
    /// Validates `value` and returns its canonical form.
    ///
    /// # Errors
    /// [`SettingError::BadValue`], whose message lists the allowed values.
    pub fn check(&self, value: &str, limits: SettingsLimits) -> Result<String, SettingError> {
        let kind = match self.kind {
            Kind::Int { max, .. } if self.name.ends_with("segment.bytes") => Kind::Int {
                min: limits.segment_bytes_min,
                max,
            },
            Kind::Int { min: 1.., max }
                if limits.allows_tiny_share_groups && self.name.starts_with("group.share.") =>
            {
                Kind::Int { min: 1, max }
            }
            kind => kind,
        };
        let checked = match self.support {
            Support::Full | Support::NoEffect => kind.check(value),
            Support::Only(only) if kind.is_same(value, only) => Ok(only.to_owned()),
            Support::Only(only) => Err(BadValue::NotOnly {
                only,
                why: self.doc,
            }),
        };
        let checked = checked.and_then(|value| match ((self.level_of)(&value), limits.level) {
            (needed, Some(level)) if needed > level => Err(BadValue::NeedsLevel { needed, level }),
            _ => Ok(value),
        });
        checked.map_err(|why| SettingError::BadValue {
            key: self.name,
            value: shortened(self.kind.shown(value)),
            why,
        })
    }

    /// Validates `value` from the config file or command line and returns its canonical form.
    ///
    /// Returns `None`, meaning unset, for an empty value of a key without a default.
    ///
    /// # Errors
    /// [`SettingError::BadValue`], whose message lists the allowed values.
    pub fn check_static(
        &self,
        value: &str,
        limits: SettingsLimits,
    ) -> Result<Option<String>, SettingError> {
        if self.default.is_none() && value.trim().is_empty() {
            return Ok(None);
        }
        self.check(value, limits).map(Some)
    }

    /// The description for users, including any restriction.
    #[must_use]
    pub fn description(&self) -> Cow<'static, str> {
        match self.support {
            Support::Full => self.doc.into(),
            Support::NoEffect => format!("Has no effect: {}.", self.doc).into(),
            Support::Only(_) => format!("Cannot be changed: {}.", self.doc).into(),
        }
    }

    /// Whether `name` is this key's name or one of its aliases.
    #[must_use]
    pub fn has_name(&self, name: &str) -> bool {
        self.name == name || self.aliases.contains(&name)
    }
}

/// Truncates a client-supplied value for use in an error message.
fn shortened(value: &str) -> String {
    const SHOWN_CHARS_MAX: usize = 100;
    match value.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((cut, _)) => format!("{}...", &value[..cut]),
        None => value.to_owned(),
    }
}

/// Creates a table row: a dynamic setting without aliases or synonyms.
pub(super) const fn key(
    name: &'static str,
    kind: Kind,
    default: Option<&'static str>,
    doc: &'static str,
) -> Key {
    Key {
        name,
        aliases: &[],
        kind,
        default,
        update: Update::Dynamic,
        synonyms: &[],
        support: Support::Full,
        is_privileged: false,
        level_of: |_| ClusterLevel::FIRST,
        doc,
    }
}

impl Key {
    pub(super) const fn aliases(mut self, aliases: &'static [&'static str]) -> Self {
        self.aliases = aliases;
        self
    }

    pub(super) const fn synonyms(mut self, synonyms: &'static [Synonym]) -> Self {
        self.synonyms = synonyms;
        self
    }

    pub(super) const fn without_default(mut self) -> Self {
        self.default = None;
        self
    }

    pub(super) const fn level_of(mut self, level_of: fn(&str) -> ClusterLevel) -> Self {
        self.level_of = level_of;
        self
    }

    pub(super) const fn privileged(mut self) -> Self {
        self.is_privileged = true;
        self
    }

    pub(super) const fn at_start(mut self) -> Self {
        self.update = Update::AtStart;
        self
    }
}

pub(super) const fn bool() -> Kind {
    Kind::Bool
}

pub(super) const fn int(min: i64) -> Kind {
    Kind::Int {
        min,
        max: i32::MAX as i64,
    }
}

pub(super) const fn long(min: i64) -> Kind {
    Kind::Long { min, max: i64::MAX }
}

pub(super) const fn same(key: &'static str) -> Synonym {
    Synonym { key, factor: 1 }
}

pub(super) const fn scaled(key: &'static str, factor: i64) -> Synonym {
    Synonym { key, factor }
}
