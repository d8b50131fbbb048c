//! A share group (KIP-932) that consumes all topics of the plan, its operator, and the checks.

mod check;
mod dead_letters;
mod member;
mod model;
mod operator;
pub(crate) mod plan;
mod progress;
mod session;

use std::cell::{Cell, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use highwater_testbed::ClientError;
use highwater_timeline::{Actor, Subject};
use highwater_types::TopicId;
use kafka_protocol::ResponseError;

use self::model::Model;
use self::plan::SHARE_GROUP;
use crate::client::is_retriable;
use crate::history::{Failure, TopicPartition};
use crate::run::{Checked, Run, Workload};

pub(crate) use self::plan::ShareGroupPlan;

const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// What the members and the operator have in common.
#[derive(Default)]
pub(crate) struct ShareGroup {
    stage: Cell<Stage>,
    /// The ids of the running members.
    members: RefCell<BTreeSet<String>>,
    partitions: RefCell<BTreeMap<TopicPartition, Model>>,
    session_count: Cell<u64>,
    /// When a recovery of the cluster returned the group to an earlier state.
    state_lost_at: Cell<Option<Duration>>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    /// The members have not started, or have finished.
    #[default]
    Stopped,
    Running,
    /// The members leave, so that the operator can change the offsets.
    Paused,
}

impl Workload for ShareGroupPlan {
    fn coverage() -> &'static [&'static str] {
        &[
            "share-group.dead-letter",
            "share-group.dead-letter-retried",
            "share-group.delivery-limit",
            "share-group.loaded",
            "share-group.lock-timeout",
            "share-group.stale-copy",
            "workload.share-accepted",
            "workload.share-group-deleted",
            "workload.share-member-crashed",
            "workload.share-non-owner-rejected",
            "workload.share-offsets-deleted",
            "workload.share-offsets-reset",
            "workload.share-rejected",
            "workload.share-released",
            "workload.share-renewed",
        ]
    }

    fn start(&self, run: &Rc<Run>) {
        // The operator starts the members.
        run.spawn(SHARE_GROUP.to_owned(), operator::Operator::new(run).run());
    }

    fn on_recovery(&self, run: &Run, _: TopicPartition, _: i64, complete_until: Duration) {
        if complete_until < crate::exec::now() {
            let group = run.state::<ShareGroup>();
            group.state_lost_at.set(Some(crate::exec::now()));
        }
    }

    fn finish<'a>(&'a self, run: &'a Rc<Run>) -> Checked<'a> {
        Box::pin(progress::finish(run))
    }
}

fn plan_of(run: &Run) -> &ShareGroupPlan {
    let plan = run.plan.get::<ShareGroupPlan>();
    plan.expect("the clients run only if the plan has the group")
}

fn model_of(run: &Run, partition: TopicPartition) -> RefMut<'_, Model> {
    let plan = plan_of(run);
    RefMut::map(run.state::<ShareGroup>().partitions.borrow_mut(), |all| {
        all.entry(partition)
            .or_insert_with(|| Model::new(plan.lock_duration, plan.delivery_limit, plan.backoff))
    })
}

/// The group, as the subject of a violation.
fn subject() -> Actor {
    Actor::Group(SHARE_GROUP.to_owned())
}

fn fail(run: &Run, failure: Failure) {
    run.fail(failure.about(subject()));
}

/// Converts a partition in a response.
fn partition_of(run: &Run, topic: TopicId, index: i32) -> Result<TopicPartition, ClientError> {
    let state = run.cluster.latest_metadata().unwrap_or_default();
    let partition = state
        .topic_by_id(topic)
        .and_then(|it| run.plan.partition(&it.name, index as u32));
    partition.ok_or_else(|| {
        ClientError::Malformed("the share group does not subscribe to a listed topic".to_owned())
    })
}

/// Reports a violation unless `code` is 0, retriable or `expected`. Returns whether it is 0.
fn succeeded(run: &Run, about: Subject, what: &str, code: i16, expected: &[ResponseError]) -> bool {
    if code != 0 && !is_retriable(code) && expected.iter().all(|it| it.code() != code) {
        let property = "error codes: a share group gets only expected errors";
        let what = format!("{what} failed with error {code}");
        fail(run, Failure::safety(property, what).about(about));
    }
    code == 0
}
