//! Counts topic names and filters into one level of their tree, in bounded memory.

use std::collections::BTreeMap;

use bytes::Bytes;
use highwater_protocol_mqtt::topic;

use crate::delivery::Subscriber;
use crate::filter::{group_name, topic_filter};
use crate::peer::{TreeChild, TreeLevel, TreeQuery, TreeSubscriber};

/// The maximum number of subscribers of one filter in a response.
const SUBSCRIBERS_MAX: usize = 1_000;

/// Keeps the first `limit` children. Names may be added in any order: a child that is evicted is
/// never among the first again, so the counts of the others are exact.
pub(crate) struct LevelBuilder<'q> {
    query: &'q TreeQuery,
    children: BTreeMap<String, TreeChild>,
    subscribers: Vec<TreeSubscriber>,
    pub(crate) message: Option<Bytes>,
    pub(crate) is_partial: bool,
}

/// Where a name is, if it matters to the level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place<'n> {
    /// It equals the path.
    Parent,
    /// It is this child.
    Child(&'n str),
    /// It is below this child.
    Below(&'n str),
}

impl<'q> LevelBuilder<'q> {
    pub(crate) fn new(query: &'q TreeQuery) -> Self {
        Self {
            query,
            children: BTreeMap::new(),
            subscribers: Vec::new(),
            message: None,
            is_partial: false,
        }
    }

    fn place<'n>(&self, name: &'n str) -> Option<Place<'n>> {
        let rest = match self.query.path.as_deref() {
            Some(path) if path == name => return Some(Place::Parent),
            Some(path) => name.strip_prefix(path)?.strip_prefix('/')?,
            None => name,
        };
        let (level, place) = match rest.split_once('/') {
            Some((level, _)) => (level, Place::Below(level)),
            None => (rest, Place::Child(rest)),
        };
        let is_full = self.children.len() >= self.query.limit as usize;
        let last = self.children.last_key_value().filter(|_| is_full);
        let is_in_page = Some(level) > self.query.after.as_deref()
            && last.is_none_or(|(last, _)| level <= last.as_str());
        is_in_page.then_some(place)
    }

    /// Adds `more` to the child `level`.
    fn add(&mut self, level: &str, more: TreeChild) {
        let Some(child) = self.children.get_mut(level) else {
            self.children.insert(level.to_owned(), more);
            if self.children.len() > self.query.limit as usize {
                self.children.pop_last();
            }
            return;
        };
        child.retained_count += more.retained_count;
        child.subscription_count += more.subscription_count;
        child.has_children |= more.has_children;
        child.preview = child.preview.take().or(more.preview);
    }

    fn add_subscriber(&mut self, subscriber: impl FnOnce() -> TreeSubscriber) {
        if self.subscribers.len() < SUBSCRIBERS_MAX {
            self.subscribers.push(subscriber())
        } else {
            self.is_partial = true
        }
    }

    /// Counts a retained message if it is in the level and `is_visible`, and returns its place.
    pub(crate) fn add_retained<'n>(
        &mut self,
        name: &'n str,
        is_visible: impl FnOnce() -> bool,
    ) -> Option<Place<'n>> {
        self.add_name(name, 1, is_visible)
    }

    /// Like [`LevelBuilder::add_retained`], for a name to which any message was published.
    pub(super) fn add_published<'n>(
        &mut self,
        name: &'n str,
        is_visible: impl FnOnce() -> bool,
    ) -> Option<Place<'n>> {
        self.add_name(name, 0, is_visible)
    }

    fn add_name<'n>(
        &mut self,
        name: &'n str,
        retained_count: u64,
        is_visible: impl FnOnce() -> bool,
    ) -> Option<Place<'n>> {
        let place = self.place(name).filter(|_| is_visible())?;
        if let Place::Child(level) | Place::Below(level) = place {
            let more = TreeChild {
                retained_count,
                has_children: matches!(place, Place::Below(_)),
                ..TreeChild::default()
            };
            self.add(level, more);
        }
        Some(place)
    }

    /// The child `level`, unless it was evicted.
    pub(crate) fn child(&mut self, level: &str) -> Option<&mut TreeChild> {
        self.children.get_mut(level)
    }

    /// Counts a subscription. A shared one is placed at the filter after its group.
    pub(super) fn add_subscription(
        &mut self,
        (client_id, user): (&str, &str),
        filter: &str,
        qos: u8,
    ) {
        let share = topic::is_shared(filter).then(|| group_name(filter));
        let filter = topic_filter(filter);
        match self.place(filter) {
            None => {}
            Some(Place::Parent) => self.add_subscriber(|| TreeSubscriber {
                client_id: client_id.to_owned(),
                user: user.to_owned(),
                qos,
                share: share.map(str::to_owned),
            }),
            Some(place @ (Place::Child(level) | Place::Below(level))) => {
                let more = TreeChild {
                    subscription_count: 1,
                    has_children: matches!(place, Place::Below(_)),
                    ..TreeChild::default()
                };
                self.add(level, more);
            }
        }
    }

    /// Counts the subscriptions of `session`. Returns their number plus one.
    pub(super) fn add_session(&mut self, session: &Subscriber) -> usize {
        let mut entries = 1;
        session.for_each_filter(&mut |filter, qos| {
            self.add_subscription(
                (&session.client_id, session.identity.user()),
                filter,
                qos.level(),
            );
            entries += 1;
        });
        entries
    }

    /// Adds the result of the same query on another core or broker.
    pub(super) fn merge(&mut self, other: TreeLevel) {
        for (level, child) in other.children {
            self.add(&level, child);
        }
        for subscriber in other.subscribers {
            self.add_subscriber(|| subscriber);
        }
        self.message = self.message.take().or(other.message);
        self.is_partial |= other.is_partial;
    }

    pub(super) fn finish(mut self) -> TreeLevel {
        self.subscribers.sort_unstable();
        TreeLevel {
            message: self.message,
            subscribers: self.subscribers,
            children: self.children.into_iter().collect(),
            is_partial: self.is_partial,
        }
    }
}
