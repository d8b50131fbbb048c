//! Storage faults: changes to the content of a stopped broker's disk, and disks that fail, stall or
//! fill up under a running broker.

use std::time::Duration;

use super::{START_LIMIT, inject, lose_power, restart, stop, wait, while_down};
use crate::cluster::activity::PendingCount;
use crate::cluster::mark_traps::fail_next;
use crate::cluster::{Damage, Node, Status, corruption};
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{Failure, TopicPartition};
use crate::plan::{Fault, Files};
use crate::run::Run;

/// Timeout for a broker that cannot start to exit with an error.
const FAILED_START_TIMEOUT: Duration = Duration::from_secs(2);

/// Injects a `fault` that modifies the disk's content while the process is down. Returns the kind
/// of fault that took effect.
pub(super) async fn change(run: &Run, node: &Node, fault: &Fault) -> Option<&'static str> {
    let (world, number) = (&run.cluster, node.number());
    let down = Duration::ZERO;
    let mut lesser = Fault::Kill { down };
    let is_allowed = match fault {
        _ if fault.loses_disk() => world.try_charge(number, Damage::Disk),
        Fault::UnreadableFiles { .. } | Fault::CorruptKv => {
            world.try_charge(number, Damage::DerivedFiles)
        }
        // The others choose their files within the budget.
        _ => true,
    };
    if !is_allowed {
        return None;
    }
    let is_changed = match fault {
        Fault::Wipe { down } => {
            while_down(run, node, *down, || node.replace_disk()).await;
            true
        }
        Fault::OldDisk { down, .. } => {
            while_down(run, node, *down, || node.restore_disk_copy()).await;
            true
        }
        Fault::LoseLogHead { down } | Fault::SwapDirs { down } => {
            stop(node).await;
            let mut is_changed = false;
            if matches!(node.status(), Status::Ended(_)) {
                lesser = Fault::Stop { down: *down };
                is_changed = match fault {
                    Fault::LoseLogHead { .. } => world.lose_log_heads(number),
                    _ => world.swap_dirs(number),
                };
            } else {
                node.kill();
            }
            if is_changed {
                node.note_disk_loss();
            }
            exec::sleep(*down).await;
            restart(run, node);
            is_changed
        }
        Fault::CorruptFile { what, down, tear } => {
            if let Some(tear) = *tear {
                lesser = Fault::Power { down: *down, tear };
                lose_power(run, node, tear);
            }
            while_down(run, node, *down, || world.corrupt_file(number, what)).await
        }
        Fault::CorruptSegment { how, down } => {
            let damage = || {
                let turn = if run.plan.any_segment {
                    exec::now().as_micros() as usize
                } else {
                    0
                };
                world.corrupt_segment(number, *how, turn)
            };
            while_down(run, node, *down, damage).await
        }
        Fault::UnreadableFiles { what, down } => make_unreadable(run, node, *what, *down).await,
        Fault::CorruptKv => {
            // Until the broker writes a new checkpoint, it cannot determine whether records lost in
            // a power loss had been fsynced.
            run.note_checkpoint_corrupt(number);
            let corrupt = || {
                node.disk().corrupt_kv(crate::cluster::process::KV_DIR);
                node.disk().corrupt("checkpoint", 20, 3);
            };
            while_down(run, node, Duration::from_millis(50), corrupt).await;
            true
        }
        other => unreachable!("{other:?} does not modify the disk's content"),
    };
    Some(if is_changed { fault } else { &lesser }.kind())
}

/// Runs the broker on an empty directory for `lasts`. No disk loses anything, so no checker excuses a
/// loss. The broker's votes and replicas of that time are gone afterwards, so the others must be healthy.
pub(super) async fn unmount(run: &Run, node: &Node, lasts: Duration) {
    let down = Duration::from_millis(100);
    let volume = while_down(run, node, down, || node.unmount_disk()).await;
    exec::sleep(lasts).await;
    while_down(run, node, down, || node.mount_disk(volume)).await;
}

