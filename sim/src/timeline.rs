//! Records a run for `highwater-timeline`, which draws it and selects the events of a report.

mod command;

use highwater_timeline::{Recorder, Timeline, Violation};

use crate::mutant::Mutant;
use crate::plan::Plan;
use crate::simulation::{Outcome, run_traced};
use crate::trace::{Trace, plain};

pub(crate) use command::TimelineArgs;

/// Runs `plan` with `mutant` and returns its outcome and its timeline. A run that panics has a
/// timeline up to the panic.
pub fn record(plan: Plan, mutant: Option<Mutant>) -> (Outcome, Timeline) {
    let recorder = Recorder::new(plan.brokers);
    let trace = Trace::new(false).with_recorder(recorder.clone());
    let outcome = run_traced(plan, mutant, &trace);
    let violation = outcome.failure.clone().map(|failure| Violation {
        property: failure.property,
        detail: plain(&failure.detail),
        subject: *failure.subject,
        since: failure.since,
    });
    let (title, command) = (
        format!("Seed {}", outcome.seed),
        format!("./simulate replay --seed {}", outcome.seed),
    );
    let timeline = recorder.lock().timeline(title, command, violation);
    (outcome, timeline)
}
