//! The known readers that are behind retention, ordered by what they wait for.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};
use std::rc::Rc;
use std::sync::Arc;

use highwater_broker::access::Router;
use highwater_metadata::mapping::TopicHistory;
use highwater_types::{Offset, SessionKey, TopicIdPartition};

use super::rights::Rights;
use crate::context::MqttContext;
use crate::delivery::filtered;
use crate::mapping::offsets::StartOffsets;
use crate::unread::reader::{Awaits, Freshness, KnownReader, ReaderKind, for_each_page};

/// The index of a reader in [`Readers::all`].
pub(super) type ReaderId = usize;

/// The readers that wait for something below the offsets with which they were listed.
#[derive(Default)]
pub(super) struct Readers {
    pub(super) all: Vec<(SessionKey, ReaderKind)>,
    /// A trie would take a hundred times the memory for which an offline session is charged.
    by_filter: BTreeMap<Box<str>, Vec<Subscribed>>,
    references: BTreeSet<(TopicIdPartition, Offset, ReaderId)>,
    /// For each partition, the first offset that any of them may wait for.
    first_awaited: BTreeMap<TopicIdPartition, Offset>,
    rights: Option<Rights>,
    memory_len: usize,
}

/// One reader's subscription to a filter.
#[derive(Debug)]
pub(super) struct Subscribed {
    pub(super) reader: ReaderId,
    pub(super) starts: Rc<StartOffsets>,
    pub(super) awaits: Awaits,
    pub(super) no_local: bool,
}

/// A partition, the offset below which its readers matter, and the history of its topic.
type Horizon = (TopicIdPartition, Offset, Arc<TopicHistory>);

impl Readers {
    /// Lists the readers that are below `ends`. Returns `None` if a coordinator is unavailable.
    pub(super) async fn list(
        ctx: &MqttContext,
        router: &Router,
        ends: &StartOffsets,
        freshness: Freshness,
    ) -> Option<Self> {
        let state = ctx.broker.metadata().state();
        let horizons = ends
            .iter()
            .filter_map(|(key, end)| Some((key, end, state.topic_history(key.topic)?)));
        let horizons = Vec::from_iter(horizons);
        drop(state);
        let mut readers = Self::default();
        let add_page = async |page: Vec<KnownReader>| {
            page.into_iter()
                .for_each(|reader| readers.add(reader, &horizons));
        };
        for_each_page(ctx, router, freshness, add_page).await?;
        readers.rights = Rights::of(ctx, readers.all.iter().map(|(key, _)| key));
        Some(readers)
    }

    fn add(&mut self, reader: KnownReader, horizons: &[Horizon]) {
        let (id, before) = (self.all.len(), self.memory_len);
        for subscription in reader.subscriptions {
            let mut is_behind = false;
            for (partition, end, history) in horizons {
                let start = subscription.starts.of(*partition);
                if start < *end && filtered::may_match(history, &[&subscription.filter]) {
                    is_behind = true;
                    self.lower_first_awaited(*partition, start);
                }
            }
            if is_behind {
                self.memory_len +=
                    subscription.filter.len() + 2 * size_of::<(Box<str>, Subscribed)>();
                let subscribed = self.by_filter.entry(subscription.filter);
                subscribed
                    .or_insert_with(|| Vec::with_capacity(1))
                    .push(Subscribed {
                        reader: id,
                        starts: subscription.starts,
                        awaits: subscription.awaits,
                        no_local: subscription.no_local,
                    });
            }
        }
        for (partition, offset) in reader.references {
            let horizon = horizons.binary_search_by_key(&partition, |(key, ..)| *key);
            if horizon.is_ok_and(|at| offset < horizons[at].1) {
                self.memory_len += 2 * size_of::<(TopicIdPartition, Offset, ReaderId)>();
                self.references.insert((partition, offset, id));
                self.lower_first_awaited(partition, offset);
            }
        }
        if self.memory_len > before {
            self.memory_len += reader.key.as_str().len() + size_of::<KnownReader>();
            self.all.push((reader.key, reader.kind));
        }
    }

    /// Whether `reader` is a session that may not receive a message of `partition` with the topic `name`.
    pub(super) fn is_denied(
        &self,
        reader: ReaderId,
        partition: TopicIdPartition,
        name: &str,
    ) -> bool {
        let ((key, kind), rights) = (&self.all[reader], self.rights.as_ref());
        *kind == ReaderKind::Session
            && rights.is_some_and(|rights| rights.denies(key, name, partition.topic))
    }

    fn lower_first_awaited(&mut self, partition: TopicIdPartition, offset: Offset) {
        let first = self.first_awaited.entry(partition).or_insert(offset);
        *first = offset.min(*first);
    }

    /// The first offset of `partition` that any reader may wait for; `Offset::MAX` if there is none.
    pub(super) fn first_awaited(&self, partition: TopicIdPartition) -> Offset {
        let first = self.first_awaited.get(&partition);
        first.copied().unwrap_or(Offset::MAX)
    }

    /// An estimate.
    pub(super) fn memory_len(&self) -> usize {
        self.memory_len
    }

