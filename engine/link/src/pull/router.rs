//! Finds the source's leaders, runs a fetcher for each, and detects topics that were created again.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_kafka_client::{Client, Cluster, METADATA_MAX, Topic, metadata_request};
use highwater_protocol_admin::links::LinkProblem;
use highwater_runtime::task::{Notify, oneshot, select_biased, timeout};
use highwater_runtime::{Backoff, interval};
use highwater_types::{LeaderEpoch, PullStop, TopicId};
use kafka_protocol::ResponseError;
use uuid::Uuid;

use super::cursor::{Cursor, SourceLeader};
use super::{Pull, fetcher, problems};
use crate::remote::{Remote, RemoteView};
use crate::status::Task;

/// Metadata is refreshed this often without an error, which a deposed leader may never return.
const METADATA_AGE_MAX: Duration = Duration::from_secs(60);
/// For how long a source broker may lag behind its cluster's metadata before it is suspected.
const PROPAGATION_TIME: Duration = Duration::from_secs(5);

/// What the router tells the fetchers about the source, and they tell it.
#[derive(Default)]
pub(super) struct Source {
    /// Knows the brokers of the last metadata.
    pub(super) client: RefCell<Option<Rc<Client>>>,
    /// The local id of each topic, by its id at the source.
    pub(super) local_ids: RefCell<BTreeMap<Uuid, TopicId>>,
    pub(super) fetcher_count: Cell<usize>,
    /// The brokers whose requests fail; `None` stands for the metadata.
    failing: RefCell<BTreeSet<Option<i32>>>,
    needs_metadata: Cell<bool>,
    metadata_requested: Notify,
}

impl Source {
    pub(super) fn request_metadata(&self) {
        self.needs_metadata.set(true);
        self.metadata_requested.notify_all();
    }
}

impl Pull {
    /// Reports the outcome of a request to `broker`, or for metadata.
    pub(super) fn report(&self, broker: Option<i32>, failure: Option<&dyn std::fmt::Display>) {
        // A link that was just promoted or removed has not failed.
        if self.context.link().is_none() {
            return;
        }
        let (mut failing, status) = (self.source.failing.borrow_mut(), &self.context.status);
        if let Some(failure) = failure {
            failing.insert(broker);
            status.fail(Task::Records, failure);
        } else if failing.remove(&broker) && failing.is_empty() {
            status.succeed(Task::Records);
        }
    }
}

/// Routes the partitions. New addresses or credentials end all requests at once.
pub(super) async fn run(pull: &Rc<Pull>) {
    let access = || {
        let link = pull.context.link()?;
        Some((
            link.definition.bootstrap.clone(),
            link.definition.login.clone(),
        ))
    };
    while let old @ Some(_) = access() {
        let replaced = pull
            .context
            .broker
            .metadata()
            .wait_until(|| access() != old);
        let mut router = Router {
            pull,
            fetchers: BTreeMap::new(),
            other_ids: BTreeMap::new(),
            troubled_since: None,
        };
        select_biased(replaced, router.follow_metadata()).await;
        pull.runtime().mark("link.pull-replaced");
        for partition in pull.all_partitions() {
            partition.state.borrow_mut().cursor.set_leader(None);
        }
        router.update_fetchers(&BTreeSet::new());
    }
}

struct Router<'a> {
    pull: &'a Rc<Pull>,
    /// By source broker. Dropping a sender ends its fetcher.
    fetchers: BTreeMap<i32, oneshot::Sender<()>>,
    /// The topics for which the source reports another id, by name: the mirrored id, and since when.
    other_ids: BTreeMap<String, (Uuid, Duration)>,
    /// Since when the current metadata broker has left a partition with a problem.
    troubled_since: Option<Duration>,
}

