//! The admin client: creates the plan's topics before the faults, and creates and deletes other
//! topics during them.

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_disk::stream;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use rand_chacha::rand_core::RngCore;

use super::route::Router;
use super::{Phase, Workload, is_retriable};
use crate::client::ClientError;
use crate::exec;
use crate::history::{Failure, Outcome, TopicChange, topic_name};
use crate::mutant::Mutant;
use crate::plan::Durability;

const TOPIC_ALREADY_EXISTS: i16 = 36;
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;

/// Creates the plan's topics.
///
/// # Errors
/// A liveness failure if they are not created within 30 seconds.
pub(super) async fn create_planned_topics(workload: &Rc<Workload>) -> Result<(), Failure> {
    let began = exec::now();
    let mut route = Router::new(workload, "admin");
    for (number, plan) in workload.plan.all_topics() {
        let name = topic_name(number);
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
        if let Some(compaction) = plan.compaction {
            let policy = match plan.may_advance_log_start() {
                true => "compact,delete",
                false => "compact",
            };
            let ms = |time: Duration| time.as_millis().to_string();
            let ratio = compaction.dirty_percent as f64 / 100.0;
            configs.extend([
                ("cleanup.policy", policy.to_owned()),
                ("delete.retention.ms", ms(compaction.delete_retention)),
                ("min.compaction.lag.ms", ms(compaction.lag_min)),
                ("min.cleanable.dirty.ratio", ratio.to_string()),
            ]);
        }
        let shape = (plan.partitions, i16::from(plan.replicas));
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

/// Creates and deletes topics until the faults are over.
pub(super) async fn churn(workload: Rc<Workload>) {
    let mut rng = stream(workload.plan.seed, "churn");
    let mut route = Router::new(&workload, "churn");
    while workload.phase.get() == Phase::Faults {
        let name = format!("c{}", rng.next_u64() % 3);
        let change = match rng.next_u64() % 2 {
            0 => TopicChange::Create,
            _ => TopicChange::Delete,
        };
        if let Err(error) = apply(&workload, &mut route, &name, change).await {
            workload.log_error("admin", &error);
            exec::sleep(Duration::from_millis(100)).await;
        }
        exec::sleep(Duration::from_millis(rng.next_u64() % 500)).await;
    }
}

async fn apply(
    workload: &Workload,
    route: &mut Router,
    name: &str,
    change: TopicChange,
) -> Result<(), ClientError> {
    let at = {
        let mut history = workload.history.borrow_mut();
        let all = history.topics.entry(name.to_owned()).or_default();
        all.push((change, Outcome::Unknown));
        all.len() - 1
    };
    let (code, already) = match change {
        TopicChange::Create => {
            let shape = (2, workload.replication());
            let code = create(route, name, shape, &[]).await?;
            (code, TOPIC_ALREADY_EXISTS)
        }
        TopicChange::Delete => (delete(route, name).await?, UNKNOWN_TOPIC_OR_PARTITION),
    };
    workload.log("admin", format!("{change:?} {name}, error {code}"));
    if code == 0 || code == already {
        let mut history = workload.history.borrow_mut();
        let all = history.topics.get_mut(name).expect("inserted above");
        all[at].1 = Outcome::Acked(exec::now());
    } else if !is_retriable(code) {
        let what = format!("{change:?} {name}, error {code}");
        workload.fail(Failure::safety(
            "error codes: CreateTopics and DeleteTopics return only expected errors",
            what,
        ));
    }
    Ok(())
}

/// Creates a topic; returns the error code.
pub(super) async fn create(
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
pub(super) async fn delete(route: &mut Router, name: &str) -> Result<i16, ClientError> {
    let name = TopicName(StrBytes::from_string(name.to_owned()));
    let request = DeleteTopicsRequest::default()
        .with_topic_names(vec![name])
        .with_timeout_ms(5_000);
    let response = route.call_any(5, &request).await?;
    let topic = response.responses.first();
    let left_out = || ClientError::Malformed("DeleteTopics response omits the topic".to_owned());
    topic.map(|topic| topic.error_code).ok_or_else(left_out)
}
