//! Remembers, for the health check, why the controller rejected topics that the broker needs.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_metadata::{MetadataState, NewTopic};
use highwater_runtime::{Lock, Runtime, warn};

/// A rejection that is not repeated is forgotten after this long, because its cause may be gone.
const KEPT: Duration = Duration::from_secs(120);

/// The cause and the time of the last rejection, by topic name.
#[derive(Default)]
pub(crate) struct RejectedTopics(Lock<BTreeMap<String, (String, Duration)>>);

impl RejectedTopics {
    /// Records `why` the first of the missing `topics` was rejected, if they are all its own.
    pub(crate) fn record(
        &self,
        runtime: &Runtime,
        state: &MetadataState,
        topics: &[NewTopic],
        why: &str,
    ) {
        if topics
            .iter()
            .all(|topic| topic.creator.is_none() && state.is_required_topic(&topic.name))
            && let Some(NewTopic { name, .. }) = topics
                .iter()
                .find(|topic| state.topic(&topic.name).is_none())
        {
            let previous = self
                .0
                .lock()
                .insert(name.clone(), (why.to_owned(), runtime.mono()));
            if previous.is_none_or(|(_, at)| runtime.mono() >= at + KEPT) {
                warn!(runtime, topic = %name, "the broker needs the topic {name}, but cannot create it: {why}");
            }
        }
    }

    /// The names of the topics that are still needed and missing, each with the cause.
    pub(crate) fn current(
        &self,
        runtime: &Runtime,
        state: &MetadataState,
    ) -> Vec<(String, String)> {
        let mut all = self.0.lock();
        all.retain(|name, (_, at)| {
            runtime.mono() < *at + KEPT
                && state.is_required_topic(name)
                && state.topic(name).is_none()
        });
        all.iter()
            .map(|(name, (why, _))| (name.clone(), why.clone()))
            .collect()
    }
}
