//! The consumer groups at the source of a pull link, and the checks of their offsets in the mirror.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance};
use highwater_testbed::ClientError;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    LeaveGroupRequest, OffsetCommitRequest, OffsetFetchRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::pair::{Pair, ledger_of, persist, rng_of};
use super::topics::{ORDERS, SHORT, key_of, partition_count};
use super::{ledger, mirror_commits};
use crate::client::direct::DirectClient;
use crate::client::retry::retry;
use crate::client::wire;
use crate::cluster::OFFSETS_TOPIC;
use crate::exec;
use crate::history::Failure;
use crate::plan::{one_of, pick, up_to};
use crate::run::Run;
use crate::workloads::groups::clients::group_client::{OPAQUE_SUBSCRIPTION, join_request};

/// Has a member at the source until the migration.
const MOVING: &str = "moving";
/// Has a member in the mirror.
const RESIDENT: &str = "resident";
/// Is not selected by the link.
pub(super) const PRIVATE: &str = "private";

/// The `group.instance.id` of both members. They need no heartbeats within this session timeout.
const INSTANCE: &str = "instance";
const SESSION_TIMEOUT: Duration = Duration::from_secs(900);

const NAME: &str = "committer";

/// The offset and metadata of each topic and partition.
pub(super) type Offsets = BTreeMap<(String, i32), (i64, Option<StrBytes>)>;

/// Adds the two members.
pub(super) async fn join(pair: &Pair) -> Result<(), Failure> {
    pair.state()
        .member
        .replace(Some(join_group(&pair.other, MOVING).await?));
    join_group(&pair.here, RESIDENT).await.map(drop)
}

async fn join_group(run: &Rc<Run>, group: &'static str) -> Result<(i32, StrBytes), Failure> {
    let mut client = DirectClient::new(run, NAME);
    persist(run, NAME, async || {
        let request = join_request(OPAQUE_SUBSCRIPTION.into(), SESSION_TIMEOUT)
            .with_group_id(wire::group(group))
            .with_group_instance_id(Some(wire::text(INSTANCE)));
        let joined = client
            .call_coordinator((OFFSETS_TOPIC, group), 5, &request)
            .await?;
        client.succeeded(joined.error_code)?;
        let request = SyncGroupRequest::default()
            .with_group_id(request.group_id)
            .with_group_instance_id(request.group_instance_id)
            .with_generation_id(joined.generation_id)
            .with_member_id(joined.member_id.clone());
        let synced = client
            .call_coordinator((OFFSETS_TOPIC, group), 3, &request)
            .await?;
        client.succeeded(synced.error_code)?;
        Ok((joined.generation_id, joined.member_id))
    })
    .await
}

/// Removes the member at the source.
pub(super) async fn leave(pair: &Pair) -> Result<(), Failure> {
    let mut client = DirectClient::new(&pair.other, NAME);
    let member = MemberIdentity::default().with_group_instance_id(Some(wire::text(INSTANCE)));
    let request = LeaveGroupRequest::default()
        .with_group_id(wire::group(MOVING))
        .with_members(vec![member]);
    pair.state().member.take();
    persist(&pair.other, NAME, async || {
        let left = client
            .call_coordinator((OFFSETS_TOPIC, MOVING), 3, &request)
            .await?;
        client.succeeded(left.error_code)?;
        match wire::only("LeaveGroup", &left.members)?.error_code {
            code if code == ResponseError::UnknownMemberId.code() => Ok(()),
            code => client.succeeded(code),
        }
    })
    .await
}

/// Starts the commits in both clusters, and the checks in the mirror.
pub(super) fn start(pair: &Pair) {
    let own = pair.clone();
    pair.spawn(NAME, async move {
        let (mut client, rng) = (
            DirectClient::new(&own.other, NAME),
            &mut rng_of(&own.other, NAME),
        );
        while own.is_active() {
            let group = one_of(rng, &[MOVING, MOVING, MOVING, RESIDENT, PRIVATE]);
            commit(&own, &mut client, group, rng).await?;
            exec::sleep(up_to(rng, 2 * own.plan.pause_max)).await;
        }
        Ok(())
    });
    if !pair.plan.garbles() {
        pair.spawn("offset-watcher", watch(pair.clone()));
        pair.spawn("mirror-committer", mirror_commits::run(pair.clone()));
    }
}

/// Commits the last offsets of the moving group.
pub(super) async fn commit_final(pair: &Pair) -> Result<(), Failure> {
    let mut client = DirectClient::new(&pair.other, NAME);
    commit(
        pair,
        &mut client,
        MOVING,
        &mut rng_of(&pair.other, "final-commit"),
    )
    .await
}

