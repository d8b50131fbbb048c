//! The steps in which a workload takes part in a run.

use std::collections::BTreeSet;
use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance};

use super::{CheckInput, Judged, Run};
use crate::history::{Failure, TopicPartition};
use crate::keys::{Fields, Table};
use crate::plan::WorkloadPlan;

/// A step that waits for the cluster, and fails the run if it does not get there.
pub(crate) type Checked<'a> = Pin<Box<dyn Future<Output = Result<(), Failure>> + 'a>>;

/// Clients and their checkers. The methods are in the order of their calls. A workload keeps its state in
/// [`Run::state`], and what its clients saw in [`History::of`](crate::history::History::of).
pub(crate) trait Workload: WorkloadPlan {
    /// The coverage events that every large batch of seeds must reach.
    fn coverage() -> &'static [&'static str]
    where
        Self: Sized,
    {
        &[]
    }

    /// Prepares the cluster when its topics exist, before any fault.
    fn set_up<'a>(&'a self, _run: &'a Rc<Run>) -> Checked<'a> {
        Box::pin(async { Ok(()) })
    }

    /// Starts the clients.
    fn start(&self, run: &Rc<Run>);

    /// Begins the step `index` of the plan, if it is a request of one of the workload's clients. Such a
    /// step is not a fault, and excuses nothing. Returns whether it is one.
    fn begin_step(&self, _run: &Rc<Run>, _index: usize) -> bool {
        false
    }

    /// Called for each partition after a restore or `cluster recover`, before the brokers start. Its
    /// log continues at `log_end`. The internal topics have all writes up to `complete_until`.
    fn on_recovery(
        &self,
        _run: &Run,
        _partition: TopicPartition,
        _log_end: i64,
        _complete_until: Duration,
    ) {
    }

    /// Ends the faults that the workload injects itself.
    fn heal(&self, _run: &Run) {}

    /// The true age and the offset of this workload's youngest record at `offsets` that a broker has
    /// stamped.
    fn youngest_stamped(
        &self,
        _run: &Run,
        _partition: TopicPartition,
        _offsets: Range<i64>,
    ) -> Option<(Duration, i64)> {
        None
    }

    /// Waits for operations that must end before every partition can have a full ISR.
    fn settle<'a>(&'a self, _run: &'a Rc<Run>) -> Checked<'a> {
        Box::pin(async { Ok(()) })
    }

    /// Checks progress when the cluster has recovered and the clients have finished.
    fn finish<'a>(&'a self, _run: &'a Rc<Run>) -> Checked<'a> {
        Box::pin(async { Ok(()) })
    }

    /// Compares the history with the final state, and counts the records that this has judged.
    fn check(&self, _run: &Run, _input: &CheckInput<'_>) -> Result<Judged, Failure> {
        Ok(Judged::default())
    }
}

/// A client without settings, which a run has at most once: its `kind` in a scenario file, the share of the
/// seeds that have it in permille, and the function that starts it under that name.
pub(crate) type OptionalClient = (&'static str, u32, fn(&Rc<Run>, String));

/// The kinds that a plan has, out of a workload's list of [`OptionalClient`]s.
#[derive(Clone, Debug, Default)]
pub(crate) struct OptionalClients(pub BTreeSet<&'static str>);

impl OptionalClients {
    pub fn draw(all: &[OptionalClient], rng: &mut SimRng) -> Self {
        Self(
            all.iter()
                .filter(|it| chance(rng, it.1))
                .map(|it| it.0)
                .collect(),
        )
    }

    pub fn parse(all: &[OptionalClient], file: &Fields<'_>) -> Result<Self, String> {
        let mut kinds = BTreeSet::new();
        for (kind, ..) in all {
            kinds.extend(file.has_client(kind)?.then_some(*kind));
        }
        Ok(Self(kinds))
    }

    pub fn write(&self) -> impl Iterator<Item = Table> {
        self.0.iter().map(|kind| Table::client(kind))
    }

    pub fn has(&self, kind: &str) -> bool {
        self.0.contains(kind)
    }

    pub fn start(&self, all: &[OptionalClient], run: &Rc<Run>) {
        for (kind, _, start) in all.iter().filter(|it| self.has(it.0)) {
            start(run, (*kind).to_owned());
        }
    }
}
