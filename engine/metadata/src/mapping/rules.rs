//! The ordered rules of `mqtt.mapping.rules`, and their text form.
//!
//! ```text
//! rules = rule, rule, ...
//! rule  = FILTER -> TOPIC [hash LEVEL LEVEL ...]  |  PREFIX <- TOPIC
//! ```
//! In a filter or prefix, `%20`, `%2C` and `%25` stand for a space, a comma and `%`.

use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, LazyLock};

use super::{MESSAGES_TOPIC, PRESENCE_PREFIX, filter};
use crate::state::{PRESENCE_TOPIC, check_topic_name};

/// Every publish is compared with the rules in turn.
const RULES_MAX: usize = 256;

/// Limit on the text of all rules. Kafka's protocol limits a setting to 32,767 bytes.
const TEXT_BYTES_MAX: usize = 16 << 10;

/// The highest level that a rule can hash.
const HASHED_LEVEL_MAX: u32 = u32::BITS;

/// Sparkplug B names are `spBv1.0/GROUP/TYPE/EDGE_NODE[/DEVICE]`, and all messages of an edge node
/// share one sequence number. So levels 2 and 4 are hashed, unless a rule has levels of its own.
const SPARKPLUG_PREFIX: &str = "spBv1.0/";
const SPARKPLUG_LEVELS: u32 = 0b1010;

/// The only names under `$SYS` to which clients publish: those of mosquitto's bridges.
const BRIDGE_STATE: &str = "$SYS/broker/connection/+/state";

/// `%` comes first, so that encoding does not encode its own output.
const ESCAPES: [(&str, &str); 3] = [("%", "%25"), (" ", "%20"), (",", "%2C")];

/// The built-in rule that exposes the presence records. No other rule can match its names.
static PRESENCE: LazyLock<Rule> = LazyLock::new(|| Rule {
    filter: format!("{PRESENCE_PREFIX}/#"),
    topic: PRESENCE_TOPIC.into(),
    hashed_levels: 0,
    is_exposure: true,
});

/// Maps the MQTT topic names that match a filter to one Kafka topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    filter: String,
    topic: Arc<str>,
    /// Bit `n - 1` is set if level `n` is hashed; 0 hashes the whole name.
    hashed_levels: u32,
    is_exposure: bool,
}

/// Why rules are rejected. The operator must correct them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// The text is not a rule.
    #[error(
        "{0:?} is not a rule such as \"sensors/# -> sensors\", \"a/+/# -> a hash 2\" or \
         \"kafka <- orders\""
    )]
    Syntax(String),
    /// The filter is invalid.
    #[error("{0:?} is not a topic filter: + must be a whole level, and # the whole last level")]
    Filter(String),
    /// The prefix is invalid.
    #[error("{0:?} is not a prefix: it must be a topic name without + and #")]
    Prefix(String),
    /// The filter or prefix starts with `$SYS`, `$share`, `$replay` or `$presence`.
    #[error("{0:?} cannot be mapped: $presence, $SYS, $share and $replay are reserved")]
    Reserved(String),
    /// The Kafka topic name is invalid.
    #[error(
        "{0:?} is not a Kafka topic name: use 1 to 249 of a-z, A-Z, 0-9, '.', '_' and '-', and \
         do not start with __"
    )]
    Topic(String),
    /// A hashed level is out of range.
    #[error("level {0} cannot be hashed: levels count from 1 to {HASHED_LEVEL_MAX}")]
    Level(u32),
    /// No name that matches the filter has a hashed level.
    #[error("level {level} cannot be hashed: names that match {filter:?} end at level {last}")]
    MissingLevel {
        /// The hashed level, counted from 1.
        level: u32,
        /// The filter, which has no `#`.
        filter: String,
        /// The number of levels of the filter.
        last: usize,
    },
    /// An earlier rule takes every name of a later one.
    #[error(
        "the rule for {later:?} would never apply, because the rule for {earlier:?} comes first"
    )]
    Unreachable {
        /// The filter of the earlier rule.
        earlier: String,
        /// The filter of the later rule.
        later: String,
    },
    /// A record would have two MQTT topic names.
    #[error("topic {topic} cannot both {uses}: an exposed topic can have no other rule")]
    ExposedTopicInUse {
        /// The Kafka topic.
        topic: Arc<str>,
        /// Its two uses, such as `be exposed as "x/a/#" and store the messages of "b/#"`.
        uses: String,
    },
    /// There are too many rules.
    #[error("the limit is {RULES_MAX} rules and {TEXT_BYTES_MAX} bytes")]
    TooMany,
}

