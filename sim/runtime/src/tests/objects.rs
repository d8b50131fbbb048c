//! The simulated object store.

use std::time::Duration;

use highwater_runtime::{Objects, ObjectsConfig};

use crate::TestRuntime;

const SECOND: Duration = Duration::from_secs(1);

fn open(runtime: &TestRuntime, url: &str) -> Objects {
    runtime
        .open_objects(&ObjectsConfig {
            url: url.to_owned(),
            ..ObjectsConfig::default()
        })
        .unwrap()
}

#[test]
fn a_write_outlives_its_writer_and_is_visible_only_in_its_bucket() {
    let runtime = TestRuntime::new(1);
    runtime.sim_objects().set_faults(|it| it.latency = SECOND);
    drop(open(&runtime.machine(2), "s3://a/b").put("c", vec!["x".into()]));
    assert!(runtime.sim_objects().urls("").is_empty());
    runtime.advance(SECOND);
    assert_eq!(
        runtime.block_on(open(&runtime, "s3://a").list("")).unwrap(),
        ["b"]
    );
    assert!(
        runtime
            .block_on(open(&runtime, "s3://other").list(""))
            .unwrap()
            .is_empty()
    );
}

#[test]
fn some_failed_writes_take_effect_later() {
    let runtime = TestRuntime::new(1);
    let (store, client) = (runtime.sim_objects(), open(&runtime, "s3://a"));
    store.set_faults(|it| (it.is_down, it.late_max) = (true, SECOND));
    for key in 0..20 {
        runtime
            .block_on(client.put(&key.to_string(), Vec::new()))
            .unwrap_err();
    }
    assert!(store.urls("").is_empty());
    runtime.advance(SECOND);
    assert!((1..20).contains(&store.urls("").len()));
}
