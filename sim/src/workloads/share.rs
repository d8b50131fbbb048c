//! A share group (KIP-932) that consumes all topics of the plan, its operator, and the checks.

mod check;
mod history;
mod member;
mod operator;
pub(crate) mod plan;
mod progress;
mod session;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use highwater_testbed::ClientError;
use highwater_types::TopicId;

use self::history::PartitionHistory;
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
    partitions: RefCell<BTreeMap<TopicPartition, PartitionHistory>>,
    /// Whether a reset or deletion that got no response may take effect at any time.
    has_late_reset: Cell<bool>,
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

impl ShareGroup {
    fn with<T>(&self, place: TopicPartition, apply: impl FnOnce(&mut PartitionHistory) -> T) -> T {
        apply(self.partitions.borrow_mut().entry(place).or_default())
    }
}

impl Workload for ShareGroupPlan {
    fn coverage() -> &'static [&'static str] {
        &[
            "share-group.delivery-limit",
            "share-group.loaded",
            "share-group.lock-timeout",
            "share-group.stale-copy",
            "workload.share-accepted",
            "workload.share-group-deleted",
            "workload.share-member-crashed",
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

    fn finish<'a>(&'a self, run: &'a Rc<Run>) -> Checked<'a> {
        Box::pin(progress::finish(run))
    }
}

fn plan_of(run: &Run) -> &ShareGroupPlan {
    let plan = run.plan.get::<ShareGroupPlan>();
    plan.expect("the clients run only if the plan has the group")
}

/// Converts a partition in a response.
fn place_of(run: &Run, topic: TopicId, index: i32) -> Result<TopicPartition, ClientError> {
    let state = run.cluster.latest_metadata().unwrap_or_default();
    let place = state
        .topic_by_id(topic)
        .and_then(|it| run.plan.place(&it.name, index as u32));
    place.ok_or_else(|| {
        ClientError::Malformed("the share group does not subscribe to a listed topic".to_owned())
    })
}

/// Reports a violation unless `code` is 0, retriable or `expected`. Returns whether it is 0.
fn succeeded(run: &Run, what: &str, code: i16, expected: &[i16]) -> bool {
    if code != 0 && !is_retriable(code) && !expected.contains(&code) {
        let property = "error codes: a share group gets only expected errors";
        run.fail(Failure::safety(
            property,
            format!("{what} failed with error {code}"),
        ));
    }
    code == 0
}
