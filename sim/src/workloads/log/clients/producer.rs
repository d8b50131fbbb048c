//! An application that produces random records to plain topics.

mod contents;
mod epoch;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance, stream};
use rand_chacha::rand_core::Rng;

use crate::client::producer::{Acks, Batch, Delivery, ProduceOptions, Producer};
use crate::exec;
use crate::history::TopicPartition;
use crate::plan::up_to;
use crate::run::{Phase, Run};
use crate::workloads::log::plan::ProducerPlan;

/// What the application has written to one partition.
#[derive(Default)]
struct Written {
    next_number: u64,
    epochs: epoch::AckedEpochs,
}

pub(crate) struct LogProducer {
    run: Rc<Run>,
    client: Producer,
    plan: ProducerPlan,
    rng: SimRng,
    partitions: BTreeMap<TopicPartition, Written>,
}

impl LogProducer {
    pub fn new(run: Rc<Run>, number: u16, plan: ProducerPlan) -> Self {
        let name = format!("prod{number}");
        let mut rng = stream(run.plan.seed, &name);
        let all = run.plain_partitions();
        let first = all[(rng.next_u64() % all.len() as u64) as usize];
        // All topics of a producer have the same durability. Otherwise data loss in one topic would
        // make the producer reset its id in another topic that lost nothing.
        let durability = run.durability(first);
        let mut topic_partitions = all;
        topic_partitions.retain(|partition| run.durability(*partition) == durability);
        topic_partitions.retain(|partition| *partition == first || chance(&mut rng, 700));
        let partitions = topic_partitions
            .into_iter()
            .map(|it| (it, Written::default()));
        let mut client = Producer::new(&run, &name, number);
        client.options = ProduceOptions {
            version: plan.version,
            acks: if plan.acks_all {
                Acks::All
            } else {
                Acks::Leader
            },
            codec: plan.codec,
            timeout: run.timeouts().1 * 5 / 8,
            transactional_id: None,
            forwards: run.plan.forwards,
        };
        Self {
            run,
            client,
            plan,
            rng,
            partitions: partitions.collect(),
        }
    }

    /// Produces until the faults have ended and, if idempotent, every batch is acknowledged.
    pub async fn run(mut self) {
        while !self.is_done() {
            if self.plan.idempotent && self.client.id().is_none() {
                self.init_id().await;
            } else {
                self.round().await;
                self.vary_epoch().await;
            }
        }
    }

    fn is_done(&self) -> bool {
        match self.run.phase.get() {
            Phase::Faults => false,
            Phase::Drain => !self.client.has_queued(),
            Phase::Done => true,
        }
    }

    /// Creates batches, sends the queued ones and handles all responses.
    async fn round(&mut self) {
        let mut has_failed = false;
        for turn in 0..self.plan.window {
            for partition in Vec::from_iter(self.partitions.keys().copied()) {
                if self.run.phase.get() == Phase::Faults && chance(&mut self.rng, 700) {
                    self.fill(partition);
                }
            }
            has_failed |= !self.client.send_next().await;
            if turn == 0 && !self.client.has_in_flight() {
                break;
            }
        }
        let mut is_rejected = false;
        while let Some(deliveries) = self.client.receive().await {
            for delivery in deliveries {
                match delivery {
                    Delivery::Acked(batch, base_offset) => self.on_ack(&batch, base_offset),
                    Delivery::Failed => has_failed = true,
                    Delivery::Rejected(..) => is_rejected = true,
                }
            }
        }
        if is_rejected {
            self.restart_sequences();
        }
        let pause = if has_failed || is_rejected {
            Duration::from_millis(400)
        } else {
            self.plan.pause_max
        };
        exec::sleep(up_to(&mut self.rng, pause)).await;
    }

    fn on_ack(&mut self, batch: &Batch, base_offset: Option<i64>) {
        let last = batch.last_acked(base_offset);
        let epochs = &mut self.partitions.entry(batch.partition).or_default().epochs;
        epochs.record_ack(last, batch.partition, &mut self.run.history.borrow_mut());
        if self.plan.acks_all && base_offset.is_some() {
            let (broker, _) = self.client.route.last_answered();
            self.run
                .record_ack(broker, batch.partition, last.offset + 1);
        }
    }
}
