//! The health rules of the object store and of backups. All are warnings, because the brokers keep
//! serving: an outage of the store must neither fail probes nor stop a rolling restart.

use std::sync::Arc;

use highwater_broker::{Activity, RemoteError};
use highwater_types::{BackupState, BrokerId, Verification};

use super::Report;
use super::Status::Warning;
use crate::peer::BrokerHealth;

/// A scheduled backup may be late by its interval, and at least by this long.
const GRACE_MS_MIN: i64 = 600_000;

/// The backups and their schedule. The default has no problem.
#[derive(Default)]
pub(super) struct BackupFacts {
    pub state: Arc<BackupState>,
    pub verification: Option<Arc<Verification>>,
    /// `backup.interval.ms`.
    pub interval_ms: Option<i64>,
    pub now_ms: i64,
}

impl BackupFacts {
    pub(super) fn assess(&self, report: &mut Report) {
        let BackupState {
            running,
            last,
            failure,
            ..
        } = &*self.state;
        if let Some(failure) = failure.as_ref().filter(|it| it.error.is_some()) {
            let message = format!(
                "Backup {0} has failed. The next complete backup or `highwater backup delete {0}` clears this warning.",
                failure.id
            );
            report
                .add(Warning, "backup_failed", message)
                .cause
                .clone_from(&failure.error);
        }
        if let Some(found) = &self.verification
            && !found.damage.is_empty()
            && last.is_some()
        {
            let message = format!(
                "Backup {0} has missing or corrupt objects, which `highwater backup verify {0}` names. \
                 Run `highwater backup create`: this warning ends once the newest backup is verified.",
                found.backup
            );
            report.add(Warning, "backup_damaged", message);
        }
        // A schedule starts its first backup at once. Further attempts get no time of their own.
        let first = running
            .as_ref()
            .filter(|_| failure.is_none())
            .map(|it| it.started_ms);
        let since_ms = last.as_ref().map(|it| it.finished_ms).or(first);
        let limit_ms = self
            .interval_ms
            .map(|it| it.saturating_add(it.max(GRACE_MS_MIN)));
        if limit_ms
            .is_some_and(|limit| since_ms.is_none_or(|it| self.now_ms.saturating_sub(it) > limit))
        {
            let message = "The backup that backup.interval.ms requires is overdue. Check \
                           the object store, `highwater backup list` and the controller's log.";
            report.add(Warning, "backup_overdue", message.to_owned());
        }
    }
}

pub(super) fn assess_store(id: BrokerId, health: &BrokerHealth, report: &mut Report) {
    let mut warn = |code, message| report.add(Warning, code, message).set_brokers(&[id]);
    if health.lacks_store {
        let message = format!(
            "Topics are tiered, but broker {id} has no object store, so it can neither upload nor \
             read their older records. Set remote.storage.url."
        );
        warn("object_store_missing", message);
    } else if health
        .failing_store_activities
        .iter()
        .any(|(name, _)| name == Activity::Ownership.name())
    {
        warn(
            "object_store_conflict",
            format!("Broker {id} finds that {}.", RemoteError::OtherOwner),
        );
    } else if let Some((_, error)) = health.failing_store_activities.first() {
        let names = health
            .failing_store_activities
            .iter()
            .map(|(name, _)| &**name);
        let message = format!(
            "Broker {id} has failures with the object store ({}), and keeps retrying.",
            Vec::from_iter(names).join(", ")
        );
        let reason = report.add(Warning, "object_store_failing", message);
        reason.set_brokers(&[id]);
        reason.cause = Some(error.clone());
    }
}
