//! `highwater txn list --hanging`: finds open transactions that no coordinator will complete.
//!
//! Source: KIP-664. Kafka's tool reports only transactions older than the maximum timeout, to
//! exclude those that complete during the search. This search queries the partitions a second time
//! instead, so it needs no minimum age.

use std::collections::BTreeSet;
use std::io::Write;

use highwater_client::kafka::{
    Client, ClientError, OpenTransaction, Transaction, TransactionFilter,
};
use highwater_real_runtime::time;
use serde_json::json;

use super::super::failure::Failure;
use super::super::output::{self, Output};
use super::ListArgs;
use crate::command::terminal;

/// A transaction that is open in a partition, and the coordinator's state of its producer.
pub(super) struct Inspected {
    pub(super) open: OpenTransaction,
    /// `None` if no coordinator knows the producer id.
    pub(super) owner: Option<Transaction>,
}

impl Inspected {
    /// Whether no coordinator will write a marker to the partition.
    pub(super) fn is_hanging(&self) -> bool {
        let owner = self.owner.as_ref();
        !owner.is_some_and(|owner| owner.partitions.contains(&self.open.partition))
    }
}

/// Returns the transactions that were open in `partitions` both before and after the coordinators
/// were queried. A coordinator tracks a partition from before the transaction's first record until
/// after its marker, so such a transaction is either tracked or hanging.
pub(super) fn inspect(
    client: &mut Client,
    partitions: &BTreeSet<(String, i32)>,
) -> Result<Vec<Inspected>, ClientError> {
    // A transaction that the ACLs hide would look hanging, and aborting it would lose its records.
    client.check_sees_all_transactions()?;
    let before = client.open_transactions(partitions)?;
    if before.is_empty() {
        return Ok(Vec::new());
    }
    let producers: BTreeSet<i64> = before.iter().map(|open| open.producer_id).collect();
    let transactions = client.transactions(&TransactionFilter {
        producer_ids: producers.into_iter().collect(),
        ..TransactionFilter::default()
    })?;
    let affected = before.iter().map(|open| open.partition.clone()).collect();
    let after = client.open_transactions(&affected)?;
    Ok(join(&before, &transactions, after))
}

fn join(
    before: &[OpenTransaction],
    transactions: &[Transaction],
    after: Vec<OpenTransaction>,
) -> Vec<Inspected> {
    let key = |open: &OpenTransaction| (open.partition.clone(), open.start_offset);
    let before: BTreeSet<_> = before.iter().map(key).collect();
    let inspected = |open: OpenTransaction| {
        let mut all = transactions.iter();
        let owner = all.find(|one| one.producer_id == open.producer_id).cloned();
        Inspected { open, owner }
    };
    let still_open = after.into_iter().filter(|open| before.contains(&key(open)));
    still_open.map(inspected).collect()
}

pub(super) fn list(args: &ListArgs) -> Result<(), Failure> {
    let mut client = args.bootstrap.connect()?;
    let mut topics = Vec::new();
    for name in &args.topics {
        topics.push(client.topic(name, false)?.1);
    }
    if topics.is_empty() {
        topics.extend(client.cluster()?.topics.into_values());
    }
    let partitions = topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|partition| (topic.name.clone(), partition.index))
    });
    let mut hanging = inspect(&mut client, &partitions.collect())?;
    hanging.retain(Inspected::is_hanging);
    let (mut rows, mut json) = (Vec::new(), Vec::new());
    for Inspected { open, owner } in &hanging {
        let id = owner.as_ref().map(|owner| owner.id.as_str());
        let (topic, partition) = &open.partition;
        rows.push(vec![
            topic.clone(),
            partition.to_string(),
            open.start_offset.to_string(),
            open.producer_id.to_string(),
            open.producer_epoch.to_string(),
            id.unwrap_or("-").to_owned(),
            time::rfc3339(open.last_timestamp),
        ]);
        json.push(json!({
            "topic": topic,
            "partition": partition,
            "start_offset": open.start_offset,
            "producer_id": open.producer_id,
            "producer_epoch": open.producer_epoch,
            "transactional_id": id,
            "last_timestamp_ms": open.last_timestamp,
        }));
    }
    let header = [
        "topic",
        "partition",
        "start offset",
        "producer",
        "epoch",
        "transactional id",
        "last write",
    ];
    output::print(args.output, &json.into(), &header, &rows)?;
    if let Some(Inspected { open, .. }) = hanging.first()
        && args.output == Output::Table
    {
        let ((topic, partition), offset) = (&open.partition, open.start_offset);
        writeln!(
            terminal::stderr(),
            "To abort one: highwater txn abort --topic {topic} -p {partition} --start-offset \
             {offset}"
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(partition: i32, start_offset: i64, producer_id: i64) -> OpenTransaction {
        OpenTransaction {
            partition: ("t".to_owned(), partition),
            start_offset,
            producer_id,
            producer_epoch: 0,
            coordinator_epoch: -1,
            last_timestamp: 0,
        }
    }

    fn hanging(before: &[OpenTransaction], after: &[OpenTransaction]) -> Vec<OpenTransaction> {
        let tracked = Transaction {
            id: "a".to_owned(),
            coordinator: 1,
            state: "Ongoing".to_owned(),
            producer_id: 7,
            producer_epoch: 0,
            timeout_ms: 1000,
            start_ms: Some(0),
            partitions: [("t".to_owned(), 0)].into(),
        };
        let all = join(before, &[tracked], after.to_vec()).into_iter();
        all.filter(Inspected::is_hanging)
            .map(|one| one.open)
            .collect()
    }

    #[test]
    fn an_unknown_producer_or_an_untracked_partition_is_hanging() {
        let all = [open(0, 5, 7), open(0, 6, 8), open(1, 5, 7)];
        assert_eq!(hanging(&all, &all), all[1..]);
    }

    #[test]
    fn a_transaction_that_ends_or_starts_during_the_search_is_not_hanging() {
        assert_eq!(hanging(&[open(1, 5, 7)], &[open(1, 9, 7)]), []);
    }
}
