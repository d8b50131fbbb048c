//! One round that gives this cluster the source's topics, partitions and settings.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::sync::Arc;

use highwater_broker::Broker;
use highwater_broker::access::message_topics;
use highwater_metadata::links::{LinkError, MirrorChange, MirrorError};
use highwater_metadata::settings::Configs;
use highwater_metadata::{CommitError, Topic};
use highwater_protocol_admin::links::LinkProblem;
use highwater_runtime::warn;
use highwater_types::{Link, LinkDirection, TopicId};

use super::mirrored_topics::{MirroredTopics, TopicFault, keys_of, source_topic};
use super::partitions::local_ends;
use super::settings::{self, LocalRules};
use super::source::shown;
use super::topic_plan::{Candidate, Local, mirrored_by, overrides_for, problem_of, stores_mqtt};
use crate::context::LinkContext;
use crate::pull::MISSED_TOMBSTONES;
use crate::remote::{Remote, RemoteError, RemoteView};

/// The topics in one commit, so that thousands do not delay the controller's other work.
const CHANGES_PER_COMMIT: usize = 100;

/// The problems of one round, by topic name.
pub(super) type Problems = BTreeMap<String, LinkProblem>;

pub(super) async fn round(context: &LinkContext, remote: &Remote) -> Result<(), String> {
    synchronize(context, remote).await.map(drop)
}

/// Returns the source's metadata, and the problems that it has reported.
pub(super) async fn synchronize(
    context: &LinkContext,
    remote: &Remote,
) -> Result<(RemoteView, Problems), String> {
    let view = discover(context, remote).await;
    let view = view.map_err(|error| error.to_string())?;
    let mut problems = Problems::new();
    let candidates = candidates(&context.broker, &view, &mut problems);
    let selects_nothing = candidates.is_empty() && problems.is_empty();
    let changes = plan(context, &view, candidates, &mut problems).await?;
    let changes = still_valid(remote, &view, changes, &mut problems).await;
    let changes = changes.map_err(|error| error.to_string())?;
    for changes in changes.chunks(CHANGES_PER_COMMIT) {
        let mut outcome = commit(context, &view.link, changes, &mut problems).await;
        if let Err(CommitError::NoMemory(_)) = outcome {
            context.runtime().mark("link.topics-exceed-memory");
            outcome = commit_each(context, &view.link, changes, &mut problems).await;
        }
        outcome.map_err(|error| format!("the mirrored topics cannot be changed: {error}"))?;
    }
    let reported = problems
        .iter()
        .map(|(name, problem)| (shown(name), problem.clone()));
    let mut reported = Vec::from_iter(reported);
    let state = context.broker.metadata().state();
    if selects_nothing && state.linked_topics(&view.link).next().is_none() {
        let why = "--topics selects no topic of the source. Check the patterns, and that the link's \
                   user may describe the topics there";
        let patterns = shown(&view.link.definition.topics.to_string());
        reported.push((patterns, LinkProblem::passing(why)));
    }
    context.status.set_topic_problems(reported);
    Ok((view, problems))
}

/// Whether the topics of `link` are not all written out.
pub(super) fn has_wildcards(link: &Link) -> bool {
    let mut patterns = link.definition.topics.including();
    patterns.any(|pattern| pattern.contains('*'))
}

/// The metadata of all selected and all mirrored topics. A list of all topics omits the denied ones, so
/// each known name that it lacks is requested.
pub(super) async fn discover(
    context: &LinkContext,
    remote: &Remote,
) -> Result<RemoteView, RemoteError> {
    let link = context.link().ok_or(LinkError::Changed)?;
    let mut names = BTreeSet::from_iter(link.definition.topics.literals().map(str::to_owned));
    let state = context.broker.metadata().state();
    names.extend(
        state
            .linked_topics(&link)
            .map(|topic| topic.name.to_string()),
    );
    drop(state);
    if !has_wildcards(&link) {
        return remote.refresh(Some(&Vec::from_iter(names)), false).await;
    }
    let mut view = remote.refresh(None, false).await?;
    names.retain(|name| !view.cluster.topics.contains_key(name));
    if !names.is_empty() {
        let others = remote.refresh(Some(&Vec::from_iter(names)), false).await?;
        view.cluster.topics.extend(others.cluster.topics);
    }
    Ok(view)
}

