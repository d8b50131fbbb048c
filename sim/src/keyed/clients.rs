//! The keyed workload: transactions, `read_committed` consumers and compacted topics.
//!
//! It has topics of its own, because the checkers of the other topics demand gapless offsets.

mod application;
mod consumer;
pub(crate) mod fetch;
mod finals;
mod producer;
mod subscriber;
mod transactional;

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::SimRng;
use rand_chacha::rand_core::RngCore;

use crate::exec;
use crate::log::clients::rules;
use crate::plan::KeyedPlan;
use crate::workload::route::Router;
use crate::workload::{Phase, Workload};
use crate::world::SESSIONS_TOPIC;

pub use finals::KeyedFinals;
pub(crate) use finals::{await_settled, finish};
pub(crate) use producer::KeyedProducer;
pub(crate) use transactional::TransactionalProducer;

/// The pause before a failed request is repeated. Kafka: `retry.backoff.ms`.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Why a producer could not complete an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interrupted {
    /// The broker rejected it with this error code. The producer needs a new epoch.
    Rejected(i16),
    /// The producer stopped retrying, as after `delivery.timeout.ms`.
    GaveUp,
}

/// Starts the keyed clients of the plan, if it has any.
pub(crate) fn start(workload: &Rc<Workload>) {
    let Some(plan) = &workload.plan.keyed else {
        return;
    };
    for (number, writer) in (0..).zip(&plan.writers) {
        let application = application::Application::new(workload, number, *writer);
        workload.spawn(format!("writer{number}"), application.run());
    }
    for (number, reader) in plan.readers.iter().enumerate() {
        let name = format!("reader{number}");
        let consumer = consumer::CommittedConsumer::new(workload, &name, *reader);
        workload.spawn(name, consumer.run());
    }
    for number in 0..plan.subscribers {
        exec::spawn(subscriber::run(Rc::clone(workload), format!("sub{number}")));
    }
    if workload.plan.mqtt.is_some() {
        for topic in ["__mqtt_retained", SESSIONS_TOPIC] {
            exec::spawn(roll_every_second(Rc::clone(workload), topic));
        }
    }
}

/// Makes the internal `topic` roll every second, as soon as it exists, so that it is compacted.
async fn roll_every_second(workload: Rc<Workload>, topic: &'static str) {
    let mut route = Router::new(&workload, topic);
    while workload.phase.get() == Phase::Faults {
        exec::sleep(5 * RETRY_BACKOFF).await;
        let altered = rules::alter(&mut route, topic, "segment.ms", "1000".to_owned());
        if altered.await == Ok(0) {
            workload.marks.add("workload.mqtt-topic-rolls");
            return;
        }
    }
}

fn plan_of(workload: &Workload) -> &KeyedPlan {
    let plan = workload.plan.keyed.as_ref();
    plan.expect("keyed clients run only if the plan has them")
}

/// Draws a number below `end`.
fn below(rng: &mut SimRng, end: u64) -> u64 {
    rng.next_u64() % end
}

/// Sleeps for at most `max`.
async fn pause(rng: &mut SimRng, max: Duration) {
    exec::sleep(Duration::from_micros(below(
        rng,
        max.as_micros() as u64 + 1,
    )))
    .await;
}
