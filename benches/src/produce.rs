//! The producer workload: each connection keeps a fixed number of requests in flight.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use highwater_client::histogram::Histogram;
use tokio::sync::Semaphore;

use crate::client::{SILENCE_LIMIT, answer_len};
use crate::cluster::Led;
use crate::codec::Codec;
use crate::idempotence::Idempotence;
use crate::payload::{Payload, Values};
use crate::transport::{self, Reader, Tls, Writer};
use crate::window::Progress;
use crate::{LoadError, wire};

/// Parameters of the producer workload.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The topic.
    pub topic: String,
    /// The topic's partitions; each connection writes to its share of them round-robin.
    pub led: Vec<Led>,
    /// Connections.
    pub connections: usize,
    /// Requests in flight per connection.
    pub in_flight: usize,
    /// The values of the records.
    pub values: Values,
    /// Bytes of a batch, before compression; 0 sends one record a batch.
    pub batch_bytes: usize,
    /// Batches in a request, each for another partition; at most the connection's partitions.
    pub batches_per_request: usize,
    /// Whether each connection is an idempotent producer.
    pub is_idempotent: bool,
    /// 0, 1 or -1 (all).
    pub acks: i16,
    /// The compression.
    pub codec: Codec,
    /// Stop after approximately this many value bytes.
    pub bytes_max: Option<u64>,
    /// Rate limit over all connections, in value bytes per second; `None` is unlimited.
    pub bytes_per_second: Option<f64>,
    /// Threads that the connections share.
    pub threads: usize,
    /// The listener to use instead of the leader's plaintext listener.
    pub tls: Option<Tls>,
}

/// A running producer workload.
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

    /// Waits for all responses and returns the latencies of the window.
    ///
    /// # Errors
    /// The first failure of a connection.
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
    if plan.led.is_empty() || plan.connections == 0 || plan.in_flight == 0 || plan.threads == 0 {
        let what = "partitions, connections, threads and requests in flight must be at least 1";
        return Err(LoadError::Usage(what.to_owned()));
    }
    let payloads = Arc::new(plan.values.encode(plan.batch_bytes, plan.codec)?);
    let left = plan
        .bytes_max
        .map_or(i64::MAX, |max| i64::try_from(max).unwrap_or(i64::MAX));
    let budget = Arc::new(AtomicI64::new(left));
    let progress = Arc::new(Progress::default());
    let threads = plan.threads.min(plan.connections);
    let spawn = |thread: usize| {
        let (plan, payloads) = (plan.clone(), Arc::clone(&payloads));
        let (budget, progress) = (Arc::clone(&budget), Arc::clone(&progress));
        std::thread::spawn(move || {
            let result = run_thread(&plan, &payloads, &budget, &progress, thread, threads);
            if result.is_err() {
                progress.stop.store(true, Ordering::Relaxed);
            }
            progress.ended.fetch_add(1, Ordering::Relaxed);
            result
        })
    };
    let threads = (0..threads).map(spawn).collect();
    Ok(Running { threads, progress })
}

/// Runs connections `thread`, `thread + threads`, ... on the current thread.
fn run_thread(
    plan: &Plan,
    payloads: &[Payload],
    budget: &AtomicI64,
    progress: &Progress,
    thread: usize,
    threads: usize,
) -> Result<Histogram, LoadError> {
    let tokio = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(LoadError::io("start a thread's event loop"))?;
    let latencies = RefCell::new(Histogram::default());
    let own = (thread..plan.connections).step_by(threads);
    tokio.block_on(async {
        let connections = own.map(|number| {
            Connection {
                plan,
                payloads,
                budget,
                progress,
                latencies: &latencies,
                number,
            }
            .run()
        });
        join_all(connections).await
    })?;
    Ok(latencies.into_inner())
}

