//! The two clusters of a run, and what the clients of their links share.

use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::MetadataState;
use highwater_protocol_admin::links::Comparison;
use highwater_sim_runtime::{SimRng, stream};
use highwater_testbed::ClientError;
use kafka_protocol::protocol::StrBytes;

use super::ledger::Ledger;
use super::mirror_commits::MirrorCommits;
use super::plan::{LinkKind, LinksPlan};
use super::share::ShareGroup;
use crate::client::retry::retry_requests;
use crate::exec;
use crate::history::Failure;
use crate::run::{Judged, Phase, Run};

/// The name of each cluster's link.
pub(super) const LINK: &str = "other";

/// Both clusters.
#[derive(Clone)]
pub(super) struct Pair {
    /// The cluster with the link.
    pub here: Rc<Run>,
    pub other: Rc<Run>,
    pub plan: Rc<LinksPlan>,
}

/// The state of the workload.
#[derive(Default)]
pub(super) struct State {
    /// Set when the applications at the source stop for a migration.
    pub is_migrating: Cell<bool>,
    /// The number of clients from [`Pair::spawn`] that have not finished.
    pub client_count: Cell<usize>,
    /// The generation and the id of the moving group's member at the source.
    pub member: RefCell<Option<(i32, StrBytes)>>,
    pub mirror_commits: RefCell<MirrorCommits>,
    /// What the source has last acknowledged of the share group.
    pub share_group: RefCell<ShareGroup>,
    /// What the operator was shown before the promotion.
    pub comparison: RefCell<Option<Comparison>>,
    pub is_promoted: Cell<bool>,
    /// The number of values that were written, which makes each unique.
    pub value_count: Cell<u64>,
    pub judged: Cell<Judged>,
}

impl Pair {
    pub fn new(run: &Rc<Run>, plan: &LinksPlan) -> Self {
        Self {
            here: Rc::clone(run),
            other: Rc::clone(&run.others[0]),
            plan: Rc::new(plan.clone()),
        }
    }

    pub fn state(&self) -> &State {
        self.here.state()
    }

    /// The source of the first cluster's link.
    pub fn source(&self) -> &Rc<Run> {
        if self.plan.is_pull() {
            &self.other
        } else {
            &self.here
        }
    }

    /// The cluster that is not `run`.
    pub fn opposite(&self, run: &Rc<Run>) -> &Rc<Run> {
        if Rc::ptr_eq(run, &self.here) {
            &self.other
        } else {
            &self.here
        }
    }

    /// The clusters that have a link.
    pub fn linking(&self) -> impl Iterator<Item = &Rc<Run>> {
        let has_two = self.plan.direction == LinkKind::PushBothWays;
        self.here.clusters().take(1 + usize::from(has_two))
    }

    /// The cluster from which the link of `run` copies.
    pub fn source_of<'a>(&'a self, run: &'a Rc<Run>) -> &'a Rc<Run> {
        if self.plan.is_pull() {
            self.opposite(run)
        } else {
            run
        }
    }

    /// Whether the clients go on with new work.
    pub fn is_active(&self) -> bool {
        self.here.phase.get() == Phase::Faults && !self.state().is_migrating.get()
    }

    /// Starts a client that ends soon after [`Pair::is_active`] does.
    pub fn spawn(&self, name: &str, client: impl Future<Output = Result<(), Failure>> + 'static) {
        let pair = self.clone();
        self.state().client_count.update(|count| count + 1);
        self.here.spawn(name.to_owned(), async move {
            client
                .await
                .unwrap_or_else(|failure| pair.here.fail(failure));
            pair.state().client_count.update(|count| count - 1);
        });
    }

    /// Sleeps until the virtual time `until`, or until the clients stop.
    pub async fn sleep_until(&self, until: Duration) {
        while exec::now() < until && self.is_active() {
            exec::sleep((until - exec::now()).min(Duration::from_millis(100))).await;
        }
    }

    pub fn mark(&self, event: &'static str) {
        self.here.marks.add(event);
    }
}

pub(super) fn rng_of(run: &Run, client: &str) -> SimRng {
    stream(run.plan.seed, &format!("links.{client}"))
}

pub(super) fn ledger_of(run: &Run) -> Ref<'_, Ledger> {
    run.state::<RefCell<Ledger>>().borrow()
}

/// The newest metadata of the cluster.
pub(super) fn metadata_of(run: &Run) -> Arc<MetadataState> {
    run.cluster
        .latest_metadata()
        .expect("the brokers have started")
}

/// Repeats `attempt` until it succeeds, which may have to wait for the end of the faults.
pub(super) async fn persist<T>(
    run: &Run,
    what: &str,
    attempt: impl AsyncFnMut() -> Result<T, ClientError>,
) -> Result<T, Failure> {
    let property = "availability: requests succeed after the faults end";
    retry_requests(
        run,
        run.plan.safety + Duration::from_secs(120),
        property,
        what,
        attempt,
    )
    .await
}
