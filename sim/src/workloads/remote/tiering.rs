//! An operator who stops the uploads of `t0`, and then resumes them or turns tiering off.
//!
//! `run/retention.rs` checks that only the latter deletes records, and only those that were tiered.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::stream;
use kafka_protocol::ResponseError;

use crate::client::admin::{TOPIC, alter_resource};
use crate::client::is_retriable;
use crate::client::route::Router;
use crate::exec;
use crate::history::{Failure, topic_name};
use crate::plan::pick_ms;
use crate::run::{Phase, Run};

pub(super) const NAME: &str = "tiering";
pub(super) const COPY_DISABLE: &str = "remote.log.copy.disable";
const ENABLE: &str = "remote.storage.enable";

pub(super) async fn run(run: Rc<Run>, at: Duration) {
    let mut route = Router::new(&run, NAME);
    let topic = topic_name(0);
    let restores = Cell::new(run.cluster.restores());
    let mut set = async |key, value: Option<&str>, expected: Option<ResponseError>| {
        while run.phase.get() != Phase::Done {
            run.observe_logs();
            match alter_resource(&mut route, (TOPIC, &topic), key, value.map(str::to_owned)).await {
                Ok(code) if is_retriable(code) => {}
                Ok(code) => {
                    let what = format!(
                        "{key}={} on {topic}: error {code}",
                        value.unwrap_or_default()
                    );
                    run.log(NAME, what.clone());
                    let error = ResponseError::try_from_code(code);
                    // A restore may have undone the confirmation.
                    let is_unconfirmed = key == ENABLE
                        && error == Some(ResponseError::InvalidConfig)
                        && restores.get() != run.cluster.restores();
                    if error != expected && !is_unconfirmed {
                        let property = "tiering settings: only an unconfirmed deletion is rejected";
                        run.fail(Failure::safety(property, what));
                    }
                    return;
                }
                Err(error) => run.log_error(NAME, &error),
            }
            exec::sleep(Duration::from_millis(100)).await;
        }
    };
    exec::sleep(at).await;
    set(ENABLE, Some("false"), Some(ResponseError::InvalidConfig)).await;
    set(COPY_DISABLE, Some("true"), None).await;
    exec::sleep(pick_ms(&mut stream(run.plan.seed, NAME), 50, 3_000)).await;
    if run.plan.disables_tiering(0) {
        loop {
            restores.set(run.cluster.restores());
            set("remote.log.delete.on.disable", Some("true"), None).await;
            set(ENABLE, Some("false"), None).await;
            if restores.get() == run.cluster.restores() {
                break;
            }
        }
        run.marks.add("workload.tiering-disabled");
    } else {
        set(COPY_DISABLE, None, None).await;
        run.marks.add("workload.uploads-resumed");
    }
}
