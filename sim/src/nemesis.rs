//! The nemesis (fault injector): applies faults to machines, sequentially in single-node runs, and
//! heals all faults at the end.

mod activity;
mod disk;
mod marks;
mod minority;
mod storm;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::Tear;

use crate::history::Failure;
use crate::log::clients::operator;
use crate::node::{Node, Status};
use crate::plan::{Fault, SequentialFault};
use crate::trace::Event;
use crate::workload::Workload;
use crate::{exec, upgrade};

pub use activity::{FaultActivity, Scope};
pub use marks::MarkTraps;

/// Timeout for all brokers to be up after the faults end.
const START_LIMIT: Duration = Duration::from_secs(30);

/// How long [`heal`] waits for one broker before it checks the next.
const START_TURN: Duration = Duration::from_secs(1);

/// How long a fault waits for pending metadata changes to commit.
const SETTLE_LIMIT: Duration = Duration::from_secs(1);

/// The text of the event that ends the safety phase.
pub const HEALING: &str = "healing all faults";

/// A number of faults for each kind.
pub type FaultCounts = BTreeMap<&'static str, u64>;

/// Injects the plan's faults until the safety phase ends.
pub async fn run(workload: &Rc<Workload>) {
    if workload.cluster.is_single_node() {
        run_sequentially(workload).await
    } else {
        storm::run(workload).await
    }
    workload.marks.traps.disarm();
}

async fn run_sequentially(workload: &Rc<Workload>) {
    let node = &workload.cluster.nodes()[0];
    let until = exec::now() + workload.plan.safety;
    let faults = workload.plan.sequential_faults.iter();
    for (index, SequentialFault { after, fault }) in faults.enumerate() {
        wait(workload, node, *after, until).await;
        if exec::now() >= until || !may_begin_fault(workload) {
            break;
        }
        if let Fault::AtMark(fault) = fault {
            marks::arm(workload, index, fault, workload.cluster.nodes());
            continue;
        }
        trace_fault(workload, format!("broker 1: {fault}"));
        if let Fault::Finalize { lasts } = fault {
            upgrade::finalize(workload, index, 1, *lasts);
            continue;
        }
        let index = workload.history.borrow_mut().begin_fault(exec::now());
        inject_and_count(workload, node, fault).await;
        workload.history.borrow_mut().faults[index].end = exec::now();
    }
    wait(workload, node, until.saturating_sub(exec::now()), until).await;
}

fn may_begin_fault(workload: &Workload) -> bool {
    let last = workload.plan.no_faults_after;
    workload.first_violation().is_none() && last.is_none_or(|last| exec::now() <= last)
}

fn trace_fault(workload: &Workload, what: String) {
    workload.trace.add(exec::now(), Event::Fault(what.into()));
}

/// Sleeps for `time`, but not beyond `until`. Restarts the process if it exits meanwhile.
async fn wait(workload: &Workload, node: &Node, time: Duration, until: Duration) {
    let until = until.min(exec::now() + time);
    while exec::now() < until && workload.first_violation().is_none() {
        // A fault at a mark claims a single node for its downtime.
        let is_held = workload.cluster.is_single_node() && !workload.cluster.is_free(1);
        if matches!(node.status(), Status::Ended(_)) && !is_held {
            exec::sleep(Duration::from_millis(100)).await;
            restart(workload, node);
        }
        let left = until.saturating_sub(exec::now());
        exec::sleep(left.min(Duration::from_millis(50))).await;
    }
}

/// Restarts the process and records the exit of the previous one in the history.
pub fn restart(workload: &Workload, node: &Node) {
    workload.history.borrow_mut().deaths.push(exec::now());
    node.start();
}

fn lose_power(workload: &Workload, node: &Node, tear: Tear) {
    workload.observe_logs();
    node.power_loss(tear);
    workload.history.borrow_mut().power_losses.push(exec::now());
}

/// Waits until all metadata changes are committed.
async fn await_metadata_commit(workload: &Workload) {
    let is_busy = || (!workload.cluster.is_metadata_committed()).then_some(());
    exec::wait(SETTLE_LIMIT, is_busy).await;
}

/// Requests a clean shutdown and waits up to 10 s for the process to exit.
pub async fn stop(node: &Node) {
    node.stop();
    let until = exec::now() + Duration::from_secs(10);
    while !matches!(node.status(), Status::Ended(_)) && exec::now() < until {
        exec::sleep(Duration::from_millis(20)).await;
    }
}

/// Kills the process, calls `change`, and restarts the process after `down`. Returns the result of
/// `change`.
async fn while_down<T>(
    workload: &Workload,
    node: &Node,
    down: Duration,
    change: impl FnOnce() -> T,
) -> T {
    workload.observe_logs();
    node.kill();
    let changed = change();
    exec::sleep(down).await;
    restart(workload, node);
    changed
}

/// Powers off the machine or, without `tear`, kills the process, and restarts it after `down`.
async fn crash(workload: &Workload, node: &Node, tear: Option<Tear>, down: Duration) {
    let Some(tear) = tear else {
        return while_down(workload, node, down, || ()).await;
    };
    lose_power(workload, node, tear);
    exec::sleep(down).await;
    restart(workload, node);
}

/// Like [`inject`], and counts the fault.
async fn inject_and_count(workload: &Workload, node: &Node, fault: &Fault) {
    let faults = &workload.faults;
    faults.count_injected();
    let scope = Scope::Machine(node.number());
    if let Some(kind) = faults.during(scope, inject(workload, node, fault)).await {
        faults.count_effective(kind);
    }
}

