//! Looks up the remote topics that the sender needs, and creates the missing ones.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_protocol_admin::links::LinkProblem;
use highwater_protocol_admin::sites::{DescribeRouting, Routing};
use highwater_protocol_peer::PeerRejection;
use highwater_runtime::interval;
use highwater_types::{ClusterLevel, PlacementRules, TopicId};

use super::{Call, Event, Session};
use crate::push::admin::{self, NewTopic, Unusable};
use crate::push::limits::Limit;
use crate::push::placement::ParsedRules;
use crate::push::produce::ALLOW_PUBLISHING;
use crate::push::sender::Sender;
use crate::push::target::{NO_LEADER, RemoteTopic};
use crate::remote::{Remote, RemoteError, RemoteView, call_admin};

/// While records flow, added partitions are noticed within this time.
const METADATA_AGE_MAX: Duration = Duration::from_secs(30);

/// What one refresh is for.
pub(in crate::push) struct Lookup {
    /// By their own remote topics: the local ones, and whether each stores MQTT messages.
    local: BTreeMap<RemoteTopic, (TopicId, bool)>,
    /// The remote topics with their names.
    remote: Vec<(RemoteTopic, String)>,
    /// The names about which the other cluster's rules are asked, if any.
    routed: Vec<String>,
    /// Those of them that the link creates if they are missing, because they have its prefix.
    created: BTreeSet<String>,
}

/// Where the other cluster stores MQTT messages.
pub(in crate::push) enum RemoteRouting {
    /// It is no Highwater of level 3, or was not asked.
    Absent,
    Known(Routing),
    /// The MQTT messages must wait.
    Failed(LinkProblem),
}

