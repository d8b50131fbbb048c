//! Promotes a pull link: verifies that the source is idle and completely copied, and removes the link.
//!
//! ```text
//!  high watermarks, group offsets --- quiet period ---> group offsets, local ends, high watermarks
//!                                                       --> store the offsets --> remove the link
//! ```
//! Only the last step changes what clients may do. A failure before it leaves the link as it was.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_metadata::MetadataState;
use highwater_metadata::links::LinkError;
use highwater_metadata::state::{OFFSETS_TOPIC, RETAINED_TOPIC};
use highwater_protocol_admin::links::Promotion;
use highwater_protocol_peer::{CopyOutcome, CopyRound, PeerRejection};
use highwater_runtime::task::{LocalBoxFuture, timeout};
use highwater_runtime::{Backoff, info};
use highwater_types::{Offset, TopicIdPartition, plant};
use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;

use super::findings::Findings;
use super::groups::{self, outcome_problem, patterns, read_selected};
use super::lost_offsets::{self, Source};
use super::mirrored_topics::{MirroredTopics, TopicFault, keys_of, pull_progress, source_topic};
use super::obstacles::{Obstacle, SourceEnds, check_group, check_partition, is_outdated_by};
use super::partitions::{PartitionFault, Verified, verify};
use super::source::{call, wire};
use super::source_groups::{GroupFault, SourceGroups};
use super::source_logs::{ByPartition, Watermark, source_partitions, watermarks};
use super::topics::{self, Problems, has_wildcards};
use super::{group_settings, next_round, retained};
use crate::context::LinkContext;
use crate::remote::{Remote, RemoteView};
use crate::requests::link_rejection;

/// For how long the source must not change. Consumers commit this often by default.
const QUIET_PERIOD: Duration = Duration::from_secs(5);
/// The limit on everything before the removal of the link, so that the command gets its response.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(13);
/// How long the final offsets are retried while a coordinator is not available.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);

const FORCE: &str = "If the source is gone for good, use --force";

/// The source at one end of the quiet period.
struct Snapshot {
    view: RemoteView,
    problems: Problems,
    mirrored: MirroredTopics,
    /// `None` if the link selects no groups.
    groups: Option<SourceGroups>,
}

/// One attempt to promote a link.
struct Attempt<'a> {
    context: &'a LinkContext,
    remote: Remote,
    obstacles: Findings,
    notes: Findings,
    /// The offsets that remain; `None` if all partitions are complete.
    lag: Option<u64>,
}

/// Handles `PromoteLink` on the controller.
pub(crate) fn promote(
    context: &Arc<LinkContext>,
) -> LocalBoxFuture<'_, Result<Promotion, PeerRejection>> {
    Box::pin(async move {
        let (broker, runtime) = (&context.broker, context.runtime());
        if context.link().is_some_and(|link| link.definition.is_push()) {
            return Err(PeerRejection::impossible(
                "only a link that was added with --from can be promoted. This one sends records, and \
                 its topics are writable; end it with `highwater link remove`",
            ));
        }
        let mut attempt = Attempt {
            context,
            remote: Remote::new(context),
            obstacles: Findings::default(),
            notes: Findings::default(),
            lag: None,
        };
        let prepare = async {
            let exclusive = context.mirror.exclusive().await;
            let round = next_round(context)?;
            Some((attempt.prepare(round).await, exclusive))
        };
        let Some(prepared) = timeout(runtime, PREPARE_TIMEOUT, Box::pin(prepare)).await else {
            runtime.mark("link.promotion-timed-out");
            let limit = PREPARE_TIMEOUT.as_secs();
            let why =
                format!("the source could not be verified within {limit} s. Repeat the command");
            return Ok(unreachable_source(&why));
        };
        let deposed = || PeerRejection::NotController(broker.metadata().controller());
        let (prepared, _exclusive) = prepared.ok_or_else(deposed)?;
        let (snapshot, group_count) = match prepared {
            Ok(prepared) => prepared,
            Err(outcome) => return Ok(outcome),
        };
        let check = |state: &MetadataState| snapshot.check_unchanged(state);
        let removed = broker.metadata().remove_link(context.id, &check).await;
        removed.map_err(link_rejection)?;
        runtime.mark("link.promoted");
        info!(
            runtime,
            "promoted link {}: its topics are writable", context.name
        );
        broker.await_propagation().await;
        Ok(Promotion::Done {
            topic_count: snapshot.mirrored.iter().count() as u32,
            group_count,
            notes: attempt.notes.into_lines(),
        })
    })
}

