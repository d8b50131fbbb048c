//! How a command reaches the backups: through a cluster, or directly in the object store.

use clap::Args;
use highwater_client::kafka::Client;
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
  highwater config set remote.storage.url=file:///mnt/backups
or a bucket, with remote.storage.s3.endpoint=URL unless it is on AWS:
  highwater config set remote.storage.url=s3://BUCKET/PREFIX remote.storage.s3.region=REGION \\
    remote.storage.s3.access.key.id=ID --from-file remote.storage.s3.secret.access.key=FILE
See docs/operators/backup.md.";

/// The options for direct access to a store, whose URL is the argument `url`.
#[derive(Args)]
pub(super) struct StoreArgs {
    /// The cluster that took the backups, if several use the URL.
    #[arg(long, value_name = "ID", requires = "url")]
    cluster_id: Option<String>,
    /// A remote.storage.s3.* setting for the URL; may be repeated [default: the AWS_* variables].
    #[arg(short, value_name = "KEY=VALUE", value_parser = key_value, requires = "url")]
    c: Vec<(String, String)>,
}

#[derive(Args)]
pub(in crate::command) struct SourceArgs {
    #[command(flatten)]
    pub(super) common: ListArgs,
    /// Read the store at this remote.storage.url, without a cluster.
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
    pub(super) fn open(&self, url: &str) -> Result<(ObjectsConfig, StoredBackups), Failure> {
        let mut config = ObjectsConfig {
            url: url.to_owned(),
            ..ObjectsConfig::default()
        };
        for (key, value) in &self.c {
            let field = match key.strip_prefix("remote.storage.s3.") {
                Some("endpoint") => &mut config.endpoint,
                Some("region") => &mut config.region,
                Some("access.key.id") => &mut config.access_key_id,
                Some("secret.access.key") => &mut config.secret_access_key,
                _ => {
                    return Err(Failure::usage(format!(
                        "-c {key}: expected remote.storage.s3.endpoint, .region, .access.key.id or \
                         .secret.access.key"
                    )));
                }
            };
            *field = Some(value.clone()).filter(|it| !it.is_empty());
        }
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