impl Rule {
    /// A rule that stores the messages of `filter` in `topic`. The `hashed_levels` of the name,
    /// counted from 1, choose the partition; if there are none, the whole name does.
    ///
    /// # Errors
    /// [`RuleError`].
    pub fn store(filter: &str, topic: &str, hashed_levels: &[u32]) -> Result<Self, RuleError> {
        let is_unprintable = |character: char| {
            character.is_control() || character.is_whitespace() && character != ' '
        };
        if check_topic_name(topic).is_err() || topic.starts_with("__") {
            return Err(RuleError::Topic(topic.to_owned()));
        }
        if !filter::is_valid(filter) || filter.contains(is_unprintable) {
            return Err(RuleError::Filter(filter.to_owned()));
        }
        if filter::is_reserved(filter) || PRESENCE.covers(filter) {
            return Err(RuleError::Reserved(filter.to_owned()));
        }
        let last = filter.split('/').count();
        let is_missing = |level: u32| !filter.ends_with('#') && level as usize > last;
        let add = |bits: u32, &level: &u32| match level {
            _ if is_missing(level) => Err(RuleError::MissingLevel {
                level,
                filter: filter.to_owned(),
                last,
            }),
            1..=HASHED_LEVEL_MAX => Ok(bits | 1 << (level - 1)),
            _ => Err(RuleError::Level(level)),
        };
        Ok(Self {
            filter: filter.to_owned(),
            topic: topic.into(),
            hashed_levels: hashed_levels.iter().try_fold(0, add)?,
            is_exposure: false,
        })
    }

    /// A rule that shows the records of `topic` to subscribers as `prefix/topic/key`.
    ///
    /// # Errors
    /// [`RuleError`].
    pub fn expose(prefix: &str, topic: &str) -> Result<Self, RuleError> {
        if prefix.is_empty() || prefix.contains(['+', '#']) {
            return Err(RuleError::Prefix(prefix.to_owned()));
        }
        Ok(Self {
            is_exposure: true,
            ..Self::store(&format!("{prefix}/{topic}/#"), topic, &[])?
        })
    }

    /// The topic filter; `prefix/topic/#` for an exposed topic.
    #[must_use]
    pub fn filter(&self) -> &str {
        &self.filter
    }

    /// The Kafka topic.
    #[must_use]
    pub fn topic(&self) -> &Arc<str> {
        &self.topic
    }

    /// `prefix/topic`, if this rule exposes its topic.
    #[must_use]
    pub fn exposed_as(&self) -> Option<&str> {
        self.filter.strip_suffix("/#").filter(|_| self.is_exposure)
    }

    /// The hashed levels in ascending order, counted from 1.
    pub fn hashed_levels(&self) -> impl Iterator<Item = u32> {
        (1..=HASHED_LEVEL_MAX).filter(|level| self.hashed_levels >> (level - 1) & 1 != 0)
    }

    /// Whether this rule matches every topic name that `filter` matches.
    #[must_use]
    pub fn covers(&self, filter: &str) -> bool {
        filter::covers(&self.filter, filter)
    }
}

/// The bytes whose hash chooses the partition of `name` under `rule`, or under the catch-all rule:
/// the name, or those of the hashed levels that it has, joined by `/` in `buffer`.
pub fn partition_key<'a>(rule: Option<&Rule>, name: &'a str, buffer: &'a mut Vec<u8>) -> &'a [u8] {
    let hashed_levels = match rule.map_or(0, |rule| rule.hashed_levels) {
        0 if name.starts_with(SPARKPLUG_PREFIX) => SPARKPLUG_LEVELS,
        0 => return name.as_bytes(),
        levels => levels,
    };
    buffer.clear();
    for (level, bit) in name.split('/').zip(0..HASHED_LEVEL_MAX) {
        if hashed_levels >> bit & 1 != 0 {
            buffer.extend_from_slice(level.as_bytes());
            buffer.push(b'/');
        }
    }
    buffer.pop();
    buffer
}

