//! How a command reaches the backups: through a cluster, or directly in the object store.

use std::path::PathBuf;

use clap::Args;
use highwater_client::kafka::Client;
use highwater_client::login::read_secret;
use highwater_metadata::settings::{
    BACKUP_STORE_KEYS, ENCRYPTION_KEY, Layers, SettingValue, StaticSettings, StoreKeys,
    TIER_STORE_KEYS,
};
use highwater_protocol_admin::BackupStatus;
use highwater_runtime::ObjectsConfig;
use highwater_tools::ToolError;
use highwater_tools::backup::{ListedBackup, RestoreError, StoredBackups};
use highwater_types::{VerifyCursor, VerifyStep};

use crate::command::failure::Failure;
use crate::command::topic::key_value;
use crate::command::{Bootstrap, ListArgs, output};
use crate::settings_sources::Sources;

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
    /// The broker's settings file, for the credentials and the key; as for `start`, HIGHWATER_* variables override it.
    #[arg(long, value_name = "FILE", requires = "url")]
    config: Option<PathBuf>,
    /// Override one setting, such as backup.storage.s3.region; may be repeated.
    #[arg(short, value_name = "KEY=VALUE", value_parser = key_value, requires = "url")]
    c: Vec<(String, String)>,
    /// The file with the backup.encryption.key of encrypted backups [default: that setting].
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
    /// Reads the settings as `start` does.
    pub(super) fn settings(&self) -> Result<StaticSettings, Failure> {
        // Such as the expansion of a shell variable that is not set. No key would accept a forged backup.
        let is_empty_key =
            |(key, value): &(String, String)| key == ENCRYPTION_KEY && value.trim().is_empty();
        if self.c.iter().any(is_empty_key) {
            return Err(Failure::usage(format!(
                "-c {ENCRYPTION_KEY} is empty. Give the key, or omit the option for a plain backup"
            )));
        }
        let read = Sources::read_checked(self.config.as_deref(), &self.c);
        Ok(read.map_err(Failure::usage)?.1)
    }

    /// Opens the store at `url` with the credentials and the encryption key in `settings`.
    pub(super) fn open(
        &self,
        url: &str,
        settings: &StaticSettings,
    ) -> Result<(ObjectsConfig, StoredBackups), Failure> {
        let (layers, keys) = (Layers::of_statics(settings), keys_of(url, settings)?);
        let config = keys.read(|key| {
            let is_url = key == keys.url();
            let given = || layers.given(key).cloned();
            is_url
                .then(|| SettingValue::Plain(url.to_owned()))
                .or_else(given)
        });
        let config = ObjectsConfig {
            encryption_key: match &self.key_file {
                Some(path) => {
                    let key = read_secret(path, "the file of --key-file");
                    Some(key.map_err(|error| Failure::usage(error.to_string()))?)
                }
                None => layers.secret(ENCRYPTION_KEY).cloned(),
            },
            ..config.expect("it has a URL")
        };
        let backups = StoredBackups::open::<Failure>(&config, self.cluster_id.as_deref())?;
        Ok((config, backups))
    }
}

/// The settings that have the endpoint, the region and the credentials for `url`.
fn keys_of(url: &str, settings: &StaticSettings) -> Result<StoreKeys, Failure> {
    let has = |keys: StoreKeys| keys.0.iter().any(|key| settings.value(key).is_some());
    let is_at_url = |keys: StoreKeys| {
        let own = settings.value(keys.url());
        own.map(|own| own.trim_end_matches('/') == url.trim_end_matches('/'))
    };
    match (is_at_url(BACKUP_STORE_KEYS), is_at_url(TIER_STORE_KEYS)) {
        (Some(true), _) => Ok(BACKUP_STORE_KEYS),
        (Some(false), Some(true)) => Ok(TIER_STORE_KEYS),
        (None, None) if has(TIER_STORE_KEYS) && has(BACKUP_STORE_KEYS) => Err(Failure::usage(
            "with settings for two stores, add -c remote.storage.url=URL",
        )),
        _ if has(BACKUP_STORE_KEYS) => Ok(BACKUP_STORE_KEYS),
        // Without a URL of their own, the settings of the tiers are for a store that has both.
        (_, None | Some(true)) if has(TIER_STORE_KEYS) => Ok(TIER_STORE_KEYS),
        _ => Ok(BACKUP_STORE_KEYS),
    }
}

impl SourceArgs {
    pub(super) fn open(&self) -> Result<Source, Failure> {
        Ok(match &self.url {
            Some(url) => Source::Store(self.store.open(url, &self.store.settings()?)?.1),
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
