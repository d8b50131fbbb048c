//! How a command reaches the backups: through a cluster, or directly in the object store.

use std::path::PathBuf;

use clap::Args;
use highwater_client::kafka::Client;
use highwater_client::login::read_secret;
use highwater_metadata::settings::{BACKUP_STORE_KEYS, ENCRYPTION_KEY, StoreKeys, TIER_STORE_KEYS};
use highwater_protocol_admin::BackupStatus;
use highwater_runtime::ObjectsConfig;
use highwater_tools::ToolError;
use highwater_tools::backup::{ListedBackup, RestoreError, StoredBackups};
use highwater_types::{VerifyCursor, VerifyStep};

use crate::command::failure::Failure;
use crate::command::topic::key_value;
use crate::command::{Bootstrap, ListArgs, output};

const NO_STORE: &str = "\
no object store is configured for backups. Set a directory that all brokers share:
  highwater config set backup.storage.url=file:///mnt/backups
or a bucket, with backup.storage.s3.endpoint=URL unless it is on AWS:
  highwater config set backup.storage.url=s3://BUCKET/PREFIX backup.storage.s3.region=REGION \\
    backup.storage.s3.access.key.id=ID --from-file backup.storage.s3.secret.access.key=FILE
See docs/operators/backup.md.";

/// The options for direct access to a store, whose URL is the argument `url`.
#[derive(Args)]
pub(super) struct StoreArgs {
    /// The cluster that took the backups, if several use the URL.
    #[arg(long, value_name = "ID", requires = "url")]
    cluster_id: Option<String>,
    /// A backup.storage.s3.* setting for the URL; may be repeated [default: the AWS_* variables].
    #[arg(short, value_name = "KEY=VALUE", value_parser = key_value, requires = "url")]
    c: Vec<(String, String)>,
    /// The file with the backup.encryption.key of encrypted backups.
    #[arg(long, value_name = "FILE", requires = "url")]
    key_file: Option<PathBuf>,
}

#[derive(Args)]
pub(in crate::command) struct SourceArgs {
    #[command(flatten)]
    pub(super) common: ListArgs,
    /// Read the store at this URL, without a cluster.
    #[arg(long)]
    url: Option<String>,
    #[command(flatten)]
    store: StoreArgs,
}

pub(super) enum Source {
    Cluster(Box<(Client, BackupStatus)>),
    Store(StoredBackups),
}

/// Connects to a cluster that has a store.
pub(super) fn connect(bootstrap: &Bootstrap) -> Result<(Client, BackupStatus), Failure> {
    let mut client = bootstrap.connect()?;
    // Discovers the brokers to ask if the bootstrap broker fails.
    client.cluster()?;
    let status = client.backup_status()?;
    if status.url.is_none() && status.state.running.is_none() {
        return Err(Failure::failed(NO_STORE));
    }
    Ok((client, status))
}

impl StoreArgs {
    /// The store for the tiered records of a restored cluster.
    pub(super) fn tier_store(&self) -> Option<ObjectsConfig> {
        TIER_STORE_KEYS.read(|key| self.value(key))
    }

    fn value(&self, key: &str) -> Option<String> {
        let (_, value) = self.c.iter().rfind(|it| it.0 == key)?;
        Some(value.clone()).filter(|it| !it.is_empty())
    }

    pub(super) fn open(&self, url: &str) -> Result<(ObjectsConfig, StoredBackups), Failure> {
        let [backup_keys, tier_keys] = [BACKUP_STORE_KEYS.0, TIER_STORE_KEYS.0];
        let known = [&backup_keys[1..], &tier_keys, &[ENCRYPTION_KEY]].concat();
        if let Some((key, _)) = self.c.iter().find(|it| !known.contains(&it.0.as_str())) {
            return Err(Failure::usage(format!(
                "-c {key}: expected one of {}",
                known.join(", ")
            )));
        }
        let has = |keys: StoreKeys| keys.0.iter().any(|it| self.value(it).is_some());
        // Without a URL of their own, the settings of the tiers are for a store that has both.
        let keys = match (
            has(TIER_STORE_KEYS) && self.tier_store().is_none(),
            has(BACKUP_STORE_KEYS),
        ) {
            (true, true) => {
                return Err(Failure::usage(
                    "with settings for two stores, add -c remote.storage.url=URL",
                ));
            }
            (true, false) => TIER_STORE_KEYS,
            (false, _) => BACKUP_STORE_KEYS,
        };
        let config = keys.read(|key| {
            if key == keys.url() {
                Some(url.to_owned())
            } else {
                self.value(key)
            }
        });
        let config = ObjectsConfig {
            encryption_key: match &self.key_file {
                // The argument may be the key itself, which an error must not repeat.
                Some(path) if matches!(path.try_exists(), Ok(false)) => {
                    return Err(Failure::usage("the file of --key-file does not exist"));
                }
                Some(path) => Some(read_secret(path, "the file of --key-file")?),
                // An empty key is an error, because no key would accept a forged backup.
                None => self
                    .c
                    .iter()
                    .rfind(|it| it.0 == ENCRYPTION_KEY)
                    .map(|it| it.1.clone()),
            },
            ..config.expect("it has a URL")
        };
        let backups = StoredBackups::open::<Failure>(&config, self.cluster_id.as_deref())?;
        Ok((config, backups))
    }
}

impl SourceArgs {
    pub(super) fn open(&self) -> Result<Source, Failure> {
        Ok(match &self.url {
            Some(url) => Source::Store(self.store.open(url)?.1),
            None => Source::Cluster(connect(&self.common.bootstrap)?.into()),
        })
    }
}

impl Source {
    pub(super) fn list(&mut self) -> Result<Vec<ListedBackup>, Failure> {
        match self {
            Self::Cluster(cluster) => Ok(cluster.0.backups()?),
            Self::Store(store) => Ok(store.list()?),
        }
    }

    pub(super) fn verify_step(
        &mut self,
        id: u64,
        cursor: VerifyCursor,
    ) -> Result<VerifyStep, Failure> {
        match self {
            Self::Cluster(cluster) => Ok(cluster.0.verify_backup(id, cursor)?),
            Self::Store(store) => Ok(store.verify_step(id, cursor)?),
        }
    }
}

impl From<RestoreError> for Failure {
    fn from(error: RestoreError) -> Self {
        let RestoreError::SeveralClusters(clusters) = &error else {
            return ToolError::from(error).into();
        };
        let rows = Vec::from_iter(clusters.iter().map(|(id, newest)| match newest {
            Some(it) => vec![
                id.clone(),
                it.id.to_string(),
                super::time(it.started_ms),
                output::size(it.stored_len),
            ],
            None => vec![id.clone(), "UNREADABLE".to_owned()],
        }));
        let table = output::table(&["cluster id", "newest backup", "started", "size"], &rows);
        Self::usage(format!("{error}:\n{}", table.trim_end()))
    }
}
