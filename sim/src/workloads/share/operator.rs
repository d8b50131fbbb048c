//! An operator who configures the share group, watches its offsets, and resets and deletes them.

use std::rc::Rc;
use std::time::Duration;

use highwater_metadata::state::MetadataState;
use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteGroupsRequest, DeleteShareGroupOffsetsRequest,
};

use super::model::Rewind;
use super::plan::{DEAD_LETTER_TOPIC, SHARE_GROUP};
use super::progress::{COORDINATOR, describe_offsets};
use super::{RETRY_BACKOFF, ShareGroup, Stage, dead_letters, member, model_of, plan_of, succeeded};
use crate::client::admin::{GROUP, alter_resource};
use crate::client::direct::DirectClient;
use crate::client::wire;
use crate::client::wire::only;
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{TopicPartition, topic_name};
use crate::plan::{Target, one_of, pick};
use crate::run::{Phase, Run};

const DESCRIBE_INTERVAL: Duration = Duration::from_millis(300);

/// The responses to the deletion of something that does not exist.
const NOT_FOUND_ERRORS: [ResponseError; 2] = [
    ResponseError::GroupIdNotFound,
    ResponseError::UnknownTopicOrPartition,
];

/// A partition with the bounds of its start offset.
type Start = (TopicPartition, i64, Option<i64>);

pub(super) struct Operator {
    run: Rc<Run>,
    client: DirectClient,
    rng: SimRng,
}

#[derive(Clone, Copy)]
enum Change {
    Reset(TopicPartition, i64),
    DeleteOffsets { topic: u16 },
    DeleteGroup,
}

impl Operator {
    pub fn new(run: &Rc<Run>) -> Self {
        Self {
            run: Rc::clone(run),
            client: DirectClient::new(run, SHARE_GROUP),
            rng: stream(run.plan.seed, SHARE_GROUP),
        }
    }

    /// Runs until the faults end.
    pub async fn run(mut self) {
        let run = Rc::clone(&self.run);
        while !self.configure().await {
            if run.phase.get() != Phase::Faults {
                return;
            }
            exec::sleep(RETRY_BACKOFF).await;
        }
        run.marks.add("workload.share-group");
        self.resume(self.new_starts(Change::DeleteGroup));
        for number in 0..plan_of(&run).members.len() {
            exec::spawn(member::run(Rc::clone(&run), number));
        }
        let mut change_at = self.next_change_at();
        while run.phase.get() == Phase::Faults {
            if exec::now() > change_at {
                self.change_offsets().await;
                change_at = self.next_change_at();
            }
            exec::sleep(DESCRIBE_INTERVAL).await;
            if plan_of(&run).has_dead_letter_topic {
                dead_letters::set_enabled(&mut self.client, chance(&mut self.rng, 700)).await;
            }
            if let Err(error) =
                describe_offsets(&mut self.client, pick(&mut self.rng, 0, 1) as i16).await
            {
                run.log_error(SHARE_GROUP, &error);
            }
        }
    }

    /// Returns whether every running broker supports share groups, and has the group's settings.
    async fn configure(&mut self) -> bool {
        let (plan, cluster) = (plan_of(&self.run), &self.run.cluster);
        let settings = [
            (!plan.starts_at_latest).then_some(("share.auto.offset.reset", "earliest")),
            plan.is_read_committed
                .then_some(("share.isolation.level", "read_committed")),
            plan.has_dead_letter_topic
                .then_some(("errors.deadletterqueue.copy.record.enable", "true")),
            plan.has_dead_letter_topic
                .then_some(("errors.deadletterqueue.topic.name", DEAD_LETTER_TOPIC)),
            plan.rejects_renewals
                .then_some(("share.renew.acknowledge.enable", "false")),
        ];
        let missing = |state: &MetadataState| {
            Vec::from_iter(
                settings
                    .into_iter()
                    .flatten()
                    .filter(|it| !state.group_configs(SHARE_GROUP).contains_key(it.0)),
            )
        };
        let Some(state) = cluster.latest_metadata() else {
            return false;
        };
        for (key, value) in missing(&state) {
            match alter_resource(
                &mut self.client.route,
                (GROUP, SHARE_GROUP),
                key,
                Some(value.to_owned()),
            )
            .await
            {
                Ok(code) => self
                    .client
                    .route
                    .log(format!("{key}={value}: error {code}")),
                Err(error) => self.run.log_error(SHARE_GROUP, &error),
            }
        }
        missing(&state).is_empty()
            && cluster
                .brokers()
                .all(|(_, it)| missing(&it.metadata().state()).is_empty())
    }

    fn next_change_at(&mut self) -> Duration {
        let pause_max = plan_of(&self.run).reset_pause_max;
        pause_max.map_or(Duration::MAX, |max| {
            exec::now() + max * pick(&mut self.rng, 20, 100) as u32 / 100
        })
    }

