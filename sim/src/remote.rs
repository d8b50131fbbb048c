//! Tiered storage and backups: the faults of the object store, the operator, and the checks.

pub(crate) mod backup;
mod operator;
pub(crate) mod plan;
mod restore;
pub(crate) mod watch;

use std::rc::Rc;
use std::time::Duration;

use highwater_remote::FIRST_SALVAGE_ID;
use highwater_runtime::ObjectsConfig;
use highwater_sim_runtime::ObjectFaults;

use crate::check::CheckInput;
use crate::exec;
use crate::history::Failure;
use crate::trace::Event;
use crate::workload::Workload;

/// The value of `remote.storage.url`.
const URL: &str = "s3://bucket";
/// How long after its start a failed write may take effect. Below `remote.storage.delete.delay.ms`.
const LATE_MAX: Duration = Duration::from_secs(1);
/// Timeout for each step of [`await_settled`]. Only a full pass of the collector finds a late write.
const LIMIT: Duration = Duration::from_secs(60);

pub(crate) fn store_config() -> ObjectsConfig {
    ObjectsConfig {
        url: URL.to_owned(),
        ..ObjectsConfig::default()
    }
}

/// Starts the faults of the store, and the operator. These faults excuse nothing in other checkers.
pub(crate) fn start(workload: &Rc<Workload>) {
    let Some(plan) = workload.plan.remote else {
        return;
    };
    workload.cluster.objects().set_faults(|it| {
        *it = ObjectFaults {
            latency: plan.latency,
            fail_permille: plan.fail_permille,
            corrupt_permille: plan.corrupt_permille,
            late_max: LATE_MAX,
            ..ObjectFaults::default()
        }
    });
    if let Some(pause_max) = plan.backup_pause_max {
        workload.spawn(
            operator::NAME.to_owned(),
            operator::run(Rc::clone(workload), pause_max),
        );
    }
    if let Some(lasts) = plan
        .outage
        .filter(|_| plan.outage_at < workload.plan.safety)
    {
        let workload = Rc::clone(workload);
        exec::spawn(async move {
            exec::sleep(plan.outage_at).await;
            workload.marks.add("workload.store-outage");
            workload.trace.add(
                exec::now(),
                Event::Fault(format!("object store: outage for {lasts:.3?}").into()),
            );
            workload
                .cluster
                .objects()
                .set_faults(|it| it.is_down = true);
            exec::sleep(lasts).await;
            workload
                .cluster
                .objects()
                .set_faults(|it| it.is_down = false);
        });
    }
}

/// Ends the faults of the store, and returns the URLs of its objects.
pub(crate) fn heal(workload: &Workload) -> Vec<String> {
    let (objects, latency) = (workload.cluster.objects(), Duration::from_millis(2));
    objects.set_faults(|it| {
        *it = ObjectFaults {
            latency,
            ..ObjectFaults::default()
        }
    });
    objects.urls("")
}

/// Waits until the running backup is complete, the uploads have caught up, and those of `urls` that
/// nothing refers to are deleted.
///
/// # Errors
/// A liveness failure, or a violation that occurred meanwhile.
pub(crate) async fn await_settled(workload: &Workload, urls: Vec<String>) -> Result<(), Failure> {
    if workload.plan.remote.is_none() {
        return Ok(());
    }
    let wait = async |property, wrong: &dyn Fn() -> Option<String>| {
        let wrong = exec::wait(LIMIT, || {
            workload.first_violation().map_or_else(wrong, |_| None)
        })
        .await;
        let failure = wrong.map(|what| Failure::liveness(property, what));
        workload.first_violation().or(failure).map_or(Ok(()), Err)
    };
    let running = || {
        Some(
            workload
                .cluster
                .latest_metadata()?
                .backups()
                .running
                .as_ref()?
                .id,
        )
    };
    let awaited = running();
    wait(
        "backup progress: a backup completes after the faults end",
        &|| {
            awaited
                .filter(|id| running() == Some(*id))
                .map(|id| format!("backup {id} is still running"))
        },
    )
    .await?;
    wait(
        "upload progress: all sealed segments are uploaded after the faults end",
        &|| not_uploaded(workload),
    )
    .await?;
    let unreferenced = |urls: &[String]| workload.remote.borrow_mut().unreferenced(workload, urls);
    let urls = unreferenced(&urls);
    wait(
        "object cleanup: objects that nothing refers to are deleted",
        &|| unreferenced(&urls).pop(),
    )
    .await
}

/// Checks every backup that was ever listed, and restores one.
///
/// # Errors
/// The first violation.
pub(crate) fn check(workload: &Workload, evidence: &CheckInput<'_>) -> Result<(), Failure> {
    let mut watch = workload.remote.borrow_mut();
    watch.check(workload)?;
    for (_, backup) in watch.backups.range(..FIRST_SALVAGE_ID) {
        backup.check(evidence)?;
        workload.marks.add("workload.backup-checked");
    }
    // The newest one has often met no fault.
    let restored = watch
        .listed
        .iter()
        .rev()
        .take(2)
        .rfind(|id| **id < FIRST_SALVAGE_ID);
    restored.map_or(Ok(()), |id| {
        restore::check(workload, evidence, &watch.backups[id])
    })
}

fn not_uploaded(workload: &Workload) -> Option<String> {
    let truth = workload.cluster.latest_metadata()?;
    workload.cluster.brokers().find_map(|(_, broker)| {
        broker
            .catalog()
            .partitions()
            .filter(|it| it.is_leader())
            .find_map(|partition| {
                truth
                    .topic_by_id(partition.key().topic)
                    .filter(|it| it.is_tiered())?;
                let end = truth
                    .tier(partition.key())
                    .map(|it| it.log.end)
                    .unwrap_or_default();
                let (start, active) =
                    partition.with_log(|log| (log.start(), log.active_segment().start));
                (end.max(start) < active).then(|| {
                    format!(
                        "{}: the tier ends at {end}, the sealed segments at {active}",
                        partition.name()
                    )
                })
            })
    })
}
