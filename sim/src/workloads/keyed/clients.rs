//! The keyed workload: transactions, `read_committed` consumers and compacted topics.
//!
//! It has topics of its own, because the checkers of the other topics demand gapless offsets.

mod application;
mod consumer;
pub(crate) mod fetch;
pub(crate) mod finals;
mod producer;
mod subscriber;
mod transactional;

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::SimRng;
use rand_chacha::rand_core::Rng;

use super::KeyedPlan;
use crate::client::admin::alter;
use crate::client::route::Router;
use crate::cluster::SESSIONS_TOPIC;
use crate::exec;
use crate::run::{Phase, Run};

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

/// Starts the keyed clients of the plan.
pub(super) fn start(run: &Rc<Run>, plan: &KeyedPlan) {
    for (number, writer) in (0..).zip(&plan.writers) {
        let application = application::Application::new(run, number, *writer);
        run.spawn(format!("writer{number}"), application.run());
    }
    for (number, reader) in plan.readers.iter().enumerate() {
        let name = format!("reader{number}");
        let consumer = consumer::CommittedConsumer::new(run, &name, *reader);
        run.spawn(name, consumer.run());
    }
    for number in 0..plan.subscribers {
        exec::spawn(subscriber::run(Rc::clone(run), format!("sub{number}")));
    }
    if run.plan.mqtt_topic.is_some() {
        for topic in ["__mqtt_retained", SESSIONS_TOPIC] {
            exec::spawn(roll_every_second(Rc::clone(run), topic));
        }
    }
}

/// Makes the internal `topic` roll every second, as soon as it exists, so that it is compacted.
async fn roll_every_second(run: Rc<Run>, topic: &'static str) {
    let mut route = Router::new(&run, topic);
    while run.phase.get() == Phase::Faults {
        exec::sleep(5 * RETRY_BACKOFF).await;
        let altered = alter(&mut route, topic, "segment.ms", "1000".to_owned());
        if altered.await == Ok(0) {
            run.marks.add("workload.mqtt-topic-rolls");
            return;
        }
    }
}

fn plan_of(run: &Run) -> &KeyedPlan {
    let plan = run.plan.get::<KeyedPlan>();
    plan.expect("keyed clients run only if the plan has them")
}

/// Draws a number below `end`.
fn below(rng: &mut SimRng, end: u64) -> u64 {
    rng.next_u64() % end
}
