//! The workloads of `bench`, as sequences of measured phases.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{slice, thread};

use highwater_client::kafka::{
    Client, ClientError, Cluster, ClusterLookup, OffsetSpec, ProducePipeline, Topic,
};
use highwater_client::load::{Offsets, Phase, Producer, Schedule, Tally, batch, run_blocking};
use highwater_client::login::{Login, random_bytes};
use highwater_client::mqtt::{Connection, Publisher, publish_packet};
use highwater_protocol_mqtt::QoS;

use super::consume::{LeaderConnection, MISSING_AFTER, Reader, Stamps};
use super::phase::{self, Worker};
use super::report::Report;
use super::senders::{BlockingSender, KafkaSender, MqttSender, RunId};
use super::{Plan, Workload};
use crate::command::failure::Failure;
use crate::command::interrupt;
use crate::command::scratch::{Scratch, other_cluster};

/// The connections to each leader while consuming.
const CONSUMERS_PER_LEADER: usize = 4;

/// The pause between two checks whether the written records are committed.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long after the duration a paced connection may still send records that were due within it.
const GRACE: Duration = Duration::from_secs(1);

/// One run against one topic. All connections of a phase are open before its clock starts.
pub struct Run<'a> {
    pub plan: &'a Plan,
    pub login: &'a Login,
    pub client: Client,
    pub cluster: &'a Cluster,
    pub topic: &'a Topic,
    pub report: &'a mut Report,
}

impl<'a> Run<'a> {
    /// The workloads `throughput` and `produce`.
    pub fn produce(&mut self) -> Result<(), Failure> {
        let starts = self.offsets(OffsetSpec::End)?;
        let written = self.write("produce", self.kafka_senders(None)?)?;
        match self.plan.workload {
            Workload::Produce => Ok(()),
            _ => self.read_back(&starts, written),
        }
    }

    /// The workload `mqtt`. A temporary rule maps the messages to the topic.
    pub fn publish(&mut self, addr: &str, scratch: &mut Scratch) -> Result<(), Failure> {
        let names = (0..self.plan.producer_count).map(|at| format!("{}/{at}", scratch.name));
        let names: Vec<String> = names.collect();
        let (login, payload) = (self.login, batch::value(self.plan.record_bytes as usize, 0));
        let connect = || Connection::open(addr, login.clone(), "", 0);
        let template = |name, qos| publish_packet(name, qos, 0, &[]);
        let mut probe = Publisher::new(connect()?, template(&names[0], QoS::AtLeastOnce));
        scratch.add_rule(&mut self.client, &self.topic.name, &names)?;

        // One message first, so that a broker of another cluster is not flooded.
        let before = self.offsets(OffsetSpec::End)?;
        probe.publish(&payload)?;
        probe.wait_for_all()?;
        probe.close();
        let starts = self.offsets(OffsetSpec::End)?;
        if starts == before {
            return Err(other_cluster(addr, &self.topic.name));
        }

        let (mut senders, qos) = (Vec::new(), self.plan.qos);
        for name in &names {
            senders.push(MqttSender {
                publisher: Publisher::new(connect()?, template(name, qos)),
                payload: payload.clone(),
                qos,
            });
        }
        let written = self.write("publish", senders)?;
        self.read_back(&starts, written)
    }

    /// The workload `consume`.
    pub fn consume(&mut self) -> Result<(), Failure> {
        let (starts, ends) = (
            self.offsets(OffsetSpec::Start)?,
            self.offsets(OffsetSpec::End)?,
        );
        if starts == ends {
            return Err(Failure::failed(format!(
                "topic {0} has no records. Write some with `highwater bench produce --topic {0}`.",
                self.topic.name
            )));
        }
        let Plan { size, duration, .. } = *self.plan;
        let is_enough = move |phase: &Phase| {
            size.is_some_and(|size| phase.counts().bytes >= size)
                || duration.is_some_and(|duration| phase.start.elapsed() >= duration)
        };
        let workers = self.readers(&starts, &ends, None, &is_enough)?;
        let tally = Tally::sum(&phase::run("consume", size, duration, workers)?);
        self.report.add("consume", tally);
        Ok(())
    }

    /// The workload `latency`.
    pub fn latency(&mut self) -> Result<(), Failure> {
        let (starts, run_id) = (self.offsets(OffsetSpec::End)?, random_bytes());
        let senders = self.kafka_senders(Some(run_id))?;
        let sender_count = senders.len();
        let stamps = &Stamps {
            run_id,
            sender_count: AtomicUsize::new(sender_count),
            received: Phase::after(Duration::ZERO),
        };
        let mut workers: Vec<Worker<'_>> = Vec::new();
        for writer in writers(self.plan, senders) {
            workers.push(Box::new(move |phase| {
                let tally = writer(phase);
                stamps.sender_count.fetch_sub(1, Ordering::Release);
                tally
            }));
        }
        for consumer in self.consumers(&starts, 1)? {
            workers.push(Box::new(move |phase| consumer.follow(stamps, phase)));
        }
        let tallies = phase::run("latency", self.plan.size, self.plan.duration, workers)?;
        let (written, read) = tallies.split_at(sender_count);
        let (written, read) = (Tally::sum(written), Tally::sum(read));
        self.report.verify(written.record_count, read.record_count);
        self.report.add("produce", written);
        self.report.add("end-to-end", read);
        Ok(())
    }

