//! The log workload: produces, fetches and administers plain topics.
//!
//! Its plan is the base of [`Plan`](crate::plan::Plan), and its records are in
//! [`History`](crate::history::History), because every other workload builds on them.

pub(crate) mod check;
pub(crate) mod clients;
pub mod history;
mod plan;

use std::rc::Rc;

use self::clients::{
    acks_zero, admin, consumer, delete_records, latency, lookup, min_bytes, producer, recreate,
};
use self::history::LogHistory;
use crate::client::deposed;
use crate::history::{Failure, History};
use crate::run::{CheckInput, Judged, OptionalClient, Run, Workload};

pub(crate) use plan::LogPlan;

const OPTIONAL: [OptionalClient; 5] = [
    ("recreate", 300, |run, name| {
        run.spawn(name, recreate::run(Rc::clone(run)));
        run.spawn("rprod".to_owned(), recreate::produce(Rc::clone(run)));
    }),
    ("admin", 500, |run, name| {
        run.spawn(name, admin::churn(Rc::clone(run)));
        if run.plan.brokers > 2 {
            run.spawn(
                "failover".to_owned(),
                admin::across_failovers(Rc::clone(run)),
            );
        }
    }),
    ("latency", 500, |run, name| {
        run.spawn(name, latency::run(Rc::clone(run)))
    }),
    ("acks-0-producer", 200, |run, name| {
        run.spawn(name, acks_zero::run(Rc::clone(run)))
    }),
    ("min-bytes-consumer", 200, |run, name| {
        run.spawn(name, min_bytes::run(Rc::clone(run)))
    }),
];

impl Workload for LogPlan {
    fn start(&self, run: &Rc<Run>) {
        for (number, plan) in (0..).zip(&self.producers) {
            let producer = producer::LogProducer::new(Rc::clone(run), number, plan.clone());
            run.spawn(format!("prod{number}"), producer.run());
        }
        for number in 0..self.consumers {
            let consumer = consumer::Consumer::new(Rc::clone(run), number);
            run.spawn(format!("cons{number}"), consumer.run());
        }
        if run.plan.all_topics().any(|(_, it)| it.deletes_records) {
            run.spawn("trim".to_owned(), delete_records::run(Rc::clone(run)));
        }
        run.spawn("lookup".to_owned(), lookup::run(Rc::clone(run)));
        self.optional.start(&OPTIONAL, run);
        if run.plan.brokers > 1 {
            run.spawn("stale".to_owned(), deposed::run(Rc::clone(run)));
        }
    }

    fn check(&self, _: &Run, input: &CheckInput<'_>) -> Result<Judged, Failure> {
        check::all(input)
    }
}

impl History {
    fn log(&self) -> &LogHistory {
        self.of()
    }

    fn log_mut(&mut self) -> &mut LogHistory {
        self.of_mut()
    }
}
