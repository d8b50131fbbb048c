//! Looks up the remote topics that the sender needs, and creates the missing ones.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_admin::links::LinkProblem;
use highwater_runtime::interval;
use highwater_types::TopicId;

use super::{Call, Event, Session};
use crate::push::admin::{self, NewTopic, Unusable};
use crate::push::limits::Limit;
use crate::push::sender::Sender;
use crate::push::target::NO_LEADER;
use crate::remote::{RemoteError, RemoteView};

/// While records flow, added partitions are noticed within this time.
const METADATA_AGE_MAX: Duration = Duration::from_secs(30);

impl Session {
    pub(super) fn refresh_if_old(&self, sender: &mut Sender, now: Duration) {
        if !self.metadata.is_running
            && self
                .refreshed_at
                .is_some_and(|at| now >= at + METADATA_AGE_MAX)
        {
            sender.request_metadata(now);
        }
    }

    /// Fetches the metadata if that is due, or else returns when it will be.
    pub(super) fn refresh(
        &mut self,
        sender: &mut Sender,
        names: &BTreeMap<TopicId, String>,
        now: Duration,
    ) -> Option<Duration> {
        let wanted_at = match self.refreshed_at {
            _ if self.metadata.is_running => return None,
            Some(_) => sender.metadata_at()?,
            None => now,
        };
        let at = wanted_at.max(self.metadata.not_before);
        if now < at {
            return Some(at);
        }
        self.metadata.is_running = true;
        sender.begin_metadata();
        let topics = sender
            .topics()
            .map(|id| (id, self.remote_name(&names[&id])));
        let topics = Vec::from_iter(topics);
        self.creation_problems
            .retain(|id, _| names.contains_key(id));
        let remote = Rc::clone(&self.remote);
        self.spawn(async move {
            let names = Vec::from_iter(topics.iter().map(|(_, name)| name.clone()));
            Event::Refreshed(topics, remote.refresh(Some(&names), false).await)
        });
        None
    }

    pub(super) fn on_refreshed(
        &mut self,
        topics: Vec<(TopicId, String)>,
        result: Result<RemoteView, RemoteError>,
        sender: &mut Sender,
        now: Duration,
    ) {
        self.refreshed_at = result.is_ok().then_some(now);
        let view = match result {
            Ok(view) => view,
            Err(error) => return self.metadata.fail(error.to_string(), now),
        };
        self.client = Some(Rc::clone(&view.client));
        self.metadata = Call::new();
        if !topics.is_empty() {
            self.metadata.not_before = now + interval::TICK;
        }
        let mut missing = Vec::new();
        for (id, name) in topics {
            match admin::usable(&name, view.cluster.topics.get(&name)) {
                Ok(topic) => {
                    self.creation_problems.remove(&id);
                    let partitions = topic.partitions.iter();
                    let leaders = partitions.map(|partition| partition.leader.max(NO_LEADER));
                    sender.set_topic(id, topic.id, leaders.collect(), now);
                }
                Err(Unusable::Failed(problem)) => _ = sender.fail_topic(id, problem, now),
                Err(Unusable::Missing) => {
                    let problem = self.creation_problems.get(&id).cloned();
                    let problem = problem.unwrap_or_else(|| {
                        LinkProblem::passing(format!("creating {name} in the other cluster"))
                    });
                    if sender.fail_topic(id, problem, now) {
                        missing.extend(self.new_topic(id, name));
                    }
                }
            }
        }
        if !missing.is_empty() && !std::mem::replace(&mut self.is_creating, true) {
            self.context.runtime().mark("link.push-topic-created");
            let remote = Rc::clone(&self.remote);
            self.spawn(
                async move { Event::Created(admin::create(&remote, &view, &missing).await) },
            );
        }
    }

    fn new_topic(&self, id: TopicId, name: String) -> Option<NewTopic> {
        let metadata = self.context.broker.metadata();
        let state = metadata.state();
        let topic = state.topic_by_id(id)?;
        let settings = metadata.topic_settings(topic);
        let policy = settings.cleanup_policy;
        Some(NewTopic {
            id,
            name,
            partition_count: topic.partitions.len(),
            batch_bytes_max: settings.batch_bytes_max,
            limits: Limit::all_of(&settings),
            cleanup_policy: match (policy.compact, policy.delete) {
                (true, true) => "compact,delete",
                (true, false) => "compact",
                (false, _) => "delete",
            },
        })
    }
}