impl FromStr for Rule {
    type Err = RuleError;

    fn from_str(text: &str) -> Result<Self, RuleError> {
        let syntax = || RuleError::Syntax(text.trim().to_owned());

        match text.split_whitespace().collect::<Vec<_>>()[..] {
            [prefix, "<-", topic] => Self::expose(&unescape(prefix), topic),
            [filter, "->", topic] => Self::store(&unescape(filter), topic, &[]),
            [filter, "->", topic, "hash", ref levels @ ..] if !levels.is_empty() => {
                let levels: Result<Vec<u32>, _> =
                    levels.iter().map(|level| level.parse()).collect();
                Self::store(&unescape(filter), topic, &levels.map_err(|_| syntax())?)
            }
            _ => Err(syntax()),
        }
    }
}

/// Replaces `%20`, `%2C` and `%25` in one word of a setting.
pub(crate) fn unescape(word: &str) -> String {
    let escapes = ESCAPES.iter().rev();
    escapes.fold(word.to_owned(), |text, (plain, code)| {
        text.replace(code, plain)
    })
}

/// `text` as one word of a mapping rule or of a bridge's definition.
#[must_use]
pub fn escape(text: &str) -> String {
    let encode = |text: String, (plain, code): &(&str, &str)| text.replace(plain, code);
    ESCAPES.iter().fold(text.to_owned(), encode)
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (word, arrow) = match self.exposed_as() {
            Some(name) => (name.rsplit_once('/').map_or(name, |parts| parts.0), "<-"),
            None => (self.filter(), "->"),
        };
        let word = escape(word);
        write!(f, "{word} {arrow} {}", self.topic)?;
        if self.hashed_levels != 0 {
            f.write_str(" hash")?;
        }
        self.hashed_levels()
            .try_for_each(|level| write!(f, " {level}"))
    }
}

/// Rules in order. The first match wins, and a name without a match maps to [`MESSAGES_TOPIC`].
/// Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules(Arc<[Rule]>);

impl Rules {
    /// Validates the combination of `rules`.
    ///
    /// # Errors
    /// [`RuleError`].
    pub fn new(rules: Vec<Rule>) -> Result<Self, RuleError> {
        let rules = Self(rules.into());
        if rules.0.len() > RULES_MAX || rules.to_string().len() > TEXT_BYTES_MAX {
            return Err(RuleError::TooMany);
        }
        for (at, rule) in rules.0.iter().enumerate() {
            if let Some(earlier) = rules.0[..at]
                .iter()
                .find(|other| other.covers(&rule.filter))
            {
                let (earlier, later) = (earlier.filter.clone(), rule.filter.clone());
                return Err(RuleError::Unreachable { earlier, later });
            }
            if rule.is_exposure {
                rules.check_exposure(rule)?;
            }
        }
        Ok(rules)
    }

    /// Checks that `exposure` is the only rule with its topic.
    fn check_exposure(&self, exposure: &Rule) -> Result<(), RuleError> {
        let is_other = |other: &&Rule| other.topic == exposure.topic && *other != exposure;
        let other_use = match self.0.iter().find(is_other) {
            Some(other) if other.is_exposure => format!("be exposed as {:?}", other.filter),
            Some(other) => format!("store the messages of {:?}", other.filter),
            None if *exposure.topic == *MESSAGES_TOPIC => {
                "store the messages that match no rule".to_owned()
            }
            None => return Ok(()),
        };
        Err(RuleError::ExposedTopicInUse {
            topic: Arc::clone(&exposure.topic),
            uses: format!("be exposed as {:?} and {other_use}", exposure.filter),
        })
    }