fn unreachable_source(why: &str) -> Promotion {
    Promotion::Rejected {
        reasons: vec![format!("{why}. {FORCE}")],
    }
}

impl Attempt<'_> {
    /// Returns what was verified and the number of groups whose offsets were stored, or the response.
    async fn prepare(&mut self, round: CopyRound) -> Result<(Snapshot, u32), Promotion> {
        let before = self.snapshot().await?;
        let partitions = source_partitions(&before.mirrored, &before.view.cluster);
        let ends = watermarks(&before.view.client, &partitions, Watermark::High).await;
        self.context.runtime().sleep(QUIET_PERIOD).await;

        let after = self.snapshot().await?;
        let verified = self.check_partitions(&ends, &after).await;
        self.check_topics(&after);
        self.check_groups(&before, &after);
        self.check_brokers(&after).await;
        self.check_retained(&after).await;
        self.conclude()?;
        let group_count = self.store_offsets(round, &after, &verified).await;
        self.remove_lost_offsets(round, &after).await;
        self.copy_group_settings(&after).await;
        self.conclude()?;
        Ok((after, group_count))
    }

    /// Fails with the response if the promotion cannot go on.
    fn conclude(&mut self) -> Result<(), Promotion> {
        if !self.obstacles.is_empty() {
            self.context.runtime().mark("link.promotion-rejected");
            let reasons = std::mem::take(&mut self.obstacles).into_lines();
            return Err(Promotion::Rejected { reasons });
        }
        let catching_up = |lag_records| Err(Promotion::CatchingUp { lag_records });
        self.lag.map_or(Ok(()), catching_up)
    }

    fn reject(&mut self, place: &str, obstacle: &Obstacle) {
        self.obstacles.add(place, obstacle.to_string());
    }

    async fn snapshot(&self) -> Result<Snapshot, Promotion> {
        let context = self.context;
        let synchronized = topics::synchronize(context, &self.remote).await;
        let (view, problems) = synchronized.map_err(|why| unreachable_source(&why))?;
        let mirrored = MirroredTopics::of(&context.broker.metadata().state(), context.id);
        let groups = match patterns(&view.link).including().next() {
            Some(_) => Some(read_selected(context, &view, &mirrored, true).await),
            None => None,
        };
        Ok(Snapshot {
            view,
            problems,
            mirrored,
            groups,
        })
    }

    /// Checks that each selected topic is mirrored with all of its partitions.
    fn check_topics(&mut self, snapshot: &Snapshot) {
        if snapshot.mirrored.iter().next().is_none() {
            self.reject("the link", &Obstacle::NoTopics);
        }
        let cluster = &snapshot.view.cluster;
        for (name, problem) in &snapshot.problems {
            let local = snapshot.mirrored.get(name).map(|topic| &topic.local);
            let is_complete = match source_topic(cluster, name) {
                Ok(source) => {
                    local.is_some_and(|local| local.partitions.len() >= source.partitions.len())
                }
                // The partitions of a mirrored topic report the other faults.
                Err(fault) => fault == TopicFault::Missing || local.is_some(),
            };
            let message = problem.message.clone();
            match (is_complete, problem.needs_operator) {
                (true, false) => self.notes.add(name, message),
                (false, false) => self.reject(name, &Obstacle::Unavailable(message)),
                (_, true) => self.reject(name, &Obstacle::Problem(message)),
            }
        }
    }

    /// `before` has the high watermarks before the quiet period.
    async fn check_partitions(
        &mut self,
        before: &ByPartition<Offset>,
        snapshot: &Snapshot,
    ) -> Verified {
        let Snapshot { view, mirrored, .. } = snapshot;
        let verified = verify(self.context, view, mirrored, &mirrored.keys().collect()).await;
        let partitions = source_partitions(mirrored, &view.cluster);
        let list = |watermark| watermarks(&view.client, &partitions, watermark);
        let stable = list(Watermark::LastStable).await;
        let high = list(Watermark::High).await;
        let source_ends = |key: TopicIdPartition| {
            // A partition that is new since then was empty.
            let before = before.get(&key).cloned().unwrap_or(Ok(Offset::ZERO));
            Ok(SourceEnds {
                before: before?,
                last_stable: stable[&key].clone()?,
                high_watermark: high[&key].clone()?,
            })
        };
        for topic in mirrored.iter() {
            for key in keys_of(&topic.local) {
                let place = format!("{}-{}", topic.local.name, key.partition);
                let lag = match &verified[&key] {
                    // It is promoted as it is, with a note.
                    Err(PartitionFault::Topic(TopicFault::Missing)) => Ok(None),
                    Err(fault) => Err(fault.clone().into()),
                    Ok(local) => {
                        let source = source_ends(key).map_err(Obstacle::Unavailable);
                        source.and_then(|source| check_partition(local, source))
                    }
                };
                match lag {
                    Ok(None) => {}
                    Ok(Some(lag)) => self.lag = Some(self.lag.unwrap_or(0).saturating_add(lag)),
                    Err(obstacle) => self.reject(&place, &obstacle),
                }
            }
        }
        verified
    }

    fn check_groups(&mut self, before: &Snapshot, after: &Snapshot) {
        if before.view.link.definition != after.view.link.definition {
            return self.reject(
                "the link",
                &Obstacle::Problem(LinkError::Changed.to_string()),
            );
        }
        let (Some(before), Some(after)) = (&before.groups, &after.groups) else {
            return;
        };
        if let Some(failure) = after.failure.as_ref().or(before.failure.as_ref()) {
            return self.reject("the source", &Obstacle::Unavailable(failure.clone()));
        }
        for name in BTreeSet::from_iter(before.groups.keys().chain(after.groups.keys())) {
            match check_group(before.groups.get(name), after.groups.get(name)) {
                Err(obstacle) => self.reject(name, &obstacle),
                Ok(()) if after.groups.get(name) == Some(&Err(GroupFault::NotConsumerGroup)) => {
                    self.notes
                        .add(name, GroupFault::NotConsumerGroup.to_string());
                }
                Ok(()) => {}
            }
        }
    }

    /// An isolated broker of the source would confirm its own stale metadata, so all are asked. That also
    /// shows whether some groups have no coordinator, and so are not listed.
    async fn check_brokers(&mut self, snapshot: &Snapshot) {
        let Snapshot { view, mirrored, .. } = snapshot;
        let offsets_topic = snapshot.groups.as_ref().map(|_| OFFSETS_TOPIC);
        let names = view
            .cluster
            .topics
            .keys()
            .map(String::as_str)
            .chain(offsets_topic);
        let topics = names.map(|name| MetadataRequestTopic::default().with_name(Some(wire(name))));
        let request = MetadataRequest::default()
            .with_topics((!has_wildcards(&view.link)).then(|| topics.collect()))
            .with_allow_auto_topic_creation(false);
        let ask = async |broker: i32| {
            let response = call(&view.client, broker, &request, 7..=12).await;
            for topic in response.map_err(|error| error.to_string())?.topics {
                let name = topic.name.as_ref().map_or("", |name| name.as_str());
                let is_selected = !topic.is_internal && view.link.definition.selects_topic(name);
                if (is_selected || mirrored.get(name).is_some())
                    && is_outdated_by(&view.cluster, name, &topic)
                {
                    return Err("it has later metadata than another broker".to_owned());
                }
                if Some(name) == offsets_topic
                    && topic
                        .partitions
                        .iter()
                        .any(|partition| partition.leader_id.0 < 0)
                {
                    return Err("it knows no coordinator for some groups".to_owned());
                }
            }
            Ok(())
        };
        let brokers = view.cluster.brokers.keys();
        let outcomes = join_all(brokers.clone().map(|broker| ask(*broker))).await;
        for (broker, outcome) in brokers.zip(outcomes) {
            if let Err(why) = outcome {
                self.reject(
                    &format!("the source's broker {broker}"),
                    &Obstacle::Unavailable(why),
                );
            }
        }
    }

    async fn check_retained(&mut self, snapshot: &Snapshot) {
        match retained::gaps(self.context, &snapshot.mirrored).await {
            Ok(names) => (names.iter()).for_each(|name| self.reject(name, &Obstacle::RetainedGap)),
            Err(error) => self.reject(RETAINED_TOPIC, &Obstacle::Unavailable(error.to_string())),
        }
    }

    async fn copy_group_settings(&mut self, snapshot: &Snapshot) {
        if let Some(groups) = &snapshot.groups
            && let Err(why) =
                Box::pin(group_settings::copy(self.context, &snapshot.view, groups)).await
        {
            let why = format!("the settings of the groups cannot be copied now: {why}");
            self.reject("the link", &Obstacle::Unavailable(why));
        }
    }

    async fn remove_lost_offsets(&mut self, round: CopyRound, snapshot: &Snapshot) {
        let Some(groups) = &snapshot.groups else {
            return;
        };
        let source = Source {
            remote: &self.remote,
            view: &snapshot.view,
            mirrored: &snapshot.mirrored,
            groups,
        };
        if let Err(error) = Box::pin(lost_offsets::remove(self.context, &source, round)).await {
            let why =
                format!("the offsets that the source has deleted cannot be removed now: {error}");
            self.reject("the link", &Obstacle::Unavailable(why));
        }
    }

    /// Returns the number of groups whose offsets are durable here.
    async fn store_offsets(
        &mut self,
        round: CopyRound,
        snapshot: &Snapshot,
        verified: &Verified,
    ) -> u32 {
        let Some(read) = &snapshot.groups else {
            return 0;
        };
        let copies = read.groups.iter().filter_map(|(name, group)| {
            Some(groups::limit(name, group.as_ref().ok()?, verified).0)
        });
        let mut pending = Vec::from_iter(copies.filter(|copy| !copy.offsets.is_empty()));
        plant!("promote-skips-final-offsets" => return pending.len() as u32);
        let (runtime, mut backoff) = (self.context.runtime(), Backoff::FAILOVER);
        let (deadline, mut outcomes) = (runtime.mono() + STORE_TIMEOUT, BTreeMap::new());
        loop {
            outcomes.extend(groups::store(self.context, round, pending.clone(), read, false).await);
            pending.retain(|copy| matches!(outcomes[&copy.group], CopyOutcome::Unavailable(_)));
            if pending.is_empty() || runtime.mono() >= deadline {
                break;
            }
            runtime.mark("link.final-offsets-retried");
            backoff.wait(runtime).await;
        }
        let mut stored_count = 0;
        for (name, outcome) in &outcomes {
            match (
                outcome,
                outcome_problem(outcome).map(|problem| problem.message),
            ) {
                (_, None) => stored_count += 1,
                (CopyOutcome::HasMembers, Some(note)) => self.notes.add(name, note),
                (CopyOutcome::Unavailable(_), Some(why)) => {
                    self.reject(name, &Obstacle::Unavailable(why))
                }
                (_, Some(why)) => self.reject(name, &Obstacle::Problem(why)),
            }
        }
        stored_count
    }
}

impl Snapshot {
    /// Checks that `state` has the link and the partitions that were verified, and that none has stopped.
    fn check_unchanged(&self, state: &MetadataState) -> Result<(), LinkError> {
        let link = &self.view.link;
        let has_stopped = |key| {
            pull_progress(state, link.id, key).is_some_and(|progress| progress.stop.is_some())
        };
        let is_unchanged = state.links().get(link.id) == Some(link)
            && MirroredTopics::of(state, link.id)
                .keys()
                .eq(self.mirrored.keys())
            && !self.mirrored.keys().any(has_stopped);
        is_unchanged.then_some(()).ok_or(LinkError::Changed)
    }
}
