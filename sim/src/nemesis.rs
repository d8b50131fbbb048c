//! The nemesis (fault injector): applies faults to machines, sequentially in single-node runs, and
//! heals all faults at the end.

mod minority;
mod storm;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_log::PAGE_CACHE_TRUST_FILE;
use highwater_runtime::Disk;
use highwater_sim_disk::Tear;

use crate::corruption::{self, Corruption, Files};
use crate::exec;
use crate::history::{Failure, TopicPartition};
use crate::node::{Node, Status};
use crate::plan::{Fault, SequentialFault};
use crate::trace::Event;
use crate::workload::Workload;

/// Timeout for all brokers to be up after the faults end.
const START_LIMIT: Duration = Duration::from_secs(30);

/// How long [`heal`] waits for one broker before it checks the next.
const START_TURN: Duration = Duration::from_secs(1);

/// How long a fault waits for pending metadata changes to commit.
const SETTLE_LIMIT: Duration = Duration::from_secs(1);

/// Timeout for a broker that cannot start to exit with an error.
const FAILED_START_TIMEOUT: Duration = Duration::from_secs(2);

/// The text of the event that ends the safety phase.
pub const HEALING: &str = "healing all faults";

/// The number of injected faults, by kind.
pub type FaultCounts = BTreeMap<&'static str, u64>;

/// Injects the plan's faults until the safety phase ends, and returns their counts by kind.
pub async fn run(workload: &Rc<Workload>) -> FaultCounts {
    if !workload.cluster.is_single_node() {
        return storm::run(workload).await;
    }
    let node = &workload.cluster.nodes()[0];
    let mut strikes = FaultCounts::new();
    let until = exec::now() + workload.plan.safety;
    for SequentialFault { after, fault } in &workload.plan.sequential_faults {
        wait(workload, node, *after, until).await;
        if exec::now() >= until {
            break;
        }
        *strikes.entry(fault.kind()).or_default() += 1;
        trace_fault(workload, format!("broker 1: {fault}"));
        let index = workload.history.borrow_mut().begin_fault(exec::now());
        inject(workload, node, fault).await;
        workload.history.borrow_mut().faults[index].end = exec::now();
    }
    wait(workload, node, until.saturating_sub(exec::now()), until).await;
    strikes
}

fn trace_fault(workload: &Workload, what: String) {
    workload.trace.add(exec::now(), Event::Fault(what.into()));
}

/// Sleeps for `time`, but not beyond `until`. Restarts the process if it exits meanwhile.
async fn wait(workload: &Workload, node: &Node, time: Duration, until: Duration) {
    let until = until.min(exec::now() + time);
    while exec::now() < until {
        if let Status::Ended(_) = node.status() {
            exec::sleep(Duration::from_millis(100)).await;
            restart(workload, node);
        }
        let left = until.saturating_sub(exec::now());
        exec::sleep(left.min(Duration::from_millis(50))).await;
    }
}

/// Restarts the process and records the exit of the previous one in the history.
fn restart(workload: &Workload, node: &Node) {
    workload.history.borrow_mut().deaths.push(exec::now());
    node.start();
}

fn lose_power(workload: &Workload, node: &Node, tear: Tear) {
    workload.note_unsynced_lost(node.number());
    node.power_loss(tear);
    workload.history.borrow_mut().power_losses.push(exec::now());
}

/// Waits until all metadata changes are committed. Only then may a disk be lost.
async fn await_metadata_commit(workload: &Workload) {
    let is_busy = || (!workload.cluster.is_metadata_committed()).then_some(());
    exec::wait(SETTLE_LIMIT, is_busy).await;
}

/// Requests a clean shutdown and waits up to 10 s for the process to exit.
async fn stop(node: &Node) {
    node.stop();
    let until = exec::now() + Duration::from_secs(10);
    while !matches!(node.status(), Status::Ended(_)) && exec::now() < until {
        exec::sleep(Duration::from_millis(20)).await;
    }
}

/// Checks that a broker with an unreadable quorum log fails to start, then replaces its disk with
/// an empty one.
async fn replace_unreadable_disk(workload: &Workload, node: &Node, spoilt: &[String]) {
    let has_not_ended = || (!matches!(node.status(), Status::Ended(_))).then(|| node.status());
    if let Some(status) = exec::wait(FAILED_START_TIMEOUT, has_not_ended).await {
        let what = format!("broker {}: {status:?} with {spoilt:?}", node.number());
        let property = "fail-stop: a broker with an unreadable quorum log does not start";
        workload.fail(Failure::safety(property, what));
    }
    node.kill();
    node.replace_disk();
    restart(workload, node);
}

