//! The topics to which a group's members subscribe, resolved against the cluster's metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_types::TopicId;

use super::Metadata;
use super::member::{Consumer, Profile};
use crate::pattern::{Budget, Pattern, TooComplex};

/// The memory that a group needs for each subscribed partition (its owner and its place in the
/// target assignment), and for each subscribed topic and each match besides the name.
pub(super) const PARTITION_BYTES: usize = 160;
const TOPIC_BYTES: usize = 512;
const MATCH_BYTES: usize = 48;

/// A 64-bit FNV-1a hash. It is stored in records, so it must not depend on the release.
pub(super) struct Fnv(pub(super) u64);

impl Fnv {
    pub(super) fn new() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }

    /// Adds `bytes` and a terminator that UTF-8 does not contain.
    pub(super) fn add(&mut self, bytes: &[u8]) {
        for byte in bytes.iter().chain(&[0xff]) {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        }
    }
}

/// The topics that one regular expression matches, regardless of ACLs.
#[derive(Debug)]
struct Matches {
    /// `None` if a stored expression no longer compiles; it then matches nothing.
    pattern: Option<Pattern>,
    names: Vec<Arc<str>>,
    /// The latest result of [`Topics::denied`], which members with equal rights share.
    denied: Arc<BTreeSet<Arc<str>>>,
}

/// A cache of the subscribed topics that exist. It is not stored.
#[derive(Debug, Default)]
pub(super) struct Topics {
    /// The metadata version of the cache; `None` if a subscription has changed since.
    version: Option<u64>,
    /// Increases with each refresh.
    pub(super) revision: u64,
    ids: BTreeMap<Arc<str>, TopicId>,
    pub(super) names: BTreeMap<TopicId, Arc<str>>,
    pub(super) partition_counts: BTreeMap<TopicId, u32>,
    regexes: BTreeMap<Arc<str>, Matches>,
    /// The hash of the names of all topics against which `regexes` were matched.
    all_names_hash: u64,
}

impl Topics {
    pub(super) fn invalidate(&mut self) {
        self.version = None;
    }

    /// Whether the cache reflects `metadata`, or a later version that another request brought.
    pub(super) fn is_current(&self, metadata: &dyn Metadata) -> bool {
        self.version.is_some_and(|own| own >= metadata.version())
    }