    pub(super) fn kind(&self, reader: ReaderId) -> &ReaderKind {
        &self.all[reader].1
    }

    pub(super) fn filters(&self) -> impl ExactSizeIterator<Item = (&str, &[Subscribed])> {
        self.by_filter
            .iter()
            .map(|(filter, all)| (&**filter, &all[..]))
    }

    /// The references to `offsets` of `partition`, in order.
    pub(super) fn references(
        &self,
        partition: TopicIdPartition,
        offsets: Range<Offset>,
    ) -> impl Iterator<Item = (Offset, ReaderId)> {
        let range = (partition, offsets.start, 0)..(partition, offsets.end.max(offsets.start), 0);
        self.references
            .range(range)
            .map(|(_, offset, reader)| (*offset, *reader))
    }

    /// The filters that match the topic `name`. Source: MQTT 5, 4.7.
    pub(super) fn matching<'a>(&'a self, name: &str, found: &mut Vec<(&'a str, &'a [Subscribed])>) {
        found.clear();
        self.match_below(&mut String::new(), name, found);
    }

    /// `prefix` has the levels of a filter that have matched, each with its `/`, and `rest` the
    /// remaining levels of the name.
    fn match_below<'a>(
        &'a self,
        prefix: &mut String,
        rest: &str,
        found: &mut Vec<(&'a str, &'a [Subscribed])>,
    ) {
        let get = |filter: &str| {
            let entry = self.by_filter.get_key_value(filter);
            entry.map(|(filter, all)| (&**filter, &all[..]))
        };
        let (level, below) = rest
            .split_once('/')
            .map_or((rest, None), |(level, below)| (level, Some(below)));
        let (len, allows_wildcard) = (prefix.len(), !prefix.is_empty() || !rest.starts_with('$'));
        for pattern in [level, "+", "#"]
            .into_iter()
            .take(if allows_wildcard { 3 } else { 1 })
        {
            prefix.push_str(pattern);
            match below {
                _ if pattern == "#" => found.extend(get(prefix)),
                None => {
                    found.extend(get(prefix));
                    prefix.push_str("/#");
                    found.extend(get(prefix));
                }
                Some(below) => {
                    prefix.push('/');
                    let from = (Bound::Included(prefix.as_str()), Bound::Unbounded);
                    let next = self.by_filter.range::<str, _>(from).next();
                    if next.is_some_and(|(filter, _)| filter.starts_with(prefix.as_str())) {
                        self.match_below(prefix, below, found);
                    }
                }
            }
            prefix.truncate(len);
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use highwater_protocol_mqtt::topic;
    use highwater_types::TopicId;

    use super::*;

    pub(in crate::unread::queue) const KEY: TopicIdPartition =
        TopicIdPartition::new(TopicId([1; 16]), 0);

    impl Readers {
        /// Adds a reader of `filter` from `start` on, with QoS 1.
        pub(in crate::unread::queue) fn with(
            mut self,
            kind: ReaderKind,
            filter: &str,
            start: u64,
        ) -> Self {
            self.by_filter
                .entry(filter.into())
                .or_default()
                .push(Subscribed {
                    reader: self.all.len(),
                    starts: Rc::new(StartOffsets::from_iter([(KEY, Offset(start))])),
                    awaits: Awaits {
                        acknowledged: true,
                        ..Awaits::default()
                    },
                    no_local: false,
                });
            self.all.push((SessionKey::internal(filter), kind));
            self
        }

        /// Gives the last reader a reference.
        pub(in crate::unread::queue) fn with_reference(mut self, offset: u64) -> Self {
            self.references
                .insert((KEY, Offset(offset), self.all.len() - 1));
            self
        }
    }

    /// All texts of one to three of `levels`.
    fn texts(levels: &[&str]) -> Vec<String> {
        let mut all = Vec::from_iter(levels.iter().map(|level| (*level).to_owned()));
        for _ in 0..2 {
            let longer = all
                .iter()
                .flat_map(|text| levels.iter().map(move |level| format!("{text}/{level}")));
            all.extend(Vec::from_iter(longer));
        }
        Vec::from_iter(BTreeSet::from_iter(all))
    }

    #[test]
    fn a_name_finds_exactly_the_filters_that_match_it() {
        let mut filters = texts(&["a", "a-", "", "$b", "+", "#"]);
        filters.retain(|filter| topic::is_valid_filter(filter));
        let add = |readers: Readers, filter: &String| readers.with(ReaderKind::Session, filter, 0);
        let (readers, mut found) = (filters.iter().fold(Readers::default(), add), Vec::new());
        for name in texts(&["a", "a-", "", "$b", "c"])
            .iter()
            .filter(|name| !name.is_empty())
        {
            readers.matching(name, &mut found);
            let mut matched = Vec::from_iter(found.iter().map(|(filter, _)| *filter));
            matched.sort_unstable();
            let expected = filters.iter().filter(|filter| topic::matches(filter, name));
            assert_eq!(matched, Vec::from_iter(expected), "{name}");
        }
    }
}
