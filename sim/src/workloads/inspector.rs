//! An admin client that sends the APIs that no other client sends, each in its newest version, and
//! checks the responses against the history or the brokers' state.
//!
//! It changes only a topic, two groups and a transactional id of its own.

mod cluster;
mod consumer_group;
mod coordinators;
mod own_topic;
mod partitions;
mod validation;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::state::MetadataState;
use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;
use rand_chacha::rand_core::Rng;

use crate::client::is_retriable;
use crate::client::route::Router;
use crate::client::wire::{Request, newest_version};
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{Failure, TopicPartition};
use crate::keys::{Fields, Table};
use crate::plan::{Plan, WorkloadPlan};
use crate::run::{Phase, Run, Workload};

/// The name of the client, and of its topic and its group.
const NAME: &str = "inspector";

/// The number of inspections in [`Inspector::inspect`].
const INSPECTIONS: u64 = 20;

type Inspected = Result<(), ClientError>;

struct Inspector {
    run: Rc<Run>,
    route: Router,
    rng: SimRng,
    topic: own_topic::OwnTopic,
    group: coordinators::OwnGroup,
    /// The leader that DescribeQuorum reported for each epoch of the metadata quorum.
    quorum_leaders: std::collections::BTreeMap<i32, i32>,
}

/// Runs the inspections in turn until the faults end.
pub(super) async fn run(run: Rc<Run>) {
    let mut inspector = Inspector {
        route: Router::new(&run, NAME),
        rng: stream(run.plan.seed, NAME),
        run,
        topic: Default::default(),
        group: Default::default(),
        quorum_leaders: Default::default(),
    };
    let mut turn = inspector.below(INSPECTIONS);
    while inspector.run.phase.get() == Phase::Faults {
        turn = (turn + 1) % INSPECTIONS;
        if let Err(error) = inspector.inspect(turn).await {
            inspector.run.log_error(NAME, &error);
        }
        exec::sleep(Duration::from_millis(20 + inspector.below(250))).await;
    }
}

impl Inspector {
    async fn inspect(&mut self, turn: u64) -> Inspected {
        match turn {
            0 => self.api_versions().await,
            1 => self.describe_cluster().await,
            2 => self.describe_quorum().await,
            3 => self.change_unknown_node().await,
            4 => self.list_config_resources().await,
            5 => self.list_reassignments().await,
            6 => self.metadata_by_id().await,
            7 => self.describe_topic_partitions().await,
            8 => self.describe_log_dirs().await,
            9 => self.offset_for_leader_epoch().await,
            10 => self.describe_producers().await,
            11 => self.create_partitions().await,
            12 => self.alter_and_describe_configs().await,
            13 => self.elect_leader().await,
            14 => self.write_markers().await,
            15 => self.create_and_delete_group().await,
            16 => self.join_consumer_group().await,
            17 => self.validate_settings().await,
            18 => self.validate_topics().await,
            _ => self.describe_transactions().await,
        }
    }

    fn below(&mut self, end: u64) -> u64 {
        self.rng.next_u64() % end
    }

    fn any_broker(&mut self) -> u8 {
        1 + self.below(self.run.plan.brokers.into()) as u8
    }

    fn any_partition(&mut self) -> TopicPartition {
        let partitions = self.run.plain_partitions();
        partitions[self.below(partitions.len() as u64) as usize]
    }

    async fn call<R: Request>(
        &mut self,
        broker: u8,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.route
            .call(broker, newest_version::<R>(), request)
            .await
    }

    /// Sends `request` to `broker`. Returns the response and the metadata from which the broker
    /// built it, or `None` if that changed during the request.
    async fn call_with_metadata<R: Request>(
        &mut self,
        broker: u8,
        request: &R,
    ) -> Result<Option<(R::Response, Arc<MetadataState>)>, ClientError> {
        let node = self.run.cluster.node(broker).clone();
        let metadata = || Some(node.broker()?.metadata().state());
        let before = metadata();
        let response = self.call(broker, request).await?;
        let both = before.zip(metadata());
        let same = both.filter(|(before, after)| Arc::ptr_eq(before, after));
        self.has_changed(same.is_none());
        Ok(same.map(|(state, _)| (response, state)))
    }

    /// Returns `has_changed`, and counts a response that is left unchecked because of it.
    fn has_changed(&self, has_changed: bool) -> bool {
        (self.run.exemptions).excuses(Exemption::StateChanged, has_changed)
    }

    /// Returns whether `code` is one of `expected`. Any other code must be a retriable error.
    fn has_code(&self, api: &str, code: i16, expected: &[i16]) -> bool {
        self.run.log(NAME, format!("{api}: error {code}"));
        if !expected.contains(&code) && !is_retriable(code) {
            self.run.fail(Failure::safety(
                "error codes: admin requests return only expected errors",
                format!("{api} returned error {code}, expected one of {expected:?}"),
            ));
        }
        expected.contains(&code)
    }

    /// Fails the run with `detail` unless `holds`.
    fn expect(&self, holds: bool, detail: impl FnOnce() -> String) {
        if !holds {
            let property = "admin requests: a response agrees with the state of the cluster";
            self.run.fail(Failure::safety(property, detail()));
        }
    }

    /// Fails the run unless `reported` equals `actual`: numbers, names or lists of them.
    fn expect_equal<T: PartialEq + std::fmt::Debug>(&self, what: &str, reported: T, actual: T) {
        self.expect(reported == actual, || {
            format!("{what}: reported {reported:?}, expected {actual:?}")
        });
    }
}

#[derive(Clone, Debug)]
pub(super) struct InspectorPlan;

impl WorkloadPlan for InspectorPlan {
    fn draw(_: &mut Plan, rng: &mut SimRng) -> Option<Self> {
        chance(rng, 200).then_some(Self)
    }

    fn parse(file: &Fields<'_>, _: &mut Plan) -> Result<Option<Self>, String> {
        Ok(file.has_client("inspector")?.then_some(Self))
    }

    fn write(&self) -> Vec<Table> {
        vec![Table::client("inspector")]
    }
}

impl Workload for InspectorPlan {
    fn start(&self, run: &Rc<Run>) {
        run.spawn("inspector".to_owned(), self::run(Rc::clone(run)));
    }
}
