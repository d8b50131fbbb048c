//! The registries of three simulated brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join, join_all};
use highwater_protocol_admin::CallRegistry;
use highwater_registry::{Changes, Registry, Request};
use highwater_sim_runtime::{SimNet, TestRuntime};
use highwater_testbed::TestCluster;
use serde_json::{Value, json};

#[test]
fn racing_brokers_never_give_one_id_to_two_schemas() {
    for seed in 0..4 {
        let runtime = TestRuntime::new(seed);
        runtime.block_on(Box::pin(race(&runtime, seed % 2 == 0)));
    }
}

/// Each broker registers while each is cut off in turn. A forwarded request is appended by its receiver.
async fn race(runtime: &TestRuntime, is_forwarded: bool) {
    let cluster = TestCluster::start_with(runtime, 3, &[], |_| {}).await;
    let servers = Vec::from_iter(cluster.brokers().iter().map(|broker| broker.server()));
    let registries = Vec::from_iter(servers.iter().copied().map(Registry::start));
    let who = servers[0].security().identity("u", [10, 0, 0, 9].into());
    let call = async |node: usize, method: &str, target: String, body: Value| {
        let call = CallRegistry {
            method: method.to_owned(),
            target,
            body: body.to_string().into(),
            is_forwarded,
        };
        let request = Request {
            who: who.clone(),
            allows: Changes::All,
            call,
        };
        let response = registries[node].call(request).await.unwrap();
        assert!(matches!(response.status, 200 | 500..), "{response:?}");
        (response.status == 200).then(|| serde_json::from_slice::<Value>(&response.body).unwrap())
    };
    let register = async |node| {
        let mut acknowledged = Vec::new();
        for number in 0..60 {
            let schema =
                json!({"type": "fixed", "name": format!("n{node}"), "size": number}).to_string();
            let target = format!("/subjects/s{node}-{number}/versions");
            if let Some(response) = call(node, "POST", target, json!({"schema": schema})).await {
                // Another broker has it at once, or says that it cannot know.
                let target = format!("/schemas/ids/{}", response["id"]);
                call((node + 1) % 3, "GET", target, Value::Null).await;
                acknowledged.push((response["id"].to_string(), schema));
            }
            runtime.sleep(Duration::from_millis(500)).await;
        }
        acknowledged
    };
    let faults = async {
        for node in 1..=3 {
            runtime.sleep(Duration::from_secs(4)).await;
            for change in [SimNet::block, SimNet::unblock] {
                for other in (1..=3).filter(|other| *other != node) {
                    change(runtime.sim_net(), node, other);
                    change(runtime.sim_net(), other, node);
                }
                runtime.sleep(Duration::from_secs(6)).await;
            }
        }
    };
    let (acknowledged, ()) = join(join_all((0..3).map(register)), faults).await;
    let acknowledged = acknowledged.concat();
    let by_id = BTreeMap::from_iter(acknowledged.iter().cloned());
    assert_eq!(by_id.len(), acknowledged.len());
    assert!(by_id.len() > 150, "only {} are acknowledged", by_id.len());
    for (index, (id, schema)) in by_id.iter().enumerate() {
        let found = call(index % 3, "GET", format!("/schemas/ids/{id}"), Value::Null).await;
        assert_eq!(found.unwrap()["schema"], *schema);
    }
}