    /// Runs the writing phase, and returns the number of records that it has written.
    fn write(
        &mut self,
        label: &'static str,
        senders: Vec<impl BlockingSender>,
    ) -> Result<u64, Failure> {
        let Plan { size, duration, .. } = *self.plan;
        let tally = Tally::sum(&phase::run(
            label,
            size,
            duration,
            writers(self.plan, senders),
        )?);
        let written = tally.record_count;
        self.report.add(label, tally);
        Ok(written)
    }

    /// Consumes everything after `starts`, which should be `written` records.
    fn read_back(&mut self, starts: &Offsets, written: u64) -> Result<(), Failure> {
        let began = Instant::now();
        let ends = loop {
            if interrupt::is_requested() {
                return Ok(());
            }
            // With acks=0 and acks=1, the high watermark may be behind the last record.
            let ends = self.offsets(OffsetSpec::End)?;
            let count = ends.values().sum::<i64>() - starts.values().sum::<i64>();
            if count >= written.cast_signed() || began.elapsed() > MISSING_AFTER {
                break ends;
            }
            thread::sleep(POLL_INTERVAL);
        };
        let record_bytes = self.plan.record_bytes;
        let workers = self.readers(starts, &ends, Some(record_bytes), &|_| false)?;
        let tally = Tally::sum(&phase::run(
            "consume",
            Some(written * record_bytes),
            None,
            workers,
        )?);
        self.report.verify(written, tally.record_count);
        self.report.add("consume", tally);
        Ok(())
    }

    fn offsets(&mut self, spec: OffsetSpec) -> Result<Offsets, ClientError> {
        let all: Vec<i32> = self.topic.partitions.iter().map(|it| it.index).collect();
        self.client.offsets(self.cluster, self.topic, &all, spec)
    }

    /// Connects each producer to each leader.
    fn kafka_senders(&self, run_id: Option<RunId>) -> Result<Vec<KafkaSender>, ClientError> {
        let (plan, leaders) = (self.plan, self.cluster.leaders(self.topic)?);
        let values = batch::values_for(plan.record_bytes as usize, plan.batch_bytes as usize);
        let values = Arc::<[_]>::from(values);
        let mut senders = Vec::new();
        for producer in 0..plan.producer_count {
            for (addr, partitions) in &leaders {
                let pipeline =
                    ProducePipeline::open(addr, self.login, &self.topic.name, plan.acks)?;
                let partitions = (partitions.clone(), producer);
                let sender = KafkaSender::new(pipeline, partitions, values.clone(), plan, run_id);
                senders.push(sender);
            }
        }
        Ok(senders)
    }

    /// Divides the partitions of each leader among up to `per_leader` connections.
    fn consumers(&self, starts: &Offsets, per_leader: usize) -> Result<Vec<Reader<'a>>, Failure> {
        let mut consumers = Vec::new();
        for (addr, partitions) in self.cluster.leaders(self.topic)? {
            for chunk in partitions.chunks(partitions.len().div_ceil(per_leader)) {
                let positions = starts.iter().filter(|(index, _)| chunk.contains(index));
                consumers.push(Reader {
                    connection: LeaderConnection {
                        client: Client::connect(slice::from_ref(&addr.to_owned()), self.login)?,
                        cluster: self.cluster,
                        topic: self.topic,
                    },
                    leader: addr.to_owned(),
                    positions: positions.map(|(index, at)| (*index, *at)).collect(),
                });
            }
        }
        Ok(consumers)
    }

    /// See [`Reader::count`].
    fn readers<'b>(
        &self,
        starts: &Offsets,
        ends: &'b Offsets,
        record_bytes: Option<u64>,
        is_enough: &'b (dyn Fn(&Phase) -> bool + Sync),
    ) -> Result<Vec<Worker<'b>>, Failure>
    where
        'a: 'b,
    {
        let reader = |consumer: Reader<'a>| -> Worker<'b> {
            Box::new(move |phase| consumer.count(ends, record_bytes, is_enough, phase))
        };
        let consumers = self.consumers(starts, CONSUMERS_PER_LEADER)?;
        Ok(consumers.into_iter().map(reader).collect())
    }
}

/// Divides the load evenly among `senders`.
fn writers<'a, S: BlockingSender + 'a>(plan: &'a Plan, senders: Vec<S>) -> Vec<Worker<'a>> {
    let count = senders.len() as u64;
    let rate = plan.rate.map_or(f64::INFINITY, |rate| rate as f64);
    let grace = plan.rate.map_or(Duration::ZERO, |_| GRACE);
    let deadline = plan.duration.map_or(Duration::MAX, |it| it + grace);
    let writer = |(index, mut sender): (u64, S)| -> Worker<'a> {
        let schedule = Schedule { index, count, rate };
        let share = plan.record_count().map(|total| schedule.share_of(total));
        Box::new(move |phase| {
            let producer = Producer {
                schedule,
                origin: phase.start,
                message_count: share.unwrap_or(u64::MAX),
            };
            let mut tally = run_blocking(producer.run(&mut sender, phase, |now| now >= deadline))?;
            tally.is_throttled = sender.finish()?;
            tally.elapsed = phase.start.elapsed();
            Ok(tally)
        })
    };
    (0..).zip(senders).map(writer).collect()
}
