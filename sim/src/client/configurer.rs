//! An admin client that makes valid changes of settings and partition counts, and checks the error codes.

use std::collections::BTreeSet;
use std::rc::Rc;

use highwater_testbed::ClientError;
use highwater_types::BrokerId;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::CreatePartitionsRequest;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;

use super::admin::{BROKER, TOPIC, alter_resource};
use super::route::Router;
use super::{is_retriable, wire};
use crate::history::Failure;
use crate::run::Run;

const NAME: &str = "operator";

/// How many partitions the client adds in a run, at most.
const ADDED_PARTITIONS_MAX: usize = 3;

/// A replication throttle of at most this many bytes per second may be below the rate at which the
/// clients write.
const LOW_THROTTLE: u64 = 200_000;

pub(crate) struct Configurer {
    run: Rc<Run>,
    route: Router,
    added_partition_count: usize,
}

/// Raises every drawn limit with which a follower may never catch up. `segment_count_max` is as for
/// [`raise_small_segments`]. Returns whether there were any.
pub(crate) async fn raise_replication_limits(run: &Rc<Run>, segment_count_max: usize) -> bool {
    raise_low_throttles(run).await
        | raise_small_segments(run, segment_count_max).await
        | raise_packing_knobs(run)
}

/// Raises the replication throttles with which a follower may never catch up, as an operator must.
/// Returns whether there were any.
async fn raise_low_throttles(run: &Rc<Run>) -> bool {
    let mut low = Vec::new();
    for (node, broker) in run.cluster.brokers() {
        let quotas = &broker.settings().quotas;
        let rates = [
            ("leader.replication.throttled.rate", quotas.leader_rate),
            ("follower.replication.throttled.rate", quotas.follower_rate),
        ];
        let rates = rates
            .into_iter()
            .filter(|(_, rate)| rate.is_some_and(|it| it <= LOW_THROTTLE));
        low.extend(rates.map(|(key, _)| (node.number().to_string(), key)));
    }
    let mut route = Router::new(run, NAME);
    for (node, key) in &low {
        let rate = Some((100 * LOW_THROTTLE).to_string());
        // If this fails, the caller's next wait for the ISR does.
        let _ = alter_resource(&mut route, (BROKER, node), key, rate).await;
    }
    !low.is_empty()
}

/// Raises `segment.bytes` to its minimum outside the simulator, for the topics that roll so often that
/// a follower, which copies one segment per fetch, may never catch up: those with more than `count_max`
/// segments in a partition. Returns whether there were any.
pub(crate) async fn raise_small_segments(run: &Rc<Run>, count_max: usize) -> bool {
    let mut topics = BTreeSet::new();
    for (_, broker) in run.cluster.brokers() {
        for partition in broker.catalog().partitions() {
            if partition.with_log(|log| log.segments().count()) > count_max {
                topics.insert(partition.name().topic.to_string());
            }
        }
    }
    let mut route = Router::new(run, NAME);
    for topic in &topics {
        let bytes = Some((1 << 20).to_string());
        // If this fails, the caller's next wait for the ISR does.
        let _ = alter_resource(&mut route, (TOPIC, topic), "segment.bytes", bytes).await;
    }
    !topics.is_empty()
}

/// Restores the broker's own sizes for the steps in which it packs a segment and reads a packed one.
/// With drawn ones, a follower copies a few batches at a time, which can be less than the producers
/// write. Returns whether any was drawn.
fn raise_packing_knobs(run: &Run) -> bool {
    const NAMES: [&str; 3] = [
        "log.cleaner.read.bytes",
        "log.pack.block.bytes",
        "log.packed.read.bytes",
    ];
    let mut knobs = run.plan.knobs();
    let was_drawn = NAMES.iter().any(|name| knobs.contains_key(name));
    knobs.retain(|name, _| !NAMES.contains(name));
    if was_drawn {
        highwater_types::override_knobs(knobs);
    }
    was_drawn
}

impl Configurer {
    pub(crate) fn new(run: Rc<Run>, name: &'static str) -> Self {
        Self {
            route: Router::new(&run, name),
            run,
            added_partition_count: 0,
        }
    }

    pub(crate) async fn set_rules(&mut self, rules: String) -> Result<(), ClientError> {
        self.alter(
            (BROKER, ""),
            ("mqtt.mapping.rules", Some(rules)),
            "workload.mapping-altered",
        )
        .await
    }

    pub(crate) async fn set_drained(
        &mut self,
        node: u8,
        is_drained: bool,
    ) -> Result<(), ClientError> {
        self.alter(
            (BROKER, &node.to_string()),
            ("broker.drained", is_drained.then(|| "true".to_owned())),
            "workload.drain-altered",
        )
        .await
    }

    pub(crate) async fn set_bridges(&mut self, bridges: String) -> Result<(), ClientError> {
        self.alter(
            (BROKER, ""),
            ("mqtt.bridges", Some(bridges)),
            "workload.bridge-added",
        )
        .await
    }

    pub(crate) async fn add_partition_to(&mut self, name: &str) -> Result<(), ClientError> {
        if self.added_partition_count >= ADDED_PARTITIONS_MAX {
            return Ok(());
        }
        let count = super::direct::partition_count(&self.run, name) + 1;
        let topic = CreatePartitionsTopic::default()
            .with_name(wire::topic(name))
            .with_count(count)
            .with_assignments(None);
        let request = CreatePartitionsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(2_000);
        let response = self.route.call_any(3, &request).await?;
        let code = wire::only("CreatePartitions", &response.results)?.error_code;
        self.added_partition_count += usize::from(code == 0);
        // An earlier request took effect late, or too few brokers are up.
        if !matches!(
            ResponseError::try_from_code(code),
            Some(ResponseError::InvalidPartitions | ResponseError::InvalidReplicationFactor)
        ) {
            self.check(
                &format!("{name} to {count} partitions"),
                code,
                "workload.partition-added",
            );
        }
        Ok(())
    }

    pub(crate) async fn alter(
        &mut self,
        resource: (i8, &str),
        (key, value): (&'static str, Option<String>),
        event: &'static str,
    ) -> Result<(), ClientError> {
        let what = format!("{key} of {:?} to {value:?}", resource.1);
        let was_removed = self.is_removed_broker(resource);
        let code = alter_resource(&mut self.route, resource, key, value).await?;
        if code != ResponseError::InvalidRequest.code()
            || !(was_removed || self.is_removed_broker(resource))
        {
            self.check(&what, code, event);
        }
        Ok(())
    }

    /// Whether the resource is a decommissioned broker, which has no settings.
    fn is_removed_broker(&self, (kind, name): (i8, &str)) -> bool {
        let state = self.run.cluster.latest_metadata().unwrap_or_default();
        kind == BROKER
            && self.run.setup.decommissions
            && name
                .parse()
                .is_ok_and(|id| state.broker(BrokerId(id)).is_none())
    }

    fn check(&self, what: &str, code: i16, event: &'static str) {
        let what = format!("change of {what}: error {code}");
        self.route.log(what.clone());
        if code == 0 {
            self.run.marks.add(event);
        } else if !is_retriable(code) {
            let property = "error codes: a valid change gets only retriable errors";
            self.run.fail(Failure::safety(property, what));
        }
    }
}
