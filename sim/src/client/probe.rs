//! The availability probe: writes one record to every partition shortly after the last fault.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::retry::retry;
use super::{Acks, Producer};
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{Failure, TopicPartition};
use crate::run::Run;

/// Timeout for the probe, from when all brokers are up. A follower whose fetch was lost retries
/// after 5.5 s.
const LIMIT: Duration = Duration::from_secs(7);

/// A replica that copies a log appends to it within this time, also if it packs each segment.
const COPY_PAUSE_MAX: Duration = Duration::from_secs(2);

/// Each partition gets this long, even if another has used up [`LIMIT`]. Its leader may have moved
/// meanwhile, which the probe learns only from a rejected write.
const RETRY_MIN: Duration = Duration::from_millis(250);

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
        let mut copies = Copies::default();
        let mut write = async |copies: &mut Copies| {
            let value = format!("probe {number} of {partition}");
            let reported = producer.write(partition, None, Acks::All, value).await;
            number += 1;
            if reported == Ok(0) {
                return Ok(());
            }
            copies.observe(run, partition);
            run.log("probe", format!("{partition}: {reported:?}"));
            let what = format!("{partition}: {reported:?} after {LIMIT:?}");
            let property = "availability: every partition accepts writes after the faults end";
            Err(Failure::liveness(property, what).about(partition))
        };
        let mut limit = until.saturating_sub(exec::now()).max(RETRY_MIN);
        while let Err(failure) = retry(run, limit, async || write(&mut copies).await).await {
            if !failure.liveness || !copies.excuse(run) {
                return Err(failure);
            }
            limit = COPY_PAUSE_MAX;
        }
    }
    Ok(())
}

/// The replicas that a partition below `min.insync.replicas` waits for while they copy its committed
/// records. That takes as long as the log is large.
#[derive(Default)]
pub(crate) struct Copies {
    /// The log end offset of each at the last observation.
    ends: BTreeMap<u8, i64>,
    /// When one was last found to have advanced.
    advanced_at: Option<Duration>,
}

impl Copies {
    /// Call it after each failed write to `partition`.
    pub(crate) fn observe(&mut self, run: &Run, partition: TopicPartition) {
        let cluster = &run.cluster;
        let ends = std::mem::take(&mut self.ends);
        if (ends.iter()).any(|(node, end)| cluster.log_end(*node, partition) > Some(*end)) {
            self.advanced_at = Some(exec::now());
        }
        let name = partition.topic_name();
        let Some(state) = cluster.partition(&name, partition.partition) else {
            return;
        };
        let is_under_min_isr = cluster.brokers().any(|(_, broker)| {
            let catalog = broker.catalog();
            let topic = catalog.named(&name);
            topic.is_some_and(|it| state.in_sync.len() < it.settings.min_insync_replicas as usize)
        });
        if is_under_min_isr {
            let nodes = cluster.replicas(partition).into_iter();
            let high_watermark = |node| cluster.high_watermark(node, partition);
            let committed = nodes.clone().filter_map(high_watermark).max();
            let ends = nodes.filter_map(|node| Some((node, cluster.log_end(node, partition)?)));
            self.ends = ends.filter(|(_, end)| Some(*end) < committed).collect();
        }
    }

    /// Whether a copy has just advanced, which excuses an overdue write.
    pub(crate) fn excuse(&self, run: &Run) -> bool {
        let is_copying = (self.advanced_at).is_some_and(|at| exec::now() < at + COPY_PAUSE_MAX);
        (run.exemptions).excuses(Exemption::ReplicaCopying, is_copying)
    }
}