/// Makes `files` unreadable while the process is down. Returns whether there were any.
async fn make_unreadable(run: &Run, node: &Node, files: Files, down: Duration) -> bool {
    run.note_checkpoint_corrupt(node.number());
    let trims = |dir: &str| {
        let partition = TopicPartition::parse(dir);
        // `mqtt.messages` also exists in runs whose only MQTT clients are not in `Plan::mqtt`.
        let mut topics = run.plan.all_topics();
        partition.is_some_and(|partition| {
            topics.any(|(at, it)| at == partition.topic && it.deletes_records)
        })
    };
    // The producer state of deleted records cannot be rebuilt, so its loss counts like that of data.
    let may_lose_state = |dir: &str| {
        let mut partitions = run.plan.partitions();
        !partitions
            .any(|partition| partition.to_string() == dir && run.may_advance_local_start(partition))
            || (run.cluster).try_charge(node.number(), Damage::Replica(dir))
    };
    let spoil = || {
        let spoilt =
            corruption::make_unreadable(&node.disk().reboot(), files, &trims, &may_lose_state);
        node.log(format!("made unreadable: {spoilt:?}"));
        spoilt
    };
    let spoilt = while_down(run, node, down, spoil).await;
    if files == Files::Quorum && !spoilt.is_empty() {
        replace_unreadable_disk(run, node, &spoilt).await;
    }
    !spoilt.is_empty()
}

/// Checks that a broker with an unreadable quorum log fails to start, then replaces its disk with
/// an empty one.
async fn replace_unreadable_disk(run: &Run, node: &Node, spoilt: &[String]) {
    let has_not_ended = || (!matches!(node.status(), Status::Ended(_))).then(|| node.status());
    if let Some(status) = exec::wait(FAILED_START_TIMEOUT, has_not_ended).await {
        let what = format!("broker {}: {status:?} with {spoilt:?}", node.number());
        let property = "fail-stop: a broker with an unreadable quorum log does not start";
        run.fail(Failure::safety(property, what));
    }
    node.kill();
    node.replace_disk();
    restart(run, node);
}

/// Restarts a single node that has given up on a segment after repeated read errors, as its
/// operator would. That is outside the fault model (docs/users/guarantees.md).
pub(super) async fn restart_after_read_errors(run: &Run, node: &Node) {
    let applies = node.has_given_up_on_segment();
    if (run.exemptions).excuses(Exemption::RestartAfterReadErrors, applies) {
        let down = Duration::ZERO;
        inject(run, node, &Fault::Stop { down }).await;
        node.wait_until_up(START_LIMIT).await;
    }
}

/// Injects a `fault` that makes the disk fail, slow down or fill up while the process runs. Returns
/// whether it had an effect; false for a fault that waits for a later disk operation.
pub(super) async fn degrade(run: &Run, node: &Node, fault: &Fault) -> bool {
    let (disk, before) = (node.disk(), node.disk().counts());
    let arm = |pending: PendingCount, count: &u32| {
        run.faults.arm(node, fault.kind(), pending, *count);
        note_io_error(run, node, fault);
        fail_next(&disk, fault);
    };
    match fault {
        Fault::FailSyncs { count } => arm(|next| next.syncs, count),
        Fault::NoSpaceOnSync { count } => arm(|next| next.full_syncs, count),
        Fault::FailDirSyncs { count } => arm(|next| next.dir_syncs, count),
        Fault::FailAppends { count } => arm(|next| next.appends, count),
        Fault::FailReads { count } => arm(|next| next.reads, count),
        Fault::Stall { lasts } => {
            node.device().stall(*lasts);
            wait(run, node, *lasts, Duration::MAX).await;
            return disk.counts().syncs > before.syncs;
        }
        Fault::Slow { mean, lasts } => {
            node.device().set_mean(*mean);
            wait(run, node, *lasts, Duration::MAX).await;
            node.device().set_mean(run.plan.sync_mean);
            return disk.counts().syncs > before.syncs;
        }
        Fault::Full { free, lasts } => {
            disk.set_free(*free);
            wait(run, node, *lasts, Duration::MAX).await;
            disk.set_faults(|faults| faults.capacity = u64::MAX);
            let is_noticed = node.broker().is_some_and(|broker| broker.disk_is_full());
            return is_noticed || disk.counts().rejected_full > before.rejected_full;
        }
        Fault::FullPower { free, lasts, tear } => {
            disk.set_free(*free);
            wait(run, node, *lasts / 2, Duration::MAX).await;
            lose_power(run, node, *tear);
            // The power loss has freed space: fill the disk again.
            disk.set_free(*free);
            restart(run, node);
            wait(run, node, *lasts / 2, Duration::MAX).await;
            disk.set_faults(|faults| faults.capacity = u64::MAX);
            return true;
        }
        other => unreachable!("{other:?} does not degrade the disk"),
    }
    false
}

/// A failed append or read may take a log offline. If the broker stops before the log has
/// recovered, the next startup may consider the log incomplete.
pub(super) fn note_io_error(run: &Run, node: &Node, fault: &Fault) {
    if matches!(fault, Fault::FailAppends { .. } | Fault::FailReads { .. }) {
        run.note_checkpoint_unreliable(node.number());
    }
}
