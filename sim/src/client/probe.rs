//! The availability probe: writes one record to every partition shortly after the last fault.

use std::rc::Rc;
use std::time::Duration;

use super::retry::retry;
use super::{Acks, Producer};
use crate::exec;
use crate::history::Failure;
use crate::run::Run;

/// Timeout for the probe, from when all brokers are up. A follower whose fetch was lost retries
/// after 5.5 s.
const LIMIT: Duration = Duration::from_secs(7);

/// The probe's producer number, chosen above those of the other producers.
const PRODUCER: u16 = 999;

/// Writes until every partition has acknowledged one record.
///
/// # Errors
/// A liveness failure that names the partition.
pub(crate) async fn run(run: &Rc<Run>) -> Result<(), Failure> {
    let until = exec::now() + LIMIT;
    let mut producer = Producer::new(run, "probe", PRODUCER);
    let mut number = 0;
    for partition in run.plain_partitions() {
        let write = async || {
            let value = format!("probe {number} of {partition}");
            let reported = producer.write(partition, None, Acks::All, value).await;
            number += 1;
            if reported == Ok(0) {
                return Ok(());
            }
            run.log("probe", format!("{partition}: {reported:?}"));
            let what = format!("{partition}: {reported:?} after {LIMIT:?}");
            let property = "availability: every partition accepts writes after the faults end";
            Err(Failure::liveness(property, what).about(partition))
        };
        retry(run, until.saturating_sub(exec::now()), write).await?;
    }
    Ok(())
}
