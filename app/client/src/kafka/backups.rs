//! Backups, which only Highwater serves.

use highwater_protocol_admin::{
    BackupStatus, CreateBackup, DeleteBackup, DescribeBackup, ListBackups, TakeOverStore,
    VerifyBackup,
};
use highwater_protocol_peer::Request;
use highwater_types::{VerifyCursor, VerifyStep};

use super::{Client, ClientError};

impl Client {
    /// Starts a backup, and returns its id; `None` while another one is running.
    ///
    /// # Errors
    /// See [`ClientError`]; it may have started all the same.
    pub fn create_backup(&mut self, is_full: bool) -> Result<Option<u64>, ClientError> {
        self.call_admin(None, &CreateBackup { is_full }, "start a backup")
    }

    /// The running backup and the last one.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn backup_status(&mut self) -> Result<BackupStatus, ClientError> {
        self.call_admin(None, &DescribeBackup {}, "describe the backups")
    }

    /// The complete backups: see [`ListBackups`].
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn backups(&mut self) -> Result<<ListBackups as Request>::Response, ClientError> {
        self.call_admin(None, &ListBackups {}, "list the backups")
    }

    /// Has a broker check the next objects of a backup.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn verify_backup(
        &mut self,
        id: u64,
        cursor: VerifyCursor,
    ) -> Result<VerifyStep, ClientError> {
        let request = VerifyBackup { id, cursor };
        self.across_failover(|it| it.call_admin(None, &request, "verify the backup"))
    }

    /// Makes the cluster take the object store from a copy of it. Returns whether it owns the store
    /// already; repeat the call until it does.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn take_over_store(&mut self) -> Result<bool, ClientError> {
        self.call_admin(None, &TakeOverStore {}, "take over the object store")
    }

    /// Deletes or cancels a backup. Returns whether the last attempt found it.
    ///
    /// # Errors
    /// See [`ClientError`]; it may be deleted all the same.
    pub fn delete_backup(&mut self, id: u64) -> Result<bool, ClientError> {
        self.call_admin(None, &DeleteBackup { id }, "delete the backup")
    }
}