/// The topics of `view` that can be mirrored. The others are added to `problems`.
fn candidates(broker: &Broker, view: &RemoteView, problems: &mut Problems) -> Vec<Candidate> {
    let (state, link, cluster) = (broker.metadata().state(), &view.link, &view.cluster);
    let mirrored = MirroredTopics::of(&state, link.id);
    let is_asked_for =
        |name| (link.definition).would_mirror(name, message_topics::includes(broker, name));
    let mut candidates = Vec::new();
    for (name, listed) in &cluster.topics {
        let mirror = mirrored.get(name);
        let source = match mirror {
            Some(mirror) => mirror.source(cluster),
            None if listed.internal || !link.definition.selects_topic(name) => continue,
            None if !is_asked_for(name) => {
                problems.insert(name.clone(), stores_mqtt(name));
                continue;
            }
            None => source_topic(cluster, name),
        };
        let source = match source {
            Ok(source) => source,
            Err(fault) => {
                let problem = problem_of(&fault, mirror.is_some());
                problems.extend(problem.map(|problem| (name.clone(), problem)));
                continue;
            }
        };
        let owner_of = |topic: &Topic| state.links().get(state.links().mirror(topic.id)?.link);
        let local = match state
            .topic(name)
            .map(|topic| (Arc::clone(topic), owner_of(topic)))
        {
            None => Local::Missing,
            Some((topic, None)) => Local::Writable(topic),
            // With --keep-records or --keep-settings, it may have records that the source lacks.
            Some((topic, _))
                if mirror.is_some_and(|mirror| mirror.lacks_tombstones)
                    && link.definition.follows_source_retention()
                    && is_asked_for(name) =>
            {
                Local::Outdated(topic.id)
            }
            Some((topic, Some(owner))) if owner.id == link.id => Local::Mirrored(topic),
            Some((_, Some(owner))) => {
                problems.insert(name.clone(), mirrored_by(&owner.definition.name, name));
                continue;
            }
        };
        candidates.push(Candidate {
            name: name.clone(),
            source_id: TopicId::from_uuid(source.id),
            partition_count: u32::try_from(source.partitions.len()).unwrap_or(u32::MAX),
            local,
        });
    }
    candidates
}

/// The changes for `candidates`, each with the name of its topic.
async fn plan(
    context: &LinkContext,
    view: &RemoteView,
    candidates: Vec<Candidate>,
    problems: &mut Problems,
) -> Result<Vec<(String, MirrorChange)>, String> {
    let LinkDirection::Pull {
        follows_settings, ..
    } = view.link.definition.direction
    else {
        unreachable!("the direction of a link never changes")
    };
    let needs_settings = |candidate: &&Candidate| follows_settings || !candidate.is_mirrored();
    let names = candidates.iter().filter(needs_settings);
    let names = Vec::from_iter(names.map(|candidate| &*candidate.name));
    let described = settings::describe(&view.client, &names).await;
    let described = described.map_err(|error| error.to_string())?;
    let writable = candidates
        .iter()
        .filter_map(|candidate| match &candidate.local {
            Local::Writable(topic) => Some(keys_of(topic)),
            Local::Missing | Local::Mirrored(_) | Local::Outdated(_) => None,
        });
    let ends = local_ends(context, writable.flatten().collect()).await;

    let (broker, rules, mut changes) = (&context.broker, local_rules(context), Vec::new());
    for candidate in &candidates {
        let name = &candidate.name;
        if let Local::Writable(topic) = &candidate.local
            && let ends = Vec::from_iter(keys_of(topic).map(|key| Some(ends.get(&key)?.end)))
            && let Err(problem) =
                candidate.check_adoption(message_topics::includes(broker, name), &ends)
        {
            problems.insert(name.clone(), problem);
            continue;
        }
        let overrides = needs_settings(&candidate)
            .then(|| overrides_for(described.get(name), follows_settings, rules));
        match &overrides {
            Some(Err(problem)) => drop(problems.insert(name.clone(), problem.clone())),
            Some(Ok(overrides)) if !overrides.replaced.is_empty() => {
                let replaced = overrides.replaced.join(", ");
                let why = format!("settings that are not valid here were replaced: {replaced}");
                problems.insert(name.clone(), LinkProblem::passing(why));
            }
            _ => {}
        }
        let is_new = matches!(candidate.local, Local::Missing);
        let configs = if is_new && message_topics::includes(broker, name) {
            message_topics::new_topic(broker, name).configs
        } else {
            Vec::new()
        };
        let planned = candidate.changes(overrides.and_then(Result::ok).as_ref(), configs);
        changes.extend(planned.into_iter().map(|change| (name.clone(), change)));
    }
    Ok(changes)
}