    /// Estimates the memory of this cache and of the assignments after a refresh for `profiles`,
    /// without allocating that memory. May stop early with a result above `bytes_max`.
    pub(super) fn bytes<'a>(
        &self,
        metadata: &dyn Metadata,
        profiles: impl Iterator<Item = &'a Profile>,
        bytes_max: usize,
    ) -> Result<usize, TooComplex> {
        let mut counted = BTreeSet::new();
        let mut topic_bytes = |name: &str| {
            let topic = metadata.topic(name).filter(|(id, _)| counted.insert(*id));
            topic.map_or(0, |(_, count)| {
                TOPIC_BYTES + name.len() + count as usize * PARTITION_BYTES
            })
        };
        let mut bytes = 0;
        let mut texts = BTreeSet::new();
        for profile in profiles {
            bytes += profile
                .topics
                .iter()
                .map(|it| topic_bytes(it))
                .sum::<usize>();
            texts.extend(&profile.regex);
        }
        if texts.is_empty() {
            return Ok(bytes);
        }
        let (hash, mut budget) = hash_and_budget(metadata);
        for text in texts {
            if bytes > bytes_max {
                break;
            }
            let known = self.regexes.get(text);
            let compiled = known.is_none().then(|| Pattern::compile(text)).flatten();
            let Some(pattern) = self.pattern(text).or(compiled.as_ref()) else {
                continue;
            };
            bytes += pattern.bytes();
            let mut add = |name: &str| bytes += MATCH_BYTES + name.len() + topic_bytes(name);
            match known.filter(|_| hash == self.all_names_hash) {
                Some(matches) => matches.names.iter().for_each(|name| add(name)),
                None => for_each_match(pattern, metadata, &mut budget, &mut add)?,
            }
        }
        Ok(bytes)
    }

    /// Resolves the subscriptions of `members`, and adds the result to `hash`.
    pub(super) fn refresh(
        &mut self,
        metadata: &dyn Metadata,
        members: &BTreeMap<Arc<str>, Consumer>,
        hash: &mut Fnv,
    ) {
        self.version = Some(metadata.version());
        self.revision += 1;
        self.match_regexes(metadata, members);
        let mut subscribed = BTreeSet::new();
        for member in members.values() {
            let names = member.profile.topics.iter();
            subscribed.extend(names.filter(|it| metadata.topic(it).is_some()));
        }
        for matches in self.regexes.values() {
            subscribed.extend(matches.names.iter());
        }
        self.ids.clear();
        self.names.clear();
        self.partition_counts.clear();
        for name in subscribed {
            if let Some((id, partition_count)) = metadata.topic(name) {
                self.ids.insert(Arc::clone(name), id);
                self.names.insert(id, Arc::clone(name));
                self.partition_counts.insert(id, partition_count);
                hash.add(&id.0);
                hash.add(&partition_count.to_be_bytes());
            }
        }
    }

    /// Updates `regexes`. Most metadata changes leave the topic names alone, and cost no matching.
    fn match_regexes(&mut self, metadata: &dyn Metadata, members: &BTreeMap<Arc<str>, Consumer>) {
        let mut known = std::mem::take(&mut self.regexes);
        let patterns = patterns(members);
        if patterns.is_empty() {
            return;
        }
        let (hash, mut budget) = hash_and_budget(metadata);
        let names_changed = std::mem::replace(&mut self.all_names_hash, hash) != hash;
        for text in patterns {
            let is_stale = names_changed || !known.contains_key(text);
            let mut matches = known.remove(text).unwrap_or_else(|| Matches {
                pattern: Pattern::compile(text),
                names: Vec::new(),
                denied: Arc::default(),
            });
            if is_stale && let Some(pattern) = &matches.pattern {
                let mut names = Vec::new();
                let add = &mut |name: &str| names.push(Arc::from(name));
                if for_each_match(pattern, metadata, &mut budget, add).is_ok() {
                    matches.names = names;
                } else {
                    // The next heartbeat matches again, and gets the error.
                    self.version = None;
                    self.all_names_hash = 0;
                }
            }
            self.regexes.insert(Arc::clone(text), matches);
        }
    }

    /// Returns the compiled form of `text`, if a member had it at the last refresh.
    pub(super) fn pattern(&self, text: &str) -> Option<&Pattern> {
        self.regexes.get(text)?.pattern.as_ref()
    }

    /// Returns the topics that match `pattern` and that the requester may not DESCRIBE.
    pub(super) fn denied(
        &mut self,
        metadata: &dyn Metadata,
        pattern: Option<&Arc<str>>,
    ) -> Arc<BTreeSet<Arc<str>>> {
        let Some(matches) = pattern.and_then(|pattern| self.regexes.get_mut(pattern)) else {
            return Arc::default();
        };
        let names = matches.names.iter();
        let denied = names.filter(|name| !metadata.may_describe(name));
        let denied: BTreeSet<Arc<str>> = denied.cloned().collect();
        if *matches.denied != denied {
            matches.denied = Arc::new(denied);
        }
        Arc::clone(&matches.denied)
    }

    /// Returns the existing topics to which `member` subscribes.
    pub(super) fn subscribed_by(&self, member: &Consumer) -> BTreeSet<TopicId> {
        let pattern = member.profile.regex.as_ref();
        let matches = pattern.and_then(|pattern| self.regexes.get(pattern));
        let matched = matches.into_iter().flat_map(|matches| &matches.names);
        let allowed = matched.filter(|name| !member.denied.contains(*name));
        let names = member.profile.topics.iter().chain(allowed);
        names
            .filter_map(|name| self.ids.get(name).copied())
            .collect()
    }
}

/// Returns the distinct regular expressions of `members`.
pub(super) fn patterns(members: &BTreeMap<Arc<str>, Consumer>) -> BTreeSet<&Arc<str>> {
    let members = members.values();
    members.filter_map(|it| it.profile.regex.as_ref()).collect()
}

/// The hash of all topic names, and the budget for matching all expressions of a group against them.
fn hash_and_budget(metadata: &dyn Metadata) -> (u64, Budget) {
    let mut hash = Fnv::new();
    let mut len = 0;
    metadata.for_each_topic(&mut |name| {
        hash.add(name.as_bytes());
        len += name.len();
    });
    (hash.0, Budget::for_names(len))
}

fn for_each_match(
    pattern: &Pattern,
    metadata: &dyn Metadata,
    budget: &mut Budget,
    visit: &mut dyn FnMut(&str),
) -> Result<(), TooComplex> {
    let mut matcher = pattern.matcher(budget);
    let mut result = Ok(());
    metadata.for_each_topic(
        &mut |name| match result.and_then(|()| matcher.is_match(name)) {
            Ok(true) => visit(name),
            Ok(false) => {}
            Err(error) => result = Err(error),
        },
    );
    result
}