impl Router<'_> {
    async fn follow_metadata(&mut self) {
        let (pull, mut backoff) = (self.pull, Backoff::OUTAGE);
        let (remote, source, runtime) = (Remote::new(&pull.context), &pull.source, pull.runtime());
        loop {
            source.needs_metadata.set(false);
            let topics = self.topic_names();
            let mut is_complete = true;
            if topics.is_empty() {
                self.update_fetchers(&BTreeSet::new());
            } else {
                match remote.refresh(Some(&topics), false).await {
                    Ok(view) => is_complete = self.apply(&view, &topics).await,
                    Err(error) => {
                        pull.report(None, Some(&error));
                        backoff.wait(runtime).await;
                        continue;
                    }
                }
            }
            pull.report(None, None);
            let age_max = if is_complete {
                backoff = Backoff::OUTAGE;
                METADATA_AGE_MAX
            } else {
                backoff.next_delay()
            };
            runtime.sleep(interval::RETRY).await;
            let requested = source
                .metadata_requested
                .wait_until(|| source.needs_metadata.get());
            timeout(runtime, age_max, requested).await;
        }
    }

    /// Sorted.
    fn topic_names(&self) -> Vec<String> {
        let partitions = self.pull.partitions.borrow();
        let names = partitions
            .values()
            .map(|partition| &*partition.replica.name().topic);
        BTreeSet::from_iter(names)
            .into_iter()
            .map(str::to_owned)
            .collect()
    }

    /// Applies the metadata of `topics`. Returns whether no partition waits for newer metadata.
    async fn apply(&mut self, view: &RemoteView, topics: &[String]) -> bool {
        let (pull, now) = (self.pull, self.pull.runtime().mono());
        let metadata = pull.context.broker.metadata().state();
        let (mut brokers, mut local_ids) = (BTreeSet::new(), BTreeMap::new());
        let (mut is_complete, mut is_troubled) = (true, false);
        let old_ids = std::mem::take(&mut self.other_ids);
        for (key, partition) in &*pull.partitions.borrow() {
            let (name, state) = (
                &*partition.replica.name().topic,
                &mut *partition.state.borrow_mut(),
            );
            let is_requested = topics
                .binary_search_by(|topic| topic.as_str().cmp(name))
                .is_ok();
            let Some(mirror) = metadata.links().mirror(key.topic).filter(|_| is_requested) else {
                continue;
            };
            let (id, topic) = (
                Uuid::from_bytes(mirror.source_id.0),
                view.cluster.topics.get(name),
            );
            if has_other_id(topic, id) {
                state.set_leader(Err(problems::other_topic_id()));
                if matches!(
                    state.cursor.stopped(),
                    None | Some(PullStop::Truncated { .. })
                ) {
                    let old = old_ids.get(name).filter(|(old_id, _)| *old_id == id);
                    self.other_ids
                        .insert(name.to_owned(), old.copied().unwrap_or((id, now)));
                }
            } else if let Some(leader) = leader_of(topic, key.partition, &state.cursor) {
                state.set_leader(leader);
            } else {
                pull.runtime().mark("link.pull-stale-metadata");
            }
            if let Some(leader) = state.cursor.leader() {
                brokers.insert(leader.broker);
                local_ids.insert(leader.topic_id, key.topic);
            }
            if state.cursor.stopped().is_none() {
                is_complete &= state.cursor.leader().is_some();
                is_troubled |= state.source_problem.is_some();
            }
        }
        drop(metadata);
        pull.source.client.replace(Some(Rc::clone(&view.client)));
        pull.source.local_ids.replace(local_ids);
        self.update_fetchers(&brokers);
        self.stop_recreated(view).await;
        self.rotate_broker(&view.client, is_troubled).await;
        is_complete && self.other_ids.is_empty()
    }

    fn update_fetchers(&mut self, brokers: &BTreeSet<i32>) {
        let pull = self.pull;
        for (broker, _) in self
            .fetchers
            .extract_if(.., |broker, _| !brokers.contains(broker))
        {
            pull.report(Some(broker), None);
        }
        for &broker in brokers {
            self.fetchers.entry(broker).or_insert_with(|| {
                let ((sender, dropped), own) = (oneshot::channel(), Rc::clone(pull));
                pull.runtime().spawn("link fetcher", async move {
                    select_biased(dropped, fetcher::run(&own, broker)).await;
                });
                sender
            });
        }
        pull.source.fetcher_count.set(brokers.len());
        pull.fetchable.notify_all();
    }

    /// Stops the topics that have another id by the metadata of most brokers, unless any broker still
    /// has the mirrored id. One broker is not enough: it may still know a predecessor of the topic.
    async fn stop_recreated(&self, view: &RemoteView) {
        let (pull, now) = (self.pull, self.pull.runtime().mono());
        let due = self
            .other_ids
            .iter()
            .filter(|(_, (_, since))| now >= *since + PROPAGATION_TIME);
        let names = Vec::from_iter(due.map(|(name, _)| name.clone()));
        if names.is_empty() {
            return;
        }
        let request = metadata_request(Some(&names), false);
        let ask = async |broker: i32| {
            let connection = view.client.connection(broker).await.ok()?;
            let response = connection.call(&request, 10..=METADATA_MAX).await.ok()?;
            Some(Cluster::read(&response))
        };
        let brokers = view.cluster.brokers.keys();
        let calls = brokers.map(|broker| timeout(pull.runtime(), PROPAGATION_TIME, ask(*broker)));
        let clusters = Vec::from_iter(join_all(calls).await.into_iter().flatten().flatten());
        let is_recreated = |name: &String| {
            let id = self.other_ids[name].0;
            let mut topics = clusters
                .iter()
                .filter_map(|cluster| cluster.topics.get(name));
            let other_count = topics
                .clone()
                .filter(|topic| has_other_id(Some(topic), id))
                .count();
            other_count > view.cluster.brokers.len() / 2 && topics.all(|topic| topic.id != id)
        };
        let recreated = names.iter().filter(|name| is_recreated(name));
        let ids = BTreeSet::from_iter(recreated.map(|name| self.other_ids[name].0.into_bytes()));
        let metadata = pull.context.broker.metadata().state();
        for (key, partition) in &*pull.partitions.borrow() {
            // By id, because the operator may have deleted the local topic, to copy the new one.
            let mirror = metadata.links().mirror(key.topic);
            if mirror.is_some_and(|mirror| ids.contains(&mirror.source_id.0)) {
                pull.runtime().mark("link.pull-recreated");
                partition
                    .state
                    .borrow_mut()
                    .cursor
                    .stop(PullStop::Recreated);
            }
        }
        pull.progress_changed.notify_all();
    }

    /// Makes the client ask another broker if problems last, because this one may be isolated.
    async fn rotate_broker(&mut self, client: &Client, is_troubled: bool) {
        let now = self.pull.runtime().mono();
        self.troubled_since = is_troubled.then(|| self.troubled_since.unwrap_or(now));
        if self
            .troubled_since
            .take_if(|since| now >= *since + 2 * PROPAGATION_TIME)
            .is_some()
            && let Ok(connection) = client.any_connection().await
        {
            connection.close();
        }
    }
}

fn has_other_id(topic: Option<&Topic>, id: Uuid) -> bool {
    topic.is_some_and(|topic| !id.is_nil() && !topic.id.is_nil() && topic.id != id)
}

/// The leader of partition `index` of `topic`. `None` if the metadata is stale, and the current leader
/// is to be kept.
fn leader_of(
    topic: Option<&Topic>,
    index: u32,
    cursor: &Cursor,
) -> Option<Result<SourceLeader, LinkProblem>> {
    let Some(topic) = topic else {
        return Some(Err(problems::missing("topic")));
    };
    if let Some(error) = ResponseError::try_from_code(topic.error) {
        return Some(Err(problems::rejected(error)));
    }
    let Some(partition) = topic.partitions.get(index as usize) else {
        return Some(Err(problems::missing("partition")));
    };
    let epoch = LeaderEpoch::from_wire(partition.leader_epoch);
    if cursor.is_stale(epoch) {
        return cursor
            .source()
            .is_none()
            .then(|| Err(problems::stale_epoch()));
    }
    let leader = SourceLeader {
        broker: partition.leader,
        epoch,
        topic_id: topic.id,
    };
    Some(if leader.broker < 0 {
        Err(problems::no_leader())
    } else {
        Ok(leader)
    })
}
