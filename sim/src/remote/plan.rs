//! The object store in a plan, and the table `remote` of a scenario file.

use std::time::Duration;

use highwater_metadata::settings::{BACKUP_STORE_KEYS, ENCRYPTION_KEY};
use highwater_runtime::ObjectsConfig;
use highwater_sim_runtime::{chance, stream};

use crate::mqtt::clients::one_of;
use crate::plan::{Plan, TopicPlan, pick, pick_ms};
use crate::scenario::document::Table;
use crate::scenario::fields::Fields;

/// The share of seeds that have an object store, in permille.
const REMOTE_PERMILLE: u32 = 250;

/// What a run does with the object store, and how that fails.
#[derive(Clone, Copy, Debug)]
pub struct RemotePlan {
    /// Whether the topics that are not compacted are tiered.
    pub tiering: bool,
    /// The maximum pause of an operator who creates and deletes backups.
    pub backup_pause_max: Option<Duration>,
    /// The maximum duration of a request.
    pub latency: Duration,
    /// The share of requests that fail. Half of the failed writes take effect later.
    pub fail_permille: u32,
    /// The share of reads that return a wrong byte.
    pub corrupt_permille: u32,
    /// The duration of an outage.
    pub outage: Option<Duration>,
    /// When it begins, after the start of the clients.
    pub outage_at: Duration,
}

impl RemotePlan {
    /// The broker settings, unless [`Plan::settings`] has others.
    pub(crate) const SETTINGS: [(&str, &str); 3] = [
        ("remote.storage.url", super::URL),
        ("remote.storage.delete.delay.ms", "1400"),
        ("log.local.retention.bytes", "0"),
    ];

    pub(crate) fn parse(fields: &Fields<'_>) -> Result<Self, String> {
        let plan = Self {
            tiering: fields.flag("tiering")?.unwrap_or(false),
            backup_pause_max: fields.time("backups")?,
            latency: fields.time("latency")?.unwrap_or(Duration::from_millis(20)),
            fail_permille: fields.number_in("fail_permille", 0..=1_000)?.unwrap_or(0) as u32,
            corrupt_permille: fields
                .number_in("corrupt_permille", 0..=1_000)?
                .unwrap_or(0) as u32,
            outage: fields.time("outage")?,
            outage_at: fields.time("outage_at")?.unwrap_or_default(),
        };
        fields.done().map(|()| plan)
    }

    pub(crate) fn write(self) -> Table {
        Table::new("[remote]")
            .plain("tiering", self.tiering)
            .optional("backups", self.backup_pause_max, Table::time)
            .time("latency", self.latency)
            .plain("fail_permille", self.fail_permille)
            .plain("corrupt_permille", self.corrupt_permille)
            .optional("outage", self.outage, Table::time)
            .time("outage_at", self.outage_at)
    }
}

impl Plan {
    /// Adds tiering, backups or both to a share of the plans.
    pub(crate) fn add_remote(&mut self) {
        let rng = &mut stream(self.seed, "plan.tiering");
        if !chance(rng, REMOTE_PERMILLE) {
            return;
        }
        let (tiering, has_backups) = one_of(
            rng,
            &[(true, true), (true, true), (true, false), (false, true)],
        );
        self.remote = Some(RemotePlan {
            tiering,
            backup_pause_max: has_backups.then(|| pick_ms(rng, 2_000, 8_000)),
            latency: pick_ms(rng, 2, 200),
            fail_permille: one_of(rng, &[0, 5, 40]),
            corrupt_permille: one_of(rng, &[0, 0, 30]),
            outage: chance(rng, 300).then(|| pick_ms(rng, 500, 6_000)),
            outage_at: Duration::from_millis(pick(rng, 0, self.safety.as_millis() as u64)),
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
        self.settings.extend(
            settings
                .into_iter()
                .map(|(key, value)| (key, value.to_owned())),
        );
        // On a tiered topic, the retention budget must not advance the log start offset.
        if tiering
            && self.retention_budget().is_some()
            && let Some(mqtt) = &mut self.mqtt
        {
            mqtt.topic.retention_bytes = None;
        }
    }

    /// Adds a store for backups, encryption and scheduled verification, which need cluster level 2.
    pub(crate) fn add_backup_options(&mut self) {
        if self.upgrades() || self.remote.is_none_or(|it| it.backup_pause_max.is_none()) {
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

    /// The store to which the brokers write backups.
    pub(crate) fn backup_store(&self) -> ObjectsConfig {
        let value = |key: &str| self.settings.get(key).cloned();
        ObjectsConfig {
            encryption_key: value(ENCRYPTION_KEY),
            ..BACKUP_STORE_KEYS
                .read(value)
                .unwrap_or_else(super::store_config)
        }
    }

    /// The setting for a new topic that is not compacted, if the plan has tiering.
    pub(crate) fn tiering_setting(&self) -> Option<(&'static str, String)> {
        self.remote?
            .tiering
            .then(|| ("remote.storage.enable", "true".to_owned()))
    }

    /// Whether `topic` is tiered.
    pub(crate) fn is_tiered(&self, topic: &TopicPlan) -> bool {
        self.remote.is_some_and(|it| it.tiering) && topic.compaction.is_none()
    }
}