/// Commits each partition at or near its high watermark, and at times resets it.
async fn commit(
    pair: &Pair,
    client: &mut DirectClient,
    group: &'static str,
    rng: &mut SimRng,
) -> Result<(), Failure> {
    let source = &pair.other;
    let topics = [ORDERS, SHORT].map(|topic| {
        let partitions = (0..partition_count(source, topic)).map(|index| {
            let end = key_of(source, (topic, index))
                .and_then(|key| Some(ledger_of(source).logs.get(&key)?.end));
            let behind_max = if chance(rng, 100) { 100 } else { 2 };
            OffsetCommitRequestPartition::default()
                .with_partition_index(index)
                .with_committed_offset((end.unwrap_or(0) - pick(rng, 0, behind_max) as i64).max(0))
                .with_committed_metadata(Some(wire::text(&exec::now().as_millis().to_string())))
        });
        OffsetCommitRequestTopic::default()
            .with_name(wire::topic(topic))
            .with_partitions(partitions.collect())
    });
    let member = pair
        .state()
        .member
        .borrow()
        .clone()
        .filter(|_| group == MOVING);
    let instance = member.as_ref().map(|_| wire::text(INSTANCE));
    let (generation, member_id) = member.unwrap_or((-1, StrBytes::default()));
    let request = OffsetCommitRequest::default()
        .with_group_id(wire::group(group))
        .with_generation_id_or_member_epoch(generation)
        .with_member_id(member_id)
        .with_group_instance_id(instance)
        .with_topics(topics.into());
    persist(source, NAME, async || {
        let response = client
            .call_coordinator((OFFSETS_TOPIC, group), 7, &request)
            .await?;
        let mut parts = response.topics.iter().flat_map(|topic| &topic.partitions);
        parts.try_for_each(|part| client.succeeded(part.error_code))
    })
    .await
}

async fn watch(pair: Pair) -> Result<(), Failure> {
    let mut client = DirectClient::new(&pair.here, "offset-watcher");
    while pair.is_active() {
        exec::sleep(Duration::from_millis(150)).await;
        let Ok(offsets) = fetch(&mut client, MOVING).await else {
            continue;
        };
        ledger::update(&pair);
        for ((topic, index), (offset, _)) in offsets {
            pair.mark("workload.link-group-offset-copied");
            let key = key_of(&pair.here, (&topic, index));
            let end = key.and_then(|key| Some(ledger_of(&pair.here).logs.get(&key)?.appended_end));
            let end = end.unwrap_or(0);
            if offset > end {
                let what = format!(
                    "{MOVING} has the offset {offset} in {topic}-{index}, which ends at {end}"
                );
                return Err(Failure::safety(
                    "mirrored offsets: they are never ahead of the records",
                    what,
                ));
            }
        }
    }
    Ok(())
}

/// Checks that the moving group has the source's offsets within `limit`, and that the others have none.
pub(super) async fn check_offsets(pair: &Pair, limit: Duration) -> Result<(), Failure> {
    for group in [RESIDENT, PRIVATE] {
        if let Some(((topic, index), (offset, _))) = fetch_all(&pair.here, group).await?.pop_first()
        {
            let property = "mirrored offsets: none is written into a group that has members or is not selected";
            return Err(Failure::safety(
                property,
                format!("{group} has the offset {offset} in {topic}-{index}"),
            ));
        }
    }
    mirror_commits::check_final(pair, limit).await?;
    retry(&pair.here, limit, async || {
        let (source, mirror) = (
            fetch_all(&pair.other, MOVING).await?,
            fetch_all(&pair.here, MOVING).await?,
        );
        let Some(partition) = source
            .keys()
            .chain(mirror.keys())
            .find(|key| source.get(*key) != mirror.get(*key))
        else {
            return Ok(());
        };
        let [source, mirror] = [&source, &mirror].map(|offsets| match offsets.get(partition) {
            Some((offset, metadata)) => format!(
                "{offset} (metadata {})",
                metadata.as_deref().unwrap_or("null")
            ),
            None => "none".to_owned(),
        });
        let (topic, index) = partition;
        let what = format!(
            "in {topic}-{index}, {MOVING} has the offset {mirror}, and at the source {source}"
        );
        Err(Failure::liveness(
            "mirrored offsets: a group that moves skips and repeats no record",
            what,
        ))
    })
    .await
}

pub(super) async fn fetch_all(run: &Rc<Run>, group: &'static str) -> Result<Offsets, Failure> {
    let mut client = DirectClient::new(run, "reader");
    persist(run, "reader", async || fetch(&mut client, group).await).await
}

pub(super) async fn fetch(
    client: &mut DirectClient,
    group: &'static str,
) -> Result<Offsets, ClientError> {
    let request = OffsetFetchRequest::default()
        .with_group_id(wire::group(group))
        .with_topics(None);
    let response = client
        .call_coordinator((OFFSETS_TOPIC, group), 6, &request)
        .await?;
    client.succeeded(response.error_code)?;
    let mut offsets = Offsets::new();
    for topic in response.topics {
        for part in topic.partitions {
            client.succeeded(part.error_code)?;
            offsets.insert(
                (topic.name.to_string(), part.partition_index),
                (part.committed_offset, part.metadata),
            );
        }
    }
    Ok(offsets)
}
