//! Waits for the links to catch up after the faults, and then compares the two clusters.

mod pull;
mod push;
mod stops;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_admin::links::{LinkStatus, PartitionLinkStatus};
use highwater_types::MemoryKind;

use super::pair::{Pair, metadata_of};
use super::topics::leader_of;
use super::{ledger, operator};
use crate::client::retry::retry;
use crate::exec;
use crate::history::Failure;
use crate::run::Run;

/// Enough for the backlog of a run under the lowest rate limit.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(120);

/// The longest `throttle_time_ms` that a link honours, also in a garbled response.
const THROTTLE_TIME_MAX: Duration = Duration::from_secs(300);

/// The time in which a link notices any change, and health reports it.
const FOLLOW_LIMIT: Duration = Duration::from_secs(45);

const CATCH_UP: &str = "link progress: the lag returns to 0 after the faults end";

/// Checks all promises. With garbled responses, only that the links recover and release their memory.
pub(super) async fn all(pair: &Pair) -> Result<(), Failure> {
    if pair.plan.promotion.is_some() {
        // The migration has its own timeouts.
        retry(&pair.here, Duration::MAX, async || {
            let is_promoted = pair.state().is_promoted.get();
            is_promoted
                .then_some(())
                .ok_or_else(|| Failure::liveness(CATCH_UP, String::new()))
        })
        .await?;
        pull::check(pair).await?;
    } else if pair.plan.garbles() {
        catch_up(pair).await?;
    } else {
        if pair.plan.is_pull() {
            catch_up(pair).await?;
            stops::check_and_repair(pair).await?;
            pull::check(pair).await?;
        } else {
            for (run, status) in pair.linking().zip(catch_up(pair).await?) {
                push::check(pair, run, &status).await?;
            }
        }
        for run in pair.linking() {
            await_health(run, false).await?;
        }
    }
    for run in pair.linking() {
        operator::remove_link(run).await?;
        await_release(run).await?;
    }
    Ok(())
}

/// Waits until each partition is copied or has stopped for good, and returns the status of each link.
/// A rejected record is skipped only when all other partitions have caught up.
async fn catch_up(pair: &Pair) -> Result<Vec<LinkStatus>, Failure> {
    let limit = CATCH_UP_LIMIT + THROTTLE_TIME_MAX * u32::from(pair.plan.garbles());
    let seen = RefCell::new(BTreeSet::new());
    retry(&pair.here, limit, async || {
        exec::sleep(Duration::from_millis(200)).await;
        let mut statuses = Vec::new();
        for run in pair.linking() {
            let status = operator::status(run).await;
            statuses.push(
                status.map_err(|error| {
                    Failure::liveness(CATCH_UP, format!("link status: {error}"))
                })?,
            );
        }
        for (run, status) in pair.linking().zip(&statuses) {
            find_lag(pair, run, status)
                .map_err(|what| run.locate(Failure::liveness(CATCH_UP, what)))?;
        }
        for (run, status) in pair.linking().zip(&statuses) {
            if let Some(stopped) = status
                .partitions()
                .find(|one| operator::rejected_offset(one).is_some())
            {
                // For up to a second, the status still shows a record that was skipped.
                let record = (stopped.topic.clone(), stopped.partition, stopped.position);
                let is_new = seen.borrow_mut().insert(record);
                if is_new && !pair.plan.garbles() {
                    await_health(run, true).await?;
                }
                operator::skip(pair, run, stopped).await?;
                return Err(Failure::liveness(
                    CATCH_UP,
                    format!("{} cannot be skipped", describe(stopped)),
                ));
            }
        }
        ledger::update(pair);
        Ok(statuses)
    })
    .await
}

