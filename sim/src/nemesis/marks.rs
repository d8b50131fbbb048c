//! Injects crashes and I/O errors exactly at coverage marks.
//!
//! A task cannot be stopped in the middle of a poll, and it may hold locks that the checkers need.
//! So a crash has two parts. Inside `Runtime::mark`, [`Node::freeze`] makes sure that nothing the
//! process still does reaches the disk or the network. A task of the nemesis then kills it.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use highwater_runtime::Lock;
use highwater_runtime::task::oneshot;
use highwater_sim_runtime::{SimRng, stream};
use rand_chacha::rand_core::RngCore;

use super::{Scope, disk, lose_power, trace_fault};
use crate::exec;
use crate::node::Node;
use crate::plan::{Fault, MarkFault, MarkHit};
use crate::workload::Workload;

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
    on_hit: oneshot::Sender<(MarkHit, Duration)>,
}

impl MarkTraps {
    /// Injects the first fault that waits for this call of `Runtime::mark` on `node`, which is the
    /// `nth` occurrence of `mark` in the run.
    pub fn on_mark(&self, node: u8, mark: &'static str, nth: u64) {
        let mut state = self.lock();
        let mut traps = state.waiting.iter_mut().enumerate();
        let found = traps.find_map(|(at, trap)| Some((at, trap.try_hit(node, mark, nth)?)));
        if let Some((at, hit)) = found {
            state.hits.push(hit);
            let _ = state.waiting.remove(at).on_hit.send((hit, exec::now()));
        }
    }

    /// Where faults were injected so far.
    pub fn hits(&self) -> Vec<MarkHit> {
        self.lock().hits.clone()
    }

    /// Cancels the faults that still wait.
    pub(super) fn disarm(&self) {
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
            error => disk::fail_next(&machine.disk(), error),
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

/// Makes `plan`, the fault `index` of the run, wait for its mark on any of `nodes`.
pub(super) fn arm(workload: &Rc<Workload>, index: usize, plan: &MarkFault, nodes: &[Node]) {
    let (on_hit, hit) = oneshot::channel();
    workload.faults.count_injected();
    workload.marks.traps.lock().waiting.push(Trap {
        index,
        plan: plan.clone(),
        nodes: nodes.to_vec(),
        rng: stream(
            workload.plan.seed ^ exec::now().as_nanos() as u64,
            "nemesis.marks",
        ),
        passed: BTreeMap::new(),
        on_hit,
    });
    let (workload, mut plan) = (Rc::clone(workload), plan.clone());
    exec::spawn(async move {
        let Ok((MarkHit { node, mark, .. }, began)) = hit.await else {
            return;
        };
        plan.mark = Some(mark.to_owned());
        trace_fault(&workload, format!("broker {node}: {plan}"));
        (workload.trace)
            .record(|recording| crate::timeline::add_machine_fault(recording, node, &plan.fault));
        workload.faults.count_effective(plan.kind());
        // Clients may have seen their connections close before this task runs.
        let index = workload.history.borrow_mut().begin_fault(began);
        let rest = complete(&workload, workload.cluster.node(node), &plan.fault);
        workload.faults.during(Scope::Machine(node), rest).await;
        workload.history.borrow_mut().faults[index].end = exec::now();
    });
}

/// The part of `fault` that cannot run inside the broker's task.
async fn complete(workload: &Workload, node: &Node, fault: &Fault) {
    let down = match fault {
        Fault::Kill { down } => {
            workload.observe_logs();
            node.kill();
            down
        }
        Fault::Power { down, tear } => {
            lose_power(workload, node, *tear);
            down
        }
        error => return disk::note_io_error(workload, node, error),
    };
    workload.history.borrow_mut().deaths.push(exec::now());
    // Another fault may have claimed the machine, such as a clean shutdown. So the process is
    // restarted like one that has exited on its own.
    node.set_ended("crashed");
    if workload.cluster.claim(node.number()) {
        exec::sleep(*down).await;
        workload.cluster.release(node.number());
    }
}
