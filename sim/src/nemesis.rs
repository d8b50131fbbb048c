//! The nemesis (fault injector): applies faults to machines, and heals all faults at the end.

mod disk;
mod labels;
mod marks;
mod minority;
mod storm;
mod unclean_election;

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::Tear;

use crate::cluster::{Node, Scope, Status};
use crate::exec;
use crate::history::Failure;
use crate::plan::{Fault, release};
use crate::run::Run;
use crate::trace::{Event, HEALING};

/// Timeout for all brokers to be up after the faults end.
const START_LIMIT: Duration = Duration::from_secs(30);

/// How long [`heal`] waits for one broker before it checks the next.
const START_TURN: Duration = Duration::from_secs(1);

/// How long a fault waits for pending metadata changes to commit.
const SETTLE_LIMIT: Duration = Duration::from_secs(1);

/// Injects the plan's faults until the safety phase ends.
pub async fn run(run: &Rc<Run>) {
    exec::spawn(unclean_election::give_up_lost_disks(Rc::clone(run)));
    storm::run(run).await;
    run.marks.traps.disarm();
}

fn may_begin_fault(run: &Run) -> bool {
    let last = run.plan.no_faults_after;
    run.first_violation().is_none() && last.is_none_or(|last| exec::now() <= last)
}

fn trace_fault(run: &Run, what: String) {
    run.trace.add(exec::now(), Event::Fault(what.into()));
}

/// Sleeps for `time`, but not beyond `until`. Restarts the process if it exits meanwhile.
async fn wait(run: &Run, node: &Node, time: Duration, until: Duration) {
    let until = until.min(exec::now() + time);
    while exec::now() < until && run.first_violation().is_none() {
        // A fault at a mark claims a single node for its downtime.
        let is_held = run.cluster.is_single_node() && !run.cluster.is_free(1);
        if matches!(node.status(), Status::Ended(_)) && !is_held {
            exec::sleep(Duration::from_millis(100)).await;
            restart(run, node);
        }
        let left = until.saturating_sub(exec::now());
        exec::sleep(left.min(Duration::from_millis(50))).await;
    }
}

/// Restarts the process and records the exit of the previous one in the history.
pub fn restart(run: &Run, node: &Node) {
    run.history.borrow_mut().deaths.push(exec::now());
    node.start();
}

fn lose_power(run: &Run, node: &Node, tear: Tear) {
    run.observe_logs();
    node.power_loss(tear);
    run.history.borrow_mut().power_losses.push(exec::now());
}

