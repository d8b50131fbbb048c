//! The admin client: creates the plan's topics before the faults, and creates and deletes other
//! topics during them.

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::stream;
use highwater_testbed::ClientError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use rand_chacha::rand_core::RngCore;

use super::repeater;
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{
    CONSUMER_GROUP_TOPIC, Failure, MAPPED_TOPIC_NAME, Outcome, TopicChange, TopicRequest,
    topic_name,
};
use crate::mutant::Mutant;
use crate::plan::{Durability, Plan};
use crate::workload::route::Router;
use crate::workload::{Phase, Workload, is_retriable, vanishing};

const TOPIC_ALREADY_EXISTS: i16 = 36;
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;

/// Creates the plan's topics.
///
/// # Errors
/// A liveness failure if they are not created within 30 seconds.
pub(crate) async fn create_planned_topics(workload: &Rc<Workload>) -> Result<(), Failure> {
    let began = exec::now();
    let mut route = Router::new(workload, "admin");
    let mut topics = Vec::new();
    for (number, plan) in workload.plan.all_topics() {
        let durability = match plan.durability {
            Durability::Fsync if workload.plan.mutant == Some(Mutant::AckBeforeSync) => {
                "replicated"
            }
            Durability::Fsync => "fsync",
            Durability::Replicated => "replicated",
        };
        let retention = |limit: Option<u64>| limit.map_or(-1, |limit| limit as i64).to_string();
        let mut configs = vec![
            ("segment.bytes", plan.segment_bytes.to_string()),
            ("durability", durability.to_owned()),
            ("retention.ms", retention(plan.retention_ms)),
            ("retention.bytes", retention(plan.retention_bytes)),
            ("min.insync.replicas", plan.min_in_sync.to_string()),
            ("unclean.leader.election.enable", plan.unclean.to_string()),
        ];
        if number == crate::history::MQTT_TOPIC && workload.plan.retention_budget().is_some() {
            configs.retain(|(key, _)| *key != "retention.bytes");
        }
        if let Some(compaction) = plan.compaction {
            let policy = if plan.may_advance_log_start() {
                "compact,delete"
            } else {
                "compact"
            };
            let ms = |time: Duration| time.as_millis().to_string();
            let ratio = compaction.dirty_percent as f64 / 100.0;
            configs.extend([
                ("cleanup.policy", policy.to_owned()),
                ("delete.retention.ms", ms(compaction.delete_retention)),
                ("min.compaction.lag.ms", ms(compaction.lag_min)),
                ("min.cleanable.dirty.ratio", ratio.to_string()),
            ]);
        } else {
            configs.extend(workload.plan.tiering_setting());
        }
        topics.push((number, (plan.partitions, plan.replicas.into()), configs));
    }
    if let Some(group) = &workload.plan.clients.consumer_group {
        let shape = (group.partitions, workload.replication());
        let configs = vec![("durability", "fsync".to_owned())];
        topics.push((CONSUMER_GROUP_TOPIC, shape, configs));
    }
    let topics = topics
        .into_iter()
        .map(|(number, shape, configs)| (topic_name(number), shape, configs));
    let own = client_topics(&workload.plan)
        .map(|(name, configs)| (name.to_owned(), (1, workload.replication()), configs));
    for (name, shape, configs) in topics.chain(own) {
        loop {
            let reported = create(&mut route, &name, shape, &configs).await;
            match reported {
                Ok(0 | TOPIC_ALREADY_EXISTS) => break,
                Ok(code) => workload.log("admin", format!("cannot create {name}: {code}")),
                Err(ref error) => workload.log_error("admin", error),
            }
            if exec::now() - began > Duration::from_secs(30) {
                let what = format!("{name}, last response {reported:?}");
                return Err(Failure::liveness(
                    "availability: CreateTopics succeeds in the absence of faults",
                    what,
                ));
            }
            exec::sleep(Duration::from_millis(100)).await;
        }
    }
    Ok(())
}

