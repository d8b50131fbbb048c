//! An admin client that creates and deletes topics during the faults.

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::stream;
use highwater_testbed::ClientError;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::DeleteTopicsRequest;
use rand_chacha::rand_core::Rng;

use crate::client::admin::create;
use crate::client::route::Router;
use crate::client::{is_retriable, wire};
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{Failure, Outcome};
use crate::run::{Phase, Run};
use crate::workloads::log::history::{TopicChange, TopicRequest};

/// Creates and deletes topics until the faults are over.
pub(crate) async fn churn(run: Rc<Run>) {
    let mut rng = stream(run.plan.seed, "churn");
    let mut route = Router::new(&run, "churn");
    while run.phase.get() == Phase::Faults {
        let name = format!("c{}", rng.next_u64() % 3);
        let change = match rng.next_u64() % 2 {
            0 => TopicChange::Create,
            _ => TopicChange::Delete,
        };
        if let Err(error) = apply(&run, &mut route, (&name, 2), change).await {
            run.log_error("admin", &error);
            exec::sleep(Duration::from_millis(100)).await;
        }
        exec::sleep(Duration::from_millis(rng.next_u64() % 500)).await;
    }
}

/// Creates or deletes a topic on each new controller. If the previous one still believes that
/// it leads, asks that one to undo the change, which its stale state shows as already done.
pub(crate) async fn across_failovers(run: Rc<Run>) {
    const TOPIC: &str = "failover";
    let (cluster, mut route) = (&run.cluster, Router::new(&run, "failover"));
    let mut known = None;
    while run.phase.get() == Phase::Faults {
        exec::sleep(Duration::from_millis(100)).await;
        let Some(new) = cluster.controller().filter(|new| known != Some(*new)) else {
            continue;
        };
        let changes = match cluster.topic_id(TOPIC).0 {
            None => [TopicChange::Create, TopicChange::Delete],
            Some(_) => [TopicChange::Delete, TopicChange::Create],
        };
        let brokers = [Some(new), known.replace(new)].into_iter().flatten();
        for (node, change) in brokers.zip(changes) {
            let broker = cluster.node(node).broker();
            if !broker.is_some_and(|broker| broker.metadata().is_controller()) {
                break;
            }
            if node != new {
                run.marks.add("workload.deposed-controller-asked");
            }
            route.pin(node);
            if let Err(error) = apply(&run, &mut route, (TOPIC, 1), change).await {
                run.log_error("admin", &error);
            }
        }
    }
}

/// Sends one request to create the topic `name` with `partitions`, or to delete it, and checks the
/// response. Returns whether the response confirms that the topic exists, or does not exist.
///
/// # Errors
/// See [`ClientError`].
pub(super) async fn apply(
    run: &Run,
    route: &mut Router,
    (name, partitions): (&str, i32),
    change: TopicChange,
) -> Result<bool, ClientError> {
    let (began, (_, changes_before)) = (exec::now(), run.cluster.topic_id(name));
    let mut request = TopicRequest {
        change,
        outcome: Outcome::Unknown,
        may_be_late: false,
    };
    let (code, already) = match change {
        TopicChange::Create => {
            let shape = (partitions, run.replication());
            let tiering = run.plan.tiering_setting();
            (
                create(route, name, shape, tiering.as_slice()).await,
                ResponseError::TopicAlreadyExists.code(),
            )
        }
        TopicChange::Delete => (
            delete(route, name).await,
            ResponseError::UnknownTopicOrPartition.code(),
        ),
    };
    let is_done = code == Ok(0) || code == Ok(already);
    if is_done {
        request.outcome = Outcome::Acked(exec::now());
    }
    // After an error response the change is in the metadata log already, or never will be.
    request.may_be_late = run.plan.brokers > 1 && route.unanswered_since(began).is_some();
    {
        let mut history = run.history.borrow_mut();
        history
            .log_mut()
            .topics
            .entry(name.to_owned())
            .or_default()
            .push(request);
    }
    let code = code?;
    let what = format!("{change:?}Topics for topic \"{name}\", error {code}");
    run.log("admin", what.clone());
    if is_done {
        let (broker, _) = route.last_answered();
        if !was_ever_true(run, name, change, code == 0, changes_before).await {
            let property = "topic linearizability: CreateTopics and DeleteTopics respond from the \
                            current metadata";
            let is = match change {
                TopicChange::Create => "was absent",
                TopicChange::Delete => "existed",
            };
            let what =
                format!("broker {broker}: {what}, but the topic {is} during the whole request");
            run.fail(Failure::safety(property, what).since(began));
        }
    } else if !is_retriable(code) {
        run.fail(Failure::safety(
            "error codes: CreateTopics and DeleteTopics return only expected errors",
            what,
        ));
    }
    Ok(is_done)
}

/// Whether the committed metadata has shown the result of `change` at some time since the topic had
/// changed `changes_before` times. `took_effect` is false if the response said that there was
/// nothing to do.
async fn was_ever_true(
    run: &Run,
    name: &str,
    change: TopicChange,
    took_effect: bool,
    changes_before: u64,
) -> bool {
    loop {
        let (id, changes) = run.cluster.topic_id(name);
        let is_true = id.is_some() == (change == TopicChange::Create);
        if is_true || changes > changes_before || run.phase.get() == Phase::Done {
            return true;
        }
        // The controller may have failed before the simulator saw its last commit.
        if run.cluster.is_metadata_current() {
            break;
        }
        exec::sleep(Duration::from_millis(100)).await;
    }
    // A late request may have undone the change before the simulator saw it.
    let history = run.history.borrow();
    let late = history.log().topics[name]
        .iter()
        .filter(|one| one.may_be_late);
    let is_undone = late.clone().any(|one| one.change != change)
        && (took_effect || late.clone().any(|one| one.change == change));
    run.exemptions.excuses(Exemption::LateRequest, is_undone)
}

/// Deletes a topic; returns the error code.
async fn delete(route: &mut Router, name: &str) -> Result<i16, ClientError> {
    let name = wire::topic(name);
    let request = DeleteTopicsRequest::default()
        .with_topic_names(vec![name])
        .with_timeout_ms(5_000);
    let response = route.call_any(5, &request).await?;
    let topic = response.responses.first();
    let left_out = || ClientError::Malformed("DeleteTopics response omits the topic".to_owned());
    topic.map(|topic| topic.error_code).ok_or_else(left_out)
}
