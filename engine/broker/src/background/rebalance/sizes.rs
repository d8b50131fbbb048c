//! Collects the sizes of logs from the brokers, for a plan and for its progress.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_metadata::MetadataState;
use highwater_metadata::rebalance::{BrokerDisk, DiskUsage, Rebalance};
use highwater_protocol_peer::{DescribeLogSizes, LogSizes, PeerRejection};
use highwater_runtime::WriteClass;
use highwater_runtime::task::join_all;
use highwater_types::{BrokerId, TopicIdPartition};

use crate::base::context::BrokerContext;

/// How long a plan waits for a broker.
const PLAN_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a status waits for a broker.
const PROGRESS_TIMEOUT: Duration = Duration::from_millis(500);

/// Handles [`DescribeLogSizes`], on the compute pool because it may lock every partition.
pub(super) async fn describe(ctx: &BrokerContext, request: DescribeLogSizes) -> LogSizes {
    let (catalog, state, me) = (ctx.catalog(), ctx.metadata.state(), ctx.metadata.broker());
    let logs = ctx.runtime.compute(move || {
        let led = state
            .all_partitions()
            .filter(|(_, partition)| partition.leader == Some(me));
        let keys = request
            .partitions
            .unwrap_or_else(|| led.map(|(key, _)| key).collect());
        let size = |key| Some((key, catalog.with_key(key)?.with_log(|log| log.size())));
        keys.into_iter()
            .filter_map(size)
            .filter(|(_, bytes)| *bytes > 0)
            .collect()
    });
    LogSizes {
        logs: logs.await,
        free_bytes: Some(ctx.disk_space.volume().room(WriteClass::Optional)),
        is_disk_full: ctx.disk_space.is_low(),
    }
}

/// The sizes of all partitions that have a leader, and the free space of the unfenced brokers.
pub(super) async fn disk_usage(ctx: &BrokerContext) -> Result<DiskUsage, PeerRejection> {
    let requests = ctx
        .metadata
        .state()
        .broker_ids()
        .into_iter()
        .map(|id| (id, None));
    let responses = call_unfenced(ctx, requests, PLAN_TIMEOUT).await;
    let merged = ctx.runtime.compute(move || {
        let mut usage = DiskUsage::default();
        for (id, sizes) in responses {
            let sizes = sizes.ok_or_else(|| no_report(id))?;
            usage.partitions.extend(sizes.logs);
            usage.free.extend(sizes.free_bytes.map(|free| (id, free)));
        }
        Ok(usage)
    });
    merged.await
}

/// The disks of all brokers that are unfenced in `state`, for its replication targets.
pub(super) async fn broker_disks(
    ctx: &BrokerContext,
    state: &MetadataState,
) -> Result<BTreeMap<BrokerId, BrokerDisk>, PeerRejection> {
    let keys = Vec::from_iter(state.replication_targets().factors.keys().copied());
    let unfenced = || {
        state
            .brokers()
            .filter(|broker| !broker.fenced)
            .map(|broker| broker.id)
    };
    let requests = unfenced().map(|id| (id, Some(keys.clone())));
    let mut responses = BTreeMap::from_iter(call_unfenced(ctx, requests, PLAN_TIMEOUT).await);
    let disks = unfenced().map(|id| {
        let sizes = responses
            .remove(&id)
            .flatten()
            .ok_or_else(|| no_report(id))?;
        let disk = BrokerDisk {
            replicas: sizes.logs.into_iter().collect(),
            free: sizes.free_bytes,
        };
        Ok((id, disk))
    });
    disks.collect()
}

fn no_report(id: BrokerId) -> PeerRejection {
    PeerRejection::Unavailable(format!("broker {id} did not report the sizes of its logs"))
}

/// The bytes that the moves in progress have copied, as far as the brokers respond, and a target
/// whose disk is full.
pub(super) async fn copied_bytes(
    ctx: &BrokerContext,
    rebalance: &Rebalance,
) -> (u64, Option<BrokerId>) {
    let mut requests = BTreeMap::<BrokerId, Vec<TopicIdPartition>>::new();
    for one in rebalance.moving.values() {
        one.added()
            .for_each(|id| requests.entry(id).or_default().push(one.partition));
    }
    let requests = requests.into_iter().map(|(id, keys)| (id, Some(keys)));
    let responses = call_unfenced(ctx, requests, PROGRESS_TIMEOUT).await;
    let full = responses
        .iter()
        .find_map(|(id, sizes)| sizes.as_ref()?.is_disk_full.then_some(*id));
    let logs = responses
        .into_iter()
        .filter_map(|(_, sizes)| sizes)
        .flat_map(|sizes| sizes.logs);
    let copied = logs
        .filter_map(|(key, bytes)| Some(rebalance.moving.get(&key)?.bytes.min(bytes)))
        .sum();
    (copied, full)
}

async fn call_unfenced(
    ctx: &BrokerContext,
    requests: impl Iterator<Item = (BrokerId, Option<Vec<TopicIdPartition>>)>,
    limit: Duration,
) -> Vec<(BrokerId, Option<LogSizes>)> {
    let requests = requests.filter(|(id, _)| ctx.metadata.state().is_unfenced(*id));
    let calls = requests.map(|(id, partitions)| {
        let request = DescribeLogSizes { partitions };
        Box::pin(async move {
            let sizes = match ctx.peers.as_ref().filter(|_| id != ctx.metadata.broker()) {
                Some(peers) => peers
                    .call(id, request, limit)
                    .await
                    .ok()
                    .and_then(Result::ok),
                None => Some(describe(ctx, request).await),
            };
            (id, sizes)
        }) as _
    });
    join_all(calls.collect()).await
}
