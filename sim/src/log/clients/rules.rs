//! A client that keeps changing `min.insync.replicas`, which affects the replicas that can be
//! elected leader.

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::stream;
use highwater_testbed::ClientError;
use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::protocol::StrBytes;
use rand_chacha::rand_core::RngCore;

use crate::exec;
use crate::history::{Failure, topic_name};
use crate::plan::Durability;
use crate::workload::route::Router;
use crate::workload::{Phase, Workload, is_retriable};

/// Resource types.
pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;
pub(crate) const GROUP: i8 = 32;

/// Changes `min.insync.replicas` until the faults end, then restores it.
///
/// Skips topics with `durability=replicated`, because the checkers derive their tolerated data loss
/// from the value in the plan.
pub(crate) async fn run(workload: Rc<Workload>) {
    let mut rng = stream(workload.plan.seed, "rules");
    let mut route = Router::new(&workload, "rules");
    let topics = workload.plan.all_topics();
    let topics: Vec<_> = topics
        .filter(|(_, plan)| plan.durability == Durability::Fsync)
        .collect();
    while workload.phase.get() == Phase::Faults && !topics.is_empty() {
        exec::sleep(Duration::from_millis(rng.next_u64() % 2_000)).await;
        let (number, plan) = topics[(rng.next_u64() % topics.len() as u64) as usize];
        // The budget of bad disks relies on the planned value.
        let least = if workload.plan.preserves_durable_data() {
            1
        } else {
            plan.min_in_sync
        };
        let wanted = least + (rng.next_u64() % u64::from(plan.replicas - least + 1)) as u8;
        set(&workload, &mut route, number, wanted).await;
    }
    for (number, plan) in topics {
        while !set(&workload, &mut route, number, plan.min_in_sync).await {}
    }
}

/// Sets `min.insync.replicas` of `topic` and returns whether the change was accepted.
async fn set(workload: &Workload, route: &mut Router, topic: u16, wanted: u8) -> bool {
    let name = topic_name(topic);
    match alter(route, &name, "min.insync.replicas", wanted.to_string()).await {
        Ok(code) => {
            workload.log(
                "rules",
                format!("{name} min.insync.replicas={wanted}: error {code}"),
            );
            if code == 0 {
                workload.marks.add("workload.min-isr-changed");
            } else if !is_retriable(code) {
                let what = format!("{name} min.insync.replicas={wanted}, error {code}");
                let property = "error codes: IncrementalAlterConfigs returns only expected errors";
                workload.fail(Failure::safety(property, what));
            }
            if code != 0 {
                exec::sleep(Duration::from_millis(100)).await;
            }
            code == 0
        }
        Err(error) => {
            workload.log_error("rules", &error);
            exec::sleep(Duration::from_millis(100)).await;
            false
        }
    }
}

/// Sets `key` of `topic` to `value`, and returns the error code.
pub(crate) async fn alter(
    route: &mut Router,
    topic: &str,
    key: &'static str,
    value: String,
) -> Result<i16, ClientError> {
    alter_resource(route, (TOPIC, topic), key, Some(value)).await
}

/// Sets or deletes `key` of the resource with this type and name, and returns the error code.
pub(crate) async fn alter_resource(
    route: &mut Router,
    (kind, name): (i8, &str),
    key: &'static str,
    value: Option<String>,
) -> Result<i16, ClientError> {
    let config = AlterableConfig::default()
        .with_name(StrBytes::from_static_str(key))
        .with_config_operation(value.is_none().into())
        .with_value(value.map(StrBytes::from_string));
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(StrBytes::from_string(name.to_owned()))
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let response = match name.parse() {
        Ok(node) if kind == BROKER => route.call(node, 0, &request).await?,
        _ => route.call_any(0, &request).await?,
    };
    Ok(response.responses.first().map_or(-1, |one| one.error_code))
}
