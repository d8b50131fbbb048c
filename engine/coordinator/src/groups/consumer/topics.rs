//! The topics to which a group's members subscribe, resolved against the cluster's metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_types::TopicId;
use regex_lite::{Regex, RegexBuilder};

use super::Metadata;
use super::member::Consumer;

/// The limits of a regular expression as text and compiled. Matching takes time proportional to the
/// compiled size times the length of a name.
const REGEX_BYTES_MAX: usize = 4 << 10;
const REGEX_COMPILED_BYTES_MAX: usize = 128 << 10;

/// Compiles `pattern` so that it matches whole names; `None` if it is malformed or too large.
pub(super) fn compile(pattern: &str) -> Option<Regex> {
    if pattern.len() > REGEX_BYTES_MAX {
        return None;
    }
    let build = |pattern: &str| {
        let mut builder = RegexBuilder::new(pattern);
        builder.size_limit(REGEX_COMPILED_BYTES_MAX).build().ok()
    };
    // On its own first, or `a)|(b` would escape from the anchors.
    build(pattern)?;
    build(&format!("^(?:{pattern})$"))
}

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
            subscribed.extend(member.profile.topics.iter());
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
        let mut hash = Fnv::new();
        metadata.for_each_topic(&mut |name| hash.add(name.as_bytes()));
        if std::mem::replace(&mut self.all_names_hash, hash.0) != hash.0 {
            known.clear();
        }
        for pattern in patterns {
            let matches = known.remove(pattern).unwrap_or_else(|| {
                let mut names = Vec::new();
                if let Some(regex) = compile(pattern) {
                    metadata.for_each_topic(&mut |name| {
                        if regex.is_match(name) {
                            names.push(Arc::from(name));
                        }
                    });
                }
                let denied = Arc::default();
                Matches { names, denied }
            });
            self.regexes.insert(Arc::clone(pattern), matches);
        }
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