/// Kills the process, calls `change`, and restarts the process after `down`. Returns the result of
/// `change`.
async fn while_down<T>(
    workload: &Workload,
    node: &Node,
    down: Duration,
    change: impl FnOnce() -> T,
) -> T {
    node.kill();
    let changed = change();
    exec::sleep(down).await;
    restart(workload, node);
    changed
}

/// Whether a process that started on this machine now would trust its page cache.
fn trusts_page_cache(node: &Node) -> bool {
    let disk = node.disk();
    let boot = disk.boot().map(u64::to_be_bytes);
    let noted = disk.peek(PAGE_CACHE_TRUST_FILE, |noted| {
        boot.is_some_and(|boot| noted == boot)
    });
    noted == Some(true)
}

/// Injects `fault` into `node` and returns when the fault has ended.
async fn inject(workload: &Workload, node: &Node, fault: &Fault) {
    let trace = &workload.trace;
    trace.record(|recording| recording.add_machine_fault(node.number(), fault));
    match fault {
        Fault::Kill { down } => {
            // The page cache outlives the process. The next process trusts it unless an fsync
            // failed or was slow.
            if !trusts_page_cache(node) {
                workload.note_unsynced_lost(node.number());
            }
            while_down(workload, node, *down, || ()).await;
        }
        Fault::Power { down, tear } => {
            lose_power(workload, node, *tear);
            exec::sleep(*down).await;
            restart(workload, node);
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
            if node.disk().is_crash_point_reached() {
                workload.marks.add("workload.power-lost-at-step");
                lose_power(workload, node, *tear);
                exec::sleep(*down).await;
                restart(workload, node);
            } else {
                node.disk().set_crash_point(None);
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
        Fault::ClockStep { by_ms } => node.machine_state().step_wall_ms(*by_ms),
        Fault::Reset => node.net().reset_connections(),
        Fault::Wipe { .. }
        | Fault::OldDisk { .. }
        | Fault::LoseLogHead { .. }
        | Fault::SwapDirs { .. }
        | Fault::CorruptSegment { .. }
        | Fault::UnreadableFiles { .. }
        | Fault::CorruptKv => change_disk(workload, node, fault).await,
        Fault::FailSyncs { .. }
        | Fault::NoSpaceOnSync { .. }
        | Fault::FailDirSyncs { .. }
        | Fault::FailAppends { .. }
        | Fault::FailReads { .. }
        | Fault::Stall { .. }
        | Fault::Slow { .. }
        | Fault::Full { .. }
        | Fault::FullPower { .. } => degrade_disk(workload, node, fault).await,
    }
}

/// Injects a `fault` that modifies the disk's content while the process is down.
async fn change_disk(workload: &Workload, node: &Node, fault: &Fault) {
    match fault {
        Fault::Wipe { down } => {
            workload.note_unsynced_lost(node.number());
            // The broker may just have sent an AlterIsr request that shrinks the ISR. It can still
            // take effect after the disk is gone.
            workload.note_checkpoint_unreliable(node.number());
            while_down(workload, node, *down, || node.replace_disk()).await;
        }
        Fault::OldDisk { down, .. } => {
            workload.note_unsynced_lost(node.number());
            while_down(workload, node, *down, || node.restore_disk_copy()).await;
        }
        Fault::LoseLogHead { down } | Fault::SwapDirs { down } => {
            stop(node).await;
            if matches!(node.status(), Status::Ended(_)) {
                await_metadata_commit(workload).await;
                match fault {
                    Fault::LoseLogHead { .. } => workload.cluster.lose_log_heads(node.number()),
                    _ => workload.cluster.swap_dirs(node.number()),
                }
            } else {
                node.kill();
            }
            exec::sleep(*down).await;
            restart(workload, node);
        }
        // Skip unreadable segments after a checkpoint was corrupted: see `Fault::UnreadableFiles`
        // below.
        Fault::CorruptSegment {
            how: Corruption::Unreadable,
            ..
        } if workload
            .history
            .borrow()
            .corrupt_checkpoints
            .contains(&node.number()) => {}
        Fault::CorruptSegment { how, down } => {
            workload.note_unsynced_lost(node.number());
            let damage = || {
                let turn = match workload.plan.any_segment {
                    true => exec::now().as_micros() as usize,
                    false => 0,
                };
                workload.cluster.corrupt_segment(node.number(), *how, turn);
            };
            while_down(workload, node, *down, damage).await;
        }
        // Recovery needs the checkpoint to distinguish a torn tail from corruption in the middle of
        // a log, so checkpoints are not corrupted while a segment is.
        Fault::UnreadableFiles { .. } if workload.cluster.has_corruption(node.number()) => {}
        Fault::UnreadableFiles { what, down } => {
            workload.note_unsynced_lost(node.number());
            workload.note_checkpoint_corrupt(node.number());
            let trims = |dir: &str| {
                let place = TopicPartition::parse(dir);
                place.is_some_and(|place| workload.plan.topic(place).deletes_records)
            };
            let spoil = || {
                let spoilt = corruption::make_unreadable(&node.disk().reboot(), *what, &trims);
                node.log(format!("made unreadable: {spoilt:?}"));
                spoilt
            };
            let spoilt = while_down(workload, node, *down, spoil).await;
            if *what == Files::Quorum && !spoilt.is_empty() {
                replace_unreadable_disk(workload, node, &spoilt).await;
            }
        }
        Fault::CorruptKv => {
            workload.note_unsynced_lost(node.number());
            // Until the broker writes a new checkpoint, it cannot determine whether records lost in
            // a power loss had been fsynced.
            workload.note_checkpoint_corrupt(node.number());
            let corrupt = || {
                node.disk().corrupt_kv(crate::process::KV_DIR);
                if !workload.cluster.has_corruption(node.number()) {
                    // Keep the checkpoint intact if segments are corrupt: recovery needs it to
                    // distinguish corruption from a torn tail.
                    node.disk().corrupt("checkpoint", 20, 3);
                }
            };
            while_down(workload, node, Duration::from_millis(50), corrupt).await;
        }
        other => unreachable!("{other:?} does not modify the disk's content"),
    }
}

/// Injects a `fault` that makes the disk fail, slow down or fill up while the process runs.
async fn degrade_disk(workload: &Workload, node: &Node, fault: &Fault) {
    match fault {
        Fault::FailSyncs { count } => {
            workload.note_failing_syncs(node.number());
            workload.history.borrow_mut().failed_syncs.push(exec::now());
            node.disk().fail_syncs(*count);
        }
        Fault::NoSpaceOnSync { count } => {
            workload.note_failing_syncs(node.number());
            workload.history.borrow_mut().failed_syncs.push(exec::now());
            node.disk().fail_syncs_disk_full(*count);
        }
        Fault::FailDirSyncs { count } => {
            workload.note_failing_syncs(node.number());
            workload.history.borrow_mut().failed_syncs.push(exec::now());
            node.disk().fail_dir_syncs(*count);
        }
        // A failed append or read may take a log offline. If the broker stops before the log has
        // recovered, the next startup may consider the log incomplete.
        Fault::FailAppends { count } => {
            workload.note_checkpoint_unreliable(node.number());
            node.disk().fail_appends(*count);
        }
        Fault::FailReads { count } => {
            workload.note_checkpoint_unreliable(node.number());
            node.disk().fail_reads(*count);
        }
        Fault::Stall { lasts } => {
            node.device().stall(*lasts);
            wait(workload, node, *lasts, Duration::MAX).await;
        }
        Fault::Slow { mean, lasts } => {
            node.device().set_mean(*mean);
            wait(workload, node, *lasts, Duration::MAX).await;
            node.device().set_mean(workload.plan.sync_mean);
        }
        Fault::Full { free, lasts } => {
            node.disk().set_free(*free);
            wait(workload, node, *lasts, Duration::MAX).await;
            node.disk().set_faults(|faults| faults.capacity = u64::MAX);
        }
        Fault::FullPower { free, lasts, tear } => {
            node.disk().set_free(*free);
            wait(workload, node, *lasts / 2, Duration::MAX).await;
            lose_power(workload, node, *tear);
            // The power loss has freed space: fill the disk again.
            node.disk().set_free(*free);
            restart(workload, node);
            wait(workload, node, *lasts / 2, Duration::MAX).await;
            node.disk().set_faults(|faults| faults.capacity = u64::MAX);
        }
        other => unreachable!("{other:?} does not degrade the disk"),
    }
}

/// Ends all faults and waits until every broker is up.
///
/// # Errors
/// A liveness failure if a broker does not start in time.
pub async fn heal(workload: &Workload) -> Result<(), Failure> {
    trace_fault(workload, HEALING.to_owned());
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
    if workload.plan.minority_fails {
        minority::fail_permanently(workload).await;
    }
    Ok(())
}
