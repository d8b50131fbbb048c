//! A group that commits both at the source of a pull link and in the mirror.
//!
//! The link may only move the mirror's commit forward. The group has no offset in `short` at the source,
//! so there the link may neither change nor delete it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance};
use highwater_testbed::ClientError;
use highwater_types::TopicIdPartition;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{ApiKey, OffsetCommitRequest};

use super::groups::{Offsets, fetch, fetch_all};
use super::ledger;
use super::pair::{Pair, ledger_of, persist, rng_of};
use super::topics::{ORDERS, SHORT, key_of};
use crate::client::direct::DirectClient;
use crate::client::retry::retry;
use crate::client::wire;
use crate::cluster::OFFSETS_TOPIC;
use crate::exec;
use crate::exemption::Exemption;
use crate::history::Failure;
use crate::plan::pick;
use crate::run::Run;

const GROUP: &str = "split";

const NAME: &str = "mirror-committer";

const PROPERTY: &str = "mirrored offsets: the link only moves a client's commit forward";

const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// What the group has committed in partition 0 of each topic.
#[derive(Default)]
pub(super) struct MirrorCommits {
    /// The last offset in `orders` that was sent to the source. It never decreases.
    source: i64,
    /// The last commit that the mirror has acknowledged, and the partition that it was for.
    acked: BTreeMap<&'static str, (TopicIdPartition, i64)>,
    /// The commits in the mirror that may still take effect.
    unanswered: BTreeSet<(&'static str, i64)>,
}

/// Commits in both clusters, and watches the mirror for about one round of the link after each commit.
pub(super) async fn run(pair: Pair) -> Result<(), Failure> {
    let rng = &mut rng_of(&pair.here, NAME);
    let mut client = DirectClient::new(&pair.here, NAME);
    while pair.is_active() {
        commit_at_source(&pair).await?;
        for topic in [ORDERS, SHORT] {
            let offset = draw_offset(&pair, rng);
            if let Err(error) = commit_in_mirror(&pair, &mut client, topic, offset).await {
                pair.here.log_error(NAME, &error);
            }
        }
        let until = exec::now() + POLL_INTERVAL * pick(rng, 1, 12) as u32;
        while pair.is_active() && exec::now() < until {
            exec::sleep(POLL_INTERVAL).await;
            if let Ok(offsets) = fetch(&mut client, GROUP).await {
                check(&pair, &offsets)?;
            }
        }
    }
    Ok(())
}

/// Checks that within `limit` the group is at least where it is at the source.
pub(super) async fn check_final(pair: &Pair, limit: Duration) -> Result<(), Failure> {
    retry(&pair.here, limit, async || {
        let source = offset_in(&fetch_all(&pair.other, GROUP).await?, ORDERS);
        let offsets = fetch_all(&pair.here, GROUP).await?;
        check(pair, &offsets)?;
        let mirror = offset_in(&offsets, ORDERS);
        if mirror >= source {
            return Ok(());
        }
        let what =
            format!("in {ORDERS}-0, {GROUP} is at {mirror:?}, and at the source at {source:?}");
        Err(Failure::liveness(PROPERTY, what))
    })
    .await
}

/// An offset behind the source's, near it, or far beyond the records.
fn draw_offset(pair: &Pair, rng: &mut SimRng) -> i64 {
    let source = pair.state().mirror_commits.borrow().source;
    let lead = if chance(rng, 300) { 1_000 } else { 0 };
    (source + lead + pick(rng, 0, 12) as i64 - 6).max(0)
}

async fn commit_at_source(pair: &Pair) -> Result<(), Failure> {
    let source = &pair.other;
    let key = key_of(source, (ORDERS, 0));
    let end = key.and_then(|key| Some(ledger_of(source).logs.get(&key)?.end));
    let offset = end
        .unwrap_or(0)
        .max(pair.state().mirror_commits.borrow().source);
    pair.state().mirror_commits.borrow_mut().source = offset;
    let mut client = DirectClient::new(source, NAME);
    persist(source, NAME, async || {
        commit(&mut client, ORDERS, offset).await
    })
    .await
}

async fn commit_in_mirror(
    pair: &Pair,
    client: &mut DirectClient,
    topic: &'static str,
    offset: i64,
) -> Result<(), ClientError> {
    let key = key_of(&pair.here, (topic, 0)).ok_or(ClientError::NoLeader)?;
    let result = commit(client, topic, offset).await;
    let mut commits = pair.state().mirror_commits.borrow_mut();
    if result.is_err() || pair.here.plan.duplicates_requests(ApiKey::OffsetCommit) {
        commits.unanswered.insert((topic, offset));
    }
    result?;
    commits.acked.insert(topic, (key, offset));
    pair.here
        .log(NAME, format!("committed {offset} in {topic}-0"));
    Ok(())
}

async fn commit(client: &mut DirectClient, topic: &str, offset: i64) -> Result<(), ClientError> {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(wire::topic(topic))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(wire::group(GROUP))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    let response = client
        .call_coordinator((OFFSETS_TOPIC, GROUP), 7, &request)
        .await?;
    let parts = response.topics.iter().flat_map(|topic| &topic.partitions);
    client.succeeded(wire::only("OffsetCommit", parts)?.error_code)
}

/// Compares the group's `offsets` in the mirror with its last commits there.
fn check(pair: &Pair, offsets: &Offsets) -> Result<(), Failure> {
    let (run, commits) = (&pair.here, pair.state().mirror_commits.borrow());
    ledger::update(pair);
    // The offsets of a topic end with it.
    let acked = commits.acked.iter();
    for (&topic, &(key, committed)) in acked.filter(|it| key_of(run, (it.0, 0)) == Some(it.1.0)) {
        pair.mark("workload.link-mirror-committed");
        let copied_max = (topic == ORDERS).then(|| commits.source.min(appended_end(run, key)));
        let is_copy_above = |floor, offset| floor < offset && Some(offset) <= copied_max;
        let found = offset_in(offsets, topic);
        let is_allowed = found.is_some_and(|offset| {
            let mut late = commits.unanswered.iter().filter(|it| it.0 == topic);
            let is_late = late.any(|it| it.1 == offset || is_copy_above(it.1, offset));
            let is_overtaken = Some(committed) < copied_max && offset < committed;
            offset == committed
                || is_copy_above(committed, offset)
                || run.exemptions.excuses(Exemption::LateRequest, is_late)
                || (run.exemptions).excuses(Exemption::MirrorCommitOvertaken, is_overtaken)
        });
        if !is_allowed {
            let what = format!(
                "{GROUP} has committed {committed} in {topic}-0 of the mirror, and is now at {found:?}; \
                 the link can have copied at most {copied_max:?}"
            );
            return Err(Failure::safety(PROPERTY, what));
        }
    }
    Ok(())
}

fn appended_end(run: &Rc<Run>, key: TopicIdPartition) -> i64 {
    ledger_of(run)
        .logs
        .get(&key)
        .map_or(0, |it| it.appended_end)
}

fn offset_in(offsets: &Offsets, topic: &str) -> Option<i64> {
    offsets.get(&(topic.to_owned(), 0)).map(|it| it.0)
}
