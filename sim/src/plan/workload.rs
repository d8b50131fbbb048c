//! The workloads' parts of a plan, and what they need from the cluster.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use highwater_metadata::settings::Protocol;
use highwater_sim_runtime::SimRng;

use super::Plan;
use crate::keys::{Fields, Table};

/// The clients of one workload and their settings.
pub(crate) trait WorkloadPlan: Any + Debug + Send + Sync {
    /// Draws the workload for a share of the plans. It may add topics, settings and faults to `plan`.
    fn draw(plan: &mut Plan, rng: &mut SimRng) -> Option<Self>
    where
        Self: Sized;

    /// Reads the workload's tables, if the scenario `file` has any. The topics and faults are in `plan` already.
    fn parse(file: &Fields<'_>, plan: &mut Plan) -> Result<Option<Self>, String>
    where
        Self: Sized;

    /// The inverse of [`WorkloadPlan::parse`]. `shrink` edits these tables, and reports list them.
    fn write(&self) -> Vec<Table>;

    /// Adds what the workload needs from the brokers.
    fn configure(&self, _plan: &Plan, _setup: &mut Setup) {}

    /// The broker settings that the workload needs, unless [`Plan::settings`] has others.
    fn broker_settings(&self, _plan: &Plan) -> Vec<(&'static str, String)> {
        Vec::new()
    }

    /// Removes the parts of `plan` that cannot exist without the workload.
    fn on_removed(&self, _plan: &mut Plan) {}
}

/// The workloads of a plan, by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct WorkloadPlans(BTreeMap<&'static str, Arc<dyn WorkloadPlan>>);

impl WorkloadPlans {
    /// The name of a workload is that of its directory.
    pub fn name_of<T: WorkloadPlan>() -> &'static str {
        let path = std::any::type_name::<T>().split("::");
        path.skip_while(|it| *it != "workloads")
            .nth(1)
            .expect("the type is in a workload's module")
    }

    pub fn insert<T: WorkloadPlan>(&mut self, plan: T) {
        self.0.insert(Self::name_of::<T>(), Arc::new(plan));
    }

    /// Removes the plan of type `T`, to change it or to drop it.
    pub fn take<T: WorkloadPlan + Clone>(&mut self) -> Option<T> {
        let plan: Arc<dyn Any> = self.0.remove(Self::name_of::<T>())?;
        plan.downcast_ref().cloned()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &dyn WorkloadPlan)> {
        self.0.iter().map(|(name, plan)| (*name, &**plan))
    }
}

/// What the workloads need from the cluster, and what its checkers must know about them.
#[derive(Debug, Default)]
pub(crate) struct Setup {
    /// Number of MQTT hubs on each broker.
    pub hubs: u16,
    /// The protocols that also have a listener with SASL.
    pub sasl_listeners: Vec<Protocol>,
    /// The parts of `mqtt.mapping.rules`.
    pub mapping_rules: Vec<String>,
    /// Whether Kafka clients produce records to MQTT's topics that no subscriber can get.
    pub has_unmappable_records: bool,
    /// Whether the internal topics have the default replication settings of a real cluster.
    pub has_replicated_defaults: bool,
    /// The `min.insync.replicas` that follows from that.
    pub default_min_in_sync: u8,
    /// The topics to create besides those of the plan.
    pub topics: Vec<OwnTopic>,
    /// The internal topic and the key of each [`Target::Coordinator`](super::Target::Coordinator).
    pub coordinators: BTreeMap<&'static str, (&'static str, String)>,
    /// Number of clients that have no `[[client]]` table.
    pub further_clients: usize,
    /// The most batches that producers have in flight to one partition.
    pub batches_in_flight: usize,
    /// Whether clients fill a table of the brokers up to its limit.
    pub fills_state: bool,
    /// The tight limits in the brokers' settings files, until the faults end.
    pub startup_limits: Vec<(&'static str, String)>,
    /// The limits that an operator lowers and raises.
    pub dynamic_limits: Vec<&'static str>,
    /// Whether the memory of the brokers is full at times.
    pub fills_memory: bool,
    /// Whether operators change the replicas of topics, or their `min.insync.replicas`.
    pub changes_replication: bool,
    /// The topics that a workload creates itself, and that are compacted.
    pub compacted_topics: Vec<&'static str>,
    /// Likewise those whose log start offset may advance.
    pub shortened_topics: Vec<&'static str>,
    /// Whether a link copies garbled responses, and with them any settings and log start offsets.
    pub copies_garbage: bool,
    /// Whether brokers leave the cluster.
    pub decommissions: bool,
    /// Whether the run has only planned operations, which must cost the clients nothing.
    pub is_maintenance: bool,
}

/// A topic that only one workload uses and checks.
#[derive(Clone, Debug)]
pub(crate) struct OwnTopic {
    pub name: String,
    pub partitions: i32,
    pub settings: Vec<(&'static str, String)>,
}

impl Setup {
    pub fn add_topic(
        &mut self,
        name: &str,
        partitions: i32,
        settings: Vec<(&'static str, String)>,
    ) {
        self.topics.push(OwnTopic {
            name: name.to_owned(),
            partitions,
            settings,
        });
    }

    /// The value of `key` on one of [`Setup::topics`].
    pub fn topic_setting(&self, topic: &str, key: &str) -> Option<&str> {
        let topic = self.topics.iter().find(|it| it.name == topic)?;
        Some(&topic.settings.iter().find(|it| it.0 == key)?.1)
    }
}

impl Plan {
    /// The workload of type `T`, if the run has it.
    pub(crate) fn get<T: WorkloadPlan>(&self) -> Option<&T> {
        self.workloads
            .iter()
            .find_map(|(_, it)| (it as &dyn Any).downcast_ref())
    }

    /// The plan without the workload `name`, if it has it.
    pub(crate) fn without_workload(&self, name: &str) -> Option<Self> {
        let mut plan = self.clone();
        plan.workloads.0.remove(name)?.on_removed(&mut plan);
        Some(plan)
    }

    pub(crate) fn setup(&self) -> Setup {
        let mut setup = Setup::default();
        self.workloads
            .iter()
            .for_each(|(_, it)| it.configure(self, &mut setup));
        setup.has_unmappable_records |= self.mqtt_topic.is_some();
        setup.has_replicated_defaults |= setup.hubs > 0 || !self.preserves_durable_data();
        setup.default_min_in_sync = 1 + u8::from(setup.has_replicated_defaults && self.brokers > 2);
        setup
    }
}