/// The topics of the vanishing clients, the repeater and the mapping rules, with their settings.
fn client_topics(plan: &Plan) -> impl Iterator<Item = (&str, Vec<(&'static str, String)>)> {
    let kinds = plan.clients.vanishing.iter();
    let expiring =
        kinds.filter_map(|kind| Some((kind.topic(), vanishing::topic_settings(plan, *kind)?)));
    let repeated = repeater::TOPICS.into_iter().filter(|_| plan.has_repeater());
    let routing = plan.mqtt.as_ref().and_then(|it| it.routing_pause_max);
    let mapped = routing.map(|_| {
        let configs = [("retention.ms", "-1".to_owned())].into_iter();
        (
            MAPPED_TOPIC_NAME,
            configs.chain(plan.tiering_setting()).collect(),
        )
    });
    expiring
        .chain(repeated.map(|name| (name, Vec::new())))
        .chain(mapped)
}

/// Creates and deletes topics until the faults are over.
pub(crate) async fn churn(workload: Rc<Workload>) {
    let mut rng = stream(workload.plan.seed, "churn");
    let mut route = Router::new(&workload, "churn");
    while workload.phase.get() == Phase::Faults {
        let name = format!("c{}", rng.next_u64() % 3);
        let change = match rng.next_u64() % 2 {
            0 => TopicChange::Create,
            _ => TopicChange::Delete,
        };
        if let Err(error) = apply(&workload, &mut route, (&name, 2), change).await {
            workload.log_error("admin", &error);
            exec::sleep(Duration::from_millis(100)).await;
        }
        exec::sleep(Duration::from_millis(rng.next_u64() % 500)).await;
    }
}

/// Creates or deletes a topic on each new controller. If the previous one still believes that
/// it leads, asks that one to undo the change, which its stale state shows as already done.
pub(crate) async fn across_failovers(workload: Rc<Workload>) {
    const TOPIC: &str = "failover";
    let (cluster, mut route) = (&workload.cluster, Router::new(&workload, "failover"));
    let mut known = None;
    while workload.phase.get() == Phase::Faults {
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
                workload.marks.add("workload.deposed-controller-asked");
            }
            route.pin(node);
            if let Err(error) = apply(&workload, &mut route, (TOPIC, 1), change).await {
                workload.log_error("admin", &error);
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
    workload: &Workload,
    route: &mut Router,
    (name, partitions): (&str, i32),
    change: TopicChange,
) -> Result<bool, ClientError> {
    let (began, (_, changes_before)) = (exec::now(), workload.cluster.topic_id(name));
    let mut request = TopicRequest {
        change,
        outcome: Outcome::Unknown,
        may_be_late: false,
    };
    let (code, already) = match change {
        TopicChange::Create => {
            let shape = (partitions, workload.replication());
            let tiering = workload.plan.tiering_setting();
            (
                create(route, name, shape, tiering.as_slice()).await,
                TOPIC_ALREADY_EXISTS,
            )
        }
        TopicChange::Delete => (delete(route, name).await, UNKNOWN_TOPIC_OR_PARTITION),
    };
    let is_done = code == Ok(0) || code == Ok(already);
    if is_done {
        request.outcome = Outcome::Acked(exec::now());
    }
    // After an error response the change is in the metadata log already, or never will be.
    request.may_be_late = workload.plan.brokers > 1 && route.unanswered_since(began).is_some();
    {
        let mut history = workload.history.borrow_mut();
        history
            .topics
            .entry(name.to_owned())
            .or_default()
            .push(request);
    }
    let code = code?;
    let what = format!("{change:?}Topics for topic \"{name}\", error {code}");
    workload.log("admin", what.clone());
    if is_done {
        let (broker, _) = route.last_answered();
        if !was_ever_true(workload, name, change, code == 0, changes_before).await {
            let property = "topic linearizability: CreateTopics and DeleteTopics respond from the \
                            current metadata";
            let is = match change {
                TopicChange::Create => "was absent",
                TopicChange::Delete => "existed",
            };
            let what =
                format!("broker {broker}: {what}, but the topic {is} during the whole request");
            workload.fail(Failure::safety(property, what).since(began));
        }
    } else if !is_retriable(code) {
        workload.fail(Failure::safety(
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
    workload: &Workload,
    name: &str,
    change: TopicChange,
    took_effect: bool,
    changes_before: u64,
) -> bool {
    loop {
        let (id, changes) = workload.cluster.topic_id(name);
        let is_true = id.is_some() == (change == TopicChange::Create);
        if is_true || changes > changes_before || workload.phase.get() == Phase::Done {
            return true;
        }
        // The controller may have failed before the simulator saw its last commit.
        if workload.cluster.is_metadata_current() {
            break;
        }
        exec::sleep(Duration::from_millis(100)).await;
    }
    // A late request may have undone the change before the simulator saw it.
    let history = workload.history.borrow();
    let late = history.topics[name].iter().filter(|one| one.may_be_late);
    let is_undone = late.clone().any(|one| one.change != change)
        && (took_effect || late.clone().any(|one| one.change == change));
    workload
        .exemptions
        .excuses(Exemption::LateRequest, is_undone)
}

/// Creates a topic; returns the error code.
pub(crate) async fn create(
    route: &mut Router,
    name: &str,
    (partitions, replicas): (i32, i16),
    configs: &[(&'static str, String)],
) -> Result<i16, ClientError> {
    let configs = configs.iter().map(|(key, value)| {
        CreatableTopicConfig::default()
            .with_name(StrBytes::from_static_str(key))
            .with_value(Some(StrBytes::from_string(value.clone())))
    });
    let topic = CreatableTopic::default()
        .with_name(TopicName(StrBytes::from_string(name.to_owned())))
        .with_num_partitions(partitions)
        .with_replication_factor(replicas)
        .with_configs(configs.collect());
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(5_000);
    let response = route.call_any(6, &request).await?;
    let topic = response.topics.first();
    let left_out = || ClientError::Malformed("CreateTopics response omits the topic".to_owned());
    topic.map(|topic| topic.error_code).ok_or_else(left_out)
}

/// Deletes a topic; returns the error code.
async fn delete(route: &mut Router, name: &str) -> Result<i16, ClientError> {
    let name = TopicName(StrBytes::from_string(name.to_owned()));
    let request = DeleteTopicsRequest::default()
        .with_topic_names(vec![name])
        .with_timeout_ms(5_000);
    let response = route.call_any(5, &request).await?;
    let topic = response.responses.first();
    let left_out = || ClientError::Malformed("DeleteTopics response omits the topic".to_owned());
    topic.map(|topic| topic.error_code).ok_or_else(left_out)
}