fn local_rules(context: &LinkContext) -> LocalRules {
    let metadata = context.broker.metadata();
    let configs = [
        ("retention.budget.enable", "true"),
        ("cleanup.policy", "delete"),
    ];
    let configs = Configs::from(configs.map(|(key, value)| (key.to_owned(), value.to_owned())));
    LocalRules {
        limits: metadata.statics().limits(),
        has_budget: metadata
            .topic_settings(&Topic::with_configs(configs))
            .is_in_budget,
    }
}

/// DescribeConfigs goes by name, so it may have described a later topic than the one in `view`. Drops
/// the changes of such topics.
async fn still_valid(
    remote: &Remote,
    view: &RemoteView,
    mut changes: Vec<(String, MirrorChange)>,
    problems: &mut Problems,
) -> Result<Vec<(String, MirrorChange)>, RemoteError> {
    let mut names = Vec::from_iter(changes.iter().map(|(name, _)| name.clone()));
    names.dedup();
    if names.is_empty() {
        return Ok(changes);
    }
    let now = remote.refresh(Some(&names), false).await?.cluster;
    changes.retain(|(name, _)| {
        let id_in = |cluster| source_topic(cluster, name).map(|topic| topic.id).ok();
        let is_same = id_in(&now) == id_in(&view.cluster);
        if !is_same {
            let fault = TopicFault::Unavailable("the source's topic is changing".to_owned());
            problems.insert(name.clone(), LinkProblem::passing(fault.to_string()));
        }
        is_same
    });
    Ok(changes)
}

async fn commit(
    context: &LinkContext,
    link: &Link,
    changes: &[(String, MirrorChange)],
    problems: &mut Problems,
) -> Result<(), CommitError<LinkError>> {
    let unnamed = Vec::from_iter(changes.iter().map(|(_, change)| change.clone()));
    let results = context
        .broker
        .metadata()
        .change_mirrors(link, &unnamed)
        .await?;
    for ((name, change), result) in changes.iter().zip(results) {
        match (result, change) {
            (
                Ok(()),
                MirrorChange::Update {
                    adopts: Some(_), ..
                },
            ) => {
                context.runtime().mark("link.topic-adopted");
            }
            (Ok(()), MirrorChange::Delete(_)) => {
                context.runtime().mark("link.topic-copied-again");
                warn!(
                    context.runtime(),
                    "link {}: copying {name} again, because {MISSED_TOMBSTONES}", context.name
                );
                let why = "it is being copied again";
                problems.insert(name.clone(), LinkProblem::passing(why));
            }
            (Ok(()), _) => {}
            (Err(error), _) => drop(problems.insert(name.clone(), rejected(&error))),
        }
    }
    Ok(())
}

/// Commits as many of `changes` as fit into the memory.
async fn commit_each(
    context: &LinkContext,
    link: &Link,
    changes: &[(String, MirrorChange)],
    problems: &mut Problems,
) -> Result<(), CommitError<LinkError>> {
    for change in changes {
        match commit(context, link, slice::from_ref(change), problems).await {
            Err(error @ CommitError::NoMemory(_)) => {
                problems.insert(change.0.clone(), LinkProblem::lasting(error.to_string()));
            }
            outcome => outcome?,
        }
    }
    Ok(())
}

fn rejected(error: &MirrorError) -> LinkProblem {
    use highwater_metadata::state::CreateTopicError::Exists;
    let what = match error {
        // A client has just created or deleted it. The next round sees that.
        MirrorError::Changed | MirrorError::Create(Exists { .. }) => {
            return LinkProblem::passing(error.to_string());
        }
        MirrorError::Create(_) => "the topic cannot be created here",
        MirrorError::Partitions(_) => "the source's partitions cannot be added here",
        MirrorError::Settings(_) => "the source's settings cannot be applied here",
    };
    LinkProblem::lasting(format!("{what}: {error}"))
}
