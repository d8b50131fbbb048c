//! The faults that wait for a coverage mark of the engine. They begin inside `Runtime::mark`.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};

use highwater_runtime::Lock;
use highwater_runtime::task::oneshot;
use highwater_sim_runtime::{SimDisk, SimRng, stream};
use rand_chacha::rand_core::Rng;

use super::node::Node;
use crate::exec;
use crate::plan::{Fault, MarkFault, MarkHit};

/// A fault without a named mark takes the nth occurrence of a mark in the run with a probability of
/// 1 / (`ODDS` * n^1.5). The sum over n is bounded, so frequent marks do not crowd out rare ones.
const ODDS: u64 = 10;

/// The faults of a run that wait for a mark. Clones share the same state.
#[derive(Clone, Default)]
pub struct MarkTraps(Arc<Lock<State>>);

#[derive(Default)]
struct State {
    waiting: Vec<Trap>,
    hits: Vec<MarkHit>,
}

struct Trap {
    index: usize,
    plan: MarkFault,
    nodes: Vec<Node>,
    rng: SimRng,
    /// How often each mark has occurred while the fault waited.
    passed: BTreeMap<&'static str, u64>,
    on_hit: oneshot::Sender<MarkHit>,
}

impl MarkTraps {
    /// Makes `plan`, the fault `index` of the run, wait on `nodes`. Resolves to where it began.
    pub(crate) fn arm(
        &self,
        seed: u64,
        index: usize,
        plan: &MarkFault,
        nodes: &[Node],
    ) -> oneshot::Receiver<MarkHit> {
        let (on_hit, hit) = oneshot::channel();
        self.lock().waiting.push(Trap {
            index,
            plan: plan.clone(),
            nodes: nodes.to_vec(),
            rng: stream(seed ^ exec::now().as_nanos() as u64, "nemesis.marks"),
            passed: BTreeMap::new(),
            on_hit,
        });
        hit
    }

    /// Injects the first fault that waits for this call of `Runtime::mark` on `node`, which is the
    /// `nth` occurrence of `mark` in the run.
    pub fn on_mark(&self, node: u8, mark: &'static str, nth: u64) {
        let mut state = self.lock();
        let mut traps = state.waiting.iter_mut().enumerate();
        let found = traps.find_map(|(at, trap)| Some((at, trap.try_hit(node, mark, nth)?)));
        if let Some((at, hit)) = found {
            state.hits.push(hit);
            let _ = state.waiting.remove(at).on_hit.send(hit);
        }
    }

    /// Where faults were injected so far.
    pub fn hits(&self) -> Vec<MarkHit> {
        self.lock().hits.clone()
    }

    /// Cancels the faults that still wait.
    pub(crate) fn disarm(&self) {
        self.lock().waiting.clear();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl Trap {
    fn try_hit(&mut self, node: u8, mark: &'static str, nth: u64) -> Option<MarkHit> {
        let machine = (self.nodes.iter()).find(|one| one.number() == node && one.is_running())?;
        let passed = self.passed.entry(mark).or_default();
        let skip = std::mem::replace(passed, *passed + 1);
        let is_selected = match &self.plan.mark {
            Some(name) => name == mark,
            None => self.rng.next_u64() % (ODDS * nth * nth.isqrt()) == 0,
        };
        if !is_selected || skip < self.plan.skip {
            return None;
        }
        match &*self.plan.fault {
            Fault::Kill { .. } => machine.freeze(false),
            Fault::Power { .. } => machine.freeze(true),
            error => fail_next(&machine.disk(), error),
        }
        let index = self.index;
        Some(MarkHit {
            index,
            node,
            mark,
            skip,
        })
    }
}

/// Makes the next operations of `disk` fail, as the I/O error `fault` describes.
pub(crate) fn fail_next(disk: &SimDisk, fault: &Fault) {
    match fault {
        Fault::FailSyncs { count } => disk.fail_syncs(*count),
        Fault::NoSpaceOnSync { count } => disk.fail_syncs_disk_full(*count),
        Fault::FailDirSyncs { count } => disk.fail_dir_syncs(*count),
        Fault::FailAppends { count } => disk.fail_appends(*count),
        Fault::FailReads { count } => disk.fail_reads(*count),
        other => unreachable!("{other:?} is not an I/O error"),
    }
}
