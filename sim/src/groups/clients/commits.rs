//! A standalone client that commits offsets sequentially for its own group.

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::stream;
use highwater_testbed::ClientError;
use highwater_timeline::Actor;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, OffsetFetchRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use rand_chacha::rand_core::RngCore;

use crate::exec;
use crate::history::{Failure, Outcome, TopicPartition};
use crate::mutant::Mutant;
use crate::workload::route::Router;
use crate::workload::{Phase, Workload, is_retriable, wire};

/// The group's name.
pub(crate) const GROUP: &str = "simple";

/// Commits increasing offsets until the faults end.
pub(crate) async fn run(workload: Rc<Workload>) {
    let mut rng = stream(workload.plan.seed, "commits");
    let places = workload.plain_partitions();
    let mut route = Router::new(&workload, "commits");
    let mut next = 0;
    while workload.phase.get() == Phase::Faults {
        let place = places[(rng.next_u64() % places.len() as u64) as usize];
        next += 1;
        let began = exec::now();
        if let Err(error) = commit(&workload, &mut route, place, next).await {
            // A request does not outlive the process that it was sent to.
            let is_up = |broker| workload.cluster.node(broker).broker().is_some();
            if workload.plan.brokers > 1 && route.unanswered_since(began).is_some_and(is_up) {
                workload.history.borrow_mut().late_commits.insert(next);
            }
            workload.log_error("commits", &error);
            exec::sleep(Duration::from_millis(100)).await;
        }
        exec::sleep(Duration::from_millis(rng.next_u64() % 200)).await;
    }
}

async fn commit(
    workload: &Workload,
    route: &mut Router,
    place: TopicPartition,
    offset: i64,
) -> Result<(), ClientError> {
    let key = (GROUP.to_owned(), place);
    let at = {
        let mut history = workload.history.borrow_mut();
        let all = history.commits.entry(key.clone()).or_default();
        all.push((offset, Outcome::Unknown));
        all.len() - 1
    };
    let request = commit_request(GROUP, place, offset);
    if workload.plan.mutant == Some(Mutant::CommitLost) && offset % 5 == 0 {
        let mut history = workload.history.borrow_mut();
        history.commits.get_mut(&key).expect("inserted above")[at].1 = Outcome::Acked(exec::now());
        return Ok(());
    }
    let version = route.version::<OffsetCommitRequest>(8);
    let response = route.call_coordinator(GROUP, version, &request).await?;
    let code = response
        .topics
        .first()
        .and_then(|topic| topic.partitions.first());
    let Some(code) = code.map(|part| part.error_code) else {
        return Err(ClientError::Malformed(
            "OffsetCommit response omits the partition".to_owned(),
        ));
    };
    workload.log(
        "commits",
        format!("{place}: commit of offset {offset}, error {code}"),
    );
    route.on_coordinator_error(GROUP, code);
    if code == 0 {
        let mut history = workload.history.borrow_mut();
        history.commits.get_mut(&key).expect("inserted above")[at].1 = Outcome::Acked(exec::now());
    } else if !is_retriable(code) {
        let what = format!("{place}: commit of offset {offset}, error {code}");
        workload.fail(
            Failure::safety(
                "error codes: OffsetCommit returns only expected errors",
                what,
            )
            .about(Actor::Group(GROUP.to_owned())),
        );
    }
    Ok(())
}

/// Builds an OffsetCommit request without a member id or generation.
pub(crate) fn commit_request(
    group: &'static str,
    place: TopicPartition,
    offset: i64,
) -> OffsetCommitRequest {
    let part = OffsetCommitRequestPartition::default()
        .with_partition_index(place.partition)
        .with_committed_offset(offset)
        .with_committed_leader_epoch(-1)
        .with_committed_metadata(None);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(TopicName(StrBytes::from_string(place.topic_name())))
        .with_partitions(vec![part]);
    OffsetCommitRequest::default()
        .with_group_id(GroupId(StrBytes::from_static_str(group)))
        .with_generation_id_or_member_epoch(-1)
        .with_member_id(StrBytes::from_static_str(""))
        .with_topics(vec![topic])
}

/// Fetches the committed offset of `group` for `place`, which is -1 if there is none. Returns
/// `None` if the response has an error code.
///
/// # Errors
/// See [`ClientError`].
pub(crate) async fn committed(
    route: &mut Router,
    group: &'static str,
    place: TopicPartition,
) -> Result<Option<i64>, ClientError> {
    fetch_offset(route, group, place, false).await
}

/// Like [`committed`], but returns `None` while a transaction has a pending offset (KIP-447).
///
/// # Errors
/// See [`ClientError`].
pub(crate) async fn stable_offset(
    route: &mut Router,
    group: &'static str,
    place: TopicPartition,
) -> Result<Option<i64>, ClientError> {
    fetch_offset(route, group, place, true).await
}

async fn fetch_offset(
    route: &mut Router,
    group: &'static str,
    place: TopicPartition,
    require_stable: bool,
) -> Result<Option<i64>, ClientError> {
    let version = route.version::<OffsetFetchRequest>(if require_stable { 7 } else { 6 });
    let request = offset_fetch_request(version, group, place).with_require_stable(require_stable);
    let response = route.call_coordinator(group, version, &request).await?;
    let (group_code, part) = match response.groups.first() {
        Some(listed) => {
            let part = listed
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .next();
            (
                listed.error_code,
                part.map(|part| (part.error_code, part.committed_offset)),
            )
        }
        None => {
            let part = response
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .next();
            (
                response.error_code,
                part.map(|part| (part.error_code, part.committed_offset)),
            )
        }
    };
    let code = part.map_or(0, |(code, _)| code).max(group_code);
    route.on_coordinator_error(group, code);
    if code != 0 {
        route.log(format!("OffsetFetch of {group} for {place}: error {code}"));
        return Ok(None);
    }
    let omitted = || ClientError::Malformed("OffsetFetch response omits the partition".to_owned());
    part.map(|(_, offset)| Some(offset)).ok_or_else(omitted)
}

/// From version 8 on, a request has a list of groups (KIP-709).
pub(super) fn offset_fetch_request(
    version: i16,
    group: &'static str,
    place: TopicPartition,
) -> OffsetFetchRequest {
    let (name, partitions) = (wire::topic(&place.topic_name()), vec![place.partition]);
    if version < 8 {
        let topic = OffsetFetchRequestTopic::default()
            .with_name(name)
            .with_partition_indexes(partitions);
        return OffsetFetchRequest::default()
            .with_group_id(wire::group(group))
            .with_topics(Some(vec![topic]));
    }
    let topic = OffsetFetchRequestTopics::default()
        .with_name(name)
        .with_partition_indexes(partitions);
    let group = OffsetFetchRequestGroup::default()
        .with_group_id(wire::group(group))
        .with_topics(Some(vec![topic]));
    OffsetFetchRequest::default().with_groups(vec![group])
}