    /// The rules in order, without the catch-all rule.
    #[must_use]
    pub fn as_slice(&self) -> &[Rule] {
        &self.0
    }

    /// The first rule that matches the topic `name`; `None` stands for the catch-all rule.
    #[must_use]
    pub fn find(&self, name: &str) -> Option<&Rule> {
        if name.starts_with(PRESENCE_PREFIX) && PRESENCE.covers(name) {
            return Some(&PRESENCE);
        }
        self.0.iter().find(|rule| rule.covers(name))
    }

    /// The Kafka topic of the MQTT topic `name`.
    #[must_use]
    pub fn topic_of(&self, name: &str) -> &str {
        self.find(name).map_or(MESSAGES_TOPIC, |rule| &rule.topic)
    }

    /// The MQTT topic name under which the Kafka `topic` is exposed, if it is.
    #[must_use]
    pub fn exposed_as(&self, topic: &str) -> Option<&str> {
        self.with_built_in()
            .find(|rule| *rule.topic == *topic)?
            .exposed_as()
    }

    /// Whether a rule, or the catch-all rule, has the Kafka `topic`.
    #[must_use]
    pub fn uses(&self, topic: &str) -> bool {
        topic == MESSAGES_TOPIC || self.with_built_in().any(|rule| *rule.topic == *topic)
    }

    fn with_built_in(&self) -> impl Iterator<Item = &Rule> {
        self.0.iter().chain([&*PRESENCE])
    }

    /// Whether publishes are stored in the Kafka `topic`.
    #[must_use]
    pub fn stores_in(&self, topic: &str) -> bool {
        self.uses(topic) && self.exposed_as(topic).is_none()
    }

    /// The old and the new rule of the topic names if `next` replaces these rules; `None` stands for
    /// the catch-all rule. Errs towards more pairs.
    #[must_use]
    pub fn transitions<'a>(&'a self, next: &'a Self) -> Vec<[Option<&'a Rule>; 2]> {
        let is_shadowed = |rule: Option<&Rule>, earlier: &[Rule]| {
            rule.is_some_and(|rule| earlier.iter().any(|other| other.covers(rule.filter())))
        };
        let mut pairs = Vec::new();
        for old_at in 0..=self.0.len() {
            for new_at in 0..=next.0.len() {
                let from = self.0.get(old_at);
                let to = next.0.get(new_at);
                let both = from.zip(to);
                if both.is_none_or(|(a, b)| filter::overlaps(a.filter(), b.filter()))
                    && !is_shadowed(from, &next.0[..new_at])
                    && !is_shadowed(to, &self.0[..old_at])
                {
                    pairs.push([from, to]);
                }
            }
        }
        pairs
    }

    /// The rules that decide which names map to `topic`.
    #[must_use]
    pub fn deciding(&self, topic: &str) -> &[Rule] {
        let last = self.0.iter().rposition(|rule| *rule.topic == *topic);
        match topic {
            MESSAGES_TOPIC => &self.0,
            _ => &self.0[..last.map_or(0, |at| at + 1)],
        }
    }

    /// Whether a name that matches `filter` may map to `topic`. Errs towards `true`.
    pub(super) fn may_map(&self, filter: &str, topic: &str) -> bool {
        for rule in self.with_built_in() {
            if *rule.topic == *topic && filter::overlaps(&rule.filter, filter) {
                return true;
            }
            if rule.covers(filter) {
                return false;
            }
        }
        let is_stored = !filter::is_reserved(filter) || filter::overlaps(BRIDGE_STATE, filter);
        topic == MESSAGES_TOPIC && is_stored
    }
}

impl FromStr for Rules {
    type Err = RuleError;

    fn from_str(text: &str) -> Result<Self, RuleError> {
        let rules = text.split(',').filter(|entry| !entry.trim().is_empty());
        let rules = rules.take(RULES_MAX + 1).map(str::parse);
        Self::new(rules.collect::<Result<_, _>>()?)
    }
}

impl fmt::Display for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rules: Vec<String> = self.0.iter().map(Rule::to_string).collect();
        f.write_str(&rules.join(","))
    }
}
