//! Reads ranges of time after the faults, and compares them with reads of everything.
//!
//! A read without bounds leaves out no span of the key index. Retention, expiry and late publishes may
//! change the log meanwhile, so one such read precedes and one follows each range.

use std::collections::BTreeSet;
use std::ops::Range;

use highwater_protocol_admin::history::{
    HistoryEntry, HistoryQuery, HistoryReply, HistorySource, PlanHistory, ReadHistory,
};
use highwater_sim_runtime::stream;
use highwater_types::{Offset, TopicIdPartition};

use super::private_api::call;
use crate::history::Failure;
use crate::plan::pick;
use crate::run::Run;

/// The timestamps and the places of records.
type Found = BTreeSet<(i64, TopicIdPartition, Offset)>;

const PROPERTY: &str = "history: a range of time has exactly the records with those timestamps";

/// Checks a range of all MQTT messages, and one of the first topic.
///
/// # Errors
/// A safety failure. A read that does not succeed checks nothing.
pub(crate) async fn check(run: &Run) -> Result<(), Failure> {
    let rng = &mut stream(run.plan.seed, "time-ranges");
    let first = run
        .plain_partitions()
        .first()
        .map(|partition| partition.topic_name());
    let kafka = first.map(|topic| HistorySource::Kafka {
        topic,
        keys: Vec::new(),
    });
    for source in [HistorySource::Mqtt(vec!["#".to_owned()])]
        .into_iter()
        .chain(kafka)
    {
        let all = async || read(run, &source, i64::MIN..i64::MAX, u32::MAX).await;
        let Some(before) = all().await.filter(|found| !found.is_empty()) else {
            continue;
        };
        let mut any_time = || {
            before
                .iter()
                .nth(pick(rng, 0, before.len() as u64 - 1) as usize)
                .map_or(0, |record| record.0)
        };
        let (a, b) = (any_time(), any_time());
        let times = a.min(b)..a.max(b).saturating_add(1);
        let Some((found, after)) = read(run, &source, times.clone(), 4_096)
            .await
            .zip(all().await)
        else {
            continue;
        };
        run.marks.add("workload.time-range-checked");
        let lacking = before
            .intersection(&after)
            .find(|record| times.contains(&record.0) && !found.contains(record));
        let excess = found.iter().find(|record| !times.contains(&record.0));
        if let Some(record) = lacking.or(excess) {
            let verb = if lacking.is_some() { "lacks" } else { "has" };
            return Err(Failure::safety(
                PROPERTY,
                format!("{times:?} of {source:?} {verb} {record:?}"),
            ));
        }
    }
    Ok(())
}

async fn read(
    run: &Run,
    source: &HistorySource,
    times: Range<i64>,
    bytes_max: u32,
) -> Option<Found> {
    let query = HistoryQuery {
        source: source.clone(),
        since_ms: times.start,
        until_ms: times.end,
    };
    let (mut node, mut found) = (run.cluster.brokers().next()?.0.number(), Found::new());
    for mut range in call(run, node, &PlanHistory(query.clone()))
        .await?
        .ok()?
        .ok()?
    {
        let mut is_redirected = false;
        while range.from < range.end {
            let request = ReadHistory {
                query: query.clone(),
                range,
                bytes_max,
                has_entries: true,
            };
            match call(run, node, &request).await?.ok()?.ok()? {
                HistoryReply::Leader(leader) if !is_redirected => {
                    (node, is_redirected) = (leader.0 as u8, true)
                }
                HistoryReply::Page(page) => {
                    let mut rest = &page.entries[..];
                    let entries = std::iter::from_fn(|| HistoryEntry::take(&mut rest));
                    found.extend(
                        entries.map(|entry| (entry.timestamp, range.partition, entry.offset)),
                    );
                    range.from = page.next;
                }
                _ => return None,
            }
        }
    }
    Some(found)
}