/// Waits until all metadata changes are committed.
async fn await_metadata_commit(run: &Run) {
    let is_busy = || (!run.cluster.is_metadata_committed()).then_some(());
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
async fn while_down<T>(run: &Run, node: &Node, down: Duration, change: impl FnOnce() -> T) -> T {
    run.observe_logs();
    node.kill();
    let changed = change();
    exec::sleep(down).await;
    restart(run, node);
    changed
}

/// Powers off the machine or, without `tear`, kills the process, and restarts it after `down`.
async fn crash(run: &Run, node: &Node, tear: Option<Tear>, down: Duration) {
    let Some(tear) = tear else {
        return while_down(run, node, down, || ()).await;
    };
    lose_power(run, node, tear);
    exec::sleep(down).await;
    restart(run, node);
}

/// Like [`inject`], and counts the fault.
async fn inject_and_count(run: &Run, node: &Node, fault: &Fault) {
    let faults = &run.faults;
    faults.count_injected();
    let scope = Scope::Machine(node.number());
    if let Some(kind) = faults.during(scope, inject(run, node, fault)).await {
        faults.count_effective(kind);
    }
}

/// Injects `fault` into `node` and returns when the fault has ended. The result is the kind of
/// fault that took effect, which may be a lesser one: a broker without an old segment to corrupt is
/// only killed. It is `None` if nothing has changed so far.
async fn inject(run: &Run, node: &Node, fault: &Fault) -> Option<&'static str> {
    let mut has_effect = matches!(node.status(), Status::Starting | Status::Up);
    let trace = &run.trace;
    trace.record(|recording| labels::add_machine_fault(recording, node.number(), fault));
    match fault {
        Fault::Kill { down } => crash(run, node, None, *down).await,
        Fault::Power { down, tear } => {
            has_effect = true;
            crash(run, node, Some(*tear), *down).await;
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
                run.marks.add("workload.power-lost-at-step");
                crash(run, node, Some(*tear), *down).await;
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
            has_effect = (run.qos2_traps.wait_for(node.number(), *step, *limit)).await;
            if has_effect {
                run.marks.add(step.event());
                crash(run, node, *tear, *down).await;
            }
        }
        Fault::Stop { down } => {
            stop(node).await;
            exec::sleep(*down).await;
            if !matches!(node.status(), Status::Ended(_)) {
                node.kill();
            }
            restart(run, node);
        }
        Fault::Upgrade(restart) => {
            node.installation().install(release::NEW);
            has_effect = !node.installation().runs(release::NEW)
                && Box::pin(inject(run, node, &restart.fault()))
                    .await
                    .is_some();
        }
        Fault::RollBack(restart) => {
            node.installation().install(release::OLD);
            has_effect = Box::pin(inject(run, node, &restart.fault()))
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
            let net = run.cluster.net();
            let others = || run.cluster.senders_to(node.number());
            others().for_each(|other| net.block(other, node.number()));
            node.suspend();
            exec::sleep(*lasts).await;
            node.wake_up();
            others().for_each(|other| net.unblock(other, node.number()));
        }
        Fault::ClockStep { by_ms } => has_effect = node.machine_state().step_wall_ms(*by_ms),
        Fault::SmallVolume { bytes } => node.disk().set_faults(|it| it.volume_bytes = Some(*bytes)),
        Fault::Unmount { lasts } => disk::unmount(run, node, *lasts).await,
        Fault::Reset => {
            let mut others = run.cluster.senders_to(node.number());
            has_effect = others.any(|other| node.net().is_connected(node.number(), other));
            node.net().reset_connections();
        }
        Fault::SlowLookups { takes, lasts } => {
            node.net().set_lookup_time(*takes);
            node.net().reset_connections();
            wait(run, node, *lasts, Duration::MAX).await;
            node.net().set_lookup_time(Duration::ZERO);
        }
        Fault::AtMark(_) => unreachable!("a fault at a mark is armed instead"),
        Fault::Wipe { .. }
        | Fault::CorruptFile { .. }
        | Fault::OldDisk { .. }
        | Fault::LoseLogHead { .. }
        | Fault::SwapDirs { .. }
        | Fault::CorruptSegment { .. }
        | Fault::UnreadableFiles { .. }
        | Fault::CorruptKv => return disk::change(run, node, fault).await,
        Fault::FailSyncs { .. }
        | Fault::NoSpaceOnSync { .. }
        | Fault::FailDirSyncs { .. }
        | Fault::FailAppends { .. }
        | Fault::FailReads { .. }
        | Fault::Stall { .. }
        | Fault::Slow { .. }
        | Fault::Full { .. }
        | Fault::FullPower { .. } => has_effect = disk::degrade(run, node, fault).await,
    }
    has_effect.then_some(fault.kind())
}

/// Ends the faults that outlast their steps: those that wait for a mark, a message or a disk operation.
fn end_pending_faults(run: &Run) {
    run.marks.traps.disarm();
    run.faults.disarm(&run.cluster);
    run.cluster.heal_net();
    for node in run.cluster.nodes() {
        node.device().heal(run.plan.sync_mean);
        let disk = node.disk();
        disk.end_failures();
        let volume = run.plan.volume_bytes();
        disk.set_faults(|faults| (faults.capacity, faults.volume_bytes) = (u64::MAX, volume));
    }
}

/// Ends all faults and waits until every broker is up.
///
/// # Errors
/// A liveness failure if a broker does not start in time.
pub async fn heal(run: &Rc<Run>) -> Result<(), Failure> {
    trace_fault(run, HEALING.to_owned());
    end_pending_faults(run);
    for node in run.cluster.nodes() {
        node.machine_state().disable_buggify();
    }
    let until = exec::now() + START_LIMIT;
    loop {
        // Round robin, because a broker may be waiting for another one that must be restarted
        // first.
        let mut late = None;
        for node in run.cluster.nodes() {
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
    if run.cluster.is_single_node() {
        disk::restart_after_read_errors(run, run.cluster.node(1)).await;
    }
    unclean_election::replace_corrupt_leaders(run).await;
    if run.plan.minority_fails {
        minority::fail_permanently(run).await;
    }
    Ok(())
}