/// Runs `futures` concurrently until all finish or one fails.
pub(crate) async fn join_all<F>(futures: impl Iterator<Item = F>) -> Result<(), LoadError>
where
    F: Future<Output = Result<(), LoadError>>,
{
    // The futures share one task. With tokio's budget per task, the first would starve the others.
    let futures = futures.map(tokio::task::unconstrained);
    let mut running: Vec<_> = futures.map(Box::pin).collect();
    std::future::poll_fn(move |context| {
        let mut at = 0;
        while at < running.len() {
            match running[at].as_mut().poll(context) {
                std::task::Poll::Ready(Ok(())) => drop(running.swap_remove(at)),
                std::task::Poll::Ready(Err(error)) => return std::task::Poll::Ready(Err(error)),
                std::task::Poll::Pending => at += 1,
            }
        }
        if running.is_empty() {
            std::task::Poll::Ready(Ok(()))
        } else {
            std::task::Poll::Pending
        }
    })
    .await
}

/// Flow control state shared by the sending and receiving halves of a connection.
struct Flow<'a> {
    /// Requests that may still be sent.
    permits: Semaphore,
    /// One permit per outstanding response, plus a final one that signals the end.
    open: Semaphore,
    /// The in-flight requests with their send times, in order.
    sent: RefCell<VecDeque<(Instant, &'a Payload)>>,
    /// Copies of the payload in each request.
    batch_count: u64,
}

struct Connection<'a> {
    plan: &'a Plan,
    payloads: &'a [Payload],
    budget: &'a AtomicI64,
    progress: &'a Progress,
    latencies: &'a RefCell<Histogram>,
    number: usize,
}

impl<'a> Connection<'a> {
    /// Returns this connection's partitions: at least one, all with the same leader. Given enough
    /// connections, every leader has its own and each partition belongs to one of them.
    fn share(&self) -> Vec<Led> {
        let mut leaders: Vec<_> = self.plan.led.iter().map(|led| led.leader).collect();
        leaders.sort_unstable();
        leaders.dedup();
        let leader = leaders[self.number % leaders.len()];
        let led = self.plan.led.iter().filter(|led| led.leader == leader);
        let led: Vec<Led> = led.copied().collect();
        // Connections are assigned to leaders by connection number modulo the leader count.
        let connections =
            (self.number % leaders.len()..self.plan.connections).step_by(leaders.len());
        let stride = connections.len().clamp(1, led.len());
        let at = self.number / leaders.len() % stride;
        led.into_iter().skip(at).step_by(stride).collect()
    }

    async fn run(self) -> Result<(), LoadError> {
        let own = self.share();
        // This blocks, but the thread's other connections are not yet sending either.
        let idempotence = self
            .plan
            .is_idempotent
            .then(|| Idempotence::init(own[0].leader));
        let idempotence = idempotence.transpose()?;
        let partitions = vec![0; self.plan.batches_per_request.clamp(1, own.len())];
        let (reader, writer) = transport::connect(own[0].leader, self.plan.tls.as_ref())
            .await
            .map_err(LoadError::io("connect"))?;
        let Plan {
            topic,
            acks,
            in_flight,
            ..
        } = self.plan;
        // Connections send different batches if there are enough.
        let payloads = self.payloads.iter().skip(self.number % self.payloads.len());
        let frames = payloads.step_by(self.plan.connections).map(|payload| {
            (
                wire::produce_frame_to(topic, &partitions, *acks, &payload.batch),
                payload,
            )
        });
        let frames: Vec<_> = frames.collect();
        let flow = Flow {
            permits: Semaphore::new(*in_flight),
            open: Semaphore::new(0),
            sent: RefCell::new(VecDeque::with_capacity(*in_flight)),
            batch_count: partitions.len() as u64,
        };
        let send = self.send(writer, &own, idempotence, frames, &flow);
        if *acks == 0 {
            return send.await.map(drop);
        }
        let receive = self.receive(reader, &flow);
        // The writer is dropped, which closes its half, only after the last response.
        tokio::try_join!(send, receive).map(drop)
    }

