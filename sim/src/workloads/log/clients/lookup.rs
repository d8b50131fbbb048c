//! A client that looks up offsets by timestamp (ListOffsets) and checks them against the consumed
//! records.

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;
use kafka_protocol::ResponseError;
use rand_chacha::rand_core::Rng;

use crate::client::offsets::{MAX_TIMESTAMP, list_offset};
use crate::client::route::Router;
use crate::client::{deposed, is_retriable};
use crate::exec;
use crate::exemption::Exemption;
use crate::history::Failure;
use crate::run::{Phase, Run};

/// Performs lookups until the faults end.
pub(crate) async fn run(run: Rc<Run>) {
    let mut rng = stream(run.plan.seed, "lookup");
    let mut route = Router::new(&run, "lookup");
    while run.phase.get() == Phase::Faults {
        exec::sleep(Duration::from_millis(50 + rng.next_u64() % 700)).await;
        if let Err(error) = round(&run, &mut route, &mut rng).await {
            run.log_error("lookup", &error);
            exec::sleep(Duration::from_millis(200)).await;
        }
    }
}

/// Looks up the timestamp of a random consumed record, or the largest one, and checks the result.
async fn round(run: &Run, route: &mut Router, rng: &mut SimRng) -> Result<(), ClientError> {
    let partitions = run.plain_partitions();
    let partition = partitions[(rng.next_u64() % partitions.len() as u64) as usize];
    let is_max = chance(rng, 250);
    let known = {
        let history = run.history.borrow();
        let read = history.read.get(&partition);
        let mut nth = |len: usize| (rng.next_u64() % len as u64) as usize;
        read.filter(|read| !read.is_empty()).and_then(|read| {
            if is_max {
                read.values().max_by_key(|record| record.timestamp).cloned()
            } else {
                read.values().nth(nth(read.len())).cloned()
            }
        })
    };
    let Some(known) = known else { return Ok(()) };
    let known_at = run.history.borrow().read_at[&(partition, known.offset)];
    let asked = if is_max {
        MAX_TIMESTAMP
    } else {
        known.timestamp
    };
    let (broker, code, offset) = list_offset(route, partition, asked).await?;
    if code != 0 {
        // That is outside the fault model (docs/users/guarantees.md), and ends with a restart.
        let cluster = &run.cluster;
        let is_excused = || {
            let applies = code == ResponseError::CorruptMessage.code()
                && cluster.is_single_node()
                && cluster.node(broker).has_given_up_on_segment();
            run.exemptions
                .excuses(Exemption::RestartAfterReadErrors, applies)
        };
        if !is_retriable(code) && !is_excused() {
            let what = format!("{partition} at {asked}: error {code}");
            run.fail(
                Failure::safety(
                    "error codes: ListOffsets returns only expected errors",
                    what,
                )
                .about(partition),
            );
        }
        return Ok(());
    }
    // Ignore records that have been deleted since.
    let Some(start) = run.cluster.log_start(broker, partition) else {
        return Ok(());
    };
    let history = run.history.borrow();
    let read = &history.read[&partition];
    let time = known.timestamp;
    let what = format!("{partition}, time {asked}: offset {offset}");
    let (_, sent) = route.last_answered();
    let is_cut = |offset| {
        run.excuses_cut(
            partition,
            offset,
            sent.min(history.read_at[&(partition, offset)]),
        )
    };
    let is_kept = || known.offset >= start && !run.excuses_cut(partition, known.offset, known_at);
    let wrong = if offset < 0 {
        // No record has this or a later timestamp, so the known record must have been deleted.
        is_kept().then(|| {
            format!(
                "{what}, but offset {} has the timestamp {time}",
                known.offset
            )
        })
    } else if is_max && !is_kept() {
        None
    } else if read.get(&offset).is_some_and(|at| at.timestamp < time) && !is_cut(offset) {
        Some(format!("{what} has an earlier timestamp"))
    } else if is_max {
        run.marks.add("workload.max-timestamp-found");
        None
    } else {
        let mut there = read.range(start.min(offset)..offset);
        let earlier = there.find(|(_, at)| at.timestamp >= time && !is_cut(at.offset));
        earlier.map(|(earlier, _)| format!("{what}, but offset {earlier} already matches"))
    };
    drop(history);
    // A deposed leader does not know the newest records.
    if let Some(wrong) = wrong.filter(|_| !deposed::excuses(run, broker, partition, sent)) {
        let property = "timestamp lookup: ListOffsets finds the first record at or after the time";
        run.fail(Failure::safety(property, wrong).about(partition));
    }
    Ok(())
}