/// Describes a partition that the link of `run` has yet to copy.
fn find_lag(pair: &Pair, run: &Rc<Run>, status: &LinkStatus) -> Result<(), String> {
    let source = pair.source_of(run);
    let failures = status
        .brokers
        .iter()
        .filter_map(|broker| broker.failure.clone());
    let problems = || {
        status
            .brokers
            .iter()
            .flat_map(|broker| &broker.topic_problems)
    };
    let texts =
        failures.chain(problems().map(|(topic, problem)| format!("{topic}: {}", problem.message)));
    let context = String::from_iter(texts.map(|text| format!("; {text}")));
    let state = metadata_of(source);
    for topic in state
        .topics()
        .filter(|topic| status.definition.selects_topic(&topic.name))
    {
        let name = &*topic.name;
        if pair.plan.garbles()
            && problems().any(|(other, problem)| other == name && problem.needs_operator)
        {
            continue;
        }
        for index in 0..topic.partitions.len() as u32 {
            let reported = status
                .partitions()
                .find(|one| one.topic == name && one.partition == index);
            let reported =
                reported.ok_or_else(|| format!("no broker reports {name}-{index}{context}"))?;
            let end = leader_of(source, (name, index as i32)).map(|leader| leader.offsets().end);
            // The status may be that of a mirrored topic that was deleted since.
            let local_end = leader_of(run, (name, index as i32)).map(|leader| leader.offsets().end);
            let is_done = match &reported.problem {
                Some(problem) if pair.plan.is_pull() => problem.needs_operator,
                Some(problem) => problem.rejected_offset.is_some(),
                None => {
                    local_end == end
                        && Some(reported.position) == end
                        && reported.lag_records == Some(0)
                }
            };
            if !is_done {
                let end = end.map_or(-1, |end| end.wire());
                return Err(format!(
                    "{}, and the source ends at {end}{context}",
                    describe(reported)
                ));
            }
        }
    }
    Ok(())
}

fn describe(partition: &PartitionLinkStatus) -> String {
    let PartitionLinkStatus {
        topic,
        partition: index,
        position,
        ..
    } = partition;
    let lag = partition
        .lag_records
        .map_or("unknown".to_owned(), |lag| lag.to_string());
    let problem = partition
        .problem
        .as_ref()
        .map_or("no problem", |problem| &problem.message);
    format!("{topic}-{index} is at offset {position} with the lag {lag} ({problem})")
}

/// Waits until some broker's health reports that a link has stopped, or until none reports a problem of one.
pub(super) async fn await_health(run: &Run, has_stopped: bool) -> Result<(), Failure> {
    let wrong = || {
        let reports = run.cluster.nodes().iter().filter_map(|node| node.health());
        let mut reasons = reports.flat_map(|report| report.reasons);
        match reasons.find(|reason| ["link_blocked", "link_down"].contains(&&*reason.code)) {
            Some(reason) if !has_stopped => Some(format!(
                "health reports {}: {}",
                reason.code, reason.message
            )),
            None if has_stopped => {
                Some("a partition has stopped, but no broker reports it".to_owned())
            }
            _ => None,
        }
    };
    let property =
        "link health: it shows a stopped partition, and nothing once the link has caught up";
    // No retry may repeat this wait.
    exec::wait(FOLLOW_LIMIT, wrong)
        .await
        .map_or(Ok(()), |what| {
            Err(run.locate(Failure::safety(property, what)))
        })
}

async fn await_release(run: &Run) -> Result<(), Failure> {
    let holder = || {
        run.cluster.brokers().find_map(|(node, broker)| {
            let used = broker.limit_monitor().memory().used(MemoryKind::Links);
            (used > 0).then(|| format!("broker {} still holds {used} bytes", node.number()))
        })
    };
    let property = "link memory: a removed link releases it";
    exec::wait(FOLLOW_LIMIT, holder)
        .await
        .map_or(Ok(()), |what| {
            Err(run.locate(Failure::liveness(property, what)))
        })
}

/// Counts the records whose loss a check would have reported, and those that the source has deleted.
fn count_judged(pair: &Pair, judged: usize, deleted: usize) {
    pair.state().judged.update(|mut sum| {
        sum.judged += judged as u64;
        sum.deleted += deleted as u64;
        sum
    });
    pair.here.history.borrow_mut().records_read += judged as u64;
}