    async fn send(
        &self,
        mut writer: Writer,
        own: &[Led],
        mut idempotence: Option<Idempotence>,
        mut frames: Vec<(Vec<u8>, &'a Payload)>,
        flow: &Flow<'a>,
    ) -> Result<Writer, LoadError> {
        let mut next_at = tokio::time::Instant::now();
        let mut turns = own.iter().cycle();
        for number in 0.. {
            let at = number % frames.len();
            let (frame, payload) = &mut frames[at];
            let value_bytes = payload.value_bytes * flow.batch_count;
            if let Some(rate) = self.plan.bytes_per_second {
                tokio::time::sleep_until(next_at).await;
                let connections = self.plan.connections as f64;
                next_at += Duration::from_secs_f64(value_bytes as f64 * connections / rate);
            }
            if self.plan.acks != 0 {
                flow.permits
                    .acquire()
                    .await
                    .expect("the semaphore is never closed")
                    .forget();
            }
            let left = self.budget.fetch_sub(value_bytes as i64, Ordering::Relaxed);
            if left <= 0 || self.progress.stopped() {
                break;
            }
            wire::set_correlation(frame, number as i32);
            let entries =
                wire::partitions_mut(frame, flow.batch_count as usize, payload.batch.len());
            for ((index, batch), led) in entries.zip(&mut turns) {
                index.copy_from_slice(&led.partition.to_be_bytes());
                if let Some(idempotence) = &mut idempotence {
                    idempotence.assign(led.partition, batch, payload.records);
                }
            }
            if self.plan.acks != 0 {
                flow.sent.borrow_mut().push_back((Instant::now(), *payload));
                flow.open.add_permits(1);
            }
            writer
                .write_all(frame)
                .await
                .map_err(LoadError::io("send a batch"))?;
            if self.plan.acks == 0 {
                self.progress
                    .count(payload.records * flow.batch_count, value_bytes);
            }
        }
        // A permit without an entry in `sent` signals to the receiver that no responses remain.
        flow.open.add_permits(1);
        Ok(writer)
    }

    async fn receive(&self, mut reader: Reader, flow: &Flow<'a>) -> Result<(), LoadError> {
        let mut answer = Vec::new();
        for expected in 0.. {
            flow.open
                .acquire()
                .await
                .expect("the semaphore is never closed")
                .forget();
            if flow.sent.borrow().is_empty() {
                break;
            }
            receive_answer(&mut reader, &mut answer).await?;
            if wire::read_produced(&answer)? != expected {
                return Err(LoadError::Malformed {
                    during: "produce, response order",
                    at: 0,
                });
            }
            let (at, payload) = flow
                .sent
                .borrow_mut()
                .pop_front()
                .expect("a response follows a request");
            if self.progress.measuring.load(Ordering::Relaxed) {
                self.latencies.borrow_mut().record(at.elapsed());
            }
            self.progress.count(
                payload.records * flow.batch_count,
                payload.value_bytes * flow.batch_count,
            );
            flow.permits.add_permits(1);
        }
        Ok(())
    }
}

/// Reads one response frame, without its length prefix.
pub(crate) async fn receive_answer(
    reader: &mut Reader,
    answer: &mut Vec<u8>,
) -> Result<(), LoadError> {
    let read = async {
        let mut len = [0; 4];
        reader
            .read_exact(&mut len)
            .await
            .map_err(LoadError::io("receive a response"))?;
        answer.resize(answer_len(len)?, 0);
        reader
            .read_exact(answer)
            .await
            .map_err(LoadError::io("receive a response"))?;
        Ok(())
    };
    let seconds = SILENCE_LIMIT.as_secs();
    let silent = LoadError::TooLate {
        during: "a response",
        seconds,
    };
    tokio::time::timeout(SILENCE_LIMIT, read)
        .await
        .map_err(|_| silent)?
}