/// Asks for the routing, and then for the metadata of the topics that it does not have.
async fn look_up(
    remote: &Remote,
    lookup: &Lookup,
) -> Result<(RemoteView, RemoteRouting), RemoteError> {
    let mut names = BTreeSet::from_iter(lookup.remote.iter().map(|(_, name)| name.clone()));
    let mut routing = RemoteRouting::Absent;
    if !lookup.routed.is_empty() {
        let connection = remote
            .refresh(Some(&[]), false)
            .await?
            .client
            .any_connection()
            .await?;
        let topics = lookup.routed.clone();
        routing = match call_admin(&connection, &DescribeRouting { topics }).await? {
            Ok(known) => {
                for topic in &known.topics {
                    names.remove(&topic.name);
                }
                RemoteRouting::Known(known)
            }
            Err(PeerRejection::Unsupported) => RemoteRouting::Absent,
            Err(PeerRejection::Denied(_)) => RemoteRouting::Failed(LinkProblem::lasting(format!(
                "the other cluster accepts no MQTT message. {ALLOW_PUBLISHING}"
            ))),
            Err(rejection) => RemoteRouting::Failed(LinkProblem::passing(rejection.to_string())),
        };
    }
    if let RemoteRouting::Known(known) = &routing {
        // Metadata would log a denial for each, and is needed only to create one.
        let is_created = |name: &String| lookup.created.contains(name);
        names.retain(|name| {
            !known.missing.contains(name) || is_created(name) || !lookup.routed.contains(name)
        });
    }
    Ok((
        remote.refresh(Some(&Vec::from_iter(names)), false).await?,
        routing,
    ))
}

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
        let lookup = self.lookup(sender, names);
        self.creation_problems
            .retain(|id, _| names.contains_key(id));
        let remote = Rc::clone(&self.remote);
        self.spawn(async move {
            let result = look_up(&remote, &lookup).await;
            Event::Refreshed(lookup, result)
        });
        None
    }

    fn lookup(&self, sender: &mut Sender, names: &BTreeMap<TopicId, String>) -> Lookup {
        let state = self.context.broker.metadata().state();
        let has_rules = self.context.broker.level() >= ClusterLevel::SITES;
        let stores_mqtt = |id| has_rules && state.mapping().rules().stores_in(&names[&id]);
        let local = sender
            .local_topics()
            .map(|(id, own)| (own, (id, stores_mqtt(id))));
        let local = BTreeMap::from_iter(local);
        let needed = sender.begin_metadata().into_iter();
        let remote =
            Vec::from_iter(needed.map(|topic| (topic, sender.remote_names.name(topic).to_owned())));
        // A topic without a local one is from the rules of the other cluster.
        let routed = remote
            .iter()
            .filter(|(topic, _)| local.get(topic).is_none_or(|it| it.1));
        let has_prefix = |(topic, name): &&(RemoteTopic, String)| {
            local.get(topic).is_some_and(|(id, _)| names[id] != *name)
        };
        Lookup {
            created: routed
                .clone()
                .filter(has_prefix)
                .map(|(_, name)| name.clone())
                .collect(),
            routed: routed.map(|(_, name)| name.clone()).collect(),
            local,
            remote,
        }
    }

    /// Sets the rules of the local topics, and the remote topics that the routing has. Returns the other
    /// remote topics, which are in the metadata.
    fn apply_routing(
        &self,
        lookup: Lookup,
        routing: RemoteRouting,
        sender: &mut Sender,
        now: Duration,
    ) -> Vec<(RemoteTopic, Option<TopicId>, String)> {
        let own_rules =
            ParsedRules::local(self.context.broker.metadata().state().mapping().rules());
        let (known, rules) = match routing {
            RemoteRouting::Absent => (None, Ok(Arc::clone(&own_rules))),
            RemoteRouting::Failed(problem) => (None, Err(problem)),
            RemoteRouting::Known(known) => {
                let rules = ParsedRules::parse(PlacementRules {
                    text: known.rules.clone(),
                    routing_epoch: Some(known.epoch),
                    topics: known.targets.clone(),
                });
                let why =
                    "the other cluster lacks a topic of its mapping rules, or has a newer release";
                (Some(known), rules.ok_or_else(|| LinkProblem::passing(why)))
            }
        };
        let topics = known.iter().flat_map(|it| &it.topics);
        for topic in topics.clone() {
            let leaders =
                (topic.leaders.iter()).map(|it| it.map_or(NO_LEADER, |id| id.0.cast_signed()));
            let number = sender.remote_names.number(&topic.name);
            sender.set_topic(number, topic.id.uuid(), leaders.collect(), now);
        }
        let mut others = Vec::new();
        for (topic, name) in lookup.remote {
            let local = lookup.local.get(&topic).copied();
            let is_mqtt_there = topics.clone().any(|it| it.name == name);
            let is_gone = known.as_ref().is_some_and(|it| it.missing.contains(&name))
                && !lookup.created.contains(&name)
                && local.is_none_or(|(_, stores_mqtt)| stores_mqtt);
            match (local, &rules) {
                (Some((id, false)), _) => sender.set_rules(id, None),
                (_, Err(problem)) => {
                    sender.fail_topic(topic, problem.clone(), now);
                    continue;
                }
                (Some((id, true)), Ok(rules)) => {
                    let applied = if is_mqtt_there || is_gone {
                        rules
                    } else {
                        &own_rules
                    };
                    sender.set_rules(id, Some(Arc::clone(applied)));
                }
                (None, Ok(_)) => {}
            }
            if is_gone {
                sender.abandon_topic(topic, now);
            } else if !is_mqtt_there {
                others.push((topic, local.map(|(id, _)| id), name));
            }
        }
        others
    }

    pub(super) fn on_refreshed(
        &mut self,
        lookup: Lookup,
        result: Result<(RemoteView, RemoteRouting), RemoteError>,
        sender: &mut Sender,
        now: Duration,
    ) {
        self.refreshed_at = result.is_ok().then_some(now);
        let (view, routing) = match result {
            Ok(result) => result,
            Err(error) => return self.metadata.fail(error.to_string(), now),
        };
        self.client = Some(Rc::clone(&view.client));
        self.metadata = Call::new();
        if !lookup.remote.is_empty() {
            self.metadata.not_before = now + interval::TICK;
        }
        let mut missing = Vec::new();
        for (number, local, name) in self.apply_routing(lookup, routing, sender, now) {
            match (admin::usable(&name, view.cluster.topics.get(&name)), local) {
                (Ok(topic), _) => {
                    local.and_then(|id| self.creation_problems.remove(&id));
                    let partitions = topic.partitions.iter();
                    let leaders = partitions.map(|partition| partition.leader.max(NO_LEADER));
                    sender.set_topic(number, topic.id, leaders.collect(), now);
                }
                (Err(Unusable::Failed(problem)), _) => _ = sender.fail_topic(number, problem, now),
                (Err(Unusable::Missing), None) => sender.abandon_topic(number, now),
                (Err(Unusable::Missing), Some(id)) => {
                    let problem = self.creation_problems.get(&id).cloned();
                    let problem = problem.unwrap_or_else(|| {
                        LinkProblem::passing(format!("creating {name} in the other cluster"))
                    });
                    if sender.fail_topic(number, problem, now) {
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