/// Injects `fault` into `node` and returns when the fault has ended. The result is the kind of
/// fault that took effect, which may be a lesser one: a broker without an old segment to corrupt is
/// only killed. It is `None` if nothing has changed so far.
async fn inject(workload: &Workload, node: &Node, fault: &Fault) -> Option<&'static str> {
    let mut has_effect = matches!(node.status(), Status::Starting | Status::Up);
    let trace = &workload.trace;
    trace.record(|recording| crate::timeline::add_machine_fault(recording, node.number(), fault));
    match fault {
        Fault::Kill { down } => crash(workload, node, None, *down).await,
        Fault::Power { down, tear } => {
            has_effect = true;
            crash(workload, node, Some(*tear), *down).await;
        }
        Fault::PowerAt {
            trap,
            limit,
            down,
            tear,
        } => {
            let until = exec::now() + *limit;
            node.disk().set_crash_point(Some(trap.clone()));
            while !node.disk().is_crash_point_reached() && exec::now() < until {
                exec::sleep(Duration::from_millis(1)).await;
            }
            has_effect = node.disk().is_crash_point_reached();
            if has_effect {
                workload.marks.add("workload.power-lost-at-step");
                crash(workload, node, Some(*tear), *down).await;
            } else {
                node.disk().set_crash_point(None);
            }
        }
        Fault::CrashInQos2 {
            step,
            limit,
            down,
            tear,
        } => {
            has_effect = (workload.qos2_traps.wait_for(node.number(), *step, *limit)).await;
            if has_effect {
                workload.marks.add(step.event());
                crash(workload, node, *tear, *down).await;
            }
        }
        Fault::Stop { down } => {
            stop(node).await;
            exec::sleep(*down).await;
            if !matches!(node.status(), Status::Ended(_)) {
                node.kill();
            }
            restart(workload, node);
        }
        Fault::Upgrade(restart) => {
            node.installation().install(upgrade::NEW);
            has_effect = !node.installation().runs(upgrade::NEW)
                && Box::pin(inject(workload, node, &restart.fault()))
                    .await
                    .is_some();
        }
        Fault::RollBack(restart) => {
            node.installation().install(upgrade::OLD);
            has_effect = Box::pin(inject(workload, node, &restart.fault()))
                .await
                .is_some();
        }
        Fault::Finalize { .. } => unreachable!("a client finalizes instead"),
        Fault::Pause { lasts } => {
            node.pause();
            exec::sleep(*lasts).await;
            node.resume();
        }
        Fault::Suspend { lasts } => {
            let net = workload.cluster.net();
            let others = || workload.cluster.senders_to(node.number());
            others().for_each(|other| net.block(other, node.number()));
            node.suspend();
            exec::sleep(*lasts).await;
            node.wake_up();
            others().for_each(|other| net.unblock(other, node.number()));
        }
        Fault::ClockStep { by_ms } => has_effect = node.machine_state().step_wall_ms(*by_ms),
        Fault::Reset => {
            let mut others = workload.cluster.senders_to(node.number());
            has_effect = others.any(|other| node.net().is_connected(node.number(), other));
            node.net().reset_connections();
        }
        Fault::AtMark(_) => unreachable!("a fault at a mark is armed instead"),
        Fault::Wipe { .. }
        | Fault::CorruptFile { .. }
        | Fault::OldDisk { .. }
        | Fault::LoseLogHead { .. }
        | Fault::SwapDirs { .. }
        | Fault::CorruptSegment { .. }
        | Fault::UnreadableFiles { .. }
        | Fault::CorruptKv => return disk::change(workload, node, fault).await,
        Fault::FailSyncs { .. }
        | Fault::NoSpaceOnSync { .. }
        | Fault::FailDirSyncs { .. }
        | Fault::FailAppends { .. }
        | Fault::FailReads { .. }
        | Fault::Stall { .. }
        | Fault::Slow { .. }
        | Fault::Full { .. }
        | Fault::FullPower { .. } => has_effect = disk::degrade(workload, node, fault).await,
    }
    has_effect.then_some(fault.kind())
}

/// Ends all faults and waits until every broker is up.
///
/// # Errors
/// A liveness failure if a broker does not start in time.
pub async fn heal(workload: &Rc<Workload>) -> Result<(), Failure> {
    trace_fault(workload, HEALING.to_owned());
    workload.faults.disarm(&workload.cluster);
    workload.cluster.heal_net();
    for fault in &mut workload.history.borrow_mut().faults {
        fault.end = fault.end.min(exec::now());
    }
    for node in workload.cluster.nodes() {
        node.machine_state().disable_buggify();
        node.device().heal(workload.plan.sync_mean);
        let disk = node.disk();
        disk.end_failures();
        disk.set_faults(|faults| faults.capacity = u64::MAX);
    }
    let until = exec::now() + START_LIMIT;
    loop {
        // Round robin, because a broker may be waiting for another one that must be restarted
        // first.
        let mut late = None;
        for node in workload.cluster.nodes() {
            let turn = until.saturating_sub(exec::now()).min(START_TURN);
            if !node.wait_until_up(turn).await {
                late = Some(node);
            }
        }
        let Some(node) = late else { break };
        if exec::now() >= until {
            let (number, status) = (node.number(), node.status());
            let what = format!("broker {number}: {status:?} after {START_LIMIT:?} without faults");
            let property = "recovery: every broker starts after the faults end";
            return Err(Failure::liveness(property, what));
        }
    }
    if workload.cluster.is_single_node() {
        disk::restart_after_read_errors(workload, workload.cluster.node(1)).await;
    }
    operator::replace_corrupt_leaders(workload).await;
    if workload.plan.minority_fails {
        minority::fail_permanently(workload).await;
    }
    Ok(())
}
