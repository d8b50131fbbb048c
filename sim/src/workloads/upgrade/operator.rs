//! An operator who finalizes the upgrade, and uses a setting of the new level whether or not it is
//! finalized. Neither counts as a fault, so neither excuses anything in other checkers.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_kafka::message::api::LEVEL_FEATURE;
use highwater_sim_runtime::stream;
use highwater_testbed::ClientError;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::UpdateFeaturesRequest;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;

use super::{LABEL_KEY, LevelChecker};
use crate::client::admin::{GROUP, alter_resource};
use crate::client::route::Router;
use crate::client::{is_retriable, wire};
use crate::exec;
use crate::history::{Failure, topic_name};
use crate::plan::release::NEW;
use crate::plan::{one_of, pick};
use crate::run::{Phase, Run};

pub(super) const LABELS: &str = "labels";

/// Starts the step `index` of the plan: sends UpdateFeatures to broker `node`, and retries for `lasts`.
/// The following faults do not wait for it.
pub(crate) fn finalize(run: &Rc<Run>, index: usize, node: u8, lasts: Duration) {
    let (name, until) = (format!("finalize{index}"), exec::now() + lasts);
    let (mut route, mut rng) = (Router::new(run, &name), stream(run.plan.seed, &name));
    let (spawner, run) = (run, Rc::clone(run));
    spawner.spawn(name.clone(), async move {
        loop {
            let version = pick(&mut rng, 0, 2) as i16;
            let sent_at = exec::now();
            run.state::<RefCell<LevelChecker>>()
                .borrow_mut()
                .on_request();
            match update_features(&mut route, node, version).await {
                Ok(code) => {
                    check_response(&run, &FINALIZE, sent_at, code);
                    if code == 0 {
                        return;
                    }
                }
                Err(error) => run.log_error(&name, &error),
            }
            if exec::now() >= until {
                return;
            }
            exec::sleep(Duration::from_millis(pick(&mut rng, 1, 200))).await;
        }
    });
}

/// Sets the label of groups, named after random topics, through random brokers, until the faults end.
pub(super) async fn set_labels(run: Rc<Run>, pause_max: Duration) {
    let (mut route, rng) = (
        Router::new(&run, LABELS),
        &mut stream(run.plan.seed, LABELS),
    );
    let topics = Vec::from_iter(run.plan.all_topics().map(|(index, _)| index));
    while run.phase.get() == Phase::Faults {
        let (group, sent_at) = (topic_name(one_of(rng, &topics)), exec::now());
        let value = Some(pick(rng, 0, 999).to_string());
        match alter_resource(&mut route, (GROUP, &group), LABEL_KEY, value).await {
            Ok(code) => {
                route.log(format!("{LABEL_KEY} of group {group}: error {code}"));
                check_response(&run, &LABEL, sent_at, code);
            }
            Err(error) => run.log_error(LABELS, &error),
        }
        exec::sleep(Duration::from_millis(pick(
            rng,
            0,
            pause_max.as_millis() as u64,
        )))
        .await;
    }
}

async fn update_features(route: &mut Router, node: u8, version: i16) -> Result<i16, ClientError> {
    let update = FeatureUpdateKey::default()
        .with_feature(wire::text(LEVEL_FEATURE))
        .with_max_version_level(NEW.0.into());
    let request = UpdateFeaturesRequest::default()
        .with_timeout_ms(2_000)
        .with_feature_updates(vec![update]);
    let response = route.call(node, version, &request).await?;
    let (code, message) = match response.results.first() {
        Some(result) if response.error_code == 0 => (result.error_code, &result.error_message),
        _ => (response.error_code, &response.error_message),
    };
    route.log(format!(
        "UpdateFeatures v{version} on broker {node}: error {code} {}",
        message.as_deref().unwrap_or_default()
    ));
    Ok(code)
}

/// A request that succeeds only at the new level, and is rejected only at the old one.
struct Operation {
    name: &'static str,
    rejection: ResponseError,
    accepted_event: &'static str,
    rejected_event: &'static str,
}

const FINALIZE: Operation = Operation {
    name: "UpdateFeatures",
    rejection: ResponseError::InvalidUpdateVersion,
    accepted_event: "workload.finalized",
    rejected_event: "workload.finalize-blocked",
};

const LABEL: Operation = Operation {
    name: LABEL_KEY,
    rejection: ResponseError::InvalidConfig,
    accepted_event: "workload.new-setting-accepted",
    rejected_event: "workload.new-setting-rejected",
};

fn check_response(run: &Run, operation: &Operation, sent_at: Duration, code: i16) {
    let name = operation.name;
    let rejected = || format!("{name} was rejected with error {code}");
    let checked = if code == 0 {
        run.marks.add(operation.accepted_event);
        run.state::<RefCell<LevelChecker>>()
            .borrow_mut()
            .on_finalized(|| format!("{name} was accepted"))
    } else if code == operation.rejection.code() {
        run.marks.add(operation.rejected_event);
        run.state::<RefCell<LevelChecker>>()
            .borrow()
            .on_old_level(sent_at, rejected)
    } else if is_retriable(code) {
        Ok(())
    } else {
        Err(Failure::safety(
            "error codes: an upgrade gets only expected errors",
            rejected(),
        ))
    };
    checked.unwrap_or_else(|failure| run.fail(failure));
}
