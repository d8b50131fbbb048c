//! The timeline of a run: the state of every replica over time, as an HTML page or an SVG image.
//!
//! ```text
//! run --> recorder --> Recording --> build --> Timeline --> svg, html (with page/*.js)
//! ```
//!
//! The recorder only reads, and has no task or timer of its own, so a recorded run has the same
//! trace as any other. `docs/contributors/timeline.md` explains the picture.

mod acks;
mod build;
mod command;
mod events;
mod faults;
mod html;
mod model;
mod recorder;
mod series;
mod spans;
mod svg;

pub(crate) use acks::ProduceResult;
pub(crate) use command::TimelineArgs;
pub use model::{
    Event, EventKind, Machine, Offsets, Partition, Replica, Span, Style, Timeline, Violation,
};
pub(crate) use recorder::{Recorder, Recording};
pub use series::{Micros, Series};

use crate::mutant::Mutant;
use crate::plan::Plan;
use crate::run::{Outcome, run_traced};
use crate::trace::Trace;

/// Runs `plan` with `mutant` and returns its outcome and its timeline. A run that panics has a
/// timeline up to the panic.
pub fn record(plan: Plan, mutant: Option<Mutant>) -> (Outcome, Timeline) {
    let recorder = Recorder::new(plan.brokers);
    let trace = Trace::new(false).with_recorder(recorder.clone());
    let outcome = run_traced(plan, mutant, &trace);
    let timeline = build::timeline(&recorder.lock(), &outcome);
    (outcome, timeline)
}
