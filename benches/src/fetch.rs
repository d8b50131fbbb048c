//! The consumer workload: raw Fetch requests, one in flight per connection, as in Kafka's consumer.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Instant;

use highwater_client::histogram::Histogram;

use crate::cluster::Led;
use crate::produce::{join_all, receive_answer};
use crate::transport::{self, Tls};
use crate::window::Progress;
use crate::wire::{self, FetchLimits, Place};
use crate::{LoadError, batch};

/// Parameters of the consumer workload.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The topic.
    pub topic: String,
    /// Its partitions.
    pub led: Vec<Led>,
    /// The start offset of each partition.
    pub from: BTreeMap<i32, i64>,
    /// The end offset of each partition, where consumers stop or restart. `None` follows the tail.
    pub until: Option<BTreeMap<i32, i64>>,
    /// Restart from the beginning instead of stopping at the end.
    pub again: bool,
    /// Consumers; each reads every partition.
    pub consumers: usize,
    /// Divide the partitions among the consumers instead.
    pub divide: bool,
    /// Limits of each fetch.
    pub limits: FetchLimits,
    /// Check the CRC of every batch, at the generator's cost.
    pub check: bool,
    /// Threads that the consumers share.
    pub threads: usize,
    /// The listener to use instead of the leader's plaintext listener.
    pub tls: Option<Tls>,
}

/// A running consumer workload.
#[derive(Debug)]
pub struct Running {
    threads: Vec<JoinHandle<Result<Histogram, LoadError>>>,
    /// Progress counters.
    pub progress: Arc<Progress>,
}

impl Running {
    /// The number of threads.
    #[must_use]
    pub fn threads(&self) -> u64 {
        self.threads.len() as u64
    }

    /// Waits for all consumers to finish and returns the fetch latencies of the window.
    ///
    /// # Errors
    /// The first failure of a consumer.
    pub fn join(self) -> Result<Histogram, LoadError> {
        let mut all = Histogram::default();
        for thread in self.threads {
            all.merge(&thread.join().expect("a load's thread does not panic")?);
        }
        Ok(all)
    }
}

/// Starts the load.
///
/// # Errors
/// [`LoadError::Usage`] when the plan is empty.
pub fn start(plan: &Plan) -> Result<Running, LoadError> {
    if plan.led.is_empty() || plan.consumers == 0 || plan.threads == 0 {
        let what = "partitions, consumers and threads must be at least 1";
        return Err(LoadError::Usage(what.to_owned()));
    }
    let progress = Arc::new(Progress::default());
    let count = plan.threads.min(plan.consumers);
    let spawn = |thread: usize| {
        let (plan, progress) = (plan.clone(), Arc::clone(&progress));
        std::thread::spawn(move || {
            let result = run_thread(&plan, &progress, thread, count);
            if result.is_err() {
                progress.stop.store(true, Ordering::Relaxed);
            }
            progress.ended.fetch_add(1, Ordering::Relaxed);
            result
        })
    };
    let threads = (0..count).map(spawn).collect();
    Ok(Running { threads, progress })
}

fn run_thread(
    plan: &Plan,
    progress: &Progress,
    thread: usize,
    threads: usize,
) -> Result<Histogram, LoadError> {
    let tokio = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(LoadError::io("start a thread's event loop"))?;
    let latencies = std::cell::RefCell::new(Histogram::default());
    let own = (thread..plan.consumers).step_by(threads);
    let connections = own.flat_map(|number| assignments(plan, number));
    tokio.block_on(async {
        let all = connections.map(|(leader, places)| {
            let mut consumer = Consumer::new(plan, progress, places);
            let latencies = &latencies;
            async move { consumer.run(leader, latencies).await }
        });
        join_all(all).await
    })?;
    Ok(latencies.into_inner())
}

/// Returns the fetch positions of consumer `number`, grouped by leader (one connection each).
fn assignments(plan: &Plan, number: usize) -> BTreeMap<SocketAddr, Vec<Place>> {
    let mut by_leader: BTreeMap<SocketAddr, Vec<Place>> = BTreeMap::new();
    for (at, Led { partition, leader }) in plan.led.iter().enumerate() {
        if plan.divide && at % plan.consumers != number {
            continue;
        }
        let offset = plan.from.get(partition).copied().unwrap_or(0);
        by_leader.entry(*leader).or_default().push(Place {
            partition: *partition,
            offset,
        });
    }
    by_leader
}

struct Consumer<'a> {
    plan: &'a Plan,
    progress: &'a Progress,
    places: Vec<Place>,
    first: Vec<Place>,
}

impl<'a> Consumer<'a> {
    fn new(plan: &'a Plan, progress: &'a Progress, places: Vec<Place>) -> Self {
        Self {
            plan,
            progress,
            first: places.clone(),
            places,
        }
    }

    async fn run(
        &mut self,
        leader: SocketAddr,
        latencies: &std::cell::RefCell<Histogram>,
    ) -> Result<(), LoadError> {
        let (mut reader, mut writer) = transport::connect(leader, self.plan.tls.as_ref())
            .await
            .map_err(LoadError::io("connect"))?;
        let mut answer = Vec::new();
        while !self.progress.stopped() {
            self.drop_finished();
            if self.places.is_empty() {
                return Ok(());
            }
            let frame = wire::fetch_frame(&self.plan.topic, &self.places, self.plan.limits);
            let sent = Instant::now();
            writer
                .write_all(&frame)
                .await
                .map_err(LoadError::io("send a fetch"))?;
            receive_answer(&mut reader, &mut answer).await?;
            if self.progress.measuring.load(Ordering::Relaxed) {
                latencies.borrow_mut().record(sent.elapsed());
            }
            self.take(&answer)?;
        }
        Ok(())
    }

    /// Counts the records in a response and advances the fetch offsets past them.
    fn take(&mut self, answer: &[u8]) -> Result<(), LoadError> {
        let (mut records, mut bytes, mut broken) = (0, 0, None);
        let (places, check) = (&mut self.places, self.plan.check);
        wire::read_fetched(answer, |partition, found| {
            let place = places.iter_mut().find(|place| place.partition == partition);
            let Some(place) = place else { return };
            for batch in batch::batches(found) {
                if check && let Err(error) = batch::check_crc(batch) {
                    broken = Some(error);
                }
                place.offset = batch.next_offset();
                records += batch.count();
            }
            bytes += found.len() as u64;
        })?;
        self.progress.count(records, bytes);
        broken.map_or(Ok(()), |error| Err(LoadError::io("check a batch")(error)))
    }

    /// Drops or restarts partitions that have been read to the end.
    fn drop_finished(&mut self) {
        let Some(until) = &self.plan.until else {
            return;
        };
        let finished = |place: &Place| {
            until
                .get(&place.partition)
                .is_none_or(|end| place.offset >= *end)
        };
        if !self.plan.again {
            self.places.retain(|place| !finished(place));
            return;
        }
        for (place, first) in self.places.iter_mut().zip(&self.first) {
            if finished(place) {
                *place = *first;
            }
        }
    }
}
