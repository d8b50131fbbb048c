//! Injects crashes and I/O errors exactly at coverage marks.
//!
//! A task cannot be stopped in the middle of a poll, and it may hold locks that the checkers need.
//! So a crash has two parts. Inside `Runtime::mark`, [`Node::freeze`] makes sure that nothing the
//! process still does reaches the disk or the network. A task of the nemesis then kills it.

use std::rc::Rc;

use super::{disk, labels, lose_power, trace_fault};
use crate::cluster::{Node, Scope};
use crate::exec;
use crate::plan::{Fault, MarkFault, MarkHit};
use crate::run::Run;

/// Makes `plan`, the fault `index` of the run, wait for its mark on any of `nodes`.
pub(super) fn arm(run: &Rc<Run>, index: usize, plan: &MarkFault, nodes: &[Node]) {
    run.faults.count_injected();
    let hit = run.marks.traps.arm(run.plan.seed, index, plan, nodes);
    let (run, mut plan) = (Rc::clone(run), plan.clone());
    exec::spawn(async move {
        let Ok(MarkHit { node, mark, .. }) = hit.await else {
            return;
        };
        plan.mark = Some(mark.to_owned());
        trace_fault(&run, format!("broker {node}: {plan}"));
        (run.trace).record(|recording| labels::add_machine_fault(recording, node, &plan.fault));
        run.faults.count_effective(plan.kind());
        let rest = complete(&run, run.cluster.node(node), &plan.fault);
        run.faults.during(Scope::Machine(node), rest).await;
    });
}

/// The part of `fault` that cannot run inside the broker's task.
async fn complete(run: &Run, node: &Node, fault: &Fault) {
    let down = match fault {
        Fault::Kill { down } => {
            run.observe_logs();
            node.kill();
            down
        }
        Fault::Power { down, tear } => {
            lose_power(run, node, *tear);
            down
        }
        error => return disk::note_io_error(run, node, error),
    };
    run.history.borrow_mut().deaths.push(exec::now());
    // Another fault may have claimed the machine, such as a clean shutdown. So the process is
    // restarted like one that has exited on its own.
    node.set_ended("crashed");
    if run.cluster.claim(node.number()) {
        exec::sleep(*down).await;
        run.cluster.release(node.number());
    }
}
