//! Tiered storage and backups: the faults of the object store, the operator, and the checks.

pub(crate) mod backup;
mod keyed;
mod operator;
pub(crate) mod plan;
mod restore;
mod restored_metadata;
mod tiering;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use highwater_remote::FIRST_SALVAGE_ID;
use highwater_sim_runtime::ObjectFaults;
use highwater_timeline::Actor;
use highwater_timeline::text::joined;

use crate::exec;
use crate::history::Failure;
use crate::run::{CheckInput, Checked, Judged, Run, Workload};
use crate::trace::Event;

/// How long after its start a failed write may take effect. Below `remote.storage.delete.delay.ms`.
const LATE_MAX: Duration = Duration::from_secs(1);
/// Timeout for each step of [`await_settled`]. Only a full pass of the collector finds a late write.
const LIMIT: Duration = Duration::from_secs(60);

/// The workload. Other checkers need its settings, so they are in [`Plan::remote`](crate::plan::Plan::remote).
#[derive(Clone, Debug)]
pub(super) struct RemoteStorage;

/// The objects that existed when the faults ended.
#[derive(Default)]
struct OldUrls(RefCell<Vec<String>>);

impl Workload for RemoteStorage {
    fn coverage() -> &'static [&'static str] {
        &[
            "backup.incremental",
            "remote.deleting",
            "tier.deleted-locally",
            "tier.expired",
            "tier.read",
            "tier.read-failed",
            "workload.backup-deleted",
            "workload.backup-restored",
            "workload.store-outage",
        ]
    }

    fn start(&self, run: &Rc<Run>) {
        start(run);
    }

    fn heal(&self, run: &Run) {
        run.state::<OldUrls>().0.replace(heal(run));
    }

    fn finish<'a>(&'a self, run: &'a Rc<Run>) -> Checked<'a> {
        Box::pin(await_settled(run, run.state::<OldUrls>().0.take()))
    }

    fn check(&self, run: &Run, input: &CheckInput<'_>) -> Result<Judged, Failure> {
        check(run, input).map(|()| Judged::default())
    }
}

/// Starts the faults of the store, and the operator. These faults excuse nothing in other checkers.
fn start(run: &Rc<Run>) {
    let Some(plan) = run.plan.remote else {
        return;
    };
    run.cluster.objects().set_faults(|it| {
        *it = ObjectFaults {
            latency: plan.latency,
            fail_permille: plan.fail_permille,
            corrupt_permille: plan.corrupt_permille,
            late_max: LATE_MAX,
            ..ObjectFaults::default()
        }
    });
    if let Some(pause_max) = plan.backup_pause_max {
        run.spawn(
            operator::NAME.to_owned(),
            operator::run(Rc::clone(run), pause_max),
        );
    }
    if let Some(at) = plan.uploads_stop_at {
        run.spawn(tiering::NAME.to_owned(), tiering::run(Rc::clone(run), at));
    }
    if let Some(lasts) = plan.outage.filter(|_| plan.outage_at < run.plan.safety) {
        let run = Rc::clone(run);
        exec::spawn(async move {
            exec::sleep(plan.outage_at).await;
            run.marks.add("workload.store-outage");
            run.trace.add(
                exec::now(),
                Event::Fault(format!("object store: outage for {lasts:.3?}").into()),
            );
            run.cluster.objects().set_faults(|it| it.is_down = true);
            exec::sleep(lasts).await;
            run.cluster.objects().set_faults(|it| it.is_down = false);
        });
    }
}

/// Ends the faults of the store, and returns the URLs of its objects.
fn heal(run: &Run) -> Vec<String> {
    let (objects, latency) = (run.cluster.objects(), Duration::from_millis(2));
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
async fn await_settled(run: &Run, urls: Vec<String>) -> Result<(), Failure> {
    let wait = async |wrong: &dyn Fn() -> Option<String>| {
        let wrong = exec::wait(LIMIT, || run.first_violation().map_or_else(wrong, |_| None)).await;
        run.first_violation().map_or(Ok(wrong), Err)
    };
    let truth = || run.cluster.latest_metadata().unwrap_or_default();
    let running = || truth().backups().running.as_ref().map(|it| it.id);
    if let Some(id) = running()
        && let Some(what) =
            wait(&|| (running() == Some(id)).then(|| format!("backup {id} is still running")))
                .await?
    {
        let property = "backup progress: a backup completes after the faults end";
        let lacking = joined(run.remote.borrow().not_copied(&truth(), id));
        let what = format!("{what}; partitions with records that it has yet to copy: {lacking}");
        return Err(Failure::liveness(property, what).about(Actor::Backup(id)));
    }
    if let Some(what) = wait(&|| not_uploaded(run)).await? {
        let property = "upload progress: all sealed segments are uploaded after the faults end";
        return Err(Failure::liveness(property, what).about(Actor::Tier));
    }
    let unreferenced = |urls: &[String]| run.remote.borrow_mut().unreferenced(run, urls);
    let urls = unreferenced(&urls);
    let property = "object cleanup: objects that nothing refers to are deleted";
    let left = wait(&|| unreferenced(&urls).pop()).await?;
    left.map_or(Ok(()), |url| Err(Failure::liveness(property, url)))
}

/// Checks every backup that was ever listed, and restores one.
///
/// # Errors
/// The first violation.
fn check(run: &Run, evidence: &CheckInput<'_>) -> Result<(), Failure> {
    let mut watch = run.remote.borrow_mut();
    watch.check(run)?;
    for (_, backup) in watch.backups.range(..FIRST_SALVAGE_ID) {
        backup.check(evidence)?;
        run.marks.add("workload.backup-checked");
    }
    // The newest one has often met no fault.
    let restored = watch
        .listed
        .iter()
        .rev()
        .take(2)
        .rfind(|id| **id < FIRST_SALVAGE_ID);
    restored.map_or(Ok(()), |id| {
        restore::check(run, evidence, &watch.backups[id])
    })
}

/// Describes every partition with sealed segments that its tier lacks.
fn not_uploaded(run: &Run) -> Option<String> {
    let truth = run.cluster.latest_metadata()?;
    let mut found = Vec::new();
    for (node, broker) in run.cluster.brokers() {
        for partition in broker.catalog().partitions().filter(|it| it.is_leader()) {
            let key = partition.key();
            let is_tiered = truth.topic_by_id(key.topic).is_some_and(|it| {
                it.is_tiered() && !it.configs.contains_key(tiering::COPY_DISABLE)
            });
            let end = truth.tier(key).map(|it| it.log.end).unwrap_or_default();
            let (start, active) =
                partition.with_log(|log| (log.start(), log.local().active_segment().start));
            if is_tiered && end.max(start) < active {
                found.push(format!(
                    "{} on broker {}: the tier ends at {end}, the sealed segments at {active}",
                    partition.name(),
                    node.number()
                ));
            }
        }
    }
    (!found.is_empty()).then(|| found.join("; "))
}