    /// Stops the members, and repeats one change until it succeeds.
    async fn change_offsets(&mut self) {
        let run = Rc::clone(&self.run);
        let (group, cluster) = (&run.state::<ShareGroup>(), &run.cluster);
        group.stage.set(Stage::Paused);
        while !group.members.borrow().is_empty() {
            exec::sleep(RETRY_BACKOFF).await;
        }
        let partition = one_of(&mut self.rng, &run.partitions());
        let end = cluster
            .resolve(Target::Leader(partition))
            .and_then(|it| cluster.high_watermark(it, partition))
            .unwrap_or(0);
        let offset = (end - one_of(&mut self.rng, &[0, 0, 20, 300])).max(0);
        let (change, event, what) = match pick(&mut self.rng, 0, 3) {
            0 => (
                Change::DeleteGroup,
                "workload.share-group-deleted",
                "deleting the group".to_owned(),
            ),
            1 => (
                Change::DeleteOffsets {
                    topic: partition.topic,
                },
                "workload.share-offsets-deleted",
                format!("deleting the offsets of {}", partition.topic_name()),
            ),
            _ => (
                Change::Reset(partition, offset),
                "workload.share-offsets-reset",
                format!("resetting {partition} to offset {offset}"),
            ),
        };
        let starts = self.new_starts(change);
        self.repeat(change, &starts, &what).await;
        run.marks.add(event);
        self.resume(starts);
    }

    /// Sends `change` until it succeeds. Each request without a response may take effect later.
    async fn repeat(&mut self, change: Change, starts: &[Start], what: &str) {
        let run = Rc::clone(&self.run);
        let process = |node| {
            let it = run.cluster.node(node);
            it.is_running().then(|| (node, it.incarnation()))
        };
        let mut unanswered = Vec::new();
        while run.phase.get() != Phase::Done {
            let sent = exec::now();
            match self.send(change).await {
                Ok(code) => {
                    self.client.route.log(format!("{what}: error {code}"));
                    if succeeded(
                        &run,
                        starts[0].0.into(),
                        what,
                        code,
                        &[ResponseError::NonEmptyGroup],
                    ) {
                        break;
                    }
                }
                Err(error) => run.log_error(SHARE_GROUP, &error),
            }
            let silent = self.client.route.unanswered_since(sent);
            unanswered.extend(silent.and_then(process));
            exec::sleep(RETRY_BACKOFF).await;
        }
        unanswered.retain(|it| process(it.0) == Some(*it));
        for &(partition, _, start_max) in starts {
            let reset = Rewind {
                cause: Exemption::LateGroupRequest,
                from_offset: match change {
                    Change::Reset(_, offset) => offset,
                    Change::DeleteOffsets { .. } | Change::DeleteGroup => -1,
                },
                skips_below: start_max,
                done_by: None,
            };
            model_of(&run, partition)
                .late_resets
                .extend(unanswered.iter().map(|_| reset));
        }
    }

    /// The bounds of the start offsets after `change`, which has not been sent yet.
    fn new_starts(&self, change: Change) -> Vec<Start> {
        let cluster = &self.run.cluster;
        let starts = self
            .run
            .plan
            .partitions()
            .filter_map(|partition| match change {
                Change::Reset(reset, offset) => {
                    (reset == partition).then_some((partition, offset, Some(offset)))
                }
                Change::DeleteOffsets { topic } if topic != partition.topic => None,
                _ if plan_of(&self.run).starts_at_latest => {
                    // A deposed leader may evaluate `latest`, within its lease.
                    let ends = cluster
                        .nodes()
                        .iter()
                        .filter_map(|it| cluster.high_watermark(it.number(), partition));
                    Some((partition, ends.min().unwrap_or(0), None))
                }
                _ => Some((partition, 0, Some(0))),
            });
        starts.collect()
    }

    fn resume(&self, starts: Vec<Start>) {
        for (partition, min, max) in starts {
            model_of(&self.run, partition).reset(min, max, exec::now());
        }
        self.run.state::<ShareGroup>().stage.set(Stage::Running);
    }

    /// Returns the error code, which is 0 for the deletion of something that does not exist.
    async fn send(&mut self, change: Change) -> Result<i16, ClientError> {
        let group = wire::group(SHARE_GROUP);
        let code = match change {
            Change::Reset(topic_partition, offset) => {
                let partition = AlterShareGroupOffsetsRequestPartition::default()
                    .with_partition_index(topic_partition.partition)
                    .with_start_offset(offset);
                let topic = AlterShareGroupOffsetsRequestTopic::default()
                    .with_topic_name(wire::topic(&topic_partition.topic_name()))
                    .with_partitions(vec![partition]);
                let request = AlterShareGroupOffsetsRequest::default()
                    .with_group_id(group)
                    .with_topics(vec![topic]);
                let response = self
                    .client
                    .call_coordinator(COORDINATOR, 0, &request)
                    .await?;
                return Ok(match response.error_code {
                    0 => {
                        only(
                            "AlterShareGroupOffsets",
                            response.responses.iter().flat_map(|it| &it.partitions),
                        )?
                        .error_code
                    }
                    code => code,
                });
            }
            Change::DeleteOffsets { topic } => {
                let topic = DeleteShareGroupOffsetsRequestTopic::default()
                    .with_topic_name(wire::topic(&topic_name(topic)));
                let request = DeleteShareGroupOffsetsRequest::default()
                    .with_group_id(group)
                    .with_topics(vec![topic]);
                let response = self
                    .client
                    .call_coordinator(COORDINATOR, 0, &request)
                    .await?;
                match response.error_code {
                    0 => only("DeleteShareGroupOffsets", &response.responses)?.error_code,
                    code => code,
                }
            }
            Change::DeleteGroup => {
                let request = DeleteGroupsRequest::default().with_groups_names(vec![group]);
                let response = self
                    .client
                    .call_coordinator(COORDINATOR, 2, &request)
                    .await?;
                only("DeleteGroups", &response.results)?.error_code
            }
        };
        let is_absent = NOT_FOUND_ERRORS.iter().any(|it| it.code() == code);
        Ok(if is_absent { 0 } else { code })
    }
}
