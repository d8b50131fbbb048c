//! A share group at the source of a pull link, whose start offsets and settings an operator changes.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance};
use highwater_testbed::ClientError;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest};

use super::pair::{Pair, ledger_of, metadata_of, persist, rng_of};
use super::topics::{ORDERS, key_of, partition_count};
use crate::client::admin::{GROUP, alter_resource};
use crate::client::direct::DirectClient;
use crate::client::retry::retry;
use crate::client::wire;
use crate::cluster::OFFSETS_TOPIC;
use crate::exec;
use crate::history::Failure;
use crate::plan::{one_of, pick, up_to};
use crate::run::Run;

const NAME: &str = "share-operator";
const WORKERS: &str = "workers";
const SETTING: &str = "share.isolation.level";

/// The start offset in each partition of [`ORDERS`].
type Starts = BTreeMap<i32, i64>;

/// The state of the group.
#[derive(Clone, Default)]
pub(super) struct ShareGroup {
    starts: Starts,
    setting: Option<String>,
}

/// Changes the group until the clients stop.
pub(super) async fn operate(pair: Pair) -> Result<(), Failure> {
    let (source, rng) = (&pair.other, &mut rng_of(&pair.other, NAME));
    let mut client = DirectClient::new(source, NAME);
    while pair.is_active() {
        reset(&pair, &mut client, rng).await?;
        if chance(rng, 300) {
            let values = [None, Some("read_committed"), Some("read_committed")];
            let value = one_of(rng, &values).map(str::to_owned);
            persist(source, NAME, async || {
                let route = &mut client.route;
                let code = alter_resource(route, (GROUP, WORKERS), SETTING, value.clone()).await?;
                client.succeeded(code)
            })
            .await?;
            pair.state().share_group.borrow_mut().setting = value;
        }
        let pause = up_to(rng, 6 * pair.plan.pause_max);
        pair.sleep_until(exec::now() + pause).await;
    }
    Ok(())
}

/// Moves one start offset to a committed record, which may be an earlier one.
async fn reset(pair: &Pair, client: &mut DirectClient, rng: &mut SimRng) -> Result<(), Failure> {
    let source = &pair.other;
    let index = pick(rng, 1, partition_count(source, ORDERS).max(1) as u64) as i32 - 1;
    let key = key_of(source, (ORDERS, index));
    let end = key.and_then(|key| Some(ledger_of(source).logs.get(&key)?.end));
    let start = pick(rng, 0, end.unwrap_or(0) as u64) as i64;
    let partition = AlterShareGroupOffsetsRequestPartition::default()
        .with_partition_index(index)
        .with_start_offset(start);
    let topic = AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(wire::topic(ORDERS))
        .with_partitions(vec![partition]);
    let request = AlterShareGroupOffsetsRequest::default()
        .with_group_id(wire::group(WORKERS))
        .with_topics(vec![topic]);
    persist(source, NAME, async || {
        let response = (client.call_coordinator((OFFSETS_TOPIC, WORKERS), 0, &request)).await?;
        client.succeeded(response.error_code)?;
        let parts = response.responses.iter().flat_map(|it| &it.partitions);
        client.succeeded(wire::only("AlterShareGroupOffsets", parts)?.error_code)
    })
    .await?;
    (pair.state().share_group.borrow_mut().starts).insert(index, start);
    Ok(())
}

/// Checks that the mirror has the source's start offsets within `limit`.
pub(super) async fn check_starts(pair: &Pair, limit: Duration) -> Result<(), Failure> {
    let acknowledged = pair.state().share_group.borrow().starts.clone();
    retry(&pair.here, limit, async || {
        let (source, mirror) = (starts_in(&pair.other).await?, starts_in(&pair.here).await?);
        let differs = |index: &&i32| {
            let [source, acknowledged, mirror] =
                [&source, &acknowledged, &mirror].map(|all| all.get(*index));
            !is_copy(pair, &mirror, &source, &acknowledged)
        };
        if source.keys().chain(mirror.keys()).any(|it| differs(&it)) {
            let what = format!("{WORKERS} has {mirror:?}, and at the source {source:?}");
            let property = "mirrored share groups: they start where the source's do";
            return Err(Failure::liveness(property, what));
        }
        Ok(())
    })
    .await?;
    if !acknowledged.is_empty() {
        pair.mark("workload.link-share-group-copied");
    }
    Ok(())
}

/// Checks that the mirror has the source's setting within `limit`.
pub(super) async fn check_settings(pair: &Pair, limit: Duration) -> Result<(), Failure> {
    let acknowledged = pair.state().share_group.borrow().setting.clone();
    let difference = || {
        let [source, mirror] = [&pair.other, &pair.here].map(|run| {
            metadata_of(run)
                .group_configs(WORKERS)
                .get(SETTING)
                .cloned()
        });
        let is_kept = !pair.plan.follows_settings && mirror.is_some();
        (!is_kept && !is_copy(pair, &mirror, &source, &acknowledged))
            .then(|| format!("{SETTING} of {WORKERS} is {mirror:?}, and at the source {source:?}"))
    };
    let property = "mirrored group settings: they follow the source";
    let what = exec::wait(limit, difference).await;
    what.map_or(Ok(()), |what| Err(Failure::liveness(property, what)))
}

/// A request that had timed out may have changed the source after the promotion.
fn is_copy<T: PartialEq>(pair: &Pair, mirror: &T, source: &T, acknowledged: &T) -> bool {
    mirror == source || pair.state().is_promoted.get() && mirror == acknowledged
}

async fn starts_in(run: &Rc<Run>) -> Result<Starts, Failure> {
    let mut client = DirectClient::new(run, "reader");
    let group = DescribeShareGroupOffsetsRequestGroup::default()
        .with_group_id(wire::group(WORKERS))
        .with_topics(None);
    let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![group]);
    persist(run, "reader", async || -> Result<Starts, ClientError> {
        let response = (client.call_coordinator((OFFSETS_TOPIC, WORKERS), 0, &request)).await?;
        let group = wire::only("DescribeShareGroupOffsets", &response.groups)?;
        client.succeeded(group.error_code)?;
        let parts = group.topics.iter().flat_map(|topic| &topic.partitions);
        (parts.clone()).try_for_each(|part| client.succeeded(part.error_code))?;
        let parts = parts.filter(|part| part.start_offset >= 0);
        Ok(parts
            .map(|it| (it.partition_index, it.start_offset))
            .collect())
    })
    .await
}
