//! Crashes and I/O errors that wait for a coverage mark of the engine, and their random generation.

use std::fmt;
use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance, stream};

use super::fault::draw_tear;
use super::{Action, Fault, Plan, pick, pick_ms};

/// A fault that is injected once, inside a call of `Runtime::mark`. It waits until the faults end,
/// also across restarts, and other faults go on meanwhile.
#[derive(Clone, Debug)]
pub struct MarkFault {
    /// The name of the mark. With `None` it is drawn during the run, favouring rare marks.
    pub mark: Option<String>,
    /// The number of occurrences of the mark that pass first.
    pub skip: u64,
    /// A kill, a power loss or an I/O error.
    pub fault: Box<Fault>,
}

/// Where a [`MarkFault`] was injected.
#[derive(Clone, Copy, Debug)]
pub struct MarkHit {
    /// The fault's index in the plan.
    pub index: usize,
    /// The broker.
    pub node: u8,
    /// The name of the mark.
    pub mark: &'static str,
    /// The number of its occurrences that had passed.
    pub skip: u64,
}

impl MarkFault {
    /// The fault's name in reports.
    pub fn kind(&self) -> &'static str {
        if self.fault.is_io_error() {
            "io-error-at-mark"
        } else {
            "crash-at-mark"
        }
    }

    pub(crate) fn draw(rng: &mut SimRng) -> Self {
        let (down, count) = (pick_ms(rng, 10, 1_000), 1);
        let fault = match pick(rng, 0, 10) {
            0..3 => Fault::Kill { down },
            3..7 => Fault::Power {
                down,
                tear: draw_tear(rng),
            },
            7 => Fault::FailSyncs { count },
            8 => Fault::FailDirSyncs { count },
            9 => Fault::FailAppends { count },
            _ => Fault::FailReads { count },
        };
        Self {
            mark: None,
            skip: 0,
            fault: Box::new(fault),
        }
    }
}

impl fmt::Display for MarkFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mark = self.mark.as_deref().unwrap_or("any mark");
        write!(f, "at {mark}: {}", self.fault)
    }
}

impl Plan {
    /// Adds faults at marks to a share of the plans.
    pub(super) fn add_mark_faults(&mut self) {
        let rng = &mut stream(self.seed, "plan.marks");
        if !chance(rng, 400) {
            return;
        }
        for _ in 0..pick(rng, 1, 4) {
            let fault = MarkFault::draw(rng);
            self.add_step(self.draw_time(Duration::ZERO, rng), Action::AtMark(fault));
        }
    }

    /// Names the marks that a run of this plan has drawn. That run stays the same, and the faults
    /// keep their marks when the plan or the schedule changes.
    pub fn with_marks(mut self, hits: &[MarkHit]) -> Self {
        for hit in hits {
            let action = self.steps.get_mut(hit.index).map(|step| &mut step.action);
            if let Some(
                Action::AtMark(one)
                | Action::Machine {
                    fault: Fault::AtMark(one),
                    ..
                },
            ) = action
            {
                (one.mark, one.skip) = (Some(hit.mark.to_owned()), hit.skip);
            }
        }
        self
    }
}
