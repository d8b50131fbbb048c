//! Scripted runs with a compacted topic and with transactions, for snapshot tests.

use std::rc::Rc;
use std::time::Duration;

use super::replica::Replica;
use super::tell;
use crate::client::admin::create_planned_topics;
use crate::history::{Failure, KEYED_TOPIC, TopicPartition};
use crate::plan::Plan;
use crate::run::Run;
use crate::simulation::start_brokers;
use crate::watch::converge;
use crate::workloads::keyed::clients::{
    Interrupted, KeyedProducer, TransactionalProducer, await_settled,
};

pub use crate::workloads::keyed::plan::TransactionVersion;

/// The partition that the scripts write to.
const PARTITION: TopicPartition = TopicPartition {
    topic: KEYED_TOPIC,
    partition: 0,
};

/// Writes `batches` to the compacted topic `k0` of `plan`, and returns a dump of each replica once
/// compaction is complete. A batch is a list of keys; one that starts with `-` is deleted.
///
/// # Errors
/// A step of the script failed or timed out.
pub fn compact(plan: Plan, batches: &'static [&'static str]) -> Result<Vec<String>, Failure> {
    tell(plan, async move |run| {
        set_up(run).await?;
        let mut producer = KeyedProducer::new(run, 0);
        producer.init().await.map_err(interrupted)?;
        for keys in batches {
            queue(&mut producer, keys);
            producer.flush().await.map_err(interrupted)?;
        }
        dump(run).await
    })
}

/// Lets a second producer take over the transactional id of one with an open transaction. Returns a
/// dump of each replica of `k0`, which ends with the errors that the first producer then gets.
///
/// # Errors
/// A step of the script failed or timed out.
pub fn fence(plan: Plan, version: TransactionVersion) -> Result<Vec<String>, Failure> {
    tell(plan, async move |run| {
        set_up(run).await?;
        let [mut zombie, mut successor] = [0, 1].map(|number| {
            let producer = KeyedProducer::new(run, number);
            let mut producer = TransactionalProducer::new(producer, 0, Duration::from_secs(60));
            producer.restart(version);
            producer
        });
        let takeover = async {
            write(&mut zombie, "committed").await?;
            zombie.end(true).await?;
            write(&mut zombie, "fenced also-fenced").await?;
            write(&mut successor, "successor").await?;
            successor.end(true).await
        };
        takeover.await.map_err(interrupted)?;
        queue(&mut zombie.producer, "too-late");
        let produce = zombie.flush().await;
        let replicas = dump(run).await?.into_iter();
        let text = |replica| format!("{replica}the zombie's next Produce: {produce:?}\n");
        Ok(replicas.map(text).collect())
    })
}

async fn set_up(run: &Rc<Run>) -> Result<(), Failure> {
    start_brokers(run).await?;
    create_planned_topics(run).await?;
    converge::await_full_isr(run).await
}

/// Begins a transaction and writes one batch.
async fn write(client: &mut TransactionalProducer, keys: &str) -> Result<(), Interrupted> {
    client.begin().await?;
    queue(&mut client.producer, keys);
    client.flush().await
}

fn queue(producer: &mut KeyedProducer, keys: &str) {
    let record = |key: &str| (key.trim_start_matches('-').to_owned(), key.starts_with('-'));
    let records: Vec<_> = keys.split(' ').map(record).collect();
    producer.queue(PARTITION, &records, 0);
}

fn interrupted(why: Interrupted) -> Failure {
    Failure::liveness("progress: the script completes", format!("{why:?}"))
}

async fn dump(run: &Run) -> Result<Vec<String>, Failure> {
    await_settled(run).await?;
    converge::await_equal_replicas(run).await?;
    let read = |node| Replica::read(run, node, PARTITION).expect("the broker is up");
    let replicas = (1..=run.plan.brokers).map(read);
    Ok(replicas
        .map(|one| one.text(&one.epochs().collect()))
        .collect())
}
