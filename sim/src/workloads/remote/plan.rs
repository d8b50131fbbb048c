//! Draws tiering, backups and the faults of the object store.

use std::time::Duration;

use highwater_metadata::settings::{BACKUP_STORE_KEYS, ENCRYPTION_KEY};
use highwater_sim_runtime::{SimRng, chance, stream};

use super::RemoteStorage;
use crate::keys::{Fields, Table};
use crate::plan::store::store_config;
use crate::plan::{Plan, RemotePlan, WorkloadPlan, one_of, pick, pick_ms};

/// The share of seeds that have an object store, in permille.
const REMOTE_PERMILLE: u32 = 250;

impl Plan {
    /// Adds a store for backups, encryption and scheduled verification.
    fn add_backup_options(&mut self) {
        if self.remote.is_none_or(|it| it.backup_pause_max.is_none()) {
            return;
        }
        let rng = &mut stream(self.seed, "plan.backup-options");
        for (key, value) in [
            (BACKUP_STORE_KEYS.url(), "s3://backups"),
            (ENCRYPTION_KEY, "0123456789abcdef0123456789abcdef"),
            ("backup.verify.interval.ms", "5000"),
        ] {
            self.settings
                .extend(chance(rng, 400).then(|| (key, value.to_owned())));
        }
    }
}

impl WorkloadPlan for RemoteStorage {
    fn draw(plan: &mut Plan, rng: &mut SimRng) -> Option<Self> {
        if !chance(rng, REMOTE_PERMILLE) {
            return None;
        }
        let (tiering, has_backups) = one_of(
            rng,
            &[(true, true), (true, true), (true, false), (false, true)],
        );
        let operator = &mut stream(plan.seed, "plan.tiering");
        plan.remote = Some(RemotePlan {
            tiering,
            uploads_stop_at: (tiering && chance(operator, 350))
                .then(|| plan.safety * pick(operator, 30, 80) as u32 / 100),
            disable_tiering: chance(operator, 700),
            backup_pause_max: has_backups.then(|| pick_ms(rng, 2_000, 8_000)),
            latency: pick_ms(rng, 2, 200),
            fail_permille: one_of(rng, &[0, 5, 40]),
            corrupt_permille: one_of(rng, &[0, 0, 30]),
            outage: chance(rng, 300).then(|| pick_ms(rng, 500, 6_000)),
            outage_at: Duration::from_millis(pick(rng, 0, plan.safety.as_millis() as u64)),
        });
        let (bytes, ms) = one_of(
            rng,
            &[("0", "-2"), ("0", "2000"), ("10000", "3000"), ("-2", "300")],
        );
        let mut settings = vec![
            ("log.local.retention.bytes", bytes),
            ("log.local.retention.ms", ms),
            (
                "remote.log.manager.copier.thread.pool.size",
                one_of(rng, &["1", "2", "8"]),
            ),
        ];
        if has_backups && chance(rng, 400) {
            settings.extend([
                ("backup.interval.ms", "4000"),
                ("backup.retention.count", one_of(rng, &["1", "2"])),
            ]);
        }
        plan.settings.extend(
            settings
                .into_iter()
                .map(|(key, value)| (key, value.to_owned())),
        );
        // On a tiered topic, the retention budget must not advance the log start offset.
        if tiering
            && plan.retention_budget().is_some()
            && let Some(topic) = &mut plan.mqtt_topic
        {
            topic.retention_bytes = None;
        }
        plan.add_backup_options();
        Some(Self)
    }

    fn parse(_: &Fields<'_>, plan: &mut Plan) -> Result<Option<Self>, String> {
        if plan.remote.is_some_and(|it| {
            it.uploads_stop_at.is_some() && (!it.tiering || plan.topics.is_empty())
        }) {
            return Err("stop_uploads_at needs tiering and the topic t0".to_owned());
        }
        Ok(plan.remote.map(|_| Self))
    }

    fn write(&self) -> Vec<Table> {
        Vec::new()
    }

    fn broker_settings(&self, _: &Plan) -> Vec<(&'static str, String)> {
        vec![
            ("remote.storage.url", store_config().url),
            ("remote.storage.delete.delay.ms", "1400".to_owned()),
            ("log.local.retention.bytes", "0".to_owned()),
        ]
    }

    fn on_removed(&self, plan: &mut Plan) {
        plan.remote = None;
    }
}
